package testenv

import (
	"sync/atomic"
	"testing"

	"go.uber.org/goleak"
)

// checksLeaks is true while a check of NoLeaks is pending.
var checksLeaks atomic.Bool

// NoLeaks fails the test if a goroutine that starts after this call outlives the test's cleanups.
// Calls during a pending check add no check of their own, because a server of the earlier call may
// start goroutines at any time. The test must not run in parallel with others.
func NoLeaks(t testing.TB) {
	if checksLeaks.Swap(true) {
		return
	}
	before := goleak.IgnoreCurrent()
	t.Cleanup(func() {
		defer checksLeaks.Store(false)
		goleak.VerifyNone(t, before)
	})
}
