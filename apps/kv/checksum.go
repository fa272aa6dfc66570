package kv

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"

	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/schema"
)

// bbolt has no checksums for its data, so the store adds two kinds.
//
// Versions of keys, users, roles and slots are read while the store runs. Each ends with a seal, which
// every read verifies. The seal is a field of protobuf that etcd's tools ignore:
//
//	value | 0xfa 0x7f 20 | link 16 | CRC-32C of the bucket's name, the key and all before 4
//
// Each commit also stores the sum of the CRCs of all pairs. A start and a snapshot compare it, and so
// find a change in any other pair, and a pair that is missing.
const (
	sealTag   = "\xfa\x7f\x14" // field 2047 with 20 bytes
	sealBytes = len(sealTag) + len(link{}) + crc32.Size
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func hasSeals(bucket []byte) bool {
	return bytes.Equal(bucket, schema.Key.Name()) || bytes.Equal(bucket, schema.AuthUsers.Name()) || bytes.Equal(bucket, schema.AuthRoles.Name()) ||
		string(bucket) == slots.name
}

func checksum(bucket, key, value []byte) uint32 {
	return crc32.Update(crc32.Update(crc32.Checksum(bucket, castagnoli), castagnoli, key), castagnoli, value)
}

// seal returns a copy of a value with its seal.
func seal(bucket, key, value []byte, previous link) []byte {
	b := append(append(append(make([]byte, 0, len(value)+sealBytes), value...), sealTag...), previous[:]...)
	return binary.BigEndian.AppendUint32(b, checksum(bucket, key, b))
}

// unseal verifies a sealed value, and returns its parts.
func unseal(bucket, key, stored []byte) (value []byte, previous link, err error) {
	end := len(stored) - sealBytes
	if end < 0 || summand(bucket, key, stored) != uint64(checksum(bucket, key, stored[:len(stored)-crc32.Size])) {
		return nil, link{}, damage("the checksum of %x in bucket %s differs", key[:min(len(key), 32)], bucket)
	}
	return stored[:end:end], link(stored[end+len(sealTag):]), nil
}

// summand returns the part of a stored pair in the sum. It does not verify a seal.
func summand(bucket, key, stored []byte) uint64 {
	if hasSeals(bucket) && len(stored) >= sealBytes {
		return uint64(binary.BigEndian.Uint32(stored[len(stored)-crc32.Size:]))
	}
	return uint64(checksum(bucket, key, stored))
}

// A summer writes to a transaction, and keeps the sum of the file.
type summer struct {
	backend.UnsafeReadWriter
	sum uint64
}

// UnsafePut implements backend.UnsafeWriter.
func (s *summer) UnsafePut(b backend.Bucket, key, stored []byte) {
	s.subtract(b, key)
	s.sum += summand(b.Name(), key, stored)
	s.UnsafeReadWriter.UnsafePut(b, key, stored)
}

// UnsafeSeqPut implements backend.UnsafeWriter. etcd uses it only for new revisions.
func (s *summer) UnsafeSeqPut(b backend.Bucket, key, stored []byte) {
	s.sum += summand(b.Name(), key, stored)
	s.UnsafeReadWriter.UnsafeSeqPut(b, key, stored)
}

// UnsafeDelete implements backend.UnsafeWriter.
func (s *summer) UnsafeDelete(b backend.Bucket, key []byte) {
	s.subtract(b, key)
	s.UnsafeReadWriter.UnsafeDelete(b, key)
}

func (s *summer) subtract(b backend.Bucket, key []byte) {
	if _, old := s.UnsafeRange(b, key, nil, 1); len(old) > 0 {
		s.sum -= summand(b.Name(), key, old[0])
	}
}

// An audit verifies the pairs of a whole file.
type audit struct{ sum, stored uint64 }

func (a *audit) add(bucket, key, stored []byte) (err error) {
	switch {
	case bytes.Equal(key, sumKey) && bytes.Equal(bucket, own.Name()) && len(stored) == 8:
		a.stored = binary.BigEndian.Uint64(stored)
		return nil
	case hasSeals(bucket):
		_, _, err = unseal(bucket, key, stored)
	}
	a.sum += summand(bucket, key, stored)
	return err
}

func (a *audit) end() error {
	if a.sum != a.stored {
		return damage("the sum of its checksums is %x, but the last commit has stored %x", a.sum, a.stored)
	}
	return nil
}
