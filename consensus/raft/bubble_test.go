package raft_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/logtest"
	"ledgerd/consensus/raft"
	"ledgerd/consensus/virtual"
	"ledgerd/test/testenv"
)

// TestBubble is the second layer of the simulation. Package sim plays the step functions in one
// goroutine, and replaces virtual.Log, Loglet and the observer by callbacks. Here the real
// ones run, with all their goroutines and pebble's, in a bubble of synctest, whose clock moves only
// when all goroutines wait. A seed decides the faults: which node stops right before which write or
// fsync, the remaining content of its disk, the messages that the network loses, doubles, delays or
// cuts off, and the requests for new members. A seed does not decide how the goroutines interleave.
// So a seed that has failed once may pass, but the checks hold each time.
//
//	LEDGERD_SCALE=full go test ./consensus/raft -run TestBubble -timeout 1h
//	LEDGERD_BUBBLE_SEED=7 go test ./consensus/raft -run TestBubble -v
func TestBubble(t *testing.T) {
	first, seeds := uint64(1), testenv.Size(1, 4, testenv.Full[uint64](40, 500))
	if one := testenv.Number[uint64](t, "LEDGERD_BUBBLE_SEED", 0); one != 0 {
		first, seeds = one, 1
	}
	var all bubbleStats
	for seed := first; seed < first+seeds; seed++ {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { all.add(playBubble(t, seed)) })
		})
	}
	t.Logf("%+v", all)
	if seeds >= 12 && !t.Failed() { // the runs must have had faults
		for what, count := range map[string]int{"crashes": all.crashes, "in front of a write": all.caught, "switches": all.switches, "appends": all.acked} {
			require.Positive(t, count, what)
		}
	}
}

type bubbleStats struct {
	crashes, caught int // caught: right before a write or an fsync, not while idle
	switches, acked int
}

func (s *bubbleStats) add(o bubbleStats) {
	s.crashes += o.crashes
	s.caught += o.caught
	s.switches += o.switches
	s.acked += o.acked
}

// Time in a bubble costs only the work that is done in it.
const (
	troubled = 20 * time.Second // of logtest.Faults
	atRest   = time.Minute      // time until everything must be well again
)

type bubble struct {
	*village
	rng   *rand.Rand      // the nemesis's; clients have their own
	disks []*logtest.Disk // by node
	stats bubbleStats
	asked sync.WaitGroup // reconfigurations under way
	using sync.WaitGroup // clients

	mu       sync.Mutex
	switches int
}

// playBubble plays one seed, and returns what has happened.
func playBubble(t *testing.T, seed uint64) bubbleStats {
	v := newVillage(t, 5, 1, 2, 3)
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	v.ctx, v.limit = ctx, 2*time.Second
	b := &bubble{village: v, rng: rand.New(rand.NewPCG(seed, 2))}
	v.Cleanup(func() { // a bubble must end even if its test has failed
		cancel()
		b.asked.Wait()
		b.using.Wait()
	})
	for _, n := range v.nodes {
		d := logtest.NewDisk(n.disk.(*vfs.MemFS))
		b.disks, n.disk = append(b.disks, d), d.FS
		n.start()
	}
	v.net.Set(logtest.Faults{Drop: 0.1 * b.rng.Float64(), Double: 0.1 * b.rng.Float64(), Min: time.Millisecond, Max: time.Millisecond * time.Duration(2+b.rng.IntN(60))})
	clients := make([]*bubbleClient, 4)
	for i := range clients {
		clients[i] = b.client(uint64(i)+100, rand.New(rand.NewPCG(seed, uint64(i)+3)))
	}
	for end := time.Now().Add(troubled); time.Now().Before(end); {
		b.trouble()
		time.Sleep(time.Duration(50+b.rng.IntN(1000)) * time.Millisecond)
	}
	v.net.Mend()
	v.net.Set(logtest.Faults{Min: time.Millisecond, Max: 2 * time.Millisecond})
	b.asked.Wait()
	begun := time.Now()
	var acked []consensus.RecordID
	for _, c := range clients { // appends in progress are finished
		close(c.enough)
		<-c.done
		acked = append(acked, c.acked...)
	}
	b.converge()
	v.check(acked, 1, 2, 3, 4, 5)
	require.Less(t, time.Since(begun), atRest, "until all is well")
	b.stats.acked, b.stats.switches = len(acked), b.switches
	return b.stats
}

