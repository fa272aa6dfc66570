package view

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"sync"

	"ledgerd/consensus"
)

var (
	// ErrPassed means that the tables at an LSN are gone, because a later entry has changed them.
	ErrPassed = errors.New("the tables have changed since")
	// ErrRestricted means that SQL clients have no right to an application's tables.
	ErrRestricted = errors.New("permission denied")
)

// A TableSource is an application that shows its state to SQL clients, as tables in a schema with its name:
//
//	SELECT value FROM counter.counters WHERE name = 'orders'
//
// The SQL port checks the client's right to read the application. An application with rules of its
// own, or with AppKind.Resources, applies them in TableReader.Rows.
type TableSource interface {
	App
	// Tables describes the tables. The result never changes.
	Tables() []Table
	// ReadTables returns the tables at Applied. It must be quick. Apply goes on while clients read.
	ReadTables(ctx context.Context) (TableReader, error)
}

// A Table describes a table.
type Table struct {
	Name    string
	Columns []Column
	// KeyColumns is the number of leading columns that identify a row. They are never NULL.
	// Default 1.
	KeyColumns int
	// Public means that the table holds nothing that clients have written. An application with only
	// such tables need not be exposed.
	Public bool
}

// A Column describes a column. Its type is text, bytea, bigint, boolean or timestamptz, as in
// PostgreSQL. The values are of type string, []byte, int64, bool and time.Time, or nil for NULL.
type Column struct{ Name, Type string }

// A TableReader has the rows of all tables at one moment. Only one goroutine uses it.
type TableReader interface {
	// Changed returns the LSN of the last entry that has changed a row. From there to Applied, the
	// tables are the same.
	Changed() consensus.LSN
	// Rows returns the rows of a table whose first column is in a range. It may return others too,
	// because SQL checks all conditions again. An error ends the rows.
	//
	// access.ClientOf(ctx) is the client. Rows leaves out the names and values that the application
	// hides from that client, or returns ErrRestricted.
	Rows(ctx context.Context, table string, in KeyRange) iter.Seq2[[]any, error]
	Release()
}

// A KeyRange has values from From to To, with both of them. Nil means that there is no limit.
type KeyRange struct{ From, To any }

// TablesAt returns the tables of a TableSource at lsn. It waits until the application has
// applied lsn. After ErrPassed, the caller can try again with a later LSN. The reader ends with the
// application, which can be closed while clients still hold it.
func (p *Player) TablesAt(ctx context.Context, lsn consensus.LSN) (TableReader, error) {
	r, err := p.TablesSince(ctx, lsn)
	if err == nil && r.Changed() > lsn {
		r.Release()
		return nil, fmt.Errorf("tables of %s at lsn %d: %w", p.name, lsn, ErrPassed)
	}
	return r, err
}

// TablesSince is TablesAt for the tables at lsn or later, so it never returns ErrPassed.
func (p *Player) TablesSince(ctx context.Context, lsn consensus.LSN) (TableReader, error) {
	tabled, ok := p.app.(TableSource)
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
	open    map[*playedReader]bool
	stopped bool
}

func (all *readers) add(r TableReader) (TableReader, error) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.stopped {
		r.Release()
		return nil, ErrStopped
	}
	if all.open == nil {
		all.open = make(map[*playedReader]bool)
	}
	played := &playedReader{TableReader: r, all: all, scans: make(map[*func()]bool)}
	all.open[played] = true
	return played, nil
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

// A playedReader is a TableReader that can be released while its rows are read.
type playedReader struct {
	TableReader
	all *readers

	mu       sync.Mutex // held while the application is read
	released bool
	scans    map[*func()]bool // they end the open scans
}

// Rows implements TableReader.
func (r *playedReader) Rows(ctx context.Context, table string, in KeyRange) iter.Seq2[[]any, error] {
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
func (r *playedReader) step(next func() ([]any, error, bool)) ([]any, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.released {
		return nil, ErrStopped
	}
	row, err, _ := next()
	return row, err
}

// Release implements TableReader.
func (r *playedReader) Release() {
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
func (p *Player) Tables() []Table {
	if tabled, ok := p.app.(TableSource); ok {
		return tabled.Tables()
	}
	return nil
}
