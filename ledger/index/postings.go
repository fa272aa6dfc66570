package index

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/ethdb"

	"ledgerd/ledger/chaindb"
)

// The log index holds one posting for each block and each distinct value in it that a filter can
// match:
//
//	 0    1      2                12              20
//	+----+------+----------------+---------------+
//	| f1 | kind | 10 bytes       | block number  |  → a hint, or no value
//	+----+------+----------------+---------------+
//
// Kind 'a' is the emitting address, '0' to '3' a topic at its position, '*' any log at all. The ten
// bytes are from the SHA-256 of the value, because the value itself may begin with zeros (an
// indexed address or number). Hash collisions are harmless, because a candidate block's logs are
// compared in full. The postings of a value are adjacent and in block order, so a query is an
// intersection of sorted lists. They are written in the block's own batch, so the index always
// matches the head. Tried and dropped: go-ethereum's filtermaps cost 11 ms and more per head.
// This is the layout of version 1.0; packed.go has the newer one.
const (
	postingPrefix   = 0xf1 // go-ethereum's schema uses letters only
	postingAddress  = 'a'
	postingAny      = '*'
	postingHashLen  = 10
	postingKeyLen   = 2 + postingHashLen + 8
	postingValueLen = 2 + postingHashLen
)

// postingValue is the key of a posting without its block number.
type postingValue [postingValueLen]byte

func addressPosting(a common.Address) postingValue { return newPosting(postingAddress, a[:]) }

func topicPosting(position int, topic common.Hash) postingValue {
	return newPosting('0'+byte(position), topic[:])
}

func newPosting(kind byte, value []byte) postingValue {
	var p postingValue
	p[0], p[1] = postingPrefix, kind
	sum := sha256.Sum256(value)
	copy(p[2:], sum[:])
	return p
}

// A hint says where the receipts of a large block have the few logs with a value, so that a search
// need not read the others. It begins with the first bytes of the block's hash, because a
// development chain may have replaced the block. A logSpot for each log follows, as three uvarints.
type hint []byte

const (
	hintHashLen = 4
	// A value gets a hint if at most one in so many logs of the block has it.
	hintRarity = 16
)

// writeLogIndex adds a block's postings to a batch.
func writeLogIndex(w ethdb.Batch, b *Block) error {
	type seen struct {
		logs int
		hint hint
	}
	hash, logs := b.Hash(), len(b.Logs)
	postings := make(map[postingValue]seen, 3+logs)
	add := func(value postingValue, at logSpot) {
		p := postings[value]
		switch p.logs++; {
		case b.Packed || p.logs*hintRarity > logs:
			p.hint = nil
		case p.logs == 1:
			p.hint = at.append(append(make(hint, 0, 16), hash[:hintHashLen]...))
		default:
			p.hint = at.append(p.hint)
		}
		postings[value] = p
	}
	err := eachLog(b.RawReceipts, func(l *storedLog, at logSpot) error {
		add(addressPosting(common.Address(l.address)), at)
		for i := range len(l.topics) / storedTopicLen {
			add(topicPosting(i, *l.topic(i)), at)
		}
		return nil
	})
	if err != nil || len(postings) == 0 {
		return err
	}
	postings[newPosting(postingAny, nil)] = seen{}
	for value, p := range postings { // the order does not matter: they are keys of one batch
		if err := b.put(w, value, p.hint); err != nil {
			return err
		}
	}
	return nil
}

// criteria translates a query into postings: a block must have one posting of each list.
func (q *LogQuery) criteria() [][]postingValue {
	var all [][]postingValue
	if len(q.Addresses) > 0 {
		var any []postingValue
		for _, a := range q.Addresses {
			any = append(any, addressPosting(a))
		}
		all = append(all, any)
	}
	for i, topics := range q.Topics {
		if len(topics) == 0 {
			continue
		}
		var any []postingValue
		for _, t := range topics {
			any = append(any, topicPosting(i, t))
		}
		all = append(all, any)
	}
	if len(all) == 0 {
		all = [][]postingValue{{newPosting(postingAny, nil)}}
	}
	return all
}

// candidates calls f with the number of every block in [from, to] that may hold a match, ascending,
// until f returns false. Even after an error, all blocks below reached have been searched.
func (q *LogQuery) candidates(ctx context.Context, db ethdb.Iteratee, from, to uint64, reached *uint64, f func(uint64, hint) (bool, error)) error {
	return leapfrog(ctx, db, q.criteria(), from, to, reached, f)
}

