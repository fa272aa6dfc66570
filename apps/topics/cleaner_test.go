package topics

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pierrec/lz4/v4"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// A stream writes random messages to a partition through a log, and keeps the committed ones.
type stream struct {
	*testing.T
	*rand.Rand
	Partition
	log     *apptest.Log
	now     atomic.Int64
	writers []*writer
	open    map[*writer][]Message
	want    map[int64]Message
}

func newStream(t *testing.T, seed uint64, options ...string) *stream {
	s := &stream{T: t, Rand: rand.New(rand.NewPCG(seed, 0)), log: apptest.NewLog(consensus.NetworkID{1}), open: map[*writer][]Message{}, want: map[int64]Message{}}
	s.now.Store(beginning)
	s.log.Now = func() uint64 { return uint64(s.now.Load()) }
	w := newWorld(t)
	applier, stop := apptest.Start(t, s.log, App, w.Store, false)
	t.Cleanup(stop)
	s.request = w.NewRequest(applier, nil)
	s.Topic = s.do(creation("a", 1, options...)).Topic
	for i := range 3 {
		wr := &writer{name: fmt.Sprint(i)}
		wr.renew(s.do(wr.init(15 * time.Minute)))
		s.writers = append(s.writers, wr)
	}
	return s
}

func (s *stream) do(op Op) Result {
	r := s.request.Do(s.Context(), op)[0]
	require.NoError(s, r.Err)
	return r
}

func (s *stream) end(wr *writer, commit bool) {
	if len(s.open[wr]) == 0 {
		return
	}
	for _, m := range s.open[wr] {
		if commit {
			s.want[m.Offset] = m
		}
	}
	delete(s.open, wr)
	wr.renew(s.do(wr.end(commit)))
}

func (s *stream) step(valueBytes int) {
	s.now.Add(s.Int64N(100))
	wr := s.writers[s.IntN(len(s.writers))]
	if s.IntN(4) == 0 {
		s.end(wr, s.IntN(3) > 0)
		return
	}
	messages := make([]Message, 1+s.IntN(6))
	for i := range messages {
		messages[i] = Message{Key: fmt.Append(nil, s.IntN(30)), UnixMilli: s.now.Load() + s.Int64N(2000)}
		if s.IntN(5) > 0 {
			messages[i].Value = fmt.Append(nil, s.Int(), strings.Repeat("x", s.IntN(valueBytes)))
		}
	}
	op := &Produce{Partition: s.Key(), Batch: NewBatch(messages).packed(byte(s.IntN(5)))}
	if s.IntN(2) == 0 {
		op = wr.produce(s.Key(), op.Batch)
	}
	base := s.do(op).Offset
	for _, m := range messages {
		if m.Offset += base; op.Transaction != "" {
			s.open[wr] = append(s.open[wr], m)
		} else {
			s.want[m.Offset] = m
		}
	}
}

// check compares what a consumer reads with the model, and returns it. Only older messages of a key
// may be missing, or all messages of a key whose last one is a tombstone.
func (s *stream) check() []Message {
	got := messagesOf(s.T, s.Partition, 1+s.IntN(3000))
	b, err := s.Bounds(s.Context())
	require.NoError(s, err)
	have, want := map[string]string{}, map[string]string{}
	note := func(table map[string]string, m Message) {
		if table[string(m.Key)] = string(m.Value); m.Value == nil {
			delete(table, string(m.Key))
		}
	}
	for i, m := range got {
		require.Equal(s, s.want[m.Offset], m)
		require.True(s, i == 0 || got[i-1].Offset < m.Offset)
		note(have, m)
	}
	for offset := range b.Stable {
		if m, committed := s.want[offset]; committed {
			note(want, m)
		}
	}
	require.Equal(s, want, have)
	return got
}

func TestCompaction(t *testing.T) {
	for seed := range testenv.Size[uint64](2, 8, 200) {
		s := newStream(t, seed, "cleanup.policy", "compact", "segment.bytes", fmt.Sprint(200<<(seed%5)), "segment.ms", "5000",
			"delete.retention.ms", "3000", "min.cleanable.dirty.ratio", "0.01")
		for range 400 {
			if s.step(20); s.IntN(20) == 0 {
				require.NoError(t, s.clean(t.Context(), s.now.Load()))
				s.check()
			}
		}
		for _, wr := range s.writers {
			s.end(wr, s.IntN(2) == 0)
		}
		for range 4 {
			require.NoError(t, s.clean(t.Context(), s.now.Add(6000)))
		}
		keys := map[string]bool{}
		for _, m := range s.check() {
			require.False(t, keys[string(m.Key)] || m.Value == nil, "seed %d has left %+v", seed, m)
			keys[string(m.Key)] = true
		}
		require.NoError(t, s.view(func(p *partition) {
			_, due := p.cleanable(never - 1)
			require.False(t, due, "an idle topic needs no entry (invariant 7)")
			require.LessOrEqual(t, len(p.aborts), 1)
			require.LessOrEqual(t, int64(len(p.segments)), 3*p.bytes/s.segmentBytes+3, "small segments are merged")
		}))

		replica := newWorld(t)
		applier, stop := apptest.Start(t, s.log, App, replica.Store, false)
		_, err := applier.Sync(t.Context())
		stop()
		require.NoError(t, err)
		want, _ := s.request.StateHash()
		require.Equal(t, want, replica.digest())
		replica.restart()
	}
}

