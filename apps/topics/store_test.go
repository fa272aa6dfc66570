package topics

import (
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/access/accesstest"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// history returns the i-th command of a history with producers, transactions and a group. Sessions,
// transactions and segments expire on the way.
func history(i int) []byte {
	round := i / 12
	name, group := fmt.Sprint("t", round%3), fmt.Sprint("g", round%2)
	writer := &writer{name: fmt.Sprint("w", round), Producer: Producer{ID: int64(round + 1)}, sequences: make(map[PartitionID]int32)}
	batch := plainBatch(fmt.Sprint(i), strings.Repeat("x", i)).packed(byte(i % 5))
	return command([]Op{
		creation(name, 2, "segment.bytes", "500", "retention.ms", "20000", "remote.storage.enable", fmt.Sprint(name == "t1"), "local.retention.bytes", "0"),
		writer.init(2 * time.Second),
		&Produce{Partition: at(name, 0), Batch: batch},
		writer.produce(at(name, 1), batch),
		joining(group, "", fmt.Sprint("m", i)),
		&CommitInTransaction{writer.name, writer.Producer, true, Commit{Caller{Group: group, Generation: -1}, []Offset{offsetOf(name, 0, int64(i))}}},
		[]Op{writer.end(true), writer.end(false), &renew{Group: group}}[round%3],
		&Commit{Caller{Group: "simple", Generation: -1}, []Offset{offsetOf(name, 1, int64(round))}},
		&Produce{Partition: at(name, 1), Batch: batch.from(Producer{ID: 1000}, int32(round/3*2), false)},
		&DeleteRecords{at(name, 0), int64(round / 2)},
		&Configure{Topic: at(name, 0).Topic, Changes: []Change{{Name: "retention.bytes", Value: fmt.Sprint(1000 + i)}}},
		[]Op{&AddPartitions{Topic: at(name, 0).Topic, Count: 3}, &DeleteTopic{at("t2", 0).Topic}}[round%5/4],
	}[i%12])
}

// TestContract runs the suite that every application must pass.
func TestContract(t *testing.T) {
	apptest.Run(t, apptest.Harness{
		App: App, New: apptest.InMemory(kind()), Payload: history, Records: 240, Parts: &apps.PartKind{},
		Part: func(i int) []byte {
			return command(&Produce{Partition: at("t0", 0), Batch: plainBatch(fmt.Sprint(i))}, &Produce{Partition: at(fmt.Sprint("t", i%4), 1), Batch: plainBatch("x")})
		},
		Hostile: func(d apptest.Dice) []byte { return hostile{d, d.App.(*Store).mu.state}.command() },
	})
}

// hostile is a lying member that knows the state.
type hostile struct {
	apptest.Dice
	*state
}

func (h hostile) command() []byte {
	ops := []Op{h.op()}
	if h.Rarely(8) {
		return large(ops[0])
	}
	for n, same := h.Size(maxOps), h.Rarely(2); len(ops) < n && len(command(ops[0])) < 4096; {
		if ops = append(ops, ops[0]); !same {
			ops[len(ops)-1] = h.op()
		}
	}
	return command(ops...)
}

func (h hostile) name() string {
	if h.Rarely(10) {
		return string(h.Text(2 * maxName))
	}
	return fmt.Sprint("n", h.Size(1000))
}

func some[K comparable, V any](h hostile, m map[K]*V, compare func(K, K) int) *V {
	if len(m) == 0 || h.Rarely(20) {
		return new(V)
	}
	return m[apptest.Pick(h.Dice, sortedKeys(m, compare)...)]
}

func several[T any](h hostile, most int, one func() T) (all []T) {
	for range h.Size(most) {
		all = append(all, one())
	}
	return all
}

func (h hostile) op() Op {
	t, g, tx := some(h, h.byID, TopicID.compare), some(h, h.groups, cmp.Compare), some(h, h.transactions, cmp.Compare)
	anywhere := func() PartitionID { return PartitionID{t.ID, int32(h.Size(max(int(t.Partitions)-1, 0)))} }
	id := anywhere()
	p, who := cmp.Or(h.parent(id), new(partition)), Caller{Group: cmp.Or(g.Name, h.name()), Generation: apptest.Pick(h.Dice, g.Generation, -1)}
	if len(g.Members) > 0 {
		who.Member = apptest.Pick(h.Dice, g.Leader, g.Members[h.IntN(len(g.Members))].ID)
	}
	changes := several(h, 3, func() Change {
		if h.Rarely(4) {
			return Change{Name: "remote.storage.enable", Value: fmt.Sprint(h.Rarely(2))}
		}
		return Change{apptest.Pick(h.Dice, options...).Name, apptest.Pick(h.Dice, "compact", "delete", "LogAppendTime", "14", fmt.Sprint(h.Number())), kmsg.IncrementalAlterConfigOp(h.Size(4))}
	})
	offsets := func() Commit {
		metadata := string(h.Text(64))
		return Commit{who, several(h, 4096, func() Offset { return Offset{Position{"t", h.Int32N(1 << 20)}, t.ID, h.Number(), 0, metadata} })}
	}
	switch h.IntN(30) {
	case 24, 25, 26, 27, 28, 29:
		return h.consumerOp(anywhere)
	case 0, 1:
		return &CreateTopic{h.name(), h.name(), int32(h.Size(maxPartitions + 1)), apptest.Pick(h.Dice, nil, changes, []Change{{Name: "cleanup.policy", Value: "compact"}}), false}
	case 2:
		return apptest.Pick[Op](h.Dice, &DeleteTopic{t.ID}, &AddPartitions{t.ID, int32(h.Size(maxPartitions)), false}, &DeleteRecords{id, h.Number()})
	case 3:
		return &Configure{t.ID, changes, h.Rarely(2), false}
	case 4, 5:
		return &InitProducer{apptest.Pick(h.Dice, h.name(), tx.Name, ""), int32(h.Size(60 * 60_000)), apptest.Pick(h.Dice, noProducer, tx.Producer, tx.previous)}
	case 6:
		return &AddToTransaction{tx.Name, tx.Producer, several(h, newSizes.maxPartitionsInOne, anywhere), several(h, maxGroupsInOne, h.name)}
	case 7:
		return &CommitInTransaction{tx.Name, tx.Producer, true, offsets()}
	case 8:
		return &EndTransaction{tx.Name, tx.Producer, h.Rarely(2), h.Rarely(2)}
	case 9, 10, 11:
		op := joining(who.Group, apptest.Pick(h.Dice, "", "", who.Member), h.name())
		op.Invites, op.Member.Instance, op.Member.RebalanceMillis = h.Rarely(4), apptest.Pick(h.Dice, "", h.name()), int32(h.Number())
		op.Member.Protocols = append(op.Member.Protocols, several(h, maxProtocols, func() Protocol { return Protocol{h.name(), h.Text(64 << 10)} })...)
		return op
	case 12:
		return &Assign{who, several(h, 8, func() Assignment { return Assignment{who.Member, h.Text(128 << 10)} })}
	case 13:
		return apptest.Pick[Op](h.Dice, &Leave{who}, &DeleteGroup{who.Group}, &renew{who.Group, several(h, maxMembers, func() heard { return heard{who.Member, int32(h.Number())} })})
	case 14:
		return new(offsets())
	case 15:
		return &DeleteOffsets{who.Group, g.Generation, slices.Concat(sortedKeys(g.offsets, Position.compare))}
	case 16, 17:
		op := &rewrite{Partition: id}
		for _, s := range p.segments[:min(len(p.segments), h.Size(3))] {
			op.Files = append(op.Files, s.file.ID)
		}
		op.Edits = several(h, 100, func() edit {
			return edit{h.Int64N(p.end + 1), apptest.Pick(h.Dice, h.Int64N(p.end+2), h.Number()), apptest.Pick(h.Dice, nil, nil, []byte(plainBatch("x")), h.Text(100))}
		})
		return op
	case 18:
		return &finishCleaning{id, p.cleaning, apptest.Pick(h.Dice, p.stable(), h.Number()), h.Rarely(2), h.Rarely(2)}
	}
	b := plainBatch(string(h.Text(1 << 20)))
	if h.Rarely(4) { // the counts lie
		count := uint32(h.Size(maxPlainBytes))
		order.PutUint32(b[57:], count)
		order.PutUint32(b[23:], count-1)
	}
	producer := apptest.Pick(h.Dice, noProducer, tx.Producer, tx.Producer, Producer{h.Int64(), 0})
	return &Produce{Partition: id, Batch: b.from(producer, int32(h.Size(2)), producer == tx.Producer), Transaction: tx.Name, Adds: true}
}

// FuzzApply: no command stops the application, or leaves a state that cannot be read or restored
// (invariant 2).
func FuzzApply(f *testing.F) {
	for i := range 24 {
		f.Add(history(24+i), history(25+i))
	}
	f.Add(command(&rewrite{at("c", 0), 0, []int64{1}, []edit{{0, 1, nil}}}), command(&finishCleaning{Partition: at("c", 0), Cleaned: 1}))
	f.Fuzz(func(t *testing.T, first, second []byte) {
		w := newWorld(t)
		w.play(command(creation("c", 1, "cleanup.policy", "compact"), &Produce{Partition: at("c", 0), Batch: plainBatch("a")}, &Produce{Partition: at("c", 0), Batch: plainBatch("b")}))
		for i := range 17 {
			w.play(history(i))
		}
		w.play(first, second)
		Describe(first)
		w.pass(15 * time.Second)
		w.play(second)
		for _, topic := range w.mu.topics {
			for _, p := range topic.partitions {
				_, _, _, err := w.partition(p.id).Messages(t.Context(), p.start, 1<<20)
				require.NoError(t, err)
			}
		}
		other := newWorld(t)
		require.NoError(t, other.Restore(t.Context(), bytes.NewReader(w.snapshot())))
		w.pass(30 * 24 * time.Hour)
		other.millis = w.millis
		other.play()
		require.Equal(t, w.digest(), other.digest())
	})
}

// TestPowerFailure: whatever reaches the disk, the state finds its files, and the replay gives the same
// digest (invariant 3).
func TestPowerFailure(t *testing.T) {
	testenv.NotShort(t)
	rng := rand.New(rand.NewPCG(1, 1))
	const entries = 700 // more than two checkpoints
	run := func(w *world, each func()) {
		for w.Applied() < entries {
			w.millis = int64(w.Applied()) * 300
			w.play(history(int(w.Applied())))
			each()
		}
	}
	type crash struct {
		durable consensus.LSN // before the crash
		disk    *vfs.MemFS
	}
	w := newWorld(t)
	var crashes []crash
	run(w, func() {
		if w.Applied()%43 == 0 { // also 258 and 516, while a checkpoint may be running
			durable := w.Durable()
			crashes = append(crashes, crash{durable, w.fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50 * (len(crashes) % 3), RNG: rng})})
		}
	})
	// A checkpoint runs in the background for any time, but it ends before the next one begins.
	require.Positive(t, crashes[len(crashes)-1].durable)
	for _, crash := range crashes {
		other := &world{TB: t, fs: crash.disk, quota: w.quota, segments: w.segments}
		require.NoError(t, other.open())
		require.GreaterOrEqual(t, other.Applied(), crash.durable)
		other.snapshot() // reads and checks all files
		run(other, func() {})
		require.Equal(t, w.digest(), other.digest())
		require.Equal(t, w.snapshot(), other.snapshot())
		require.NoError(t, other.Close())
	}
}

