//go:build byzantine

package comet

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/local"
	"ledgerd/consensus/logtest"
	"ledgerd/consensus/store"
	"ledgerd/consensus/virtual"
	"ledgerd/test/testenv"
)

// TestByzantineBubble simulates whole networks of four nodes. CometBFT orders the last segments,
// and one of the nodes lies. Each run takes place in a bubble of testing/synctest, whose clock
// moves only when all goroutines wait.
//
// Real are the virtual.Log, its Store on pebble, this engine, the observer, and all the parts of
// CometBFT that a node runs: consensus, reactors, switch, encrypted connections and write-ahead
// log. In memory are the network below the connections (memNet), the disks (logtest.Disk), and the
// questions between nodes (process), which package peer would carry.
//
// A seed decides which member lies and how, which engine orders the first segment, the latency of
// the network, and the faults and their times: nodes that crash right before a write, one or all at
// once; a lost disk; lines that are cut, in one direction or both; broken connections; jumping
// clocks; reconfigurations. A seed does not decide how goroutines interleave, nor CometBFT's own
// random choices, such as keys of connections, and the order in which it sends votes. So a seed
// that has failed once may pass. These checks hold each time:
//
//   - The logs of all honest nodes are equal, in order and digests, and no record is in them twice.
//   - What was acknowledged is at its LSN.
//   - The log's time never goes back, and is never further ahead of the true time than
//     looseClockAhead, and the error of one clock.
//   - No honest node stops, and none is found to have signed two things for one place.
//   - When the faults have ended, and the Byzantine member goes on, each honest node appends and is in the last
//     epoch within a minute. (If a reconfiguration has left an honest member out, the Byzantine member pauses
//     until another one has taken it in again: reunite.)
//
// Disks that hang are not simulated: CometBFT holds locks while it writes, and the clock of a
// bubble stands still while a goroutine waits for a lock.
//
//	LEDGERD_SCALE=full go test -tags byzantine ./consensus/comet -run TestByzantineBubble -timeout 1h
//	LEDGERD_COMET_SEED=7 LEDGERD_COMET_LOG=1 go test -tags byzantine ./consensus/comet -run TestByzantineBubble -v
func TestByzantineBubble(t *testing.T) {
	// CometBFT listens for SIGHUP. The goroutine that package signal starts for that must not be in
	// a bubble.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)
	var seeds []uint64
	for seed := range testenv.Size(1, 3, testenv.Full[uint64](12, 200)) {
		seeds = append(seeds, seed+1)
	}
	// In most runs of seed 34, the replay after a restart loses a lock while the member's votes are needed.
	seeds = append(seeds, testenv.Size(nil, nil, []uint64{34, 34, 34})...)
	if one := testenv.Number[uint64](t, "LEDGERD_COMET_SEED", 0); one != 0 {
		seeds = []uint64{one}
	}
	var all bubbleStats
	for _, seed := range seeds {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) { all.add(playBubble(t, seed, dir)) })
		})
	}
	t.Logf("%+v", all)
	if len(seeds) >= 6 && !t.Failed() { // the runs must have had faults
		for what, count := range map[string]int{
			"crashes": all.crashes, "crashes in front of a write": all.caught, "lost disks": all.wiped, "switches": all.switches, "appends": all.acked, "lies": all.lies,
		} {
			require.Positive(t, count, what)
		}
	}
}

type bubbleStats struct {
	crashes, caught int // caught: right before a write or an fsync, not while idle
	wiped           int
	switches, lies  int
	acked, expired  int // appends
}

func (s *bubbleStats) add(o bubbleStats) {
	s.crashes += o.crashes
	s.caught += o.caught
	s.wiped += o.wiped
	s.switches += o.switches
	s.acked += o.acked
	s.expired += o.expired
	s.lies += o.lies
}

const (
	troubled = 10 * time.Second // of faults
	atRest   = time.Minute      // time until the log must be well again
	maxSkew  = 2 * time.Second  // between the true time and the clock of a healthy honest member
)

// costly are lies that take seconds of real time, and have tests of their own.
var costly = []string{lieFlood, "swollen-block", "oversize-block"}

