package apply

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"sync"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// TablesAt returns the tables of a TableSource at lsn. It waits until the application has
// applied lsn. After ErrPassed, the caller can try again with a later LSN. The reader ends with the
// application, which can be closed while clients still hold it.
func (p *Applier) TablesAt(ctx context.Context, lsn consensus.LSN) (apps.TableReader, error) {
	r, err := p.TablesSince(ctx, lsn)
	if err == nil && r.Changed() > lsn {
		r.Release()
		return nil, fmt.Errorf("tables of %s at lsn %d: %w", p.name, lsn, apps.ErrPassed)
	}
	return r, err
}

// TablesSince is TablesAt for the tables at lsn or later, so it never returns ErrPassed.
func (p *Applier) TablesSince(ctx context.Context, lsn consensus.LSN) (apps.TableReader, error) {
	tabled, ok := p.app.(apps.TableSource)
	if !ok {
		return nil, fmt.Errorf("application %s has no tables: %w", p.name, errors.ErrUnsupported)
	}
	err := p.WaitApplied(ctx, lsn)
	if err == nil {
		err = p.Err()
	}
	if err != nil {
		return nil, fmt.Errorf("tables of %s at lsn %d: %w", p.name, lsn, err)
	}
	r, err := tabled.ReadTables(ctx)
	if err != nil {
		return nil, fmt.Errorf("tables of %s at lsn %d: %w", p.name, lsn, err)
	}
	return p.readers.add(r)
}

// readers are the open readers of an application. When the application stops, they are released, so
// that it can be closed.
type readers struct {
	mu      sync.Mutex
	open    map[*guardedReader]bool
	stopped bool
}

func (all *readers) add(r apps.TableReader) (apps.TableReader, error) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.stopped {
		r.Release()
		return nil, apps.ErrStopped
	}
	if all.open == nil {
		all.open = make(map[*guardedReader]bool)
	}
	applied := &guardedReader{TableReader: r, all: all, scans: make(map[*func()]bool)}
	all.open[applied] = true
	return applied, nil
}

func (all *readers) stop() {
	all.mu.Lock()
	open := slices.Collect(maps.Keys(all.open))
	all.stopped = true
	all.mu.Unlock()
	for _, r := range open {
		r.Release()
	}
}

// A guardedReader is a TableReader that can be released while its rows are read.
type guardedReader struct {
	apps.TableReader
	all *readers

	mu       sync.Mutex // held while the application is read
	released bool
	scans    map[*func()]bool // they end the open scans
}

// Rows implements TableReader.
func (r *guardedReader) Rows(ctx context.Context, table string, in apps.KeyRange) iter.Seq2[[]any, error] {
	return func(yield func([]any, error) bool) {
		next, stop := iter.Pull2(r.TableReader.Rows(ctx, table, in))
		r.mu.Lock()
		r.scans[&stop] = true
		r.mu.Unlock()
		for {
			row, err := r.step(next)
			if row == nil && err == nil || !yield(row, err) || err != nil {
				break
			}
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.scans, &stop)
		stop()
	}
}

// step returns the next row, nil after the last one.
func (r *guardedReader) step(next func() ([]any, error, bool)) ([]any, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.released {
		return nil, apps.ErrStopped
	}
	row, err, _ := next()
	return row, err
}

// Release implements TableReader.
func (r *guardedReader) Release() {
	r.all.mu.Lock()
	delete(r.all.open, r)
	r.all.mu.Unlock()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.released {
		return
	}
	r.released = true
	for stop := range r.scans {
		(*stop)()
	}
	r.TableReader.Release()
}

// Tables returns the tables of the application, nil if it is not a TableSource.
func (p *Applier) Tables() []apps.Table {
	if tabled, ok := p.app.(apps.TableSource); ok {
		return tabled.Tables()
	}
	return nil
}
