package observer_test

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/observer"
	"ledgerd/consensus/store"
)

// A source is the only other node: it serves entries, and orders nothing.
type source struct {
	entries []consensus.Entry
	took    chan error   // the observer's result each time that it got the entries
	asked   atomic.Int64 // how often it was asked to append, or for a consistent tail
}

func (*source) Known(members []consensus.Member) []consensus.Member { return members }

func (s *source) Follow(ctx context.Context, _ consensus.Member, from consensus.LSN, take func([]consensus.Entry) error) error {
	if int(from) <= len(s.entries) {
		err := take(s.entries[from-1:])
		select {
		case s.took <- err:
		case <-ctx.Done():
		}
		if err != nil {
			return err
		}
	}
	<-ctx.Done()
	return ctx.Err()
}

func (s *source) Status(context.Context, consensus.Member) (consensus.Status, error) {
	return consensus.Status{Tail: consensus.LSN(len(s.entries)) + 1}, nil
}

// errDamaged is a source's answer to calls that only an ordering node can serve.
var errDamaged = fmt.Errorf("%w: the disk of the other node is damaged", consensus.ErrCorrupt)

func (s *source) Append(context.Context, []consensus.Member, consensus.Record) (consensus.LSN, error) {
	s.asked.Add(1)
	return 0, errDamaged
}

func (s *source) Tail(context.Context, []consensus.Member, consensus.Consistency) (consensus.LSN, consensus.Digest, error) {
	s.asked.Add(1)
	return 0, consensus.Digest{}, errDamaged
}

// sourceOf returns a source with a log of these records, and an empty store of the same network.
func sourceOf(t *testing.T, spec consensus.Spec, records ...consensus.Record) (*source, *store.Store) {
	open := func() *store.Store {
		s, err := store.Open(t.Context(), store.Options{NetworkID: network, Genesis: spec})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, s.Close()) })
		return s
	}
	full := open()
	log, err := full.Replica(1)
	require.NoError(t, err)
	defer log.Close()
	b := store.Batch{Applied: 1}
	for _, r := range records {
		b.Items = append(b.Items, store.Item{Record: r})
	}
	_, err = log.Apply(b)
	require.NoError(t, err)
	entries, err := full.Read(t.Context(), 1, full.Next())
	require.NoError(t, err)
	return &source{entries: entries, took: make(chan error)}, open()
}

// TestUnproven: where members may lie, an observer applies nothing without a proof, even if the
// digests fit.
func TestUnproven(t *testing.T) {
	spec := consensus.Spec{Engine: "comet", Faults: consensus.ByzantineFaults, Members: []consensus.Member{{ID: 1, NodeKey: public(1)}}}
	from, store := sourceOf(t, spec, record(1), record(2), record(3))
	var proven atomic.Bool
	l, err := observer.Open(store, store.Segments()[0], observer.Options{
		Peers: from, CheckInterval: quick,
		Prove: func(context.Context, consensus.Member, consensus.Segment, consensus.LSN, consensus.Digest) ([]byte, error) {
			if !proven.Load() {
				return nil, fmt.Errorf("%w: forged", consensus.ErrInvalid)
			}
			return []byte("proof"), nil
		},
	})
	require.NoError(t, err)
	defer func() { require.NoError(t, l.Close()) }()
	for range 3 {
		require.ErrorContains(t, <-from.took, "not proven")
		require.Equal(t, consensus.LSN(1), store.Next())
	}
	proven.Store(true)
	for err := range from.took {
		if err == nil {
			break
		}
	}
	require.Equal(t, consensus.LSN(4), store.Next())
}

// TestErrorOfAnotherLog: an error of the node that was asked to append is not one of this node's
// log.
func TestErrorOfAnotherLog(t *testing.T) {
	from, store := sourceOf(t, consensus.Spec{Engine: "raft", Members: []consensus.Member{{ID: 1, NodeKey: public(1)}}}, record(1))
	l, err := observer.Open(store, store.Segments()[0], observer.Options{Peers: from, CheckInterval: quick})
	require.NoError(t, err)
	defer func() { require.NoError(t, l.Close()) }()
	require.NoError(t, <-from.took)
	_, err = l.Append(t.Context(), record(2))
	require.ErrorContains(t, err, "damaged")
	require.NotErrorIs(t, err, consensus.ErrCorrupt)
}

// TestSealedAsksNobody: once an observer has the Seal, it answers every call from its store.
func TestSealedAsksNobody(t *testing.T) {
	w := &world{spec: consensus.Spec{Engine: "raft", Members: []consensus.Member{{ID: 1, NodeKey: public(1)}}, Admins: []ed25519.PublicKey{public(90)}, Threshold: 1}}
	w.net = &net{members: w.spec.Members}
	from, store := sourceOf(t, w.spec, record(1), w.seal(2))
	l, err := observer.Open(store, store.Segments()[0], observer.Options{Peers: from, CheckInterval: quick})
	require.NoError(t, err)
	defer func() { require.NoError(t, l.Close()) }()
	require.Error(t, <-from.took, "the segment has ended")
	offset, err := l.Append(t.Context(), record(1))
	require.NoError(t, err)
	require.Equal(t, consensus.Offset(0), offset)
	_, err = l.Append(t.Context(), record(2))
	require.ErrorIs(t, err, consensus.ErrSealed)
	tail, err := l.Tail(t.Context(), consensus.Consistent)
	require.NoError(t, err)
	require.Equal(t, consensus.Tail{Offset: 2, Sealed: true}, tail)
	require.Zero(t, from.asked.Load())
}
