package rpc

import (
	"ledgerd/apps/kit/access"
	"ledgerd/ledger"
	"ledgerd/rpc/jsonrpc"
)

// requireRights sets the level in the ledger that each namespace, method and handler needs.
func requireRights(server *jsonrpc.Server) {
	for level, names := range map[access.Level][]string{
		access.Read: {"debug", "eth", "ledger", "net", "txpool", "web3", "/feed", "/feed/"},
		access.Write: {
			"eth_sendRawTransaction", "eth_sendRawTransactionSync",
			// These work only on a development chain, whose node has keys and takes commands. Every node
			// declares them, so that a client's rights may name them.
			"eth_sendTransaction", "eth_sendTransactionSync", "eth_sendUnsignedTransaction", "eth_sign", "eth_signTransaction",
			"eth_signTypedData", "eth_signTypedData_v3", "eth_signTypedData_v4", "personal", "anvil", "evm", "hardhat",
		},
		access.Admin: {"admin"},
	} {
		server.Require(access.Right{Scope: ledger.App, Level: level}, names...)
	}
	server.Require(access.Right{Scope: access.Log, Level: access.Read}, "admin_nodeInfo", "admin_peers")
	server.Require(access.Right{}, "rpc.discover")
}
