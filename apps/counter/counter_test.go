package counter

import (
	"bytes"
	"crypto/sha256"
	"encoding/gob"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
	"ledgerd/consensus/view/viewtest"
)

// instance keeps a Counter on a file system that loses what was not synced.
type instance struct {
	fs      *vfs.MemFS
	counter *Counter
	rng     *rand.Rand
}

func (i *instance) Open(t testing.TB) view.App {
	i.counter = open(t, i.fs)
	return i.counter
}

func (i *instance) Crash(t testing.TB) {
	left := i.fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: i.rng})
	require.NoError(t, i.counter.Close())
	i.fs = left
}

func open(t testing.TB, fs vfs.FS) *Counter {
	c, err := Open(fs, "counter", nil)
	require.NoError(t, err)
	return c
}

// TestContract runs the suite that every application must pass. The history is long enough for the
// counters to sync on the way.
func TestContract(t *testing.T) {
	viewtest.Run(t, viewtest.Harness{
		App:     App,
		Records: 300,
		New: func(testing.TB) viewtest.Instance {
			return &instance{fs: vfs.NewCrashableMem(), rng: rand.New(rand.NewPCG(1, 2))}
		},
		Payload: func(i int) []byte {
			switch i % 7 {
			case 3:
				return []byte("nonsense")
			case 5:
				return fmt.Appendf(nil, `{"name":"c%d","add":1,"request":"r%d"}`, i%4, i/20)
			}
			return fmt.Appendf(nil, `{"name":"c%d","add":%d}`, i%4, i+1)
		},
	})
}

// play applies commands as one batch at lsn, and returns their results.
func play(t testing.TB, c *Counter, lsn consensus.LSN, commands ...string) []any {
	b := view.Batch{Entries: []consensus.Entry{{LSN: lsn}}}
	for _, command := range commands {
		b.Commands = append(b.Commands, view.Command{Entry: &b.Entries[0], Payload: []byte(command)})
	}
	results, err := c.Apply(t.Context(), b)
	require.NoError(t, err)
	return results
}

// TestCommands checks what each command does, among them some that the network interface never
// sends.
func TestCommands(t *testing.T) {
	c := open(t, vfs.NewMem())
	defer c.Close()
	const most = 1<<53 - 1
	for i, step := range []struct {
		command string
		want    Result
	}{
		{`{"name":"a","add":1}`, Result{Value: 1}},
		{`{"name":"a","add":4,"if":1}`, Result{Value: 5}},
		{`{"name":"a","add":4,"if":1}`, Result{Value: 5, Refused: "the last number is 5, not 1"}},
		{`{"name":"b","add":1,"if":0,"request":"x"}`, Result{Value: 1}},
		{`{"name":"b","add":1,"if":0,"request":"x"}`, Result{Value: 1}},
		{`{"name":"b","add":1,"if":0,"request":"y"}`, Result{Value: 1, Refused: "the last number is 1, not 0"}},
		{`{"name":"a","add":9007199254740991}`, Result{Value: 5, Refused: "the numbers end at 9007199254740991"}},
		{`{"name":"c","add":9007199254740991}`, Result{Value: most}},
		{`{"name":"a","add":0}`, Result{Refused: "invalid command"}},
		{`{"name":"a","add":-1}`, Result{Refused: "invalid command"}},
		{`{"name":"a/b","add":1}`, Result{Refused: "invalid command"}},
		{``, Result{Refused: "invalid command"}},
	} {
		require.Equal(t, []any{step.want}, play(t, c, consensus.LSN(i+1), step.command), step.command)
	}
}

// TestRequestsAreForgotten checks that the memory of requests is bounded, and how long it is.
func TestRequestsAreForgotten(t *testing.T) {
	c := open(t, vfs.NewMem())
	defer c.Close()
	first, second := `{"name":"a","add":1,"request":"1"}`, `{"name":"a","add":1,"request":"2"}`
	play(t, c, 1, first, second)
	c.mu.state.Content.Requests = 65536 // as after so many; the slots between are empty
	require.Equal(t, []any{Result{Value: 1}}, play(t, c, 2, first), "the oldest of 65,536")
	play(t, c, 3, `{"name":"a","add":1,"request":"3"}`)
	require.Equal(t, []any{Result{Value: 2}, Result{Value: 4}}, play(t, c, 4, second, first), "only the oldest is forgotten")
}