// A bubble is one run of the simulation.
type bubble struct {
	*testing.T
	ctx       context.Context
	rng       *rand.Rand // of the nemesis; each client has its own
	net       *memNet
	dir       string             // of all write-ahead logs
	members   []consensus.Member // all nodes
	genesis   consensus.Spec     // of the first segment
	nodes     []*bubbleNode
	window    int // dedup window
	byzantine int
	lies      []string
	good      atomic.Bool // the Byzantine member is honest for now

	asked   sync.WaitGroup // reconfigurations under way
	using   sync.WaitGroup // clients
	mu      sync.Mutex
	refused error // result of the last reconfiguration
	stats   bubbleStats
}

// playBubble plays one seed, and returns what has happened.
func playBubble(t *testing.T, seed uint64, dir string) bubbleStats {
	// A bubble begins before genesisTime.
	time.Sleep(time.Until(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)))
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	b := &bubble{T: t, ctx: ctx, rng: rand.New(rand.NewPCG(seed, 1)), net: newMemNet(seed), dir: dir}
	t.Cleanup(func() { // a bubble must end even if its test has failed
		cancel()
		b.asked.Wait()
		b.using.Wait()
		for _, n := range b.nodes {
			n.stop()
		}
		time.Sleep(time.Minute) // goroutines that CometBFT leaks end by themselves
	})
	b.populate(seed)
	b.net.set(func(map[[2]int]bool) {}, time.Millisecond*time.Duration(1+b.rng.IntN(40)))
	clients := make([]*bubbleClient, 3)
	for i := range clients {
		clients[i] = b.client(uint64(i)+100, rand.New(rand.NewPCG(seed, uint64(i)+2)))
	}
	for end := time.Now().Add(troubled); time.Now().Before(end); {
		b.trouble()
		time.Sleep(time.Duration(50+b.rng.IntN(1000)) * time.Millisecond)
	}
	b.calm()
	b.asked.Wait()
	begun := time.Now()
	b.reunite()
	all := &answers{acked: map[consensus.RecordKey]acknowledged{}}
	for _, c := range clients {
		close(c.enough)
		<-c.done
		maps.Copy(all.acked, c.acked)
		all.expired = append(all.expired, c.expired...)
	}
	b.converge(all)
	require.Less(t, time.Since(begun), atRest, "until all is well")
	b.check(all)
	b.stats.acked, b.stats.expired = len(all.acked), len(all.expired)
	return b.stats
}

// populate makes the nodes, and starts them. The first segment is ordered by CometBFT, or by one
// node alone.
func (b *bubble) populate(seed uint64) {
	b.byzantine = b.rng.IntN(4)
	all := slices.DeleteFunc(allLies(), func(lie string) bool {
		// skipEvidenceUnderRace gives the reason for lieVotes. TestNobodyHurriesTheChain has lieHaste.
		return slices.Contains(costly, lie) || lie == lieHaste || testenv.Race && lie == lieVotes
	})
	for i := range 2 + b.rng.IntN(2) { // six seeds in a row have all of them
		b.lies = append(b.lies, all[(2*int(seed)+i)%len(all)])
	}
	for i := range 4 {
		b.members = append(b.members, consensus.Member{
			ID: uint64(i) + 1, NodeKey: publicKey(key("node", i)), ConsensusKey: publicKey(key("votes", i)),
			EngineData: map[string]string{Name: memAddress(i, 0) + "," + memAddress(i, 1)},
		})
	}
	first := b.members
	if b.genesis = b.spec(Name, first...); b.rng.IntN(4) == 0 {
		alone := (b.byzantine + 1) % 4
		first = b.members[alone : alone+1]
		b.genesis = b.spec(local.Name, first...)
	}
	if b.window = store.DefaultWindow; b.rng.IntN(4) == 0 {
		b.window = 4 + b.rng.IntN(12)
	}
	for i, m := range b.members {
		disk := logtest.NewDisk(vfs.NewCrashableMem())
		store, err := store.Open(b.ctx, store.Options{FS: disk.FS, Dir: "log", NetworkID: consensus.NetworkID{1}, Genesis: b.genesis, Window: b.window})
		require.NoError(b, err)
		if slices.ContainsFunc(first, func(f consensus.Member) bool { return f.ID == m.ID }) {
			require.NoError(b, store.AllowVoting(1))
		}
		require.NoError(b, store.Close())
		n := &bubbleNode{bubble: b, index: i, disk: disk}
		n.wals = n.newDirectory()
		n.ahead.Store(b.rng.Int64N(int64(2*maxSkew)) - int64(maxSkew))
		b.nodes = append(b.nodes, n)
	}
	b.Logf("%s first; window %d; member %d lies: %v", b.genesis.Engine, b.window, b.byzantine+1, b.lies)
	for _, n := range b.nodes {
		n.start()
	}
}

