package ledger

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/ledger/chaindb"
	"ledgerd/ledger/index"
	"ledgerd/vm/foreign"
)

// A chain is a prefix that another client has made, and then the blocks of the log. The genesis
// names the last block of the prefix, so all nodes of a network have the same prefix.
//
//	no prefix      0 │ 1  2  …
//	from blocks    0  1  …  N │ N+1  …
//	from a dump    0        N │ N+1  …     N has no body; up to 255 headers before it serve BLOCKHASH
//
// The store has the headers of the prefix in their hashed form (package foreign). So no reader needs
// to know how another client hashes, and only clients see the seals (Sealed).

// Directories beside the ledger's.
const (
	// importingSuffix marks the store of an unfinished import. While it exists, the node does not
	// start.
	importingSuffix = ".importing"
	// dumpSuffix marks a copy of the store after the import of a dump. A replay of the log begins
	// with it.
	dumpSuffix = ".dump"
)

// keySealed is followed by a block's number in 8 bytes. The value is the extraData with the seals.
var keySealed = []byte("\xf0sealed-")

func sealedKey(number uint64) []byte { return slices.Concat(keySealed, chaindb.Number(number)) }

// lastImported returns the number of the newest block that is not from the log.
func (l *Ledger) lastImported() uint64 {
	if p := l.genesis.Ledger.Prefix; p != nil {
		return p.End.Block
	}
	return l.base()
}

// base returns the number of the newest block that is not this chain's own: 0 for the genesis, the
// fork's, or the dump's.
func (l *Ledger) base() uint64 {
	if p := l.genesis.Ledger.Prefix; p != nil && p.End.Dump {
		return p.End.Block
	}
	return l.ancestry().ForkNumber()
}

// OldestBlock returns the number of the block from which on the ledger has all headers. It has the
// transactions of all later blocks.
func (l *Ledger) OldestBlock() uint64 { return l.base() }

// Sealed returns a header of this chain as its client has exported it: for a block of IBFT or QBFT
// with the round and the commit seals, which the hash does not cover. The result's Hash is then not
// the block's. For all other blocks Sealed returns h.
func (l *Ledger) Sealed(h *types.Header) *types.Header {
	if !l.hasSeals(h) {
		return h
	}
	extra, err := l.store.db.Get(sealedKey(h.Number.Uint64()))
	if err != nil {
		return h // Verify reports it
	}
	sealed := *h
	sealed.Extra = extra
	return &sealed
}

func (l *Ledger) hasSeals(h *types.Header) bool {
	p := l.genesis.Ledger.Prefix
	return p != nil && p.Engine.Kind == foreign.BFT && h.Number.Uint64() <= p.End.Block && p.Engine.Signs(h)
}

// errIncomplete means that the ledger lacks the prefix that its genesis names.
var errIncomplete = errors.New("add it with `ledgerd import`, or set node.join = \"snapshot\" in a new home")

// checkPrefix compares the store, whose newest block is head, with the prefix of the genesis. Errors:
// errIncomplete, consensus.ErrWrongNetwork, consensus.ErrCorrupt.
func (l *Ledger) checkPrefix(head *types.Header) error {
	if l.genesis.Ledger.Prefix == nil {
		return nil
	}
	db, end := l.store.db, l.genesis.PrefixEnd()
	if _, ordered := PositionOf(head); head.Number.Uint64() < end.Block && (!ordered || l.store.applied() == 0) {
		return fmt.Errorf("ledger: the network continues another chain after its block %d, %v, and this node lacks that block; %w", end.Block, end.Hash, errIncomplete)
	}
	same := rawdb.ReadCanonicalHash(db, end.Block) == end.Hash
	if same && head.Number.Uint64() > end.Block {
		next := rawdb.ReadHeader(db, rawdb.ReadCanonicalHash(db, end.Block+1), end.Block+1)
		if next == nil {
			return fmt.Errorf("ledger: %w: block %d is missing from the store", consensus.ErrCorrupt, end.Block+1)
		}
		_, same = PositionOf(next)
	}
	if !same {
		return fmt.Errorf("ledger: %w: the log of the genesis file begins after block %d, %v, and the data's does not", consensus.ErrWrongNetwork, end.Block, end.Hash)
	}
	hash := end.Hash
	for back := range end.Ancestors + 1 {
		h := rawdb.ReadHeader(db, hash, end.Block-back)
		if h == nil || h.Hash() != hash {
			return fmt.Errorf("ledger: %w: the header of block %d is missing from the store", consensus.ErrCorrupt, end.Block-back)
		}
		hash = h.ParentHash
	}
	if oldest := end.Block - end.Ancestors; end.Dump && oldest > 1 && rawdb.HasHeader(db, hash, oldest-1) { // BLOCKHASH would see more
		return fmt.Errorf("ledger: %w: the genesis file begins with a dump, and the data has older blocks", consensus.ErrWrongNetwork)
	}
	return nil
}

