package kv

import (
	"cmp"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"github.com/google/btree"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/lease/leasepb"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/proto"

	"ledgerd/apps"
	"ledgerd/apps/kit/share"
	"ledgerd/consensus/queue"
)

const (
	// minTTL is the least time to live in seconds, as in etcd with its default settings.
	minTTL = 2
	// AnswerTime is the time in which a node must answer a grant or a keep-alive. The client counts
	// from the answer, and the lessor from the entry in the log.
	AnswerTime = 500 * time.Millisecond
	// grace is added to each deadline, for the answer and for one jump of the log's clock. With the
	// wait for the next tick, a lease expires less than 2 s late.
	grace = AnswerTime + apps.MaxStep
	// MaxExtra is the most time that a Renewal adds for a slow answer.
	MaxExtra = 10 * time.Second
)

// A lessor implements lease.Lessor on the clock of the log, so that a lease expires at the same
// entry on every replica. Grants, renewals and revocations are commands, like the puts that attach
// keys.
//
// The lock of the database guards changes, and so does mu, in this order. A commit thus contains
// all or nothing of a command.
type lessor struct {
	db      *database
	remove  lease.RangeDeleter
	count   func(h share.Holder, leases int64)
	grantee string   // owns the lease of the next Grant; only Apply uses it
	planned struct { // for the next Revoke; only Apply uses it
		keys []string
		all  bool // the lease has no other keys
	}

	mu      sync.RWMutex
	now     time.Duration // apps.Clock.Now of the last batch
	leases  map[lease.LeaseID]*held
	keys    map[string]lease.LeaseID  // attached keys
	byLease *btree.BTreeG[attachment] // the same keys
	byTime  queue.Queue[*held]
	changed map[lease.LeaseID]struct{} // since the last commit
}

// held is a lease that has not expired.
type held struct {
	lease       *lease.Lease  // without keys
	deadline    time.Duration // on the lessor's clock, or ending
	owner       string        // access.Policy.Owner of the grant
	holder      share.Holder
	queue.Place // in lessor.byTime
}

// ending is the deadline of a lease that has too many keys for one revocation. Clients no longer see
// the lease, and each batch deletes some of its keys.
const ending = -1

type attachment struct {
	lease lease.LeaseID
	key   string
}

// Compare implements queue.Item. The first lease to expire is the least.
func (h *held) Compare(other *held) int {
	return cmp.Or(cmp.Compare(h.deadline, other.deadline), cmp.Compare(h.lease.ID, other.lease.ID))
}

func newLessor() *lessor {
	return &lessor{
		leases:  make(map[lease.LeaseID]*held),
		keys:    make(map[string]lease.LeaseID),
		byLease: btree.NewG(16, func(a, b attachment) bool { return a.lease < b.lease || a.lease == b.lease && a.key < b.key }),
		changed: make(map[lease.LeaseID]struct{}),
	}
}

// load reads the leases from the file. The store attaches their keys afterwards.
func (l *lessor) load(db *database) {
	l.db = db
	db.tx.LockOutsideApply()
	defer db.tx.Unlock()
	for _, stored := range schema.MustUnsafeGetAllLeases(&db.tx) {
		id := lease.LeaseID(stored.ID)
		one := &held{lease: lease.NewLease(id, stored.TTL)}
		if _, values := db.tx.UnsafeRange(own, termKey(id), nil, 1); len(values) > 0 {
			one.lease = lease.NewLease(id, int64(binary.BigEndian.Uint64(values[0])))
			one.deadline = time.Duration(binary.BigEndian.Uint64(values[0][8:]))
			one.owner, one.holder = share.Cut(values[0][16:])
			l.count(one.holder, 1)
		}
		l.leases[id] = one
		l.byTime.Put(one)
	}
}

// store writes the changed leases in the transaction that is about to commit.
func (l *lessor) store(tx backend.UnsafeReadWriter) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id := range l.changed {
		if one, there := l.leases[id]; there {
			schema.MustUnsafePutLease(tx, &leasepb.Lease{ID: int64(id), TTL: one.lease.TTL()})
			tx.UnsafePut(own, termKey(id), one.term())
		} else {
			schema.UnsafeDeleteLease(tx, &leasepb.Lease{ID: int64(id)})
			tx.UnsafeDelete(own, termKey(id))
		}
	}
	clear(l.changed)
}

func termKey(id lease.LeaseID) []byte {
	return binary.BigEndian.AppendUint64([]byte("lease/"), uint64(id))
}

// term returns what etcd's own record of a lease does not have, and the time to live:
//
//	time to live 8 | deadline 8 | owner | holder, as in share.Holder.Append
func (h *held) term() []byte {
	return h.holder.Append(append(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(h.lease.TTL())), uint64(h.deadline)), h.owner...))
}