func TestDamagedFiles(t *testing.T) {
	fill := func() (*world, string) {
		w := newWorld(t)
		w.do(creation("a", 1))
		w.do(&Produce{Partition: at("a", 0), Batch: plainBatch("value")})
		return w, fmt.Sprintf("%s.files/%012d", w.env.Dir, w.mu.serial)
	}
	flip := func(w *world, path string) {
		f, err := w.fs.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
		require.NoError(t, err)
		defer f.Close()
		_, err = f.WriteAt([]byte("X"), int64(len(plainBatch("value"))-3))
		require.NoError(t, err)
	}
	for _, indexed := range []bool{false, true} {
		w, path := fill()
		if indexed {
			w.values(at("a", 0))
		}
		flip(w, path)
		_, err := w.partition(at("a", 0)).Read(t.Context(), Query{MaxBytes: 1000})
		require.ErrorIs(t, err, consensus.ErrCorrupt)
		require.ErrorIs(t, *w.fatal.Load(), consensus.ErrCorrupt, "the node must repair the application")
	}
	w, path := fill()
	require.NoError(t, w.Close())
	require.NoError(t, w.fs.Remove(path))
	require.ErrorIs(t, w.open(), consensus.ErrCorrupt)
}

// TestRestoreChecksMessages: a snapshot with another message and a fitting CRC is refused, and the old
// state stays. A true snapshot replaces it, although the numbers of the files are the same.
func TestRestoreChecksMessages(t *testing.T) {
	source, w := newWorld(t), newWorld(t)
	for value, one := range map[string]*world{"pay 1": source, "old": w} {
		one.do(creation("a", 1))
		one.do(&Produce{Partition: at("a", 0), Batch: plainBatch(value)})
	}
	honest, forged := source.snapshot(), source.snapshot()
	copy(forged[16+17:], plainBatch("pay 9")[17:])
	require.ErrorIs(t, w.Restore(t.Context(), bytes.NewReader(forged)), consensus.ErrCorrupt)
	w.restart()
	require.Equal(t, []string{"old"}, w.values(at("a", 0)))
	require.NoError(t, w.Restore(t.Context(), bytes.NewReader(honest)))
	require.Equal(t, []string{"pay 1"}, w.values(at("a", 0)))
	w.restart()
	require.Equal(t, 1, w.fileCount())
}

