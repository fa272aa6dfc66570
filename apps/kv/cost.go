package kv

import (
	"bytes"
	"context"
	"iter"
	"math"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/pkg/v3/traceutil"
	"go.etcd.io/etcd/server/v3/etcdserver/txn"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"ledgerd/apps"
	"ledgerd/apps/kit/share"
)

// etcd's applier can neither stop half-way nor undo a command. So this file charges a command in
// advance for the most that it can cost, from the index.

// Costs in steps, beside the bytes.
const (
	commandSteps = 12
	rangeSteps   = 12 // of an operation with a range
	putSteps     = 20
	readSteps    = 4 // of a key
	deleteSteps  = 14
	leaseSteps   = 40
	loginSteps   = 200  // the token stays in memory for minutes
	commitSteps  = 2048 // of a command after which etcd commits the file
)

// Costs in bytes.
const (
	visitCost     = 768 // of a key in a range
	tombstoneCost = 128 // of a deleted key in a range, which etcd visits until a compaction
	putCost       = 5   // of each byte
	deleteCost    = 3   // of each byte of a key
)

const maxAlarms = 1024

// Unfinished is the error of a command that has deleted as many keys as its budget allows, and not
// all. A DeleteRange continues at Next. The revocation of a lease continues by itself, or faster if
// the command is repeated.
type Unfinished struct{ Next string }

func (Unfinished) Error() string { return "ledgerd: more keys are left to delete" }

// chargeDecoding pays for Unmarshal and Check. Check copies the keys of an inner transaction for
// each transaction around it.
func chargeDecoding(m *apps.Meter, message []byte, of protoreflect.MessageDescriptor, depth int) error {
	for len(message) > 0 && m.Err() == nil {
		number, kind, n := protowire.ConsumeField(message)
		if n < 0 || kind == protowire.StartGroupType {
			return errInvalid
		}
		if field := of.Fields().ByNumber(number); kind == protowire.BytesType && field != nil && field.Message() != nil {
			_, _, tag := protowire.ConsumeTag(message)
			inner, _ := protowire.ConsumeBytes(message[tag:])
			_ = m.Charge(2+depth/2, 0)
			if err := chargeDecoding(m, inner, field.Message(), depth+1); err != nil {
				return err
			}
		} else {
			_ = m.Charge(0, 32+n*(1+depth/4))
		}
		message = message[n:]
	}
	return m.Err()
}

// indexed is a key with the size of its newest version.
type indexed struct {
	key  []byte
	size int
}

// A bill adds up the costs of a command. The meter keeps its first error, so the methods return none.
type bill struct {
	*apps.Meter
	keys    mvcc.KV
	index   *index
	holder  share.Holder
	shorten bool      // the command may do a part of its range
	check   int       // cost of a check of the user's permissions, in bytes
	unswept int       // cost of the compacted tombstones in a range, in bytes
	puts    []indexed // of the transaction so far
	deletes bool      // the transaction has a deletion so far
	growth  int64     // of the state
	total   int       // of all costs so far, in bytes
	credit  int       // bytes that the other branch of a transaction has paid already
}

