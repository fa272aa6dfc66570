package topics

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"iter"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
)

// A Batch is a record batch in Kafka's message format 2 (KIP-98), on the wire and in a segment.
// Numbers are big-endian:
//
//	 0 base offset 8 │  8 length of the rest 4 │ 12 leader epoch 4 │ 16 magic = 2 │ 17 CRC-32C of the rest 4
//	21 attributes 2  │ 23 last offset delta 4  │ 27 base time 8    │ 35 max time 8
//	43 producer id 8 │ 51 producer epoch 2     │ 53 base sequence 4 │ 57 count 4  │ 61 records, maybe compressed
//
// A record uses signed varints, and the length -1 for nil. The final pairs are the headers:
//
//	length | attributes 1 | time delta | offset delta | key | value | count | (key | value)…
type Batch []byte

const (
	headerBytes = 61
	// MaxBatchBytes bounds the effect of max.message.bytes, because a batch must fit into a record of the log.
	MaxBatchBytes = 2_000_000
)

// The attributes of a batch.
const (
	compressionBits  = 0x07
	appendTimeBit    = 0x08
	transactionalBit = 0x10
	controlBit       = 0x20
)

var order = binary.BigEndian

func (b Batch) base() int64       { return int64(order.Uint64(b)) }
func (b Batch) size() int64       { return 12 + int64(order.Uint32(b[8:])) }
func (b Batch) end() int64        { return b.base() + int64(b.lastDelta()) + 1 }
func (b Batch) is(bit int) bool   { return int(b[22])&bit != 0 }
func (b Batch) lastDelta() int32  { return int32(order.Uint32(b[23:])) }
func (b Batch) baseTime() int64   { return int64(order.Uint64(b[27:])) }
func (b Batch) maxTime() int64    { return int64(order.Uint64(b[35:])) }
func (b Batch) sequence() int32   { return int32(order.Uint32(b[53:])) }
func (b Batch) count() int32      { return int32(order.Uint32(b[57:])) }
func (b Batch) compression() byte { return b[22] & compressionBits }

func (b Batch) producer() Producer {
	return Producer{int64(order.Uint64(b[43:])), int16(order.Uint16(b[51:]))}
}

func (b Batch) checksum() uint32 { return crc32.Checksum(b[21:], crc32.MakeTable(crc32.Castagnoli)) }

// seal sets the length and the CRC after a change.
func (b Batch) seal() Batch {
	order.PutUint32(b[8:], uint32(len(b)-12))
	order.PutUint32(b[17:], b.checksum())
	return b
}

// place sets the two fields outside the CRC.
func (b Batch) place(offset int64, leaderEpoch int32) {
	order.PutUint64(b, uint64(offset))
	order.PutUint32(b[12:], uint32(leaderEpoch))
}

// cutBatch returns the first batch of b, or nil unless b begins with a whole batch.
func cutBatch(b []byte) (first Batch, rest []byte) {
	if len(b) < headerBytes {
		return nil, b
	}
	size := Batch(b).size()
	if size < headerBytes || size > int64(len(b)) {
		return nil, b
	}
	return b[:size:size], b[size:]
}

// batches yields the whole batches at the start of b.
func batches(b []byte) iter.Seq[Batch] {
	return func(yield func(Batch) bool) {
		for one, rest := cutBatch(b); one != nil && yield(one); one, rest = cutBatch(rest) {
		}
	}
}

// check returns an error unless b is a single batch with a correct CRC. Records are not read.
func (b Batch) check() error {
	switch first, rest := cutBatch(b); {
	case len(b) > 16 && b[16] < 2:
		return Refuse(kerr.InvalidRecord, "message format %d is not supported; use a client for Kafka 0.11 or newer", b[16])
	case first == nil || first[16] != 2:
		return Refuse(kerr.CorruptMessage, "the record batch is cut off, or has an unknown format")
	case len(rest) > 0:
		return Refuse(kerr.InvalidRecord, "a partition takes exactly one record batch in a request")
	case order.Uint32(b[17:]) != b.checksum():
		return Refuse(kerr.CorruptMessage, "the record batch does not match its CRC")
	}
	return nil
}

