package comet

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/cometbft/cometbft/mempool"
	"github.com/cometbft/cometbft/p2p"
	protomem "github.com/cometbft/cometbft/proto/tendermint/mempool"
	"google.golang.org/protobuf/encoding/protowire"

	"ledgerd/consensus"
	"ledgerd/consensus/peer/budget"
	"ledgerd/consensus/wait"
)

// A gossip is our part of the connections between members. Each member sends its own appends
// directly to every other member, so that the next proposer has them. Appends that are not in a
// block after a while are sent again, because a busy or absent member has dropped them. Members
// also report their progress.
type gossip struct {
	p2p.BaseReactor
	pool  *pool
	check func(consensus.Record) error // whether a block could hold a record of another member

	mu struct {
		sync.Mutex
		mine    report
		reports map[p2p.ID]report
		last    map[p2p.ID]time.Time // of each peer's last message
		peers   map[p2p.ID]*talk
		told    chan struct{}
	}
	reported func() // called when a report has changed
	wait     sync.WaitGroup
}

// A talk is the sending goroutine of one peer.
type talk struct {
	peer   p2p.Peer
	cancel context.CancelFunc
}

const (
	gossipChannel = mempool.MempoolChannel
	gossipBytes   = 1 << 20                // of one message, unless one transaction is larger
	resendAfter   = 500 * time.Millisecond // for transactions that are not in a block
	sendRetry     = 2 * time.Millisecond   // while a peer's queue is full
	foreignTTL    = 30 * time.Second
)

func newGossip(p *pool, check func(consensus.Record) error) *gossip {
	g := &gossip{pool: p, check: check, reported: func() {}}
	g.mu.last = map[p2p.ID]time.Time{}
	g.mu.reports, g.mu.peers, g.mu.told = map[p2p.ID]report{}, map[p2p.ID]*talk{}, make(chan struct{})
	g.BaseReactor = *p2p.NewBaseReactor("Gossip", g)
	return g
}

// GetChannels implements p2p.Reactor.
func (*gossip) GetChannels() []*p2p.ChannelDescriptor {
	return []*p2p.ChannelDescriptor{{
		ID: gossipChannel, Priority: 5, SendQueueCapacity: 16,
		RecvMessageCapacity: gossipBytes + consensus.MaxRecordBytes + 64<<10,
		MessageType:         &protomem.Message{},
	}}
}

// AddPeer implements p2p.Reactor.
func (g *gossip) AddPeer(peer p2p.Peer) {
	ctx, cancel := context.WithCancel(context.Background())
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.IsRunning() {
		cancel()
		return
	}
	if old := g.mu.peers[peer.ID()]; old != nil {
		old.cancel()
	}
	g.mu.peers[peer.ID()] = &talk{peer, cancel}
	g.wait.Go(func() { g.talk(ctx, peer) })
}

// RemovePeer implements p2p.Reactor.
func (g *gossip) RemovePeer(peer p2p.Peer, _ any) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if t := g.mu.peers[peer.ID()]; t != nil && t.peer == peer {
		t.cancel()
		delete(g.mu.peers, peer.ID())
	}
}

// OnStop implements service.Service.
func (g *gossip) OnStop() {
	g.mu.Lock()
	for _, t := range g.mu.peers {
		t.cancel()
	}
	g.mu.Unlock()
	g.wait.Wait()
}

// talk sends to one peer until ctx ends or the peer is gone.
func (g *gossip) talk(ctx context.Context, peer p2p.Peer) {
	again := time.NewTicker(resendAfter)
	defer again.Stop()
	var last uint64
	var sent *report
	for ctx.Err() == nil {
		mine, told := g.own()
		txs, number, added := g.pool.after(last, gossipBytes, time.Time{})
		if sent == nil || *sent != mine {
			txs = append(txs, mine.encode())
		}
		if len(txs) > 0 {
			if !g.send(ctx, peer, txs) {
				return
			}
			last, sent = number, &mine
			continue
		}
		select {
		case <-added:
		case <-told:
		case now := <-again.C:
			old, _, _ := g.pool.after(0, gossipBytes, now.Add(-resendAfter))
			if !g.send(ctx, peer, append(old, mine.encode())) {
				return
			}
		case <-ctx.Done():
		}
	}
}

