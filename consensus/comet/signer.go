package comet

import (
	"bytes"
	"cmp"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	cstypes "github.com/cometbft/cometbft/consensus/types"
	"github.com/cometbft/cometbft/crypto"
	cmted25519 "github.com/cometbft/cometbft/crypto/ed25519"
	"github.com/cometbft/cometbft/libs/protoio"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	"github.com/cometbft/cometbft/types"
	"github.com/cosmos/gogoproto/proto"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
)

// errConflict means that a message contradicts an earlier signature. To sign it would prove that
// this member lies.
var errConflict = errors.New("conflicts with an earlier signature of this validator")

// A signer signs a member's votes and proposals in one epoch. Each signature is stored and synced
// before it is returned, so a restart cannot make the member sign two things for one place. The
// places only move forward: by height, round, and step of the round.
type signer struct {
	log  *store.Store
	seg  consensus.Segment
	area *store.EngineArea
	key  cmted25519.PrivKey
	// repeat is called with this member's last vote if the vote keeps it from signing another one
	// at the same height. The vote has no validator index. repeat must not block. nil: not
	// called.
	repeat func(last *types.Vote)
	// state is CometBFT's own. SignVote may use it, because CometBFT holds its mutex while it asks for a vote.
	state *cstypes.RoundState
	mu    struct {
		sync.Mutex
		last signed
		// fence is the last height at which the member may have signed before its store was lost; -1: it
		// has applied that height again, or has lost nothing.
		fence int64
		// lock is the value of keyLock, until CometBFT shows that it has the lock too, or that it is released; then nil.
		lock *lock
	}
}

var _ types.PrivValidator = (*signer)(nil)

// signed is the last signature.
type signed struct {
	height    int64
	round     int32
	step      int8 // from stepPropose on; 0: nothing was signed yet
	signature []byte
	message   []byte // the signed message
}

// Steps of a round, in their order.
const (
	stepPropose   = 1
	stepPrevote   = 2
	stepPrecommit = 3
)

const (
	signedVersion     = 1
	signedHeaderBytes = 1 + 8 + 4 + 1 + ed25519.SignatureSize
)

// openSigner continues after the last signature that the epoch's area holds.
func openSigner(log *store.Store, seg consensus.Segment, key ed25519.PrivateKey) (*signer, error) {
	s := &signer{log: log, seg: seg, area: log.EngineArea(seg.Epoch), key: cmted25519.PrivKey(key)}
	fence, err1 := log.Fence(seg)
	lock, err2 := s.area.Get([]byte{keyLock})
	v, err3 := s.area.Get([]byte{keySigned})
	if s.mu.lock, s.mu.fence = decodeLock(lock), -1; fence != nil {
		s.mu.fence = int64(fence[0])
	}
	if err := errors.Join(err1, err2, err3); err != nil || v == nil {
		return s, err
	}
	if len(v) > 0 && v[0] != signedVersion {
		return nil, consensus.CheckVersion("the format of the last signature", uint32(v[0]), signedVersion)
	}
	if len(v) < signedHeaderBytes {
		return nil, fmt.Errorf("%w: last signature of %d bytes", consensus.ErrCorrupt, len(v))
	}
	s.mu.last = signed{
		height: int64(binary.BigEndian.Uint64(v[1:])), round: int32(binary.BigEndian.Uint32(v[9:])), step: int8(v[13]),
		signature: v[14:signedHeaderBytes], message: v[signedHeaderBytes:],
	}
	log.Promise(seg, uint64(s.mu.last.height))
	return s, nil
}

// applied lifts the fence once the member has the block of the fence's height.
func (s *signer) applied(height int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.fence < 0 || height < s.mu.fence {
		return nil
	}
	s.mu.fence = -1
	return s.area.Write(false, (*store.EngineBatch).LiftFence)
}

// lostLock returns the lock from before the start if it binds a vote, and CometBFT does not have it; else nil.
func (s *signer) lostLock(vote *cmtproto.Vote) *lock {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.lock == nil || s.mu.lock.height != vote.Height {
		return nil
	}
	if s.mu.lock.endedBy(vote, s.state) {
		s.mu.lock = nil
	}
	return s.mu.lock
}

// GetPubKey implements types.PrivValidator.
func (s *signer) GetPubKey() (crypto.PubKey, error) { return s.key.PubKey(), nil }

// SignVote implements types.PrivValidator. Extensions of votes are not used. It refuses a prevote that
// breaks a lost lock, and gives repeat a prevote for the locked block. A precommit needs no such check,
// because it rests on a quorum of prevotes in its own round.
func (s *signer) SignVote(chainID string, vote *cmtproto.Vote) (err error) {
	if l := s.lostLock(vote); l == nil || vote.Type == cmtproto.PrecommitType || bytes.Equal(vote.BlockID.Hash, l.block.Hash) {
		err = s.signVote(chainID, vote)
	} else {
		if l.block.PartSetHeader.Total > 0 {
			kept := *vote
			kept.BlockID = l.block
			err = s.signVote(chainID, &kept)
		}
		err = cmp.Or(err, fmt.Errorf("height %d, round %d: the prevote %w, its lock of round %d", vote.Height, vote.Round, errConflict, l.round))
	}
	if errors.Is(err, errConflict) && s.repeat != nil {
		if last := s.lastVote(vote.Height); last != nil {
			s.repeat(last)
		}
	}
	return err
}

// nilLead postdates a precommit for nil. The next block's time is a median that counts such precommits, and must be
// later than this block's, which the member may not know. If its clock is a little slow, its precommit and one backdated
// vote would make all further blocks invalid. Members of 1.0 refuse a block that is a minute ahead.
const nilLead = 30 * time.Second

