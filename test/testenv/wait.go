package testenv

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"
)

// Timeout limits the wait for an event that takes a fraction of a second on an idle machine. Only a
// failing test waits that long.
const Timeout = 2 * time.Minute

// Context returns a context that ends after [Timeout], or with the test's cleanups.
func Context(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	t.Cleanup(cancel)
	return ctx
}

// Retry calls f until f returns nil, and fails the test with f's last error after [Timeout]. Unlike
// require.Eventually, it calls f on the caller's goroutine, so f may fail the test.
func Retry(t testing.TB, what string, f func() error) {
	t.Helper()
	for begin, pause := time.Now(), time.Millisecond; ; pause = min(pause+pause/4, 10*time.Millisecond) {
		if err := f(); err == nil {
			return
		} else if time.Since(begin) > Timeout {
			t.Fatalf("%s: not within %v: %v", what, Timeout, err)
		}
		time.Sleep(pause)
	}
}

// Eventually is [Retry] for a condition.
func Eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	Retry(t, what, func() error {
		if ok() {
			return nil
		}
		return errors.New("the condition is false")
	})
}

// Receive returns the next value of a channel, and fails the test after [Timeout].
func Receive[T any](t testing.TB, ch <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-ch:
	case <-time.After(Timeout):
		t.Fatalf("nothing received within %v", Timeout)
	}
	return v
}

// A Buffer collects output while a test reads it. The zero value is empty.
type Buffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *Buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *Buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}
