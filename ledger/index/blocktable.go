package index

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rlp"

	"ledgerd/consensus"
	"ledgerd/ledger/chaindb"
)

// A blockTable reads one of go-ethereum's tables for many blocks. It keeps its place, and needs no
// block hash because the chain never forks. Package rawdb would search the store twice for each
// value.
type blockTable struct {
	kv      *chaindb.DB
	chain   Chain
	prefix  byte
	rewinds bool              // the chain may have returned to an earlier block
	iter    *chaindb.Iterator // opened by the first read
	next    uint64            // the block after the one at iter; 0: iter is at none
	key     [1 + 8]byte
}

func (r *Reader) table(prefix byte) blockTable {
	return blockTable{kv: r.db, chain: r.chain, prefix: prefix, rewinds: r.rewinds}
}

// read returns the hash of a published block and its value, which is valid until the next call. The
// value is nil if a development chain has removed the block; elsewhere that is an ErrCorrupt.
func (t *blockTable) read(ctx context.Context, number uint64) (hash common.Hash, value []byte, err error) {
	hash, value, err = t.find(number)
	if value == nil && err == nil && t.prefix != chaindb.Headers {
		hash, value, err = t.chain.Stored(ctx, t.prefix, number)
	}
	if value == nil && err == nil && !t.rewinds {
		err = fmt.Errorf("%w: the block is missing from table %q", consensus.ErrCorrupt, t.prefix)
	}
	return hash, value, err
}

func (t *blockTable) find(number uint64) (hash common.Hash, value []byte, err error) {
	if t.iter == nil {
		t.iter = t.kv.Iterate([]byte{t.prefix}, nil)
	}
	key := binary.BigEndian.AppendUint64(append(t.key[:0], t.prefix), number)
	var ok bool
	if number == t.next && number > 0 {
		ok = t.iter.Next()
	} else {
		ok = t.iter.Seek(key)
	}
	for t.next = 0; ok; ok = t.iter.Next() {
		switch found := t.iter.Key(); {
		case len(found) != chaindb.BlockKeyLen: // a canonical hash
		case bytes.HasPrefix(found, key):
			t.next = number + 1
			return common.Hash(found[len(key):]), t.iter.Value(), nil
		case bytes.Compare(found, key) > 0:
			return hash, nil, nil
		}
	}
	return hash, nil, t.iter.Error()
}

func (t *blockTable) release() {
	if t.iter != nil {
		t.iter.Release()
	}
}

// ScanHeaders calls f for the published blocks in [from, to], ascending, with the time in seconds
// and the header in RLP. The header is valid only during the call. ScanHeaders leaves out the
// blocks of a chain that this one continues, except for the last.
func (r *Reader) ScanHeaders(from, to uint64, f func(number uint64, hash common.Hash, time uint64, header []byte)) error {
	headers := r.table(chaindb.Headers)
	defer headers.release()
	to = min(to, r.head())
	for number := max(from, r.chain.OldestBlock()); number <= to; number++ {
		hash, header, err := headers.read(context.Background(), number) // headers are always on the disk
		if err != nil {
			return fmt.Errorf("ledger: header %d: %w", number, err)
		}
		if number == 0 || header == nil { // a fork at block 0 has two such headers, and an idle block has none
			hash, header = r.chain.HeaderRLP(number)
		}
		if header == nil {
			continue // a development chain has returned to an earlier block
		}
		time, err := timeOf(header)
		if err != nil {
			return fmt.Errorf("ledger: header %d: %w: %w", number, consensus.ErrCorrupt, err)
		}
		f(number, hash, time, header)
	}
	return nil
}

// ScanUsedBlocks calls f for the published blocks in [from, to] that have transactions, ascending,
// until f returns false. It reads only headers, and an idle block costs nothing.
func (r *Reader) ScanUsedBlocks(ctx context.Context, from, to uint64, f func(number uint64) bool) error {
	to = min(to, r.head())
	headers := r.db.Iterate([]byte{chaindb.Headers}, chaindb.Number(max(from, r.chain.OldestBlock()+1)))
	defer headers.Release()
	for ctx.Err() == nil && headers.Next() {
		if len(headers.Key()) != chaindb.BlockKeyLen {
			continue
		}
		number := binary.BigEndian.Uint64(headers.Key()[1:])
		root, err := headerField(headers.Value(), transactionsRootField)
		if err != nil {
			return fmt.Errorf("ledger: header %d: %w", number, malformed(err))
		}
		if number > to || !bytes.Equal(root, types.EmptyTxsHash[:]) && !f(number) {
			return nil
		}
	}
	return cmp.Or(headers.Error(), ctx.Err())
}

// The indexes of fields in a header (Yellow Paper §4.3).
const transactionsRootField, timeField = 4, 11

// headerField returns the content of a field of a header in RLP.
func headerField(header []byte, i uint) (content []byte, err error) {
	if content, _, err = rlp.SplitList(header); err == nil {
		content, err = skip(content, i)
	}
	if err == nil {
		content, _, err = rlp.SplitString(content)
	}
	return content, err
}

// timeOf returns the time of a header in RLP.
func timeOf(header []byte) (time uint64, err error) {
	digits, err := headerField(header, timeField)
	for _, digit := range digits {
		time = time<<8 | uint64(digit)
	}
	return time, err
}

// skip returns what follows the first n RLP values.
func skip(values []byte, n uint) (rest []byte, err error) {
	for ; n > 0 && err == nil; n-- {
		_, _, values, err = rlp.Split(values)
	}
	return values, err
}
