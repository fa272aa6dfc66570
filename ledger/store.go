package ledger

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/triedb"
	"github.com/holiman/uint256"

	"ledgerd/consensus"
	"ledgerd/ledger/blockstore"
	"ledgerd/ledger/chaindb"
	"ledgerd/ledger/genesis"
	"ledgerd/ledger/history"
	"ledgerd/ledger/index"
	"ledgerd/ledger/statestore"
)

// Our own keys. go-ethereum's schema has prefixes that are letters.
var (
	keyNetworkID = []byte("\xf0network-id")  // 32 bytes
	keyApplied   = []byte("\xf0applied-lsn") // 8 bytes, big endian
	// Block and applied LSN to return to, 8 bytes each, big endian.
	keyRollBack = []byte("\xf0roll-back")
)

// chainData is the directory of the database in the ledger's.
const chainData = "chaindata"

// store is the data on disk: blocks in go-ethereum's schema, indexes and the state. Old blocks go to
// closed files and not to go-ethereum's freezer, whose readers wait while it writes (ADR 012).
type store struct {
	kv    *chaindb.DB
	db    ethdb.Database // kv, for package rawdb
	state *statestore.Store
	past  *history.History // the states before the oldest one of state

	// Set by Ledger.openClosed.
	closed   *blockstore.Store
	backfill *index.Backfill
}

// openStore opens or creates the store in dir.
func openStore(dir string, opts *Options, g *genesis.Genesis) (*store, error) {
	s, err := openKeyValues(dir, opts)
	if err != nil {
		return nil, err
	}
	if err := s.openState(opts, g); err != nil {
		return nil, errors.Join(fmt.Errorf("ledger: open %s: %w", dir, err), s.db.Close())
	}
	return s, nil
}

// openKeyValues opens the store without its state.
func openKeyValues(dir string, opts *Options) (*store, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("ledger: %w", err)
	}
	kv, err := chaindb.Open(filepath.Join(dir, chainData), chaindb.Options{FS: opts.fs, CacheMiB: opts.CacheBytes >> 20, Fatal: opts.Fatal})
	if err != nil {
		if strings.Contains(err.Error(), "resource temporarily unavailable") || strings.Contains(err.Error(), "lock held") {
			return nil, fmt.Errorf("ledger: %s: %w", dir, consensus.ErrLocked)
		}
		return nil, fmt.Errorf("ledger: open %s: %w", dir, err)
	}
	return &store{kv: kv, db: rawdb.NewDatabase(kv), past: new(history.History)}, nil
}

// openState opens the state. It must match the newest block.
func (s *store) openState(opts *Options, g *genesis.Genesis) (err error) {
	importing := g.PrefixEnd().Block > 0 && rawdb.ReadCanonicalHash(s.db, g.PrefixEnd().Block) == common.Hash{}
	s.state, err = statestore.Open(s.db, statestore.Options{
		CacheMiB:  opts.CacheBytes >> 21,
		History:   opts.StateHistory,
		Proofs:    opts.ArchiveProofs,
		RootPerTx: importing && !g.Config.IsByzantium(common.Big1),
		Rewinds:   g.Ledger.Cheats,

		ProofWindow: opts.ProofWindow,
		Snapshot:    s.kv.Snapshot,
	})
	return err
}

// init writes the genesis into an empty store, or checks that the stored genesis is the same.
func (s *store) init(g *genesis.Genesis) (*types.Header, error) {
	id, err := g.OriginID() // checkPrefix compares the rest
	if err != nil {
		return nil, err
	}
	known, err := s.db.Has(keyNetworkID)
	if err != nil {
		return nil, fmt.Errorf("ledger: read network id: %w", err)
	}
	if known {
		stored, err := s.db.Get(keyNetworkID)
		if err != nil {
			return nil, fmt.Errorf("ledger: read network id: %w", err)
		}
		if consensus.NetworkID(stored) != id {
			return nil, fmt.Errorf("ledger: %w: the data belongs to network %x, the genesis file makes %x", consensus.ErrWrongNetwork, stored, id)
		}
		header := rawdb.ReadHeader(s.db, rawdb.ReadCanonicalHash(s.db, 0), 0)
		if header == nil {
			return nil, fmt.Errorf("ledger: %w: the genesis block is missing from the store", consensus.ErrCorrupt)
		}
		if s.state.Empty() {
			return nil, fmt.Errorf("ledger: %w: the state is missing from the store", consensus.ErrCorrupt)
		}
		return header, nil
	}
	if lsn := s.applied(); lsn != 0 {
		// The store is damaged, not new: corruption in pebble's manifest makes whole tables vanish.
		return nil, fmt.Errorf("ledger: %w: lsn %d was applied, and the genesis block is missing from the store", consensus.ErrCorrupt, lsn)
	}
	// go-ethereum writes the block. It also makes a state, to compute the root, which is thrown
	// away.
	block, err := g.Commit(s.db, triedb.NewDatabase(rawdb.NewMemoryDatabase(), nil), nil)
	if err != nil {
		return nil, fmt.Errorf("ledger: write genesis: %w", err)
	}
	if err := initState(s.state, g, block.Root()); err != nil {
		return nil, fmt.Errorf("ledger: write genesis: %w", err)
	}
	// The id is written last and synced, so a store with an id holds the whole genesis.
	batch := s.db.NewBatch()
	err = errors.Join(s.state.Write(batch, 0), batch.Put(keyNetworkID, id[:]), batch.Write(), s.db.SyncKeyValue())
	if err != nil {
		return nil, fmt.Errorf("ledger: write genesis: %w", err)
	}
	s.state.Written(0)
	return block.Header(), nil
}

