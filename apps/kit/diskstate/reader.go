package diskstate

import (
	"context"
	"errors"
	"iter"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// A Reader reads the state at one moment, while Update goes on. It is an apps.Snapshot, and with a
// method Rows it becomes an apps.TableReader.
type Reader struct {
	db       *DB
	at       position
	snapshot *pebble.Snapshot
	released sync.Once
}

// Read returns a Reader of the state at Applied. The caller releases it.
func (d *DB) Read() (*Reader, error) {
	if err := d.use(); err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.failed {
		d.life.users.Done()
		return nil, consensus.ErrFailed
	}
	return &Reader{db: d, at: d.mu.position, snapshot: d.db.NewSnapshot()}, nil
}

// Changed implements apps.TableReader. It returns the LSN of the application's last entry.
func (r *Reader) Changed() consensus.LSN { return r.at.lastEntry }

// Release implements apps.Snapshot and apps.TableReader.
func (r *Reader) Release() {
	r.released.Do(func() {
		_ = r.snapshot.Close() // fails only when it is called twice
		r.db.life.users.Done()
	})
}

// Scan calls visit for the pairs by ascending key, beginning at from. It ends with the first error of
// visit, and returns that error. value is valid only during the call.
func (r *Reader) Scan(ctx context.Context, from string, visit func(key string, value []byte) error) error {
	if err := r.db.use(); err != nil { // the iterator may outlive Release
		return err
	}
	defer r.db.life.users.Done()
	return scan(ctx, r.snapshot, from, visit)
}

func scan(ctx context.Context, db pebble.Reader, from string, visit func(string, []byte) error) (err error) {
	pairs, err := db.NewIter(&pebble.IterOptions{LowerBound: []byte(pairPrefix + from), UpperBound: []byte(pairsEnd)})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, pairs.Close()) }()
	for ok := pairs.First(); ok; ok = pairs.Next() {
		value, err := pairs.ValueAndErr()
		if err = errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		if value == nil {
			value = []byte{}
		}
		if err := visit(string(pairs.Key()[len(pairPrefix):]), value); err != nil {
			return err
		}
	}
	return nil
}

// Table returns the pairs whose keys begin with prefix as rows, for apps.TableReader.Rows. The rest
// of the key is the table's first column, a text. row converts this name and the value.
func (r *Reader) Table(ctx context.Context, prefix string, in apps.KeyRange, row func(name string, value []byte) ([]any, error)) iter.Seq2[[]any, error] {
	from, _ := in.From.(string)
	to, limited := in.To.(string)
	return func(yield func([]any, error) bool) {
		done := errors.New("no more rows are wanted")
		err := r.Scan(ctx, prefix+from, func(key string, value []byte) error {
			name, ok := strings.CutPrefix(key, prefix)
			if !ok || limited && name > to {
				return done
			}
			columns, err := row(name, value)
			if err == nil && !yield(columns, nil) {
				return done
			}
			return err
		})
		if err != nil && !errors.Is(err, done) {
			yield(nil, err)
		}
	}
}
