package counter

import (
	"context"
	"iter"

	"ledgerd/apps"
	"ledgerd/apps/kit/diskstate"
)

// Tables implements apps.TableSource.
func (*Counter) Tables() []apps.Table {
	return []apps.Table{{Name: "counters", Columns: []apps.Column{{Name: "name", Type: "text"}, {Name: "value", Type: "bigint"}}}}
}

// ReadTables implements apps.TableSource.
func (c *Counter) ReadTables(context.Context) (apps.TableReader, error) {
	r, err := c.Read()
	if err != nil {
		return nil, err
	}
	return tableReader{r}, nil
}

type tableReader struct{ *diskstate.Reader }

// Rows implements apps.TableReader. There is only one table.
func (r tableReader) Rows(ctx context.Context, _ string, in apps.KeyRange) iter.Seq2[[]any, error] {
	return r.Table(ctx, counterPrefix, in, func(name string, value []byte) ([]any, error) {
		return []any{name, int64(number(value))}, nil
	})
}
