package postgres

import (
	"bytes"
	"context"
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
)

type keptLog struct {
	apps.LogReader
	commands map[consensus.LSN][]byte
}

func (l keptLog) FollowApp(_ context.Context, _ string, lsn consensus.LSN, _ int) ([]consensus.Entry, error) {
	command, kept := l.commands[lsn]
	if !kept {
		return nil, consensus.ErrTrimmed
	}
	return []consensus.Entry{{Record: consensus.Record{Payload: append(binary.AppendUvarint([]byte{1}, uint64(len(command))), command...)}}}, nil
}

// newBorrower returns a replica that refers to its log.
func newBorrower(t *testing.T) *replica {
	r := newReplica(t)
	r.rules, r.kept, r.env.Offline = pipelinedRules, make(map[consensus.LSN][]byte), false
	require.NoError(t, r.Attach(t.Context(), keptLog{commands: r.kept}))
	return r
}

// restored returns a replica with the same state and an empty log.
func (r *replica) restored(t *testing.T) *replica {
	var snapshot bytes.Buffer
	apptest.WriteSnapshot(t, r, &snapshot)
	other := newBorrower(t)
	require.NoError(t, other.Restore(t.Context(), &snapshot))
	return other
}

func (r *replica) has(s *stream) {
	r.t.Helper()
	require.Equal(r.t, s.end(), r.status().WAL.Whole)
	wal, err := r.read(begin, s.end())
	require.NoError(r.t, err)
	require.True(r.t, bytes.Equal(s.wal, wal))
}

// TestEarlyPieces: any order of the pieces gives the same WAL, also if a snapshot or a
// trim of the log comes in between.
func TestEarlyPieces(t *testing.T) {
	for seed := range uint64(6) {
		r := newBorrower(t)
		s := r.establish()
		at := s.end()
		var commands [][]byte
		for part := range slices.Chunk(s.record(maxEarly*1000, 0), 1000) {
			commands, at = append(commands, withNotes(walCommand(1, 1, at, part), nil)), at+position(len(part))
		}
		for n, i := range rand.New(rand.NewPCG(seed, 0)).Perm(len(commands)) {
			r.accepts("anna", commands[i])
			r.refuses("anna", commands[i], "WAL")
			if n == 8 {
				r = r.restored(t)
			} else if n == 16 {
				require.NoError(t, r.Return(t.Context(), r.Applied()))
				clear(r.kept)
			}
		}
		r.has(s)
	}
}

func TestEarlyPiecesAreBounded(t *testing.T) {
	r := newReplica(t)
	s := r.establish()
	at, first := s.end(), s.record(100, 0)
	second := walCommand(1, 1, s.end(), (&stream{begin: s.end()}).record(100, 0))
	r.refuses("anna", second, "but the log is at")
	r.rules = pipelinedRules
	r.refuses("anna", walCommand(1, 1, s.end(), make([]byte, maxEarlyWAL+1)), errEarly.Error())
	r.accepts("anna", withNotes(second, append(access.Claim{Client: "shop"}.Append([]byte{0}), 1, 't')))
	for i := range position(maxEarly - 1) {
		r.accepts("anna", walCommand(1, 1, at+1000+i, nil))
	}
	r.refuses("anna", walCommand(1, 1, at+2000, nil), errEarly.Error())

	var lines []apps.Action
	takeover := newCommand(kindTakeover, 2, nil)
	audit(takeover, r.apply("bert", takeover), func(a apps.Action) { lines = append(lines, a) })
	require.Len(t, lines, 2)
	require.Equal(t, []string{"t", apps.Refused, "takeover"}, []string{lines[0].Resource, lines[0].Outcome, lines[1].Kind})
	r.accepts("bert", walCommand(2, 1, at, first))
	r.has(s) // without anna's second piece
}

func TestPadding(t *testing.T) {
	r := newBorrower(t)
	s := r.establish()
	at := s.end()
	r.refuses("anna", commandAt(kindPadding, 1, 1, at), "without a switch")
	r.accepts("anna", walCommand(1, 1, at, s.record(0, infoSwitch)[:recordHeaderBytes]))
	clear(s.wal[at-begin+recordHeaderBytes:])
	padding := commandAt(kindPadding, 1, 1, at+recordHeaderBytes)
	r.rules--
	r.refuses("anna", padding, "a command of kind")
	r.rules++
	r.accepts("anna", padding, walCommand(1, 1, s.end(), s.record(100, 0)))
	r.has(s)
	r.restored(t).has(s)
}

// TestWALIsOnlyInTheLog: the store has no copy of its own, but for the WAL that it has returned, and under
// the rules of 1.0.
func TestWALIsOnlyInTheLog(t *testing.T) {
	r := newBorrower(t)
	s := r.establish()
	returned := r.Applied()
	r.rules--
	r.accepts("anna", walCommand(1, 1, s.end(), s.record(100, 0)))
	r.rules++
	at := s.end()
	r.accepts("anna", walCommand(1, 1, at, s.record(100, 0)))
	require.NoError(t, r.Return(t.Context(), returned))
	r.has(s)

	clear(r.kept)
	_, err := r.read(begin, at)
	require.NoError(t, err)
	_, err = r.read(at, s.end())
	require.ErrorIs(t, err, consensus.ErrCorrupt)
	require.ErrorIs(t, <-r.failed, consensus.ErrCorrupt)
}
