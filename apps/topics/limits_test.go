package topics

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

const day = 24 * time.Hour

func large(ops ...Op) []byte { return append([]byte{largeMark}, command(ops...)...) }

// reconfigure begins an epoch with the newest rules and other parameters.
func (w *world) reconfigure(params map[string]string) {
	w.params, w.rules = params, Rules
	w.segments = append(w.segments, consensus.Segment{Epoch: consensus.Epoch(len(w.segments) + 1)})
}

// send applies operations of w.client, with an entry for each command.
func (w *world) send(ops ...Op) (all []Result) {
	for len(all) < len(ops) {
		c, _ := encodeCommand(w.client, ops[len(all):min(len(all)+maxOps/2, len(ops))])
		all = append(all, w.play(c)[0].([]Result)...)
	}
	return all
}

// succeed is send for operations that must succeed.
func (w *world) succeed(ops ...Op) []Result {
	w.Helper()
	all := w.send(ops...)
	for _, r := range all {
		require.NoError(w, r.Err)
	}
	return all
}

// transact lets some new ids each write to the first partitions of the topic "t", and commit. It returns the
// last commit. bumps selects the protocol of KIP-890.
func (w *world) transact(ids int, partitions int32, bumps bool) (end *EndTransaction) {
	w.Helper()
	var inits, ops []Op
	writers, batch := make([]writer, ids), plainBatch("x")
	for i := range writers {
		writers[i].name = fmt.Sprintf("orders-sink-%02d-%08d", i, w.Applied())
		inits = append(inits, writers[i].init(time.Hour))
	}
	for i, r := range w.succeed(inits...) {
		writers[i].renew(r)
		for p := range partitions {
			ops = append(ops, writers[i].produce(at("t", p), batch))
		}
		end = writers[i].end(true)
		end.Bumps, ops = bumps, append(ops, end)
	}
	w.succeed(ops...)
	return end
}

// commitAll returns the commit of a new group for the first partitions of the topic "t".
func commitAll(group int, partitions int32) *Commit {
	op := &Commit{Caller: Caller{Group: fmt.Sprintf("consumer-%036d", group), Generation: -1}}
	for p := range partitions {
		op.Offsets = append(op.Offsets, offsetOf("t", p, 1))
	}
	return op
}

// newID returns the start of a new transactional id. Its name is long, so that few fill a pool.
func (w *world) newID() Op {
	return &InitProducer{fmt.Sprintf("%01000d", w.Applied()), 1000, noProducer}
}

// fillWithIDs adds transactional ids until the pool refuses one, and returns their number.
func (w *world) fillWithIDs() (n int) {
	for w.send(w.newID())[0].Err == nil {
		n++
	}
	require.Equal(w, "producer_memory", w.refusedBy)
	return n
}

// TestDefaultPools: a named client can do each of these at once. The gate divides the loads and the pools by 40.
func TestDefaultPools(t *testing.T) {
	testenv.GateAndShard(t, "kafka-java")
	testenv.NotShort(t)
	scale := testenv.Size(40, 40, 1)
	ids := func(n int, bumps bool) func(*world) {
		return func(w *world) {
			for range n / 10 / scale {
				w.transact(10, 12, bumps)
			}
		}
	}
	for name, load := range map[string]func(*world){
		"40,000 ids on 12 partitions":                 ids(40_000, true),
		"16,000 ids on 12 partitions, before KIP-890": ids(16_000, false),
		"80 producers on 2,000 partitions": func(w *world) {
			for producer := range int64(80) {
				var ops []Op
				for p := range int32(2000 / scale) {
					ops = append(ops, &Produce{Partition: at("t", p), Batch: plainBatch("x").from(Producer{ID: producer}, 0, false)})
				}
				w.succeed(ops...)
			}
		},
		"300 groups on 500 partitions": func(w *world) {
			for group := range 300 / scale {
				w.succeed(commitAll(group, 500))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			if w.client = "shop"; scale > 1 {
				w.quota = 4 * newSizes.maxPool[producerPool] / int64(scale)
			}
			w.do(creation("t", 2000))
			load(w)
		})
	}
}

