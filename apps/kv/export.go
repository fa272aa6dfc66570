package kv

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"

	"go.etcd.io/bbolt"
)

// Export calls send with a database file of etcd that has the current state. The file has no seals,
// which etcd would take for a part of the values. It takes the store's size on the disk until send
// returns, so calls wait for each other. The errors are send's, the disk's and consensus.ErrCorrupt.
func (s *Store) Export(ctx context.Context, send func(file io.WriterTo, size int64) error) (err error) {
	select {
	case s.exporting <- struct{}{}:
		defer func() { <-s.exporting }()
	case <-ctx.Done():
		return ctx.Err()
	}
	path := s.path(fileName + ".exporting")
	defer func() { err = errors.Join(err, os.RemoveAll(path)) }()
	db, err := openUnsynced(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	if err := s.copyUnsealed(ctx, db); err != nil {
		return err
	}
	return db.View(func(tx *bbolt.Tx) error { return send(tx, tx.Size()) })
}

func (s *Store) copyUnsealed(ctx context.Context, to *bbolt.DB) error {
	var pairs [][3][]byte // bucket, key and value
	size := 0
	put := func(tx *bbolt.Tx) (err error) {
		for _, b := range allBuckets() {
			_, failed := tx.CreateBucketIfNotExists(b.Name())
			err = errors.Join(err, failed)
		}
		for i := 0; i < len(pairs) && err == nil; i++ {
			b := tx.Bucket(pairs[i][0])
			if b == nil {
				return damage("the bucket %q is unknown", pairs[i][0])
			}
			b.FillPercent = 0.9
			err = b.Put(pairs[i][1], pairs[i][2])
		}
		pairs, size = nil, 0
		return errors.Join(err, ctx.Err())
	}
	from := s.db.Snapshot().(snapshot)
	defer from.Release()
	err := from.scan(func(bucket, key, stored []byte) error {
		switch {
		case string(bucket) == slots.name:
			return nil
		case string(bucket) == own.name && bytes.Equal(key, installingKey):
			return errors.New("the store is installing an import")
		case hasSeals(bucket):
			stored, _ = cutNotes(stored[:len(stored)-sealBytes]) // scan has verified the seal
		}
		pairs = append(pairs, [3][]byte{bytes.Clone(bucket), bytes.Clone(key), bytes.Clone(stored)})
		if size += len(key) + len(stored) + versionOverhead; size < restoreBytes {
			return nil
		}
		return to.Update(put)
	})
	if err != nil {
		return err
	}
	return to.Update(put)
}
