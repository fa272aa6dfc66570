package trace

import (
	"ledgerd/apps/kit/access"
	"ledgerd/ledger"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/query"
)

// Register adds the methods of this package to the chain's server, which must not serve yet.
func Register(chain *query.Chain) {
	r, server := &runner{chain}, chain.Server
	server.Register("debug", &debugTraceAPI{r, jsonrpc.NewQuota(maxChainTraces, maxChainTraces/2)})
	server.Register("debug", &debugStateAPI{r})
	server.Register("trace", &traceAPI{r})
	server.Require(access.Right{Scope: ledger.App, Level: access.Read}, "debug", "trace")
}

// A runner executes blocks and messages under tracers. It has no exported methods, because they
// would become RPC methods of the receivers that embed it.
type runner struct{ chain *query.Chain }
