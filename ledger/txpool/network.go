package txpool

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"ledgerd/consensus/wait"
)

// A Network is the other nodes, as far as the pool needs them. Its methods are called from many
// goroutines, and never under a lock of the pool.
type Network interface {
	Roster() Roster
	// MayAppend reports whether a node may append to the log. Other nodes only receive.
	MayAppend(key ed25519.PublicKey) bool
	// Dial connects to ServePeer of a member. ctx bounds only the dial.
	Dial(ctx context.Context, member ed25519.PublicKey) (net.Conn, error)
}

// A Roster describes the members of the log's last segment.
type Roster struct {
	Members []ed25519.PublicKey // without this node
	Member  bool                // this node is one
	MayLie  int                 // how many lying members the engine tolerates
}

func (r Roster) has(node nodeID) bool {
	return slices.ContainsFunc(r.Members, func(key ed25519.PublicKey) bool { return nodeID(key) == node })
}

const (
	// patience bounds the wait for the other nodes.
	patience = time.Second
	// tendInterval is the time between two dials to a missing member, and between two looks at the
	// clock.
	tendInterval = 250 * time.Millisecond
	// partingTime is how long a node that has lost the right to append may still hand over the
	// transactions that it has promised.
	partingTime = 30 * time.Second
)

// A Query selects waiting transactions of other nodes. The zero Query selects none.
type Query struct {
	Senders []common.Address
	Hashes  []common.Hash
	All     bool
}

// maxQueried is the number of senders and hashes above which a query asks for all.
const maxQueried = 1024

func (q *Query) add(more Query) {
	q.Senders, q.Hashes = append(q.Senders, more.Senders...), append(q.Hashes, more.Hashes...)
	if q.All || more.All || len(q.Senders)+len(q.Hashes) > maxQueried {
		*q = Query{All: true}
	}
}

// Networked reports whether the pool may have other nodes.
func (p *Pool) Networked() bool { return p.opts.Network != nil }

// Linked reports whether the pool has a connection to a node.
func (p *Pool) Linked(key ed25519.PublicKey) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.linked(nodeID(key))
}

func (p *Pool) linked(node nodeID) bool {
	return slices.ContainsFunc(p.mu.links, func(l *link) bool { return l.node == node })
}

// Sync returns once this node has every block that another node had published before the call, and
// the waiting transactions that q selects (invariant 10). It returns after a second at the latest,
// or when ctx ends. It does not wait for a node that is down, or that has missed an earlier deadline
// and has not recovered.
func (p *Pool) Sync(ctx context.Context, q Query) {
	p.awaitStart(ctx)
	p.mu.Lock()
	p.noteQuestion(q.Senders, false)
	p.mu.Unlock()
	p.ask(ctx, question{Query: q}, patience, func(*link) bool { return true })
}

// ask puts a question to the nodes of some links, and waits for their answers and their heads.
func (p *Pool) ask(ctx context.Context, q question, bound time.Duration, whom func(*link) bool) {
	var rounds []*round
	now := time.Now()
	p.mu.Lock()
	for _, l := range p.mu.links {
		if l.gives && whom(l) && l.silence(now) < bound {
			rounds = append(rounds, l.join(q, now))
		}
	}
	p.mu.Unlock()
	if len(rounds) == 0 {
		return
	}
	bounded, cancel := context.WithTimeout(ctx, bound)
	defer cancel()
	for _, r := range rounds {
		select {
		case <-r.done:
			if r.head > 0 && p.reach(bounded, r.head) != nil && ctx.Err() == nil {
				r.link.doubted.Store(r.head)
			}
		case <-bounded.Done():
		}
	}
	if bounded.Err() != nil && ctx.Err() == nil {
		p.metrics.late.Inc()
	}
}

// maxBehind bounds the wait of Current.
const maxBehind = 5 * time.Second

