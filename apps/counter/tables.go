package counter

import (
	"context"
	"iter"

	"ledgerd/consensus/view"
	"ledgerd/consensus/view/viewdb"
)

// Tables implements view.TableSource.
func (*Counter) Tables() []view.Table {
	return []view.Table{{Name: "counters", Columns: []view.Column{{Name: "name", Type: "text"}, {Name: "value", Type: "bigint"}}}}
}

// ReadTables implements view.TableSource.
func (c *Counter) ReadTables(context.Context) (view.TableReader, error) {
	r, err := c.Read()
	if err != nil {
		return nil, err
	}
	return tableReader{r}, nil
}

type tableReader struct{ *viewdb.Reader }

// Rows implements view.TableReader. There is only one table.
func (r tableReader) Rows(ctx context.Context, _ string, in view.KeyRange) iter.Seq2[[]any, error] {
	return r.Table(ctx, counterPrefix, in, func(name string, value []byte) ([]any, error) {
		return []any{name, int64(number(value))}, nil
	})
}
