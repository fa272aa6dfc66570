package leader

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
)

// Options of an engine. Zero means the default.
type Options struct {
	// Self is this node's id among the segment's nodes.
	Self uint64
	// Transport carries frames to and from the other nodes. May be nil if there are none.
	Transport engine.Transport
	// Fetcher performs a Driver's Fetch, for a member that was away for long. nil: such a member
	// stays behind, if its engine needs a Fetcher.
	Fetcher engine.Fetcher
	// Applied returns the LSN up to which the application has applied the log. Default: the end of
	// the log on this node.
	Applied func() consensus.LSN
	// Interval is engine.Env.Interval. nil: no records wait for an interval.
	Interval func(app string) time.Duration
	// BackedUp is engine.Env.BackedUp. Default: always 0.
	BackedUp func() consensus.LSN
	// Now is this node's wall clock. Default time.Now. It may jump, because the clocks of a quorum
	// set the log's time.
	Now func() time.Time

	Tick           time.Duration // unit of the timeouts. Default 50 ms
	HeartbeatTicks int           // between two heartbeats of the leader. Default 2
	// A follower campaigns after at least ElectionTicks without a leader. Default 6 heartbeats.
	ElectionTicks int

	// Limits. MaxQueueBytes and MaxForwardedBytes must have room for the largest record. A batch or
	// a message may exceed its limit to hold one record.
	MaxQueueBytes       int // unanswered own appends; further ones wait. Default 64 MiB
	MaxForwardedBytes   int // forwarded appends; more are refused. Default 16 MiB
	MaxInboxBytes       int // frames that the driver has not seen; more are dropped. Default 64 MiB
	MaxReads            int // waiting consistent reads; more get an error. Default 65,536
	MaxBatchBytes       int // of one proposal, write or apply. Default 4 MiB
	MaxMessageBytes     int // of one message or frame. Default 1 MiB
	MaxInflight         int // unacknowledged messages to a follower. Default 256
	MaxUncommittedBytes int // proposed by the leader, but not committed. Default 64 MiB
	CacheBytes          int // of groups kept in memory. Default 16 MiB
	KeepEntries         int // applied Raft entries, kept for absent members. Default 131,072

	// Registerer gets the engine's metrics, for this node's newest segment. nil: no metrics.
	Registerer prometheus.Registerer

	MaxLag uint64 // entries by which a leader's application may lag. Default 10,000
}

// EnsureDefaults fills in what is zero.
func (o *Options) EnsureDefaults() {
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.BackedUp == nil {
		o.BackedUp = func() consensus.LSN { return 0 }
	}
	o.Tick = cmp.Or(o.Tick, 50*time.Millisecond)
	o.HeartbeatTicks = cmp.Or(o.HeartbeatTicks, 2)
	o.ElectionTicks = cmp.Or(o.ElectionTicks, 6*o.HeartbeatTicks)
	o.MaxQueueBytes = cmp.Or(o.MaxQueueBytes, 64<<20)
	o.MaxForwardedBytes = cmp.Or(o.MaxForwardedBytes, 16<<20)
	o.MaxInboxBytes = cmp.Or(o.MaxInboxBytes, 64<<20)
	o.MaxReads = cmp.Or(o.MaxReads, 1<<16)
	o.MaxBatchBytes = cmp.Or(o.MaxBatchBytes, 4<<20)
	o.MaxMessageBytes = cmp.Or(o.MaxMessageBytes, 1<<20)
	o.MaxInflight = cmp.Or(o.MaxInflight, 256)
	o.MaxUncommittedBytes = cmp.Or(o.MaxUncommittedBytes, 64<<20)
	o.CacheBytes = cmp.Or(o.CacheBytes, 16<<20)
	o.KeepEntries = cmp.Or(o.KeepEntries, 1<<17)
	o.MaxLag = cmp.Or(o.MaxLag, 10_000)
}

// validate returns all problems, joined.
func (o *Options) validate() error {
	var errs []error
	bad := func(format string, args ...any) {
		errs = append(errs, fmt.Errorf("%w: "+format, append([]any{consensus.ErrInvalid}, args...)...))
	}
	if o.Self == 0 {
		bad("Self is 0")
	}
	if o.Tick < 0 || o.HeartbeatTicks < 1 || o.ElectionTicks <= o.HeartbeatTicks {
		bad("Tick %v, HeartbeatTicks %d, ElectionTicks %d", o.Tick, o.HeartbeatTicks, o.ElectionTicks)
	}
	if min(o.MaxQueueBytes, o.MaxForwardedBytes) < consensus.MaxRecordBytes {
		bad("MaxQueueBytes %d, MaxForwardedBytes %d: less than one record of %d", o.MaxQueueBytes, o.MaxForwardedBytes, consensus.MaxRecordBytes)
	}
	if o.MaxInboxBytes < 2*consensus.MaxRecordBytes {
		bad("MaxInboxBytes %d: less than two records of %d", o.MaxInboxBytes, consensus.MaxRecordBytes)
	}
	if min(o.MaxReads, o.MaxBatchBytes, o.MaxMessageBytes, o.MaxInflight, o.MaxUncommittedBytes, o.CacheBytes, o.KeepEntries) < 1 {
		bad("a bound is negative")
	}
	return errors.Join(errs...)
}
