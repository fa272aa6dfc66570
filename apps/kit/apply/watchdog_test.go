package apply_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/test/testenv"
)

// TestStopNamesTheEntry: the guilty entry is in the middle of a group.
func TestStopNamesTheEntry(t *testing.T) {
	log := newLog()
	log.Put(recordOf("a", 1, "good"), recordOf("a", 2, "poison"), recordOf("a", 3, "good"))
	p := add(t, newHost(t, log, apply.Options{}), "a", &fragile{apply: func(command string) (any, error) {
		if command == "poison" {
			return nil, errors.New("broken")
		}
		return command, nil
	}})
	<-p.Done()
	require.EqualError(t, p.Err(), "application a stopped at lsn 2: broken")
	require.EqualValues(t, 1, p.Applied())
}

// blocked returns an application whose Apply does not return before release is closed.
func blocked(release <-chan struct{}) *fragile {
	return &fragile{apply: func(string) (any, error) { <-release; return "", nil }}
}

// looping charges its commands, and blocks at the command "loop".
type looping struct{ *fragile }

func (l looping) Apply(ctx context.Context, b apps.Batch) ([]any, error) {
	for _, c := range b.Commands {
		if c.Meter.Charge(1, 0) != nil || string(c.Payload) == "loop" {
			break
		}
	}
	return l.fragile.Apply(ctx, b)
}

// TestHang: the watchdog names the command. The application holds up neither a snapshot nor its own
// removal.
func TestHang(t *testing.T) {
	log, release := newLog(), make(chan struct{})
	defer close(release)
	three := recordOf("a", 2, "first")
	three.Payload = append(three.Payload, "\x04loop\x04last"...)
	log.Put(recordOf("other", 1, ""), three)
	dispatcher := newHost(t, log, apply.Options{HangAfter: 50 * time.Millisecond})
	p, err := dispatcher.Add("a", looping{blocked(release)}, apply.AppOptions{Describe: func(c []byte) string { return "the " + string(c) }})
	require.NoError(t, err)
	testenv.Eventually(t, "the watchdog reports", func() bool { return p.Problem() != nil })
	require.Regexp(t, `^application a at lsn 2: the application hangs for \d+s in the loop$`, p.Problem().Error())
	require.NoError(t, p.Err())
	require.Zero(t, p.Durable())

	_, parts, err := dispatcher.Capture(testenv.Context(t), p)
	require.ErrorIs(t, err, apply.ErrHangs)
	require.Empty(t, parts)
	dispatcher.Remove("a")
	require.ErrorIs(t, p.Err(), apply.ErrHangs)
}

// late returns from Apply only after the end of its context, and without an error.
type late struct{ *fragile }

func (l late) Apply(ctx context.Context, b apps.Batch) ([]any, error) {
	<-ctx.Done()
	return l.fragile.Apply(context.WithoutCancel(ctx), b)
}

// TestAbandon: a call that returns after it was abandoned is not acknowledged, and no later entry is applied.
func TestAbandon(t *testing.T) {
	log := newLog()
	p := add(t, newHost(t, log, apply.Options{HangAfter: time.Millisecond}), "a", late{&fragile{apply: echo}})
	p.Abandon(1) // no call runs
	log.Put(recordOf("a", 1, "slow"), recordOf("a", 2, "later"))
	testenv.Eventually(t, "the watchdog reports", func() bool { return p.Hangs() == 1 })
	p.Abandon(2)
	require.NoError(t, p.Err())
	p.Abandon(1)
	require.ErrorContains(t, p.Err(), "application a stopped at lsn 1: ")
	require.Zero(t, p.Applied())
}

// TestCaptureWaitsAlone: while a snapshot waits for a slow application, the others go on.
func TestCaptureWaitsAlone(t *testing.T) {
	log, release := newLog(), make(chan struct{})
	dispatcher := newHost(t, log, apply.Options{HangAfter: time.Hour})
	slow, fast := add(t, dispatcher, "slow", blocked(release)), add(t, dispatcher, "fast", &fragile{apply: echo})
	require.NoError(t, fast.WaitApplied(testenv.Context(t), log.Put(recordOf("slow", 1, ""))))
	captured := make(chan error, 1)
	go func() {
		_, _, err := dispatcher.Capture(testenv.Context(t), slow, fast)
		captured <- err
	}()
	for range 1000 {
		_, err := fast.Propose(testenv.Context(t), nil)
		require.NoError(t, err)
	}
	require.Empty(t, captured)
	close(release)
	require.ErrorContains(t, <-captured, "capture slow: unsupported operation")
	require.NoError(t, slow.Err(), "a failed snapshot stops nothing")
}