func TestRetention(t *testing.T) {
	w, id := newWorld(t), at("a", 0)
	size := len(plainBatch("0"))
	w.do(creation("a", 1, "segment.bytes", fmt.Sprint(2*size), "retention.ms", "60000"))
	for i := range 10 {
		w.pass(time.Second)
		w.do(&Produce{Partition: id, Batch: plainBatch(fmt.Sprint(i))})
	}
	reader, err := w.ReadTables(t.Context())
	require.NoError(t, err)

	require.EqualValues(t, 1, w.do(&DeleteRecords{id, 1}).Start)
	require.Equal(t, "1", w.values(id)[0])
	w.refuses(&DeleteRecords{id, 11}, kerr.OffsetOutOfRange)
	w.do(&Configure{Topic: id.Topic, Changes: []Change{{Name: "retention.bytes", Value: fmt.Sprint(5 * size)}}})
	require.Equal(t, Bounds{4, 10, 10}, w.bounds(id), "at least retention.bytes stay")
	w.pass(55 * time.Second)
	require.EqualValues(t, 4, w.bounds(id).Start, "the newest message of the segment counts")
	w.pass(time.Second)
	require.EqualValues(t, 6, w.bounds(id).Start)
	w.restart()
	w.pass(time.Minute)
	require.Equal(t, Bounds{10, 10, 10}, w.bounds(id))
	require.Zero(t, w.fileCount())
	reader.Release()
	_, waits := w.Deadline()
	require.False(t, waits || w.mu.next(retention) != never, "an idle topic needs no entry (invariant 7)")
	require.EqualValues(t, 10, w.do(&Produce{Partition: id, Batch: plainBatch("x")}).Offset)
}

