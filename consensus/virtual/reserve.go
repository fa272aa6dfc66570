package virtual

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/time/rate"

	"ledgerd/consensus"
	"ledgerd/consensus/metric"
	"ledgerd/consensus/store"
)

// A reserve is disk space that appends leave free. Members' disks fill up at about the same time,
// and a log whose members have all run out of space is hard to restart. So each node stops
// accepting records from applications before its disk is full, in three stages:
//
//	free space below   refused are the records of
//	2 reserves         each application that is not essential, once it has written its share
//	1.5 reserves       all applications that are not essential
//	1 reserve          all applications
//
// The node still serves reads, orders the records that other nodes accept, and accepts the log's own
// records, such as a Seal that brings in members with larger disks. A lying node accepts anything, so
// below half of the reserve, a member of a Budgeted segment no longer votes for records that add data.
//
// In each stage, the node also accepts urgent records (consensus.Urgency), such as deletions. They need
// space too, so each application pays for them from a token bucket of its own. A flood of deletions thus
// neither fills the disk nor blocks a revocation in another application.
type reserve struct {
	min       uint64                 // bytes; 0: nothing is checked
	free      func() (uint64, error) // of the log's disk
	essential []string
	store     *store.Store
	refused   atomic.Pointer[refusals]
	urgency   func(consensus.Record) consensus.Urgency
	buckets   sync.Map // a *rate.Limiter in bytes of the disk, for each application with an urgent record

	// Only check uses these.
	stage int           // 0: there is enough space
	since consensus.LSN // the last entry before the first stage
}

// refusals says why records are refused. A nil error means that they are accepted.
type refusals struct {
	all    error
	others error // of the applications that are not essential
	apps   map[string]error
	free   uint64 // bytes
}

const (
	reserveTick = time.Second
	// diskPerPayload is the disk space for a byte of payload: in the log, in the engine's copy, and in
	// the application's state.
	diskPerPayload = 3
	// diskPerRecord is the disk space in bytes for an entry beside its payload.
	diskPerRecord = 1 << 10

	// A bucket holds one of bucketParts of the reserve, or of the free space if that is less. It fills
	// within refillTime, but only while one of refillParts of the reserve is free.
	bucketParts, refillParts = 64, 4
	refillTime               = 15 * time.Minute
)

func newReserve(o Options, s *store.Store) *reserve {
	r := &reserve{min: uint64(max(0, o.Reserve)), free: o.FreeSpace, essential: o.Essential, store: s, urgency: o.Urgency}
	if r.free == nil {
		r.free = func() (uint64, error) {
			usage, err := s.Options().FS.GetDiskUsage(s.Options().Dir)
			return usage.AvailBytes, err
		}
	}
	r.refused.Store(new(refusals))
	return r
}

// check decides on the refusals for some free space. A stage ends only when a tenth of the reserve
// more is free, so that a node at a limit does not switch back and forth.
func (r *reserve) check(free uint64) *refusals {
	stage := 0
	for i, limit := range []uint64{2 * r.min, r.min + r.min/2, r.min} {
		if free < limit || r.stage > i && free < limit+r.min/10 {
			stage = i + 1
		}
	}
	if r.stage == 0 {
		r.since = r.store.Next() - 1
	}
	r.stage = stage
	now := &refusals{free: free}
	if stage >= 1 {
		now.apps = r.overLimit(free)
	}
	if stage >= 2 {
		now.others = fmt.Errorf("%w: %d MiB are free, %d MiB are reserved for essential applications", consensus.ErrNoSpace, free>>20, (r.min+r.min/2)>>20)
	}
	if stage == 3 {
		now.all = fmt.Errorf("%w: %d MiB are free, %d MiB are reserved", consensus.ErrNoSpace, free>>20, r.min>>20)
	}
	return now
}

