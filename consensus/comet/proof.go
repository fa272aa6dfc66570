package comet

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cometbft/cometbft/crypto/merkle"
	cmtcrypto "github.com/cometbft/cometbft/proto/tendermint/crypto"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	cmtstore "github.com/cometbft/cometbft/store"
	"github.com/cometbft/cometbft/types"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
)

// The first byte of a proof.
const (
	proofVersion  = 1 // a whole block
	anchorVersion = 2 // an anchor, and the entries that lead to it
)

// prove makes the proof of the log up to the end of the block at a height: the block's header,
// commit and transactions. ErrCorrupt if the block or its commit is missing.
func prove(blocks *cmtstore.BlockStore, height int64) ([]byte, error) {
	block, b, err := beginProof(proofVersion, blocks, height)
	if err != nil {
		return nil, err
	}
	return appendTxs(b, block.Txs), nil
}

// makeAnchor returns the anchor of a block: the block with its head as the only transaction, and the
// path from the head to the header. An anchor has no payloads, and proves the log before the LSN next.
func makeAnchor(blocks *cmtstore.BlockStore, height int64) (next consensus.LSN, anchor []byte, err error) {
	block, b, err := beginProof(anchorVersion, blocks, height)
	if err != nil {
		return 0, nil, err
	}
	only, err := decodeBlock([][]byte{block.Txs[0]})
	if err != nil {
		return 0, nil, err
	}
	inclusion := block.Txs.Proof(0)
	path, err := inclusion.Proof.ToProto().Marshal()
	return only.head.next, appendBytes(appendTxs(b, block.Txs[:1]), path), err
}

// appendLink adds an entry to an anchor, with the hash of its payload if an application has written it.
func appendLink(proof []byte, e consensus.Entry) []byte {
	if r := &e.Record; r.Dropped == nil && r.App != consensus.AppLog && r.App != consensus.AppClock {
		r.Payload, r.Dropped = nil, new(sha256.Sum256(r.Payload))
	}
	return appendBytes(proof, consensus.AppendEntry(nil, e))
}

// beginProof returns a block, and the beginning of a proof with its header and commit.
func beginProof(version byte, blocks *cmtstore.BlockStore, height int64) (*types.Block, []byte, error) {
	block := blocks.LoadBlock(height)
	commit := blocks.LoadBlockCommit(height)
	if commit == nil {
		commit = blocks.LoadSeenCommit(height)
	}
	if block == nil || commit == nil {
		return nil, nil, fmt.Errorf("%w: block %d or its commit is missing", consensus.ErrCorrupt, height)
	}
	h, err := block.Header.ToProto().Marshal()
	if err != nil {
		return nil, nil, fmt.Errorf("encode header %d: %w", height, err)
	}
	c, err := commit.ToProto().Marshal()
	if err != nil {
		return nil, nil, fmt.Errorf("encode commit %d: %w", height, err)
	}
	return block, appendBytes(appendBytes([]byte{version}, h), c), nil
}

func appendTxs(b []byte, txs types.Txs) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(len(txs)))
	for _, tx := range txs {
		b = appendBytes(b, tx)
	}
	return b
}

func appendBytes(dst, b []byte) []byte {
	return append(binary.BigEndian.AppendUint32(dst, uint32(len(b))), b...)
}

// A proof is a decoded proof.
type proof struct {
	header types.Header
	commit *types.Commit
	txs    types.Txs

	// Of an anchor:
	path  *merkle.Proof
	links []consensus.Entry
}

