package ledger

import (
	"context"
	"fmt"
	"sort"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/consensus"
	"ledgerd/ledger/genesis"
)

// rules is the version of the rules by which this program executes the log. Members state their
// version before they take over a segment, and a quorum must agree on it. Increment it with every
// change that can give an entry another block hash: the fork or its gas costs, the conditions for
// skipping, the content of headers, the encoding of batches, the keys and bounds of the ledger's
// parameters. Do not increment it for changes outside the hash: storage, indexes, the pool, RPC.
const rules uint32 = 7

// oldestRules are the rules of ledgerd 1.0.
const oldestRules uint32 = genesis.OldestRules

// StateHashAt returns the ledger's state hash after the entry at lsn: the hash of the newest
// block from that entry or an earlier one, or of the genesis block. If a block was open there, its transactions
// up to lsn are hashed too. The hash covers the state and
// the whole history, so replicas with equal state hashes are equal up to lsn. Executed blocks count
// before they are published, so every LSN up to Applied can be asked for. Questions about recent
// entries rarely access the disk. Errors: consensus.ErrUnwritten if lsn is not applied yet,
// consensus.ErrCorrupt if the store lacks a header, and those of BlockByNumber if an old block was open at lsn.
func (l *Ledger) StateHashAt(lsn consensus.LSN) (consensus.Digest, error) {
	h, err := l.HeaderAt(lsn)
	if err != nil {
		return consensus.Digest{}, err
	}
	next, err := l.spanUpTo(context.Background(), h.Number.Uint64()+1, lsn)
	if err != nil {
		return consensus.Digest{}, fmt.Errorf("ledger: state hash at lsn %d: %w", lsn, err)
	}
	return next.stateHash(h), nil
}

// HeaderAt returns the newest block that has ended at lsn or before, published or not. The errors are as in
// StateHashAt.
func (l *Ledger) HeaderAt(lsn consensus.LSN) (*types.Header, error) {
	if applied := l.Applied(); lsn > applied { // read before newest, which can then only be newer
		return nil, fmt.Errorf("ledger: state hash at lsn %d: applied up to lsn %d: %w", lsn, applied, consensus.ErrUnwritten)
	}
	// Walk down to the published head by parent hashes, because newer blocks may not be in the
	// store yet.
	published := l.CurrentHeader().Number.Uint64()
	h := l.newest.Load()
	for h != nil && h.Number.Uint64() > published && l.lsnOf(h) > lsn {
		if first, _ := l.idleRun(h.Number.Uint64()); first != nil {
			h = first
		}
		h = l.GetHeader(h.ParentHash, h.Number.Uint64()-1)
	}
	if h != nil && l.lsnOf(h) > lsn {
		h = l.newestAtOrBelow(lsn, h.Number.Uint64())
	}
	if h == nil {
		return nil, fmt.Errorf("ledger: state hash at lsn %d: %w: a header is missing from the store", lsn, consensus.ErrCorrupt)
	}
	return h, nil
}

// BlockHashes implements apps.Env.Blocks for an LSN to that the ledger has applied.
func (l *Ledger) BlockHashes(ctx context.Context, to consensus.LSN, from uint64, limit int) (first uint64, hashes []consensus.Digest, err error) {
	if l.dev != nil {
		return 0, nil, nil
	}
	newest, err := l.HeaderAt(to)
	if err != nil {
		return 0, nil, err
	}
	last := newest.Number.Uint64()
	if from == 0 || from > last {
		from = last
	}
	if last > l.CurrentHeader().Number.Uint64() {
		if err := l.Drain(ctx); err != nil {
			return 0, nil, err
		}
	}
	for number := from; number <= last && len(hashes) < limit; number++ {
		hash := l.canonicalHash(number)
		if hash == (common.Hash{}) {
			return 0, nil, corrupt("the hash of block %d is missing from the store", number)
		}
		hashes = append(hashes, consensus.Digest(hash))
	}
	return from, hashes, nil
}

// newestAtOrBelow returns the newest published header below number whose block is from lsn or an
// earlier entry. Positions ascend with block numbers. The search begins with doubling steps, since
// most questions are about recent entries.
func (l *Ledger) newestAtOrBelow(lsn consensus.LSN, number uint64) *types.Header {
	missing := false
	beyond := func(n uint64) bool { // is block n from an entry after lsn?
		h := l.HeaderByNumber(n)
		missing = missing || h == nil
		return h != nil && l.lsnOf(h) > lsn
	}
	low, high := l.base(), number // invariant: block low is not beyond lsn, block high is
	for step := uint64(1); step < number-low; step *= 2 {
		if !beyond(number - step) {
			low = number - step
			break
		}
		high = number - step
	}
	found := low + uint64(sort.Search(int(high-low-1), func(i int) bool { return beyond(low + 1 + uint64(i)) }))
	if missing {
		return nil
	}
	return l.HeaderByNumber(found)
}

// lsnOf returns the LSN of h's block; 0 if the block is not from the log.
func (l *Ledger) lsnOf(h *types.Header) consensus.LSN {
	p, _ := l.positionOf(h)
	return p.LSN
}