// unfinished returns an error if an import into the ledger in dir was interrupted.
func unfinished(dir string) error {
	if _, err := os.Stat(dir + importingSuffix); err != nil {
		return nil //nolint:nilerr // there is none
	}
	return fmt.Errorf("ledger: an import was interrupted; repeat `ledgerd import`, which goes on where it has stopped, or give it up by deleting %s", dir+importingSuffix)
}

// openAfterPrefix opens a second ledger in the new directory dir, with the prefix and nothing else.
// It executes the imported blocks again.
func (l *Ledger) openAfterPrefix(ctx context.Context, dir string) (*Ledger, error) {
	end := l.genesis.PrefixEnd()
	if end.Dump {
		dump, err := l.openDump()
		if err != nil {
			return nil, err
		}
		if err := errors.Join(dump.copyTo(dir), dump.db.Close()); err != nil {
			return nil, err
		}
	}
	opts := l.aside()
	opts.Files = nil // it must leave nothing behind
	second, err := Open(dir, l.genesis, opts)
	if err != nil || end.Dump || end.Block == 0 {
		return second, err
	}
	_, err = second.Import(ctx, func(yield func(*types.Block, error) bool) {
		for number := uint64(1); number <= end.Block; number++ {
			b, err := l.storedBlock(ctx, number)
			if b == nil {
				yield(nil, fmt.Errorf("block %d: %w", number, err))
			}
			if b == nil || !yield(b.WithSeal(l.Sealed(b.Header())), nil) {
				return
			}
		}
	})
	if err != nil && ctx.Err() == nil && !index.Absent(err) {
		err = fmt.Errorf("ledger: %w: the imported blocks: %w", consensus.ErrCorrupt, err)
	}
	if err != nil {
		return nil, errors.Join(err, second.Close())
	}
	return second, nil
}

// openDump opens the store that the import of a dump has left, without its state.
func (l *Ledger) openDump() (*store, error) {
	if _, err := os.Stat(l.dir + dumpSuffix); err != nil {
		return nil, fmt.Errorf("ledger: the state after block %d is not on this node, which has not imported the dump; copy the directory %s from a home that has: %w",
			l.base(), filepath.Base(l.dir+dumpSuffix), errors.Unwrap(err))
	}
	opts := l.opts
	opts.CacheBytes = 16 << 20 // it is read once
	return openKeyValues(l.dir+dumpSuffix, &opts)
}

// aside returns the options for a second ledger in this process.
func (l *Ledger) aside() Options {
	opts := l.opts
	opts.original = l.dev
	opts.Registerer, opts.Pool.Registerer = nil, nil
	opts.Pool.Dir, opts.Pool.Network = "", nil
	return opts
}

// copyTo makes dir, which must not exist, a copy of the store. It shares the tables by hard links if
// it can. After a crash, dir is whole or missing.
func (s *store) copyTo(dir string) error {
	partial := dir + ".copying"
	if err := errors.Join(os.RemoveAll(partial), os.MkdirAll(partial, 0o700)); err != nil {
		return err
	}
	if err := s.kv.Checkpoint(filepath.Join(partial, chainData)); err != nil {
		return err
	}
	return errors.Join(os.Rename(partial, dir), disk.SyncDir(vfs.Default, filepath.Dir(dir)))
}
