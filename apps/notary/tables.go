package notary

import (
	"context"
	"iter"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/notary/receipt"
	"ledgerd/consensus"
)

// Tables implements apps.TableSource.
func (*Notary) Tables() []apps.Table {
	return []apps.Table{{Name: "leaves", Columns: []apps.Column{
		{Name: "leaf", Type: "bigint"}, {Name: "kind", Type: "text"}, {Name: "lsn", Type: "bigint"},
		{Name: "added_at", Type: "timestamptz"}, {Name: "author", Type: "bigint"}, {Name: "hash", Type: "bytea"},
	}}}
}

// ReadTables implements apps.TableSource.
func (n *Notary) ReadTables(context.Context) (apps.TableReader, error) {
	s := n.now()
	return tableReader{n.read(s), s.Grown}, nil
}

type tableReader struct {
	reader
	changed consensus.LSN
}

// Changed implements apps.TableReader.
func (r tableReader) Changed() consensus.LSN { return r.changed }

// Release implements apps.TableReader. The notary deletes no files, so a reader pins none.
func (tableReader) Release() {}

// Rows implements apps.TableReader. There is only one table.
func (r tableReader) Rows(ctx context.Context, _ string, in apps.KeyRange) iter.Seq2[[]any, error] {
	from, _ := in.From.(int64)
	to, limited := in.To.(int64)
	return func(yield func([]any, error) bool) {
		err := r.scan(ctx, max(from, 0), func(index int64, l receipt.Leaf) bool {
			row := []any{index, l.Kind.String(), int64(l.LSN), time.UnixMilli(int64(l.UnixMilli)).UTC(), int64(l.Author), l.Hash[:]}
			return (!limited || index <= to) && yield(row, nil)
		})
		if err != nil {
			yield(nil, err)
		}
	}
}