// TestDeadMakeRoom: invariant 8 for transactional ids.
func TestDeadMakeRoom(t *testing.T) {
	w := newWorld(t)
	w.quota = 4 * minPool
	w.do(creation("t", 12))
	w.client = "other"
	others := w.transact(1, 1, true)

	w.client = "flink"
	for range 30 { // their windows would fill the pool twice
		w.transact(10, 12, true)
	}
	last, open := w.transact(1, 1, true), &writer{name: "open"}
	w.reconfigure(map[string]string{maxTimeoutParam: "100h"})
	open.renew(w.succeed(open.init(100 * time.Hour))[0])
	batch := open.produce(at("t", 0), plainBatch("x"))
	offset := w.succeed(batch)[0].Offset
	room := w.fillWithIDs()

	w.pass(9 * time.Minute)
	require.Zero(t, w.fillWithIDs(), "nothing is dead yet")
	w.restart()
	w.pass(2 * time.Minute)
	require.InDelta(t, room, w.fillWithIDs(), 1)
	w.succeed(last) // its timeout of an hour protects it

	w.pass(2 * day)
	w.fillWithIDs()
	w.refuses(last, kerr.InvalidProducerIDMapping)
	require.Equal(t, offset, w.succeed(batch)[0].Offset, "an open transaction keeps its id and its window")
	w.succeed(open.end(true), others)

	w.reconfigure(map[string]string{"transaction_retention": "240h"})
	w.pass(9 * day)
	w.restart()
	require.LessOrEqual(t, w.fillWithIDs(), 1)
	w.pass(2 * day)
	require.Greater(t, w.fillWithIDs(), room)
}

// TestOldestReturns: a request does not take its room from the id or the window that it needs.
func TestOldestReturns(t *testing.T) {
	w := newWorld(t)
	w.quota = 8 * minPool
	w.do(creation("t", 1))
	wr := w.writer("oldest")
	w.pass(2 * time.Minute)
	w.fillWithIDs()
	w.reconfigure(map[string]string{"producer_memory": "1MiB"})
	for range 2 {
		w.pass(2 * day)
		batch := wr.produce(at("t", 0), plainBatch("x"))
		w.succeed(batch, batch)
		wr.renew(w.do(wr.end(true)))
		w.restart()
	}
	require.Equal(t, []string{"x", "x"}, w.values(at("t", 0)))
}

// TestProducerRetention: invariant 8 for windows, also for those that OldestRules have stored.
func TestProducerRetention(t *testing.T) {
	w := newWorld(t)
	w.quota, w.rules = 4*minPool, OldestRules
	w.do(creation("t", 1))
	for producer := range int64(20) {
		w.do(&Produce{Partition: at("t", 0), Batch: plainBatch("x").from(Producer{ID: producer}, 0, false)})
	}
	w.fillWithIDs()
	w.reconfigure(map[string]string{"producer_retention": "1h", "transaction_retention": "2h"})
	w.pass(59 * time.Minute)
	w.refuses(w.newID(), kerr.PolicyViolation)
	w.pass(time.Minute)
	w.client = "other"
	require.Zero(t, w.fillWithIDs())
	require.Len(t, w.partition(at("t", 0)).Producers(), 20)
	w.do(w.newID())
}

// TestRaisedPools: a refusal names the parameter that ends it, and Pools shows the pool as full.
func TestRaisedPools(t *testing.T) {
	for i, op := range []func(w *world) Op{
		func(w *world) Op { return creation(fmt.Sprint(w.Applied()), 100) },
		func(w *world) Op { return commitAll(int(w.Applied()), 100) },
		(*world).newID,
	} {
		w := newWorld(t)
		w.quota = minPool
		var err error
		for err == nil {
			err = w.try(op(w)).Err
		}
		full := w.Pools(w.quota, Rules, nil)[i]
		require.InEpsilon(t, full.Limit, full.Used, 0.1)
		require.Equal(t, full.Param, w.refusedBy)
		require.ErrorContains(t, err, "raise the parameter topics."+full.Param)

		w.reconfigure(map[string]string{full.Param: "2MiB"})
		require.Equal(t, apps.Pool{Param: full.Param, Used: full.Used, Limit: 2 << 20}, w.Pools(w.quota, Rules, w.params)[i])
		w.do(op(w))
	}
}

func TestParams(t *testing.T) {
	for _, bad := range []string{"group_memory=1KiB", "topic_memory=17GiB", "producer_retention=25h", "offset_retention=1s", "max_transaction_timeout=600h"} {
		name, value, _ := strings.Cut(bad, "=")
		require.Error(t, new(limits).setters()[name](value), bad)
	}
	under := func(rules uint32, name string) error {
		return ValidateSpec(consensus.Spec{Rules: map[string]uint32{App: rules}}, map[string]string{name: "2h"})
	}
	require.ErrorContains(t, under(OldestRules, maxTimeoutParam), "--upgrade")
	require.NoError(t, under(OldestRules, offsetRetentionParam))
	require.NoError(t, under(Rules, maxTimeoutParam))

	w, wr := newWorld(t), &writer{name: "w"}
	w.rules = OldestRules
	w.refuses(wr.init(16*time.Minute), kerr.InvalidTransactionTimeout)
	w.reconfigure(nil)
	w.do(wr.init(time.Hour))
	w.refuses(wr.init(61*time.Minute), kerr.InvalidTransactionTimeout)
	require.Equal(t, maxTimeoutParam, w.refusedBy)
}