// TestReaderKeepsFiles: a query goes on after the deletion of its topic.
func TestReaderKeepsFiles(t *testing.T) {
	w := newWorld(t)
	w.do(creation("a", 1))
	w.do(&Produce{Partition: at("a", 0), Batch: NewBatch([]Message{{Value: []byte("v"), UnixMilli: beginning, Headers: []Header{{"h", []byte("1")}}}})})
	w.do(&Commit{Caller{Group: "g", Generation: -1}, []Offset{offsetOf("a", 0, 0)}})
	reader, err := w.ReadTables(t.Context())
	require.NoError(t, err)
	w.do(&DeleteTopic{at("a", 0).Topic})
	require.Equal(t, 1, w.fileCount())
	var rows [][]any
	for _, table := range w.Tables() {
		for row, err := range reader.Rows(t.Context(), table.Name, apps.KeyRange{}) {
			require.NoError(t, err)
			rows = append(rows, row)
		}
	}
	require.Equal(t, [][]any{
		{"a", int64(0), int64(0), time.UnixMilli(beginning).UTC(), nil, []byte("v"), `{"h":"1"}`},
		{"g", "a", int64(0), int64(0), int64(1), "Empty", int64(0)},
		{"a", int64(0), int64(0), int64(1), int64(73)},
	}, rows)
	reader.Release()
	require.Zero(t, w.fileCount())
	require.Empty(t, w.Offsets("g", nil), "offsets end with their topic")
}