func (s *signer) signVote(chainID string, vote *cmtproto.Vote) error {
	step, locks := int8(stepPrevote), (*lock)(nil)
	if vote.Type == cmtproto.PrecommitType {
		if step = stepPrecommit; len(vote.BlockID.Hash) > 0 {
			locks = &lock{vote.Height, vote.Round, vote.BlockID}
		} else if late := time.Now().Add(nilLead).UTC(); vote.Timestamp.Before(late) {
			vote.Timestamp = late
		}
	}
	return s.sign(vote.Height, vote.Round, step, locks, types.VoteSignBytes(chainID, vote), new(cmtproto.CanonicalVote), new(cmtproto.CanonicalVote),
		&vote.Signature, &vote.Timestamp)
}

// lastVote returns the last signature's vote; nil if that is a proposal, or of another height. It is
// also nil for a precommit for a block, unless the signer keeps its lock.
func (s *signer) lastVote(height int64) *types.Vote {
	s.mu.Lock()
	defer s.mu.Unlock()
	var v cmtproto.CanonicalVote
	if s.mu.last.height != height || s.mu.last.step == stepPropose || protoio.UnmarshalDelimited(s.mu.last.message, &v) != nil {
		return nil
	}
	if v.Type == cmtproto.PrecommitType && v.BlockID != nil && (s.mu.lock == nil || s.mu.lock.height != height || int64(s.mu.lock.round) != v.Round) {
		return nil
	}
	vote := &types.Vote{
		Type: v.Type, Height: v.Height, Round: int32(v.Round), Timestamp: v.Timestamp,
		ValidatorAddress: s.key.PubKey().Address(), Signature: bytes.Clone(s.mu.last.signature),
	}
	if id := v.BlockID; id != nil {
		vote.BlockID = types.BlockID{Hash: id.Hash, PartSetHeader: types.PartSetHeader{Total: id.PartSetHeader.Total, Hash: id.PartSetHeader.Hash}}
	}
	return vote
}

// SignProposal implements types.PrivValidator.
func (s *signer) SignProposal(chainID string, p *cmtproto.Proposal) error {
	return s.sign(p.Height, p.Round, stepPropose, nil, types.ProposalSignBytes(chainID, p), new(cmtproto.CanonicalProposal), new(cmtproto.CanonicalProposal),
		&p.Signature, &p.Timestamp)
}

// sign signs a message. is and was are two empty messages of its type, to decode into. If the last
// signature is for the same place, and the messages differ only in their time, sign returns the
// earlier signature and time: the node crashed between signing and sending. locks is the lock
// that the message takes, or nil.
func (s *signer) sign(height int64, round int32, step int8, locks *lock, message []byte, is, was proto.Message, signature *[]byte, at *time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	last := s.mu.last
	switch order := cmpPlace(last, height, round, step); {
	case height <= s.mu.fence:
		return fmt.Errorf("height %d: it may be that this %w, which was lost with the log", height, errConflict)
	case order > 0:
		return fmt.Errorf("height %d, round %d, step %d: %w at height %d, round %d, step %d", height, round, step, errConflict, last.height, last.round, last.step)
	case order == 0:
		earlier, ok := sameButTime(last.message, message, was, is)
		if !ok {
			return fmt.Errorf("height %d, round %d, step %d: %w", height, round, step, errConflict)
		}
		*signature, *at = bytes.Clone(last.signature), earlier
		return nil
	}
	sig, err := s.key.Sign(message)
	if err != nil {
		return err
	}
	next := signed{height: height, round: round, step: step, signature: sig, message: message}
	if err := s.store(next, locks); err != nil {
		return err
	}
	s.mu.last, *signature = next, bytes.Clone(sig)
	return nil
}

func cmpPlace(last signed, height int64, round int32, step int8) int {
	for _, d := range []int64{last.height - height, int64(last.round) - int64(round), int64(last.step) - int64(step)} {
		if d != 0 {
			return int(max(-1, min(1, d)))
		}
	}
	return 0
}

func (s *signer) store(n signed, locks *lock) error {
	b := append(make([]byte, 0, signedHeaderBytes+len(n.message)), signedVersion)
	b = binary.BigEndian.AppendUint64(b, uint64(n.height))
	b = binary.BigEndian.AppendUint32(b, uint32(n.round))
	b = append(append(b, byte(n.step)), n.signature...)
	s.log.Promise(s.seg, uint64(n.height))
	return s.area.Write(true, func(batch *store.EngineBatch) (err error) {
		if locks != nil {
			s.mu.lock, err = nil, batch.Set([]byte{keyLock}, locks.encode())
		}
		return errors.Join(err, batch.Set([]byte{keySigned}, b, n.message))
	})
}

// sameButTime decodes two messages. If they differ only in their time, it returns the first one's
// time.
func sameButTime(a, b []byte, intoA, intoB proto.Message) (time.Time, bool) {
	if protoio.UnmarshalDelimited(a, intoA) != nil || protoio.UnmarshalDelimited(b, intoB) != nil {
		return time.Time{}, false // the last message was of another type
	}
	earlier := *timeOf(intoA)
	*timeOf(intoA), *timeOf(intoB) = time.Time{}, time.Time{}
	return earlier, proto.Equal(intoA, intoB)
}

func timeOf(m proto.Message) *time.Time {
	switch m := m.(type) {
	case *cmtproto.CanonicalVote:
		return &m.Timestamp
	case *cmtproto.CanonicalProposal:
		return &m.Timestamp
	}
	panic(fmt.Sprintf("comet: a %T is not signed", m))
}
