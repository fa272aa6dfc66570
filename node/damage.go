package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/node/scrub"
	"ledgerd/node/supervisor"
)

// This file connects the parts that find and repair damage to the node's files.

// cures decides whether a node that has failed with damage is opened again.
type cures struct {
	repairs         uint64 // store.Damage.Repairs at the last failure
	reopened, reset time.Time
}

// cureEvery keeps a node on a dying disk from trying the same cure for ever.
const cureEvery = 10 * time.Minute

// help reports whether another Open helps after an error, and prepares its options.
func (c *cures) help(opts *Options, err error) bool {
	if opts.Home == "" || !errors.Is(err, consensus.ErrCorrupt) && !errors.Is(err, consensus.ErrEngineFailed) {
		return false
	}
	switch repairs := opts.damage.Repairs(); {
	case errors.Is(err, supervisor.ErrReopen):
		cmp.Or(opts.Logger, slog.New(slog.DiscardHandler)).Error("an application is damaged", "err", err)
	case opts.damage.NeedsReset() && time.Since(c.reset) > cureEvery:
		c.reset, opts.reset = time.Now(), true
	case opts.damage.Err() == nil && repairs > c.repairs && time.Since(c.reopened) > cureEvery:
		c.reopened, c.repairs = time.Now(), repairs // a reader was faster than the repair
	default:
		return false
	}
	return true
}

func (n *Node) openScrub(context.Context) (err error) {
	if n.opts.Home != "" {
		n.scrub, err = scrub.New(scrub.Options{
			Stores: n.stores, Rate: func() int64 { return n.opts.Config.Now().Node.ScrubRate }, File: n.opts.Home.ScrubFile(), Log: n.opts.damage,
			Logger: n.opts.Logger.With("part", "scrub"), Registerer: n.registry,
		})
	}
	return err
}

// stores returns what the scrub reads.
func (n *Node) stores(ctx context.Context) map[string]scrub.Store {
	return map[string]scrub.Store{
		"apps": n.apps.Checks, "log": n.log.Checks,
		"files":     func() ([]disk.Check, error) { return n.files.Checks(ctx), nil },
		"snapshots": func() ([]disk.Check, error) { return n.syncer.Snapshots().Checks(ctx), nil },
	}
}

// watchDamage scrubs, repairs the log and compares it with the members', until ctx ends.
func (n *Node) watchDamage(ctx context.Context) {
	stop := func(err error) {
		if err != nil {
			n.fail(err)
		}
	}
	var loops sync.WaitGroup
	loops.Go(func() { n.scrub.Run(ctx) })
	loops.Go(func() { stop(n.syncer.RepairLog(ctx, n.opts.damage, n.archive.Load().Source())) })
	loops.Go(func() { stop(n.syncer.WatchHistory(ctx)) })
	loops.Wait()
}

// repairable reports whether another copy of the log may exist, so that an application waits for the repair
// of an entry instead of failing.
func (n *Node) repairable() bool {
	return !n.stopped && n.opts.Home != "" && (n.archive.Load().Source() != nil || n.peers != nil && len(n.peers.All.Known(nil)) > 0)
}

// damaged returns the damage of the log if an application at an LSN waits at it. Older damage harms no client, and
// must not take all nodes out of service.
func (n *Node) damaged(applied consensus.LSN) error {
	if at, ok := errors.AsType[*consensus.CorruptError](n.opts.damage.Err()); ok && applied < at.LSN {
		return fmt.Errorf("the node waits for the repair of its log: lsn %d: %w", at.LSN, consensus.ErrCorrupt)
	}
	return nil
}

// untrusted returns why the network cannot count on this node's copy of the log, or "".
func (n *Node) untrusted() string {
	switch {
	case n.log.Fenced():
		return "its log was damaged, and it does not yet have all that it had acknowledged"
	case n.opts.damage.NeedsReset():
		return "its votes are damaged; it gets the log again once all other members are well"
	case n.vitals.Load() != nil && n.syncer != nil && n.syncer.Diverged() != nil: // Run has begun
		return "it has another log than the other members"
	}
	return ""
}