// TestLimits: a full pool refuses only its own kind, and room returns with time or by deletion.
func TestLimits(t *testing.T) {
	w, id := newWorld(t), at("a", 0)
	w.quota = 1 << 20
	w.do(creation("a", 1))
	w.do(joining("steady", "", "m"))
	fill := func(op func(i int) Op) (n int) {
		for ; ; n++ {
			if err := w.try(op(n)).Err; err != nil {
				require.ErrorIs(t, err, kerr.PolicyViolation)
				require.Positive(t, n)
				return n
			}
		}
	}
	producer := func(i int) Op {
		return &Produce{Partition: id, Batch: plainBatch("").from(Producer{ID: int64(i)}, 0, false)}
	}
	next := fill(producer)
	fill(func(i int) Op { return creation(fmt.Sprint(i), 100) })
	fill(func(i int) Op {
		return &Commit{Caller{Group: fmt.Sprint(i), Generation: -1}, []Offset{offsetOf("a", 0, 0)}}
	})
	fill(func(int) Op { return &Produce{Partition: id, Batch: plainBatch(strings.Repeat("x", 50_000))} })
	require.LessOrEqual(t, w.Size(), 4*w.quota+1000)

	w.do(&Assign{Caller: Caller{Group: "steady", Member: "m", Generation: 1}})
	w.do(&Commit{Caller{Group: "steady", Member: "m", Generation: 1}, []Offset{offsetOf("a", 0, 1)}})
	w.do(&DeleteRecords{id, -1})
	w.refuses(producer(next), kerr.PolicyViolation)
	w.pass(11 * time.Minute)
	w.do(producer(next))
	w.do(&DeleteTopic{at("0", 0).Topic})
	w.do(creation("b", 50))
}

// TestShares: a named client that fills its share locks out nobody else, also after a restart.
func TestShares(t *testing.T) {
	w := newWorld(t)
	w.quota = 1 << 20
	w.do(creation("a", 1))
	try := func(client string, op Op) error {
		c, _ := encodeCommand(client, []Op{op})
		return w.play(c)[0].([]Result)[0].Err
	}
	for _, object := range []func(name string) Op{
		func(name string) Op { return creation(name, 20) },
		func(name string) Op { return joining(name, "", "m") },
		func(name string) Op {
			return &Commit{Caller{Group: "-" + name, Generation: -1}, []Offset{offsetOf("a", 0, 0)}}
		},
		func(name string) Op { return &InitProducer{name, 1000, noProducer} },
	} {
		n := 0
		for try("greedy", object(fmt.Sprint(n))) == nil {
			n++
		}
		w.restart()
		require.ErrorContains(t, try("greedy", object(fmt.Sprint(n))), "the client greedy has too many")
		require.NoError(t, try("modest", object("other")))
	}
	w.pass(30 * 24 * time.Hour)
	w.pass(30 * 24 * time.Hour)
	require.NoError(t, try("greedy", joining("again", "", "m")))
}

