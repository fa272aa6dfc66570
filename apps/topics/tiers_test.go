package topics

import (
	"bytes"
	"context"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"

	"ledgerd/apps"
	"ledgerd/apps/kit/access/accesstest"
	"ledgerd/apps/kit/diskstate"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// remoteCreation makes a remote topic with a segment for each batch.
func remoteCreation(name string, options ...string) *CreateTopic {
	return creation(name, 1, append(options, "remote.storage.enable", "true", "retention.ms", "-1", "segment.bytes", "14")...)
}

func configuring(name string, options ...string) *Configure {
	return &Configure{Topic: at(name, 0).Topic, Changes: creation(name, 1, options...).Config}
}

func (w *world) produce(id PartitionID, values ...string) {
	for _, v := range values {
		w.do(&Produce{Partition: id, Batch: plainBatch(v)})
	}
}

func (w *world) listed() filestore.List {
	require.NoError(w, w.checkpoint())
	return w.Files()
}

// evict moves the files of a tier to the bucket, and returns their number.
func (w *world) evict(tier filestore.Tier) (n int) {
	for _, f := range w.listed().Closed {
		if f.Tier == tier {
			data, err := w.env.Files.Load(w.Context(), f)
			require.NoError(w, err)
			w.bucket.Store(f.Name, data)
			require.NoError(w, w.env.Files.Remove(f.Name))
			n++
		}
	}
	return n
}

func TestUpgradeClosesOldSegments(t *testing.T) {
	w, id := newWorld(t), at("a", 0)
	w.rules = OldestRules
	w.do(creation("a", 1, "segment.bytes", "14"))
	w.produce(id, "first", "second")
	require.Zero(t, w.listed())
	old := w.snapshot()
	require.Contains(t, string(old), "first")

	w = newWorld(t)
	require.NoError(t, w.Restore(t.Context(), bytes.NewReader(old)))
	w.play()
	require.Len(t, w.listed().Closed, 2)
	require.NotContains(t, string(w.snapshot()), "first")
	w.produce(id, "third")
	w.restart()
	require.Equal(t, []string{"first", "second", "third"}, w.values(id))
}

// TestOpenSegmentsStaySmall: neither many busy partitions nor idle ones fill the snapshots.
func TestOpenSegmentsStaySmall(t *testing.T) {
	w, batch := newWorld(t), plainBatch(strings.Repeat("x", 1_000_000))
	fit := maxUnclosedBytes / len(batch)
	w.do(creation("a", int32(fit+3)))
	w.produce(at("a", 0), strings.Repeat("x", sizeableBytes/10))
	for i := range int32(fit + 2) {
		w.do(&Produce{Partition: at("a", 1+i), Batch: batch})
	}
	require.Len(t, w.listed().Closed, 2)
	w.restart()
	require.EqualValues(t, fit*len(batch), w.mu.unclosed)
	w.pass(time.Hour)
	require.Len(t, w.listed().Open, 1)
	w.pass(9 * time.Hour)
	require.Empty(t, w.listed().Open)
}

func TestRemoteOptions(t *testing.T) {
	w := newWorld(t)
	for _, bad := range []string{
		"cleanup.policy compact,delete", "local.retention.ms -1", "retention.ms 5 local.retention.ms 6", "retention.bytes 5 local.retention.bytes 6",
		"remote.log.copy.disable true local.retention.bytes 6", "local.retention.ms 5 remote.copy.lag.ms 6",
	} {
		op := creation("a", 1, strings.Fields(bad)...)
		op.ValidateOnly = true
		w.do(op)
		w.refuses(creation("a", 1, strings.Fields(bad+" remote.storage.enable TRUE")...), kerr.InvalidConfig)
	}
	w.do(creation("a", 1, "remote.storage.enable", "true"))
	require.EqualValues(t, 16<<20, w.mu.topics["a"].segmentBytes)
	w.do(configuring("a", "remote.storage.enable", "false"))
	w.restart()
	w.refuses(configuring("a", "cleanup.policy", "compact"), kerr.InvalidConfig)
}

func TestLocalRetention(t *testing.T) {
	w, id, all := newWorld(t), at("a", 0), strings.Fields("0 1 2 3 4 5")
	w.do(remoteCreation("a"))
	w.produce(id, all[:2]...)
	w.millis = time.Now().UnixMilli() - beginning
	w.produce(id, all[2:]...)
	require.Zero(t, w.evict(filestore.Evictable), "by default, the local retention is the whole")
	w.do(configuring("a", "local.retention.ms", week))
	require.Equal(t, 2, w.evict(filestore.Evictable))
	w.do(configuring("a", "local.retention.bytes", fmt.Sprint(2*len(plainBatch("0")))))
	require.Equal(t, 4, w.evict(filestore.Evictable))
	w.do(configuring("a", "local.retention.bytes", "-2", "local.retention.ms", "-2", "remote.log.copy.disable", "true"))
	w.restart()
	require.Equal(t, 4, w.evict(filestore.Evictable), "no file has to return to the disk")
	require.Equal(t, all, w.values(id))
	localStart, closedEnd := w.partition(id).Tiers()
	require.Equal(t, []int64{4, 5}, []int64{localStart, closedEnd})

	w.do(configuring("a", "remote.storage.enable", "false", "remote.log.delete.on.disable", "true"))
	require.Equal(t, all[4:], w.values(id))
	require.Zero(t, w.mu.used[remotePool])
}

func TestRemoteQuota(t *testing.T) {
	w, id := newWorld(t), at("shared.t", 0)
	w.quota = 1 << 20
	w.reconfigure(map[string]string{"remote_quota": "16500KiB"})
	w.do(remoteCreation("shared.t", "local.retention.bytes", "0"))
	fill := func(organisation string) (n int) {
		w.policy = accesstest.Policy(t, App, organisation, DefaultPolicy, "a", "b")
		for n < 20 && w.try(&Produce{Partition: id, Batch: plainBatch(strings.Repeat("x", 100_000))}).Err == nil {
			n++
		}
		require.Equal(t, "remote_quota", w.refusedBy)
		w.policy = nil
		w.restart()
		return n
	}
	require.Equal(t, 12, fill("b"), "a quarter is reserved")
	require.Equal(t, 4, fill("a"))
	wr := w.writer("w")
	w.do(&AddToTransaction{wr.name, wr.Producer, []PartitionID{id}, nil})
	wr.renew(w.do(wr.end(true)))
	w.refuses(&AddToTransaction{wr.name, wr.Producer, []PartitionID{id}, nil}, kerr.PolicyViolation)
	require.Equal(t, 16, w.evict(filestore.Evictable))

	w.refuses(configuring("shared.t", "remote.storage.enable", "false"), kerr.PolicyViolation)
	w.do(&DeleteRecords{id, 10})
	for _, remote := range []bool{false, true} {
		w.do(configuring("shared.t", "remote.storage.enable", fmt.Sprint(remote)))
		require.Equal(t, remote, w.evict(filestore.Evictable) > 0)
		require.Zero(t, w.mu.used[poolOf(!remote)]+w.mu.shares[poolOf(!remote)].Of("a/"))
		used, held := w.mu.used, w.mu.shares[poolOf(remote)].Of("a/")
		w.restart()
		require.Equal(t, used, w.mu.used)
		require.Equal(t, held, w.mu.shares[poolOf(remote)].Of("a/"))
	}
}

// A laggingLog calls a function when the node catches up.
type laggingLog struct {
	apps.Log
	catchUp func()
}

func (l laggingLog) Sync(context.Context) (consensus.LSN, error) {
	l.catchUp()
	return 0, nil
}

// TestTableReadsOnlyItsRange: the other offsets are in files that are lost.
func TestTableReadsOnlyItsRange(t *testing.T) {
	w, id := newWorld(t), at("a", 0)
	w.do(remoteCreation("a", "local.retention.bytes", "0"))
	w.produce(id, strings.Fields("0 1 2 3 4 5")...)
	w.evict(filestore.Evictable)
	files := w.listed().Closed
	for _, lost := range []int{0, 1, 3} {
		w.bucket.Delete(files[lost].Name)
	}
	reader, err := w.ReadTables(t.Context())
	require.NoError(t, err)
	defer reader.Release()
	offsets := func(partition int64, from, to any) (found []any) {
		in := apps.KeyRange{Next: &apps.KeyRange{From: partition, To: partition, Next: &apps.KeyRange{From: from, To: to}}}
		for row, err := range reader.Rows(t.Context(), "messages", in) {
			require.NoError(t, err)
			found = append(found, row[2])
		}
		return found
	}
	require.Equal(t, []any{int64(2)}, offsets(0, int64(2), int64(2)))
	require.Equal(t, []any{int64(4), int64(5)}, offsets(0, int64(4), nil))
	require.Empty(t, offsets(1, nil, nil))
}

func TestEvictedReads(t *testing.T) {
	w, id := newWorld(t), at("a", 0)
	w.do(remoteCreation("a", "local.retention.bytes", "0"))
	w.produce(id, strings.Fields("0 1 2 3 4 5")...)
	w.evict(filestore.Evictable)
	p, files := w.partition(id), w.listed().Closed
	_, err := p.Read(t.Context(), Query{From: 1, MaxBytes: 1000})
	require.NoError(t, err)
	testenv.Eventually(t, "the next two are fetched ahead", func() bool { return w.env.Files.Has(files[2].Name) && w.env.Files.Has(files[3].Name) })
	require.NoError(t, w.env.Files.Close()) // no further file arrives
	for i, f := range files {
		require.Equal(t, 1 <= i && i <= 3, w.env.Files.Has(f.Name), i)
	}

	p.request = w.NewRequest(laggingLog{catchUp: func() {}}, nil)
	_, _, _, err = p.Messages(t.Context(), 0, 1000)
	require.ErrorIs(t, err, filestore.ErrUnavailable)
	_, _, err = p.Search(t.Context(), 0)
	require.ErrorIs(t, err, filestore.ErrUnavailable)
	reader, err := w.ReadTables(t.Context())
	require.NoError(t, err)
	for _, err = range reader.Rows(t.Context(), "messages", apps.KeyRange{}) {
		require.Error(t, err, "the scan skips a message")
	}
	require.ErrorIs(t, err, filestore.ErrUnavailable)
	reader.Release()
	require.Nil(t, w.fatal.Load())

	p.request = w.NewRequest(laggingLog{catchUp: func() { w.do(&DeleteRecords{id, 1}) }}, nil)
	_, err = p.Read(t.Context(), Query{MaxBytes: 1000})
	require.ErrorIs(t, err, kerr.OffsetOutOfRange, "the others have deleted the file")
}

// TestDamagedClosedSegment: a reader notices each changed byte, with and without an index, and gets the true ones.
func TestDamagedClosedSegment(t *testing.T) {
	w, id := newWorld(t), at("a", 0)
	w.do(creation("a", 1, "segment.bytes", "14"))
	w.produce(id, "0", "1")
	w.evict(filestore.Local)
	read := func() []byte {
		s, err := w.partition(id).Read(t.Context(), Query{MaxBytes: 1000})
		require.NoError(t, err)
		return s.Batches
	}
	want, path := read(), "files/topics/"+w.listed().Closed[0].String()
	for i := range 2 * len(want) {
		f, err := w.fs.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
		require.NoError(t, err)
		_, err = f.WriteAt([]byte{want[i/2] ^ 1}, int64(i/2))
		require.NoError(t, err)
		if require.NoError(t, f.Close()); i%2 == 0 {
			w.files.indexes = new(indexes)
		}
		require.Equal(t, want, read(), "byte %d", i/2)
	}
	require.Nil(t, w.fatal.Load())
}

// TestCompactionAfterJoin: Apply waits for a missing file while clients read, and fails if it never comes.
func TestCompactionAfterJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, id := newWorld(t), at("a", 0)
		w.do(creation("a", 1, "cleanup.policy", "compact", "segment.bytes", "14"))
		w.produce(id, "0", "1", "2")
		w.evict(filestore.Local)
		first, second := w.listed().Closed[0].Name, w.listed().Closed[1].Name
		data, _ := w.bucket.Load(first)
		w.bucket.Clear()
		time.AfterFunc(20*time.Second, func() {
			if w.mu.TryRLock() {
				defer w.mu.RUnlock()
				w.bucket.Store(first, data)
			}
		})
		w.do(&rewrite{id, 0, []int64{first.ID}, []edit{{0, 1, nil}}})

		b := apps.Batch{Rules: Rules, Entries: []consensus.Entry{{LSN: w.Applied() + 1}}, Commands: []apps.Command{{Payload: command(&rewrite{id, 1, []int64{second.ID}, nil})}}}
		_, err := w.Apply(t.Context(), b)
		require.ErrorIs(t, err, filestore.ErrUnavailable)
		require.NotErrorIs(t, err, consensus.ErrCorrupt, "the node would repair from a snapshot that needs the file too")
	})
}

