package peers

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"ledgerd/node/home"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// The benchmarks in this file compare Paxos with Raft. Most use puts of the key-value store, because
// a put costs little besides its ordering. They have five rounds unless LEDGERD_ROUNDS is set.

// A layout is a network to measure.
type layout struct {
	name    string
	members int
	flags   string // of `ledgerd testnet init`
}

var threeMembers = []layout{{"raft", 3, "--engine raft"}, {"paxos", 3, "--engine paxos"}}

// A deployment is a running layout.
type deployment struct {
	*process.Cluster
	layout
	wires *wires // nil: the nodes connect directly
}

// compareLayouts measures layouts in turns, each on a new network, and publishes the report. The
// first layout is the yardstick if ratios is true.
func compareLayouts(b *testing.B, layouts []layout, ratios bool, measure func(*testing.B, *deployment, *report)) {
	binary, r := process.Binary(b), newReport(b, layouts)
	if !ratios {
		r.yardstick = ""
	}
	rounds := takeTurns(b, layouts, func(l layout) string { return l.name }, func(b *testing.B, l layout) {
		measure(b, l.prepare(b, binary, r), r)
	})
	publish(b, rounds, r)
}

func newReport(b *testing.B, layouts []layout) *report {
	b.Setenv("LEDGERD_ROUNDS", env("LEDGERD_ROUNDS", "5"))
	r := &report{yardstick: layouts[0].name}
	for _, l := range layouts {
		r.kinds = append(r.kinds, l.name)
	}
	return r
}

// prepare makes the network, and starts nothing.
func (l layout) prepare(b *testing.B, binary string, r *report) *deployment {
	flags := append(strings.Fields(l.flags), "--permissioned=false")
	r.describe(l.name, aboutLedgerd(b, binary, fmt.Sprint("testnet init --nodes ", l.members, " ", strings.Join(flags, " "))))
	return &deployment{Cluster: process.Init(b, binary, filepath.Join(b.TempDir(), "net"), l.members, flags...), layout: l}
}

// startWired starts all processes with wires between them.
func (d *deployment) startWired(b *testing.B) {
	addresses := d.Addresses(testnet.PortPeer)
	d.wires = &wires{received: make([]atomic.Int64, len(d.Nodes)+len(d.Servers))}
	for _, n := range d.Nodes {
		key, err := home.ReadKey(home.Home(n.Home).NodeKey())
		require.NoError(b, err)
		d.wires.keys = append(d.wires.keys, key.Public().(ed25519.PublicKey))
	}
	for _, s := range d.Servers {
		card := strings.FieldsFunc(s.Card, func(r rune) bool { return r == '=' || r == '@' }) // NAME=KEY@ADDRESS
		key, err := hex.DecodeString(card[1])
		require.NoError(b, err)
		d.wires.keys, addresses = append(d.wires.keys, key), append(addresses, card[2])
	}
	var starting errgroup.Group
	for i, address := range addresses {
		listen := "LEDGERD_PEER_LISTEN=" + d.wires.front(b, i, address)
		starting.Go(func() error {
			if i >= len(d.Nodes) {
				return d.Servers[i-len(d.Nodes)].TryStart(listen)
			}
			return d.Nodes[i].TryStart(listen)
		})
	}
	require.NoError(b, starting.Wait())
}

// clients returns a client for each of some nodes.
func (d *deployment) clients(b *testing.B, nodes ...int) (all []*clientv3.Client) {
	for _, i := range nodes {
		all = append(all, connect(b, d.Addresses(process.PortKV)[i:i+1], 1)...)
	}
	return all
}

// put returns an operation that stores a value of a size. The value is random, so that no store can
// compress it.
func put(size int) func(context.Context, *clientv3.Client, string) error {
	return func(ctx context.Context, c *clientv3.Client, key string) error {
		value := make([]byte, size)
		_, _ = rand.Read(value) // never fails
		_, err := c.Put(ctx, key, string(value))
		return err
	}
}

func p50(times []time.Duration) float64 {
	return milliseconds(quantile(slices.Sorted(slices.Values(times)), 0.5))
}

