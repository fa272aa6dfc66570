package port_test

import (
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/port"
)

const mib = 1 << 20

// A line is a connection that notes its end.
type line struct{ closed atomic.Bool }

func (l *line) Close() error {
	l.closed.Store(true)
	return nil
}

// holding returns a reservation that has reserved some bytes until the test ends.
func holding(t *testing.T, b *port.Memory, client string, bytes int) (*port.Reservation, *line) {
	t.Helper()
	conn := new(line)
	a := b.Open(client, conn)
	t.Cleanup(a.Close)
	require.NoError(t, a.Reserve(bytes))
	return a, conn
}

// TestMemoryShares: no client, no watches and no large requests can have the whole budget.
func TestMemoryShares(t *testing.T) {
	b := port.NewMemory(80 * mib)
	greedy, _ := holding(t, b, "greedy", 60*mib)
	require.ErrorIs(t, greedy.Another().Reserve(mib), port.ErrNoMemory)
	other, _ := holding(t, b, "other", 10*mib)
	require.ErrorIs(t, other.Another().Reserve(2*mib), port.ErrNoMemory)
	var small []*port.Reservation
	for range 10 {
		a, _ := holding(t, b, "", mib)
		small = append(small, a)
	}
	require.ErrorIs(t, other.Another().Reserve(mib), port.ErrNoMemory)
	require.NoError(t, greedy.Another().Reserve(port.FreeBytes))

	for _, a := range append(small, greedy, other) {
		a.Close()
	}
	require.Zero(t, b.Stats().Used)
	require.ErrorIs(t, other.Reserve(mib), port.ErrNoMemory, "a closed account cannot leak")
	require.ErrorContains(t, small[0].Another().Reserve(71*mib), "raise node.memory")
	watches := small[0].Lasting()
	require.NoError(t, watches.Resize(40*mib))
	require.ErrorIs(t, watches.Lasting().Reserve(mib), port.ErrNoMemory)
	require.NoError(t, watches.Resize(0))
	require.Zero(t, b.Stats().Used)
}

// TestMemoryEvicts: a slow client loses its memory to others, and in the end anyway. A request on
// which the node works does not.
func TestMemoryEvicts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := port.NewMemory(80 * mib)
		_, working := holding(t, b, "", 30*mib)
		slow, large := holding(t, b, "", 30*mib)
		slower, small := holding(t, b, "", 5*mib)
		slow.BeginWait()
		slower.BeginWait()
		next, _ := holding(t, b, "", 0)
		require.ErrorIs(t, next.Reserve(20*mib), port.ErrNoMemory, "every transfer takes a moment")
		require.ErrorIs(t, next.Patient().Await(t.Context(), 20*mib), port.ErrMemoryBusy, "a patient request gives it longer")
		slow.BeginWait()
		require.NoError(t, next.Await(t.Context(), 20*mib))
		synctest.Wait()
		require.Equal(t, []bool{false, true, false}, []bool{working.closed.Load(), large.closed.Load(), small.closed.Load()})
		next.Close()
		time.Sleep(30 * time.Second)
		require.Equal(t, []bool{false, true}, []bool{working.closed.Load(), small.closed.Load()})
	})
}

// TestReceive: a request is reserved before it arrives, and a trickle does not count as progress.
func TestReceive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := port.NewMemory(8 * mib)
		for _, length := range []int64{mib, -1} {
			a, _ := holding(t, b, "", 0)
			text, err := io.ReadAll(a.Receive(t.Context(), strings.NewReader(strings.Repeat("x", mib-1)+"y"), length))
			if length < 0 { // the last step doubles the reservation
				require.ErrorIs(t, err, port.ErrNoMemory)
			} else {
				require.NoError(t, err)
				require.Len(t, text, mib)
			}
			require.Greater(t, a.Size(), 3*mib)
			a.Close()
		}
		a, conn := holding(t, b, "", 0)
		r, w := io.Pipe()
		defer w.Close()
		go io.Copy(io.Discard, a.Receive(t.Context(), r, mib))
		for range 60 {
			_, err := w.Write(make([]byte, 5000))
			require.NoError(t, err)
			time.Sleep(time.Second / 2)
		}
		require.True(t, conn.closed.Load())
	})
}