func (b *bubble) spec(engine string, members ...consensus.Member) consensus.Spec {
	s := consensus.Spec{Engine: engine, Members: members, Admins: []ed25519.PublicKey{publicKey(key("administrator"))}, Threshold: 1}
	if engine == Name {
		s.Faults = consensus.ByzantineFaults
	}
	return s
}

// logger prints what the nodes log, if LEDGERD_COMET_LOG is set.
func (b *bubble) logger(node int) *slog.Logger {
	if os.Getenv("LEDGERD_COMET_LOG") == "" {
		return nil
	}
	return slog.New(slog.NewTextHandler(os.Stderr, nil)).With("node", node)
}

// trouble makes one random fault.
func (b *bubble) trouble() {
	n, other := b.rng.IntN(4), b.rng.IntN(4)
	switch b.rng.IntN(11) {
	case 0, 1:
		b.restart(b.nodes[n])
	case 2: // the power of all nodes fails
		b.restart(b.nodes...)
	case 3: // a node hears nobody, or is heard by nobody, or both
		in, out := b.rng.IntN(2) == 0, b.rng.IntN(2) == 0
		b.net.set(func(cut map[[2]int]bool) {
			for i := range b.nodes {
				cut[[2]int{i, n}], cut[[2]int{n, i}] = in, out || !in
			}
		}, 0)
	case 4: // two against two
		b.net.set(func(cut map[[2]int]bool) {
			for i := range b.nodes {
				for j := range b.nodes {
					cut[[2]int{i, j}] = (i == n || i == other) != (j == n || j == other)
				}
			}
		}, 0)
	case 5, 6:
		b.net.set(func(cut map[[2]int]bool) { clear(cut) }, 0)
	case 7:
		b.net.reset(n, other)
	case 8:
		b.jump(n)
	case 9:
		b.reconfigure(b.nodes[n])
	case 10:
		b.wipe(b.nodes[n])
	}
}

// wipe destroys a node's disk, once in a run, unless this may be the only disk with the log.
func (b *bubble) wipe(n *bubbleNode) {
	if b.stats.wiped > 0 || len(b.genesis.Members) == 1 && b.genesis.Members[0].ID == b.members[n.index].ID {
		return
	}
	b.stats.wiped++
	_, bury := n.crash(0)
	bury()
	n.disk, n.wals = logtest.NewDisk(vfs.NewCrashableMem()), n.newDirectory()
	n.start()
}

// restart crashes nodes at the same moment, and starts them again.
func (b *bubble) restart(nodes ...*bubbleNode) {
	var graves []func()
	writes := 1 + b.rng.IntN(40)
	for _, n := range nodes {
		caught, bury := n.crash(writes)
		graves = append(graves, bury)
		b.stats.crashes++
		if caught {
			b.stats.caught++
		}
		writes = 0
	}
	for _, bury := range graves {
		bury()
	}
	for _, n := range nodes {
		n.start()
	}
}

// jump sets one clock wrong by up to an hour, and corrects all others.
func (b *bubble) jump(wrong int) {
	b.setClocks()
	b.nodes[wrong].ahead.Store(b.rng.Int64N(int64(2*time.Hour)) - int64(time.Hour))
}

func (b *bubble) setClocks() {
	for _, n := range b.nodes {
		n.ahead.Store(b.rng.Int64N(int64(2*maxSkew)) - int64(maxSkew))
	}
}

