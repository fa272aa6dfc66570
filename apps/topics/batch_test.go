package topics

import (
	"bytes"
	"testing"

	"github.com/klauspost/compress/snappy/xerial"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// TestBatchesAsFranzGoReadsThem covers the batches that we write: markers, rewrites and HTTP's.
func TestBatchesAsFranzGoReadsThem(t *testing.T) {
	want := []Message{{0, 5, nil, []byte{}, nil}, {1, 3, []byte("k"), nil, []Header{{"h", nil}, {"h", []byte("v")}}}}
	for compression := range byte(zstandard + 1) {
		b := NewBatch(want).packed(compression)
		got, _, _ := visible(b, nil, 0, 1<<20)
		require.Equal(t, want, got)
		fetched, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{}, &kmsg.FetchResponseTopicPartition{RecordBatches: b}, kgo.DefaultDecompressor(), nil)
		require.NoError(t, fetched.Err)
		require.Len(t, fetched.Records, 2)
		require.Equal(t, []kgo.RecordHeader{{Key: "h"}, {Key: "h", Value: []byte("v")}}, fetched.Records[1].Headers)
		require.EqualValues(t, 3, fetched.Records[1].Timestamp.UnixMilli())
	}
}

func TestInspect(t *testing.T) {
	change := func(b Batch, at int, with ...byte) Batch { copy(b[at:], with); return b.seal() }
	lying := func(count byte) Batch { return change(change(plainBatch("a", "b"), 60, count), 26, count-1) }
	bomb := NewBatch([]Message{{Value: make([]byte, maxPlainBytes)}})
	framed := Batch(xerial.Encode(bytes.Clone(bomb[:headerBytes]), nil)[:0])
	framed = change(append(append(framed, bomb[:headerBytes]...), xerial.Encode(nil, bomb[headerBytes:])...), 22, snappy)
	flipped := plainBatch("a")
	flipped[len(flipped)-2] ^= 1
	cut := plainBatch("abcdefgh").packed(gzipped)
	for name, c := range map[string]struct {
		Batch
		want error
	}{
		"empty":              {nil, kerr.CorruptMessage},
		"short":              {plainBatch("a")[:65], kerr.CorruptMessage},
		"wrong CRC":          {flipped, kerr.CorruptMessage},
		"two batches":        {append(plainBatch("a"), plainBatch("b")...), kerr.InvalidRecord},
		"format 1":           {change(plainBatch("a"), 16, 1), kerr.InvalidRecord},
		"format 3":           {change(plainBatch("a"), 16, 3), kerr.CorruptMessage},
		"counts more":        {lying(3), kerr.InvalidRecord},
		"counts fewer":       {lying(1), kerr.InvalidRecord},
		"packed counts more": {lying(3).packed(zstandard), kerr.InvalidRecord},
		"last offset":        {change(plainBatch("a"), 26, 9), kerr.InvalidRecord},
		"offset of a record": {change(plainBatch("a", "b"), headerBytes+3, 2), kerr.InvalidRecord},
		"marker":             {marker(Producer{}, true, 0), kerr.InvalidRecord},
		"no sequence":        {plainBatch("a").from(Producer{}, -1, false), kerr.InvalidRecord},
		"not compressed":     {change(plainBatch("a"), 22, lz4Frame), kerr.InvalidRecord},
		"compression 5":      {change(plainBatch("a"), 22, 5), kerr.CorruptMessage},
		"cut-off gzip":       {cut[:len(cut)-4].seal(), kerr.InvalidRecord},
		"many headers":       {NewBatch([]Message{{Key: []byte{}, Headers: make([]Header, maxHeaders+1)}}), kerr.InvalidRecord},
		"no key":             {NewBatch([]Message{{}}), kerr.InvalidRecord},
		"gzip bomb":          {bomb.packed(gzipped), kerr.MessageTooLarge},
		"snappy bomb":        {bomb.packed(snappy), kerr.MessageTooLarge},
		"xerial bomb":        {framed, kerr.MessageTooLarge},
		"lz4 bomb":           {bomb.packed(lz4Frame), kerr.MessageTooLarge},
		"zstd bomb":          {bomb.packed(zstandard), kerr.MessageTooLarge},
	} {
		_, err := c.Inspect(new(Config{"cleanup.policy": "compact"}.policy()), beginning)
		require.ErrorIs(t, err, c.want, name)
	}

	b := change(plainBatch("a"), 35, 255, 255, 255, 255, 255, 255, 255, 255) // as sarama sends it
	_, err := b.Inspect(new(Config{"cleanup.policy": "compact"}.policy()), beginning)
	require.NoError(t, err)
	require.Equal(t, plainBatch("a"), b)
}

// FuzzInspect: a batch that passes has exactly the records that it counts.
func FuzzInspect(f *testing.F) {
	for compression := range byte(zstandard + 1) {
		f.Add([]byte(NewBatch([]Message{{Value: []byte("v")}, {Headers: []Header{{"h", nil}}}}).packed(compression)))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		b := Batch(bytes.Clone(data))
		if len(b) >= headerBytes {
			b.seal()
		}
		if _, err := b.Inspect(new(Config{}.policy()), beginning); err == nil {
			messages, next, _ := visible(b, nil, 0, 1<<40)
			require.Len(t, messages, int(b.count()))
			require.EqualValues(t, b.count(), next)
		}
	})
}

func TestBombOfHeaders(t *testing.T) {
	crowded := Message{Headers: make([]Header, maxHeaders)}
	_, err := NewBatch([]Message{crowded}).packed(zstandard).Inspect(new(Config{}.policy()), beginning)
	require.NoError(t, err)
	_, err = NewBatch([]Message{crowded, crowded, crowded}).packed(zstandard).Inspect(new(Config{}.policy()), beginning)
	require.ErrorIs(t, err, kerr.MessageTooLarge)
}

// TestRecordErrors: a refusal names the records at fault (KIP-467), and a producer cannot claim LogAppendTime.
func TestRecordErrors(t *testing.T) {
	const now, hour = 1e12, 3_600_000
	p, key := Config{"cleanup.policy": "compact", "message.timestamp.before.max.ms": "1000"}.policy(), []byte("k")
	good := []Message{{Key: key, UnixMilli: now - 1000}, {Key: key, UnixMilli: now + hour}, {Key: key, UnixMilli: -1}}
	_, err := NewBatch(append(good, Message{UnixMilli: now}, Message{Key: key, UnixMilli: now - 1001}, Message{Key: key, UnixMilli: now + hour + 1})).Inspect(&p, now)
	require.Equal(t, RecordErrors{{3, errNoKey}, {4, errTimestamp}, {5, errTimestamp}}, err)
	require.ErrorIs(t, err, kerr.InvalidTimestamp)

	b := NewBatch(good[:2])
	b[22] |= appendTimeBit
	_, err = b.seal().Inspect(&p, now)
	require.NoError(t, err)
	require.Equal(t, NewBatch(good[:2]), b)
}
