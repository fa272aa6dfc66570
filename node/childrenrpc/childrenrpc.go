// Package childrenrpc is the service that puts the applications children and parent on a node's JSON-RPC port. The
// methods exist in every network, because each application may be added, removed or rebuilt while the node runs.
package childrenrpc

import (
	"ledgerd/apps/kit/port"
	"ledgerd/node"
	"ledgerd/rpc/childrenapi"
)

// Service declares the service to a program.
func Service() node.Service { return node.Service{Name: "childrenrpc", Open: open} }

func open(n *node.Node, _ port.Port) (node.Runner, error) {
	server, _ := n.RPC()
	childrenapi.Register(server, n.AwaitApp)
	return nil, nil
}
