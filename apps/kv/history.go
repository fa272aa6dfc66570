package kv

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
)

const (
	// keptHistory is the age below which a confined organisation compacts no revision. A compaction is for all
	// keys, so it could otherwise fail every list in pages and every resumed watch of the others.
	keptHistory = time.Minute
	// agePeriod is the precision of the youngest ages.
	agePeriod = 10 * time.Second
	// worthCompacting is the least size of the versions above Limits.MaxHistory that a node compacts. So
	// a small store keeps its whole history, as in etcd.
	worthCompacting = 4 << 20
)

// ErrYoungHistory is the result of a compaction that has stopped before its revision, because of a policy.
var ErrYoungHistory = status.Error(codes.FailedPrecondition,
	"ledgerd: under a policy, a compaction leaves the newest history to the other organisations; repeat it in a minute")

// agesKey has the ages in the bucket own. Under OldestRules, it is absent before the first command of a confined organisation.
var agesKey = []byte("ages")

// ages say how old the revisions are at least, and understate that by at most an eighth or agePeriod. They are a part of
// the state, so they survive restarts. The last element is open: its Revision grows with each batch before its time.
type ages []struct {
	UnixMilli int64 // on the log's time
	Revision  int64 // this one and all before it existed then; 0 in the last element
}

func readAges(db *database) (all ages) {
	db.tx.LockOutsideApply()
	defer db.tx.Unlock()
	if _, values := db.tx.UnsafeRange(own, agesKey, nil, 1); len(values) > 0 {
		all = make(ages, len(values[0])/16)
		_, _ = binary.Decode(values[0], binary.BigEndian, all) // the size fits
	}
	return all
}

// noteAges renews the ages before a batch's commands. A second call for the batch, after a crash, changes nothing.
func (s *Store) noteAges(b apps.Batch) {
	now, all := int64(b.Entries[0].UnixMilli), *s.ages.Load()
	confined := func(c apps.Command) bool { return c.Vote == nil && !c.Policy.Whole() }
	if len(all) == 0 && b.Rules == OldestRules && !slices.ContainsFunc(b.Commands, confined) || len(all) > 0 && now < all[len(all)-1].UnixMilli {
		return
	}
	closed := ages{{now, s.keys.Rev()}}
	if n := len(all); n > 0 {
		if s.db.tx.next.Block == 0 { // the blocks below /evm/ make revisions between the batches
			closed[0].UnixMilli = all[n-1].UnixMilli
		}
		all = all[:n-1]
	}
	all = slices.Concat(all, closed, ages{{UnixMilli: now + agePeriod.Milliseconds()}})
	for i := len(all) - 3; i > 0; i-- {
		if younger := all[i+1].UnixMilli; younger-all[i-1].UnixMilli <= (now-younger)/8 {
			all = slices.Delete(all, i, i+1)
		}
	}
	s.ages.Store(&all)
	value, _ := binary.Append(nil, binary.BigEndian, all) // the elements have a fixed size
	s.db.tx.LockInsideApply()
	defer s.db.tx.Unlock()
	s.db.tx.UnsafePut(own, agesKey, value)
}

// olderThan returns the newest revision that is known to have an age at a time of the log, or 0.
func (s *Store) olderThan(age time.Duration, unixMilli int64) (revision int64) {
	newest := s.keys.Rev() // before the ages, because Apply may run meanwhile
	for _, one := range *s.ages.Load() {
		switch {
		case one.UnixMilli > unixMilli-age.Milliseconds():
			return revision
		case one.Revision > 0:
			revision = one.Revision
		case s.db.tx.position().Block == 0:
			revision = newest
		}
	}
	return revision
}

// spareHistory lowers the revision of a compaction to old. The results are as in charge.
func (s *Store) spareHistory(r *etcdserverpb.CompactionRequest, old int64) (rest, err error) {
	switch {
	case r.Revision <= max(old, s.keys.FirstRev()) || r.Revision > s.keys.Rev():
		return nil, nil
	case old <= max(s.keys.FirstRev(), 0):
		return nil, ErrYoungHistory
	}
	r.Revision = old
	return ErrYoungHistory, nil
}

// noteExpired renews Expired after a batch.
func (s *Store) noteExpired(b apps.Batch) {
	limits, quota := s.limitsIn(b.Entries[0].Epoch), b.Meter.Quota()
	age, least := max(limits.MaxHistory, limits.MinHistory), int64(worthCompacting)
	if s.Size() > quota/4*3 {
		age, least = limits.MinHistory, quota/64
	}
	revision := s.olderThan(age, int64(b.Entries[0].UnixMilli))
	if _, obsolete := s.sizes.upTo(revision); obsolete-s.sizes.dropped < least || b.Rules == OldestRules {
		revision = 0
	}
	s.expired.Store(revision)
}

// Expired returns the revision up to which a node should compact the history because of its age, or 0. The age
// is Limits.MaxHistory, and Limits.MinHistory from three quarters of the quota on.
func (s *Store) Expired() int64 { return s.expired.Load() }

// MakeRoom compacts the revisions above Limits.MinHistory, after the quota has refused a request. It reports
// whether there were any, so that another attempt may succeed.
func (s *Store) MakeRoom(ctx context.Context, log apps.Log) bool {
	segments := s.opts.Segments()
	last := segments[len(segments)-1]
	revision := s.olderThan(LimitsIn(segments, last.Epoch).MinHistory, time.Now().UnixMilli())
	if revision <= max(s.keys.FirstRev(), 1) || last.Spec.Rules[App] == OldestRules {
		return false
	}
	_, err := s.compact(ctx, log, revision, s.keys.Rev())
	return err == nil || errors.Is(err, ErrYoungHistory)
}

// CompactAll compacts the store of all nodes in this node's own name. removed is closed when this node's file no
// longer has the versions. It is nil if another node was faster. Errors: ErrYoungHistory, and as in apps.Log.Propose.
func (s *Store) CompactAll(ctx context.Context, log apps.Log, revision int64) (removed <-chan struct{}, err error) {
	return s.compact(ctx, log, revision, 0)
}

// compact is CompactAll. With the revision at which a request began, it is a follow-up of that request.
func (s *Store) compact(ctx context.Context, log apps.Log, revision, began int64) (removed <-chan struct{}, err error) {
	command, err := proto.Marshal(&etcdserverpb.InternalRaftRequest{
		Header:     &etcdserverpb.RequestHeader{ID: uint64(began), Username: "root", AuthRevision: s.users.Revision()},
		Compaction: &etcdserverpb.CompactionRequest{Revision: revision},
	})
	if err != nil {
		return nil, err
	}
	out, err := log.Propose(access.WithClient(ctx, nil), command)
	if err != nil {
		return nil, err
	}
	if result := out.Result.(*apply.Result); !errors.Is(result.Err, mvcc.ErrCompacted) {
		return result.Physc, result.Err
	}
	return nil, nil
}
