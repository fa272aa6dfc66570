package kv

import (
	"bytes"
	"cmp"
	"context"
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
//
// Two fields that etcd's applier ignores have a meaning after OldestRules. InternalRaftRequest.ID marks a large
// command. RequestHeader.ID marks a follow-up, which a node sends to finish a client's request: a later step of a
// deletion, or the compaction that makes room. It has the store's revision at the request's first attempt.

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
	tombstoneCost = 128 // of a deleted key in a range, under OldestRules
	laterCost     = 32  // of a version that was replaced since the old revision that a range reads
	putCost       = 5   // of each byte
	deleteCost    = 3   // of each byte of a key
)

const maxAlarms = 1024

// decodingBudget bounds the decoding of a large command. It is enough for maxTxnOps operations.
const decodingBudget = 3 * apps.Budget

// Enlarge makes a command large, so that Limits.WriteKeys bounds it in place of apps.Budget.
func Enlarge(r *etcdserverpb.InternalRaftRequest) { r.ID = 1 }

// Large implements apps.Kind.Large.
func Large(command []byte) bool { return bytes.HasPrefix(command, []byte{1 << 3, 1}) } // field 1 comes first

func isLarge(c apps.Command) bool { return c.Rules != OldestRules && c.Vote == nil && Large(c.Payload) }

// largeBudget returns the budget of a large command, which is enough to compare, read and delete each of its keys.
func (l Limits) largeBudget() int { return decodingBudget + l.WriteKeys*12<<10 }

// largeLoad returns the most load of a command. No ordinary budget pays for as much.
func (l Limits) largeLoad() load { return load{l.WriteKeys, apps.Budget + l.WriteKeys*1280} }

// A load has the keys that a command deletes, and the bytes of keys and values that it holds in memory.
type load struct{ keys, bytes int }

// take subtracts from the room for a load, and reports whether the room is still enough.
func (room *load) take(keys, bytes int) bool {
	room.keys, room.bytes = room.keys-keys, room.bytes-bytes
	return room.keys >= 0 && room.bytes >= 0
}

// Unfinished is the error of a command that has deleted as many keys as its budget allows, and not
// all. A DeleteRange goes on with Continue. The revocation of a lease continues by itself, or faster if
// the command is repeated.
type Unfinished struct{ next string }

func (Unfinished) Error() string { return "ledgerd: more keys are left to delete" }

// Continue returns the next step of a DeleteRange with an end. began is the revision of the first step's answer, and the
// step spares the keys that were written after it.
func (u Unfinished) Continue(end []byte, began int64) *etcdserverpb.InternalRaftRequest {
	return &etcdserverpb.InternalRaftRequest{
		Header: &etcdserverpb.RequestHeader{ID: uint64(began)}, DeleteRange: &etcdserverpb.DeleteRangeRequest{Key: []byte(u.next), RangeEnd: end},
	}
}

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

// A bill adds up the costs of a command. The meter keeps its first error, so the methods return none.
type bill struct {
	*apps.Meter
	keys    mvcc.KV
	index   *index
	holder  share.Holder
	old     bool    // the command has OldestRules
	room    load    // what is left of Limits.largeLoad
	shorten bool    // the command may do a part of its range
	check   int     // cost of a check of the user's permissions, in bytes
	unswept int     // cost of the compacted tombstones in a range, in bytes
	puts    []sized // of the transaction so far
	deletes bool    // the transaction has a deletion so far
	growth  int64   // of the state
	total   int     // of all costs so far, in bytes
	credit  int     // bytes that the other branch of a transaction has paid already
}

