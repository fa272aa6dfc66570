package consensus

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"ledgerd/consensus/internal/wire"
)

// doc.go draws the formats. All integers are big endian. Decoding is strict: a value that decodes
// encodes to the same bytes again. Hashes and signatures depend on this.

const (
	recordVersion  = 4
	entryVersion   = 4
	segmentVersion = 7

	recordIDBytes     = 16
	recordHeaderBytes = 1 + 1 + recordIDBytes + 8 + 8 + 1 // version, app length, id, NotAfter, Recovery, flags
	authorBytes       = 8 + ed25519.SignatureSize         // follow the flags if the record has an author
	originBytes       = ed25519.PublicKeySize
)

// EntryHeaderBytes is by how much an encoded entry is longer than its record.
const EntryHeaderBytes = EntryFlagsOffset + 1 + sha256.Size

// EntryFlagsOffset is the position of the flags in an encoded entry.
const EntryFlagsOffset = 1 + 8 + 8 + 8

// Size returns the length of the encoded record.
func (r Record) Size() int {
	size := recordHeaderBytes + len(r.App) + len(r.Origin) + len(r.content())
	if r.Author != 0 {
		size += authorBytes
	}
	return size
}

// Flags of a record.
const (
	flagSigned    = 1 << iota // author and signature follow
	flagForwarded             // the origin follows them
)

// AppendRecord appends the encoding of r, which must be valid, to dst. Engines and the store use
// this form.
func AppendRecord(dst []byte, r Record) []byte {
	dst = append(dst, recordVersion, byte(len(r.App)))
	dst = append(dst, r.App...)
	return append(appendAuthor(appendRecordID(dst, r), r), r.content()...)
}

// content returns what the encoding of r ends with: the payload, or its hash if it was dropped.
func (r Record) content() []byte {
	if r.Dropped != nil {
		return r.Dropped[:]
	}
	return r.Payload
}

// payloadHash returns the SHA-256 of the payload, also of a dropped one.
func (r Record) payloadHash() [sha256.Size]byte {
	if r.Dropped != nil {
		return *r.Dropped
	}
	return sha256.Sum256(r.Payload)
}

// Bare returns r with the hash of its payload instead of the payload.
func (r Record) Bare() Record {
	r.Payload, r.Dropped = nil, new(r.payloadHash())
	return r
}

// appendAuthor appends the flags of r, and its author, signature and origin if it has them.
func appendAuthor(dst []byte, r Record) []byte {
	flags := byte(0)
	if r.Forwarded() {
		flags |= flagForwarded
	}
	if r.Author == 0 {
		return append(append(dst, flags), r.Origin...)
	}
	dst = binary.BigEndian.AppendUint64(append(dst, flags|flagSigned), r.Author)
	return append(append(dst, r.Signature...), r.Origin...)
}

// DecodeRecord decodes a record that fills all of b. The payload of the result points into b. The
// result satisfies Validate. The error is ErrInvalid or ErrTooLarge.
func DecodeRecord(b []byte) (Record, error) {
	r, err := decodeRecord(b)
	if err != nil {
		return Record{}, err
	}
	return r, r.Validate()
}

func decodeRecord(b []byte) (Record, error) {
	switch {
	case len(b) > MaxRecordBytes:
		return Record{}, fmt.Errorf("%w: %d bytes encoded, the limit is %d", ErrTooLarge, len(b), MaxRecordBytes)
	case len(b) < recordHeaderBytes:
		return Record{}, fmt.Errorf("%w: record of %d bytes", ErrInvalid, len(b))
	case b[0] != recordVersion:
		return Record{}, fmt.Errorf("%w: record of version %d, want %d", ErrInvalid, b[0], recordVersion)
	}
	app := int(b[1])
	if len(b) < recordHeaderBytes+app {
		return Record{}, fmt.Errorf("%w: record of %d bytes with an app name of %d", ErrInvalid, len(b), app)
	}
	in := wire.Reader{Rest: b[2+app:]}
	r := Record{
		App:      string(b[2 : 2+app]),
		ID:       RecordID{Session: in.Uint64(), Seq: in.Uint64()},
		NotAfter: LSN(in.Uint64()),
		Recovery: in.Uint64(),
	}
	flags := in.Uint8()
	if flags&flagSigned != 0 {
		r.Author, r.Signature = in.Uint64(), in.Take(ed25519.SignatureSize)
	}
	if flags&flagForwarded != 0 {
		r.Origin = in.Take(originBytes)
	}
	if flags > flagSigned|flagForwarded || flags&flagSigned != 0 && r.Author == 0 {
		in.Fail("record with the flags %x and author %d", flags, r.Author)
	}
	if in.Err != nil {
		return Record{}, in.Err
	}
	r.Payload = in.Rest[:len(in.Rest):len(in.Rest)]
	return r, nil
}

// keyTag separates the hashes for keys from other uses of SHA-256.
const keyTag = "ledgerd/record/4\x00"

// Key returns the key of the record: the first half of a SHA-256 hash of the whole record except
// its signature, as drawn in doc.go. For records of app `log` the hash leaves out the payload,
// because the id is a hash of the record's meaning. So all Seals for one request have the same key,
// whoever signed them. For forwarded records the hash leaves out the author. So a forwarded record
// has the same key through every member.
func (r Record) Key() RecordKey {
	hash := r.hash()
	return RecordKey(hash[:len(RecordKey{})])
}

// SameKey reports whether two records have the same key. It compares whole payloads instead of
// hashing them.
func (r Record) SameKey(other Record) bool {
	if r.Dropped == nil && other.Dropped == nil && bytes.Equal(r.Payload, other.Payload) {
		r.Payload, other.Payload = nil, nil
	}
	return r.Key() == other.Key()
}