// change locks the database for a command that changes a lease, calls f, and adds the lease to the
// digest.
func (l *lessor) change(id lease.LeaseID, f func() error) error {
	l.db.tx.LockInsideApply()
	defer l.db.tx.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := f(); err != nil {
		return err
	}
	l.note(id)
	return nil
}

// note marks a lease as changed. The caller has locked the database and mu.
func (l *lessor) note(id lease.LeaseID) {
	l.changed[id] = struct{}{}
	var term, record []byte // as store will write them
	if one := l.leases[id]; one != nil {
		term = one.term()
		record, _ = proto.Marshal(&leasepb.Lease{ID: int64(id), TTL: one.lease.TTL()}) // two numbers
	}
	l.db.tx.note(own, termKey(id), term)
	l.db.tx.note(schema.Lease, binary.BigEndian.AppendUint64(nil, uint64(id)), record)
}

// Grant implements lease.Lessor.
func (l *lessor) Grant(id lease.LeaseID, ttl int64) (granted *lease.Lease, err error) {
	if id == lease.NoLease {
		return nil, lease.ErrLeaseNotFound
	}
	if ttl > lease.MaxLeaseTTL {
		return nil, lease.ErrLeaseTTLTooLarge
	}
	err = l.change(id, func() error {
		if l.leases[id] != nil {
			return lease.ErrLeaseExists
		}
		granted = l.add(id, ttl)
		l.leases[id].owner, l.leases[id].holder = l.grantee, l.db.tx.holder
		l.count(l.db.tx.holder, 1)
		return nil
	})
	return granted, err
}

// add adds a new lease. The caller has locked the database and mu.
func (l *lessor) add(id lease.LeaseID, ttl int64) *lease.Lease {
	one := &held{lease: lease.NewLease(id, max(ttl, minTTL))}
	one.deadline = l.deadline(one)
	l.leases[id] = one
	l.byTime.Put(one)
	return one.lease
}

// Renewal returns the command that renews a lease for its whole time to live. The node then has
// AnswerTime and extra, at most MaxExtra, to answer its client.
func Renewal(id int64, extra time.Duration) *etcdserverpb.InternalRaftRequest {
	one := &etcdserverpb.LeaseCheckpoint{ID: id, Remaining_TTL: extra.Milliseconds()}
	return &etcdserverpb.InternalRaftRequest{
		LeaseCheckpoint: &etcdserverpb.LeaseCheckpointRequest{Checkpoints: []*etcdserverpb.LeaseCheckpoint{one}},
	}
}

// Checkpoint implements lease.Lessor. Here it performs a Renewal. A deadline never moves back,
// because a client may rely on an earlier renewal with extra time.
func (l *lessor) Checkpoint(id lease.LeaseID, extraMillis int64) error {
	extra := time.Duration(min(max(extraMillis, 0), MaxExtra.Milliseconds())) * time.Millisecond
	return l.change(id, func() error {
		one := l.leases[id]
		if one == nil || one.deadline == ending {
			return lease.ErrLeaseNotFound
		}
		one.deadline = max(one.deadline, l.deadline(one)+extra)
		l.byTime.Put(one)
		return nil
	})
}

func (l *lessor) deadline(one *held) time.Duration {
	return l.now + time.Duration(one.lease.TTL())*time.Second + grace
}

// ownerOf returns the organisation that owns a lease; "" also for an unknown lease.
func (l *lessor) ownerOf(id lease.LeaseID) string {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if one := l.leases[id]; one != nil {
		return one.owner
	}
	return ""
}

// keysOf returns the first keys of a lease, as long as wanted returns true, and whether these are all.
func (l *lessor) keysOf(id lease.LeaseID, wanted func(key string) bool) (keys []string, all bool) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	all = true
	l.byLease.AscendGreaterOrEqual(attachment{lease: id}, func(a attachment) bool {
		if a.lease != id {
			return false
		}
		if all = wanted(a.key); all {
			keys = append(keys, a.key)
		}
		return all
	})
	return keys, all
}

// plan pays for the next Revoke, with as many keys as the meter and the room allow. It returns false if the meter
// allows no progress.
func (l *lessor) plan(id lease.LeaseID, m *apps.Meter, room load) bool {
	if m.Charge(leaseSteps, 0) != nil {
		return false
	}
	l.planned.keys, l.planned.all = l.keysOf(id, func(key string) bool {
		return room.take(1, deleteCost*len(key)) && m.Charge(deleteSteps+4, deleteCost*len(key)) == nil
	})
	return l.planned.all || len(l.planned.keys) > 0
}

