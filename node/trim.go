package node

import (
	"context"

	"ledgerd/consensus"
)

// A trimPolicy decides how much of the log this node keeps. Each node decides for itself.
type trimPolicy struct {
	durable  consensus.LSN // last LSN that no application needs after a power failure
	snapshot consensus.LSN // of the oldest kept snapshot; 0: there is none
	tail     consensus.LSN // first unwritten LSN
	retain   uint64        // number of entries to keep (log.retain); 0: all
	window   uint64        // W
}

// point returns the LSN up to which the log may be trimmed; 0: no trim. These entries stay:
//
//   - the last retain entries
//   - the entries that an application needs after a power failure
//   - the entries after the oldest kept snapshot, for a node that has just fetched it
//   - the W entries before both, because a snapshot at these LSNs needs their record keys
func (p trimPolicy) point() consensus.LSN {
	if p.retain == 0 || p.snapshot == 0 || p.tail == 0 {
		return 0
	}
	return min(before(min(p.durable, p.snapshot), p.window), before(p.tail-1, p.retain))
}

// before returns lsn - n, or 0.
func before(lsn consensus.LSN, n uint64) consensus.LSN {
	if uint64(lsn) <= n {
		return 0
	}
	return lsn - consensus.LSN(n)
}

// trim trims the log as trimPolicy allows.
func (n *Node) trim(ctx context.Context) error {
	if !n.checked() {
		return nil // an application that goes back needs the log from there
	}
	tail, err := n.log.Tail(ctx, consensus.Fast)
	if err != nil {
		return err
	}
	durable, oldest := n.durable(tail), n.snapshots.Oldest(n.runningApps()...)
	point := trimPolicy{
		durable:  durable,
		snapshot: oldest,
		tail:     tail,
		retain:   n.opts.Config.Log.Retain,
		window:   n.opts.Genesis.DedupWindow,
	}.point()
	trimmed := n.log.Trimmed()
	if point < trimmed+trimStep(n.opts.Config.Log.Retain) {
		return nil
	}
	if err := n.log.Trim(ctx, point); err != nil {
		return err
	}
	n.opts.Logger.Info("log trimmed", "part", "log", "from", trimmed+1, "to", point)
	return nil
}

// dropPayloads drops old payloads (apps.retain). The entries stay, so a new node can still replay
// the essential applications from the genesis. It gets the others from a snapshot.
func (n *Node) dropPayloads(ctx context.Context) error {
	if n.opts.Config.Apps.Retain == 0 || !n.checked() {
		return nil
	}
	tail, err := n.log.Tail(ctx, consensus.Fast)
	if err != nil {
		return err
	}
	for name, durable := range n.durableApps() {
		policy := trimPolicy{durable: durable, snapshot: n.snapshots.Oldest(name), tail: tail, retain: n.opts.Config.Apps.Retain}
		if err := n.log.DropPayloads(ctx, name, policy.point()); err != nil {
			return err
		}
	}
	return nil
}

// durableApps returns the durable position of each open application that is not essential.
func (n *Node) durableApps() map[string]consensus.LSN {
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
	all := map[string]consensus.LSN{}
	for name, r := range n.apps.running {
		if !r.kind.Essential {
			all[name] = r.player.Durable()
		}
	}
	return all
}

// trimStep is the minimum number of entries of a trim, a hundredth of the kept entries, because
// each trim costs a sync and a range deletion.
func trimStep(retain uint64) consensus.LSN { return consensus.LSN(max(retain/100, 1)) }

// orders implements view.Options.Ordering.
func (n *Node) orders(app string) bool { return n.log.SpaceFor(app) == nil && n.log.Ordering() == nil }
