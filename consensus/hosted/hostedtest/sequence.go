package hostedtest

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/hosted"
)

// Run tests a driver against the contract of hosted.Sequence. It chooses the names of the sequences.
// remove, if not nil, deletes a frame behind the driver's back.
func Run(t *testing.T, driver hosted.Driver, target hosted.Target, remove func(name string, position uint64) error) {
	run := func(name string, test func(*trial)) {
		t.Run(name, func(t *testing.T) {
			c := &trial{T: t, Assertions: require.New(t), driver: driver, target: target}
			c.target.Name = "test-" + strings.ToLower(rand.Text())
			c.s = c.dial()
			test(c)
		})
	}
	run("Missing", (*trial).missing)
	run("Create", (*trial).create)
	run("Race", (*trial).race)
	run("Gap", (*trial).gap)
	run("Large", (*trial).large)
	run("Trim", (*trial).trim)
	run("Clock", (*trial).clock)
	run("Context", (*trial).cancelled)
	run("Close", (*trial).closed)
	if remove != nil {
		run("Deleted", func(c *trial) { c.deleted(remove) })
	}
}

// A trial is one test with its own sequence.
type trial struct {
	*testing.T
	*require.Assertions
	driver hosted.Driver
	target hosted.Target
	s      hosted.Sequence
}

func (c *trial) dial() hosted.Sequence {
	ctx, cancel := context.WithCancel(c.Context())
	defer cancel() // it bounds only the call
	s, err := c.driver.Dial(ctx, c.target)
	c.NoError(err)
	c.Cleanup(func() { _ = s.Close() })
	return s
}

func small(position uint64) []byte { return fmt.Append(nil, "frame ", position) }

// fill creates the sequence with n small frames.
func (c *trial) fill(n uint64) (frames [][]byte) {
	c.NoError(c.s.Create(c.Context()))
	for position := range n {
		frames = append(frames, small(position))
		c.NoError(c.s.Put(c.Context(), position, small(position)))
	}
	return frames
}

// holds checks the frames and the bounds on a new connection, with right and wrong guesses.
func (c *trial) holds(first hosted.Cursor, want [][]byte) {
	s, next := c.dial(), first.Position
	for len(want) > 0 {
		frames, err := s.Read(c.Context(), next)
		c.NoError(err)
		c.True(0 < len(frames) && len(frames) <= len(want), "%d frames at %d", len(frames), next)
		size := 0
		for _, frame := range frames {
			c.True(bytes.Equal(want[0], frame), "frame %d", next)
			want, next, size = want[1:], next+1, size+len(frame)
		}
		c.LessOrEqual(size, 16<<20)
	}
	frames, err := s.Read(c.Context(), next)
	c.NoError(err)
	c.Empty(frames)
	for _, guess := range []uint64{0, 1, next / 2, next, next + 1, next + 5000, 1 << 62} {
		b, err := s.Bounds(c.Context(), guess)
		c.NoError(err)
		c.Equal(hosted.Bounds{First: first, Next: next}, b, "guess %d", guess)
	}
}

// unreadable checks that a read returns no frame, with an error or without.
func (c *trial) unreadable(position uint64, want error) {
	frames, err := c.s.Read(c.Context(), position)
	c.Empty(frames)
	c.True(err == nil || errors.Is(err, want), "read %d: %v", position, err)
}

func (c *trial) missing() {
	c.NoError(c.s.Check(c.Context()))
	_, err := c.s.Bounds(c.Context(), 0)
	c.ErrorIs(err, hosted.ErrLost)
	c.ErrorIs(c.s.Trim(c.Context(), hosted.Cursor{Position: 1}), hosted.ErrLost)
	c.ErrorIs(c.s.Put(c.Context(), 0, small(0)), hosted.ErrLost)
	c.unreadable(0, hosted.ErrLost)
}

// together calls f on n connections at once.
func (c *trial) together(n int) func(f func(int, hosted.Sequence) error) []error {
	all := make([]hosted.Sequence, n)
	for i := range all {
		all[i] = c.dial()
	}
	return func(f func(int, hosted.Sequence) error) []error {
		errs := make([]error, n)
		var calls sync.WaitGroup
		for i, s := range all {
			calls.Go(func() { errs[i] = f(i, s) })
		}
		calls.Wait()
		return errs
	}
}

func (c *trial) create() {
	c.NoError(errors.Join(c.together(4)(func(_ int, s hosted.Sequence) error { return s.Create(c.Context()) })...))
	c.holds(hosted.Cursor{}, nil)
	frames := c.fill(3)
	c.NoError(c.s.Create(c.Context()))
	c.ErrorIs(c.s.Put(c.Context(), 2, small(9)), hosted.ErrTaken)
	c.holds(hosted.Cursor{}, frames)
	c.unreadable(4, hosted.ErrLost)
}