// trouble makes one random fault.
func (b *bubble) trouble() {
	n := 1 + b.rng.IntN(len(b.nodes))
	switch b.rng.IntN(8) {
	case 0, 1, 2:
		b.crash(n)
	case 3: // the power of all nodes fails
		for id := 1; id <= len(b.nodes); id++ {
			b.crash(id)
		}
	case 4:
		b.net.Split([]uint64{uint64(n)}, b.others(n))
	case 5:
		b.net.Sever([]uint64{uint64(n)}, b.others(n))
	case 6:
		b.net.Mend()
	case 7:
		b.ask(n)
	}
}

func (b *bubble) others(n int) (all []uint64) {
	for id := 1; id <= len(b.nodes); id++ {
		if id != n {
			all = append(all, uint64(id))
		}
	}
	return all
}

// crash stops a node right before one of its next writes or fsyncs, and starts it again with the
// remaining content of its disk.
func (b *bubble) crash(id int) {
	n, d := b.nodes[id-1], b.disks[id-1]
	left, caught := d.Stop(1+b.rng.IntN(20), vfs.CrashCloneCfg{UnsyncedDataPercent: []int{0, 50, 100}[b.rng.IntN(3)], RNG: rand.New(rand.NewPCG(b.rng.Uint64(), 0))})
	b.net.Silence(n.id)
	n.mu.Lock()
	log := n.log
	n.log = nil
	n.mu.Unlock()
	d.Release() // nobody hears what it does from now on
	require.NoError(b, log.Close())
	b.stats.crashes++
	if caught {
		b.stats.caught++
	}
	d = logtest.NewDisk(left)
	b.disks[id-1], n.disk = d, d.FS
	n.start()
}

// ask has a node attempt a request. The attempt may fail.
func (b *bubble) ask(by int) {
	log, err := b.nodes[by-1].on()
	require.NoError(b, err)
	members := b.rng.Perm(len(b.nodes))[:1+b.rng.IntN(len(b.nodes))]
	ids := make([]uint64, len(members))
	for i, m := range members {
		ids[i] = uint64(m) + 1
	}
	q, signatures := b.request(log.Status().Epoch+1, b.specOf(raft.Name, ids...))
	b.asked.Go(func() {
		ctx, cancel := context.WithTimeout(b.ctx, 5*time.Second)
		defer cancel()
		if p, err := log.Reconfigure(ctx, q, signatures, nil); err == nil && p.Stage == virtual.Complete {
			b.mu.Lock()
			b.switches++
			b.mu.Unlock()
		}
	})
}

// converge waits until all nodes are in the last epoch, and appends through each of them.
func (b *bubble) converge() {
	b.Helper()
	for _, n := range b.nodes {
		log, err := n.on()
		require.NoError(b, err)
		r := consensus.Record{App: "test", ID: consensus.RecordID{Session: 99, Seq: n.id}}
		ctx, cancel := context.WithTimeout(b.ctx, atRest)
		_, err = log.Append(ctx, r)
		cancel()
		require.NoError(b, err, "node %d", n.id)
	}
	require.Eventually(b, func() bool {
		epochs := map[consensus.Epoch]bool{}
		for _, n := range b.nodes {
			log, err := n.on()
			require.NoError(b, err)
			epochs[log.Status().Epoch] = true
		}
		return len(epochs) == 1
	}, atRest, 10*time.Millisecond, "all are in one epoch")
}

// A bubbleClient appends one record after the other, through any node that answers. It repeats each
// record until it is acknowledged.
type bubbleClient struct {
	acked  []consensus.RecordID
	enough chan struct{}
	done   chan struct{}
}

func (b *bubble) client(session uint64, rng *rand.Rand) *bubbleClient {
	c := &bubbleClient{enough: make(chan struct{}), done: make(chan struct{})}
	b.using.Go(func() {
		defer close(c.done)
		for seq := uint64(1); b.ctx.Err() == nil; seq++ {
			r := consensus.Record{App: "test", ID: consensus.RecordID{Session: session, Seq: seq}, Payload: fmt.Append(nil, session, seq)}
			for !b.append(b.nodes[rng.IntN(len(b.nodes))], &r) {
				if b.ctx.Err() != nil {
					return
				}
				time.Sleep(time.Duration(1+rng.IntN(20)) * time.Millisecond)
			}
			c.acked = append(c.acked, r.ID)
			select {
			case <-c.enough:
				return
			case <-time.After(time.Duration(rng.IntN(100)) * time.Millisecond):
			}
		}
	})
	return c
}

// append appends a record through a node, and reports whether the node acknowledged it while it was
// on. The first node that is on stamps the record; later attempts send the same record.
func (b *bubble) append(n *villager, r *consensus.Record) bool {
	log, err := n.on()
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(b.ctx, time.Second)
	defer cancel()
	*r = log.Stamp(*r)
	_, err = log.Append(ctx, *r)
	return err == nil && n.still(log) == nil
}
