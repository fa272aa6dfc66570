package kv

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"iter"
	"strings"
	"unicode/utf8"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
)

// tables are what SQL clients see. The history begins after the last compaction. The value of a
// deletion is NULL.
var tables = []apps.Table{
	{Name: "current", Columns: []apps.Column{
		{Name: "key", Type: "text"}, {Name: "value", Type: "text"}, {Name: "revision", Type: "bigint"},
		{Name: "created", Type: "bigint"}, {Name: "version", Type: "bigint"}, {Name: "lease", Type: "bigint"},
	}},
	{Name: "history", KeyColumns: 2, Columns: []apps.Column{
		{Name: "revision", Type: "bigint"}, {Name: "key", Type: "text"}, {Name: "value", Type: "text"},
		{Name: "created", Type: "bigint"}, {Name: "version", Type: "bigint"}, {Name: "lease", Type: "bigint"},
	}},
}

// revisions are those that clients can read after a batch.
type revisions struct {
	compacted, last int64
	changed         consensus.LSN // that made them
}

// Tables implements apps.TableSource.
func (*Store) Tables() []apps.Table { return tables }

// ReadTables implements apps.TableSource.
func (s *Store) ReadTables(context.Context) (apps.TableReader, error) {
	if err := s.usable(); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return &tableReader{s, s.mu.revisions}, nil
}

// A tableReader reads the history, so it sees the keys of its revision while later ones are written.
type tableReader struct {
	store *Store
	revisions
}

// Changed implements apps.TableReader.
func (r *tableReader) Changed() consensus.LSN { return r.changed }

// Release implements apps.TableReader.
func (*tableReader) Release() {}

// tablePage is the number of keys, or of revisions, that are read at a time.
const tablePage = 256

// A page has rows, and a function for the next page; nil after the last one.
type page struct {
	rows [][]any
	keys [][]byte // of the rows
	next func(context.Context) (page, error)
}

// keep removes the rows of other keys than the permitted ones.
func (p *page) keep(permitted func(key, end []byte) bool) {
	rows := p.rows[:0]
	for i, key := range p.keys {
		if permitted(key, nil) {
			rows = append(rows, p.rows[i])
		}
	}
	p.rows, p.keys = rows, nil
}

// Rows implements apps.TableReader. It leaves out the keys that the client's roles do not cover.
func (r *tableReader) Rows(ctx context.Context, table string, in apps.KeyRange) iter.Seq2[[]any, error] {
	next := r.current(keyRange(in))
	if table == "history" {
		next = r.history(r.revisionRange(in))
	}
	return func(yield func([]any, error) bool) {
		for next != nil {
			p, err := r.read(ctx, next)
			if err != nil {
				yield(nil, err)
				return
			}
			for _, row := range p.rows {
				if !yield(row, nil) {
					return
				}
			}
			next = p.next
		}
	}
}

// read reads a page.
func (r *tableReader) read(ctx context.Context, next func(context.Context) (page, error)) (p page, err error) {
	err = r.store.whileOpen(ctx, func() error {
		permitted, err := r.store.readableBy(access.ClientOf(ctx))
		if err == nil {
			p, err = next(ctx)
			p.keep(permitted)
		}
		return err
	})
	if errors.Is(err, mvcc.ErrCompacted) {
		err = fmt.Errorf("%w: they were compacted", apps.ErrPassed)
	}
	return p, err
}

// current returns a function for the keys in a range.
func (r *tableReader) current(from, end []byte) func(context.Context) (page, error) {
	return func(ctx context.Context) (p page, err error) {
		found, err := r.store.keys.Range(ctx, from, end, mvcc.RangeOptions{Rev: r.last, Limit: tablePage})
		if err != nil {
			return p, err
		}
		for _, kv := range found.KVs {
			p.keys = append(p.keys, kv.Key)
			p.rows = append(p.rows, []any{readable(kv.Key), readable(kv.Value), kv.ModRevision, kv.CreateRevision, kv.Version, kv.Lease})
		}
		if len(found.KVs) == tablePage {
			p.next = r.current(append(bytes.Clone(found.KVs[tablePage-1].Key), 0), end)
		}
		return p, nil
	}
}

// history returns a function for the changes in a range of revisions.
func (r *tableReader) history(first, last int64) func(context.Context) (page, error) {
	return func(context.Context) (p page, err error) {
		end := min(first+tablePage, last+1)
		if first >= end {
			return p, nil
		}
		err = r.store.eachVersion(mvcc.Revision{Main: first}, end, func(at mvcc.Revision, kv *mvccpb.KeyValue, deleted bool) bool {
			row := []any{at.Main, readable(kv.Key), readable(kv.Value), kv.CreateRevision, kv.Version, kv.Lease}
			if deleted {
				row = []any{at.Main, readable(kv.Key), nil, nil, nil, nil}
			}
			p.rows, p.keys = append(p.rows, row), append(p.keys, kv.Key)
			return true
		})
		if err != nil {
			return p, err
		}
		if r.store.keys.FirstRev() > r.compacted { // then some may have been missing
			return p, mvcc.ErrCompacted
		}
		p.next = r.history(end, last)
		return p, nil
	}
}

// bytesOf returns the key of a revision in the file.
func bytesOf(revision int64) []byte {
	return mvcc.RevToBytes(mvcc.Revision{Main: revision}, mvcc.NewRevBytes())
}

// revisionRange returns the first and the last revision in a range.
func (r *tableReader) revisionRange(in apps.KeyRange) (first, last int64) {
	first, last = max(r.compacted+1, 0), r.last
	if from, ok := in.From.(int64); ok {
		first = max(first, from)
	}
	if to, ok := in.To.(int64); ok {
		last = min(last, to)
	}
	return first, last
}

// binaryPrefix begins the text of a key or a value that is not a text.
const binaryPrefix = `\x`

// readable returns a key or a value as a text, or in hexadecimal if it is none or looks like
// that form.
func readable(b []byte) string {
	if utf8.Valid(b) && !strings.ContainsRune(string(b), 0) && !strings.HasPrefix(string(b), binaryPrefix) {
		return string(b)
	}
	return binaryPrefix + hex.EncodeToString(b)
}

// keyRange returns the range of etcd for the keys whose texts are in a range. The keys that are no
// texts may be anywhere, so all are read if the range has texts such as \x00.
func keyRange(in apps.KeyRange) (from, end []byte) {
	low, hasLow := in.From.(string)
	high, hasHigh := in.To.(string)
	if (!hasHigh || high >= binaryPrefix) && (!hasLow || low <= binaryPrefix+"g") {
		return []byte{0}, []byte{}
	}
	from, end = []byte{0}, []byte{}
	if hasLow && low != "" {
		from = []byte(low)
	}
	if hasHigh {
		end = append([]byte(high), 0)
	}
	return from, end
}
