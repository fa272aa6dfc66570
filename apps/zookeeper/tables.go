package zookeeper

import (
	"context"
	"encoding/hex"
	"errors"
	"iter"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
	"ledgerd/consensus/view"
)

// Tables implements view.TableSource.
func (*Store) Tables() []view.Table {
	return []view.Table{{Name: "nodes", Columns: []view.Column{
		{Name: "path", Type: "text"}, {Name: "data", Type: "text"}, {Name: "version", Type: "bigint"},
		{Name: "czxid", Type: "bigint"}, {Name: "mzxid", Type: "bigint"},
		{Name: "created", Type: "timestamptz"}, {Name: "modified", Type: "timestamptz"}, {Name: "session", Type: "bigint"},
	}}}
}

// ReadTables implements view.TableSource.
func (s *Store) ReadTables(context.Context) (view.TableReader, error) {
	s.reading.RLock()
	if s.closed {
		s.reading.RUnlock()
		return nil, consensus.ErrClosed
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	return &tableReader{snapshot{s, s.db.NewSnapshot()}, s.mu.state.Changed}, nil
}

// A tableReader reads the nodes of a snapshot.
type tableReader struct {
	snapshot
	changed consensus.LSN
}

// Changed implements view.TableReader.
func (r *tableReader) Changed() consensus.LSN { return r.changed }

// Rows implements view.TableReader. There is only one table.
func (r *tableReader) Rows(ctx context.Context, _ string, in view.KeyRange) iter.Seq2[[]any, error] {
	limits := pebble.IterOptions{LowerBound: nodeKey(""), UpperBound: []byte{keyNode + 1}}
	if from, ok := in.From.(string); ok {
		limits.LowerBound = nodeKey(from)
	}
	if to, ok := in.To.(string); ok {
		limits.UpperBound = nodeKey(to + "\x00")
	}
	return func(yield func([]any, error) bool) {
		keys, err := r.db.NewIter(&limits)
		if err != nil {
			yield(nil, err)
			return
		}
		for keys.First(); keys.Valid() && ctx.Err() == nil; keys.Next() {
			n, err := decodeNode(keys.Value())
			if !yield(n.row(string(keys.Key()[1:])), err) {
				break
			}
		}
		if err := errors.Join(ctx.Err(), keys.Close()); err != nil {
			yield(nil, err)
		}
	}
}

// row returns the row of a node. SQL clients have no ids for ACLs, so data is NULL unless everybody
// may read the node.
func (n *node) row(path string) []any {
	row := []any{path, nil, int64(n.Version), n.Czxid, n.Mzxid, time.UnixMilli(n.Ctime), time.UnixMilli(n.Mtime), nil}
	if n.data != nil && Permits(n.acl, jute.PermRead, nil) {
		row[1] = readable(n.data)
	}
	if n.ephemeral() {
		row[7] = n.Owner
	}
	return row
}

// readable returns data as a text, or in hexadecimal after \x if it is none.
func readable(b []byte) string {
	if utf8.Valid(b) && !strings.ContainsRune(string(b), 0) {
		return string(b)
	}
	return `\x` + hex.EncodeToString(b)
}
