package comet

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"sync"
	"sync/atomic"
	"time"

	cs "github.com/cometbft/cometbft/consensus"
	"github.com/cometbft/cometbft/evidence"
	"github.com/cometbft/cometbft/p2p"
	cmtcons "github.com/cometbft/cometbft/proto/tendermint/consensus"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	"github.com/cometbft/cometbft/types"

	"ledgerd/consensus"
	"ledgerd/consensus/peer/budget"
)

// A guard stands between CometBFT's connections and its reactors, and charges each message to the
// member at the other end (invariant 11). It delays a member that is over its budget, and drops none
// of the messages, because CometBFT sends each vote only once.
type guard struct {
	chainID    string
	validators *types.ValidatorSet
	accounts   map[p2p.ID]*account
	round      *atomic.Pointer[currentRound]
	wake       func()              // causes a block, which empties CometBFT's write-ahead log
	hangUp     func(p2p.Peer, any) // with a reason
	refused    atomic.Uint64       // connections that have ended for an invalid message
}

// An account has what a member has used, on all its connections.
type account struct {
	*budget.Account
	member consensus.Member

	mu struct {
		sync.Mutex
		round        currentRound // of this node
		votes, parts int          // received in that round; proposals count as votes
	}
}

func (a *account) blame(reason budget.Reason, err error) {
	a.Blame(reason, fmt.Errorf("%v: %w", a.member, err))
}

// Estimates of work. Measured times would include waits for the consensus.
const (
	messageWork   = 20 * time.Microsecond
	signatureWork = 50 * time.Microsecond
	byteWork      = 8 * time.Nanosecond // CometBFT encrypts and writes each KiB separately
)

// The consensus handles the votes and block parts of all members on one goroutine, and first writes
// each to its log. So each round has a quota of them, a few times what an honest member sends. Each
// further message waits.
const (
	votesPerMember = 8
	partsPerRound  = 2 * maxBlockBytes / int(types.BlockPartSizeBytes)
	votePause      = 10 * time.Millisecond
	partPause      = 100 * time.Millisecond
)

// voteSample says that the guard verifies one vote in so many. The consensus verifies them too, but
// does not report the sender of a false one.
const voteSample = 64

// admit waits until a message may go to its reactor. An error means that no honest member sends it.
func (g *guard) admit(from *guardedPeer, message any) error {
	switch m := message.(type) {
	case *cmtcons.Vote:
		g.count(from, &from.mu.votes, votesPerMember*g.validators.Size(), votePause)
		if rand.N(voteSample) == 0 {
			return g.verify(m.Vote)
		}
	case *cmtcons.Proposal:
		g.count(from, &from.mu.votes, votesPerMember*g.validators.Size(), votePause)
	case *cmtcons.BlockPart:
		g.count(from, &from.mu.parts, partsPerRound, partPause)
	case *cmtcons.ProposalPOL: // CometBFT would repeat the votes without end that have no bit
		if m.ProposalPol.Bits != int64(g.validators.Size()) {
			return fmt.Errorf("a list of %d votes", m.ProposalPol.Bits)
		}
	case *cmtproto.EvidenceList:
		from.spend(budget.Received, time.Duration(len(m.Evidence))*10*signatureWork) // with the reads of their blocks
	}
	return nil
}

// count adds a message to one of the sender's counters, and waits if that is above its quota.
func (g *guard) count(from *guardedPeer, counter *int, quota int, pause time.Duration) {
	from.mu.Lock()
	if now := g.round.Load(); now.height != from.mu.round.height || now.round != from.mu.round.round {
		from.mu.round, from.mu.votes, from.mu.parts = *now, 0, 0
	}
	*counter++
	excess := *counter - quota
	from.mu.Unlock()
	if excess == 1 {
		from.blame(budget.Rate, fmt.Errorf("more than %d votes or block parts in one round", quota))
		g.wake()
	}
	if excess > 0 {
		from.pause(pause)
	}
}

func (g *guard) verify(encoded *cmtproto.Vote) error {
	if encoded == nil {
		return types.ErrVoteNil
	}
	vote, err := types.VoteFromProto(encoded)
	if err != nil {
		return err
	}
	_, voter := g.validators.GetByIndex(vote.ValidatorIndex)
	if voter == nil {
		return types.ErrVoteInvalidValidatorIndex
	}
	return vote.Verify(g.chainID, voter.PubKey)
}

// A guardedPeer is a connection as the reactors see it.
type guardedPeer struct {
	p2p.Peer
	*account
	guard   *guard
	sending atomic.Int64 // calls of Send
	ended   sync.Once
}

const guardedKey = "guarded" // under which a p2p.Peer has its guardedPeer

func guarded(p p2p.Peer) *guardedPeer {
	found, _ := p.Get(guardedKey).(*guardedPeer)
	return found
}

