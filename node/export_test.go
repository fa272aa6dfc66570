package node

import (
	"context"
	"net"

	dto "github.com/prometheus/client_model/go"

	"ledgerd/consensus/engine"
	"ledgerd/node/retention"
	"ledgerd/node/snapshot"
	"ledgerd/node/supervisor"
	"ledgerd/rpc/logapi"
)

// The tests of a whole node are in package node_test, because they import packages that import this one.

var ErrStopTimeout = errStopTimeout

func (n *Node) Supervisor() *supervisor.Supervisor          { return n.apps }
func (n *Node) Keeper() *retention.Keeper                   { return n.keeper }
func (n *Node) Snapshots() *snapshot.Manager                { return n.syncer.Snapshots() }
func (n *Node) RejoinFailed() bool                          { return n.rejoinFailed }
func (n *Node) Addr(port string) net.Addr                   { return n.ports[port].Addr() }
func (n *Node) OnClose(f func() error)                      { n.onClose(f) }
func (n *Node) Ready(ctx context.Context, app string) error { return n.ready(ctx, app) }
func (n *Node) Gather() ([]*dto.MetricFamily, error)        { return n.gather() }

func (n *Node) EngineEnv(kind engine.Kind) (env engine.Env, lacks, err error) {
	return n.engineEnv(kind)
}

func (n *Node) AwaitClients(ctx context.Context) logapi.Clients {
	n.access.await(ctx)
	return registrar{n.access}
}
