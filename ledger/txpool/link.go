package txpool

import (
	"bufio"
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"

	"ledgerd/consensus/peer/budget"
	"ledgerd/consensus/wait"
)

// A message passes between two pools, in either direction: its length in four bytes (big endian),
// then its RLP. The version of package peer covers the format. A link begins with the whole pool
// and the votes of each side.
type message struct {
	Votes    []vote
	Copies   []txCopy
	Question *question `rlp:"nil"` // a node has one unanswered question at most
	Answers  bool      // this message and the earlier ones have what the question asked for
	Head     uint64    // with an answer: the number of the newest published block
	Takes    bool      // the sending node lets the receiving one append
	// With an answer: the transactions in the open block after Head. Version 1.0 has no open blocks, and
	// refuses this field.
	Open uint64 `rlp:"optional"`
}

// work estimates the time that the receiver needs for m. It recovers the sender of each copy.
func (m message) work() time.Duration {
	micros := 10 + len(m.Votes) + 50*len(m.Copies)
	if q := m.Question; q != nil {
		micros += len(q.Query.Senders) + len(q.Query.Hashes)
		if q.Query.All {
			micros += maxQueried
		}
	}
	return time.Duration(micros) * time.Microsecond
}

// A txCopy is a waiting transaction.
type txCopy struct {
	Raw     []byte // EIP-2718
	Stamp   uint64 // see custody
	Queued  uint64 // nanoseconds of its TTL that have passed
	Relayed bool   // the sending node has not promised it
}

// A question asks for transactions and for the head.
type question struct {
	Query Query
	Reach uint64 // the answer waits for the block with this number
}

const (
	// A message ends after chunkBytes of transactions, or chunkItems of transactions or votes. The
	// last transaction may be as large as a batch.
	chunkBytes      = 256 << 10
	chunkItems      = 1024
	maxMessageBytes = 1 << 20

	// maxSilence is the time without an answer after which a link counts as broken.
	maxSilence = 5 * time.Second
)

// errProtocol reports a message that no honest node sends. It ends the link.
var errProtocol = errors.New("invalid message")

// A link is a connection to the pool of another node. Two nodes that dial each other at the same
// time have two.
type link struct {
	pool    *Pool
	node    nodeID
	dialled bool
	conn    net.Conn
	running context.Context // ends with the link
	end     context.CancelCauseFunc
	wake    chan struct{} // tells write that there is something to send
	tasks   sync.WaitGroup
	// doubted is a peer's progress that the local chain did not reach in time. Until the chain reaches
	// it, no read waits for this peer's heads.
	doubted atomic.Uint64

	// Guarded by Pool.mu.
	member, gives bool          // the other node may vote; it may append
	takes, tell   bool          // it lets this node append; it has not been told of gives
	head          uint64        // the progress in its last answer
	outbox        []common.Hash // transactions to send, if they are still in the pool
	limit         int           // of outbox
	votes         []vote        // to send
	open, next    *round        // the question that was sent; the question that waits for its answer
	asked         bool          // the other node waits for an answer
	answer        bool          // which is due
}

// A round is a question that several callers share. A caller never joins a question that was sent,
// because the answer may be older than the call.
type round struct {
	question
	link  *link
	begun time.Time
	done  chan struct{} // closed with the answer, or with the link
	head  uint64        // the progress in the answer; 0: do not wait
}

// link adds a link, and ends an earlier one of the same node and direction. The caller calls serve.
func (p *Pool) link(ctx context.Context, conn net.Conn, key ed25519.PublicKey, dialled bool) *link {
	l := &link{pool: p, node: nodeID(key), dialled: dialled, conn: conn, tell: true, wake: make(chan struct{}, 1)}
	l.running, l.end = context.WithCancelCause(ctx)
	roster, gives := p.opts.Network.Roster(), p.opts.Network.MayAppend(key)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.setRoster(roster)
	p.grant(l, gives)
	for _, old := range p.mu.links {
		if old.node == l.node && old.dialled == dialled {
			old.end(errors.New("the node has connected again"))
		}
	}
	p.mu.links = append(p.mu.links, l)
	l.votes = p.ownVotes()
	for _, s := range p.mu.senders {
		for _, e := range s.list {
			l.outbox = append(l.outbox, e.hash)
		}
	}
	l.limit = len(l.outbox) + 4*p.opts.MaxTransactions
	wait.Notify(l.wake)
	return l
}