// reconfigure has a node attempt a request for all members. The attempt may fail.
func (b *bubble) reconfigure(by *bubbleNode) {
	log, err := by.on()
	require.NoError(b, err)
	q := consensus.Request{NetworkID: consensus.NetworkID{1}, Epoch: log.Status().Epoch + 1, Spec: b.spec(Name, b.members...), NotAfter: 1 << 30}
	b.asked.Go(func() {
		ctx, cancel := context.WithTimeout(b.ctx, 10*time.Second)
		defer cancel()
		p, err := log.Reconfigure(ctx, q, []consensus.Signature{q.Sign(key("administrator"))}, nil)
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.refused = err; err == nil && p.Stage == virtual.Complete {
			b.stats.switches++
		}
	})
}

// calm ends all faults but the lies.
func (b *bubble) calm() {
	b.net.set(func(cut map[[2]int]bool) { clear(cut) }, 2*time.Millisecond)
	b.setClocks()
}

// reunite makes all honest members order again. A new member that was away during its reconfiguration
// observes until the next one. Until then it counts as faulty, and together with the Byzantine member there are
// too many faulty members: the log may stand still while the Byzantine member lies.
func (b *bubble) reunite() {
	b.Helper()
	all := func() bool {
		for _, n := range b.honest() {
			log, err := n.on()
			require.NoError(b, err)
			if s := log.Status(); s.Engine != Name || s.Role != consensus.Orders.String() {
				return false
			}
		}
		return true
	}
	for begun := time.Now(); !all(); time.Sleep(100 * time.Millisecond) {
		if !b.good.Swap(true) {
			// The Byzantine member sends the messages that it has withheld in a round only after a restart.
			b.restart(b.nodes[b.byzantine])
		}
		if time.Since(begun) > atRest {
			for _, n := range b.honest() {
				log, err := n.on()
				b.Logf("node %d: %v %+v", n.index, err, log.Status())
			}
			require.FailNow(b, "not all honest members order", "the last reconfiguration: %v", b.refused)
		}
		b.reconfigure(b.honest()[0])
		b.asked.Wait()
	}
	b.good.Store(false)
}

// converge appends by each honest node, and waits until all of them are in one epoch.
func (b *bubble) converge(all *answers) {
	b.Helper()
	for _, n := range b.honest() {
		log, err := n.on()
		require.NoError(b, err)
		ctx, cancel := context.WithTimeout(b.ctx, atRest)
		r := log.Stamp(consensus.Record{App: "test", ID: consensus.RecordID{Session: 99, Seq: uint64(n.index) + 1}, Payload: []byte("last")})
		lsn, err := log.Append(ctx, r)
		cancel()
		require.NoError(b, err, "node %d: %+v", n.index, log.Status())
		all.acked[r.Key()] = acknowledged{r, lsn, time.Now()}
	}
	require.Eventually(b, func() bool {
		epochs := map[consensus.Epoch]bool{}
		for _, n := range b.honest() {
			log, err := n.on()
			require.NoError(b, err)
			epochs[log.Status().Epoch] = true
		}
		return len(epochs) == 1
	}, atRest, 10*time.Millisecond, "all are in one epoch")
}