// hash returns the hash of the record that Key shortens.
func (r Record) hash() [sha256.Size]byte {
	var buf [len(keyTag) + recordHeaderBytes + maxAppBytes + 8 + originBytes + sha256.Size]byte
	b := append(append(buf[:0], keyTag...), recordVersion, byte(len(r.App)))
	b = appendRecordID(append(b, r.App...), r)
	author := r.Author
	if r.Forwarded() {
		author = 0
	}
	b = binary.BigEndian.AppendUint64(append(b, flag(r.Forwarded())), author)
	b = append(b, r.Origin...)
	if r.App != AppLog {
		payload := r.payloadHash()
		b = append(b, payload[:]...)
	}
	return sha256.Sum256(b)
}

// appendRecordID appends the id, NotAfter and Recovery of r.
func appendRecordID(dst []byte, r Record) []byte {
	dst = binary.BigEndian.AppendUint64(dst, r.ID.Session)
	dst = binary.BigEndian.AppendUint64(dst, r.ID.Seq)
	dst = binary.BigEndian.AppendUint64(dst, uint64(r.NotAfter))
	return binary.BigEndian.AppendUint64(dst, r.Recovery)
}

// Flags of an entry. Package store uses the next bit for its own form of an entry.
const (
	flagMore    = 1 << iota // Entry.More
	flagDropped             // the record has the hash of its payload instead of the payload
)

// AppendEntry appends the encoding of e to dst. The store uses this form, and so do nodes that send
// each other entries.
func AppendEntry(dst []byte, e Entry) []byte {
	dst = append(dst, entryVersion)
	dst = binary.BigEndian.AppendUint64(dst, uint64(e.LSN))
	dst = binary.BigEndian.AppendUint64(dst, uint64(e.Epoch))
	dst = binary.BigEndian.AppendUint64(dst, e.UnixMilli)
	flags := flag(e.More)
	if e.Record.Dropped != nil {
		flags |= flagDropped
	}
	dst = append(dst, flags)
	dst = append(dst, e.Digest[:]...)
	return AppendRecord(dst, e.Record)
}

// DecodeEntry decodes an entry that fills all of b. The payload of the result points into b. It
// does not check the digest: see Entry.Verify. The error is ErrInvalid or ErrTooLarge.
func DecodeEntry(b []byte) (Entry, error) {
	if len(b) < EntryHeaderBytes {
		return Entry{}, fmt.Errorf("%w: entry of %d bytes", ErrInvalid, len(b))
	}
	if b[0] != entryVersion {
		return Entry{}, fmt.Errorf("%w: entry of version %d, want %d", ErrInvalid, b[0], entryVersion)
	}
	if b[EntryFlagsOffset] > flagMore|flagDropped {
		return Entry{}, fmt.Errorf("%w: entry with the flags %x", ErrInvalid, b[EntryFlagsOffset])
	}
	e := Entry{
		LSN:       LSN(binary.BigEndian.Uint64(b[1:])),
		Epoch:     Epoch(binary.BigEndian.Uint64(b[9:])),
		UnixMilli: binary.BigEndian.Uint64(b[17:]),
		More:      b[EntryFlagsOffset]&flagMore != 0,
		Digest:    Digest(b[EntryFlagsOffset+1 : EntryHeaderBytes]),
	}
	var err error
	if e.Record, err = decodeRecord(b[EntryHeaderBytes:]); err != nil {
		return Entry{}, fmt.Errorf("entry: %w", err)
	}
	if r := &e.Record; b[EntryFlagsOffset]&flagDropped != 0 {
		if len(r.Payload) != sha256.Size {
			return Entry{}, fmt.Errorf("%w: entry with a payload's hash of %d bytes", ErrInvalid, len(r.Payload))
		}
		r.Dropped, r.Payload = (*[sha256.Size]byte)(r.Payload), nil
	}
	if err := e.Record.ValidateStored(); err != nil {
		return Entry{}, fmt.Errorf("entry: %w", err)
	}
	return e, nil
}

func flag(set bool) byte {
	if set {
		return 1
	}
	return 0
}

// digestTag separates digests from other uses of SHA-256, and carries the version of the format.
const digestTag = "ledgerd/entry/5\x00"

// digestBytes bounds the input of the hash, so that it fits a buffer on the stack.
const digestBytes = len(digestTag) + sha256.Size + 8 + 8 + 8 + 1 + 1 + maxAppBytes + recordIDBytes + 8 + 8 + 1 + authorBytes + originBytes + sha256.Size

// NextDigest returns the digest of the log up to and including e, given prev, the digest before e.
// It ignores e.Digest. The function is injective up to collisions of SHA-256, because the length of
// the application's name precedes the name, and the flags say whether an author follows. It covers
// the payload's hash, so an entry can be verified without its payload.
func NextDigest(prev Digest, e Entry) Digest {
	var buf [digestBytes]byte
	b := append(buf[:0], digestTag...)
	b = append(b, prev[:]...)
	b = binary.BigEndian.AppendUint64(b, uint64(e.LSN))
	b = binary.BigEndian.AppendUint64(b, uint64(e.Epoch))
	b = binary.BigEndian.AppendUint64(b, e.UnixMilli)
	b = append(b, flag(e.More), byte(len(e.Record.App)))
	b = append(b, e.Record.App...)
	b = appendAuthor(appendRecordID(b, e.Record), e.Record)
	payload := e.Record.payloadHash()
	return sha256.Sum256(append(b, payload[:]...))
}

// Verify checks e.Digest, given the digest of the log before e. The error is a CorruptError.
func (e Entry) Verify(prev Digest) error {
	if want := NextDigest(prev, e); want != e.Digest {
		return Corrupt(e.LSN, "digest is %v, computed %v", e.Digest, want)
	}
	return nil
}