// TestLargeCommands: only a single operation gets the larger budget, and only under the new rules.
func TestLargeCommands(t *testing.T) {
	w, op := newWorld(t), commitAll(0, 9000)
	w.rules = OldestRules
	require.ErrorIs(t, w.play(large(op))[0].(error), errMalformed)
	w.reconfigure(nil)
	require.ErrorIs(t, w.play(large(op, op))[0].([]Result)[0].Err, apps.ErrBudget)
	require.NoError(t, w.play(large(op))[0].([]Result)[0].Err)
	require.Equal(t, Describe(command(op)), Describe(large(op)))
}

// TestCostOfAborts: an abort counts about as much as its marker, until the aborts take too much memory.
func TestCostOfAborts(t *testing.T) {
	w := newWorld(t)
	w.quota = 4 * minPool // for 1,024 light aborts
	w.do(creation("t", 100))
	wr := w.writer("w")
	cost := func(commit bool) int64 { // in each partition
		before := w.mu.used[messagePool]
		var ops []Op
		for p := range int32(100) {
			ops = append(ops, wr.produce(at("t", p), plainBatch("x")))
		}
		wr.renew(w.succeed(append(ops, wr.end(commit))...)[100])
		return (w.mu.used[messagePool] - before) / 100
	}
	cost(true) // makes the files
	data := cost(true)
	for range 10 {
		require.Less(t, cost(false), data+80)
	}
	w.restart()
	require.Greater(t, cost(false), int64(fileBytes/2))
	w.pass(8 * day)
	require.Zero(t, w.mu.aborts)
}

// TestMonthOfChurn: with the defaults, a client takes a new transactional id each second and a new group each
// minute. Nothing fails, nothing goes early, and the memory is level in the last two weeks. The gate divides
// the rates and the pools by 120.
func TestMonthOfChurn(t *testing.T) {
	testenv.GateAndShard(t, "months")
	testenv.NotShort(t)
	scale := testenv.Size(120, 120, 1)
	w := newWorld(t)
	if w.client = "shop"; scale > 1 {
		w.quota = 4 * newSizes.maxPool[producerPool] / int64(scale)
	} else { // on a disk, so that the files do not count as memory
		env := w.env
		env.FS, env.Dir = vfs.Default, t.TempDir()+"/topics"
		require.NoError(t, w.Close())
		var err error
		w.Store, err = Open(env, "")
		require.NoError(t, err)
		defer func() { w.Close(); w.Store = nil }()
	}
	w.do(creation("t", 12))
	perDay := 24 * 60 / scale
	var ends []*EndTransaction
	var used, heap []float64
	for step := range 30 * perDay {
		w.millis += int64(scale) * time.Minute.Milliseconds()
		if ends = append(ends, w.transact(60, 1, step%2 == 0)); step >= perDay {
			w.succeed(ends[0]) // after a day, a job can still repeat its commit
			ends = ends[1:]
		}
		commit := commitAll(step, 12)
		commit.Member, commit.Generation = "m", 1
		w.succeed(joining(commit.Group, "", "m"), &Assign{Caller: commit.Caller}, commit, &Leave{commit.Caller})
		require.Len(t, w.Offsets(commitAll(max(step-7*perDay+1, 0), 0).Group, nil), 12, "offsets stay for a week")

		if step >= 16*perDay && step%perDay == 0 {
			for _, p := range w.Pools(w.quota, Rules, nil) {
				require.Less(t, p.Used, p.Limit/4*3, "%s leaves room for other clients, and raises no alert", p.Param)
			}
			var stats runtime.MemStats
			runtime.GC()
			runtime.ReadMemStats(&stats)
			used, heap = append(used, float64(w.mu.used[groupPool]+w.mu.used[producerPool])/(1<<20)), append(heap, float64(stats.HeapAlloc>>20))
		}
	}
	t.Logf("MiB on each of the last 14 days: %.1f in the pools, %.0f on the heap", used, heap)
	for i := range used {
		if require.InEpsilon(t, used[0], used[i], 0.03); scale == 1 {
			require.Less(t, heap[i], 1.2*heap[0])
		}
	}
}
