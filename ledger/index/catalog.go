package index

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"

	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/ledger/chaindb"
)

// The catalog lists what an explorer shows and the chain does not: contracts and tokens, newest
// first, the accounts that have received a token, and sums from which time series are made. All
// keys begin with f3:
//
//	'n' block 8                    →  the sums of all blocks up to this one (totals)
//	'c' ^block 8, ^position 4      →  contract 20, creator 20, index of the transaction 4
//	'C' contract 20                →  the rest of its 'c' key
//	't' ^block 8, token 20         →  kind 1
//	'T' token 20                   →  kind 1, block 8 of its first transfer
//	'h' token 20, account 20       →  nothing
//	'x' token 20, ^block 8         →  number of its transfers up to this block, as a uvarint
//
// Integers are big endian; ^ inverts the bits, because iterators go forwards. The position counts
// the contracts of a block. A token is a contract that has logged a transfer in the form of a
// standard. Holders are only listed, without balances: the contract knows those, also after
// transfers without logs, and the block's batch needs no reads.
//
// A block is added in its own batch if the catalog has all blocks before it (live). Otherwise the
// catalog is new, or was off for a while, and BuildCatalog adds the missing blocks first.
const (
	catalogPrefix   = 0xf3
	catalogTotals   = 'n'
	catalogCreation = 'c'
	catalogContract = 'C'
	catalogNewToken = 't'
	catalogToken    = 'T'
	catalogHolder   = 'h'
	catalogCount    = 'x'
)

// A TokenKind is the standard that a token follows.
type TokenKind byte

// The kinds of tokens.
const (
	ERC20   TokenKind = 1
	ERC721  TokenKind = 2
	ERC1155 TokenKind = 3
)

// String returns the name of the standard.
func (k TokenKind) String() string {
	return map[TokenKind]string{ERC20: "ERC-20", ERC721: "ERC-721", ERC1155: "ERC-1155"}[k]
}

// The events of transfers: Transfer(address,address,uint256) of ERC-20 and ERC-721, and
// TransferSingle and TransferBatch of ERC-1155.
var (
	TransferTopic       = common.HexToHash("0xddf252ad1be2c89b69c2b068fc378daa952ba7f163c4a11628f55a4df523b3ef")
	TransferSingleTopic = common.HexToHash("0xc3d58168c5ae7397731d063d5bbf3d657854427343f4c083240f7aacaa2d0f62")
	TransferBatchTopic  = common.HexToHash("0x4a39dc06d4c0dbc64b70af90fd698a233a518aa5d07e595d983b8c0526c8f7fb")
)

// TransferOf returns the kind of token and the recipient, if a log is a transfer.
func TransferOf(l *types.Log) (kind TokenKind, to common.Address, ok bool) {
	if len(l.Topics) < 3 {
		return 0, to, false
	}
	switch l.Topics[0] {
	case TransferTopic:
		switch {
		case len(l.Topics) == 3 && len(l.Data) == 32:
			return ERC20, common.BytesToAddress(l.Topics[2][:]), true
		case len(l.Topics) == 4 && len(l.Data) == 0:
			return ERC721, common.BytesToAddress(l.Topics[2][:]), true
		}
	case TransferSingleTopic, TransferBatchTopic:
		if len(l.Topics) == 4 {
			return ERC1155, common.BytesToAddress(l.Topics[3][:]), true
		}
	}
	return 0, to, false
}

func catalogKey(kind byte, parts ...[]byte) []byte {
	return slices.Concat(append([][]byte{{catalogPrefix, kind}}, parts...)...)
}

var (
	// ErrNoCatalog means that the node keeps no catalog.
	ErrNoCatalog = errors.New("this node keeps no catalog of contracts and tokens (ledger.catalog)")
	// ErrCatalogBuilding means that older blocks are being added to the catalog.
	ErrCatalogBuilding = errors.New("the catalog of contracts and tokens is being built")
)

// catalog writes the keys.
type catalog struct {
	db    ethdb.KeyValueStore
	chain Chain

	// Writer.Write holds mu while it stores a block, so that no block can come between the end of
	// BuildCatalog and live.
	mu   sync.Mutex
	live bool // Writer.Write adds the blocks; otherwise the fields below belong to BuildCatalog

	next    uint64 // the first block that is not in the catalog
	sums    totals // up to there
	tokens  lru.BasicLRU[common.Address, struct{}]
	holders lru.BasicLRU[holderKey, struct{}]    // written recently
	counts  lru.BasicLRU[common.Address, uint64] // of transfers, by token
}

// holderKey is the whole key of a holder. There is one for nearly every transfer, so it is made
// without an allocation.
type holderKey [2 + 2*common.AddressLength]byte