// Current is Sync for a caller that must not use an old state, such as for a nonce. It also waits for Run, and for
// the newest block that an honest member has reported, which takes longer than Sync may after a restart.
// It returns an error if this node is still starting or behind after five seconds.
func (p *Pool) Current(ctx context.Context, q Query) error {
	bounded, cancel := context.WithTimeout(ctx, maxBehind)
	defer cancel()
	select {
	case <-p.running:
	case <-bounded.Done():
		return cmp.Or(ctx.Err(), errors.New("this node is starting, or has had no quorum since its start, so it does not know the newest transactions"))
	}
	p.Sync(ctx, q)
	heads := make(map[nodeID]uint64)
	p.mu.Lock()
	for _, l := range p.mu.links {
		if l.member {
			heads[l.node] = max(heads[l.node], l.head)
		}
	}
	proven, _ := honest(slices.Sorted(maps.Values(heads)), p.mu.roster.MayLie)
	p.mu.Unlock()
	if p.reach(bounded, proven) != nil {
		return fmt.Errorf("this node is catching up: it has block %d, the network has block %d", p.head.Load().Number, proven>>openBits)
	}
	return nil
}

// honest returns the highest of some members' ascending numbers that an honest member has reached.
func honest(numbers []uint64, mayLie int) (_ uint64, ok bool) {
	if len(numbers) <= mayLie {
		return 0, false
	}
	return numbers[len(numbers)-1-mayLie], true
}

// Reach returns nil once the pool knows the block with a number, or ctx's error.
func (p *Pool) Reach(ctx context.Context, block uint64) error {
	return p.reach(ctx, progressOf(block, 0))
}

// openBits has room for the transactions of a block with 20 billion gas.
const openBits = 20

// progressOf returns a number that grows with a node's head, and with the transactions of its open block.
func progressOf(head, open uint64) uint64 {
	return min(head, math.MaxUint64>>openBits)<<openBits | min(open, 1<<openBits-1)
}

// progress returns how far the pool knows the chain. The caller holds mu.
func (p *Pool) progress() uint64 { return progressOf(p.head.Load().Number.Uint64(), uint64(p.mu.open)) }

// published returns the head that clients may have seen here, and the transactions of its open block.
func (p *Pool) published() (head, open uint64) {
	head = p.chain.CurrentHeader().Number.Uint64()
	p.mu.Lock()
	defer p.mu.Unlock()
	if known := p.head.Load().Number.Uint64(); known >= head {
		return known, uint64(p.mu.open)
	}
	return head, 0
}

// reach is Reach for a result of progressOf.
func (p *Pool) reach(ctx context.Context, progress uint64) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.awaitEntries(ctx, func() bool { return p.progress() >= progress })
}

// awaitEntries returns nil once done holds, which it checks after each entry, or ctx's error. The caller
// holds mu, which is released during the wait.
func (p *Pool) awaitEntries(ctx context.Context, done func() bool) error {
	for !done() {
		if err := ctx.Err(); err != nil {
			return err
		}
		if p.mu.moved == nil {
			p.mu.moved = make(chan struct{})
		}
		moved := p.mu.moved
		p.mu.Unlock()
		select {
		case <-moved:
		case <-ctx.Done():
		}
		p.mu.Lock()
	}
	return nil
}

// awaitStart waits until Run has tried to reach each member, because a node without links neither
// sees the transactions of others nor shows its own.
func (p *Pool) awaitStart(ctx context.Context) {
	select {
	case <-p.started:
		return
	default:
	}
	select {
	case <-p.started:
	case <-time.After(patience):
		p.start()
	case <-ctx.Done():
	}
}

// Run keeps a link to each member until ctx ends. Without a Network it returns at once. quorum returns
// an error while this node's appends cannot be ordered; the node then shares all its transactions.
func (p *Pool) Run(ctx context.Context, quorum func() error) {
	if !p.Networked() {
		return
	}
	var running, first sync.WaitGroup
	defer running.Wait()
	var dialling sync.Map // has the nodeID of each member with a dial or a dialled link
	connect := func(tried *sync.WaitGroup) {
		for _, key := range p.tend(quorum() != nil) {
			if _, busy := dialling.LoadOrStore(nodeID(key), nil); !busy {
				tried.Add(1)
				running.Go(func() {
					defer dialling.Delete(nodeID(key))
					p.dial(ctx, key, tried.Done)
				})
			}
		}
	}
	begin := sync.OnceFunc(func() {
		p.start()
		close(p.running)
	})
	defer time.AfterFunc(patience, begin).Stop() // a dial may hang
	connect(&first)
	running.Go(func() {
		first.Wait()
		p.ask(ctx, question{}, patience, func(*link) bool { return true }) // the answers follow the pools
		begin()
	})
	for range wait.Ticks(ctx, tendInterval) {
		connect(new(sync.WaitGroup))
	}
}