// serve runs the link until it ends, and removes it.
func (l *link) serve() {
	p := l.pool
	l.tasks.Go(func() { l.end(l.write()) })
	l.tasks.Go(func() { l.end(l.read()) })
	<-l.running.Done()
	p.mu.Lock()
	p.mu.links = slices.DeleteFunc(p.mu.links, func(other *link) bool { return other == l })
	for _, r := range []*round{l.open, l.next} {
		if r != nil {
			close(r.done)
		}
	}
	l.open, l.next = nil, nil
	p.mu.Unlock()
	l.conn.Close()
	l.tasks.Wait()
	cause := context.Cause(l.running)
	if tunnel, ok := l.conn.(budget.Conn); ok && errors.Is(cause, errProtocol) {
		tunnel.Blame(fmt.Errorf("link to its pool: %w", cause))
	}
	p.opts.Logger.Debug("link to the pool of a node ended", "peer", common.Bytes2Hex([]byte(l.node)), "err", cause)
}

var errSlow = errors.New("the node does not read")

// offer queues a transaction. It ends a link that is too far behind; the next one begins with the
// whole pool. The caller holds Pool.mu, as for the next three methods.
func (l *link) offer(hash common.Hash) {
	if len(l.outbox) >= l.limit {
		l.end(errSlow)
		return
	}
	l.outbox = append(l.outbox, hash)
	wait.Notify(l.wake)
}

// offerVote is offer for a vote.
func (l *link) offerVote(v vote) {
	if len(l.votes) >= 2*maxVotes {
		l.end(errSlow)
		return
	}
	l.votes = append(l.votes, v)
	wait.Notify(l.wake)
}

// join adds a question to the next round.
func (l *link) join(q question, now time.Time) *round {
	if l.next == nil {
		l.next = &round{link: l, begun: now, done: make(chan struct{})}
	}
	l.next.Query.add(q.Query)
	l.next.Reach = max(l.next.Reach, q.Reach)
	if l.open == nil {
		wait.Notify(l.wake)
	}
	return l.next
}

// silence returns how long the oldest question has been waiting.
func (l *link) silence(now time.Time) time.Duration {
	for _, r := range []*round{l.open, l.next} {
		if r != nil {
			return now.Sub(r.begun)
		}
	}
	return 0
}

// write sends what is queued. A question or an answer follows everything that was queued before.
func (l *link) write() error {
	for {
		select {
		case <-l.wake:
		case <-l.running.Done():
			return nil
		}
		hashes, votes, last, more := l.takeQueued()
		for more {
			m := message{Takes: last.Takes}
			n := min(len(votes), chunkItems)
			m.Votes, votes = votes[:n], votes[n:]
			m.Copies, hashes = l.pool.copies(hashes)
			if more = len(hashes)+len(votes) > 0; !more {
				m.Question, m.Answers = last.Question, last.Answers
			}
			if m.Answers { // after copies, so that the head has the transactions that have left the pool
				m.Head, m.Open = l.pool.published()
			}
			if err := writeMessage(l.conn, m); err != nil {
				return err
			}
		}
	}
}

func (l *link) takeQueued() (hashes []common.Hash, votes []vote, last message, some bool) {
	l.pool.mu.Lock()
	defer l.pool.mu.Unlock()
	hashes, votes, l.outbox, l.votes = l.outbox, l.votes, nil, nil
	if l.open == nil && l.next != nil {
		l.open, l.next = l.next, nil
		last.Question = &l.open.question
	}
	if l.answer {
		last.Answers, l.answer, l.asked = true, false, false
	}
	some = len(hashes)+len(votes) > 0 || last.Answers || last.Question != nil || l.tell
	last.Takes, l.tell = l.gives, false
	return hashes, votes, last, some
}

// copies returns the transactions for one message, and the remaining hashes.
func (p *Pool) copies(hashes []common.Hash) (copies []txCopy, rest []common.Hash) {
	var entries []*entry
	p.mu.Lock()
	for bytes := 0; len(hashes) > 0 && len(entries) < chunkItems && bytes < chunkBytes; hashes = hashes[1:] {
		if e := p.mu.all[hashes[0]]; e != nil {
			copies, entries, bytes = append(copies, p.copyOf(e)), append(entries, e), bytes+e.size
		}
	}
	p.mu.Unlock()
	for i, e := range entries {
		copies[i].Raw = e.encoding()
	}
	return copies, hashes
}

