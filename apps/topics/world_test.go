package topics

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io/fs"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
)

const beginning = 1_700_000_000_000 // of the log's time in tests

func kind() apps.Kind {
	return apps.Kind{Name: App, Files: FileFormat(), Open: func(env apps.Env) (apps.App, error) {
		env.Offline = true // the tests do the background work themselves
		return Open(env, "")
	}}
}

// A world is a store whose entries and time a test makes by hand.
type world struct {
	testing.TB
	*Store
	fs       *vfs.MemFS
	millis   int64 // on both clocks
	quota    int64
	params   map[string]string
	segments []consensus.Segment
	fatal    atomic.Pointer[error]
	limited  bool // Command.Restricted
	policy   *access.Policy
	client   string
	rules    uint32

	bucket    sync.Map // the bytes of evicted files, by name
	refusedBy string   // of the last command
}

func newWorld(t testing.TB) *world {
	w := &world{TB: t, fs: vfs.NewCrashableMem(), quota: defaultQuota, rules: Rules, segments: []consensus.Segment{{Epoch: 1}}}
	require.NoError(t, w.open())
	t.Cleanup(func() {
		if w.Store != nil {
			w.Close()
		}
	})
	return w
}

func (w *world) open() (err error) {
	files, err := filestore.Open("files/topics", filestore.Options{
		Format: *FileFormat(), FS: w.fs, CacheBytes: 1 << 30, Keep: func(f filestore.File) bool { return f.Tier == filestore.Local },
		Fetch: func(_ context.Context, f filestore.File) ([]byte, error) {
			if data, found := w.bucket.Load(f.Name); found {
				return data.([]byte), nil
			}
			return nil, fs.ErrNotExist
		},
	})
	require.NoError(w, err)
	w.Cleanup(func() { files.Close() })
	w.Store, err = Open(apps.Env{
		FS: w.fs, Files: files, Dir: "apps/topics", Offline: true, Logger: slog.New(slog.DiscardHandler),
		Params: func(consensus.Epoch) map[string]string { return w.params }, Segments: func() []consensus.Segment { return w.segments },
		Fatal: func(err error) { w.fatal.Store(&err) },
	}, "")
	return err
}

func (w *world) restart() {
	w.Helper()
	digest, size := w.digest(), w.Size()
	require.NoError(w, w.Close())
	require.NoError(w, w.open())
	require.Equal(w, digest, w.digest())
	require.Equal(w, size, w.Size())
}

func (w *world) digest() consensus.Digest {
	d, err := w.StateHash()
	require.NoError(w, err)
	return d
}

// play applies an entry with commands.
func (w *world) play(commands ...[]byte) []any {
	w.Helper()
	b := apps.Batch{Rules: w.rules, Entries: []consensus.Entry{{LSN: w.Applied() + 1, Epoch: w.segments[len(w.segments)-1].Epoch, UnixMilli: uint64(beginning + w.millis)}}}
	require.NoError(w, b.Clock.UnmarshalBinary(append(binary.BigEndian.AppendUint64(nil, uint64(w.millis)), make([]byte, 8)...)))
	for _, c := range commands {
		b.Commands = append(b.Commands, apps.Command{Entry: &b.Entries[0], Payload: c, Restricted: w.limited, Policy: w.policy, Client: w.client})
	}
	b.SetMeters(w.quota)
	results, err := w.Apply(w.Context(), b)
	require.NoError(w, err)
	for _, c := range b.Commands {
		w.refusedBy = c.Meter.RefusedBy()
	}
	return results
}

func command(ops ...Op) []byte {
	c, _ := encodeCommand("", ops)
	return c
}

func (w *world) try(op Op) Result { w.Helper(); return w.play(command(op))[0].([]Result)[0] }

func (w *world) do(op Op) Result {
	w.Helper()
	r := w.try(op)
	require.NoError(w, r.Err, "%v", op)
	return r
}

func (w *world) refuses(op Op, want error) {
	w.Helper()
	require.ErrorIs(w, w.try(op).Err, want, "%v", op)
}

// pass lets time pass, and applies a tick.
func (w *world) pass(d time.Duration) {
	w.millis += d.Milliseconds()
	w.play()
}

func creation(name string, partitions int32, options ...string) *CreateTopic {
	op := &CreateTopic{Name: name, Nonce: name, Partitions: partitions}
	for i := 0; i < len(options); i += 2 {
		op.Config = append(op.Config, Change{Name: options[i], Value: options[i+1]})
	}
	return op
}

// at names a partition of the topic that creation makes.
func at(name string, index int32) PartitionID { return PartitionID{newTopicID("topic " + name), index} }

func (w *world) partition(id PartitionID) Partition {
	return Partition{w.mu.byID[id.Topic].Topic, id.Index, w.NewRequest(nil, nil)}
}

