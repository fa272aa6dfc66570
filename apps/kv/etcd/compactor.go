package etcd

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kv"
	"ledgerd/consensus/wait"
)

const (
	compactorPoll = time.Second
	// revisionPeriod is the longest time between two compactions by revision, as in etcd.
	revisionPeriod = 5 * time.Minute
	// restFactor is the pause after a defragmentation, as a multiple of its duration.
	restFactor = 9
)

// A compactor decides when the store compacts by itself. A compaction is a command, so each node's
// compactor counts the compactions of the others, and of clients, as its own.
type compactor struct {
	revisions int64         // to keep; 0: they do not count
	age       time.Duration // of the revisions to keep; 0: it does not count

	samples   []sample // oldest first
	compacted sample   // the last compaction, and when this node saw it
}

type sample struct {
	at       time.Time
	revision int64
}

// compactor returns the compactor that the settings ask for, or false if they are invalid.
func (o settings) compactor() (c compactor, ok bool) {
	n, err := strconv.ParseUint(o.AutoCompactionRetention, 10, 40)
	switch {
	case o.AutoCompactionMode == "revision":
		c.revisions = int64(n)
	case err == nil:
		c.age, err = time.ParseDuration(o.AutoCompactionRetention + "h")
	default:
		c.age, err = time.ParseDuration(o.AutoCompactionRetention)
	}
	return c, err == nil && c.age >= 0
}

// CheckSettings reports a retention that does not fit its mode.
func (o settings) CheckSettings(bad func(key, format string, args ...any)) {
	if _, ok := o.compactor(); !ok {
		bad("auto_compaction_retention", "must be a number, or a duration such as \"30m\" in the mode periodic; is %q", o.AutoCompactionRetention)
	}
}

// due returns the revision to compact now, or 0. The store has the revisions from first to last.
func (c *compactor) due(now time.Time, first, last int64) int64 {
	if first != c.compacted.revision || c.compacted.at.IsZero() {
		c.compacted = sample{now, first}
	}
	var revision int64
	switch since, period := now.Sub(c.compacted.at), min(c.age/10, time.Hour); {
	case c.revisions > 0 && (last-first >= 2*c.revisions || since >= revisionPeriod):
		revision = last - c.revisions
	case c.age > 0:
		if n := len(c.samples); n == 0 || now.Sub(c.samples[n-1].at) >= period {
			c.samples = append(c.samples, sample{now, last})
		}
		young := slices.IndexFunc(c.samples, func(s sample) bool { return now.Sub(s.at) < c.age })
		if c.samples = c.samples[max(young-1, 0):]; young > 0 && since >= period {
			revision = c.samples[0].revision
		}
	}
	if revision <= max(first, 1) {
		return 0
	}
	return revision
}

// Attach implements apps.Worker.
func (app) Attach(context.Context, apps.LogReader) error { return nil }

// Work implements apps.Worker. It compacts the store and shrinks its file, as the settings and the parameters say.
func (a app) Work(ctx context.Context, p apps.Log) error {
	if a.site.Offline {
		return nil
	}
	c, _ := a.opts.compactor()
	if a.opts.AutoCompactionMode == "revision" && c.revisions == 0 {
		a.site.Logger.Warn("a setting does not have its full effect", "setting", "kv.auto_compaction_mode", "reason", "kv.auto_compaction_retention is 0")
	}
	if segments := a.site.Segments(); a.site.NewestRules(kv.App) == kv.Rules && c.age > kv.LimitsIn(segments, segments[len(segments)-1].Epoch).MaxHistory {
		a.site.Logger.Warn("a setting does not have its full effect", "setting", "kv.auto_compaction_retention", "reason", "the parameter kv.max_history is shorter")
	}
	var shrunk int64
	for pause := compactorPoll; wait.Sleep(ctx, pause) == nil; {
		var err error
		if revision := c.due(time.Now(), a.Keys().FirstRev(), a.Keys().Rev()); revision > 0 {
			err = a.compact(ctx, p, revision)
		} else if revision := a.Expired(); revision > 0 {
			if err = a.compact(ctx, p, revision); errors.Is(err, apps.ErrNotWriter) { // a writer compacts
				err = nil
			}
		}
		begun, least := time.Now(), compactorPoll
		if errors.Is(err, kv.ErrYoungHistory) {
			err, least = nil, requestTimeout
		}
		if err == nil && a.opts.AutoDefragment {
			shrunk, err = a.Shrink(shrunk)
		}
		if pause = max(least, restFactor*time.Since(begun)); err != nil && ctx.Err() == nil {
			a.site.Logger.Warn("cannot compact the store", "err", err)
			pause = requestTimeout
		}
	}
	return nil
}

// compact compacts the store of all nodes, and waits until this node has finished.
func (a app) compact(ctx context.Context, p apps.Log, revision int64) error {
	limited, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	removed, err := a.CompactAll(limited, p, revision)
	if removed == nil || err != nil {
		return err
	}
	select {
	case <-removed:
	case <-ctx.Done():
	}
	return nil
}
