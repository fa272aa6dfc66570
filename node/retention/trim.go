package retention

import (
	"context"

	"ledgerd/consensus"
)

// A trimPolicy decides how much of the log this node keeps.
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
func (k *Keeper) trim(ctx context.Context) error {
	if k.opts.Config.Now().Log.Retain == 0 || !k.apps.Checked() {
		return nil // an application that goes back needs the log from there
	}
	tail, err := k.log.Tail(ctx, consensus.Fast)
	if err != nil {
		return err
	}
	durable, oldest := k.Durable(ctx, tail), k.snapshots.Oldest(k.healthyApps()...)
	point := trimPolicy{
		durable:  durable,
		snapshot: oldest,
		tail:     tail,
		retain:   k.opts.Config.Now().Log.Retain,
		window:   k.opts.Window,
	}.point()
	point = k.spare(point)
	trimmed := k.log.Trimmed()
	if point < trimmed+trimStep(k.opts.Config.Now().Log.Retain) {
		return nil
	}
	for _, r := range k.apps.Running() {
		if !r.Applier.Checked() && r.Applier.Err() == nil {
			return nil // it has not got the log yet
		}
		if err := recall(ctx, r.App, point); err != nil {
			return err
		}
	}
	k.opts.BeforeDrop()
	if err := k.log.Trim(ctx, point); err != nil {
		return err
	}
	k.opts.Logger.Info("log trimmed", "part", "log", "from", trimmed+1, "to", point)
	return nil
}

// Durable returns the LSN up to which no application needs the log's entries. A failed application
// still needs its unapplied entries. If another member can provide the application's state, only the
// last log.hold entries before tail are kept for it.
func (k *Keeper) Durable(ctx context.Context, tail consensus.LSN) consensus.LSN {
	hold := k.opts.Config.Now().Log.Hold
	return k.apps.Durable(tail, func(state string, at consensus.LSN) bool {
		return hold > 0 && uint64(tail-1) > uint64(at)+hold && k.opts.RunsElsewhere(ctx, state, tail-1)
	})
}

// spare returns upTo, or a lower LSN if the backup lacks the entries after that one, or if the engine needs
// them for other members.
func (k *Keeper) spare(upTo consensus.LSN) consensus.LSN {
	if k.archive.backup != nil {
		upTo = min(upTo, k.archive.BackedUp())
	}
	if keep := k.log.Status().Loglet.Keep; keep != 0 {
		return min(upTo, keep-1)
	}
	return upTo
}

// trimStep is the minimum number of entries of a trim, a hundredth of the kept entries, because
// each trim costs a sync and a range deletion.
func trimStep(retain uint64) consensus.LSN { return consensus.LSN(max(retain/100, 1)) }
