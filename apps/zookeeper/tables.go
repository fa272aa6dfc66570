package zookeeper

import (
	"context"
	"encoding/hex"
	"iter"
	"strings"
	"time"
	"unicode/utf8"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/diskstate"
	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
)

// Tables implements apps.TableSource.
func (*Store) Tables() []apps.Table {
	return []apps.Table{{Name: "nodes", Columns: []apps.Column{
		{Name: "path", Type: "text"}, {Name: "data", Type: "text"}, {Name: "version", Type: "bigint"},
		{Name: "czxid", Type: "bigint"}, {Name: "mzxid", Type: "bigint"},
		{Name: "created", Type: "timestamptz"}, {Name: "modified", Type: "timestamptz"}, {Name: "session", Type: "bigint"},
	}}}
}

// ReadTables implements apps.TableSource.
func (s *Store) ReadTables(context.Context) (apps.TableReader, error) {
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
	*diskstate.Reader
	changed consensus.LSN
}

// Changed implements apps.TableReader. The renewal of a session changes no row.
func (r tableReader) Changed() consensus.LSN { return r.changed }

// Rows implements apps.TableReader. There is only one table. It has the paths that are View.Visible
// for the client.
func (r tableReader) Rows(ctx context.Context, _ string, in apps.KeyRange) iter.Seq2[[]any, error] {
	return func(yield func([]any, error) bool) {
		s := scan{Reader: r.Reader, ids: IDsOf(access.ClientOf(ctx))}
		rows := r.Table(ctx, keyNode, in, func(path string, value []byte) ([]any, error) {
			if visible, err := s.visible(ctx, path); !visible {
				return nil, err
			}
			n, err := decodeNode(value)
			return n.row(path, s.ids), err
		})
		for row, err := range rows {
			if (row != nil || err != nil) && !yield(row, err) {
				return
			}
		}
	}
}

// A scan checks the ACLs above each row. The paths ascend, so it keeps the last result for each depth.
type scan struct {
	*diskstate.Reader
	ids   []jute.ID
	above []listing
}

// A listing says whether the client may list the children of a node.
type listing struct {
	path      string
	permitted bool
}

func (s *scan) visible(ctx context.Context, path string) (bool, error) {
	depth := 0
	for above := range ancestors(path) {
		if depth == len(s.above) || s.above[depth].path != above {
			permitted, err := s.mayList(ctx, above)
			if err != nil {
				return false, err
			}
			s.above = append(s.above[:depth], listing{above, permitted})
		}
		if !s.above[depth].permitted {
			return false, nil
		}
		depth++
	}
	return true, nil
}

func (s *scan) mayList(ctx context.Context, path string) (permitted bool, err error) {
	for _, err = range s.Table(ctx, keyNode, apps.KeyRange{From: path, To: path}, func(_ string, value []byte) ([]any, error) {
		n, err := decodeNode(value)
		permitted = err == nil && Permits(n.acl, jute.PermRead, s.ids)
		return nil, err
	}) {
		break
	}
	return permitted, err
}

// row returns the row of a node. data is NULL unless a client with these ids may read the node.
func (n *node) row(path string, ids []jute.ID) []any {
	row := []any{path, nil, int64(n.Version), n.Czxid, n.Mzxid, time.UnixMilli(n.Ctime), time.UnixMilli(n.Mtime), nil}
	if n.data != nil && Permits(n.acl, jute.PermRead, ids) {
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
