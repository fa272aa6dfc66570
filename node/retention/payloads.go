package retention

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/node/config"
	"ledgerd/node/snapshot"
	"ledgerd/node/specs"
)

// This file bounds the payloads of the applications. The entries stay, with the hashes of their payloads.
// A node that lacks a payload continues that application from a snapshot.
//
// When the payloads exceed a limit of bytes or of age, the node drops them down to half of the limit.
// So drops are rare, and a node that is briefly away finds its payloads. The node never drops a
// payload after the application's oldest kept snapshot, because a repair and a skip replay from there.
// So it also makes snapshots, often enough for the oldest to lie within the limits.
//
// An essential application cannot be replaced alone, so a node that lacks its payload begins again with a
// snapshot of all applications. That is expensive, so the drop waits for absent members.

// absentFactor times apps.retain_bytes is how many payloads of an essential application wait for a member.
const absentFactor = 16

// boundPayloads makes a snapshot of an application if one is due, and drops its old payloads.
func (k *Keeper) boundPayloads(ctx context.Context, name string) error {
	r, runs := k.apps.Running()[name]
	if !runs || r.Applier.Problem() != nil || !r.Applier.Checked() || !k.apps.Checked() {
		return nil
	}
	needless, together, snapshotHelps := r.Applier.Durable(), []string{name}, true
	if r.Kind.Essential {
		recorder, records := r.App.(apply.Recorder)
		if !records || recorder.Recorded() == 0 {
			return nil
		}
		together = k.healthyApps()
		oldest := k.snapshots.Oldest(together...)
		if k.alone() && len(k.snapshots.Of(together...)) < min(2, k.opts.Config.Snapshot.Keep) { // one may be damaged
			oldest = 0
		}
		// The members confirm a snapshot by sending its last entry, so that one stays whole.
		needless, snapshotHelps = min(needless, recorder.Recorded(), k.decided(), before(oldest, 1)), oldest <= recorder.Recorded()
	}
	dropped, err := k.log.Dropped(name)
	if err != nil {
		return err
	}
	p := payloads{
		limits: k.opts.Config.Now().Apps, keep: k.opts.Config.Snapshot.Keep, now: k.opts.Now(),
		gone: max(dropped, k.log.Trimmed(), r.From-1), applied: r.Applier.Applied(), snapshots: k.snapshots.Of(together...),
		bytes: func(after consensus.LSN) int64 { return k.log.PayloadBytes(name, after) },
		time:  func(lsn consensus.LSN) time.Time { return k.timeOf(ctx, lsn) },
	}
	if p.last, _ = r.App.LastEntry(); p.last <= p.gone {
		return nil
	}
	for _, old := range p.outdated() {
		if old.Apps == name && (!r.Kind.Essential || !k.alone()) {
			k.snapshots.Discard(old)
		}
	}
	if point := p.point(k.spare(min(k.snapshots.Oldest(name), needless))); point > p.gone && (!r.Kind.Essential || !k.awaitsMember(ctx, p, point)) {
		if err := recall(ctx, r.App, point); err != nil {
			return err
		}
		k.opts.BeforeDrop()
		if err := k.log.DropPayloads(ctx, name, point); err != nil {
			return err
		}
		k.drops.Add(1)
		k.opts.Logger.Info("payloads dropped", "part", "log", "app", name, "from", p.gone+1, "to", point)
	}
	if !snapshotHelps || !p.snapshotDue() {
		return nil
	}
	// The snapshot may use half of the reserve, because it is the way to free space.
	newest := p.newest()
	need := newest.Size + p.bytes(newest.LSN) + k.opts.Config.Log.Reserve/2
	if usage, err := vfs.Default.GetDiskUsage(string(k.opts.Home)); err == nil && usage.AvailBytes < uint64(need) {
		return fmt.Errorf("%w: a snapshot may need %d MiB, %d MiB are free", consensus.ErrNoSpace, need>>20, usage.AvailBytes>>20)
	}
	_, err = k.snapshots.Make(ctx, together...)
	return err
}

// alone reports whether neither another node nor a backup has a copy of the state.
func (k *Keeper) alone() bool {
	spec := specs.Last(k.log)
	return len(spec.Members)+len(spec.Observers) <= 1 && k.opts.Config.Backup.URL == ""
}

// awaitsMember reports whether a drop must wait, because another member may still lack the entries up to an LSN.
func (k *Keeper) awaitsMember(ctx context.Context, p payloads, upTo consensus.LSN) bool {
	if k.opts.Peers == nil || p.bytes(p.gone)/absentFactor >= p.limits.RetainBytes {
		return false
	}
	return slices.ContainsFunc(specs.Last(k.log).Members, func(m consensus.Member) bool {
		if m.NodeKey.Equal(k.opts.Peers.PublicKey()) {
			return false
		}
		ctx, cancel := context.WithTimeout(ctx, chorePause)
		defer cancel()
		status, err := k.opts.Peers.All.Status(ctx, m)
		return err != nil || status.Tail <= upTo
	})
}

// decided returns the LSN up to which the log has the votes on atomic entries. Without its payload, an essential
// application cannot vote again.
func (k *Keeper) decided() consensus.LSN {
	if !specs.Last(k.log).Runs(consensus.AppAtomic) {
		return math.MaxInt64
	} else if decisions, runs := k.apps.Running()[consensus.AppAtomic]; runs {
		return decisions.Applier.Durable()
	}
	return 0
}

