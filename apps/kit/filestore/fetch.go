package filestore

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"ledgerd/consensus/disk"
)

const (
	// fetchBytes bounds the files that are fetched at a time, and so their memory. Each counts at least for
	// leastFetchBytes.
	fetchBytes, leastFetchBytes = 3 * MaxBytes, MaxBytes / 4
	// maxFetches may run or wait, and maxPrefetches if nobody reads them yet.
	maxFetches, maxPrefetches = 256, 8
	fetchTimeout              = 2 * time.Minute
	// failureAge is how long a failed fetch answers further reads of its file.
	failureAge = time.Second
)

// fetches has at most one fetch for each file, which all readers share.
type fetches struct {
	room    *semaphore.Weighted
	running sync.WaitGroup
	yielded atomic.Int32 // readers that wait without their slot
	mu      struct {
		sync.Mutex
		byName map[Name]*fetch
		closed bool
		told   time.Time // of the last logged failure
	}
}

type fetch struct {
	cancel func()
	failed time.Time     // guarded by fetches.mu
	done   chan struct{} // closed when data or err is set
	data   []byte
	err    error
}

func (all *fetches) init() {
	all.room, all.mu.byName = semaphore.NewWeighted(fetchBytes), make(map[Name]*fetch)
}

// Prefetch begins to fetch files that a reader will soon want, unless many fetches run or the cache is too
// small for its readers. It does not block.
func (s *Store) Prefetch(files ...File) {
	for _, f := range files {
		if !s.cache.crowded() && !s.Has(f.Name) {
			s.begin(f, maxPrefetches)
		}
	}
}

// await returns the verified content of a file that is missing or damaged.
func (s *Store) await(ctx context.Context, f File) ([]byte, error) {
	shared := s.begin(f, maxFetches)
	if shared == nil || !s.fetches.wait(ctx, shared) {
		return nil, fmt.Errorf("file %d: too many reads of old data: %w", f.ID, ErrUnavailable)
	}
	select { // a result comes first, so a reader that cannot wait still learns of a failure
	case <-shared.done:
		return shared.data, shared.err
	default:
		if errors.Is(ctx.Err(), context.DeadlineExceeded) { // the source is slow, and not the request too large
			return nil, fmt.Errorf("file %d: %w (%w)", f.ID, ErrUnavailable, ctx.Err())
		}
		return nil, ctx.Err()
	}
}

// begin returns the fetch of a file, or nil if it would exceed a limit of fetches.
func (s *Store) begin(f File, limit int) *fetch {
	all := &s.fetches
	all.mu.Lock()
	defer all.mu.Unlock()
	running := 0
	maps.DeleteFunc(all.mu.byName, func(_ Name, old *fetch) bool {
		if old.failed.IsZero() {
			running++
		}
		return !old.failed.IsZero() && time.Since(old.failed) > failureAge
	})
	if shared := all.mu.byName[f.Name]; shared != nil || running >= limit || all.mu.closed {
		return shared
	}
	ctx, cancel := context.WithTimeout(context.Background(), fetchTimeout)
	shared := &fetch{cancel: cancel, done: make(chan struct{})}
	all.mu.byName[f.Name] = shared
	all.running.Go(func() {
		defer cancel()
		data, err := s.obtain(ctx, f)
		s.end(f, shared, data, err)
	})
	return shared
}

// end publishes the result of a fetch. Only the operator sees the cause of a failure, which has addresses.
func (s *Store) end(f File, shared *fetch, data []byte, cause error) {
	defer close(shared.done)
	all := &s.fetches
	all.mu.Lock()
	defer all.mu.Unlock()
	if shared.data = data; cause == nil {
		delete(all.mu.byName, f.Name)
		return
	}
	shared.failed, shared.err = time.Now(), fmt.Errorf("file %d: %w", f.ID, ErrUnavailable)
	if time.Since(all.mu.told) > time.Minute && !all.mu.closed {
		all.mu.told = time.Now()
		s.opts.Logger.Error("a closed file is unavailable", "file", f.Name.String(), "err", cause)
	}
}

// obtain repairs or fetches a file, and keeps it.
func (s *Store) obtain(ctx context.Context, f File) ([]byte, error) {
	weight := min(max(f.Size, leastFetchBytes), MaxBytes)
	if err := s.fetches.room.Acquire(ctx, weight); err != nil {
		return nil, err
	}
	defer s.fetches.room.Release(weight)
	if data, err := s.mend(f.Name); data != nil || err != nil {
		return data, err
	} else if s.opts.Fetch == nil {
		return nil, errors.New("this node has no other source")
	}
	data, err := s.opts.Fetch(ctx, f)
	if err != nil {
		return nil, err
	}
	c, local := s.Local(f.Name)
	if local || s.opts.Keep == nil || s.opts.Keep(f) {
		err = errors.Join(s.Add(f.Name, data), s.Sync())
	} else {
		err = s.cache.add(f.Name, data)
	}
	if err != nil {
		s.opts.Logger.Warn("cannot keep a fetched file", "err", err)
	} else if c.Damaged {
		s.repaired(f.Name)
	}
	return data, nil
}

// mend returns a file of the disk that is sound, perhaps with the help of its parity. It marks a damaged one.
func (s *Store) mend(name Name) (data []byte, err error) {
	c, local := s.Local(name)
	if !local { // but the operator may have put it back
		if data, err = s.loadFile(s.path(name), name); data != nil {
			err = errors.Join(s.Add(name, data), s.Sync())
		}
		return data, err
	}
	if data, err = s.loadFile(s.path(name), name); data == nil && err == nil && c.Protected {
		s.changing.Lock()
		_, _ = s.parity.Mend(name.String(), disk.Unpaced) // the hash decides
		s.changing.Unlock()
		if data, err = s.loadFile(s.path(name), name); data != nil {
			s.repaired(name)
		}
	}
	if err == nil {
		s.changing.Lock()
		defer s.changing.Unlock()
		s.mark(name, data == nil)
	}
	return data, err
}

func (s *Store) repaired(name Name) {
	s.opts.Logger.Warn("repaired a closed file; check the disk", "file", s.path(name))
	if s.opts.Repaired != nil {
		s.opts.Repaired()
	}
}

// Close ends the fetches, and deletes the cache. Later reads find only what the disk has.
func (s *Store) Close() error {
	all := &s.fetches
	all.mu.Lock()
	all.mu.closed = true
	for _, shared := range all.mu.byName {
		shared.cancel()
	}
	all.mu.Unlock()
	all.running.Wait()
	return s.fs.RemoveAll(s.cache.dir)
}
