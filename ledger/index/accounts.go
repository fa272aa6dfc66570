package index

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"

	"ledgerd/consensus"
	"ledgerd/ledger/chaindb"
)

// The account index lists the transactions that involve an account. It uses the postings of the log
// index (postings.go) with more kinds, and with values: the ascending positions of the
// transactions in the block, each as an unsigned varint of the difference to the previous one.
//
//	kind 's'   the account sent the transaction
//	kind 'r'   the account is its recipient; only in the packed layout (packed.go)
//	kind 't'   the transaction touched the account in another way (vm.Result.Touched)
//
// A touched account was called, created, paid or delegated to at any depth, even if that was
// reverted; or the access list names it; or the transaction read its code or balance.
//
// Only execution shows all touched accounts. For an imported block from before Berlin, the postings
// come from the block and its receipts: sender, recipient, created contract, access list, delegating accounts, and
// emitters of logs. This key has the first block from which on all postings are complete, in 8 bytes,
// big endian. Without the key, that is block 1.
var keyAddressSince = []byte("\xf0address-index-1-since")

const (
	postingSender    = 's'
	postingRecipient = 'r'
	postingTouched   = 't' // the last of all kinds; see AfterDerived
)

var accountKinds = [...]byte{postingSender, postingRecipient, postingTouched}

// accountPostings are postings of one block.
type accountPostings map[postingValue]positionList

type positionList struct {
	encoded []byte
	last    int
}

// add adds the transaction with an index, which is not below the earlier ones.
func (all accountPostings) add(kind byte, a common.Address, i int) {
	p := newPosting(kind, a[:])
	if list, known := all[p]; !known || list.last != i {
		all[p] = positionList{binary.AppendUvarint(list.encoded, uint64(i-list.last)), i}
	}
}

func (all accountPostings) write(w ethdb.Batch, b *Block) error {
	for p, list := range all { // in any order: they are keys of one batch
		if err := b.put(w, p, list.encoded); err != nil {
			return err
		}
	}
	return nil
}

// shownBy returns the accounts that are visible in a transaction and its receipt.
func shownBy(tx *types.Transaction, r *types.Receipt) []common.Address {
	var all []common.Address
	if to := tx.To(); to != nil {
		all = append(all, *to)
	} else {
		all = append(all, r.ContractAddress)
	}
	for _, tuple := range tx.AccessList() {
		all = append(all, tuple.Address)
	}
	for _, auth := range tx.SetCodeAuthorizations() {
		all = append(all, auth.Address)
		if authority, err := auth.Authority(); err == nil {
			all = append(all, authority)
		}
	}
	for _, entry := range r.Logs {
		all = append(all, entry.Address)
	}
	return all
}

// writeParties adds the postings of a block's senders and recipients to a batch.
func writeParties(w ethdb.Batch, b *Block) error {
	postings := make(accountPostings, len(b.Transactions()))
	for i, tx := range b.Transactions() {
		if from, err := types.Sender(b.Signer, tx); err == nil {
			postings.add(postingSender, from, i)
		}
		if to := tx.To(); to != nil && b.Packed {
			postings.add(postingRecipient, *to, i)
		}
	}
	return postings.write(w, b)
}

// writeTouched adds the postings of a block's other accounts to a batch.
func writeTouched(w ethdb.Batch, b *Block) error {
	postings := make(accountPostings)
	for i, tx := range b.Transactions() {
		var touched []common.Address
		if b.Touched != nil {
			touched = b.Touched[i]
		} else {
			touched = shownBy(tx, b.Receipts[i])
		}
		to := tx.To()
		for _, a := range touched {
			if !b.Packed || to == nil || a != *to {
				postings.add(postingTouched, a, i)
			}
		}
	}
	if b.Touched == nil && len(b.Receipts) > 0 {
		return errors.Join(postings.write(w, b), w.Put(keyAddressSince, chaindb.Number(b.NumberU64()+1)))
	}
	return postings.write(w, b)
}