// TestIdleCountersDoNotHoldTheLog: the log keeps what is not durable in an application, so the
// entries of others must become durable too.
func TestIdleCountersDoNotHoldTheLog(t *testing.T) {
	fs := vfs.NewCrashableMem()
	c := open(t, fs)
	for lsn := consensus.LSN(1); lsn <= 5000; lsn++ {
		require.NoError(t, c.Advance(t.Context(), lsn))
	}
	require.GreaterOrEqual(t, c.Durable(), consensus.LSN(4000))
	durable := c.Durable()
	left := fs.CrashClone(vfs.CrashCloneCfg{})
	require.NoError(t, c.Close())
	c = open(t, left)
	require.Equal(t, durable, c.Applied())
	require.NoError(t, c.Close())
}

// TestForgedSnapshot: a node that lies about a number cannot keep the digest that the others have.
func TestForgedSnapshot(t *testing.T) {
	c := open(t, vfs.NewMem())
	defer c.Close()
	play(t, c, 1, `{"name":"orders","add":7}`)
	restore := func(value uint64) error {
		var forged bytes.Buffer
		out := gob.NewEncoder(&forged)
		state := c.now()
		require.NoError(t, out.Encode(header{state, sha256.Sum256(encode(state))}))
		require.NoError(t, out.Encode(pair{counterKey("orders"), bytes8(value)}))
		require.NoError(t, out.Encode(pair{}))
		other := open(t, vfs.NewMem())
		defer other.Close()
		return other.Restore(t.Context(), &forged)
	}
	require.NoError(t, restore(7))
	require.ErrorIs(t, restore(1), consensus.ErrCorrupt)
}

// TestDiskFails: the counters stop, and can be closed. The process and the log go on.
func TestDiskFails(t *testing.T) {
	broken := errorfs.Toggle{Injector: errorfs.ErrInjected}
	c := open(t, errorfs.Wrap(vfs.NewMem(), &broken))
	log := viewtest.NewLog(consensus.NetworkID{1})
	p, stop := viewtest.Play(t, log, App, c, false)
	defer stop()
	for range syncEvery - 1 { // the next write syncs; pebble ends the process if it fails to close a full log before
		_, err := p.Propose(t.Context(), []byte(`{"name":"a","add":1}`))
		require.NoError(t, err)
	}
	broken.On()
	var err error
	for err == nil {
		_, err = p.Propose(t.Context(), []byte(`{"name":"a","add":1}`))
	}
	require.ErrorIs(t, err, consensus.ErrUnknownFate, "other nodes may have applied it")
	<-p.Done()
	require.ErrorIs(t, p.Err(), view.ErrStopped)
	stop()
	require.ErrorIs(t, c.Close(), consensus.ErrFailed)
	_, err = c.value("a")
	require.ErrorIs(t, err, consensus.ErrClosed)
}

// TestOwnedCounters: only the member after the @ adds to a counter.
func TestOwnedCounters(t *testing.T) {
	c := open(t, vfs.NewMem())
	defer c.Close()
	payload := []byte(`{"name":"invoices@bank-a","add":1}`)
	b := view.Batch{Entries: []consensus.Entry{{LSN: 1}}}
	for _, author := range []string{"bank-a", "bank-b", "", "bank-a"} {
		b.Commands = append(b.Commands, view.Command{Entry: &b.Entries[0], Payload: payload, Author: author})
	}
	results, err := c.Apply(t.Context(), b)
	require.NoError(t, err)
	refused := Result{Value: 1, Refused: "only bank-a adds to this counter"}
	require.Equal(t, []any{Result{Value: 1}, refused, refused, Result{Value: 2}}, results)
}
