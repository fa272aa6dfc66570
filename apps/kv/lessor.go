package kv

import (
	"cmp"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/lease/leasepb"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/proto"

	"ledgerd/consensus/queue"
	"ledgerd/consensus/view"
)

const (
	// minTTL is the least time to live in seconds, as in etcd with its default settings.
	minTTL = 2
	// AnswerTime is the time in which a node must answer a grant or a keep-alive. The client counts
	// from the answer, and the lessor from the entry in the log.
	AnswerTime = 500 * time.Millisecond
	// grace is added to each deadline, for the answer and for one jump of the log's clock. With the
	// wait for the next tick, a lease expires less than 2 s late.
	grace = AnswerTime + view.MaxStep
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
	db     *database
	remove lease.RangeDeleter

	mu      sync.RWMutex
	now     time.Duration // view.Clock.Now of the last batch
	leases  map[lease.LeaseID]*held
	keys    map[string]lease.LeaseID // attached keys
	byTime  queue.Queue[*held]
	changed map[lease.LeaseID]struct{} // since the last commit
}

// held is a lease that has not expired.
type held struct {
	lease       *lease.Lease
	deadline    time.Duration       // on the lessor's clock
	detached    map[string]struct{} // keys that lease still lists; it cannot remove them
	queue.Place                     // in lessor.byTime
}

// Compare implements queue.Item. The first lease to expire is the least.
func (h *held) Compare(other *held) int {
	return cmp.Or(cmp.Compare(h.deadline, other.deadline), cmp.Compare(h.lease.ID, other.lease.ID))
}

func newLessor() *lessor {
	return &lessor{
		leases:  make(map[lease.LeaseID]*held),
		keys:    make(map[string]lease.LeaseID),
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

// term returns what etcd's own record of a lease does not have, and the time to live.
func (h *held) term() []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(h.lease.TTL())), uint64(h.deadline))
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
		one := &held{lease: lease.NewLease(id, max(ttl, minTTL))}
		one.deadline = l.deadline(one)
		l.leases[id] = one
		l.byTime.Put(one)
		granted = one.lease
		return nil
	})
	return granted, err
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
		if one == nil {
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

// Revoke implements lease.Lessor. It deletes the lease with its keys.
func (l *lessor) Revoke(id lease.LeaseID) error {
	l.mu.RLock()
	one := l.leases[id]
	l.mu.RUnlock()
	if one == nil {
		return lease.ErrLeaseNotFound
	}
	keys := l.current(one).Keys()
	slices.Sort(keys) // the order of a map differs from replica to replica
	txn := l.remove()
	defer txn.End()
	for _, key := range keys {
		txn.DeleteRange([]byte(key), nil)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.byTime.Remove(one)
	delete(l.leases, id)
	l.note(id)
	return nil
}

// expire sets the clock and revokes the leases whose deadlines have passed.
func (l *lessor) expire(now time.Duration) error {
	l.mu.Lock()
	l.now = now
	l.mu.Unlock()
	for {
		l.mu.RLock()
		var id lease.LeaseID
		if len(l.byTime) > 0 && l.byTime[0].deadline <= now {
			id = l.byTime[0].lease.ID
		}
		l.mu.RUnlock()
		if id == lease.NoLease {
			return nil
		}
		if err := l.Revoke(id); err != nil {
			return err
		}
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
		one.lease.SetLeaseItem(item)
		delete(one.detached, item.Key)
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
	if one.detached == nil {
		one.detached = make(map[string]struct{})
	}
	for _, item := range items {
		one.detached[item.Key] = struct{}{}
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

// Lookup implements lease.Lessor.
func (l *lessor) Lookup(id lease.LeaseID) *lease.Lease {
	l.mu.RLock()
	one := l.leases[id]
	l.mu.RUnlock()
	if one == nil {
		return nil
	}
	return l.current(one)
}

// current returns a lease with exactly the keys that are attached to it.
func (l *lessor) current(one *held) *lease.Lease {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(one.detached) == 0 {
		return one.lease
	}
	exact := lease.NewLease(one.lease.ID, one.lease.TTL())
	for _, key := range one.lease.Keys() {
		if _, gone := one.detached[key]; !gone {
			exact.SetLeaseItem(lease.LeaseItem{Key: key})
		}
	}
	one.lease, one.detached = exact, nil
	return exact
}

// Leases implements lease.Lessor. The first to expire come first.
func (l *lessor) Leases() []*lease.Lease {
	l.mu.RLock()
	sorted := slices.Clone(l.byTime)
	l.mu.RUnlock()
	slices.SortFunc(sorted, (*held).Compare)
	all := make([]*lease.Lease, len(sorted))
	for i, one := range sorted {
		all[i] = l.current(one)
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