// initState commits the state of the genesis file.
func initState(s *statestore.Store, g *genesis.Genesis, root common.Hash) error {
	st, err := state.New(types.EmptyRootHash, s)
	if err != nil {
		return err
	}
	for address, account := range g.Alloc {
		if account.Balance != nil {
			st.SetBalance(address, uint256.MustFromBig(account.Balance), tracing.BalanceIncreaseGenesisBalance)
		}
		st.SetCode(address, account.Code, tracing.CodeChangeGenesis)
		st.SetNonce(address, account.Nonce, tracing.NonceChangeGenesis)
		for key, value := range account.Storage {
			st.SetState(address, key, value)
		}
	}
	committed, err := st.Commit(params.Rules{}, 0)
	if err == nil && committed != root {
		err = fmt.Errorf("the state has root %v, the genesis block %v", committed, root)
	}
	return err
}

const (
	// checkedBlocks is the number of newest blocks that checkChain looks for one by one.
	checkedBlocks = 1 << 13
	// Older blocks lie in compacted tables, each with more than checkStride of them.
	checkStride = 1 << 10
)

// checkChain checks that no block from first up to number is missing, because pebble does not
// notice lost tables.
func (s *store) checkChain(first, number uint64) error {
	next := first
	for n := first; n+checkedBlocks < number && rawdb.ReadCanonicalHash(s.db, n) != (common.Hash{}); n += checkStride {
		next = n
	}
	// go-ethereum's prefix of headers and canonical hashes, then the number
	it := s.db.NewIterator([]byte("h"), binary.BigEndian.AppendUint64(nil, next))
	defer it.Release()
	for it.Next() {
		k := it.Key()
		if len(k) != 1+8+1 || k[9] != 'n' {
			continue
		}
		if n := binary.BigEndian.Uint64(k[1:9]); n != next {
			break
		}
		next++
	}
	if err := it.Error(); err != nil {
		return fmt.Errorf("ledger: %w", err)
	}
	if next <= number {
		return fmt.Errorf("ledger: %w: block %d is missing from the store, the head is block %d", consensus.ErrCorrupt, next, number)
	}
	return nil
}

// applied returns the LSN that was stored with the newest block.
func (s *store) applied() consensus.LSN { return consensus.LSN(chaindb.ReadNumber(s.db, keyApplied)) }

func putApplied(w ethdb.KeyValueWriter, lsn consensus.LSN) error {
	return w.Put(keyApplied, binary.BigEndian.AppendUint64(nil, uint64(lsn)))
}

// writeBlocks stores the blocks of one entry with their receipts, indexes and states in one batch
// (invariant 2). The batch is not synced.
func (s *store) writeBlocks(blocks []*executed, signer types.Signer, indexes *index.Writer, packed bool) error {
	batch := s.db.NewBatch()
	defer batch.Close() // pebble reuses its memory
	// Only a development chain has several blocks.
	indexed := make([]index.Block, 0, 1)
	for _, b := range blocks {
		receipts := types.EncodeBlockReceiptLists([]types.Receipts{b.receipts})[0]
		if err := s.addBlock(batch, b, receipts, signer); err != nil {
			return fmt.Errorf("ledger: block %d: %w", b.block.NumberU64(), err)
		}
		indexed = append(indexed, index.Block{
			Block: b.block, Signer: signer, Receipts: b.receipts, RawReceipts: receipts, Logs: b.logs, Packed: packed,
			Touched: b.touched, Created: b.created, Latencies: b.latencies,
		})
	}
	last := blocks[len(blocks)-1]
	rawdb.WriteHeadBlockHash(batch, last.block.Hash())
	err := putApplied(batch, last.lsn)
	for _, pair := range last.keys {
		err = errors.Join(err, batch.Put(pair[0], pair[1]))
	}
	if err == nil {
		err = indexes.Write(batch, indexed)
	}
	if err != nil {
		return fmt.Errorf("ledger: block %d: %w", last.block.NumberU64(), err)
	}
	for _, b := range blocks {
		s.state.Written(b.state)
	}
	return nil
}

// addBlock adds a block, its receipts in RLP and its state to the batch.
func (s *store) addBlock(batch ethdb.Batch, b *executed, receipts []byte, signer types.Signer) error {
	rawdb.WriteBlock(batch, b.block)
	rawdb.WriteRawReceipts(batch, b.block.Hash(), b.block.NumberU64(), receipts)
	rawdb.WriteCanonicalHash(batch, b.block.Hash(), b.block.NumberU64())
	if b.span != nil {
		if err := errors.Join(putSpan(batch, spanKey(b.block.NumberU64()), b.span), batch.Delete(keyOpen)); err != nil {
			return err
		}
	}
	if b.sealed != nil {
		if err := batch.Put(sealedKey(b.block.NumberU64()), b.sealed); err != nil {
			return err
		}
	}
	if err := errors.Join(writeReverts(batch, b), writeSenders(batch, signer, b.block)); err != nil {
		return err
	}
	return s.state.Write(batch, b.state)
}

func (s *store) close() error {
	s.state.Close()
	s.past.Close()
	return s.db.Close()
}