// Revoke implements lease.Lessor. It deletes the keys that plan has paid for, and the lease with its
// last key.
func (l *lessor) Revoke(id lease.LeaseID) error {
	l.mu.RLock()
	one := l.leases[id]
	l.mu.RUnlock()
	if one == nil {
		return lease.ErrLeaseNotFound
	}
	txn := l.remove()
	defer txn.End()
	for _, key := range l.planned.keys {
		txn.DeleteRange([]byte(key), nil)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.planned.keys = nil; l.planned.all {
		l.byTime.Remove(one)
		l.count(one.holder, -1)
		delete(l.leases, id)
	} else {
		one.deadline = ending
		l.byTime.Put(one)
	}
	l.note(id)
	return nil
}

func (l *lessor) setClock(now time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.now = now
}

// expire revokes the leases whose deadlines have passed, until it has used the ordinary budget of a batch. m and room are as in plan.
func (l *lessor) expire(m *apps.Meter, room load) {
	for m.Used() < apps.Budget/2 {
		l.mu.RLock()
		var id lease.LeaseID
		if len(l.byTime) > 0 && l.byTime[0].deadline <= l.now {
			id = l.byTime[0].lease.ID
		}
		l.mu.RUnlock()
		progress := id != lease.NoLease && l.plan(id, m, room)
		if l.db.tx.next.Expired = uint64(m.Used()); !progress {
			return
		}
		_ = l.Revoke(id) // the lease exists
	}
}

// remaining returns the time to live that a lease has left, in whole seconds.
func (l *lessor) remaining(id lease.LeaseID, now time.Duration) (seconds int64, ok bool) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	one := l.leases[id]
	if one == nil {
		return 0, false
	}
	return min(max(int64((one.deadline-grace-max(now, l.now))/time.Second), 0), one.lease.TTL()), true
}

// next returns the deadline of the first lease to expire, or false if there are no leases.
func (l *lessor) next() (time.Duration, bool) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if len(l.byTime) == 0 {
		return 0, false
	}
	return l.byTime[0].deadline, true
}

// Attach implements lease.Lessor.
func (l *lessor) Attach(id lease.LeaseID, items []lease.LeaseItem) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	one := l.leases[id]
	if one == nil {
		return lease.ErrLeaseNotFound
	}
	for _, item := range items {
		l.byLease.ReplaceOrInsert(attachment{id, item.Key})
		l.keys[item.Key] = id
	}
	return nil
}

// Detach implements lease.Lessor.
func (l *lessor) Detach(id lease.LeaseID, items []lease.LeaseItem) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	one := l.leases[id]
	if one == nil {
		return lease.ErrLeaseNotFound
	}
	for _, item := range items {
		l.byLease.Delete(attachment{id, item.Key})
		delete(l.keys, item.Key)
	}
	return nil
}

// GetLease implements lease.Lessor.
func (l *lessor) GetLease(item lease.LeaseItem) lease.LeaseID {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.keys[item.Key]
}

// Lookup implements lease.Lessor. The lease lists no keys, because it could not remove them.
func (l *lessor) Lookup(id lease.LeaseID) *lease.Lease {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if one := l.leases[id]; one != nil && one.deadline != ending {
		return one.lease
	}
	return nil
}

// Leases implements lease.Lessor. The first to expire come first.
func (l *lessor) Leases() (all []*lease.Lease) {
	l.mu.RLock()
	sorted := make([]held, len(l.byTime))
	for i, one := range l.byTime {
		sorted[i] = *one
	}
	l.mu.RUnlock()
	slices.SortFunc(sorted, func(a, b held) int { return a.Compare(&b) })
	for _, one := range sorted {
		if one.deadline != ending {
			all = append(all, one.lease)
		}
	}
	return all
}

// SetRangeDeleter implements lease.Lessor.
func (l *lessor) SetRangeDeleter(remove lease.RangeDeleter) { l.remove = remove }

// The other methods of lease.Lessor are for the node that owns the leases in etcd. Here none does.

func (*lessor) SetCheckpointer(lease.Checkpointer)          {}
func (*lessor) Promote(time.Duration)                       {}
func (*lessor) Demote()                                     {}
func (*lessor) Renew(lease.LeaseID) (int64, error)          { return 0, lease.ErrNotPrimary }
func (*lessor) ExpiredLeasesC() <-chan []*lease.Lease       { return nil }
func (*lessor) Recover(backend.Backend, lease.RangeDeleter) {}
func (*lessor) Stop()                                       {}

var _ lease.Lessor = (*lessor)(nil)