// TestProducerIDsAfterRemoval: a producer may outlive the application, so a new state repeats no id.
func TestProducerIDsAfterRemoval(t *testing.T) {
	old, added := newWorld(t), newWorld(t)
	last := int64(0)
	for range 100 {
		last = old.do(&InitProducer{}).Producer.ID
	}
	require.NoError(t, added.Advance(t.Context(), old.Applied()))
	require.Greater(t, added.do(&InitProducer{}).Producer.ID, last)
}

// TestLargestObjectsEnd: the meter can pay for the end of everything that clients can make.
func TestLargestObjectsEnd(t *testing.T) {
	testenv.NotShort(t)
	w := newWorld(t)
	w.do(creation("a", maxPartitions))
	w.do(creation("b", maxPartitions))
	w.do(creation("c", 1))
	do := func(op Op) { require.NoError(t, w.play(large(op))[0].([]Result)[0].Err) }
	for _, commits := range []bool{true, false} {
		wr := w.writer(strings.Repeat("w", maxName))
		add := &AddToTransaction{Transaction: wr.name, Producer: wr.Producer}
		for i := range int32(maxPartitions) {
			add.Partitions = append(add.Partitions, at("a", i), at("b", i))
		}
		for i := range maxGroupsInOne - 1 {
			add.Groups = append(add.Groups, fmt.Sprintf("%01024d", i))
		}
		do(add)
		w.refuses(wr.produce(at("c", 0), plainBatch("")), kerr.PolicyViolation)
		offsets := &CommitInTransaction{wr.name, wr.Producer, true, Commit{Caller: Caller{Group: "g", Generation: -1}}}
		for i := range int32(newSizes.maxOffsetsInOne) {
			offsets.Offsets = append(offsets.Offsets, offsetOf("a", i, 1))
			offsets.Offsets[i].Metadata = strings.Repeat("m", newSizes.maxTransactionBytes/newSizes.maxOffsetsInOne-98)
		}
		if do(offsets); commits {
			crowded := newSizes.maxPartitionsInOne * newSizes.maxOpen / 16 * apps.StepBytes // if all partitions had maxOpen transactions
			require.Less(t, w.mu.transactions[wr.name].endPrice(&machine{state: w.mu.state}, true)+crowded, largeBudget)
			w.refuses(wr.end(true), apps.ErrBudget)
			do(wr.end(true))
		}
	}
	w.pass(2 * time.Minute)
	require.EqualValues(t, 2, w.bounds(at("a", maxPartitions-1)).End, "a commit and a timeout")

	for i := 0; ; i++ {
		op := joining("large", "", fmt.Sprint(i))
		op.Member.Protocols[0].Metadata = make([]byte, 100_000)
		if err := w.try(op).Err; err != nil {
			require.ErrorIs(t, err, kerr.GroupMaxSizeReached)
			break
		}
	}
	w.play(command(&DeleteTopic{at("a", 0).Topic}, &DeleteTopic{at("b", 0).Topic}, &DeleteTopic{at("c", 0).Topic}))
	for range 10 {
		w.pass(time.Hour)
	}
	w.do(&DeleteGroup{"g"})
	w.pass(8 * 24 * time.Hour)
	require.Zero(t, w.Size())
	require.Zero(t, w.fileCount())
}

