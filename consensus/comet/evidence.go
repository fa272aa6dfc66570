package comet

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	dbm "github.com/cometbft/cometbft-db"
	"github.com/cometbft/cometbft/evidence"
	"github.com/cometbft/cometbft/p2p"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	sm "github.com/cometbft/cometbft/state"
	cmtstore "github.com/cometbft/cometbft/store"
	"github.com/cometbft/cometbft/types"
)

// maxPendingEvidence bounds the pieces of evidence about one member that wait for a block.
const maxPendingEvidence = 16

// An evidencePool is CometBFT's evidence pool with bounds. A member that signs two votes for one
// place can sign any number of them, for old heights too. Every member would verify, store and
// forward them all until blocks include them, and an idle chain makes no blocks. One pair of votes
// proves as much as a thousand for the same place, and a few places prove as much as all. The pool
// drops further evidence before verifying it. The sender stays connected, because honest members
// forward evidence, too.
//
// Evidence in a proposed block is not dropped, because all members must judge the block alike.
// maxEvidenceBytes bounds it.
type evidencePool struct {
	*evidence.Pool
	blocks *cmtstore.BlockStore

	mu struct {
		// The mutex is held while CometBFT's pool changes, because that pool counts evidence twice
		// if two peers send it at the same time. Lock order: this mutex, then CometBFT's own.
		sync.Mutex
		places  map[votePlace]bool
		members map[string]int // number of places of each member
	}
}

// A votePlace is where a member may vote once.
type votePlace struct {
	member string // address of its validator
	height int64
	round  int32
	kind   cmtproto.SignedMsgType
}

func placeOf(v *types.Vote) votePlace {
	return votePlace{string(v.ValidatorAddress), v.Height, v.Round, v.Type}
}

var _ sm.EvidencePool = (*evidencePool)(nil)

// openEvidencePool must be called after CometBFT's replay of blocks.
func openEvidencePool(db dbm.DB, states sm.Store, blocks *cmtstore.BlockStore) (*evidencePool, error) {
	if err := commitLastBlock(db, states, blocks); err != nil {
		return nil, err
	}
	cometPool, err := evidence.NewPool(db, states, blocks)
	if err != nil {
		return nil, err
	}
	p := &evidencePool{Pool: cometPool, blocks: blocks}
	p.mu.places, p.mu.members = map[votePlace]bool{}, map[string]int{}
	p.count()
	return p, nil
}

// commitLastBlock marks the evidence of the last applied block as committed. CometBFT replays that
// block after a crash, and does so without a pool. The evidence would stay pending: this node would
// propose it again, and vote for a block that holds it again. If enough members do, the consensus of
// each other member ends with a panic. Every start repeats this step, because a crash may have come
// between the replay and the step.
func commitLastBlock(db dbm.DB, states sm.Store, blocks *cmtstore.BlockStore) error {
	state, err := states.Load()
	if err != nil {
		return err
	}
	block := blocks.LoadBlock(state.LastBlockHeight)
	if block == nil || len(block.Evidence.Evidence) == 0 {
		return nil
	}
	p, err := evidence.NewPool(db, oneBlockEarlier{states}, blocks)
	if err == nil {
		p.Update(state, block.Evidence.Evidence)
	}
	return err
}

// oneBlockEarlier makes CometBFT's pool accept an update with the state that is stored.
type oneBlockEarlier struct{ sm.Store }

func (s oneBlockEarlier) Load() (sm.State, error) {
	state, err := s.Store.Load()
	state.LastBlockHeight--
	return state, err
}

// count rebuilds places and members from the pending evidence. The caller holds the lock.
func (p *evidencePool) count() {
	clear(p.mu.places)
	clear(p.mu.members)
	for e := p.EvidenceFront(); e != nil; e = e.Next() {
		if pair, ok := e.Value.(*types.DuplicateVoteEvidence); ok {
			p.note(placeOf(pair.VoteA))
		}
	}
}

// note adds a place. The caller holds the lock.
func (p *evidencePool) note(at votePlace) {
	if !p.mu.places[at] {
		p.mu.places[at] = true
		p.mu.members[at.member]++
	}
}

// wants reports whether another pair of votes for this place would prove anything new. The caller
// holds the lock.
func (p *evidencePool) wants(at votePlace) bool {
	return !p.mu.places[at] && p.mu.members[at.member] < maxPendingEvidence
}

