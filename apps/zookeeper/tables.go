package zookeeper

import (
	"context"
	"encoding/hex"
	"iter"
	"strings"
	"time"
	"unicode/utf8"

	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
	"ledgerd/consensus/view"
	"ledgerd/consensus/view/viewdb"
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
	s.mu.RLock()
	defer s.mu.RUnlock()
	r, err := s.Read()
	if err != nil {
		return nil, err
	}
	return tableReader{r, s.mu.content.Changed}, nil
}

// A tableReader reads the stored nodes.
type tableReader struct {
	*viewdb.Reader
	changed consensus.LSN
}

// Changed implements view.TableReader. The renewal of a session changes no row.
func (r tableReader) Changed() consensus.LSN { return r.changed }

// Rows implements view.TableReader. There is only one table.
func (r tableReader) Rows(ctx context.Context, _ string, in view.KeyRange) iter.Seq2[[]any, error] {
	return r.Table(ctx, keyNode, in, func(path string, value []byte) ([]any, error) {
		n, err := decodeNode(value)
		return n.row(path), err
	})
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
