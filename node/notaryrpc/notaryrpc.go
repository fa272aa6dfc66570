// Package notaryrpc is the service that puts the notary on a node's JSON-RPC port. The methods exist in every
// network, because the notary may be added, removed or rebuilt while the node runs.
package notaryrpc

import (
	"context"

	"ledgerd/apps"
	"ledgerd/apps/kit/port"
	"ledgerd/apps/notary"
	"ledgerd/ledger"
	"ledgerd/node"
	"ledgerd/rpc/notaryapi"
)

// Service declares the service to a program.
func Service() node.Service { return node.Service{Name: "notaryrpc", Open: open} }

func open(n *node.Node, _ port.Port) (node.Runner, error) {
	var chain *ledger.Ledger
	if app, _ := n.App(ledger.App); app != nil {
		chain = ledger.Of(app)
	}
	server, _ := n.RPC()
	notaryapi.Register(server, func(ctx context.Context) (*notary.Notary, apps.Log, error) {
		app, log, err := n.AwaitApp(ctx, notary.App)
		if err != nil {
			return nil, nil, err
		}
		return app.(*notary.Notary), log, nil
	}, chain)
	return nil, nil
}
