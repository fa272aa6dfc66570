package leader

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
)

// sleeper is a Driver that asks to be woken after each step.
type sleeper struct{ steps chan time.Duration }

func (s sleeper) Step(in Inputs) (Actions, error) {
	select {
	case s.steps <- in.Elapsed:
	default:
	}
	return Actions{Wake: 5 * time.Millisecond}, nil
}

func (sleeper) Status() *Status   { return new(Status) }
func (sleeper) Close(error) error { return nil }

// TestWake: a Driver is stepped at the time for which it has asked, without a tick or another input.
func TestWake(t *testing.T) {
	store, err := store.Open(t.Context(), store.Options{
		FS: vfs.NewMem(), Dir: "log", NetworkID: consensus.NetworkID{1}, Genesis: consensus.Spec{Engine: "test"},
	})
	require.NoError(t, err)
	defer store.Close()
	d := sleeper{make(chan time.Duration, 2)}
	r, err := Run(store, store.Segments()[0], nil, Options{Self: 1, Tick: time.Hour}, func(Options, uint64) (Driver, error) { return d, nil })
	require.NoError(t, err)
	defer r.Close()
	first := <-d.steps
	select {
	case second := <-d.steps:
		require.GreaterOrEqual(t, second-first, 5*time.Millisecond)
	case <-time.After(time.Minute):
		t.Fatal("no second step")
	}
}
