package apply_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// skipping is a log whose administrators have skipped records of the application.
type skipping struct {
	*apptest.Log
	lsns []string
}

func (s skipping) Segments() []consensus.Segment {
	segments := s.Log.Segments()
	segments[0].Spec.Apps = map[string][]byte{"fragile": nil}
	for i, lsn := range s.lsns {
		next := segments[0]
		next.Epoch, next.Base = consensus.Epoch(i+2), 100
		next.Spec.Apps = map[string][]byte{"fragile": consensus.EncodeParams(map[string]string{apps.SkipParam: lsn})}
		segments = append(segments, next)
	}
	return segments
}

// TestSkippedRecords: an application passes over a record that it cannot apply, and over one whose
// payload is gone.
func TestSkippedRecords(t *testing.T) {
	log := newLog()
	for i, command := range []string{"poison", "gone", "good"} {
		r := consensus.Record{App: "fragile", ID: consensus.RecordID{Session: 1, Seq: uint64(i + 1)}}
		r.Payload = append([]byte{1, byte(len(command))}, command...)
		if command == "gone" {
			r.Payload, r.Dropped = nil, &[32]byte{1}
		}
		log.Put(r)
	}
	for _, skipped := range [][]string{nil, {"1"}, {"1", "2"}} {
		var seen []string
		app := &fragile{apply: func(command string) (any, error) {
			if command == "poison" {
				panic(command)
			}
			seen = append(seen, command)
			return nil, nil
		}}
		p := add(t, newHost(t, skipping{log, skipped}, apply.Options{}), "fragile", app)
		err := p.WaitApplied(testenv.Context(t), 3)
		if len(skipped) == 2 {
			require.NoError(t, err)
			require.Equal(t, []string{"good"}, seen)
			continue
		}
		var stop *apply.StopError
		require.ErrorAs(t, err, &stop)
		require.Equal(t, consensus.LSN(len(skipped)+1), stop.LSN)
	}
}

// TestReplacedStateAnswersNobody: the state from before a skip runs on, but the next one may give other results.
func TestReplacedStateAnswersNobody(t *testing.T) {
	log := newLog()
	app := &fragile{apply: func(string) (any, error) { return nil, nil }}
	p, err := newHost(t, skipping{log, []string{"1"}}, apply.Options{}).Add("fragile", app, apply.AppOptions{Segments: skipping{log, nil}.Segments()})
	require.NoError(t, err)
	_, err = p.Propose(t.Context(), []byte("late"))
	require.ErrorIs(t, err, apps.ErrStopped)
	require.NotErrorIs(t, err, consensus.ErrUnknownFate)
	_, err = p.Sync(t.Context())
	require.ErrorIs(t, err, apps.ErrStopped)
	require.NoError(t, p.Err())
}

// TestSkipped: each segment can add a record to skip. An application that is added again begins
// anew.
func TestSkipped(t *testing.T) {
	segment := func(apps map[string][]byte) consensus.Segment {
		return consensus.Segment{Spec: consensus.Spec{Apps: apps}}
	}
	skip := func(lsn string) []byte { return consensus.EncodeParams(map[string]string{apps.SkipParam: lsn}) }
	segments := []consensus.Segment{
		segment(map[string][]byte{"kv": skip("5")}),
		segment(map[string][]byte{}),
		segment(map[string][]byte{"kv": nil}),
		segment(map[string][]byte{"kv": skip("9"), "counter": skip("1")}),
		segment(map[string][]byte{"kv": skip("nonsense")}),
		segment(map[string][]byte{"kv": skip("7")}),
	}
	require.Equal(t, []consensus.LSN{5}, apply.Skipped(segments[:1], "kv"))
	require.Empty(t, apply.Skipped(segments[:3], "kv"))
	require.Equal(t, []consensus.LSN{9, 7}, apply.Skipped(segments, "kv"))
}