func p99(times []time.Duration) float64 {
	return milliseconds(quantile(slices.Sorted(slices.Values(times)), 0.99))
}

// BenchmarkPaxosThroughput compares three members. Both networks run side by side and take short
// turns. The clients are spread evenly over the members.
func BenchmarkPaxosThroughput(b *testing.B) {
	binary, r := process.Binary(b), newReport(b, threeMembers)
	for round := range rounds(b) {
		b.Run(strconv.Itoa(round+1), func(b *testing.B) {
			var networks []*deployment
			var conns [][]*clientv3.Client
			for i := range threeMembers {
				d := threeMembers[(i+round)%2].prepare(b, binary, r) // nobody is always the first
				d.Start()
				networks, conns = append(networks, d), append(conns, d.clients(b, 0, 1, 2))
				repeat(b, conns[i], 64, time.Second, put(100)) // a grown heap
			}
			for _, clients := range []int{1, 64} {
				var times [2][]time.Duration
				var took [2]time.Duration
				for turn := range 12 { // one client visits each member twice
					i, first := turn%2, turn/2%3
					more, lasted := repeat(b, slices.Concat(conns[i][first:], conns[i][:first]), clients, 400*time.Millisecond, put(100))
					times[i], took[i] = append(times[i], more...), took[i]+lasted
				}
				for i, d := range networks {
					name := fmt.Sprintf("puts of 100 bytes, %d at a time", clients)
					r.add(d.name, name, "1/s", float64(len(times[i]))/took[i].Seconds())
					r.add(d.name, name+", p50", "ms", p50(times[i]))
					r.add(d.name, name+", p99", "ms", p99(times[i]))
				}
			}
			for _, d := range networks {
				l := newLoad(b, serverOf(b, d.name, d.Cluster), fewSenders)
				l.throughput(b, r, "transfers", 150, 1)
				latencies, _ := l.open(b, 200, 2*time.Second)
				r.add(d.name, "200 transfers a second, p50", "ms", p50(latencies))
				r.add(d.name, "200 transfers a second, p99", "ms", p99(latencies))
				l.check(b)
			}
		})
	}
	publish(b, rounds(b), r)
}

// BenchmarkPaxosFailover kills the leader of three members, and at once sends a put to each of the
// others. A round's figure is the median of three kills, because the timeouts are random.
func BenchmarkPaxosFailover(b *testing.B) {
	compareLayouts(b, threeMembers, true, func(b *testing.B, d *deployment, r *report) {
		d.Start()
		var times []time.Duration
		for range 3 {
			conns := d.clients(b, 0, 1, 2)
			repeat(b, conns, 3, 300*time.Millisecond, put(100))
			leader := d.Leader().Index
			begun := time.Now()
			d.Nodes[leader].Kill()
			answers := make(chan error)
			for _, c := range slices.Delete(conns, leader, leader+1) {
				go func() { answers <- put(100)(testenv.Context(b), c, "key") }()
			}
			first := <-answers
			times = append(times, time.Since(begun))
			require.NoError(b, errors.Join(first, <-answers))
			d.Nodes[leader].Start()
		}
		r.add(d.name, "next acknowledgement after kill -9 of the leader", "ms", p50(times))
	})
}

// BenchmarkPaxosNearPair has five members. A round trip takes 1 ms between two of them, and 80 ms
// between all others. The near pair is the leader and the next member, also under Raft.
func BenchmarkPaxosNearPair(b *testing.B) {
	layouts := []layout{{"raft", 5, "--engine raft"}, {"paxos", 5, "--engine paxos --param copies=2 --param prefer=node0"}}
	compareLayouts(b, layouts, true, func(b *testing.B, d *deployment, r *report) {
		d.startWired(b)
		if d.name == "paxos" {
			testenv.Eventually(b, "the preferred member leads", func() bool { return d.Leader().Index == 0 })
		}
		leader := d.Leader().Index
		pair := []int{leader, (leader + 1) % 5}
		conns := d.clients(b, pair[0], pair[1], (leader+2)%5)
		d.wires.roundTrip.Store(new(func(x, y int) time.Duration {
			if slices.Contains(pair, x) && slices.Contains(pair, y) {
				return time.Millisecond
			}
			return 80 * time.Millisecond
		}))
		for i, where := range []string{"the leader", "its neighbour", "a far member"} {
			times, _ := repeat(b, conns[i:i+1], 1, time.Second, put(100))
			r.add(d.name, "puts at "+where+", p50", "ms", p50(times))
		}
		require.Equal(b, leader, d.Leader().Index, "the leader has changed")
	})
}

