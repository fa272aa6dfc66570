package audit

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/time/rate"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/wait"
)

const (
	flushPause = time.Second
	syncPause  = time.Minute
	// The retention works on whole files, so a file ends at this size or age.
	fileBytes = 1 << 20
	fileAge   = 24 * time.Hour
)

// Options of Open. All are required.
type Options struct {
	Dir   string
	Kinds []apps.Kind
	Log   interface {
		Segments() []consensus.Segment
		SegmentEnd(context.Context, consensus.Epoch) (consensus.SegmentEnd, bool, error)
	}
	// Retain returns the age and the bytes up to which each application's trail is kept; 0: no limit.
	Retain func() (time.Duration, int64)
	Logger *slog.Logger
}

// A Trail is the audit trail of a node. Its methods may be called concurrently. It keeps no file open, so the
// last call before the process ends is Sync.
type Trail struct {
	opts       Options
	streams    map[string]*stream
	dirty      chan struct{} // has a token when a stream has new rows
	complaints rate.Sometimes
}

// files is the directory of a stream. Each start of the node begins a new file, so a torn frame ends its file.
type files struct {
	sync.Mutex
	dir          string
	number       uint64 // of the file that is being written
	size, synced int64
	begun        time.Time

	usage map[uint64]map[account]int // bytes in the closed files; only for expire, without the lock
}

// Open finds where the trail of each application ends. It writes nothing. The errors are the file system's.
func Open(opts Options) (*Trail, error) {
	t := &Trail{opts: opts, streams: make(map[string]*stream), dirty: make(chan struct{}, 1), complaints: rate.Sometimes{Interval: time.Minute}}
	for _, kind := range opts.Kinds {
		if kind.Name == consensus.AppAtomic { // its commands are the members' votes
			continue
		}
		s := &stream{trail: t, kind: kind, files: files{dir: filepath.Join(opts.Dir, kind.Name), usage: make(map[uint64]map[account]int), number: 1, begun: time.Now()}}
		t.streams[kind.Name], s.note = s, s.add
		numbers, err := s.files.list()
		if err != nil {
			return nil, fmt.Errorf("open the audit trail: %w", err)
		}
		for _, number := range numbers {
			s.files.number = max(s.files.number, number+1)
			if frames := s.read(number); len(frames) > 0 {
				s.mu.header, s.mu.exists = frames[len(frames)-1].header, true
				s.mu.After = s.mu.Through
				break
			}
		}
	}
	return t, nil
}

// Of returns the trail of an application for its applier, or nil if the application has none.
func (t *Trail) Of(app string) apply.Trail {
	if s := t.streams[app]; s != nil {
		return s
	}
	return nil
}

// Run writes the trail and deletes its old files, until ctx ends.
func (t *Trail) Run(ctx context.Context) {
	var retention sync.WaitGroup
	defer retention.Wait()
	retention.Go(func() { // it may read the whole trail, and new rows must not wait for that
		for pause := flushPause; wait.Sleep(ctx, pause) == nil; pause = syncPause { // a node may restart often
			age, bytes := t.opts.Retain()
			for _, s := range t.streams {
				t.complain(s.expire(ctx, age, bytes))
			}
		}
	})
	for chores := time.Tick(syncPause); ctx.Err() == nil; {
		select {
		case <-ctx.Done():
		case <-t.dirty:
			_ = wait.Sleep(ctx, flushPause) // the loop ends too
			for _, s := range t.streams {
				t.complain(s.flush(false))
			}
		case <-chores:
			t.Sync()
		}
	}
}

// Sync makes the trail durable as far as the applications have applied the log, so that it no longer needs these
// entries. It only logs a failure, because a node with a full disk must be able to drop them anyway.
func (t *Trail) Sync() {
	for _, s := range t.streams {
		t.complain(s.flush(true))
	}
}

func (t *Trail) complain(err error) {
	if err != nil {
		t.complaints.Do(func() { t.opts.Logger.Error("the audit trail may get a gap", "err", err) })
	}
}

// flush writes all rows. If durable, it also notes how far the log had no further actions, and syncs. After an
// error, the next call writes the same bytes to the same place.
func (s *stream) flush(durable bool) error {
	f, m := &s.files, &s.mu
	f.Lock()
	defer f.Unlock()
	m.Lock()
	if m.applied != nil {
		m.Through = max(m.Through, m.applied())
	}
	if len(m.rows) > 0 || durable && m.exists && (m.Through > m.After || f.size == 0) {
		s.closeFrame()
	}
	frames := m.pending
	m.Unlock()
	full := f.size+int64(len(frames)) >= fileBytes || f.size > 0 && time.Since(f.begun) >= fileAge
	err := f.write(frames, durable || full)
	m.Lock()
	defer m.Unlock()
	if m.failing = err != nil; m.failing {
		return err
	}
	if full {
		f.number, f.size, f.synced, f.begun = f.number+1, 0, 0, time.Now()
	}
	m.pending = slices.Clone(m.pending[len(frames):])
	return nil
}

func (f *files) path(number uint64) string {
	return filepath.Join(f.dir, fmt.Sprintf("%012d%s", number, extension))
}

func (f *files) write(frames []byte, durable bool) error {
	if len(frames) == 0 && (!durable || f.synced == f.size) {
		return nil
	}
	if err := os.MkdirAll(f.dir, 0o700); err != nil {
		return err
	}
	file, err := os.OpenFile(f.path(f.number), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	if _, err = file.WriteAt(frames, f.size); err == nil && durable {
		if err = file.Sync(); err == nil && f.synced == 0 {
			err = disk.SyncDir(vfs.Default, f.dir)
		}
	}
	if err = errors.Join(err, file.Close()); err != nil {
		return err
	}
	if f.size += int64(len(frames)); durable {
		f.synced = f.size
	}
	return nil
}

// list returns the numbers of the files, newest first.
func (f *files) list() (numbers []uint64, _ error) {
	entries, err := os.ReadDir(f.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range slices.Backward(entries) {
		if number, err := strconv.ParseUint(strings.TrimSuffix(e.Name(), extension), 10, 64); err == nil {
			numbers = append(numbers, number)
		}
	}
	return numbers, err
}

// read returns the sound frames of a file. What it cannot read is a gap (invariant 1).
func (s *stream) read(number uint64) []frame {
	b, err := os.ReadFile(s.files.path(number))
	if !errors.Is(err, fs.ErrNotExist) { // or it has just expired
		s.trail.complain(err)
	}
	return framesIn(b)
}