// honest returns the nodes that do not lie.
func (b *bubble) honest() (nodes []*bubbleNode) {
	for _, n := range b.nodes {
		if n.index != b.byzantine {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// check compares the logs of the honest nodes with each other, and with what was acknowledged.
func (b *bubble) check(all *answers) {
	b.Helper()
	var want []consensus.Entry
	for _, n := range b.honest() {
		log, err := n.on()
		require.NoError(b, err)
		if want == nil {
			tail, err := log.Tail(b.ctx, consensus.Consistent)
			require.NoError(b, err)
			want, err = log.Read(b.ctx, 1, tail)
			require.NoError(b, err)
			b.checkEntries(want, all)
		}
		tail := consensus.LSN(len(want)) + 1
		require.Eventually(b, func() bool { return log.Status().Tail >= tail }, atRest, 10*time.Millisecond, "node %d catches up", n.index)
		got, err := log.Read(b.ctx, 1, tail)
		require.NoError(b, err)
		require.Equal(b, want, got, "node %d", n.index)
		n.checkOffences()
	}
}

// checkEntries checks one log.
func (b *bubble) checkEntries(entries []consensus.Entry, all *answers) {
	b.Helper()
	digest, before, seen := consensus.Digest(consensus.NetworkID{1}), uint64(0), map[consensus.RecordKey]bool{}
	for i, e := range entries {
		require.Equal(b, consensus.LSN(i)+1, e.LSN)
		require.NoError(b, e.Verify(digest))
		require.False(b, seen[e.Record.Key()], "%v is there twice", e.Record.ID)
		require.GreaterOrEqual(b, e.UnixMilli, before, "the log's time goes back at lsn %d", e.LSN)
		digest, before, seen[e.Record.Key()] = e.Digest, e.UnixMilli, true
	}
	for _, key := range all.expired {
		require.False(b, seen[key], "a record is in the log that was said not to be")
	}
	for _, a := range all.acked {
		require.LessOrEqual(b, int(a.lsn), len(entries), "acknowledged record %v", a.record.ID)
		e := entries[a.lsn-1]
		require.Equal(b, a.record, e.Record, "lsn %d", a.lsn)
		ahead := time.UnixMilli(int64(e.UnixMilli)).Sub(a.at)
		require.LessOrEqual(b, ahead, looseClockAhead+maxSkew, "the log's time is ahead at lsn %d", a.lsn)
	}
}

// checkOffences checks that only the Byzantine member was caught signing two things for one place.
func (n *bubbleNode) checkOffences() {
	n.Helper()
	for _, l := range n.loglets {
		if _, last := l.app.offences.sum(); last != "" {
			require.Contains(n, last, n.members[n.byzantine].String()+":", "an honest member has lied")
		}
	}
}

// answers are the answers of honest nodes to appends.
type answers struct {
	acked   map[consensus.RecordKey]acknowledged
	expired []consensus.RecordKey // surely not in the log, now and later
}

// A bubbleClient appends one record after the other through honest nodes. It repeats each record
// until it is acknowledged.
type bubbleClient struct {
	answers
	enough chan struct{}
	done   chan struct{}
}

// acknowledged is an append that a node has answered.
type acknowledged struct {
	record consensus.Record
	lsn    consensus.LSN
	at     time.Time
}

func (b *bubble) client(session uint64, rng *rand.Rand) *bubbleClient {
	c := &bubbleClient{answers: answers{acked: map[consensus.RecordKey]acknowledged{}}, enough: make(chan struct{}), done: make(chan struct{})}
	nodes := b.honest()
	b.using.Go(func() {
		defer close(c.done)
		for seq := uint64(1); b.ctx.Err() == nil; seq++ {
			r := consensus.Record{App: "test", ID: consensus.RecordID{Session: session, Seq: seq}, Payload: fmt.Append(nil, session, seq)}
			if rng.IntN(30) == 0 { // larger than one part of a block
				r.Payload = make([]byte, 100<<10)
			}
			lsn, err := b.append(nodes[rng.IntN(len(nodes))], &r)
			for ; err != nil; lsn, err = b.append(nodes[rng.IntN(len(nodes))], &r) {
				if b.ctx.Err() != nil {
					return
				}
				if errors.Is(err, consensus.ErrExpired) && !errors.Is(err, consensus.ErrUnknownFate) {
					c.expired = append(c.expired, r.Key())
					r.NotAfter = 0 // gets a new stamp
				}
				time.Sleep(time.Duration(1+rng.IntN(20)) * time.Millisecond)
			}
			c.acked[r.Key()] = acknowledged{r, lsn, time.Now()}
			select {
			case <-c.enough:
				return
			case <-time.After(time.Duration(rng.IntN(400)) * time.Millisecond):
			}
		}
	})
	return c
}

// append appends a record through a node. It fails if the node goes off before it has answered. The
// first node that is on stamps the record; later attempts send the same record.
func (b *bubble) append(n *bubbleNode, r *consensus.Record) (consensus.LSN, error) {
	log, err := n.on()
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(b.ctx, 3*time.Second)
	defer cancel()
	*r = log.Stamp(*r)
	lsn, err := log.Append(ctx, *r)
	if off := n.still(log); off != nil {
		return 0, off
	}
	return lsn, err
}
