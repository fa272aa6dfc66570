package support

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"time"

	"ledgerd/node/home"
)

const (
	// maxFileBytes is the size at which the file of messages replaces the one before it.
	maxFileBytes = 1 << 20
	olderSuffix  = ".1"
	// errorWait is how long the caller waits for an error to reach the file, because the process may end next.
	errorWait  = 100 * time.Millisecond
	maxWaiting = 256
)

// A Recorder is a slog.Handler that keeps a node's newest messages in its home, one JSON object in each line. They outlast a crash
// of the process. It records the level info and above, and nothing while the home is incomplete or the file cannot be written.
type Recorder struct {
	queue   chan message
	closing chan struct{}
	closed  chan struct{}
	attrs   []slog.Attr
}

type message struct {
	slog.Record
	written chan struct{}
}

// Record starts a Recorder for a home.
func Record(h home.Home) *Recorder {
	r := &Recorder{queue: make(chan message, maxWaiting), closing: make(chan struct{}), closed: make(chan struct{})}
	go r.run(slog.NewJSONHandler(messageFile{h}, nil))
	return r
}

func (r *Recorder) run(to slog.Handler) {
	defer close(r.closed)
	for closing := false; !closing || len(r.queue) > 0; {
		select {
		case m := <-r.queue:
			_ = to.Handle(context.Background(), m.Record) // stderr has the message, and the disk has its own alerts
			close(m.written)
		case <-r.closing:
			closing = true
		}
	}
}

// Close writes the waiting messages. It gives up after a second, because the disk may hang.
func (r *Recorder) Close() {
	close(r.closing)
	select {
	case <-r.closed:
	case <-time.After(time.Second):
	}
}

// Enabled implements slog.Handler.
func (*Recorder) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelInfo }

// Handle implements slog.Handler.
func (r *Recorder) Handle(_ context.Context, record slog.Record) error {
	m, attrs := message{slog.NewRecord(record.Time, record.Level, scrub(record.Message), 0), make(chan struct{})}, slices.Clone(r.attrs)
	m.AddAttrs(redactAttrs(slices.AppendSeq(attrs, record.Attrs))...)
	select {
	case r.queue <- m:
	default:
		return nil
	}
	if record.Level >= slog.LevelError {
		select {
		case <-m.written:
		case <-time.After(errorWait):
		}
	}
	return nil
}

// WithAttrs implements slog.Handler.
func (r *Recorder) WithAttrs(attrs []slog.Attr) slog.Handler {
	with := *r
	with.attrs = slices.Concat(r.attrs, attrs)
	return &with
}

// WithGroup implements slog.Handler. The attributes of a group are recorded without its name.
func (r *Recorder) WithGroup(string) slog.Handler { return r }

// messageFile appends to the messages of a home. It opens the file each time, because messages are rare, and because a
// process that fails to lock the home writes there too.
type messageFile struct{ home home.Home }

func (f messageFile) Write(line []byte) (int, error) {
	if err := f.home.Check(); err != nil {
		return 0, err
	}
	path := f.home.Messages()
	if info, err := os.Stat(path); err == nil && info.Size()+int64(len(line)) > maxFileBytes {
		if err := os.Rename(path, path+olderSuffix); err != nil {
			return 0, err
		}
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return 0, err
	}
	n, err := file.Write(line)
	return n, errors.Join(err, file.Close())
}

// readMessages returns the recorded messages, the oldest first.
func readMessages(h home.Home) ([]byte, error) {
	older, err := os.ReadFile(h.Messages() + olderSuffix)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	newer, err := os.ReadFile(h.Messages())
	return append(older, newer...), err
}
