package counter

import (
	"context"
	"errors"
	"iter"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
)

// Tables implements view.TableSource.
func (*Counter) Tables() []view.Table {
	return []view.Table{{Name: "counters", Columns: []view.Column{{Name: "name", Type: "text"}, {Name: "value", Type: "bigint"}}}}
}

// ReadTables implements view.TableSource.
func (c *Counter) ReadTables(ctx context.Context) (view.TableReader, error) {
	s, err := c.Capture(ctx)
	if err != nil {
		return nil, err
	}
	return s.(*snapshot), nil
}

// Changed implements view.TableReader.
func (s *snapshot) Changed() consensus.LSN { return s.state.Anchor }

// Rows implements view.TableReader. There is only one table.
func (s *snapshot) Rows(ctx context.Context, _ string, in view.KeyRange) iter.Seq2[[]any, error] {
	limits := pebble.IterOptions{LowerBound: []byte(counterKey("")), UpperBound: []byte("counter0")} // 0 follows the slash
	if from, ok := in.From.(string); ok {
		limits.LowerBound = []byte(counterKey(from))
	}
	if to, ok := in.To.(string); ok {
		limits.UpperBound = []byte(counterKey(to) + "\x00")
	}
	return func(yield func([]any, error) bool) {
		keys, err := s.db.NewIter(&limits)
		if err != nil {
			yield(nil, err)
			return
		}
		for keys.First(); keys.Valid() && ctx.Err() == nil; keys.Next() {
			if !yield([]any{strings.TrimPrefix(string(keys.Key()), counterKey("")), int64(number(keys.Value()))}, nil) {
				break
			}
		}
		if err := errors.Join(ctx.Err(), keys.Close()); err != nil {
			yield(nil, err)
		}
	}
}
