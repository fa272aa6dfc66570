package main

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/store"
)

// soloKind declares the simplest engine: one node orders records by a lock, and syncs each of them.
func soloKind() engine.Kind {
	return engine.Kind{
		Name: "solo", Faults: consensus.CrashFaults, SingleNode: true,
		Describe: func(consensus.Spec) consensus.Guarantees {
			return consensus.Guarantees{Needs: "the node that holds the lock", Survives: "a power failure"}
		},
		New: func(env engine.Env) (engine.Engine, error) { return soloEngine(env.Now), nil },
	}
}

func soloEngine(now func() time.Time) engine.Func {
	return func(ctx context.Context, st *store.Store, seg consensus.Segment) (engine.Loglet, error) {
		replica, err := st.Replica(seg.Epoch)
		if err != nil {
			return nil, err
		}
		if !replica.Started() { // an engine begins its segment with the SegmentStart
			base := []store.Item{{Record: consensus.SegmentStart(seg)}}
			if _, err := replica.Apply(store.Batch{Applied: replica.Applied() + 1, Items: base, Sync: true}); err != nil {
				return nil, err
			}
		}
		return &solo{replica: replica, now: now}, nil
	}
}

// solo is an engine.Loglet. The Replica gives records their positions, drops duplicates, and seals.
type solo struct {
	replica *store.Replica
	now     func() time.Time
	turn    sync.Mutex // held during an append
}

func (s *solo) Append(ctx context.Context, r consensus.Record) (consensus.Offset, error) {
	s.turn.Lock()
	defer s.turn.Unlock()
	_, err := s.Tail(ctx, consensus.Fast) // fails after Close, and after the end of ctx
	if err := cmp.Or(r.Validate(), err); err != nil {
		return 0, err
	}
	items := []store.Item{{UnixMilli: uint64(max(0, s.now().UnixMilli())), Record: r}}
	verdicts, err := s.replica.Apply(store.Batch{Applied: s.replica.Applied() + 1, Items: items, Sync: true})
	if err != nil {
		return 0, fmt.Errorf("%w: %w", consensus.ErrUnknownFate, err)
	}
	return verdicts[0].Answer(s.replica.Segment())
}

func (s *solo) Tail(ctx context.Context, _ consensus.Consistency) (consensus.Tail, error) {
	tail, err := s.replica.Tail()
	return tail, cmp.Or(ctx.Err(), err)
}

func (s *solo) Status() consensus.LogletStatus {
	status := s.replica.Status("solo", nil)
	status.Leads = true
	return status
}

func (s *solo) Close() error {
	s.turn.Lock()
	defer s.turn.Unlock()
	s.replica.Close()
	return nil
}