// maxSending bounds the messages that wait for a member which does not read. CometBFT keeps two
// goroutines for each of them.
const maxSending = 1024

// Send implements p2p.Peer. A member can ask for the same blocks and votes again and again, by false
// reports of its state. Each member has its own goroutines for these, so no other member waits.
func (p *guardedPeer) Send(e p2p.Envelope) bool {
	switch m := e.Message.(type) {
	case *cmtcons.BlockPart:
		p.spend(budget.Sent, 2*messageWork+time.Duration(len(m.Part.Bytes))*byteWork)
	case *cmtcons.Vote, *cmtcons.Proposal:
		p.spend(budget.Sent, 2*messageWork)
	}
	defer p.sending.Add(-1)
	if p.sending.Add(1) > maxSending {
		err := fmt.Errorf("it has not read %d messages", maxSending)
		p.blame(budget.Slow, err)
		p.guard.hangUp(p.Peer, err)
		return false
	}
	return p.Peer.Send(e)
}

func (p *guardedPeer) spend(lane budget.Lane, work time.Duration) {
	if debt := p.Charge(lane, work); debt > 0 {
		p.pause(debt)
	}
}

func (p *guardedPeer) pause(d time.Duration) {
	select {
	case <-time.After(d):
	case <-p.Quit():
	}
}

// A guardedReactor gives its reactor only guardedPeers, and only the messages that the guard admits.
type guardedReactor struct {
	p2p.Reactor
	guard *guard
}

var _ p2p.MsgBytesFilter = guardedReactor{}

// GetChannels implements p2p.Reactor. CometBFT would accept a megabyte on each channel.
func (r guardedReactor) GetChannels() []*p2p.ChannelDescriptor {
	channels := r.Reactor.GetChannels()
	for _, c := range channels {
		switch c.ID {
		case cs.StateChannel, cs.VoteChannel, cs.VoteSetBitsChannel:
			c.RecvMessageCapacity = 2 << 10
		case cs.DataChannel:
			c.RecvMessageCapacity = int(types.BlockPartSizeBytes) + 2<<10
		case evidence.EvidenceChannel:
			c.RecvMessageCapacity = maxEvidenceBytes + 2<<10
		}
	}
	return channels
}

// InitPeer implements p2p.Reactor.
func (r guardedReactor) InitPeer(p p2p.Peer) p2p.Peer {
	if guarded(p) == nil {
		p.Set(guardedKey, &guardedPeer{Peer: p, account: r.guard.accounts[p.ID()], guard: r.guard})
	}
	return r.Reactor.InitPeer(guarded(p))
}

// FilterMsgBytes implements p2p.MsgBytesFilter. It sees each message before it is decoded.
func (guardedReactor) FilterMsgBytes(channel byte, from p2p.Peer, message []byte) (err error) {
	items := 0
	if channel == gossipChannel {
		items, err = countItems(message)
	}
	guarded(from).spend(budget.Received, messageWork+time.Duration(len(message))*byteWork+time.Duration(items)*time.Microsecond)
	return err
}

// Receive implements p2p.Reactor.
func (r guardedReactor) Receive(e p2p.Envelope) {
	from := guarded(e.Src)
	if err := r.guard.admit(from, e.Message); err != nil {
		r.guard.hangUp(from, err)
	} else if e.Src = from; from.IsRunning() { // a closed connection still delivers its buffer
		r.Reactor.Receive(e)
	}
}

// undecodable matches the errors with which a connection refuses a message. They have no types.
var undecodable = regexp.MustCompile("^recovered from panic|^unknown (channel|message type)|message exceeds")

// RemovePeer implements p2p.Reactor. A reactor that refuses a message passes its guardedPeer to the
// switch, whereas a connection that fails passes the bare peer.
func (r guardedReactor) RemovePeer(p p2p.Peer, reason any) {
	from := guarded(p)
	if err, failed := reason.(error); failed && (p == from || undecodable.MatchString(err.Error())) {
		from.ended.Do(func() {
			r.guard.refused.Add(1)
			from.blame(budget.Invalid, fmt.Errorf("invalid message: %w", err))
		})
	}
	r.Reactor.RemovePeer(from, reason)
}

// blameProposer blames the round's proposer for its block, whose header can name any member. It runs
// on the goroutine of the consensus, which holds the lock of its state.
func (l *loglet) blameProposer(verdict error) {
	state := &l.consensus.RoundState
	proposer := l.memberAt(state.Validators.GetProposer().Address)
	reason := budget.Invalid
	if errors.Is(verdict, consensus.ErrRefused) { // honest members may differ about an author's budget
		reason = budget.Rate
	}
	l.guard.accounts[peerID(proposer)].blame(reason, fmt.Errorf("proposal refused at height %d: %w", state.Height, verdict))
}