// AddEvidence implements sm.EvidencePool, for evidence from other members. Evidence that no honest
// member sends is a *types.ErrInvalidEvidence.
func (p *evidencePool) AddEvidence(e types.Evidence) error {
	pair, ok := e.(*types.DuplicateVoteEvidence)
	if !ok { // about an attack on a light client; there are none here
		return nil
	}
	if len(pair.VoteA.Extension)+len(pair.VoteB.Extension) > 0 { // they could make it too large for any block
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	at := placeOf(pair.VoteA)
	// Without the header, which may be missing or already dropped, nobody can judge the votes.
	// Evidence can expire on its way from an honest member.
	if !p.wants(at) || expired(p.State(), e) || p.blocks.LoadBlockMeta(at.height) == nil {
		return nil
	}
	before := p.Size()
	if err := p.Pool.AddEvidence(e); err != nil {
		return err
	}
	if p.Size() > before { // false if a block already holds it
		p.note(at)
	}
	return nil
}

// ReportConflictingVotes is called by the consensus for each conflicting vote, repeated ones
// included. CometBFT holds the votes until the height is over.
func (p *evidencePool) ReportConflictingVotes(a, b *types.Vote) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if at := placeOf(a); p.wants(at) {
		p.note(at)
		p.Pool.ReportConflictingVotes(a, b)
	}
}

// expired reports whether evidence is too old for the block after state.
func expired(state sm.State, e types.Evidence) bool {
	return evidence.IsEvidenceExpired(state.LastBlockHeight, state.LastBlockTime, e.Height(), e.Time(), state.ConsensusParams.Evidence)
}

// PendingEvidence implements sm.EvidencePool. CometBFT's pool can keep evidence long after it has expired.
func (p *evidencePool) PendingEvidence(maxBytes int64) ([]types.Evidence, int64) {
	list, size := p.Pool.PendingEvidence(maxBytes)
	return slices.DeleteFunc(list, func(e types.Evidence) bool { return expired(p.State(), e) }), size
}

// CheckEvidence implements sm.EvidencePool. CometBFT's pool accepts expired evidence if it is pending. Members
// would then differ about a block, and those that refuse it would panic when the others commit it.
func (p *evidencePool) CheckEvidence(list types.EvidenceList) error {
	if slices.ContainsFunc(list, func(e types.Evidence) bool { return expired(p.State(), e) }) {
		return errors.New("evidence has expired")
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.Pool.CheckEvidence(list)
}

// Update implements sm.EvidencePool.
func (p *evidencePool) Update(state sm.State, committed types.EvidenceList) {
	p.mu.Lock()
	defer p.mu.Unlock()
	// Expired evidence counts as committed, so that it does not take the room of newer evidence.
	oldest, _ := p.Pool.PendingEvidence(state.ConsensusParams.Evidence.MaxBytes)
	p.Pool.Update(state, append(slices.DeleteFunc(oldest, func(e types.Evidence) bool { return !expired(state, e) }), committed...))
	p.count()
}

// An evidenceReactor is CometBFT's reactor with another Receive, because CometBFT's accepts no
// other pool than its own.
type evidenceReactor struct {
	*evidence.Reactor
	pool *evidencePool
}

var _ p2p.Reactor = evidenceReactor{}

func newEvidenceReactor(p *evidencePool) evidenceReactor {
	return evidenceReactor{evidence.NewReactor(p.Pool), p}
}

// Receive implements p2p.Reactor. Invalid evidence and other messages end the connection.
func (r evidenceReactor) Receive(e p2p.Envelope) {
	if err := r.receive(e); err != nil {
		r.Switch.StopPeerForError(e.Src, err)
	}
}

func (r evidenceReactor) receive(e p2p.Envelope) error {
	list, ok := e.Message.(*cmtproto.EvidenceList)
	if !ok {
		return fmt.Errorf("message of type %T", e.Message)
	}
	for i := range list.Evidence {
		piece, err := types.EvidenceFromProto(&list.Evidence[i])
		if err != nil {
			return err
		}
		if err := piece.ValidateBasic(); err != nil {
			return err
		}
		var invalid *types.ErrInvalidEvidence
		if err := r.pool.AddEvidence(piece); errors.As(err, &invalid) {
			return err
		} else if err != nil {
			r.Logger.Error("evidence not stored", "err", err)
		}
	}
	return nil
}
