package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/wait"
	"ledgerd/node/config"
)

const (
	chorePause = time.Second
	// failurePause is the time until the next attempt after a failure, such as a full disk.
	failurePause = time.Minute
)

// boundDisk makes snapshots, trims the log and drops payloads, until ctx ends. Each chore has its own
// goroutine, so that a slow or failing one holds up no other.
func (n *Node) boundDisk(ctx context.Context) error {
	if n.snapshots == nil {
		return nil
	}
	var chores errgroup.Group
	start := func(name string, chore func(context.Context) error) {
		chores.Go(func() error {
			err := n.repeat(ctx, name, chore)
			if err != nil {
				n.fail(err)
			}
			return err
		})
	}
	start("snapshot", func(ctx context.Context) error { return errors.Join(n.makeDue(ctx), n.trim(ctx)) })
	start("reclaim", n.log.Reclaim)
	for _, kind := range n.catalog.Apps {
		if !kind.Essential && kind.Name != consensus.AppAtomic {
			start("payloads of "+kind.Name, func(ctx context.Context) error { return n.boundPayloads(ctx, kind.Name) })
		}
	}
	return chores.Wait()
}

// repeat runs a chore until ctx ends or the storage fails. It logs other errors.
func (n *Node) repeat(ctx context.Context, name string, chore func(context.Context) error) (err error) {
	defer disk.Guard(&err)
	for pause := chorePause; wait.Sleep(ctx, pause) == nil; {
		pause = chorePause
		switch err := chore(ctx); {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, consensus.ErrFailed):
			return err
		case err != nil:
			n.opts.Logger.Warn("cannot free disk space", "chore", name, "err", err, "again in", failurePause)
			pause = failurePause
		}
	}
	return nil
}

// ineffectiveRetention is the part of Ineffective about snapshots and trimming.
func (o Options) ineffectiveRetention() map[string]string {
	c, why := o.Config, make(map[string]string)
	switch window := o.Genesis.DedupWindow; {
	case c.Log.Retain == 0 && c.Log.Hold != config.DefaultHold:
		why["log.hold"] = "the log is never trimmed, because log.retain is 0"
	case c.Log.Retain == 0:
	case c.Snapshot.Every == 0 && c.Backup.URL == "":
		why["log.retain"] = "the log is trimmed only below a snapshot of all applications; set snapshot.every or backup.url"
	case c.Log.Retain < window:
		why["log.retain"] = fmt.Sprintf("the log also keeps the %d entries before the oldest snapshot (network.dedupWindow)", window)
	}
	if c.Apps.Retain > 0 && c.Snapshot.Every == 0 && c.Backup.URL == "" {
		why["apps.retain"] = "payloads are dropped only below a snapshot; set snapshot.every"
	}
	if c.Backup.URL == "" && c.Backup.Key != "" {
		why["backup.key"] = "there is no backup, because backup.url is empty"
	}
	for key, value := range map[string]uint64{"snapshot.every": c.Snapshot.Every, "log.retain": c.Log.Retain, "apps.retain": c.Apps.Retain} {
		if value > 0 && o.Home == "" {
			why[key] = "a node without a home makes no snapshots"
		}
	}
	return why
}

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
	if n.opts.Config.Now().Log.Retain == 0 || !n.checked() {
		return nil // an application that goes back needs the log from there
	}
	tail, err := n.log.Tail(ctx, consensus.Fast)
	if err != nil {
		return err
	}
	durable, oldest := n.durable(ctx, tail), n.snapshots.Oldest(n.runningApps()...)
	point := trimPolicy{
		durable:  durable,
		snapshot: oldest,
		tail:     tail,
		retain:   n.opts.Config.Now().Log.Retain,
		window:   n.opts.Genesis.DedupWindow,
	}.point()
	point = n.spare(point)
	trimmed := n.log.Trimmed()
	if point < trimmed+trimStep(n.opts.Config.Now().Log.Retain) {
		return nil
	}
	if err := n.log.Trim(ctx, point); err != nil {
		return err
	}
	n.opts.Logger.Info("log trimmed", "part", "log", "from", trimmed+1, "to", point)
	return nil
}

// spare returns upTo, or a lower LSN if the backup lacks the entries after that one, or if the engine needs
// them for other members.
func (n *Node) spare(upTo consensus.LSN) consensus.LSN {
	if n.backup.Load() != nil {
		upTo = min(upTo, n.backedUp())
	}
	if keep := n.log.Status().Loglet.Keep; keep != 0 {
		return min(upTo, keep-1)
	}
	return upTo
}

// trimStep is the minimum number of entries of a trim, a hundredth of the kept entries, because
// each trim costs a sync and a range deletion.
func trimStep(retain uint64) consensus.LSN { return consensus.LSN(max(retain/100, 1)) }

// orders implements apply.Options.Ordering.
func (n *Node) orders(app string) bool {
	return !n.isCopy && n.log.SpaceFor(app) == nil && n.log.Ordering() == nil
}