// read handles the other node's messages in their order.
func (l *link) read() error {
	for in := bufio.NewReader(l.conn); ; {
		m, err := readMessage(in)
		if tunnel, ok := l.conn.(budget.Conn); ok && err == nil {
			tunnel.Spend(m.work())
		}
		if err == nil {
			err = l.take(m)
		}
		if err == nil {
			err = l.converse(m)
		}
		if err != nil {
			return err
		}
	}
}

// take gives the votes and copies of a message to the pool, as far as the other node has the right.
func (l *link) take(m message) error {
	if len(m.Votes)+len(m.Copies) == 0 {
		return nil
	}
	p := l.pool
	p.mu.Lock()
	for _, v := range m.Votes {
		if l.member && p.plausible(v.Stamp) {
			p.tally(l.node, v)
		}
	}
	gives := l.gives || time.Since(p.mu.givers[l.node]) < partingTime
	p.mu.Unlock()
	for _, c := range m.Copies {
		if !gives || l.running.Err() != nil {
			break
		}
		if err := p.receive(l, c); err != nil {
			return err
		}
	}
	return p.Write() // a vote or a copy may have removed an own transaction
}

// converse handles the answer and the question of a message.
func (l *link) converse(m message) error {
	p := l.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	l.takes = m.Takes
	if m.Answers {
		if l.open == nil {
			return fmt.Errorf("%w: an answer without a question", errProtocol)
		}
		if l.head = progressOf(m.Head, m.Open); l.doubted.Load() <= p.progress() {
			l.open.head = l.head
		}
		close(l.open.done)
		if l.open = nil; l.next != nil {
			wait.Notify(l.wake)
		}
	}
	q := m.Question
	if q == nil {
		return nil
	}
	if l.asked {
		return fmt.Errorf("%w: a second question before the answer", errProtocol)
	}
	l.asked = true
	p.noteQuestion(q.Query.Senders, true)
	// A member answers for its observers too, because the asking node may have no link to them.
	observer := func(other *link) bool {
		return p.mu.roster.Member && !other.member && other.gives && other.node != l.node
	}
	if q.Reach == 0 && !slices.ContainsFunc(p.mu.links, observer) {
		l.reply(q.Query)
		return nil
	}
	l.tasks.Go(func() {
		p.ask(l.running, question{Query: q.Query}, patience/2, observer)
		ctx, cancel := context.WithTimeout(l.running, patience/2)
		defer cancel()
		_ = p.Reach(ctx, q.Reach) // a lagging node answers anyway
		p.mu.Lock()
		defer p.mu.Unlock()
		l.reply(q.Query)
	})
	return nil
}

// reply queues the answer to a query. The caller holds Pool.mu.
func (l *link) reply(q Query) {
	l.pool.shareFor(q)
	l.answer = true
	wait.Notify(l.wake)
}

const lengthBytes = 4

func writeMessage(w io.Writer, m message) error {
	body, err := rlp.EncodeToBytes(&m)
	if err != nil {
		return err
	}
	_, err = w.Write(append(binary.BigEndian.AppendUint32(make([]byte, 0, lengthBytes+len(body)), uint32(len(body))), body...))
	return err
}

func readMessage(r io.Reader) (m message, err error) {
	var length [lengthBytes]byte
	if _, err := io.ReadFull(r, length[:]); err != nil {
		return m, err
	}
	n := binary.BigEndian.Uint32(length[:])
	if n > maxMessageBytes {
		return m, fmt.Errorf("%w: %d bytes, the limit is %d", errProtocol, n, maxMessageBytes)
	}
	body := make([]byte, n)
	if _, err := io.ReadFull(r, body); err != nil {
		return m, err
	}
	if err := rlp.DecodeBytes(body, &m); err != nil {
		return m, fmt.Errorf("%w: %v", errProtocol, err)
	}
	if q := m.Question; max(len(m.Votes), len(m.Copies)) > chunkItems || q != nil && len(q.Query.Senders)+len(q.Query.Hashes) > maxQueried {
		return m, fmt.Errorf("%w: too many items", errProtocol)
	}
	return m, nil
}
