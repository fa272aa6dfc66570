package hosted

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"time"

	"ledgerd/consensus"
)

// This file has the code that drivers share.

// Regular expressions for the parts of an address.
const (
	hostPattern    = `(?:[\w.-]+|\[[0-9a-fA-F:.]+\])`                          // a name or an IP address
	ServersPattern = hostPattern + `:\d{1,5}(?:,` + hostPattern + `:\d{1,5})*` // HOST:PORT[,HOST:PORT…]
)

// AddressForm returns a Driver.Validate that matches the whole address with a regular expression. form
// describes the expression for people.
func AddressForm(pattern, form string) func(Target) error {
	valid := regexp.MustCompile(`^(?:` + pattern + `)$`)
	return func(t Target) error {
		if !valid.MatchString(t.Address) {
			return errors.New("the address must be " + form)
		}
		return nil
	}
}

// DialFirst dials the servers of a list with commas in order, and returns the first connection. Each
// server has a head start of half a second, because a paused server accepts connections and never
// answers. The error has the reasons of all servers.
func DialFirst(ctx context.Context, servers string, dial func(ctx context.Context, server string) (Sequence, error)) (Sequence, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	list := strings.Split(servers, ",")
	hosts, errs := make([]Sequence, len(list)), make([]error, len(list))
	var dialing sync.WaitGroup
	for i := 0; i < len(list) && (i == 0 || ctx.Err() == nil); i++ {
		ended := make(chan struct{})
		dialing.Go(func() {
			defer close(ended)
			if hosts[i], errs[i] = dial(ctx, list[i]); errs[i] == nil {
				cancel()
			}
		})
		select {
		case <-ended:
		case <-time.After(500 * time.Millisecond):
		}
	}
	dialing.Wait()
	var first Sequence
	var reasons []string
	for i, host := range hosts {
		switch {
		case errs[i] != nil && len(list) > 1:
			reasons = append(reasons, list[i]+": "+errs[i].Error())
		case errs[i] != nil:
			reasons = append(reasons, errs[i].Error())
		case first == nil:
			first = host
		case host != nil:
			_ = host.Close() // nothing has used it
		}
	}
	if first == nil {
		return nil, errors.New(strings.Join(strings.Fields(strings.Join(reasons, "; ")), " ")) // one line
	}
	return first, nil
}

// Gather reads consecutive frames for Sequence.Read, on a backing store that returns one frame a request.
// The number of concurrent requests grows with the frames found. Gather stops at the position end,
// or at the first error of get. Only the error of the first frame is returned.
func Gather(from, end uint64, get func(position uint64) ([]byte, error)) (frames [][]byte, err error) {
	for size := 0; from < end; {
		n := min(end-from, uint64(max(len(frames), 1)), 16)
		got, errs := make([][]byte, n), make([]error, n)
		var reading sync.WaitGroup
		for i := range n {
			reading.Go(func() { got[i], errs[i] = get(from + i) })
		}
		reading.Wait()
		for i, frame := range got {
			if size += len(frame); len(frames) > 0 && (errs[i] != nil || size > 16<<20) {
				return frames, nil
			} else if errs[i] != nil {
				return nil, errs[i]
			}
			frames, from = append(frames, frame), from+1
		}
	}
	return frames, nil
}

// Missing returns the ErrLost for a frame that the backing store should have.
func Missing(position uint64) error { return fmt.Errorf("%w: frame %d is missing", ErrLost, position) }

// Absent returns the error of Sequence.Read for a position without a frame: nil for Bounds.Next.
func (b Bounds) Absent(position uint64) error {
	if position == b.Next {
		return nil
	}
	return cmp.Or(b.First.Trimmed(position), Missing(position))
}

// Trimmed returns a consensus.ErrTrimmed for a position before the cursor, and otherwise nil.
func (m Cursor) Trimmed(position uint64) error {
	if position < m.Position {
		return fmt.Errorf("frame %d: %w", position, consensus.ErrTrimmed)
	}
	return nil
}

// Text returns the position and the bytes, in decimal.
func (m Cursor) Text() []byte { return fmt.Appendf(nil, "%d %d", m.Position, m.Bytes) }

// ParseCursor is the inverse of Cursor.Text.
func ParseCursor(text []byte) (m Cursor, err error) {
	if _, err := fmt.Sscanf(string(text), "%d %d", &m.Position, &m.Bytes); err != nil {
		return Cursor{}, fmt.Errorf("the mark of the last trim is damaged: %.40q", text)
	}
	return m, nil
}