// charge pays for a checked command, and returns an error if it is refused. It shortens a deletion
// that is too large, and rest is then an Unfinished. After a shortened compaction, rest is ErrYoungHistory.
func (s *Store) charge(c apps.Command, r *etcdserverpb.InternalRaftRequest, limits Limits) (rest, err error) {
	m, sender := c.Meter, share.SenderOf(c.Policy, c.Client)
	s.holder, s.began = sender.Holder, 0
	b := bill{Meter: m, holder: sender.Holder, keys: s.keys, index: s.sizes, check: s.checkCost(r.Header.GetUsername())}
	b.unswept = int(min(s.db.tx.next.Unswept, apps.Budget/4/tombstoneCost)) * tombstoneCost
	b.old, b.room = c.Rules == OldestRules, limits.largeLoad()
	b.pay(0, b.check)
	switch { // in the order of etcd's applier
	case r.Put != nil:
		b.put(r.Put)
	case r.DeleteRange != nil:
		if !b.old {
			s.began = int64(r.Header.GetID())
		}
		b.shorten = !r.DeleteRange.PrevKv && (b.old || isLarge(c) || s.began != 0)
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
		if automatic := !b.old && r.Header.GetID() != 0; automatic || !c.Policy.Whole() {
			age := keptHistory
			if automatic { // its node's clock may be ahead
				age = limits.MinHistory
			}
			if rest, err = s.spareHistory(r.Compaction, s.olderThan(age, int64(c.Entry.UnixMilli))); err != nil {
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
		b.shorten = b.old || isLarge(c)
		return s.chargeRevocation(&b, r)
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
		most := maxUsersCost
		if !b.old {
			most = max(most, limits.largeBudget()/16)
		}
		return nil, s.chargeUsers(m, r, most)
	}
	if !b.room.take(0, 0) {
		return nil, cmp.Or(m.Err(), apps.ErrBudget)
	}
	if err := s.leasesPermitted(m, r, b.check); err != nil {
		return nil, err
	}
	if b.growth > 0 && !s.sizes.shares.Allows(sender, b.growth, s.stateSize(), m.Quota()) {
		return nil, apps.ErrQuota
	}
	return rest, nil
}

func (s *Store) chargeRevocation(b *bill, r *etcdserverpb.InternalRaftRequest) (rest, err error) {
	if err := s.leasesPermitted(b.Meter, r, b.check); err != nil {
		return nil, err
	}
	if !s.leases.plan(lease.LeaseID(r.LeaseRevoke.ID), b.Meter, b.room) || !s.leases.planned.all && !b.shorten {
		return nil, cmp.Or(b.Err(), apps.ErrBudget)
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
		b.each(r.Key, nil, func(old sized) bool {
			if r.IgnoreValue {
				size = old.size
			}
			return b.pay(2*readSteps, 2*old.size) && b.room.take(0, old.size)
		})
	}
	b.pay(putSteps, 2*b.check+putCost*size)
	b.room.take(0, putCost*size)
	b.growth += int64(size + len(b.holder) + versionOverhead)
}

// each pays for a walk over a range, and calls visit for the keys that have a value or may have got
// one in this transaction. visit reports whether it could pay. If only a first part of the range is
// paid for, each returns the end of that part.
func (b *bill) each(key, end []byte, visit func(sized) bool) (next []byte) {
	if !b.pay(rangeSteps+len(b.puts)/16, 2*b.check) {
		return nil
	}
	for _, put := range b.puts {
		if bytes.Compare(put.key, key) >= 0 && inRange(put.key, key, end) {
			visit(put)
		}
	}
	if len(end) == 0 {
		if newest, found := b.index.live.Get(sized{key: key}); found {
			visit(newest)
		}
		return nil
	}
	if b.old {
		if next = b.payTombstones(key, end); b.Err() != nil {
			return nil
		} else if next != nil {
			end = next
		}
	}
	for live := range b.index.each(key, end) {
		if !b.pay(0, visitCost+len(live.key)/4) || !visit(live) {
			if bytes.Equal(live.key, key) {
				return nil
			}
			return live.key
		}
	}
	return next
}

// payTombstones pays for the deleted keys in a range, as OldestRules demand. Its result is as in each.
func (b *bill) payTombstones(key, end []byte) (next []byte) {
	skipped := 0
	b.index.eachDeleted(key, end, func(deleted []byte) bool {
		if b.shorten && skipped > apps.Budget/4 {
			next = deleted
			return false
		}
		skipped += tombstoneCost + len(deleted)/8
		return skipped <= apps.Budget
	})
	b.pay(0, b.unswept+skipped)
	return next
}

func (b *bill) read(one sized) bool { return b.pay(readSteps, 2*one.size) && b.room.take(0, one.size) }

func (b *bill) delete(r *etcdserverpb.DeleteRangeRequest) (next []byte) {
	return b.each(r.Key, r.RangeEnd, func(one sized) bool {
		return b.pay(deleteSteps, deleteCost*len(one.key)) && b.room.take(1, deleteCost*len(one.key)) && (!r.PrevKv || b.read(one))
	})
}

// readPast pays for the versions in a range at an old revision that have been replaced since. The index lacks
// their sizes, so it reads them.
func (b *bill) readPast(r *etcdserverpb.RangeRequest) {
	tx := b.keys.Read(mvcc.SharedBufReadTxMode, traceutil.TODO())
	defer tx.End()
	read := func(key []byte) bool {
		found, err := tx.Range(context.Background(), key, nil, mvcc.RangeOptions{Rev: r.Revision})
		return err == nil && b.pay(0, 2*visitCost+len(key)) && (len(found.KVs) == 0 || b.read(sized{size: len(key) + len(found.KVs[0].Value)}))
	}
	if r.Revision < tx.FirstRev() { // etcd refuses the transaction
		return
	}
	older, _ := b.index.upTo(r.Revision) // etcd's index walks over the later versions of each key
	if !b.pay(0, (len(b.index.history)-older)*(laterCost+(len(r.Key)+len(r.RangeEnd))/32)) || !read(r.Key) || len(r.RangeEnd) == 0 {
		return
	}
	deleted := b.index.deletedAfter(r.Revision, r.Key, r.RangeEnd)
	for _, key := range deleted {
		b.pay(2, len(key)) // for sortedSet
	}
	if b.Err() != nil {
		return
	}
	for _, key := range sortedSet(deleted) {
		if !read(key) {
			return
		}
	}
	b.each(r.Key, r.RangeEnd, func(one sized) bool { return one.revision <= r.Revision || read(one.key) })
}

// get pays for a read in a transaction, although only the client's node performs it.
func (b *bill) get(r *etcdserverpb.RangeRequest) {
	reads := int64(math.MaxInt64)
	switch {
	case r.Revision > 0 && !b.old:
		b.readPast(r)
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
	b.each(r.Key, r.RangeEnd, func(one sized) bool {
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
	b.room = before.room
	b.branch(r.Failure)
	b.room = load{min(b.room.keys, first.room.keys), min(b.room.bytes, first.room.bytes)}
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
			b.puts = append(b.puts, sized{key: one.RequestPut.Key, size: int(b.growth - before)})
		case *etcdserverpb.RequestOp_RequestDeleteRange:
			b.deletes = true
			b.delete(one.RequestDeleteRange)
		case *etcdserverpb.RequestOp_RequestTxn:
			b.txn(one.RequestTxn)
		}
	}
}
