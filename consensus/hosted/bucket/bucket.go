// Package bucket keeps a hosted log in a bucket of S3 or of a compatible store. The address is
// http(s)://HOST[:PORT]/BUCKET[/PREFIX].
//
//	PREFIX/NAME/first            the marker: position and bytes of the last trim, in decimal
//	PREFIX/NAME/frames/POSITION  written with If-None-Match
//
// A trim frees positions, which a paused writer could then win. So a trim raises the marker before it
// deletes, and a put or a read counts only if the marker, read afterwards, is not above its position.
package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"

	"ledgerd/consensus/engine"
	"ledgerd/consensus/hosted"
	"ledgerd/consensus/hosted/s3"
)

const paramRegion = "region" // in signatures; default us-east-1

// Kind declares the engine "bucket".
func Kind() engine.Kind { return hosted.Kind(Driver()) }

// Driver returns the driver for buckets.
func Driver() hosted.Driver {
	return hosted.Driver{Name: "bucket", Host: "a bucket", Params: []string{paramRegion}, Dial: dial,
		Validate: func(t hosted.Target) error { return s3.CheckAddress(t.Address) },
		Poll:     2 * time.Second, Interval: 100 * time.Millisecond} // each request costs money
}

type sequence struct {
	name   string
	client *s3.Client
}

func dial(ctx context.Context, t hosted.Target) (hosted.Sequence, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	client, err := s3.New(t.Address+"/"+t.Name, t.Params[paramRegion], t.Login, hosted.MaxFrameBytes)
	if err != nil {
		return nil, err
	}
	return &sequence{t.Name, client}, nil
}

// do is s3.Client.Do with the engine's error for a conflict.
func (s *sequence) do(ctx context.Context, method, key string, body []byte, header ...string) ([]byte, http.Header, error) {
	body, answer, err := s.client.Do(ctx, method, key, body, header...)
	if errors.Is(err, s3.ErrConflict) {
		err = hosted.ErrTaken
	}
	return body, answer, err
}

const framePrefix = "frames/"

func frameKey(position uint64) string { return fmt.Sprintf("%s%020d", framePrefix, position) }

func (s *sequence) marker(ctx context.Context) (m hosted.Cursor, _ http.Header, _ error) {
	body, header, err := s.do(ctx, http.MethodGet, "first", nil)
	if errors.Is(err, s3.ErrNoObject) {
		err = fmt.Errorf("%w: there is no sequence %s", hosted.ErrLost, s.name)
	} else if err == nil {
		m, err = hosted.ParseCursor(body)
	}
	return m, header, err
}

func (s *sequence) cursor(ctx context.Context, m hosted.Cursor, condition ...string) error {
	_, _, err := s.do(ctx, http.MethodPut, "first", m.Text(), condition...)
	return err
}

// Check tests If-Match, without which a paused trim could lower the marker. The engine tests the rest.
func (s *sequence) Check(ctx context.Context) error {
	_, _, err := s.do(ctx, http.MethodPut, "check", nil, "If-Match", `"`+strings.Repeat("0", 32)+`"`)
	if errors.Is(err, hosted.ErrTaken) || errors.Is(err, s3.ErrNoObject) {
		return nil
	}
	return cmp.Or(err, errors.New("the store ignores If-Match; the backing store cannot order a log"))
}

func (s *sequence) Create(ctx context.Context) (err error) {
	for range 10 { // a conflict does not say that the other writer has won
		if _, _, err = s.marker(ctx); errors.Is(err, hosted.ErrLost) {
			err = s.cursor(ctx, hosted.Cursor{}, "If-None-Match", "*")
		}
		if !errors.Is(err, hosted.ErrTaken) {
			break
		}
	}
	return err
}

func (s *sequence) Now(ctx context.Context) (time.Time, error) {
	_, header, err := s.marker(ctx)
	now, bad := http.ParseTime(header.Get("Date"))
	return now.Add(500 * time.Millisecond), cmp.Or(err, bad) // the header drops the fraction of a second
}

