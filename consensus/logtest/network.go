package logtest

import (
	"container/heap"
	"math/rand/v2"
	"sync"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
)

// A Network is an engine.Transport in memory that loses, doubles and delays frames at given rates. Its
// random numbers come from a seed.
type Network struct {
	mu      sync.Mutex
	rng     *rand.Rand
	members map[address]*port
	faults  Faults
	cut     map[[2]uint64]bool // from, to
	queue   flights
	seq     uint64
	change  chan struct{}
	stop    chan struct{}
	wait    sync.WaitGroup
	spy     func(from, to uint64, frame []byte)

	delivering sync.Mutex // held while a frame is handed over; taken under mu
}

// Faults of a Network.
type Faults struct {
	Drop, Double float64       // probabilities for each frame
	Min, Max     time.Duration // bounds of a frame's delay
	// Distance, if not nil, is a further delay between two nodes, by their ids.
	Distance func(from, to uint64) time.Duration
}

// An address is the destination of frames: a member in an epoch. Two successive epochs run side by
// side during a switch.
type address struct {
	epoch consensus.Digest // its identity
	id    uint64
}

type port struct {
	net     *Network
	at      address
	deliver func([]byte)
	busy    sync.WaitGroup
	closed  bool
}

// NewNetwork returns a Network without faults. It must be closed.
func NewNetwork(seed uint64) *Network {
	n := &Network{
		rng: rand.New(rand.NewPCG(seed, 0)), members: map[address]*port{}, cut: map[[2]uint64]bool{},
		change: make(chan struct{}, 1), stop: make(chan struct{}),
	}
	n.wait.Go(n.run)
	return n
}

// Close drops the frames that are on their way.
func (n *Network) Close() {
	close(n.stop)
	n.wait.Wait()
}

// Join implements engine.Transport.
func (n *Network) Join(seg consensus.Segment, self uint64, deliver func([]byte)) (engine.Channel, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := &port{net: n, at: address{seg.Identity, self}, deliver: deliver}
	n.members[p.at] = p
	return p, nil
}

// Mesh implements engine.Transport. There is nothing to connect.
func (n *Network) Mesh(consensus.Segment) error { return nil }

// Reach implements engine.Transport for a node without cut lines, because the network does not
// know which node is asking.
func (n *Network) Reach(seg consensus.Segment) []engine.Link {
	return engine.Func(nil).Reach(seg)
}

func (p *port) Send(to uint64, frame []byte) { p.net.send(p, to, frame) }

func (p *port) Close() error {
	p.net.mu.Lock()
	p.closed = true
	if p.net.members[p.at] == p {
		delete(p.net.members, p.at)
	}
	p.net.mu.Unlock()
	p.busy.Wait()
	return nil
}

// Silence disables a node's current ports for good: they send and get nothing. When the node joins
// again, it gets new ones.
func (n *Network) Silence(id uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for at, p := range n.members {
		if at.id == id {
			p.closed = true
			delete(n.members, at)
		}
	}
}

func (n *Network) send(p *port, to uint64, frame []byte) {
	n.mu.Lock()
	defer n.mu.Unlock()
	from := p.at
	if n.spy != nil {
		n.spy(from.id, to, frame)
	}
	f, port := n.faults, n.members[address{from.epoch, to}]
	if p.closed || port == nil || n.cut[[2]uint64{from.id, to}] || n.rng.Float64() < f.Drop {
		return
	}
	for range 1 + map[bool]int{true: 1}[n.rng.Float64() < f.Double] {
		delay := f.Min
		if f.Max > f.Min {
			delay += time.Duration(n.rng.Int64N(int64(f.Max - f.Min)))
		}
		if f.Distance != nil {
			delay += f.Distance(from.id, to)
		}
		n.seq++
		heap.Push(&n.queue, flight{time.Now().Add(delay), n.seq, port, frame})
	}
	select {
	case n.change <- struct{}{}:
	default:
	}
}

// run delivers the frames that are due.
func (n *Network) run() {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		n.mu.Lock()
		for len(n.queue) > 0 && !n.queue[0].due.After(time.Now()) {
			f := heap.Pop(&n.queue).(flight)
			if p := f.to; !p.closed { // frames to an earlier run of the member are lost
				p.busy.Add(1)
				n.delivering.Lock()
				n.mu.Unlock()
				p.deliver(f.frame)
				n.delivering.Unlock()
				p.busy.Done()
				n.mu.Lock()
			}
		}
		next := time.Hour
		if len(n.queue) > 0 {
			next = time.Until(n.queue[0].due)
		}
		n.mu.Unlock()
		timer.Reset(next)
		select {
		case <-n.stop:
			return
		case <-n.change:
		case <-timer.C:
		}
	}
}

// Freeze stops the network between two frames.
func (n *Network) Freeze() (thaw func()) {
	n.mu.Lock()
	n.delivering.Lock()
	return func() {
		n.delivering.Unlock()
		n.mu.Unlock()
	}
}

// Set changes the fault rates.
func (n *Network) Set(f Faults) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.faults = f
}

// Sever cuts the lines from each node in a to each in b.
func (n *Network) Sever(a, b []uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, x := range a {
		for _, y := range b {
			n.cut[[2]uint64{x, y}] = true
		}
	}
}

// Split is Sever in both directions.
func (n *Network) Split(a, b []uint64) {
	n.Sever(a, b)
	n.Sever(b, a)
}

// Mend restores all lines.
func (n *Network) Mend() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.cut)
}

// Spy makes the Network call f with each frame that is sent, in place of the previous spy; nil
// means none. f runs under the Network's lock, so f must not wait for a caller of the Network.
func (n *Network) Spy(f func(from, to uint64, frame []byte)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.spy = f
}

// Inject delivers a frame at once to a node that has joined the epoch with an identity.
func (n *Network) Inject(identity consensus.Digest, to uint64, frame []byte) {
	n.mu.Lock()
	p := n.members[address{identity, to}]
	n.mu.Unlock()
	p.deliver(frame)
}

// IsCut reports whether the line from one node to another is cut.
func (n *Network) IsCut(from, to uint64) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cut[[2]uint64{from, to}]
}

type flight struct {
	due   time.Time
	seq   uint64
	to    *port
	frame []byte
}

type flights []flight

func (f flights) Len() int { return len(f) }
func (f flights) Less(i, j int) bool {
	if f[i].due.Equal(f[j].due) {
		return f[i].seq < f[j].seq
	}
	return f[i].due.Before(f[j].due)
}
func (f flights) Swap(i, j int) { f[i], f[j] = f[j], f[i] }
func (f *flights) Push(x any)   { *f = append(*f, x.(flight)) }
func (f *flights) Pop() any {
	old := *f
	x := old[len(old)-1]
	old[len(old)-1] = flight{}
	*f = old[:len(old)-1]
	return x
}
