// Package childrenrpc is the service that puts the applications children and parent on a node's JSON-RPC port. The
// methods exist in every network, because each application may be added, removed or rebuilt while the node runs.
package childrenrpc

import (
	"context"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"

	"ledgerd/apps/kit/port"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/node"
	"ledgerd/node/ethrpc"
	"ledgerd/rpc/childrenapi"
)

// Service declares the service to a program, which must list ethrpc.Service before it.
func Service() node.Service { return node.Service{Name: "childrenrpc", Open: open} }

func open(n *node.Node, _ port.Port) (node.Runner, error) {
	server, _ := n.RPC()
	var nonce childrenapi.NonceReader
	if eth := ethrpc.Of(n); eth != nil {
		nonce = noncesOf(eth.Ledger)
	}
	childrenapi.Register(server, n.AwaitApp, nonce)
	return nil, nil
}

func noncesOf(l *ledger.Ledger) childrenapi.NonceReader {
	return func(ctx context.Context, lsn consensus.LSN, account common.Address) (nonce uint64, err error) {
		if err := l.WaitApplied(ctx, lsn); err != nil {
			return 0, err
		} else if err := l.Drain(ctx); err != nil {
			return 0, err
		}
		err = l.Pending().WithState(ctx, func(st *state.StateDB) error { nonce = st.GetNonce(account); return nil })
		return nonce, err
	}
}