// leapfrog calls f with the number of every block in [from, to] that has a posting of each
// criterion, ascending, until f returns false. Blocks below reached need not be searched again.
// The hint is empty, or covers all logs that meet one criterion. It is valid during the call.
func leapfrog(ctx context.Context, db ethdb.Iteratee, criteria [][]postingValue, from, to uint64, reached *uint64, f func(uint64, hint) (bool, error)) error {
	var all []*union
	defer func() {
		for _, u := range all {
			u.release()
		}
	}()
	for _, any := range criteria {
		all = append(all, newUnion(db, any, from, to))
	}
	// Leapfrog: each list seeks to the highest block number so far. A number that all lists have is
	// a candidate.
	for target, agreed := from, 0; ; {
		*reached = target
		for _, u := range all {
			number, ok, err := u.seek(ctx, target)
			if err != nil || !ok {
				return err
			}
			if number == target && agreed > 0 {
				agreed++
			} else {
				target, agreed = number, 1
			}
			if agreed >= len(all) {
				more, err := f(target, shortestHint(all, target))
				if err != nil || !more || target == to {
					return err
				}
				target, agreed = target+1, 0
			}
		}
	}
}

func shortestHint(all []*union, number uint64) (shortest hint) {
	for _, u := range all {
		if h := u.hint(number); len(h) > 0 && (shortest == nil || len(h) < len(shortest)) {
			shortest = h
		}
	}
	return shortest
}

// union merges the postings of several values into one ascending list of block numbers.
type union struct {
	lists []*postingList
}

func newUnion(db ethdb.Iteratee, values []postingValue, from, to uint64) *union {
	u := new(union)
	for _, v := range values {
		u.lists = append(u.lists, newPostingList(db, v, from, to))
	}
	return u
}

func (u *union) release() {
	for _, l := range u.lists {
		l.iter.Release()
	}
}

// hint returns the hint of the only list that is at a block, or nil if there are several.
func (u *union) hint(number uint64) (only hint) {
	found := false
	for _, l := range u.lists {
		if l.done || l.number != number {
			continue
		}
		if found {
			return nil
		}
		only, found = l.value, true
	}
	return only
}

// seek returns the first block number >= target in any of the lists.
func (u *union) seek(ctx context.Context, target uint64) (first uint64, ok bool, err error) {
	if err := ctx.Err(); err != nil {
		return 0, false, err
	}
	for _, l := range u.lists {
		if err := l.seek(target); err != nil {
			return 0, false, err
		}
		if !l.done && (!ok || l.number < first) {
			first, ok = l.number, true
		}
	}
	return first, ok, nil
}

// postingList walks the block numbers of one value.
type postingList struct {
	db         ethdb.Iteratee
	of         postingValue
	to         uint64
	iter       ethdb.Iterator
	all, ahead []posting // under the iterator's key

	posting // the current one, if valid
	valid   bool
	done    bool
}

// stepsBeforeSeek is the number of Next calls before a new iterator is opened at the target: a step
// costs less than a microsecond, an iterator about ten.
const stepsBeforeSeek = 16

func newPostingList(db ethdb.Iteratee, v postingValue, from, to uint64) *postingList {
	return &postingList{db: db, of: v, to: to, iter: db.NewIterator(v[:], chaindb.Number(from))}
}

// seek moves to the first posting from the block target on, unless the list is there or further.
func (l *postingList) seek(target uint64) (err error) {
	for steps := 0; !l.done && (!l.valid || l.number < target); {
		if len(l.ahead) > 0 {
			l.posting, l.ahead, l.valid = l.ahead[0], l.ahead[1:], true
			l.done = l.number > l.to
			continue
		}
		if steps++; steps == stepsBeforeSeek {
			l.iter.Release()
			l.iter = l.db.NewIterator(l.of[:], chaindb.Number(target))
		}
		if l.done = !l.iter.Next(); l.done {
			return l.iter.Error()
		}
		if l.all, err = unpack(l.all, l.iter.Key(), l.iter.Value()); err != nil {
			return err
		}
		l.ahead = l.all
	}
	return nil
}

// forgetPostings removes the postings of the blocks with a number above to. It reads the whole
// index, which is not sorted by block: some seconds for ten million postings.
func forgetPostings(db ethdb.KeyValueStore, to uint64) error {
	it := db.NewIterator([]byte{postingPrefix}, nil)
	defer it.Release()
	batch := db.NewBatch()
	for it.Next() {
		if k := it.Key(); len(k) >= postingKeyLen && binary.BigEndian.Uint64(k[postingValueLen:]) > to {
			all, err := unpack(nil, k, it.Value())
			var kept []byte // only a packed key has earlier blocks
			for _, p := range all {
				if p.number <= to {
					kept = p.pack(kept, k)
				}
			}
			if err := errors.Join(err, replace(batch, k, kept)); err != nil {
				return err
			}
		}
		if batch.ValueSize() > ethdb.IdealBatchSize {
			if err := batch.Write(); err != nil {
				return err
			}
			batch.Reset()
		}
	}
	if chaindb.ReadNumber(db, keyAddressSince) > to+1 {
		if err := batch.Put(keyAddressSince, chaindb.Number(to+1)); err != nil {
			return err
		}
	}
	return errors.Join(it.Error(), batch.Write())
}