func TestIndexesAreBounded(t *testing.T) {
	var all indexes
	full := func() extent {
		return extent{file: new(diskstate.File), content: content{size: diskstate.MaxFileBytes}}
	}
	busy := full()
	kept := all.of(busy)
	for range 5000 {
		all.of(full())
		require.Same(t, kept, all.of(busy))
	}
	require.Less(t, len(all.young)+len(all.old), 1000)
}

// TestManySegments: at these costs, the 65,536 segments of a TiB take 10 MiB of a snapshot, and 128 MiB of heap.
func TestManySegments(t *testing.T) {
	const segments = 2048
	w := manySegments(t, segments)
	require.LessOrEqual(t, len(w.snapshot()), 160*segments)
	heap := w.reopen() - manySegments(t, 1).reopen() // without cgo, pebble's first buffers are on the heap
	if !testenv.Race {                               // in a random half of those runs all its buffers are
		require.LessOrEqual(t, heap, 2048*segments, "bytes of heap")
	}
	require.Len(t, w.Files().Closed, segments)
}

// BenchmarkManySegments reports the start of a node with a TiB in its bucket.
func BenchmarkManySegments(b *testing.B) {
	w, heap := manySegments(b, 65_536), 0
	for b.Loop() {
		heap = w.reopen()
	}
	w.Files()
	begun := time.Now()
	w.Files()
	b.ReportMetric(time.Since(begun).Seconds()*1000, "ms/list")
	b.ReportMetric(float64(heap)/(1<<20), "MiB-heap")
}

// manySegments returns a node that has joined a network with closed segments.
func manySegments(t testing.TB, segments int) *world {
	source, w, ops := newWorld(t), newWorld(t), make([]Op, segments+1)
	require.NoError(t, source.Close())
	source.fs = vfs.NewMem() // whose syncs copy nothing
	require.NoError(t, source.open())
	source.reconfigure(map[string]string{"remote_quota": "1024GiB"})
	source.do(remoteCreation("a", "local.retention.bytes", "0"))
	for i := range ops {
		ops[i] = &Produce{Partition: at("a", 0), Batch: plainBatch("x")}
	}
	source.send(ops...)
	require.NoError(t, w.Restore(t.Context(), bytes.NewReader(source.snapshot())))
	return w
}

// reopen returns the bytes of heap that the opened store takes.
func (w *world) reopen() int {
	heap := func() int {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}
	require.NoError(w, w.Close())
	defer runtime.KeepAlive(w.Store)
	before := heap()
	require.NoError(w, w.open())
	return heap() - before
}
