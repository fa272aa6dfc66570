package virtual

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus"
)

// A reserve is disk space that appends leave free. Members' disks fill up at about the same time,
// and a log whose members have all run out of space is hard to restart. So each node stops
// accepting records from applications before its disk is full. It still serves reads, orders the
// records that other nodes accept, and accepts the log's own records, such as a Seal that brings in
// members with larger disks.
type reserve struct {
	min  uint64                 // bytes; 0: nothing is checked
	free func() (uint64, error) // of the log's disk
	full atomic.Pointer[error]  // why appends are refused; nil if they are accepted
}

const reserveTick = time.Second

func newReserve(o Options, s *consensus.Store) *reserve {
	r := &reserve{min: uint64(max(0, o.Reserve)), free: o.FreeSpace}
	if r.free == nil {
		r.free = func() (uint64, error) {
			usage, err := s.Options().FS.GetDiskUsage(s.Options().Dir)
			return usage.AvailBytes, err
		}
	}
	return r
}

// check measures the free space. After a refusal, appends are accepted again only when a tenth more
// than the reserve is free, so that a node at the limit does not switch back and forth.
func (r *reserve) check() (free uint64, changed bool, err error) {
	free, err = r.free()
	if err != nil {
		return 0, false, err
	}
	was, now := r.full.Load() != nil, free < r.min
	if was && free < r.min+r.min/10 {
		now = true
	}
	if now {
		why := fmt.Errorf("%w: %d MiB are free, %d MiB are reserved", consensus.ErrNoSpace, free>>20, r.min>>20)
		r.full.Store(&why)
	} else {
		r.full.Store(nil)
	}
	return free, was != now, nil
}

// watchReserve checks the free space until ctx ends or a measurement fails.
func (v *Log) watchReserve(ctx context.Context) {
	ticker := time.NewTicker(reserveTick)
	defer ticker.Stop()
	for {
		free, changed, err := v.reserve.check()
		switch why := v.Space(); {
		case errors.Is(err, vfs.ErrUnsupported): // in memory
			return
		case err != nil:
			v.logger.Warn("cannot measure free disk space, so none is reserved", "err", err)
			return
		case changed && why != nil:
			v.logger.Error("this node takes no more records: free some disk space", "err", why)
		case changed:
			v.logger.Info("this node takes records again", "free", free)
		}
		v.metrics.space(free, v.Space() != nil)
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}

// Space returns an ErrNoSpace while the disk is too full for records from applications, otherwise
// nil.
func (v *Log) Space() error {
	if why := v.reserve.full.Load(); why != nil {
		return *why
	}
	return nil
}