func TestRestrictedMember(t *testing.T) {
	w, id := newWorld(t), at("a", 0)
	w.do(creation("a", 1, "cleanup.policy", "compact,delete"))
	w.do(&Commit{Caller{Group: "g", Generation: -1}, []Offset{offsetOf("a", 0, 0)}})
	w.limited = true
	w.do(creation("b", 1))
	w.do(&Produce{Partition: id, Batch: plainBatch("x")})
	for _, op := range []Op{
		creation("c", 1, "retention.ms", "1"), &DeleteTopic{id.Topic}, &AddPartitions{Topic: id.Topic, Count: 2}, &Configure{Topic: id.Topic}, &DeleteRecords{id, 1},
		&DeleteGroup{"g"}, &DeleteOffsets{Group: "g"}, &rewrite{id, 0, []int64{1}, []edit{{0, 1, nil}}}, &finishCleaning{Partition: id},
	} {
		w.refuses(op, kerr.ClusterAuthorizationFailed)
	}
}

func TestConfig(t *testing.T) {
	require.True(t, slices.IsSortedFunc(options, func(a, b Option) int { return strings.Compare(a.Name, b.Name) }))
	for _, o := range options {
		require.NoError(t, o.check(o.Default), o.Name)
	}
	c, err := Config{}.with([]Change{{"cleanup.policy", "compact", kmsg.IncrementalAlterConfigOpAppend}, {Name: "retention.ms", Value: " -1"}}, true)
	require.NoError(t, err)
	require.Equal(t, Config{"cleanup.policy": "delete,compact", "retention.ms": "-1"}, c)
	c, err = c.with([]Change{{"cleanup.policy", "delete", kmsg.IncrementalAlterConfigOpSubtract}, {Name: "retention.ms", Op: kmsg.IncrementalAlterConfigOpDelete}}, true)
	require.NoError(t, err)
	require.Equal(t, Config{"cleanup.policy": "compact"}, c)
	for _, bad := range []Change{{Name: "retention", Value: "1"}, {Name: "retention.ms", Value: "1h"}, {Name: "cleanup.policy", Value: "keep"},
		{Name: "min.cleanable.dirty.ratio", Value: "NaN"}, {Name: "max.message.bytes", Value: "10000000"}, {"segment.ms", "1", kmsg.IncrementalAlterConfigOpAppend}} {
		_, err := c.with([]Change{bad}, true)
		require.ErrorIs(t, err, kerr.InvalidConfig, "%v", bad)
	}
}

func TestTablesFollowRights(t *testing.T) {
	w, clients := newWorld(t), accesstest.New(t)
	for _, name := range []string{"own", "secret"} {
		w.do(creation(name, 1))
		w.do(&Produce{Partition: at(name, 0), Batch: plainBatch("x")})
		w.do(&Commit{Caller{Group: name, Generation: -1}, []Offset{offsetOf("own", 0, 0), {Position: Position{"secret", 0}}}})
	}
	clients.Token("app", "topics:read:topic/own,topics:read:group/own")
	reader, err := w.ReadTables(t.Context())
	require.NoError(t, err)
	defer reader.Release()
	var seen []any
	for _, table := range w.Tables() {
		for row, err := range reader.Rows(access.WithClient(t.Context(), clients.Named("app")), table.Name, apps.KeyRange{}) {
			require.NoError(t, err)
			seen = append(seen, row[:2]...)
		}
	}
	require.Equal(t, []any{"own", int64(0), "own", "own", "own", int64(0)}, seen)
}

func TestMetrics(t *testing.T) {
	w, registry := newWorld(t), prometheus.NewRegistry()
	w.env.Metrics = registry
	require.NoError(t, w.registerMetrics())
	w.do(creation("a", 2))
	for i := range int32(2) {
		w.do(&Produce{Partition: at("a", i), Batch: plainBatch("x", "y", "z")})
		w.do(&Commit{Caller{Group: "g", Generation: -1}, []Offset{offsetOf("a", i, int64(i))}})
	}
	require.EqualValues(t, 5, testenv.Metrics(t, registry)["ledgerd_topics_group_lag group=g topic=a"])
}