// TransactionPlace is the place of an included transaction.
type TransactionPlace struct {
	Block uint64
	Index int // in the block
}

// AccountTransactions returns the transactions in the blocks [from, to] that involve an account
// (see the top of this file), oldest or newest first. It returns whole blocks, until it has at
// least limit transactions; more reports whether further ones follow.
func (r *Reader) AccountTransactions(ctx context.Context, account common.Address, from, to uint64, newestFirst bool, limit int) (found []TransactionPlace, more bool, err error) {
	from, to = max(from, r.chain.OldestBlock()+1), min(to, r.head())
	s := accountScan{ctx: ctx, db: r.db, account: account, limit: limit}
	if oldest := r.chain.PrunedBefore(); newestFirst && from < oldest && oldest <= to { // only the page after these fails
		if found, _, err = r.AccountTransactions(ctx, account, oldest, to, true, limit); err != nil || len(found) > 0 {
			return found, true, err
		}
	}
	if err := r.searchable(from, to); err != nil {
		return nil, false, err
	}
	if newestFirst {
		return s.backwards(from, to)
	}
	return s.forwards(from, to)
}

// accountScan reads the postings of one account.
type accountScan struct {
	ctx     context.Context
	db      ethdb.Iteratee
	account common.Address
	limit   int
}

func (s *accountScan) forwards(from, to uint64) (found []TransactionPlace, more bool, err error) {
	if from > to {
		return nil, false, nil
	}
	found, next, err := s.scan(from, to, s.limit)
	return found, next <= to, err
}

// backwards reads ever larger windows, the last one first, because iterators only go forwards. It
// halves a window that holds far more than the limit.
func (s *accountScan) backwards(from, to uint64) (found []TransactionPlace, more bool, err error) {
	const enough = 8 // times the limit is too much for one window
	for window := uint64(256); from <= to; {
		lo := from
		if to-from >= window {
			lo = to - window + 1
		}
		most := enough * (s.limit + 1)
		if lo == to {
			most = 0
		}
		page, next, err := s.scan(lo, to, most)
		if err != nil {
			return nil, false, err
		}
		if next <= to {
			window = max(1, (to-lo+1)/2)
			continue
		}
		for _, place := range slices.Backward(page) {
			if len(found) >= s.limit && found[len(found)-1].Block != place.Block {
				return found, true, nil
			}
			found = append(found, place)
		}
		if len(found) >= s.limit {
			_, next, err := s.scan(from, lo-1, 1)
			return found, lo > from && next <= lo, err
		}
		if lo == from {
			break
		}
		to, window = lo-1, 4*window
	}
	return found, false, nil
}

// scan returns the account's transactions in [from, to], oldest first. Unless most is 0, it stops
// once it has at least most of them, at the end of a block. next is then the next block with a
// posting; otherwise it is to+1.
func (s *accountScan) scan(from, to uint64, most int) (found []TransactionPlace, next uint64, err error) {
	kinds := newUnion(s.db, accountCriteria([][]common.Address{{s.account}})[0], from, to)
	defer kinds.release()
	for {
		number, ok, err := kinds.seek(s.ctx, from)
		if err != nil {
			return nil, 0, err
		} else if !ok {
			return found, to + 1, nil
		}
		if most > 0 && len(found) >= most {
			return found, number, nil
		}
		var positions []int
		for _, list := range kinds.lists {
			if list.done || list.number != number {
				continue
			}
			if positions, err = appendPositions(positions, list.value); err != nil {
				return nil, 0, fmt.Errorf("ledger: index of accounts, block %d: %w", number, err)
			}
		}
		slices.Sort(positions)
		for _, i := range slices.Compact(positions) {
			found = append(found, TransactionPlace{number, i})
		}
		from = number + 1
	}
}

func appendPositions(positions []int, encoded []byte) ([]int, error) {
	at := uint64(0)
	for r := bytes.NewReader(encoded); r.Len() > 0; {
		step, err := binary.ReadUvarint(r)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", consensus.ErrCorrupt, err)
		}
		at += step
		positions = append(positions, int(at))
	}
	return positions, nil
}