func newHolderKey(token, holder common.Address) (k holderKey) {
	k[0], k[1] = catalogPrefix, catalogHolder
	copy(k[2:], token[:])
	copy(k[2+common.AddressLength:], holder[:])
	return k
}

// open finds the first block after base and up to head that is not in the catalog.
func (c *catalog) open(base, head uint64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tokens, c.holders = lru.NewBasicLRU[common.Address, struct{}](1<<14), lru.NewBasicLRU[holderKey, struct{}](1<<14)
	c.counts = lru.NewBasicLRU[common.Address, uint64](1 << 14)
	var failed error
	has := func(number uint64) bool {
		if number = c.summedAt(number); number == 0 {
			return true
		}
		known, err := c.db.Has(catalogKey(catalogTotals, chaindb.Number(number)))
		failed = errors.Join(failed, err)
		return known
	}
	last := head
	if head > base && !has(head) {
		last = base + uint64(sort.Search(int(head-base), func(i int) bool { return !has(base + uint64(i) + 1) }))
	}
	sums, err := c.totalsAt(last)
	c.next, c.sums, c.live = last+1, sums, last == head
	return errors.Join(failed, err)
}

// summedAt returns the block whose key has the totals up to a block. An idle block has no key, and
// adds nothing to the totals before its run.
func (c *catalog) summedAt(number uint64) uint64 {
	if first, _ := c.chain.IdleRun(number); first != nil {
		return first.Number.Uint64() - 1
	}
	return number
}

func (c *catalog) totalsAt(number uint64) (totals, error) {
	at := c.summedAt(number)
	if at == 0 {
		return totals{}, nil
	}
	raw, err := c.db.Get(catalogKey(catalogTotals, chaindb.Number(at)))
	if err != nil {
		return totals{}, fmt.Errorf("%w: it ends before block %d", ErrCatalogBuilding, number)
	}
	return decodeTotals(raw)
}

// write adds a new block to its batch. The caller holds mu. A block that was not executed here
// waits for BuildCatalog, which finds its contracts.
func (c *catalog) write(w ethdb.KeyValueWriter, b *Block) error {
	here := b.Touched != nil || len(b.Transactions()) == 0
	if c.live = c.live && here; !c.live {
		return nil
	}
	return c.add(w, b)
}

// add adds the next block.
func (c *catalog) add(w ethdb.KeyValueWriter, b *Block) error {
	number := b.NumberU64()
	c.next = number + 1
	c.sums.add(b)
	err := w.Put(catalogKey(catalogTotals, chaindb.Number(number)), c.sums.encode())
	for i, made := range b.Created {
		place := binary.BigEndian.AppendUint32(chaindb.Number(^number), ^uint32(i))
		value := binary.BigEndian.AppendUint32(slices.Concat(made.Contract[:], made.Creator[:]), uint32(made.Transaction))
		err = errors.Join(err, w.Put(catalogKey(catalogCreation, place), value), w.Put(catalogKey(catalogContract, made.Contract[:]), place))
	}
	var counted map[common.Address]uint64
	for _, l := range b.Logs {
		if kind, to, ok := TransferOf(l); ok {
			err = errors.Join(err, c.transfer(w, number, kind, l.Address, to))
			if counted == nil {
				counted = make(map[common.Address]uint64, 1)
			}
			counted[l.Address]++
		}
	}
	for token, n := range counted {
		err = errors.Join(err, c.count(w, number, token, n))
	}
	return err
}

// count adds the transfers of a token in a block.
func (c *catalog) count(w ethdb.KeyValueWriter, number uint64, token common.Address, n uint64) (err error) {
	before, ok := c.counts.Get(token)
	if !ok {
		if before, err = transfersUpTo(c.db, token, number-1); err != nil {
			return err
		}
	}
	c.counts.Add(token, before+n)
	return w.Put(catalogKey(catalogCount, token[:], chaindb.Number(^number)), binary.AppendUvarint(nil, before+n))
}

// transfersUpTo returns the number of transfers of a token up to a block.
func transfersUpTo(db ethdb.KeyValueStore, token common.Address, number uint64) (uint64, error) {
	it := db.NewIterator(catalogKey(catalogCount, token[:]), chaindb.Number(^number))
	defer it.Release()
	if !it.Next() {
		return 0, it.Error()
	}
	n, _ := binary.Uvarint(it.Value())
	return n, nil
}

func (c *catalog) transfer(w ethdb.KeyValueWriter, number uint64, kind TokenKind, token, to common.Address) error {
	if !c.tokens.Contains(token) {
		key := catalogKey(catalogToken, token[:])
		known, err := c.db.Has(key)
		if err != nil {
			return err
		}
		if !known {
			err := errors.Join(w.Put(key, append([]byte{byte(kind)}, chaindb.Number(number)...)), w.Put(catalogKey(catalogNewToken, chaindb.Number(^number), token[:]), []byte{byte(kind)}))
			if err != nil {
				return err
			}
		}
		c.tokens.Add(token, struct{}{})
	}
	holder := newHolderKey(token, to)
	if kind == ERC1155 || to == (common.Address{}) || c.holders.Contains(holder) {
		return nil
	}
	c.holders.Add(holder, struct{}{})
	return w.Put(holder[:], nil)
}

