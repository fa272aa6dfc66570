package node

import (
	"context"
	"fmt"

	"ledgerd/apps/kit/importer"
	"ledgerd/consensus"
)

// proposeImport implements logapi.Options.Import.
func (n *Node) proposeImport(ctx context.Context, app string, command []byte) (result importer.Result, err error) {
	open, _ := n.appsNow()
	r := open[app]
	if r.kind.Import == nil {
		return result, fmt.Errorf("%w: this node runs no application %.64q with an import", consensus.ErrInvalid, app)
	}
	out, err := r.applier.Propose(ctx, command)
	result, played := out.Result.(importer.Result)
	if err == nil && !played {
		err = fmt.Errorf("%w: application %s has not given the command to importer.Play", consensus.ErrInvalid, app)
	}
	return result, err
}