// charge pays for a checked command, and returns an error if it is refused. It shortens a deletion
// that is too large, and rest is then an Unfinished. After a shortened compaction, rest is ErrYoungHistory.
func (s *Store) charge(c apps.Command, r *etcdserverpb.InternalRaftRequest) (rest, err error) {
	m, sender := c.Meter, share.SenderOf(c.Policy, c.Client)
	s.holder = sender.Holder
	b := bill{Meter: m, holder: sender.Holder, keys: s.keys, index: s.sizes, check: s.checkCost(r.Header.GetUsername())}
	b.unswept = int(min(s.db.tx.next.Unswept, apps.Budget/4/tombstoneCost)) * tombstoneCost
	b.pay(0, b.check)
	switch { // in the order of etcd's applier
	case r.Put != nil:
		b.put(r.Put)
	case r.DeleteRange != nil:
		b.shorten = !r.DeleteRange.PrevKv
		if next := b.delete(r.DeleteRange); next != nil && b.shorten {
			if err := s.permitted(r); err != nil { // etcd checks only the shortened range
				return nil, err
			}
			r.DeleteRange.RangeEnd = next
			return Unfinished{string(next)}, nil
		}
	case r.Txn != nil:
		b.txn(r.Txn)
	case r.Compaction != nil:
		if !c.Policy.Whole() {
			if rest, err = s.spareHistory(r.Compaction); err != nil {
				return nil, err
			}
		}
		if b.pay(commitSteps, 0) && r.Compaction.Revision <= s.keys.Rev() {
			s.db.tx.next.Unswept += uint64(s.sizes.tombstonesUpTo(r.Compaction.Revision))
		}
	case r.LeaseGrant != nil:
		b.pay(leaseSteps, 0)
		b.growth = leaseOverhead
	case r.LeaseRevoke != nil:
		return s.chargeRevocation(m, r, b.check)
	case r.LeaseCheckpoint != nil:
		b.pay(leaseSteps, 0)
	case r.Alarm != nil:
		b.pay(commitSteps, 0)
		if r.Alarm.Action == etcdserverpb.AlarmRequest_ACTIVATE && m.Err() == nil && len(s.Alarms()) >= maxAlarms {
			return nil, apps.ErrQuota
		}
	case r.Authenticate != nil:
		b.pay(loginSteps, s.checkCost(r.Authenticate.Name))
	default:
		return nil, s.chargeUsers(m, r)
	}
	if err := s.leasesPermitted(m, r, b.check); err != nil {
		return nil, err
	}
	if b.growth > 0 && !s.sizes.shares.Allows(sender, b.growth, s.stateSize(), m.Quota()) {
		return nil, apps.ErrQuota
	}
	return rest, nil
}

func (s *Store) chargeRevocation(m *apps.Meter, r *etcdserverpb.InternalRaftRequest, check int) (rest, err error) {
	if err := s.leasesPermitted(m, r, check); err != nil {
		return nil, err
	}
	if !s.leases.plan(lease.LeaseID(r.LeaseRevoke.ID), m) {
		return nil, m.Err()
	}
	if !s.leases.planned.all {
		return Unfinished{}, nil
	}
	return nil, nil
}

func (b *bill) pay(steps, bytes int) bool {
	cost := steps*apps.StepBytes + bytes
	covered := min(cost, b.credit)
	b.total, b.credit = b.total+cost, b.credit-covered
	return b.Charge(0, cost-covered) == nil
}

func (b *bill) put(r *etcdserverpb.PutRequest) {
	size := len(r.Key) + len(r.Value)
	if r.PrevKv || r.IgnoreValue || r.IgnoreLease {
		b.each(r.Key, nil, func(old indexed) bool {
			if r.IgnoreValue {
				size = old.size
			}
			return b.pay(2*readSteps, 2*old.size)
		})
	}
	b.pay(putSteps, 2*b.check+putCost*size)
	b.growth += int64(size + len(b.holder) + versionOverhead)
}

// each pays for a walk over a range, and calls visit for the keys that have a value or may have got
// one in this transaction. visit reports whether it could pay. If only a first part of the range is
// paid for, each returns the end of that part.
func (b *bill) each(key, end []byte, visit func(indexed) bool) (next []byte) {
	if !b.pay(rangeSteps+len(b.puts)/16, 2*b.check) {
		return nil
	}
	for _, put := range b.puts {
		if bytes.Compare(put.key, key) >= 0 && inRange(put.key, key, end) {
			visit(put)
		}
	}
	if len(end) == 0 {
		if newest, found := b.index.sizes[string(key)]; found {
			visit(indexed{key, newest.size})
		}
		return nil
	}
	skipped := 0
	b.index.eachDeleted(key, end, func(deleted []byte) bool {
		if b.shorten && skipped > apps.Budget/4 {
			end, next = deleted, deleted
			return false
		}
		skipped += tombstoneCost + len(deleted)/8
		return skipped <= apps.Budget
	})
	if !b.pay(0, b.unswept+skipped) {
		return nil
	}
	for live := range b.live(key, end) {
		if !b.pay(0, visitCost+len(live)/4) || !visit(indexed{live, b.index.sizes[string(live)].size}) {
			if bytes.Equal(live, key) {
				return nil
			}
			return live
		}
	}
	return next
}

