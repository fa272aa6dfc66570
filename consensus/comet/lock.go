package comet

import (
	"bytes"
	"encoding/binary"

	cstypes "github.com/cometbft/cometbft/consensus/types"
	"github.com/cometbft/cometbft/crypto/tmhash"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	"github.com/cometbft/cometbft/types"
)

// A lock is the promise of a member's precommit for a block. At that height, the member prevotes for this block
// until it sees a quorum of prevotes for something else in a later round. It must not prevote nil either,
// because a quorum for nil releases the locks of the other members (enterPrecommit in CometBFT v0.38).
//
// After a restart, CometBFT finds its lock again by replaying its write-ahead log. The replay loses the lock
// if that file is damaged. Without prepareReplay, it also does so if the quorum of prevotes had the second vote
// of a member that has voted twice: CometBFT counts such a vote after a peer's VoteSetMaj23, and does not log
// that message. So the signer stores the lock too, under keyLock.
type lock struct {
	height int64
	round  int32
	block  cmtproto.BlockID
}

const (
	lockHashEnd = 8 + 4 + tmhash.Size
	lockBytes   = lockHashEnd + 4 + tmhash.Size
)

func (l *lock) encode() []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, lockBytes), uint64(l.height))
	b = append(binary.BigEndian.AppendUint32(b, uint32(l.round)), l.block.Hash...)
	return append(binary.BigEndian.AppendUint32(b, l.block.PartSetHeader.Total), l.block.PartSetHeader.Hash...)
}

// decodeLock returns nil if no lock is stored. The data of 1.1 in test/kept has a lock without the header of the block's parts.
func decodeLock(b []byte) *lock {
	if len(b) < lockHashEnd {
		return nil
	}
	l := &lock{int64(binary.BigEndian.Uint64(b)), int32(binary.BigEndian.Uint32(b[8:])), cmtproto.BlockID{Hash: b[12:lockHashEnd]}}
	if len(b) == lockBytes {
		l.block.PartSetHeader = cmtproto.PartSetHeader{Total: binary.BigEndian.Uint32(b[lockHashEnd:]), Hash: b[lockHashEnd+4:]}
	}
	return l
}

// endedBy reports whether the signer can forget the lock when CometBFT, in the state rs, asks for a vote at the
// lock's height. Either CometBFT repeats the precommit, and so has the lock itself, or a quorum has released it.
func (l *lock) endedBy(vote *cmtproto.Vote, rs *cstypes.RoundState) bool {
	if vote.Type == cmtproto.PrecommitType && vote.Round == l.round && bytes.Equal(vote.BlockID.Hash, l.block.Hash) {
		return true
	}
	for round := l.round + 1; round <= vote.Round; round++ {
		if id, ok := rs.Votes.Prevotes(round).TwoThirdsMajority(); ok && !bytes.Equal(id.Hash, l.block.Hash) {
			return true
		}
	}
	return false
}

// prepareReplay stands in for the VoteSetMaj23 that the write-ahead log lacks, so that its replay counts the quorum of
// the lock again. CometBFT then has the locked block too, and proposes it in this member's turns. The other members may
// know of no quorum for it, and would propose only blocks for which this member cannot prevote.
func (l *lock) prepareReplay(rs *cstypes.RoundState) error {
	if l == nil || l.height != rs.Height {
		return nil
	}
	block, err := types.BlockIDFromProto(&l.block)
	if err != nil {
		return err
	}
	// An invalid vote makes CometBFT keep the votes of its round. After SetRound, it could not begin with round 0.
	_, _ = rs.Votes.AddVote(&types.Vote{Type: cmtproto.PrevoteType, Round: l.round, ValidatorIndex: -1}, "lock", false)
	return rs.Votes.SetPeerMaj23(l.round, cmtproto.PrevoteType, "lock", *block)
}
