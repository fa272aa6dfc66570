package chain

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/sql/functions"
	"ledgerd/consensus"
)

// An Application shows its state as tables. A *apply.Applier is one.
type Application interface {
	Name() string // the schema of the tables
	Admit(ctx context.Context, level access.Level) error
	Tables() []apps.Table
	TablesAt(ctx context.Context, lsn consensus.LSN) (apps.TableReader, error)
	TablesSince(ctx context.Context, lsn consensus.LSN) (apps.TableReader, error)
}

// kinds are the types of columns as SQLite knows them, by apps.Column.Type.
var kinds = map[string]string{"text": text, "bytea": "BYTEA BLOB", "bigint": whole, "boolean": truth, "timestamptz": moment}

// applicationTables returns the tables of an application.
func applicationTables(app Application) (all []*table) {
	for _, source := range app.Tables() {
		t := &table{schema: app.Name(), name: source.Name, rows: 1e6, ofApplication: true, admit: app.Admit}
		for i, c := range source.Columns {
			t.columns = append(t.columns, column{name: c.Name, kind: kinds[c.Type]})
			if i < max(source.KeyColumns, 1) {
				t.key, t.columns[i].use = append(t.key, i), byLaterKey
			}
		}
		t.columns[0].use = byRange
		t.open = t.openApplication
		all = append(all, t)
	}
	return all
}

func (t *table) openApplication(f *filter) (rows, error) {
	r := f.snapshot.readers[t.schema]
	if r == nil {
		return nil, fmt.Errorf("application %s has stopped", t.schema)
	}
	// A portal outlives the context of its first rows, so next checks the current context.
	pull, stop := iter.Pull2(r.Rows(context.WithoutCancel(f.ctx), t.name, f.keys))
	f.stop = stop
	return applicationRows{f.View, pull}, nil
}

// boundKey limits a key column of an application's table. A key of another type sets no limit.
func (f *filter) boundKey(column int, kind, op string, v sqlite3.Value) {
	keys := &f.keys
	for range column {
		keys.Next = cmp.Or(keys.Next, new(apps.KeyRange))
		keys = keys.Next
	}
	var limit any
	switch kind {
	case text:
		limit = v.Text()
	case whole:
		limit = v.Int64()
	case kinds["bytea"]:
		limit = v.Blob(nil)
	}
	if op != "<" && op != "<=" {
		keys.From = limit
	}
	if op != ">" && op != ">=" {
		keys.To = limit
	}
}

type applicationRows struct {
	view *View
	pull func() ([]any, error, bool)
}

func (a applicationRows) next() (row, error) {
	values, err, _ := a.pull()
	if err = cmp.Or(err, a.view.ctx.Err()); err != nil || values == nil {
		return nil, err
	}
	return applicationRow(values), nil
}

type applicationRow []any

// A blob is a value of the type bytea. Other bytes are shown as hexadecimal texts.
type blob []byte

func (r applicationRow) value(column int) any {
	switch v := r[column].(type) {
	case []byte:
		return blob(v)
	case time.Time:
		return functions.FormatTime(v)
	}
	return r[column]
}