// checkNew is check for the batch of a producer.
func (b Batch) checkNew() error {
	if err := b.check(); err != nil {
		return err
	}
	switch p := b.producer(); {
	case b.base() != 0:
		return Refuse(kerr.InvalidRecord, "the base offset of a record batch must be 0")
	case b.count() <= 0 || b.lastDelta() != b.count()-1:
		return Refuse(kerr.InvalidRecord, "the record batch counts %d records, and its last offset is %d", b.count(), b.lastDelta())
	case b.count() > maxPlainBytes/minRecordBytes:
		return Refuse(kerr.InvalidRecord, "a record batch cannot have %d records", b.count())
	case b.is(controlBit):
		return Refuse(kerr.InvalidRecord, "clients cannot write control records")
	case b.compression() > zstandard:
		return Refuse(kerr.CorruptMessage, "unknown compression %d", b.compression())
	case p.ID >= 0 && (p.Epoch < 0 || b.sequence() < 0), p.ID < 0 && b.is(transactionalBit):
		return Refuse(kerr.InvalidRecord, "the record batch lacks a producer id, an epoch or a sequence number")
	}
	return nil
}

// RecordErrors refuses a batch because of some of its records, so that a producer can send the others again
// (KIP-467). It has the first maxRecordErrors of them.
type RecordErrors []RecordError

// A RecordError says why a topic does not take a record.
type RecordError struct {
	Index int32 // in its batch
	Err   error
}

const maxRecordErrors = 1 << 14

var (
	errNoKey      = Refuse(kerr.InvalidRecord, "a compacted topic takes no record without a key")
	errTimestamp  = Refuse(kerr.InvalidTimestamp, "the timestamp is beyond message.timestamp.before.max.ms or message.timestamp.after.max.ms")
	errAppendTime = Refuse(kerr.InvalidTimestamp, "a producer cannot set LogAppendTime")
)

func (all RecordErrors) Error() string { return all.Unwrap().Error() }

// Unwrap returns the error for the whole batch. As in Kafka, a bad timestamp comes before a missing key.
func (all RecordErrors) Unwrap() error {
	return all[max(slices.IndexFunc(all, func(one RecordError) bool { return errors.Is(one.Err, kerr.InvalidTimestamp) }), 0)].Err
}

// Inspect checks that consumers can decode a producer's batch, and that a topic with a policy takes it at a time
// of this node. plain is the decompressed size of the records, also after an error. The error may be RecordErrors.
//
// As Kafka does, Inspect sets the batch's max timestamp, which some clients omit, and clears the attribute LogAppendTime.
func (b Batch) Inspect(p *Policy, unixMilli int64) (plain int, err error) {
	if err := b.checkNew(); err != nil {
		return 0, err
	}
	var refused RecordErrors
	claimed := b.is(appendTimeBit)
	b[22] &^= appendTimeBit
	latest, headers := int64(math.MinInt64), maxHeaders+4*len(b) // headers compress to nothing, but take time
	plain, err = b.scan(func(r *record) error {
		if err := p.check(r, claimed, unixMilli); err != nil && len(refused) < maxRecordErrors {
			refused = append(refused, RecordError{int32(r.Offset), err})
		}
		if size, _ := binary.Varint(r.raw); size > p.maxRecordBytes && b.compression() != uncompressed {
			return Refuse(kerr.InvalidRecord, "a record has %d bytes, and the topic's max.decompressed.message.bytes is %d", size, p.maxRecordBytes)
		}
		if latest, headers = max(latest, r.UnixMilli), headers-r.headerCount; headers < 0 {
			return Refuse(kerr.MessageTooLarge, "the batch has too many headers for its size")
		}
		return nil
	})
	switch {
	case err != nil:
	case refused != nil:
		err = refused
	case claimed || latest != b.maxTime():
		order.PutUint64(b[35:], uint64(latest))
		b.seal()
	}
	return plain, err
}

// check returns why a topic does not take a record at a time. claimed: its batch had the attribute LogAppendTime.
func (p *Policy) check(r *record, claimed bool, now int64) error {
	switch timed := !p.appendTime && r.UnixMilli != -1; {
	case p.compact && r.Key == nil:
		return errNoKey
	case timed && (r.UnixMilli < now-p.maxBefore || r.UnixMilli > after(now, p.maxAfter)):
		return errTimestamp
	case claimed && !timed:
		return errAppendTime
	}
	return nil
}

// IsZstandard reports whether the batch uses zstd, new in Kafka 2.1 (KIP-110).
func (b Batch) IsZstandard() bool {
	return len(b) >= headerBytes && b[16] == 2 && b.compression() == zstandard
}

// A record is a message during a scan. Headers is not decoded.
type record struct {
	Message
	headers     []byte // with their count
	headerCount int
	raw         []byte // the whole record
}

const (
	minRecordBytes = 7
	maxHeaders     = 1 << 14 // of a record
)

var errRecords = Refuse(kerr.InvalidRecord, "the records of the batch are malformed, or differ from its count")

