package apply_test

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
)

func TestMeter(t *testing.T) {
	b := apps.Batch{Commands: make([]apps.Command, 3)}
	b.SetMeters(100)
	first, second, third := b.Commands[0].Meter, b.Commands[1].Meter, b.Commands[2].Meter
	require.NoError(t, first.Charge(1, apps.Budget-apps.StepBytes-1))
	require.NoError(t, second.Charge(0, 1))
	require.NoError(t, second.Charge(0, apps.Budget-1), "a command that has begun has a whole budget")
	require.ErrorIs(t, second.Charge(math.MaxInt, math.MaxInt), apps.ErrBudget)
	require.ErrorIs(t, second.Charge(0, 0), apps.ErrBudget)
	require.ErrorIs(t, third.Charge(0, 1), apps.ErrPostponed)
	require.NoError(t, b.Meter.Charge(0, apps.Budget/2), "commands do not use up the time for expiry")
	require.ErrorIs(t, b.Meter.Charge(0, 1), apps.ErrBudget)

	require.NoError(t, first.Resize(0, 100))
	require.ErrorIs(t, first.Resize(100, 101), apps.ErrQuota)
	require.NoError(t, first.Resize(300, 200))
}

// costly charges a third of the budget for each command, and counts those that it applies.
type costly struct {
	apps.App
	applied map[string]int
	most    int // commands in an entry
	quota   int64
}

func newCostly() *costly { return &costly{App: &fragile{apply: echo}, applied: make(map[string]int)} }

func (c *costly) Apply(ctx context.Context, b apps.Batch) ([]any, error) {
	results, n := make([]any, len(b.Commands)), 0
	for i, command := range b.Commands {
		if c.quota = command.Meter.Quota(); command.Meter.Charge(0, apps.Budget/3+1) == nil {
			results[i], n = string(command.Payload), n+1
			c.applied[string(command.Payload)]++
		}
	}
	c.most = max(c.most, n)
	return results, c.Advance(ctx, b.LSN())
}

// TestPostponedCommands: an entry does a bounded amount of work, and each command is still applied
// exactly once.
func TestPostponedCommands(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, app := newLog(), newCostly()
		log.Delay = time.Second // the commands share records
		p, stop := apptest.Start(t, log, "costly", app, false)
		var all sync.WaitGroup
		for i := range 100 {
			all.Go(func() {
				command := string(rune('A' + i))
				if out, err := p.Propose(t.Context(), []byte(command)); err != nil || out.Result != command {
					t.Errorf("command %s: %v, %v", command, out.Result, err)
				}
			})
		}
		all.Wait()
		stop()
		require.Len(t, app.applied, 100)
		for command, times := range app.applied {
			require.Equal(t, 1, times, command)
		}
		require.Equal(t, 3, app.most)
	})
}

// TestOversizedRecordsAreVoid: a lying member cannot put more into a record than an honest one.
func TestOversizedRecordsAreVoid(t *testing.T) {
	commands := func(record ...[]byte) int {
		_, n := apply.DescribeRecord(apps.Kind{}, slices.Concat(append([][]byte{{1}}, record...)...), 0)
		return n
	}
	half := append(binary.AppendUvarint(nil, 256<<10), make([]byte, 256<<10)...)
	require.Equal(t, 1024, commands(make([]byte, 1024)))
	require.Zero(t, commands(make([]byte, 1025)))
	require.Equal(t, 2, commands(half, half))
	require.Zero(t, commands(half, half, []byte{1, 'x'}))
}

// TestRate: large commands get the rate and no more, while small ones do not wait behind them.
func TestRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, app := newLog(), newCostly()
		log.Apps = map[string][]byte{"costly": consensus.EncodeParams(map[string]string{"rate": "100KiB", "quota": "3KiB"})}
		p, stop := apptest.Start(t, log, "costly", app, false)
		defer stop()
		propose := func(size int) error {
			_, err := p.Propose(t.Context(), make([]byte, size))
			return err
		}
		begin := time.Now()
		for range 22 {
			require.NoError(t, propose(50<<10))
		}
		require.Equal(t, 9500*time.Millisecond, time.Since(begin), "21 half seconds, less the burst")
		require.NoError(t, propose(1<<20))
		begin = time.Now()
		require.ErrorIs(t, propose(50<<10), apps.ErrBusy)
		require.NoError(t, propose(100))
		require.Zero(t, time.Since(begin))
		require.EqualValues(t, 3<<10, app.quota)
		require.EqualValues(t, 3<<10, p.Quota())
	})
}

func TestCommonParams(t *testing.T) {
	require.NoError(t, apps.CheckParams("a", []byte(`{"quota":"1GiB","rate":"1KiB"}`), nil))
	for _, raw := range []string{`{"quota":"1GB"}`, `{"rate":"0B"}`, `{"rate":""}`} {
		require.ErrorIs(t, apps.CheckParams("a", []byte(raw), nil), consensus.ErrInvalid, raw)
	}
	none := map[string]func(string) error{apps.QuotaParam: func(string) error { return errors.New("none") }}
	require.ErrorContains(t, apps.CheckParams("a", []byte(`{"quota":"1GiB"}`), none), "a.quota: none")
}