// recall makes an application independent of the payloads up to an LSN.
func recall(ctx context.Context, app apps.App, upTo consensus.LSN) error {
	if b, borrows := app.(apply.Borrower); borrows {
		return b.Return(ctx, upTo)
	}
	return nil
}

// boundIneffective returns the chore that drops the payloads of an essential application that have changed
// nothing. Each drop costs a compaction. So one is due after half of apps.retain_bytes or of
// apps.retain_time, and after another application's drop, which may have freed refused atomic commits.
func (k *Keeper) boundIneffective(name string) func(context.Context) error {
	var marked, drops int64
	var target consensus.LSN // a drop is due up to here
	last := k.opts.Now()
	return func(ctx context.Context) error {
		running, limits := k.apps.Running(), k.opts.Config.Now().Apps
		r, runs := running[name]
		if !runs || r.Applier.Problem() != nil || !k.apps.Checked() {
			return nil
		}
		markedNow, dropsNow := k.log.MarkedBytes(), k.drops.Load()
		large := limits.RetainBytes > 0 && markedNow-marked > limits.RetainBytes/2
		old := limits.RetainTime > 0 && k.opts.Now().Sub(last) > limits.RetainTime/2
		if target == 0 && (large || old || dropsNow > drops) {
			marked, drops, last, target = markedNow, dropsNow, k.opts.Now(), r.Applier.Applied()
		}
		if target == 0 || min(k.spare(target), k.decided()) < target {
			return nil
		}
		k.opts.BeforeDrop()
		count, err := k.log.DropIneffective(ctx, name, target)
		if count > 0 {
			k.opts.Logger.Info("payloads without effect dropped", "part", "log", "app", name, "entries", count, "to", target)
		}
		if err == nil {
			target = 0
		}
		return err
	}
}

// timeOf returns the time of an applied entry, or of the first entry that is not trimmed. If the entry
// cannot be read, it counts as new, so that nothing is dropped for its age.
func (k *Keeper) timeOf(ctx context.Context, lsn consensus.LSN) time.Time {
	ctx, cancel := context.WithTimeout(ctx, chorePause)
	defer cancel()
	entries, err := k.log.FollowApp(ctx, consensus.AppLog, max(lsn, k.log.Trimmed()+1), 1)
	if err != nil {
		return k.opts.Now()
	}
	return time.UnixMilli(int64(entries[0].UnixMilli))
}

// payloads describes the payloads of an application in this node's log.
type payloads struct {
	limits config.Apps
	keep   int // snapshot.keep
	now    time.Time

	gone      consensus.LSN   // there are no payloads up to here
	last      consensus.LSN   // the application's last applied entry; above gone
	applied   consensus.LSN   // at least last
	snapshots []snapshot.Info // with the application, newest first
	bytes     func(after consensus.LSN) int64
	time      func(consensus.LSN) time.Time
}

// older reports whether an entry is older than a part of apps.retain_time.
func (p payloads) older(lsn consensus.LSN, parts int) bool {
	return p.limits.RetainTime > 0 && p.now.Sub(p.time(lsn)) > p.limits.RetainTime/time.Duration(parts)
}

func (p payloads) newest() snapshot.Info {
	if len(p.snapshots) == 0 {
		return snapshot.Info{}
	}
	return p.snapshots[0]
}

// snapshotDue reports whether the application needs a snapshot. A snapshot waits for payloads of half
// its size, so a large state is not written again too often.
func (p payloads) snapshotDue() bool {
	newest := p.newest()
	if p.last <= newest.LSN {
		return false
	}
	limit := p.limits.RetainBytes
	return limit > 0 && p.bytes(newest.LSN) >= max(limit/int64(p.keep), newest.Size/2) || p.older(max(newest.LSN, p.gone+1), 2*p.keep)
}

// outdated returns the snapshots before an old one. They would keep the last payloads of an idle
// application for ever.
func (p payloads) outdated() []snapshot.Info {
	if len(p.snapshots) > 1 && p.older(p.newest().LSN, 2) {
		return p.snapshots[1:]
	}
	return nil
}

// point returns the LSN up to which payloads are dropped now, at most covered.
func (p payloads) point(covered consensus.LSN) (point consensus.LSN) {
	if covered <= p.gone {
		return 0
	}
	// lastOf returns the last LSN up to covered for which a condition holds that ends at some LSN.
	lastOf := func(holds func(consensus.LSN) bool) consensus.LSN {
		return p.gone + consensus.LSN(sort.Search(int(covered-p.gone), func(i int) bool { return !holds(p.gone + 1 + consensus.LSN(i)) }))
	}
	if limit := p.limits.RetainBytes; limit > 0 && p.bytes(p.gone) > limit {
		point = lastOf(func(lsn consensus.LSN) bool { return p.bytes(lsn) >= limit/2 })
	}
	if p.older(p.gone+1, 1) {
		point = max(point, lastOf(func(lsn consensus.LSN) bool { return p.older(lsn, 2) }))
	}
	if count := p.limits.Retain; count > 0 { // in steps of an eighth, because each drop costs a compaction
		if lsn := before(p.applied, count); lsn >= min(covered, p.gone+consensus.LSN(count/8)) {
			point = max(point, min(lsn, covered))
		}
	}
	return point
}