// TestTombstonesStayForTheirRetention: a consumer that has read the value must get the deletion.
func TestTombstonesStayForTheirRetention(t *testing.T) {
	s := newStream(t, 1, "cleanup.policy", "compact", "segment.ms", "1000", "delete.retention.ms", "60000")
	s.do(&Produce{Partition: s.Key(), Batch: NewBatch([]Message{{Key: []byte("k"), Value: []byte("v")}, {Key: []byte("k")}})})
	for _, want := range []int{1, 1, 0} {
		require.NoError(t, s.clean(t.Context(), s.now.Add(59_000)))
		require.Len(t, messagesOf(t, s.Partition, 100), want)
	}
}

// TestCompactionOfFullSegments: the edits of a segment need several commands, each within its budget.
func TestCompactionOfFullSegments(t *testing.T) {
	testenv.NotShort(t)
	s := newStream(t, 1, "cleanup.policy", "compact", "segment.ms", "1000")
	var ops []Op
	for i := range 9000 {
		ops = append(ops, &Produce{Partition: s.Key(), Batch: NewBatch([]Message{{Key: []byte("same"), Value: []byte{}}, {Key: fmt.Append(nil, i), Value: make([]byte, 1000)}})})
	}
	require.False(t, slices.ContainsFunc(s.request.Do(t.Context(), ops...), func(r Result) bool { return r.Err != nil }))
	require.NoError(t, s.clean(t.Context(), s.now.Add(2000)))
	require.Len(t, messagesOf(t, s.Partition, 1<<20), 9001)
}

// TestReads compares reads from any offset and searches by time with a scan, across the boundaries of the
// index and the ends of segments.
func TestReads(t *testing.T) {
	testenv.NotShort(t)
	s := newStream(t, 2, "segment.bytes", "100000")
	for range 500 {
		s.step(1 + 3000*s.IntN(2))
	}
	committed := s.check()
	s.do(&DeleteRecords{s.Key(), 7})
	bounds, err := s.Bounds(t.Context())
	require.NoError(t, err)
	var all []Message
	for from := bounds.Start; from < bounds.End; {
		slice, err := s.Read(t.Context(), Query{From: from, MaxBytes: 1 << 20, AtLeastOne: true})
		require.NoError(t, err)
		for b := range batches(slice.Batches) {
			_, err := b.scan(func(r *record) error { all = append(all, r.message()); return nil })
			require.NoError(t, err)
			from = b.end()
		}
	}
	all = slices.DeleteFunc(all, func(m Message) bool { return m.Offset < bounds.Start })
	require.Len(t, all, int(bounds.End-bounds.Start))

	for range 500 {
		q := Query{From: bounds.Start + s.Int64N(bounds.Stable-bounds.Start), MaxBytes: s.IntN(60_000), AtLeastOne: s.IntN(2) == 0, Committed: true}
		slice, err := s.Read(t.Context(), q)
		require.NoError(t, err)
		if first, rest := cutBatch(slice.Batches); first != nil || q.AtLeastOne {
			require.True(t, first.base() <= q.From && q.From < first.end())
			require.True(t, len(slice.Batches) <= q.MaxBytes || q.AtLeastOne && len(rest) == 0)
		}
		got, next, _ := visible(slice.Batches, indexAborts(slice.Aborted), q.From, 1<<30)
		want := slices.DeleteFunc(slices.Clone(committed), func(m Message) bool { return m.Offset < q.From || m.Offset >= next })
		require.Equal(t, want, append([]Message{}, got...))
		require.Equal(t, next < bounds.Stable, slice.More)

		when := beginning + s.Int64N(s.now.Load()-beginning+4000)
		wantOffset, wantTime := int64(-1), int64(-1)
		if i := slices.IndexFunc(all, func(m Message) bool { return m.UnixMilli >= when }); i >= 0 {
			wantOffset, wantTime = all[i].Offset, all[i].UnixMilli
		}
		offset, found, err := s.Search(t.Context(), when)
		require.NoError(t, err)
		require.Equal(t, []int64{wantOffset, wantTime}, []int64{offset, found})
	}
}

// TestCodecStays: a compacted batch has its producer's codec, even if that producer has compressed better. A batch
// that does not fit its segment stays whole, and its pass does not finish.
func TestCodecStays(t *testing.T) {
	value := make([]byte, 100_000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	var messages []Message
	for i := range 5 {
		messages = append(messages, Message{Key: []byte{byte(i)}, Value: value, UnixMilli: int64(10 - i)})
	}
	newPass := func() *pass {
		return &pass{before: new(frozen), newest: map[keyHash]int64{hashKey([]byte{0}): 9}, finish: finishCleaning{Cleaned: 10}}
	}
	for codec := range byte(zstandard + 1) {
		kept, err := newPass().filter(NewBatch(messages).packed(codec))
		require.NoError(t, err)
		require.Equal(t, []int64{int64(codec), 4, 9}, []int64{int64(kept.compression()), int64(kept.count()), kept.maxTime()})
	}

	messages[1].Value = slices.Repeat(value[:60_000], 50) // one block of lz4 finds the repetitions, but small ones do not
	plain := NewBatch(messages)
	tight := bytes.NewBuffer(slices.Clone(plain[:headerBytes]))
	frame := lz4.NewWriter(tight)
	require.NoError(t, frame.Apply(lz4.CompressionLevelOption(lz4.Level1)))
	_, err := frame.Write(plain[headerBytes:])
	require.NoError(t, errors.Join(err, frame.Close()))
	b, c, op := Batch(tight.Bytes()), newPass(), new(rewrite)
	b[22] |= lz4Frame
	kept, err := c.filter(b.seal())
	require.NoError(t, err)
	require.LessOrEqual(t, len(kept), len(b))
	_, _, err = c.plan(op, append(b, make([]byte, maxRewriteBytes)...), 0)
	require.NoError(t, err)
	require.Empty(t, op.Edits)
	require.ErrorContains(t, c.stuck, "would grow")
}
