package kv

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"
	"syscall"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

// verifyFile checks a file before bbolt opens it for writing. There may be no file.
func verifyFile(path string) error {
	if info, err := os.Stat(path); err != nil || info.Size() == 0 {
		return nil //nolint:nilerr // bbolt creates the file, or reports the error
	}
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true, Timeout: lockTime}) // reads only the two meta pages
	if errors.Is(err, bolterrors.ErrTimeout) || errors.As(err, new(*fs.PathError)) || errors.As(err, new(syscall.Errno)) {
		return err
	} else if err != nil {
		return damage("%v", err)
	}
	defer db.Close()
	return db.View(func(tx *bbolt.Tx) error { return scan(tx, func(_, _, _ []byte) error { return nil }) })
}

// A boltTx is a read-only transaction of bbolt.
type boltTx interface {
	Cursor() *bbolt.Cursor
	DB() *bbolt.DB
	Size() int64
}

// scan visits all stored pairs of a transaction in their order, and verifies the pages, the seals and
// the sum. The slices are valid only during a call. Damage is a consensus.ErrCorrupt.
//
// bbolt's own readers and checks cannot do this: a wrong page number makes them read outside the file or
// recurse without end, partly in goroutines of their own.
func scan(tx boltTx, visit func(bucket, key, stored []byte) error) error {
	file, err := os.Open(tx.DB().Path())
	if err != nil {
		return err
	}
	defer file.Close()
	size := uint64(tx.DB().Info().PageSize)
	p := &pages{file: file, size: size, seen: make([]bool, uint64(tx.Size())/size)}
	var all audit
	buckets := &tree{pages: p, buckets: true, visit: func(name, header []byte) error {
		pairs := &tree{pages: p, visit: func(key, stored []byte) error {
			if err := all.add(name, key, stored); err != nil {
				return err
			}
			return visit(name, key, stored)
		}}
		if len(header) < bucketHeaderBytes {
			return damage("bucket %q has no header", name)
		}
		if root := native.Uint64(header); root != 0 {
			return pairs.walk(root, nil)
		}
		return pairs.node(header[bucketHeaderBytes:], nil, true)
	}}
	if err := buckets.walk(uint64(tx.Cursor().Bucket().RootPage()), nil); err != nil {
		return err
	}
	return all.end()
}

// The layout of bbolt's pages, in the machine's byte order. An offset counts from its element.
//
//	page     id 8 | flags 2 | elements 2 | further pages 4 | the elements | keys and values
//	branch   offset 4 | length of the key 4 | id of the child 8
//	leaf     1 for a bucket, else 0: 4 | offset 4 | length of the key 4 | length of the value 4
//	bucket   id of the root 8 | sequence 8 | a leaf page, if the id is 0
const (
	pageHeaderBytes   = 16
	elementBytes      = 16
	bucketHeaderBytes = 16
	branchPage        = 1
	leafPage          = 2
)

var native = binary.NativeEndian

// pages reads each page of a file at most once.
type pages struct {
	file *os.File
	size uint64 // of a page
	seen []bool // by id
}

// read returns a page with its further pages.
func (p *pages) read(id uint64) ([]byte, error) {
	page, err := p.take(id, 1, nil)
	if err != nil {
		return nil, err
	}
	if native.Uint64(page) != id {
		return nil, damage("page %d has another id", id)
	}
	return p.take(id+1, uint64(native.Uint32(page[12:])), page)
}

// take appends n pages to b.
func (p *pages) take(first, n uint64, b []byte) ([]byte, error) {
	if count := uint64(len(p.seen)); first < 2 || first > count || n > count-first || slices.Contains(p.seen[first:first+n], true) {
		return nil, damage("%d pages from %d on are outside the file, or used twice", n, first)
	}
	for i := range n {
		p.seen[first+i] = true
	}
	b = append(b, make([]byte, n*p.size)...)
	_, err := p.file.ReadAt(b[uint64(len(b))-n*p.size:], int64(first*p.size))
	if errors.Is(err, io.EOF) {
		err = damage("it ends before page %d", first+n)
	}
	return b, err
}

// A tree is the B+ tree of one bucket, or of the buckets.
type tree struct {
	pages   *pages
	buckets bool
	visit   func(key, value []byte) error
	last    []byte // the key of the last visit
}

// walk visits the pairs below a page. first is the key that the parent has for it; nil for the root.
func (t *tree) walk(id uint64, first []byte) error {
	page, err := t.pages.read(id)
	if err != nil {
		return err
	}
	return t.node(page, first, false)
}

func (t *tree) node(page, first []byte, inline bool) error {
	if len(page) < pageHeaderBytes {
		return damage("a page of %d bytes", len(page))
	}
	id, flags, count := native.Uint64(page), native.Uint16(page[8:]), int(native.Uint16(page[10:]))
	branch := flags == branchPage && !inline
	if !branch && flags != leafPage || count == 0 && (branch || first != nil) || pageHeaderBytes+count*elementBytes > len(page) {
		return damage("page %d has the flags %#x and %d elements", id, flags, count)
	}
	for i := range count {
		element := page[pageHeaderBytes+i*elementBytes:]
		key, value, ok := pairOf(element, branch)
		if !ok || i == 0 && first != nil && !bytes.Equal(key, first) || bytes.Compare(key, t.last) <= 0 {
			return damage("element %d of page %d is outside the page, or out of order", i, id)
		}
		var err error
		switch kind := native.Uint32(element); {
		case branch:
			err = t.walk(native.Uint64(element[8:]), key)
		case kind > 1 || (kind == 1) != t.buckets:
			err = damage("element %d of page %d has the flags %#x", i, id, kind)
		default:
			t.last, err = key, t.visit(key, value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// pairOf returns the key and the value of the element at the beginning of the rest of a page.
func pairOf(rest []byte, branch bool) (key, value []byte, ok bool) {
	field := func(i int) uint64 { return uint64(native.Uint32(rest[4*i:])) }
	offset, keyBytes, valueBytes := field(1), field(2), field(3)
	if branch {
		offset, keyBytes, valueBytes = field(0), field(1), 0
	}
	if offset+keyBytes+valueBytes > uint64(len(rest)) {
		return nil, nil, false
	}
	return rest[offset:][:keyBytes], rest[offset+keyBytes:][:valueBytes], true
}