// scan calls visit for each record, and returns their plain size. visit must not keep the record's
// memory, and must not block, because few batches are decompressed at a time.
func (b Batch) scan(visit func(*record) error) (size int, err error) {
	rest, release, err := decompress(b.compression(), b[headerBytes:])
	defer release()
	if size = len(rest); err != nil {
		return size, err
	}
	var r record
	previous := int32(-1)
	for range b.count() {
		c := codec{b: rest, reading: true}
		body := c.take(c.length(0))
		r.raw, rest, c.b = rest[:len(rest)-len(c.b)], c.b, body
		var offset int32
		c.take(1)
		integer(&c, &r.UnixMilli)
		integer(&c, &offset)
		r.Key, r.Value = nullable(&c), nullable(&c)
		r.headers = c.b
		r.headerCount = c.length(0)
		for range min(r.headerCount, maxHeaders) {
			c.take(c.length(0))
			nullable(&c)
		}
		if c.bad || len(c.b) > 0 || r.headerCount > maxHeaders || offset <= previous || offset > b.lastDelta() {
			return size, errRecords
		}
		previous = offset
		if r.Offset, r.UnixMilli = b.base()+int64(offset), b.baseTime()+r.UnixMilli; b.is(appendTimeBit) {
			r.UnixMilli = b.maxTime()
		}
		if err := visit(&r); err != nil {
			return size, err
		}
	}
	if len(rest) > 0 {
		return size, errRecords
	}
	return size, nil
}

func nullable(c *codec) []byte {
	if len(c.b) > 0 && c.b[0] == 1 { // -1
		c.b = c.b[1:]
		return nil
	}
	if b := c.take(c.length(0)); b != nil {
		return b
	}
	return []byte{}
}

func (r *record) message() Message {
	m := Message{Offset: r.Offset, UnixMilli: r.UnixMilli, Key: clone(r.Key), Value: clone(r.Value)}
	c := codec{b: clone(r.headers), reading: true}
	for range c.length(0) {
		m.Headers = append(m.Headers, Header{string(c.take(c.length(0))), nullable(&c)})
	}
	return m
}

func clone(b []byte) []byte { return append(b[:0:0], b...) }

// NewBatch returns a batch without a producer id. messages must not be empty. Their offsets are
// overwritten.
func NewBatch(messages []Message) Batch {
	for i := range messages {
		messages[i].Offset = int64(i)
	}
	return appendBatch(nil, messages, 0, noProducer, -1)
}

// appendBatch appends a batch without compression. The offsets ascend, and differ by less than 2³¹.
func appendBatch(dst []byte, messages []Message, attributes byte, p Producer, leaderEpoch int32) []byte {
	from, first, latest := len(dst), &messages[0], messages[0].UnixMilli
	dst = append(dst, make([]byte, headerBytes)...)
	var body []byte
	for i := range messages {
		m := &messages[i]
		body = binary.AppendVarint(binary.AppendVarint(append(body[:0], 0), m.UnixMilli-first.UnixMilli), m.Offset-first.Offset)
		body = binary.AppendVarint(appendNullable(appendNullable(body, m.Key), m.Value), int64(len(m.Headers)))
		for _, h := range m.Headers {
			body = appendNullable(append(binary.AppendVarint(body, int64(len(h.Key))), h.Key...), h.Value)
		}
		dst, latest = appendNullable(dst, body), max(latest, m.UnixMilli)
	}
	b := Batch(dst[from:])
	b.place(first.Offset, leaderEpoch)
	b[16], b[22] = 2, attributes
	order.PutUint32(b[23:], uint32(messages[len(messages)-1].Offset-first.Offset))
	order.PutUint64(b[27:], uint64(first.UnixMilli))
	order.PutUint64(b[35:], uint64(latest))
	order.PutUint64(b[43:], uint64(p.ID))
	order.PutUint16(b[51:], uint16(p.Epoch))
	order.PutUint32(b[53:], math.MaxUint32) // no sequence number
	order.PutUint32(b[57:], uint32(len(messages)))
	b.seal()
	return dst
}

func appendNullable(dst, b []byte) []byte {
	if b == nil {
		return binary.AppendVarint(dst, -1)
	}
	return append(binary.AppendVarint(dst, int64(len(b))), b...)
}

// marker returns the control batch that ends a transaction (KIP-98, "Control Messages").
func marker(p Producer, commit bool, unixMilli int64) Batch {
	key := []byte{0, 0, 0, 0} // version, type
	if commit {
		key[3] = 1
	}
	value := make([]byte, 6) // version, epoch of the coordinator
	return appendBatch(nil, []Message{{UnixMilli: unixMilli, Key: key, Value: value}}, transactionalBit|controlBit, p, -1)
}