// tend does what is due by the clock, and returns the members without a link.
func (p *Pool) tend(stalled bool) (missing []ed25519.PublicKey) {
	roster := p.opts.Network.Roster()
	p.mu.Lock()
	links := slices.Clone(p.mu.links)
	p.mu.Unlock()
	gives := make([]bool, len(links))
	for i, l := range links {
		gives[i] = p.opts.Network.MayAppend([]byte(l.node))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.setRoster(roster)
	for voter := range p.mu.votes {
		if voter != self && !roster.has(voter) {
			delete(p.mu.votes, voter)
		}
	}
	for i, l := range links {
		p.grant(l, gives[i])
		if l.silence(time.Now()) > maxSilence {
			l.end(errors.New("no answer"))
		}
	}
	p.shareFor(Query{All: stalled || !p.mayAppend()})
	p.takeOver(p.opts.Now())
	return slices.DeleteFunc(slices.Clone(roster.Members), func(key ed25519.PublicKey) bool { return p.linked(nodeID(key)) })
}

// setRoster notes the members. The caller holds mu.
func (p *Pool) setRoster(r Roster) {
	p.mu.roster = r
	p.hinting.Store(len(r.Members) > 0)
}

// grant sets the rights of a link's node.
func (p *Pool) grant(l *link, gives bool) {
	if gives != l.gives {
		l.tell = true
		wait.Notify(l.wake)
	}
	if l.member, l.gives = p.mu.roster.has(l.node), gives; gives {
		p.mu.givers[l.node] = time.Now()
	}
}

// mayAppend reports whether this node's transactions can reach the log. A member's can, at least
// later. An observer, such as a removed member, needs a member that says so. The caller holds mu.
func (p *Pool) mayAppend() bool {
	return p.mu.roster.Member || len(p.mu.roster.Members) == 0 ||
		slices.ContainsFunc(p.mu.links, func(l *link) bool { return l.member && l.takes })
}

// dial serves a link to a member until it breaks. It calls tried when the link exists or the dial
// has failed.
func (p *Pool) dial(ctx context.Context, key ed25519.PublicKey, tried func()) {
	conn, err := p.opts.Network.Dial(ctx, key)
	if err != nil {
		p.opts.Logger.Debug("no link to the pool of a member", "peer", common.Bytes2Hex(key), "err", err)
		tried()
		return
	}
	l := p.link(ctx, conn, key, true)
	tried()
	l.serve()
}

// ServePeer serves a connection that another node has dialled, until it breaks or ctx ends. It
// closes conn.
func (p *Pool) ServePeer(ctx context.Context, conn net.Conn, from ed25519.PublicKey) {
	p.link(ctx, conn, from, false).serve()
}

// handOverTime bounds the wait of HandOver for the log.
const handOverTime = 2 * time.Second

// HandOver prepares a clean stop, after the last client has left. If the log orders, HandOver waits
// for the blocks with this node's executable transactions. Then it gives the rest to the other
// nodes, and waits until they have reached this node's head.
func (p *Pool) HandOver(ctx context.Context, ordering bool) {
	if ordering {
		bounded, cancel := context.WithTimeout(ctx, handOverTime)
		for _, hash := range p.lastOwn() {
			if p.Await(bounded, hash) != nil {
				break
			}
		}
		cancel()
	}
	p.mu.Lock()
	p.shareFor(Query{All: true})
	p.mu.Unlock()
	p.ask(ctx, question{Reach: p.head.Load().Number.Uint64()}, patience, func(*link) bool { return true })
}
