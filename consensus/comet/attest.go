package comet

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync/atomic"

	cmtstore "github.com/cometbft/cometbft/store"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
)

// Attest implements engine.Attester. The proof is the block that holds the entry, with its
// commit, or an anchor if that block is pruned.
func (e *Engine) Attest(s *store.Store, seg consensus.Segment, lsn consensus.LSN) ([]byte, error) {
	p, err := e.attest(s, seg, lsn)
	if err != nil {
		return nil, fmt.Errorf("attest lsn %d of epoch %d: %w", lsn, seg.Epoch, err)
	}
	return p, nil
}

// errFound ends a scan.
var errFound = errors.New("found")

func (*Engine) attest(s *store.Store, seg consensus.Segment, lsn consensus.LSN) ([]byte, error) {
	area := s.EngineArea(seg.Epoch)
	if _, err := area.Entered(seg.Identity, storageVersion); err != nil {
		return nil, err
	}
	height, err := heightOf(area, lsn)
	if err != nil {
		return nil, err
	}
	if blocks := cmtstore.NewBlockStore(database{area, keyBlocks, false, new(atomic.Bool)}); height >= blocks.Base() {
		return prove(blocks, height)
	}
	k, proof, err := first(area, anchorKey(lsn+1))
	if err != nil {
		return nil, fmt.Errorf("%w: block %d has no anchor: %v", consensus.ErrTrimmed, height, err)
	}
	for from, end := lsn+1, consensus.LSN(binary.BigEndian.Uint64(k[1:])); from < end; {
		entries, err := s.FollowApp(context.Background(), consensus.AppLog, from, int(end-from), func(context.Context, <-chan struct{}) error {
			return consensus.ErrUnwritten
		})
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			proof = appendLink(proof, e)
		}
		from += consensus.LSN(len(entries))
	}
	return proof, nil
}

// heightOf returns the height of the block with an entry, or a pruned height if that block is pruned.
// The error is ErrUnwritten if this node has no such block.
func heightOf(area *store.EngineArea, lsn consensus.LSN) (int64, error) {
	_, v, err := first(area, heightKey(lsn+1))
	if err != nil {
		return 0, err
	}
	return int64(binary.BigEndian.Uint64(v)), nil
}

// first returns the first pair from a key on whose key is of the same kind, or ErrUnwritten.
func first(area *store.EngineArea, from []byte) (key, value []byte, err error) {
	err = area.Scan(from, []byte{from[0] + 1}, func(k, v []byte) error {
		key, value = bytes.Clone(k), bytes.Clone(v)
		return errFound
	})
	if errors.Is(err, errFound) {
		return key, value, nil
	}
	return nil, nil, cmp.Or(err, consensus.ErrUnwritten)
}

// Verify returns a consensus.ErrInvalid, with the reason, unless the proof shows that more than two
// thirds of the segment's members ordered a log with this digest at this LSN. It is a pure
// function.
func Verify(seg consensus.Segment, lsn consensus.LSN, digest consensus.Digest, proof []byte) error {
	p, err := decodeProof(proof)
	if err != nil {
		return err
	}
	return p.verify(seg, lsn, digest)
}