// live yields the keys with a value in a range of a request. It reads only etcd's index.
func (b *bill) live(key, end []byte) iter.Seq[[]byte] {
	if bytes.Equal(end, []byte{0}) { // no end
		end = []byte{}
	}
	return func(yield func([]byte) bool) {
		tx := b.keys.Read(mvcc.SharedBufReadTxMode, traceutil.TODO())
		defer tx.End()
		for from, page := key, 16; ; page = min(2*page, 1024) {
			found, _ := tx.Range(context.Background(), from, end, mvcc.RangeOptions{FastKeysOnly: true, Limit: int64(page)}) // the newest revision exists
			for _, kv := range found.KVs {
				if !yield(kv.Key) {
					return
				}
			}
			if len(found.KVs) < page {
				return
			}
			from = append(slices.Clip(found.KVs[page-1].Key), 0)
		}
	}
}

func (b *bill) read(one indexed) bool { return b.pay(readSteps, 2*one.size) }

func (b *bill) delete(r *etcdserverpb.DeleteRangeRequest) (next []byte) {
	return b.each(r.Key, r.RangeEnd, func(one indexed) bool {
		return b.pay(deleteSteps, deleteCost*len(one.key)) && (!r.PrevKv || b.read(one))
	})
}

// get pays for a read in a transaction, although only the client's node performs it.
func (b *bill) get(r *etcdserverpb.RangeRequest) {
	reads := int64(math.MaxInt64)
	switch {
	case r.Revision > 0: // the index has only the newest sizes
		b.pay(0, 4*b.index.replacedSince(r.Revision))
	case r.CountOnly:
		reads = 0
	case r.Limit > 0 && txn.IsDefaultOrdering(r.SortTarget, r.SortOrder) && !txn.HasRevisionFilters(r):
		// Earlier operations may have deleted the first keys of the range.
		if !b.deletes {
			reads = min(r.Limit, math.MaxInt32) + 1 + int64(len(b.puts))
		}
	}
	b.each(r.Key, r.RangeEnd, func(one indexed) bool {
		if reads--; r.KeysOnly && r.SortTarget != etcdserverpb.RangeRequest_VALUE {
			one.size = len(one.key)
		}
		return reads < 0 || b.read(one)
	})
}

// txn pays for the dearer branch. The operations after r pay for the changes of both.
func (b *bill) txn(r *etcdserverpb.TxnRequest) {
	for _, c := range r.Compare {
		b.each(c.Key, c.RangeEnd, b.read)
	}
	before := *b
	b.branch(r.Success)
	first := *b
	b.puts, b.deletes, b.credit = slices.Clip(before.puts), before.deletes, first.credit+first.total-before.total
	b.branch(r.Failure)
	b.total = max(first.total, before.total+b.total-first.total)
	b.puts = append(first.puts, b.puts[len(before.puts):]...)
	b.deletes, b.credit = b.deletes || first.deletes, min(b.credit, first.credit)
}

func (b *bill) branch(ops []*etcdserverpb.RequestOp) {
	for _, op := range ops {
		switch one := op.Request.(type) {
		case *etcdserverpb.RequestOp_RequestRange:
			b.get(one.RequestRange)
		case *etcdserverpb.RequestOp_RequestPut:
			before := b.growth
			b.put(one.RequestPut)
			b.puts = append(b.puts, indexed{key: one.RequestPut.Key, size: int(b.growth - before)})
		case *etcdserverpb.RequestOp_RequestDeleteRange:
			b.deletes = true
			b.delete(one.RequestDeleteRange)
		case *etcdserverpb.RequestOp_RequestTxn:
			b.txn(one.RequestTxn)
		}
	}
}
