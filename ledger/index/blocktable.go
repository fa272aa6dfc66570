package index

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"

	"ledgerd/consensus"
	"ledgerd/ledger/chaindb"
)

// A blockTable reads one of go-ethereum's tables for many blocks. It keeps its place, and needs no
// block hash because the chain never forks. Package rawdb would search the store twice for each
// value.
type blockTable struct {
	kv      *chaindb.DB
	prefix  byte
	rewinds bool              // the chain may have returned to an earlier block
	iter    *chaindb.Iterator // opened by the first read
	next    uint64            // the block after the one at iter; 0: iter is at none
	key     [1 + 8]byte
}

func (r *Reader) table(prefix byte) blockTable {
	return blockTable{kv: r.db, prefix: prefix, rewinds: r.rewinds}
}

// read returns the hash of a published block and its value, which is valid until the next call. The
// value is nil if a development chain has removed the block; elsewhere that is an ErrCorrupt.
func (t *blockTable) read(number uint64) (hash common.Hash, value []byte, err error) {
	hash, value, err = t.find(number)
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
		hash, header, err := headers.read(number)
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
// until f returns false. An empty block costs less than a microsecond, and an idle block nothing.
func (r *Reader) ScanUsedBlocks(ctx context.Context, from, to uint64, f func(number uint64) bool) error {
	to = min(to, r.head())
	receipts := r.db.Iterate([]byte{chaindb.Receipts}, chaindb.Number(from))
	defer receipts.Release()
	for ctx.Err() == nil && receipts.Next() {
		if len(receipts.Key()) != chaindb.BlockKeyLen {
			continue
		}
		number := binary.BigEndian.Uint64(receipts.Key()[1:])
		if number > to || len(receipts.Value()) > len(rlp.EmptyList) && !f(number) {
			return nil
		}
	}
	return cmp.Or(receipts.Error(), ctx.Err())
}

// timeOf returns the time of a header in RLP, its twelfth field (Yellow Paper §4.3).
func timeOf(header []byte) (uint64, error) {
	fields, _, err := rlp.SplitList(header)
	if err != nil {
		return 0, err
	}
	if fields, err = skip(fields, 11); err != nil {
		return 0, err
	}
	time, _, err := rlp.SplitUint64(fields)
	return time, err
}

// skip returns what follows the first n RLP values.
func skip(values []byte, n uint) (rest []byte, err error) {
	for ; n > 0 && err == nil; n-- {
		_, _, values, err = rlp.Split(values)
	}
	return values, err
}
