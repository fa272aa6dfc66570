package hostedtest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/hosted"
)

// Memory is a backing store in memory. It starts no goroutine, so a simulation can use it. Set its fields
// before the first use. Its methods may be called concurrently.
type Memory struct {
	Now func() time.Time // the backing store's clock; nil: time.Now
	// Intercept, if not nil, performs each request to a sequence. It may call do now, later or never, and
	// return any error instead of do's. request is the name of the method.
	Intercept func(ctx context.Context, request string, do func() error) error

	mu        sync.Mutex
	sequences map[string]*Stored
	restarts  int
}

// Stored is the data of a sequence.
type Stored struct {
	First  hosted.Cursor
	Frames [][]byte // by position; nil: trimmed or deleted
}

// Driver returns a driver for an engine with a name. It ignores the address.
func (m *Memory) Driver(name string) hosted.Driver {
	return hosted.Driver{Name: name, Host: "a backing store in memory", Dial: func(ctx context.Context, t hosted.Target) (hosted.Sequence, error) {
		c := &connection{host: m, name: t.Name}
		m.mu.Lock()
		c.restarts = m.restarts
		m.mu.Unlock()
		if err := c.perform(ctx, "Dial", false, func(*Stored) error { return nil }); err != nil {
			return nil, err
		}
		return c, nil
	}}
}

// Edit lets a test read and change all sequences, by their names.
func (m *Memory) Edit(edit func(map[string]*Stored)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.sequences == nil {
		m.sequences = make(map[string]*Stored)
	}
	edit(m.sequences)
}

// Restart is Edit that also breaks all connections.
func (m *Memory) Restart(edit func(map[string]*Stored)) {
	m.Edit(func(all map[string]*Stored) {
		m.restarts++
		edit(all)
	})
}

type connection struct {
	host     *Memory
	name     string
	restarts int
}

var errBroken = errors.New("the connection is broken")

// perform runs a request under the backing store's lock.
func (c *connection) perform(ctx context.Context, request string, exists bool, run func(*Stored) error) error {
	do := func() (err error) {
		c.host.Edit(func(all map[string]*Stored) {
			switch {
			case c.restarts != c.host.restarts:
				err = errBroken
			case exists && all[c.name] == nil:
				err = fmt.Errorf("%w: there is no sequence %s", hosted.ErrLost, c.name)
			default:
				err = run(all[c.name])
			}
		})
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	if c.host.Intercept != nil {
		return c.host.Intercept(ctx, request, do)
	}
	return do()
}

func (c *connection) Check(ctx context.Context) error {
	return c.perform(ctx, "Check", false, func(*Stored) error { return nil })
}

func (c *connection) Create(ctx context.Context) error {
	return c.perform(ctx, "Create", false, func(s *Stored) error {
		if s == nil {
			c.host.sequences[c.name] = new(Stored)
		}
		return nil
	})
}

func (c *connection) Now(ctx context.Context) (time.Time, error) {
	now := c.host.Now
	if now == nil {
		now = time.Now
	}
	return now(), c.perform(ctx, "Now", false, func(*Stored) error { return nil })
}

func (c *connection) Put(ctx context.Context, position uint64, frame []byte) error {
	return c.perform(ctx, "Put", true, func(s *Stored) error {
		switch next := uint64(len(s.Frames)); {
		case position < next:
			return hosted.ErrTaken
		case position > next, position > 0 && s.Frames[position-1] == nil:
			return fmt.Errorf("%w: it ends before frame %d", hosted.ErrLost, position)
		}
		s.Frames = append(s.Frames, slices.Clone(frame))
		return nil
	})
}

func (c *connection) Read(ctx context.Context, from uint64) ([][]byte, error) {
	var frames [][]byte
	err := c.perform(ctx, "Read", true, func(s *Stored) error {
		switch next := uint64(len(s.Frames)); {
		case from < s.First.Position:
			return fmt.Errorf("frame %d: %w", from, consensus.ErrTrimmed)
		case from > next || from < next && s.Frames[from] == nil:
			return fmt.Errorf("%w: frame %d is missing", hosted.ErrLost, from)
		}
		for _, frame := range s.Frames[from:min(from+4, uint64(len(s.Frames)))] {
			if frame == nil {
				break
			}
			frames = append(frames, slices.Clone(frame))
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return frames, nil
}

func (c *connection) Bounds(ctx context.Context, _ uint64) (hosted.Bounds, error) {
	var b hosted.Bounds
	err := c.perform(ctx, "Bounds", true, func(s *Stored) error {
		b = hosted.Bounds{First: s.First, Next: uint64(len(s.Frames))}
		return nil
	})
	if err != nil {
		return hosted.Bounds{}, err
	}
	return b, nil
}

func (c *connection) Trim(ctx context.Context, to hosted.Cursor) error {
	return c.perform(ctx, "Trim", true, func(s *Stored) error {
		if to.Position >= uint64(len(s.Frames)) {
			return fmt.Errorf("%w: it ends before frame %d", hosted.ErrLost, to.Position)
		}
		if to.Position > s.First.Position {
			clear(s.Frames[s.First.Position:to.Position])
			s.First = to
		}
		return nil
	})
}

func (*connection) Close() error { return nil }