// send sends a message, and waits while the peer's queue is full. It returns false when the peer is
// gone.
func (g *gossip) send(ctx context.Context, peer p2p.Peer, txs [][]byte) bool {
	for peer.IsRunning() {
		if peer.TrySend(p2p.Envelope{ChannelID: gossipChannel, Message: &protomem.Txs{Txs: txs}}) {
			return true
		}
		if wait.Sleep(ctx, sendRetry) != nil {
			return false
		}
	}
	return false
}

// Receive implements p2p.Reactor. It runs on the peer's own goroutine, so a peer that causes much
// work delays only itself. A member that breaks the protocol is disconnected. It may reconnect,
// because its votes are still wanted.
func (g *gossip) Receive(e p2p.Envelope) {
	msg, ok := e.Message.(*protomem.Txs)
	if !ok {
		g.Switch.StopPeerForError(e.Src, fmt.Errorf("message of type %T", e.Message))
		return
	}
	g.mu.Lock()
	g.mu.last[e.Src.ID()] = time.Now()
	g.mu.Unlock()
	from := guarded(e.Src)
	debt := from.Charge(budget.Checked, 0)
	for _, tx := range msg.GetTxs() {
		if tx[0] == kindRecord { // countItems has refused empty ones
			if debt > 0 { // its sender repeats it, whereas a wait would delay the sender's votes
				continue
			}
			debt = from.Charge(budget.Checked, signatureWork+time.Duration(len(tx))*budget.ByteWork)
		}
		if err := g.receive(e.Src.ID(), tx); err != nil {
			g.Switch.StopPeerForError(e.Src, err)
			return
		}
	}
}

// receive handles one item of a peer's message. An error means that no honest member sends such an
// item.
func (g *gossip) receive(from p2p.ID, tx []byte) error {
	if len(tx) > 0 && tx[0] == kindReport {
		r, err := decodeReport(tx)
		if err == nil {
			g.mu.Lock()
			changed := g.mu.reports[from] != r
			g.mu.reports[from] = r
			g.mu.Unlock()
			if changed {
				g.reported()
			}
		}
		return err
	}
	t, err := decodeTransaction(tx)
	if err != nil {
		return err
	}
	if t.barrier == nil && g.check(t.record) != nil { // void here, though maybe not at its sender
		return nil
	}
	g.pool.addForeign(tx, from, time.Now())
	return nil
}

// tell sets this member's report.
func (g *gossip) tell(r report) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if sealed := r.sealed != g.mu.mine.sealed; sealed { // the rest can wait
		close(g.mu.told)
		g.mu.told = make(chan struct{})
	}
	g.mu.mine = r
}

func (g *gossip) own() (report, <-chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.mine, g.mu.told
}

// heard returns the last report of a member, or false if there was none.
func (g *gossip) heard(id p2p.ID) (report, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	r, ok := g.mu.reports[id]
	return r, ok
}

// silent reports whether a member has missed three of its regular reports. Its connection outlives a
// partition by many seconds.
func (g *gossip) silent(id p2p.ID) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return time.Since(g.mu.last[id]) > 3*resendAfter
}

// countItems returns the number of items in an encoded message. It refuses items that are too short
// for any transaction, because each would grow twelvefold when it is decoded.
func countItems(message []byte) (items int, _ error) {
	list, rest := firstField(message)
	for ; len(list) > 0 && len(rest) == 0; items++ {
		var item []byte
		if item, list = firstField(list); len(item) < barrierBytes {
			return items, fmt.Errorf("%w: a transaction of %d bytes", consensus.ErrInvalid, len(item))
		}
	}
	if items == 0 {
		return 0, fmt.Errorf("%w: not one list of transactions", consensus.ErrInvalid)
	}
	return items, nil
}

// firstField returns the content of the first field of a message, or nil unless that has bytes.
func firstField(message []byte) (content, rest []byte) {
	if _, kind, tag := protowire.ConsumeTag(message); tag > 0 && kind == protowire.BytesType {
		if content, size := protowire.ConsumeBytes(message[tag:]); size > 0 {
			return content, message[tag+size:]
		}
	}
	return nil, nil
}