// Put also looks for the frame before, because no broken connection reveals that a store has lost data.
func (s *sequence) Put(ctx context.Context, position uint64, frame []byte) error {
	if _, _, err := s.do(ctx, http.MethodPut, frameKey(position), frame, "If-None-Match", "*"); err != nil {
		return err
	}
	before := make(chan error, 1)
	go func() {
		_, _, err := s.do(ctx, http.MethodHead, frameKey(max(position, 1)-1), nil)
		before <- err
	}()
	first, _, err := s.marker(ctx)
	if gap := <-before; !errors.Is(gap, s3.ErrNoObject) {
		err = cmp.Or(err, gap)
	} else if first, _, err = s.marker(ctx); err == nil && first.Position < position { // else a trim has deleted it
		err = hosted.Missing(position - 1)
	}
	if err == nil && position < first.Position {
		return hosted.ErrTaken // the next trim deletes the object
	}
	return err
}

// Read costs one request if there is no frame.
func (s *sequence) Read(ctx context.Context, from uint64) ([][]byte, error) {
	frames, err := hosted.Gather(from, from+128, func(position uint64) ([]byte, error) {
		frame, _, err := s.do(ctx, http.MethodGet, frameKey(position), nil)
		return frame, err
	})
	if errors.Is(err, s3.ErrNoObject) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	first, _, err := s.marker(ctx)
	if err = cmp.Or(err, first.Trimmed(from)); err != nil {
		return nil, err
	}
	return frames, nil
}

// list returns a page of the positions with objects from a position on, and whether more follow.
func (s *sequence) list(ctx context.Context, from uint64) (positions []uint64, more bool, err error) {
	after := ""
	if from > 0 {
		after = frameKey(from - 1)
	}
	err = s.client.List(ctx, framePrefix, after, func(page []s3.Object, truncated bool) bool {
		for _, o := range page {
			if p, err := strconv.ParseUint(strings.TrimPrefix(o.Key, framePrefix), 10, 63); err == nil && p >= from && o.Key == frameKey(p) {
				positions = append(positions, p)
			}
		}
		more = truncated
		return len(positions) == 0
	})
	return positions, more, err
}

// next returns the position after the last object. It gallops, and then bisects.
func (s *sequence) next(ctx context.Context, guess uint64) (uint64, error) {
	low, high, step := uint64(0), uint64(math.MaxUint64), uint64(1000) // low <= next <= high
	for probe := max(guess, 1) - 1; low < high; {
		positions, more, err := s.list(ctx, probe)
		if err != nil {
			return 0, err
		} else if len(positions) == 0 {
			high = probe
		} else if low = positions[len(positions)-1] + 1; !more {
			break
		}
		if probe, step = low+min(step, (high-low)/2), min(step*4, 1<<60); low == 0 || high-low <= 1000 {
			probe = low
		}
	}
	return low, nil
}

func (s *sequence) Bounds(ctx context.Context, guess uint64) (b hosted.Bounds, err error) {
	for {
		if b.Next, err = s.next(ctx, guess); err == nil && b.First.Position > 0 && b.Next <= b.First.Position {
			err = hosted.Missing(b.First.Position)
		} else if err == nil {
			b.First, _, err = s.marker(ctx)
		}
		if guess = b.First.Position + 1; err != nil || b.First.Position < max(b.Next, 1) { // else a trim has overtaken the list
			return b, err
		}
	}
}

func (s *sequence) Trim(ctx context.Context, to hosted.Cursor) error {
	first, header, err := s.marker(ctx)
	if err == nil && first.Position < to.Position {
		if kept, _, err := s.list(ctx, to.Position); len(kept) == 0 {
			return cmp.Or(err, hosted.Missing(to.Position))
		}
		if err = s.cursor(ctx, to, "If-Match", header.Get("ETag")); errors.Is(err, hosted.ErrTaken) {
			return s.Trim(ctx, to)
		}
	}
	for from := uint64(0); err == nil && from < to.Position; {
		var positions []uint64
		if positions, _, err = s.list(ctx, from); len(positions) == 0 || positions[0] >= to.Position {
			return err
		}
		from, err = positions[len(positions)-1]+1, s.deleteBelow(ctx, to.Position, positions)
	}
	return err
}

func (s *sequence) deleteBelow(ctx context.Context, first uint64, positions []uint64) error {
	var keys []string
	for i := 0; i < len(positions) && positions[i] < first; i++ {
		keys = append(keys, frameKey(positions[i]))
	}
	return s.client.Delete(ctx, keys)
}

func (s *sequence) Close() error { return s.client.Close() }