// shares lets clients put values of a size for a time. It returns the bytes that each process has
// received meanwhile, in percent of the values' bytes, and the values' MB.
func (d *deployment) shares(b *testing.B, conns []*clientv3.Client, clients, size int, lasting time.Duration) (percent []float64, mb float64) {
	for i := range d.wires.received {
		d.wires.received[i].Store(0)
	}
	times, _ := repeat(b, conns, clients, lasting, put(size))
	payload := float64(len(times) * size)
	for i := range d.wires.received {
		percent = append(percent, 100*float64(d.wires.received[i].Load())/payload)
	}
	return percent, payload / 1e6
}

// BenchmarkPaxosOneServer compares the third machine of two networks: a member of Raft, and a log
// server. The clients use the other two machines. The bytes include TLS, but not TCP's headers.
func BenchmarkPaxosOneServer(b *testing.B) {
	layouts := []layout{{"third member of raft", 3, "--engine raft"}, {"log server", 2, "--engine paxos --servers 1"}}
	compareLayouts(b, layouts, false, func(b *testing.B, d *deployment, r *report) {
		d.startWired(b)
		conns := d.clients(b, 0, 1)
		small, _ := d.shares(b, conns, 64, 100, time.Second)
		r.add(d.name, "received, of the payload; 64 clients, 100 bytes", "%", small[2])
		large, mb := d.shares(b, conns, 64, 16<<10, 3*time.Second)
		r.add(d.name, "received, of the payload; 64 clients, 16 KiB", "%", large[2])
		r.add(d.name, "payload of these puts", "MB", mb)
		d.wires.received[2].Store(0)
		time.Sleep(time.Second)
		r.add(d.name, "received while idle", "B/s", float64(d.wires.received[2].Load()))
		pid, dir := d.third()
		r.add(d.name, "most resident memory", "MB", float64(process.PeakResident(pid))/1e6)
		r.add(d.name, "files", "MB", float64(sizeOf(b, dir))/1e6)
	})
}

// third returns the process and the home of the third machine.
func (d *deployment) third() (pid int, dir string) {
	if len(d.Servers) > 0 {
		return d.Servers[0].Cmd.Process.Pid, d.Servers[0].Home
	}
	return d.Nodes[2].Cmd.Process.Pid, d.Nodes[2].Home
}

// sizeOf returns the bytes of all files below a directory.
func sizeOf(b *testing.B, dir string) (size int64) {
	require.NoError(b, filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if info, err := e.Info(); err == nil { // a running store removes files
			size += info.Size()
		}
		return nil
	}))
	return size
}

// BenchmarkPaxosManyServers has one member, copies=2 and n log servers. The member stores one copy,
// or none with acceptors=servers. So an even share is 1/n or 2/n of the bytes.
func BenchmarkPaxosManyServers(b *testing.B) {
	var layouts []layout
	for _, acceptors := range []string{"all", "servers"} {
		for _, n := range []int{3, 5, 9} {
			layouts = append(layouts, layout{fmt.Sprintf("%d, %s", n, acceptors), 1, fmt.Sprintf("--engine paxos --servers %d --param copies=2 --param acceptors=%s", n, acceptors)})
		}
	}
	compareLayouts(b, layouts, false, func(b *testing.B, d *deployment, r *report) {
		d.startWired(b)
		percent, _ := d.shares(b, d.clients(b, 0), 16, 4<<10, 2*time.Second)
		busiest := slices.Max(percent[1:])
		r.add(d.name, "the busiest server receives, of the payload", "%", busiest)
		r.add(d.name, "the same, of 2/n", "×", busiest/100*float64(len(d.Servers))/2)
	})
}