// forgetCounts removes the numbers of transfers in the blocks above to.
func forgetCounts(db ethdb.KeyValueStore, batch ethdb.Batch, to uint64) error {
	tokens := db.NewIterator(catalogKey(catalogToken), nil)
	defer tokens.Release()
	for tokens.Next() {
		counts := db.NewIterator(catalogKey(catalogCount, tokens.Key()[2:]), nil)
		var err error
		for err == nil && counts.Next() {
			key := slices.Clone(counts.Key())
			if ^binary.BigEndian.Uint64(key[len(key)-8:]) <= to {
				break
			}
			err = batch.Delete(key)
		}
		err = errors.Join(err, counts.Error())
		counts.Release()
		if err != nil {
			return err
		}
	}
	return tokens.Error()
}

// forgetCatalog removes the blocks above to.
func forgetCatalog(db ethdb.KeyValueStore, to uint64) error {
	batch := db.NewBatch()
	if err := forgetCounts(db, batch, to); err != nil {
		return err
	}
	for _, kind := range []byte{catalogCreation, catalogNewToken} {
		it := db.NewIterator(catalogKey(kind), nil)
		defer it.Release()
		for it.Next() {
			key := slices.Clone(it.Key())
			if ^binary.BigEndian.Uint64(key[2:]) <= to {
				break
			}
			lookup := catalogKey(catalogToken, key[2+8:])
			if kind == catalogCreation {
				lookup = catalogKey(catalogContract, it.Value()[:common.AddressLength])
			}
			if err := errors.Join(batch.Delete(lookup), batch.Delete(key)); err != nil {
				return err
			}
		}
		if err := it.Error(); err != nil {
			return err
		}
	}
	return errors.Join(batch.Write(), db.DeleteRange(catalogKey(catalogTotals, chaindb.Number(to+1)), catalogKey(catalogTotals+1)))
}

// buildBatch is the number of blocks that BuildCatalog adds between two pauses.
const buildBatch = 100

// A Source has the stored blocks, published or not, for [Writer.BuildCatalog].
type Source interface {
	// StoredHead returns the number of the newest stored block.
	StoredHead() uint64
	// StoredBlock returns a block with its receipts, its logs and the contracts that it has created.
	StoredBlock(ctx context.Context, number uint64) (Block, error)
}

// BuildCatalog adds the blocks that were stored without the catalog. It uses at most half of one
// core, and returns nil once the catalog is complete or ctx has ended.
func (w *Writer) BuildCatalog(ctx context.Context, from Source, logger *slog.Logger) error {
	c := w.catalog
	if c == nil {
		return nil
	}
	begin, first := time.Now(), c.upTo()
	for ctx.Err() == nil {
		start := time.Now()
		missing := c.missing(from)
		if missing == 0 {
			if c.upTo() != first {
				logger.Info("the catalog of contracts and tokens is built", "took", time.Since(begin))
			}
			return nil
		}
		if err := c.extend(ctx, from, min(missing, buildBatch)); err != nil {
			return fmt.Errorf("ledger: catalog: %w", err)
		}
		_ = wait.Sleep(ctx, time.Since(start)) // the loop checks ctx
	}
	return nil
}

func (c *catalog) upTo() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.next
}

// missing returns the number of stored blocks that are not in the catalog. If there are none,
// Writer.Write adds the following ones.
func (c *catalog) missing(from Source) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.live {
		return 0
	}
	missing := from.StoredHead() + 1 - c.next
	c.live = missing == 0
	return missing
}

// extend adds the next n stored blocks.
func (c *catalog) extend(ctx context.Context, from Source, n uint64) error {
	batch := c.db.NewBatch()
	for range n {
		if next := skipIdle(c.chain, c.next); next != c.next { // idle blocks add nothing
			c.next = next
			break
		}
		var b Block
		err := Await(ctx, func() (err error) {
			b, err = from.StoredBlock(ctx, c.next)
			return err
		})
		if err != nil {
			return err
		}
		if err := c.add(batch, &b); err != nil {
			return err
		}
		if batch.ValueSize() > 1<<20 { // before the caches forget what is only in the batch
			if err := batch.Write(); err != nil {
				return fmt.Errorf("%w: %w", consensus.ErrFailed, err)
			}
			batch.Reset()
		}
	}
	if err := batch.Write(); err != nil {
		return fmt.Errorf("%w: %w", consensus.ErrFailed, err)
	}
	return nil
}
