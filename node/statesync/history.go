package statesync

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// An engine trusts that no disk forgets. If one does all the same, for example because an old copy of it
// was restored, a quorum may order other entries than this node has, and its engine may not notice. So
// each node compares the digest at the end of its log with the members'.

const (
	historyEvery   = 5 * time.Second
	historyTimeout = time.Second
	// historyStrikes is how many comparisons in a row must fail before the node stops. Meanwhile it hears of
	// a recovery, which would explain the difference better.
	historyStrikes = 4
)

// history has the result of the last comparison.
type history struct {
	asking singleflight.Group
	last   atomic.Pointer[verdict] // nil: none since the node last lacked a quorum
}

type verdict struct {
	err     error
	certain bool // the others cannot all be wrong (consensus invariant 14)
}

// History returns a consensus.ErrDiverged if the members have another log than this node. The first call
// after the node has found a quorum asks them, for at most a second.
func (s *Syncer) History(ctx context.Context) error {
	if v := s.history.last.Load(); v != nil {
		return v.err
	}
	return s.compareHistory(ctx).err
}

// WatchHistory returns a consensus.ErrDiverged once it is certain, or nil when ctx ends.
func (s *Syncer) WatchHistory(ctx context.Context) error {
	strikes, compared := 0, time.Now()
	for range wait.Ticks(ctx, repairTick) {
		if time.Since(compared) >= historyEvery {
			v := s.compareHistory(ctx)
			if strikes, compared = strikes+1, time.Now(); !v.certain {
				strikes = 0
			} else if strikes == historyStrikes {
				return v.err
			}
		}
		if s.log.Ordering() != nil {
			s.history.last.Store(nil)
		}
	}
	return nil
}

// Diverged returns the error of the last comparison, and does not block.
func (s *Syncer) Diverged() error {
	if v := s.history.last.Load(); v != nil {
		return v.err
	}
	return nil
}

func (s *Syncer) compareHistory(ctx context.Context) verdict {
	v, _, _ := s.history.asking.Do("", func() (any, error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), historyTimeout)
		defer cancel()
		v := s.poll(ctx)
		s.history.last.Store(&v)
		return v, nil
	})
	return v.(verdict)
}

// poll asks the members until enough of them agree with this node, or all have answered.
func (s *Syncer) poll(ctx context.Context) (v verdict) {
	type answer struct {
		lsn         consensus.LSN
		same, known bool
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	spec, least := s.witnesses()
	others := s.others(spec)
	answers := make(chan answer)
	for _, m := range others {
		go func() {
			lsn, same, err := s.sameLog(ctx, m, least)
			answers <- answer{lsn, same, err == nil}
		}()
	}
	agree, differ, at := len(spec.Members)-len(others), 0, consensus.LSN(0)
	for range others {
		if a := <-answers; a.known && a.same {
			agree++
		} else if a.known {
			differ, at = differ+1, max(at, a.lsn)
		}
		if 2*agree > len(spec.Members) {
			cancel()
		}
	}
	if differ > spec.MaxByzantine() && differ >= agree {
		v.err = fmt.Errorf("%w: %d of %d members have another log up to lsn %d", consensus.ErrDiverged, differ, len(spec.Members), at)
		v.certain = differ >= spec.ReportQuorum()
	}
	return v
}

// witnesses returns the segment whose members know the log, and the tail that they need for that. After a
// recovery, a log that has not reached the recovery's digest may belong to the abandoned history.
func (s *Syncer) witnesses() (_ consensus.Spec, least consensus.LSN) {
	if r, pending := s.log.Pending(); pending {
		return r.Spec, r.Base
	}
	segments := s.log.Segments()
	last := segments[len(segments)-1]
	if last.Recovery > 0 {
		least = last.Base
	}
	return last.Spec, least
}

// sameLog compares this node's log with a member's, up to the end of the shorter one. consensus.ErrUnwritten if
// the member's tail is below least.
func (s *Syncer) sameLog(ctx context.Context, m consensus.Member, least consensus.LSN) (lsn consensus.LSN, same bool, err error) {
	tail, theirs, err := s.opts.Peers.All.Tail(ctx, []consensus.Member{m}, consensus.Fast)
	if err == nil && tail < least {
		err = consensus.ErrUnwritten
	}
	if lsn = min(tail, s.log.Status().Tail) - 1; err == nil && (lsn < tail-1 || theirs == consensus.Digest{}) {
		theirs, err = s.digestAt(ctx, m, lsn)
	}
	if err != nil {
		return 0, false, err
	}
	own, err := s.log.DigestAt(ctx, lsn)
	return lsn, own == theirs, err
}
