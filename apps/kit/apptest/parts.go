package apptest

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apply/votes"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// A participant is the other application of each transaction. Its part is its vote.
type participant struct {
	scratch
	stall chan struct{} // unless it is nil, Apply closes it at the first part, and never votes
}

const participantApp, yes, no = "partner", "yes", "no"

func (p *participant) Apply(ctx context.Context, b apps.Batch) ([]any, error) {
	for _, c := range b.Commands {
		if p.stall != nil {
			close(p.stall)
			<-ctx.Done()
			return nil, ctx.Err()
		}
		var refusal error
		if string(c.Payload) != yes {
			refusal = errors.New(no)
		}
		if _, err := c.Vote.Decide(refusal); err != nil {
			return nil, err
		}
	}
	return p.scratch.Apply(ctx, b)
}

// partsHistory makes a log with atomic entries of up to four transactions. The participant refuses a
// third of them, and some parts are mutated.
func (h *Harness) partsHistory(t *testing.T) *Log {
	log, dice := NewLog(consensus.NetworkID{1}), Dice{Rand: rand.New(rand.NewPCG(3, 4))}
	log.Member, log.Apps = "bank-a", map[string][]byte{h.App: nil, participantApp: nil, consensus.AppAtomic: nil}
	author, stop := Start(t, log, h.App, &scratch{}, h.Unbatched)
	defer stop()
	for entry, i := 0, 0; i < h.Records; entry++ {
		part := h.Payload
		if h.Part != nil {
			_, err := author.Propose(t.Context(), h.Payload(entry))
			require.NoError(t, err)
			part = h.Part
		}
		parts := make(map[string][][]byte)
		for range 1 + dice.IntN(4) {
			own := part(i)
			if mutated := dice.mutate(bytes.Clone(own)); i%7 == 6 && len(mutated) > 0 && len(mutated) < 1<<16 {
				own = mutated
			}
			parts[h.App], parts[participantApp] = append(parts[h.App], own), append(parts[participantApp], []byte(Pick(dice, yes, yes, no)))
			i++
		}
		app, payload := apply.EncodeParts(parts)
		log.Put(log.Sign(consensus.Record{App: app, ID: consensus.RecordID{Session: 3, Seq: uint64(i)}, Payload: payload}))
	}
	return log
}

// rewrite returns a log in which edit has changed each transaction. The log's digests stay the same.
func (h *Harness) rewrite(t *testing.T, log *Log, edit func(own, vote *[]byte)) *Log {
	other := log.first(log.length())
	for i := range other.entries {
		if r := &other.entries[i].Record; consensus.IsAtomic(r.App) {
			parts, err := apply.PartsOf(*r)
			require.NoError(t, err)
			for j := range parts[h.App] {
				edit(&parts[h.App][j], &parts[participantApp][j])
			}
			_, r.Payload = apply.EncodeParts(parts)
		}
	}
	return other
}

// beside runs an application beside a participant. known has the node's votes.
func (h *Harness) beside(t *testing.T, v apps.App, other *participant, log *Log, known *votes.Local) (_ *apply.Applier, stop func()) {
	dispatcher, err := apply.NewDispatcher(log, apply.Options{Votes: known})
	require.NoError(t, err)
	p, err := dispatcher.Add(h.App, v, apply.AppOptions{Unbatched: h.Unbatched, Parts: h.Parts})
	require.NoError(t, err)
	_, err = dispatcher.Add(participantApp, other, apply.AppOptions{Parts: &apps.PartKind{}})
	require.NoError(t, err)
	return p, start(t, dispatcher)
}

// applyParts applies the first n entries, and returns the state hash.
func (h *Harness) applyParts(t *testing.T, v apps.App, log *Log, n int, known *votes.Local) consensus.Digest {
	t.Helper()
	p, stop := h.beside(t, v, new(participant), log.first(n), known)
	defer stop()
	require.NoError(t, p.WaitApplied(testenv.Context(t), consensus.LSN(n)))
	return digestOf(t, v)
}

// testParts checks an application that takes part in atomic commits.
func (h *Harness) testParts(t *testing.T) {
	log := h.partsHistory(t)
	all := log.length()
	straight := func(t *testing.T, log *Log) consensus.Digest {
		v := h.New(t).Open(t)
		defer func() { require.NoError(t, v.Close()) }()
		return h.applyParts(t, v, log, all, new(votes.Local))
	}
	want := straight(t, log)
	if !h.Parts.Casts { // otherwise the state does not depend on the outcomes
		t.Run("CommitsChangeTheState", func(t *testing.T) {
			require.NotEqual(t, want, straight(t, h.rewrite(t, log, func(_, vote *[]byte) { *vote = []byte(no) })))
		})
		t.Run("AnAbortedPartLeavesNoTrace", func(t *testing.T) {
			require.Equal(t, want, straight(t, h.rewrite(t, log, func(own, vote *[]byte) {
				if string(*vote) == no {
					*own = []byte{0xfe}
				}
			})))
		})
		t.Run("StopDuringAVote", func(t *testing.T) {
			instance, stalling, known := h.New(t), &participant{stall: make(chan struct{})}, new(votes.Local)
			v := instance.Open(t)
			_, stop := h.beside(t, v, stalling, log.first(all), known)
			testenv.Receive(t, stalling.stall)
			time.Sleep(50 * time.Millisecond) // for the application's own vote; an earlier stop must be clean too
			stop()
			require.NoError(t, v.Close())
			v = instance.Open(t)
			require.Equal(t, want, h.applyParts(t, v, log, all, known))
			require.NoError(t, v.Close())
		})
	}
	t.Run("CrashAnywhere", func(t *testing.T) {
		instance, known := h.New(t), new(votes.Local)
		for n := 1; n < all; n += 1 + all/4 {
			h.applyParts(t, instance.Open(t), log, n, known)
			instance.Crash(t)
		}
		v := instance.Open(t)
		require.Equal(t, want, h.applyParts(t, v, log, all, known))
		require.NoError(t, v.Close())
	})
	t.Run("SnapshotAndRestore", func(t *testing.T) {
		var snapshot bytes.Buffer
		v, restored, known := h.New(t).Open(t), h.New(t).Open(t), new(votes.Local)
		h.applyParts(t, v, log, all/2, known)
		WriteSnapshot(t, v, &snapshot)
		require.NoError(t, restored.Restore(t.Context(), &snapshot))
		require.Equal(t, want, h.applyParts(t, restored, log, all, known))
		require.NoError(t, errors.Join(v.Close(), restored.Close()))
	})
}