// TransactionBySenderAndNonce returns the place of the transaction with this sender and nonce; ok
// is false if there is none. It reads one or two dozen of the sender's blocks in a binary search,
// since nonces ascend.
func (r *Reader) TransactionBySenderAndNonce(ctx context.Context, sender common.Address, nonce uint64) (place TransactionPlace, ok bool, err error) {
	value := newPosting(postingSender, sender[:])
	first := r.chain.OldestBlock() + 1
	incomplete := r.searchable(first, r.head())
	for lo, hi := max(first, r.chain.PrunedBefore()), r.head(); lo <= hi; {
		if err := ctx.Err(); err != nil {
			return place, false, err
		}
		mid := lo + (hi-lo)/2
		number, found, err := firstPosting(r.db, value, mid, hi)
		if err != nil {
			return place, false, err
		}
		if !found {
			hi = mid - 1
			continue
		}
		block, err := r.chain.BlockByNumber(ctx, number)
		if block == nil {
			return place, false, err
		}
		index, order := r.nonceIn(block, sender, nonce)
		switch {
		case order == 0:
			return TransactionPlace{number, index}, true, nil
		case order < 0:
			hi = mid - 1
		default:
			lo, incomplete = number+1, r.searchable(number, hi)
		}
	}
	return place, false, incomplete
}

// firstPosting returns the number of the first block in [from, to] with a posting.
func firstPosting(db ethdb.Iteratee, value postingValue, from, to uint64) (uint64, bool, error) {
	list := newPostingList(db, value, from, to)
	defer list.iter.Release()
	err := list.seek(from)
	return list.number, !list.done, err
}

// nonceIn looks for a nonce of sender in a block. order is 0 if the nonce is in the block, negative
// if it belongs to an earlier block, and positive if to a later one.
func (r *Reader) nonceIn(block *types.Block, sender common.Address, nonce uint64) (index, order int) {
	signer := r.chain.Executor().SignerOf(block.Number(), block.Time())
	for i, tx := range block.Transactions() {
		if from, err := types.Sender(signer, tx); err != nil || from != sender {
			continue
		}
		switch {
		case tx.Nonce() == nonce:
			return i, 0
		case tx.Nonce() > nonce:
			return 0, -1
		}
	}
	return 0, 1
}

// AccountBlocks calls f with the numbers of blocks in [from, to], ascending, until f returns false.
// It covers every block that may hold a transaction involving an account of each list: all blocks
// without complete postings, and then the blocks found in the index. Empty lists match everything.
func (r *Reader) AccountBlocks(ctx context.Context, lists [][]common.Address, from, to uint64, f func(number uint64) (bool, error)) error {
	to = min(to, r.head())
	from = max(from, 1)
	if err := r.searchable(from, to); err != nil {
		return err
	}
	criteria := accountCriteria(lists)
	all := min(to+1, chaindb.ReadNumber(r.db, keyAddressSince))
	if len(criteria) == 0 {
		all = to + 1
	}
	for from = skipIdle(r.chain, from); from < all; from = skipIdle(r.chain, from+1) {
		if err := ctx.Err(); err != nil {
			return err
		}
		if more, err := f(from); err != nil || !more {
			return err
		}
	}
	if from > to {
		return nil
	}
	return leapfrog(ctx, r.db, criteria, from, to, new(uint64), func(number uint64, _ hint) (bool, error) { return f(number) })
}

func accountCriteria(lists [][]common.Address) (criteria [][]postingValue) {
	for _, list := range lists {
		any := make(map[postingValue]struct{}, len(accountKinds)*len(list))
		for _, a := range list {
			for _, kind := range accountKinds {
				any[newPosting(kind, a[:])] = struct{}{}
			}
		}
		if len(any) > 0 {
			criteria = append(criteria, slices.Collect(maps.Keys(any)))
		}
	}
	return criteria
}
