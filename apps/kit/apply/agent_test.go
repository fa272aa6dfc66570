package apply_test

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// A courier is the purse c as an apps.LastAgent.
type courier struct {
	*purse
	resolve func(ctx context.Context, c apps.Command) (refusal, err error)
}

func (c courier) Resolve(ctx context.Context, command apps.Command) (result any, refusal, err error) {
	refusal, err = c.resolve(ctx, command)
	return "delivered", refusal, err
}

// withCourier applies the purses a and c.
func withCourier(t *testing.T, log apply.SharedLog, opts apply.Options, resolve func(context.Context, apps.Command) (refusal, err error)) (*apply.Dispatcher, purses) {
	opts.Last = func(app string) bool { return app == "c" }
	all := purses{"a": newPurse()}
	h := all.dispatcher(t, log, opts)
	all["c"] = newPurse()
	_, err := h.Add("c", courier{all["c"], resolve}, apply.AppOptions{Parts: &apps.PartKind{Last: true}})
	require.NoError(t, err)
	return h, all
}

var errElsewhere = errors.New("refused elsewhere")

func refuseOdd(_ context.Context, c apps.Command) (refusal, err error) {
	if amount, _ := strconv.Atoi(string(c.Payload)); amount%2 == 1 {
		return errElsewhere, nil
	}
	return nil, nil
}

// TestLastAgent: only a part that the others accept is resolved, and only its first attempt may begin a commit.
func TestLastAgent(t *testing.T) {
	log := newConsortium()
	var calls, begun atomic.Int32
	h, all := withCourier(t, log, apply.Options{}, func(ctx context.Context, c apps.Command) (refusal, err error) {
		if calls.Add(1); c.Awaited {
			begun.Add(1)
			return nil, errors.New("the answer is lost")
		}
		return refuseOdd(ctx, c)
	})
	commit := func(amount string) (apply.Committed, error) {
		return h.Commit(t.Context(), apply.Transaction{"a": []byte("-" + amount), "c": []byte(amount)})
	}
	done, err := commit("2")
	require.NoError(t, err)
	require.Equal(t, map[string]any{"a": 8, "c": "delivered"}, done.Results)
	_, err = commit("3")
	require.ErrorIs(t, err, errElsewhere)
	_, err = commit("20")
	require.ErrorIs(t, err, errPoor)
	awaitAll(t, h, log.move("a", "c", 4)) // of another process
	require.Equal(t, map[string]int{"a": 4, "c": 16}, all.balances())
	require.Equal(t, []int32{5, 2}, []int32{calls.Load(), begun.Load()})
}

// TestOutcomesOverlap: the parts of several entries are resolved at once, unless a vote needs an earlier outcome.
func TestOutcomesOverlap(t *testing.T) {
	log, waiting := newConsortium(), new(atomic.Int32)
	for range 3 {
		lsn := log.move("b", "c", 1, 1)
		log.recordVotes(2, lsn, 0, 0)
		log.recordVotes(3, lsn, 0, 0)
	}
	h, all := withCourier(t, log, apply.Options{}, func(ctx context.Context, _ apps.Command) (refusal, err error) {
		for waiting.Add(1); waiting.Load() < 6 && ctx.Err() == nil; {
			time.Sleep(time.Millisecond)
		}
		return nil, ctx.Err()
	})
	awaitAll(t, h, 9)
	require.Equal(t, pursed+6, all["c"].balance())
}

// TestOutcomesLast: after a power failure, and on a node that has only the log, nobody is asked again.
func TestOutcomesLast(t *testing.T) {
	log, fs := newConsortium(), vfs.NewCrashableMem()
	lsn := log.move("a", "c", 2, 3, 4)
	h, first := withCourier(t, log, apply.Options{Votes: openVotes(t, fs, false)}, refuseOdd)
	awaitAll(t, h, lsn)
	require.Equal(t, map[string]int{"a": 4, "c": 16}, first.balances())

	replay := func(opts apply.Options) {
		h, again := withCourier(t, log, opts, func(context.Context, apps.Command) (refusal, err error) {
			t.Error("the node asks for an outcome that it knows")
			return errElsewhere, nil
		})
		awaitAll(t, h, lsn)
		require.Equal(t, first.balances(), again.balances())
	}
	replay(apply.Options{Votes: openVotes(t, fs.CrashClone(vfs.CrashCloneCfg{}), true)})
	log.recordVotes(2, lsn, 1, 0b010)
	log.recordVotes(3, lsn, 1, 0b010)
	replay(apply.Options{})
}

// TestForgottenIsNoRefusal: the participants wait, until the log has the vote of other members.
func TestForgottenIsNoRefusal(t *testing.T) {
	log, calls := newConsortium(), new(atomic.Int32)
	lsn := log.move("a", "c", 2)
	h, all := withCourier(t, log, apply.Options{HangAfter: time.Millisecond}, func(context.Context, apps.Command) (refusal, err error) {
		calls.Add(1)
		return nil, apps.ErrForgotten
	})
	testenv.Eventually(t, "a waits", func() bool { return calls.Load() > 2 && errors.Is(applierOf(h, "a").Problem(), apply.ErrWaits) })
	require.Equal(t, consensus.LSN(0), applierOf(h, "a").Applied())
	log.recordVotes(2, lsn, 1, 0)
	awaitAll(t, h, log.recordVotes(3, lsn, 1, 0))
	require.Equal(t, map[string]int{"a": 8, "c": 12}, all.balances())
}
