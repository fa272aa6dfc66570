package apply_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// upgraded is a log whose application has the rules 1, 2 and 3 in segments of two entries each.
type upgraded struct{ *apptest.Log }

func (u upgraded) Segments() (segments []consensus.Segment) {
	for i := range 3 {
		seg := u.Log.Segments()[0]
		seg.Epoch, seg.Base = consensus.Epoch(i+1), consensus.LSN(2*i+1)
		seg.Spec.Apps, seg.Spec.Rules = map[string][]byte{"fragile": nil}, map[string]uint32{"fragile": uint32(i + 1)}
		segments = append(segments, seg)
	}
	return segments
}

// TestRangeOfRules: an application sees no part of the log whose rules the program lacks, not even in Advance.
func TestRangeOfRules(t *testing.T) {
	for name, tc := range map[string]struct {
		rules   apply.Rules
		owner   string // of the entries
		from    uint64
		stopsAt consensus.LSN // 0: never
		cause   error
	}{
		"all rules":                     {apply.Rules{Oldest: 1, Newest: 3}, "fragile", 0, 0, nil},
		"too old a program":             {apply.Rules{Oldest: 1, Newest: 2}, "fragile", 0, 5, consensus.ErrVersion},
		"too old for others' entries":   {apply.Rules{Oldest: 1, Newest: 2}, "other", 0, 5, consensus.ErrVersion},
		"too new a program":             {apply.Rules{Oldest: 3, Newest: 4}, "fragile", 3, 4, consensus.ErrTrimmed},
		"a new program and a new state": {apply.Rules{Oldest: 3, Newest: 4}, "fragile", 4, 0, nil},
	} {
		t.Run(name, func(t *testing.T) {
			log := newLog()
			for seq := range 6 {
				log.Put(recordOf(tc.owner, seq+1, "command"))
			}
			app := &fragile{apply: echo}
			app.applied.Store(tc.from)
			p, err := newHost(t, upgraded{log}, apply.Options{}).Add("fragile", app, apply.AppOptions{Rules: tc.rules})
			require.NoError(t, err)
			if err = p.WaitApplied(testenv.Context(t), 6); tc.stopsAt == 0 {
				require.NoError(t, err)
				return
			}
			var stop *apply.StopError
			require.ErrorAs(t, err, &stop)
			require.ErrorIs(t, err, tc.cause)
			require.Equal(t, tc.stopsAt, stop.LSN)
			require.Less(t, app.Applied(), tc.stopsAt)
		})
	}
}