func (c *trial) race() {
	won, race := c.fill(0), c.together(4)
	for position := range uint64(12) {
		frame := func(i int) []byte { return bytes.Repeat([]byte{byte(i)}, 1+int(position/10)<<20) }
		for i, err := range race(func(i int, s hosted.Sequence) error { return s.Put(c.Context(), position, frame(i)) }) {
			if !errors.Is(err, hosted.ErrTaken) {
				c.NoError(err)
				won = append(won, frame(i))
			}
		}
		c.Equal(int(position)+1, len(won), "each race has one winner")
	}
	c.holds(hosted.Cursor{}, won)
}

// gap writes as a member does whose last frame the backing store has lost.
func (c *trial) gap() {
	c.fill(2)
	err := c.s.Put(c.Context(), 3, small(3))
	c.True(errors.Is(err, hosted.ErrLost) || errors.Is(err, hosted.ErrTaken), "a put after a gap: %v", err)
}

func (c *trial) large() {
	const most = hosted.MaxFrameBytes
	frames := c.fill(0)
	for position, size := range []int{1, 768 << 10, 768<<10 + 1, most, most, most - 1, most, 2} {
		frames = append(frames, make([]byte, size))
		_, _ = rand.Read(frames[position])
		c.NoError(c.s.Put(c.Context(), uint64(position), frames[position]))
	}
	c.holds(hosted.Cursor{}, frames)
	c.NoError(c.s.Trim(c.Context(), hosted.Cursor{Position: 6}))
	c.holds(hosted.Cursor{Position: 6}, frames[6:])
}

func (c *trial) trim() {
	frames, paused := c.fill(40), c.dial()
	cursor := func(position int) hosted.Cursor {
		return hosted.Cursor{Position: uint64(position), Bytes: uint64(position) << 33}
	}
	for _, position := range []int{0, 5, 3, 5} {
		c.NoError(c.s.Trim(c.Context(), cursor(position)))
	}
	c.holds(cursor(5), frames[5:])
	c.NoError(errors.Join(c.together(4)(func(i int, s hosted.Sequence) error { return s.Trim(c.Context(), cursor(39-7*i)) })...))
	for _, position := range []uint64{0, 38, 39} {
		c.ErrorIs(paused.Put(c.Context(), position, small(99)), hosted.ErrTaken, "a writer was paused across the trim")
	}
	c.unreadable(0, consensus.ErrTrimmed)
	c.unreadable(38, consensus.ErrTrimmed)
	c.NoError(c.s.Create(c.Context()))
	c.NoError(c.s.Put(c.Context(), 40, small(40)))
	c.holds(cursor(39), [][]byte{small(39), small(40)})
}

func (c *trial) deleted(remove func(string, uint64) error) {
	want := c.fill(6)
	c.NoError(remove(c.target.Name, 2))
	frames, err := c.s.Read(c.Context(), 1)
	c.NoError(err)
	c.Equal(want[1:2], frames, "a read skips no gap")
	c.unreadable(2, hosted.ErrLost)
	b, err := c.s.Bounds(c.Context(), 2)
	c.NoError(err)
	c.Equal(uint64(6), b.Next, "a gap hides no later frame")
	c.NoError(c.s.Trim(c.Context(), hosted.Cursor{Position: 4}))
	c.holds(hosted.Cursor{Position: 4}, want[4:])
	c.NoError(remove(c.target.Name, 5))
	c.ErrorIs(c.s.Put(c.Context(), 6, small(6)), hosted.ErrLost, "nobody could read past the gap")
}

func (c *trial) clock() {
	c.fill(0)
	before := time.Now()
	now, err := c.s.Now(c.Context())
	c.NoError(err)
	c.WithinRange(now, before.Add(-time.Second), time.Now().Add(time.Second))
}

func (c *trial) cancelled() {
	c.fill(1)
	ctx, cancel := context.WithCancel(c.Context())
	cancel()
	_, read := c.s.Read(ctx, 0)
	_, bounds := c.s.Bounds(ctx, 0)
	_, now := c.s.Now(ctx)
	for _, err := range []error{read, bounds, now, c.s.Create(ctx), c.s.Put(ctx, 1, small(1)), c.s.Trim(ctx, hosted.Cursor{})} {
		c.ErrorIs(err, context.Canceled)
	}
}

// closed checks that calls return when Close interrupts them.
func (c *trial) closed() {
	c.fill(1)
	var calls sync.WaitGroup
	for range 8 {
		calls.Go(func() { _, _ = c.s.Read(c.Context(), 0) })
	}
	c.NoError(c.s.Close())
	calls.Wait()
}