// overLimit returns the applications that have written their share of the first stage's space.
func (r *reserve) overLimit(free uint64) map[string]error {
	segments := r.store.Segments()
	apps := slices.DeleteFunc(slices.Collect(maps.Keys(segments[len(segments)-1].Spec.Apps)), r.isEssential)
	over := make(map[string]error)
	for _, app := range apps {
		share := int64(r.min/2/diskPerPayload) / int64(len(apps))
		if len(apps) > 1 && r.store.PayloadBytes(app, r.since) > share {
			over[app] = fmt.Errorf("%w: %d MiB are free, and %s has used its part of them", consensus.ErrNoSpace, free>>20, app)
		}
	}
	return over
}

// excuse returns nil if a refused record is urgent and its application's bucket has paid for it.
// Otherwise the error wraps refusal.
func (r *reserve) excuse(record consensus.Record, refusal error) error {
	if refusal == nil || r.urgency == nil {
		return refusal
	}
	urgency := r.urgency(record)
	if urgency == consensus.Ordinary {
		return refusal
	}
	free := r.refused.Load().free
	size, refill := int(min(free, r.min)/bucketParts), rate.Limit(0)
	if free >= r.min/refillParts {
		refill = rate.Limit(float64(size) / refillTime.Seconds())
	}
	found, _ := r.buckets.LoadOrStore(record.App, rate.NewLimiter(refill, size))
	bucket, cost := found.(*rate.Limiter), diskPerRecord+diskPerPayload*len(record.Payload)
	bucket.SetBurst(size)
	bucket.SetLimit(refill)
	if urgency == consensus.Upkeep && int(bucket.Tokens())-cost < size/2 || !bucket.AllowN(time.Now(), cost) {
		return fmt.Errorf("%w, and %s has used its room for deletions and revocations", refusal, record.App)
	}
	return nil
}

func (r *reserve) isEssential(app string) bool { return slices.Contains(r.essential, app) }

// String names the applications whose records are refused, or is empty.
func (r *refusals) String() string {
	switch {
	case r.all != nil:
		return "all applications"
	case r.others != nil:
		return "all but the essential applications"
	}
	return strings.Join(slices.Sorted(maps.Keys(r.apps)), ", ")
}

// watchReserve checks the free space until ctx ends or a measurement fails.
func (v *Log) watchReserve(ctx context.Context) {
	ticker := time.NewTicker(reserveTick)
	defer ticker.Stop()
	for {
		free, err := v.reserve.free()
		if err != nil {
			if !errors.Is(err, vfs.ErrUnsupported) { // in memory
				v.logger.Warn("cannot measure free disk space, so none is reserved", "err", err)
			}
			return
		}
		now := v.reserve.check(free)
		switch refused := now.String(); refused {
		case v.reserve.refused.Swap(now).String():
		case "":
			v.logger.Info("this node takes records again", "free", free)
		default:
			v.logger.Error("this node takes no more records: free some disk space", "refused", refused, "free", free)
		}
		v.metrics.full.Set(metric.Bool(now.all != nil))
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}

// scarce implements usage.Options.Scarce. Honest nodes stop at the whole reserve, so the records that they
// have accepted before are still ordered.
func (v *Log) scarce() bool {
	r := v.reserve.refused.Load()
	return r.all != nil && r.free < v.reserve.min/2
}

func (v *Log) urgent(r consensus.Record) bool {
	return v.opts.Urgency != nil && v.opts.Urgency(r) == consensus.Cure
}

// Space returns an ErrNoSpace while the disk is too full for the records of all applications,
// otherwise nil.
func (v *Log) Space() error { return v.reserve.refused.Load().all }

// SpaceFor is Space for the ordinary records of one application.
func (v *Log) SpaceFor(app string) error {
	switch r := v.reserve.refused.Load(); {
	case app == consensus.AppLog:
		return nil
	case v.reserve.isEssential(app):
		return r.all
	case consensus.IsAtomic(app):
		first, rest, _ := strings.Cut(app, "+")
		return cmp.Or(v.SpaceFor(first), v.SpaceFor(rest))
	default:
		return cmp.Or(r.all, r.others, r.apps[app])
	}
}