func (w *world) bounds(id PartitionID) Bounds {
	b, err := w.partition(id).Bounds(w.Context())
	require.NoError(w, err)
	return b
}

// messages returns what a consumer with read_committed reads, in pages of some bytes.
func messagesOf(t testing.TB, p Partition, pageBytes int) (all []Message) {
	t.Helper()
	b, err := p.Bounds(t.Context())
	require.NoError(t, err)
	for from := b.Start; from < b.Stable; {
		page, next, _, err := p.Messages(t.Context(), from, pageBytes)
		require.NoError(t, err)
		require.Greater(t, next, from, "the consumer is stuck")
		all, from = append(all, page...), next
	}
	return all
}

func (w *world) values(id PartitionID) (all []string) {
	for _, m := range messagesOf(w, w.partition(id), 1000) {
		all = append(all, string(m.Value))
	}
	return all
}

func (w *world) fileCount() int {
	require.NoError(w, w.checkpoint())
	names, err := w.fs.List(w.env.Dir + ".files")
	require.NoError(w, err)
	return len(names) + len(w.Files().Closed)
}

func (w *world) checkpoint() error {
	s, err := w.Capture(w.Context())
	if err == nil {
		s.(filestore.Lister).Files() // waits for the closed files
		s.Release()
	}
	return err
}

func (w *world) snapshot() []byte {
	var b bytes.Buffer
	apptest.WriteSnapshot(w, w.Store, &b)
	return b.Bytes()
}

func plainBatch(values ...string) Batch {
	var messages []Message
	for _, v := range values {
		messages = append(messages, Message{Key: []byte("k"), Value: []byte(v), UnixMilli: beginning})
	}
	return NewBatch(messages)
}

// from returns a copy of a batch with a producer.
func (b Batch) from(p Producer, sequence int32, transactional bool) Batch {
	b = bytes.Clone(b)
	order.PutUint64(b[43:], uint64(p.ID))
	order.PutUint16(b[51:], uint16(p.Epoch))
	if order.PutUint32(b[53:], uint32(sequence)); transactional {
		b[22] |= transactionalBit
	}
	return b.seal()
}

// packed returns a compressed copy of a batch.
func (b Batch) packed(compression byte) Batch {
	out, err := compress(bytes.Clone(b[:headerBytes]), compression, b[headerBytes:], false)
	if err != nil {
		panic(err)
	}
	out[22] |= compression
	return Batch(out).seal()
}

// A writer is a transactional producer of the protocol of KIP-890.
type writer struct {
	name string
	Producer
	sequences map[PartitionID]int32
}

func (wr *writer) init(timeout time.Duration) *InitProducer {
	return &InitProducer{Transaction: wr.name, TimeoutMillis: int32(timeout.Milliseconds()), Current: noProducer}
}

func (wr *writer) renew(r Result) {
	wr.Producer, wr.sequences = r.Producer, make(map[PartitionID]int32)
}

func (w *world) writer(name string) *writer {
	wr := &writer{name: name}
	wr.renew(w.do(wr.init(time.Minute)))
	return wr
}

func (wr *writer) produce(id PartitionID, b Batch) *Produce {
	wr.sequences[id] += b.count()
	return &Produce{Partition: id, Batch: b.from(wr.Producer, wr.sequences[id]-b.count(), true), Transaction: wr.name, Adds: true}
}

func (wr *writer) end(commit bool) *EndTransaction {
	return &EndTransaction{Transaction: wr.name, Producer: wr.Producer, Commit: commit, Bumps: true}
}

func joining(group, id, newID string, protocols ...string) *Join {
	op := &Join{Group: group, ProtocolType: "consumer", NewID: newID, Member: Member{ID: id, SessionMillis: 10_000, RebalanceMillis: 30_000}}
	if protocols == nil {
		protocols = []string{"range"}
	}
	for _, name := range protocols {
		op.Member.Protocols = append(op.Member.Protocols, Protocol{name, []byte("topics")})
	}
	return op
}

// group describes a group as "STATE GENERATION PROTOCOL [MEMBERS]", with a star after the leader.
func (w *world) group(name string) string {
	g := w.mu.groups[name]
	if g == nil {
		return "none"
	}
	var ids []string
	for _, m := range g.Members {
		if ids = append(ids, m.ID); m.ID == g.Leader {
			ids[len(ids)-1] += "*"
		}
	}
	return fmt.Sprint(g.State, " ", g.Generation, " ", g.Protocol, " ", ids)
}

func offsetOf(name string, partition int32, next int64) Offset {
	return Offset{Position: Position{name, partition}, TopicID: at(name, 0).Topic, Next: next}
}
