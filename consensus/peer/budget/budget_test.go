package budget

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"
)

const chunk = 4 << 20 // four fill a half of a share

// inBubble runs a test in fake time, with a budget and its messages.
func inBubble(t *testing.T, test func(t *testing.T, b *Budget, messages *bytes.Buffer)) {
	synctest.Test(t, func(t *testing.T) {
		var messages bytes.Buffer
		b, err := New(0, slog.New(slog.NewTextHandler(&messages, nil)), nil)
		require.NoError(t, err)
		test(t, b, &messages)
	})
}

func member(b *Budget, n byte) *Account { return b.Account([32]byte{n}, true) }
func guest(b *Budget, n byte) *Account  { return b.Account([32]byte{n}, false) }

// fill takes chunks until one is refused.
func fill(a *Account, use Use) (all []*Hold) {
	for len(all) < 100 {
		h := a.Hold(use)
		if h.Take(chunk) != nil {
			break
		}
		all = append(all, &h)
	}
	return all
}

func answer(ctx context.Context, a *Account, bytes int) error {
	h := a.Hold(ForCalls)
	defer h.Release()
	_, err := Make(ctx, &h, func() (any, int, error) { return nil, bytes, nil })
	return err
}

type fakeConn chan struct{}

func (c fakeConn) Close() error { close(c); return nil }

func (c fakeConn) closed() bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// TestMemory checks invariants 1, 2 and 4.
func TestMemory(t *testing.T) {
	inBubble(t, func(t *testing.T, b *Budget, messages *bytes.Buffer) {
		first, late := fill(guest(b, 1), ForCalls), guest(b, 3)
		require.Len(t, first, 4)
		require.Len(t, fill(guest(b, 2), ForCalls), 4)
		for range 10 {
			require.Empty(t, fill(late, ForCalls), "the pool is empty")
		}
		require.Equal(t, 1, strings.Count(messages.String(), "peer="+late.peer))
		require.Equal(t, 10.0, testutil.ToFloat64(b.blamed.WithLabelValues(late.peer, "memory")))
		for n := range byte(5) {
			require.Len(t, fill(member(b, 10+n), ForCalls), 4)
		}
		require.Len(t, fill(late, ForStreams), 4)
		require.NoError(t, answer(t.Context(), late, FreeBytes))

		brief, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		require.ErrorIs(t, answer(brief, late, chunk), context.DeadlineExceeded)
		done := make(chan error, 1)
		go func() { done <- answer(t.Context(), late, chunk) }()
		synctest.Wait()
		require.Empty(t, done)
		for _, h := range first {
			h.Release()
		}
		require.NoError(t, <-done)
		require.Len(t, fill(late, ForCalls), 4, "failed attempts have kept memory")
	})
}

// TestSlowPeers checks invariant 3.
func TestSlowPeers(t *testing.T) {
	inBubble(t, func(t *testing.T, b *Budget, _ *bytes.Buffer) {
		stall := func(h *Hold) fakeConn {
			c := make(fakeConn)
			go func() {
				defer h.Release()
				h.Transfer(c, func() { <-c })
			}()
			return c
		}
		one := guest(b, 1).Hold(ForCalls)
		require.NoError(t, one.Take(chunk))
		modest, greedy, ofMember := stall(&one), stall(fill(guest(b, 2), ForCalls)[0]), stall(fill(member(b, 3), ForCalls)[0])
		defer ofMember.Close()
		time.Sleep(patience / 2)
		require.False(t, greedy.closed(), "no node lacks memory")

		fill(guest(b, 4), ForCalls)
		require.NoError(t, answer(t.Context(), guest(b, 5), chunk))
		require.True(t, greedy.closed())
		require.False(t, modest.closed())
		require.NoError(t, answer(t.Context(), guest(b, 5), 2*chunk))
		require.True(t, modest.closed())
		require.False(t, ofMember.closed())
	})
}

func TestConnections(t *testing.T) {
	inBubble(t, func(t *testing.T, b *Budget, _ *bytes.Buffer) {
		b.quotas[Tunnels] = quota{sure: 2, most: 10}
		open := func(a *Account, kind Kind) (all []fakeConn) {
			for c := make(fakeConn); len(all) < 20 && a.Connect(kind, c) == nil; c = make(fakeConn) {
				all = append(all, c)
			}
			return all
		}
		first := open(guest(b, 0), Tunnels)
		for n, want := range []int{0, 10, 6, 2} {
			require.Len(t, open(guest(b, byte(n)), Tunnels), want)
		}
		require.Len(t, open(member(b, 9), Tunnels), 10)
		for _, c := range first {
			guest(b, 0).Disconnect(c)
		}
		require.Len(t, open(guest(b, 2), Tunnels), 4)
		require.Len(t, open(guest(b, 3), Tunnels), 4)

		calls := open(guest(b, 1), Calls)
		require.Len(t, calls, 20)
		for i, c := range calls {
			require.Equal(t, i < 16, c.closed(), "connection %d", i)
		}
	})
}

// TestWork: each peer works as much as it can, one of the guests with many calls.
func TestWork(t *testing.T) {
	inBubble(t, func(t *testing.T, b *Budget, _ *bytes.Buffer) {
		const span = 100 * burst
		ctx, cancel := context.WithTimeout(t.Context(), span)
		defer cancel()
		calls := map[*Account]int{member(b, 1): 1, guest(b, 2): 50, guest(b, 3): 1, guest(b, 4): 1, guest(b, 5): 1}
		var all sync.WaitGroup
		for a, n := range calls {
			for range n {
				all.Go(func() {
					for ctx.Err() == nil {
						_ = a.Spend(ctx, 200*time.Millisecond)
					}
				})
			}
		}
		all.Wait()
		for a := range calls {
			want := span.Seconds() * a.shares[0].pace.processors
			if a.guest() {
				want /= 2
			}
			require.InEpsilon(t, want, testutil.ToFloat64(a.worked), 0.05, a.peer)
		}

		measured := member(b, 6)
		require.NoError(t, measured.Work(t.Context(), func() error { time.Sleep(time.Hour); return nil }))
		require.Equal(t, maxMeasured.Seconds(), testutil.ToFloat64(measured.worked))
	})
}
