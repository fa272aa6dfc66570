package rpc_test

import (
	"testing"

	"ledgerd/rpc"
	"ledgerd/rpc/dev"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/test/testenv"
)

// TestEverythingIsDocumented uses a development chain, which has all methods. It is an external test,
// because package dev imports package rpc.
func TestEverythingIsDocumented(t *testing.T) {
	testenv.NotShort(t)
	rpc.CheckDocumented(t, func(server *jsonrpc.Server, backend rpc.Backend, pool rpc.Pool, log rpc.SharedLog, opts rpc.Options) (*rpc.Service, error) {
		return dev.New(server, backend, pool, log, opts, struct{ dev.Cheats }{}, dev.Options{})
	})
}