// decodeProof decodes a proof strictly, but does not verify it. The error is ErrInvalid.
func decodeProof(b []byte) (p proof, err error) {
	bad := func(err error) (proof, error) { return proof{}, fmt.Errorf("%w: proof: %v", consensus.ErrInvalid, err) }
	if len(b) == 0 || b[0] != proofVersion && b[0] != anchorVersion {
		return bad(fmt.Errorf("%d bytes of unknown version", len(b)))
	}
	rest := b[1:]
	take := func() (v []byte) {
		if err != nil || len(rest) < 4 || uint64(len(rest)-4) < uint64(binary.BigEndian.Uint32(rest)) {
			err = fmt.Errorf("unexpected end")
			return nil
		}
		n := binary.BigEndian.Uint32(rest)
		v, rest = rest[4:4+n], rest[4+n:]
		return v
	}
	var h cmtproto.Header
	var c cmtproto.Commit
	headerBytes, commitBytes := take(), take()
	if err != nil {
		return bad(err)
	}
	if err := h.Unmarshal(headerBytes); err != nil {
		return bad(err)
	}
	if err := c.Unmarshal(commitBytes); err != nil {
		return bad(err)
	}
	if p.header, err = types.HeaderFromProto(&h); err != nil {
		return bad(err)
	}
	if p.commit, err = types.CommitFromProto(&c); err != nil {
		return bad(err)
	}
	if len(rest) < 4 {
		return bad(fmt.Errorf("unexpected end"))
	}
	count := binary.BigEndian.Uint32(rest)
	rest = rest[4:]
	for range count {
		tx := take()
		if err != nil {
			return bad(err)
		}
		p.txs = append(p.txs, tx)
	}
	if b[0] == proofVersion {
		if len(rest) > 0 {
			return bad(fmt.Errorf("%d bytes after the end", len(rest)))
		}
		return p, nil
	}
	var path cmtcrypto.Proof
	if raw := take(); err != nil || count != 1 || path.Unmarshal(raw) != nil {
		return bad(errors.New("an anchor needs one transaction and its path"))
	}
	p.path, err = merkle.ProofFromProto(&path)
	for err == nil && len(rest) > 0 {
		if raw := take(); err == nil {
			var e consensus.Entry
			e, err = consensus.DecodeEntry(raw)
			p.links = append(p.links, e)
		}
	}
	if err != nil {
		return bad(err)
	}
	return p, nil
}

// fitsHeader reports whether the header covers the transactions.
func (p proof) fitsHeader() bool {
	if p.path == nil {
		return bytes.Equal(p.header.DataHash, p.txs.Hash())
	}
	return p.path.Index == 0 && p.path.Verify(p.header.DataHash, p.txs[0].Hash()) == nil
}

// verify returns an ErrInvalid unless more than two thirds of the segment's members committed the
// block, and the log up to this block has this digest at lsn.
func (p proof) verify(seg consensus.Segment, lsn consensus.LSN, digest consensus.Digest) error {
	bad := func(format string, args ...any) error {
		return fmt.Errorf("%w: proof of lsn %d: "+format, append([]any{consensus.ErrInvalid, lsn}, args...)...)
	}
	members := validatorSet(seg)
	hash := p.header.Hash()
	switch {
	case p.header.ChainID != chainID(seg):
		return bad("the block is of chain %q, but epoch %d is chain %q", p.header.ChainID, seg.Epoch, chainID(seg))
	case !bytes.Equal(p.header.ValidatorsHash, members.Hash()):
		return bad("its validators are not the members of epoch %d", seg.Epoch)
	case !p.fitsHeader():
		return bad("the transactions are not the block's")
	case !bytes.Equal(p.commit.BlockID.Hash, hash):
		return bad("the commit is of another block")
	}
	if err := members.VerifyCommitLight(p.header.ChainID, p.commit.BlockID, p.header.Height, p.commit); err != nil {
		return bad("%v", err)
	}
	raw := make([][]byte, len(p.txs))
	for i, tx := range p.txs {
		raw[i] = tx
	}
	b, err := decodeBlock(raw)
	if err != nil {
		return bad("%v", err)
	}
	at := lsn
	for _, e := range p.links { // each digest covers the one before
		if at++; e.LSN != at || e.Verify(digest) != nil {
			return bad("lsn %d does not continue it", at)
		}
		digest = e.Digest
	}
	got, ok := b.digestAt(seg, at)
	if !ok {
		return bad("this entry is not in the block, whose entries begin at lsn %d", b.head.next)
	}
	if got != digest {
		return bad("the members ordered digest %v, not %v", got, digest)
	}
	return nil
}

// digestAt returns the log's digest at an LSN in the block, or just before it. Each record of the
// block but the SegmentStart is an entry, because honest members would not have voted for it otherwise.
func (b block) digestAt(seg consensus.Segment, lsn consensus.LSN) (consensus.Digest, bool) {
	if lsn+1 == b.head.next {
		return b.head.digest, true
	}
	var entries []consensus.Entry
	for _, item := range b.items {
		if !consensus.IsSegmentStart(item.Record) {
			next := b.head.next + consensus.LSN(len(entries))
			entries = append(entries, consensus.Entry{LSN: next, Epoch: seg.Epoch, UnixMilli: item.UnixMilli, Record: item.Record})
		}
	}
	if lsn < b.head.next || lsn-b.head.next >= consensus.LSN(len(entries)) {
		return consensus.Digest{}, false
	}
	store.LinkGroup(b.head.digest, entries)
	return entries[lsn-b.head.next].Digest, true
}
