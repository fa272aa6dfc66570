package apply_test

import (
	"cmp"
	"context"
	"errors"
	"math"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/counter"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

func TestRecoveryAt(t *testing.T) {
	segment := func(base consensus.LSN, recovery uint64, apps ...string) consensus.Segment {
		s := consensus.Segment{Base: base, Recovery: recovery, Spec: consensus.Spec{Apps: map[string][]byte{}}}
		for _, app := range apps {
			s.Spec.Apps[app] = nil
		}
		return s
	}
	segments := []consensus.Segment{
		segment(1, 0, "old"), segment(10, 2, "old"), segment(20, 0, "old", "new"), segment(30, 5, "old", "new"), segment(40, math.MaxUint64, "old"),
	}
	for lsn, want := range map[consensus.LSN][2]uint64{9: {0, 0}, 10: {2, 0}, 29: {2, 0}, 30: {5, 5}} {
		require.Equal(t, want[0], apps.RecoveryAt(segments, "old", lsn), lsn)
		if lsn >= 20 {
			require.Equal(t, want[1], apps.RecoveryAt(segments, "new", lsn), lsn)
		}
	}
	require.EqualValues(t, 7, apps.RecoveryAt(append(segments[:3:3], segment(20, 7, "old", "new")), "new", 20), "a restore to the Seal that has added it")
	require.Less(t, apps.RecoveryAt(segments, "old", 40), uint64(math.MaxInt64/apps.RecoveryGap/2))
}

// A recovered log says that its second segment began with a recovery. It counts its readers.
type recovered struct {
	*apptest.Log
	base  consensus.LSN
	count uint64
	reads atomic.Int64
}

func (l *recovered) Pending() (consensus.SignedRecovery, bool) {
	tail, _ := l.Tail(context.Background(), consensus.Fast)
	return consensus.SignedRecovery{Recovery: consensus.Recovery{Epoch: 2, Count: l.count, Base: l.base}}, l.base > tail
}

func (l *recovered) Segments() []consensus.Segment {
	if _, waits := l.Pending(); waits {
		return l.Log.Segments()
	}
	first := l.Log.Segments()[0]
	second := first
	second.Epoch, second.Base, second.Recovery, second.Identity = 2, l.base, l.count, consensus.Digest{byte(l.base)}
	return []consensus.Segment{first, second}
}

func (l *recovered) FollowApp(ctx context.Context, app string, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	if from <= 4 {
		l.reads.Add(1)
	}
	return l.Log.FollowApp(ctx, app, from, limit)
}

// TestPassedEntriesAfterARecovery: a state has applied entry 1, and has advanced over the entries 2 to
// 4 of another application. A recovery abandons some of those, and the log gets new entries there.
func TestPassedEntriesAfterARecovery(t *testing.T) {
	logOf := func(apps string) *apptest.Log {
		log := newLog()
		for i, app := range apps {
			name := map[rune]string{'c': counter.App, '-': "other"}[app]
			log.Put(consensus.Record{App: name, ID: consensus.RecordID{Session: 1, Seq: uint64(i + 1)}})
		}
		return log
	}
	for name, c := range map[string]struct {
		apps  string
		base  consensus.LSN
		count uint64
		want  error
	}{
		"its entry at the base":        {"c-c--", 3, 1, consensus.ErrDiverged},
		"its entry at the end":         {"c--c-", 3, 1, consensus.ErrDiverged},
		"the recovery is repeated":     {"cc----", 6, 2, consensus.ErrDiverged},
		"the repetition is pending":    {"cc----", 99, 2, consensus.ErrDiverged},
		"its entry after the position": {"c---c", 3, 1, nil},
	} {
		t.Run(name, func(t *testing.T) {
			state, err := counter.Open(vfs.NewMem(), "c", nil)
			require.NoError(t, err)
			defer state.Close()
			p, stop := apptest.Start(t, logOf("c---"), counter.App, state, false)
			require.NoError(t, p.WaitApplied(testenv.Context(t), 4))
			stop()

			log, note := &recovered{Log: logOf(c.apps), base: c.base, count: c.count}, new(note)
			check := func() error {
				dispatcher, err := apply.NewDispatcher(log, apply.Options{})
				require.NoError(t, err)
				p, err := dispatcher.Add(counter.App, unchanging{state}, apply.AppOptions{Recoveries: note})
				require.NoError(t, err)
				ctx, cancel := context.WithCancel(t.Context())
				ended := make(chan error)
				go func() { ended <- dispatcher.Run(ctx) }()
				<-p.Done()
				cancel()
				require.NoError(t, <-ended)
				return p.Err()
			}
			require.ErrorIs(t, check(), cmp.Or(c.want, errApplied))
			log.reads.Store(0)
			require.ErrorIs(t, check(), cmp.Or(c.want, errApplied))
			require.Equal(t, c.want == nil, log.reads.Load() == 0, "only a state that agrees is not compared again")
			log.Log, log.base = logOf("cc---"), 2
			require.ErrorIs(t, check(), consensus.ErrDiverged, "another recovery with the same count")
		})
	}
}

type note struct{ identity consensus.Digest }

func (n *note) Load() consensus.Digest          { return n.identity }
func (n *note) Store(identity consensus.Digest) { n.identity = identity }

var errApplied = errors.New("the player has begun to apply")

// An unchanging application stops at its next entry.
type unchanging struct{ apps.App }

func (unchanging) Apply(context.Context, apps.Batch) ([]any, error) { return nil, errApplied }
