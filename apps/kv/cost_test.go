package kv

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"
	"go.etcd.io/etcd/server/v3/lease"

	"ledgerd/apps"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// hostile is etcd's grammar for apptest. The commands of dice reach the odd cases; these are large.
type hostile struct{ apptest.Dice }

func (d hostile) key() []byte {
	return fmt.Append(d.Text(apptest.Pick(d.Dice, 1, 1, 1, 1, 100)), d.Size(apptest.Pick(d.Dice, 10, 1<<30)))
}

func (d hostile) span() (key, end []byte) {
	return apptest.Pick(d.Dice, []byte{0}, d.key()), apptest.Pick(d.Dice, nil, []byte{0}, d.key())
}

func (d hostile) name() string {
	return apptest.Pick(d.Dice, "root", fmt.Sprint(d.Size(5000)), string(d.Text(40_000)))
}

func (d hostile) lease() int64 {
	if id := int64(d.Size(3)); d.App.(*Store).leases.leases[lease.LeaseID(id)] != nil {
		return id
	}
	return 0
}

// put returns a put with at most about size bytes.
func (d hostile) put(size int) *etcdserverpb.PutRequest {
	if d.Rarely(20) {
		return &etcdserverpb.PutRequest{Key: d.key(), IgnoreValue: true, PrevKv: true}
	}
	r := &etcdserverpb.PutRequest{Key: d.key(), Value: d.Text(size), Lease: d.lease(), PrevKv: d.Rarely(2)}
	if d.Rarely(10) {
		r.Key, r.Value = append(r.Key, r.Value...), nil
	}
	return r
}

// load returns a transaction that creates many keys.
func (d hostile) load() *etcdserverpb.TxnRequest {
	r, id := new(etcdserverpb.TxnRequest), d.lease()
	for range 1 + d.Size(19) {
		inner := new(etcdserverpb.TxnRequest)
		for range 64 {
			inner.Success = append(inner.Success, opPut(&etcdserverpb.PutRequest{Key: fmt.Append(nil, "a", d.Uint64()), Lease: id}))
		}
		r.Success = append(r.Success, opTxn(inner))
	}
	return r
}

// txn returns a transaction with at most room operations on each path, and about size bytes.
func (d hostile) txn(room, size int) *etcdserverpb.TxnRequest {
	r, n := new(etcdserverpb.TxnRequest), max(d.Size(room), 1)
	for range d.Size(n) {
		key, end := d.span()
		r.Compare = append(r.Compare, &etcdserverpb.Compare{Key: key, RangeEnd: end, Result: etcdserverpb.Compare_NOT_EQUAL, Target: etcdserverpb.Compare_CompareTarget(d.IntN(5))})
	}
	kind, branch := d.IntN(5), apptest.Pick(d.Dice, &r.Success, &r.Failure)
	for i := range n {
		key, end := d.span()
		op := &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestRange{RequestRange: &etcdserverpb.RangeRequest{
			Key: key, RangeEnd: end, Limit: d.Number(), Revision: apptest.Pick(d.Dice, 0, d.revision()), KeysOnly: d.Rarely(4), CountOnly: d.Rarely(4),
			SortOrder: etcdserverpb.RangeRequest_SortOrder(d.IntN(3)), SortTarget: etcdserverpb.RangeRequest_SortTarget(d.IntN(5)),
		}}}
		switch {
		case kind >= 3 && i == 0 && room > n:
			op = opTxn(d.txn(room-n, size/2))
		case kind == 0, kind == 3 && d.Rarely(2):
			put := d.put(size / 2 / n)
			put.Key = fmt.Append(put.Key, "/", room, "/", i)
			op = opPut(put)
		case kind == 1:
			op = opDelete(&etcdserverpb.DeleteRangeRequest{Key: key, RangeEnd: end, PrevKv: d.Rarely(2)})
		}
		*branch = append(*branch, op)
	}
	return r
}

func (d hostile) revision() int64 {
	keys := d.App.(*Store).Keys()
	return keys.Rev() - int64(d.Size(int(keys.Rev()-max(keys.FirstRev(), 0))))
}

func (d hostile) request() *request {
	s := d.App.(*Store)
	r := &request{Header: &etcdserverpb.RequestHeader{Username: apptest.Pick(d.Dice, "root", "root", "1"), AuthRevision: s.Users().Revision()}}
	switch n := d.IntN(40); {
	case n < 8:
		r.Put = d.put(apptest.Pick(d.Dice, 1000, apps.MaxCommandBytes-1000))
	case n < 16:
		r.Txn = d.load()
	case n < 26:
		r.Txn = d.txn(defaultTxnOps, apptest.Pick(d.Dice, 1000, 2<<20))
	case n < 27:
		key, end := d.span()
		r.DeleteRange = &etcdserverpb.DeleteRangeRequest{Key: key, RangeEnd: end, PrevKv: d.Rarely(2)}
	case n < 28:
		r.Compaction = &etcdserverpb.CompactionRequest{Revision: d.revision()}
	case n < 31:
		r.LeaseGrant = grant(int64(d.Size(1<<30)), apptest.Pick(d.Dice, 2, 300, d.Number())).LeaseGrant
	case n < 32:
		r.LeaseRevoke = &etcdserverpb.LeaseRevokeRequest{ID: d.lease()}
	case n < 33:
		r.AuthUserAdd = &etcdserverpb.AuthUserAddRequest{Name: d.name(), HashedPassword: strings.Repeat("aGFz", d.Size(400_000))}
	case n < 34:
		r.AuthRoleAdd = &etcdserverpb.AuthRoleAddRequest{Name: d.name()}
	case n < 35:
		r.AuthUserGrantRole = &etcdserverpb.AuthUserGrantRoleRequest{User: d.name(), Role: d.name()}
	case n < 36:
		key, end := d.span()
		r.AuthRoleGrantPermission = &etcdserverpb.AuthRoleGrantPermissionRequest{
			Name: d.name(), Perm: &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: append(key, d.Text(1<<20)...), RangeEnd: end},
		}
	default:
		r = dice{d.Rand}.request(s)
	}
	return r
}

// fill creates keys with a prefix, in transactions of 128.
func fill(t testing.TB, s *Store, prefix string, transactions int, value []byte, lease int64) {
	for i := range transactions {
		txn := new(etcdserverpb.TxnRequest)
		for j := range defaultTxnOps {
			txn.Success = append(txn.Success, opPut(&etcdserverpb.PutRequest{Key: fmt.Append(nil, prefix, i, "/", j), Value: value, Lease: lease}))
		}
		require.NoError(t, perform(t, s, &request{Txn: txn})[0].Err)
	}
}

// TestSmallRequestsWithLargeCosts: each of these has a few KB, and would read or write over 100 MB.
func TestSmallRequestsWithLargeCosts(t *testing.T) {
	s := open(t, t.TempDir())
	defer s.Close()
	large := []byte("large")
	perform(t, s, &request{Put: &etcdserverpb.PutRequest{Key: large, Value: make([]byte, 1<<20)}})
	old := s.Keys().Rev()
	get := func(r *etcdserverpb.RangeRequest) ops {
		return slices.Repeat(ops{{Request: &etcdserverpb.RequestOp_RequestRange{RequestRange: r}}}, defaultTxnOps-1)
	}
	refused := func(name string, txn *etcdserverpb.TxnRequest) {
		before := s.Keys().Rev()
		require.ErrorIs(t, perform(t, s, &request{Txn: txn})[0].Err, apps.ErrBudget, name)
		require.Equal(t, before, s.Keys().Rev(), name)
	}
	refused("comparisons", &etcdserverpb.TxnRequest{Compare: slices.Repeat([]*etcdserverpb.Compare{{Key: []byte{0}, RangeEnd: []byte{0}}}, defaultTxnOps)})
	refused("reads", &etcdserverpb.TxnRequest{Success: get(&etcdserverpb.RangeRequest{Key: large})})
	own := &etcdserverpb.PutRequest{Key: []byte("own"), Value: make([]byte, 1<<20)}
	refused("reads of its own put", &etcdserverpb.TxnRequest{Success: append(ops{opPut(own)}, get(&etcdserverpb.RangeRequest{Key: own.Key})...)})
	perform(t, s, &request{DeleteRange: &etcdserverpb.DeleteRangeRequest{Key: large}})
	refused("reads of the history", &etcdserverpb.TxnRequest{Success: get(&etcdserverpb.RangeRequest{Key: large, Revision: old})})

	fill(t, s, "gone", 20, nil, 0)
	perform(t, s, &request{DeleteRange: &etcdserverpb.DeleteRangeRequest{Key: []byte("gone"), RangeEnd: []byte{0}}})
	overTombstones := &etcdserverpb.TxnRequest{Success: get(&etcdserverpb.RangeRequest{Key: []byte("gone"), RangeEnd: []byte{0}})}
	require.NoError(t, perform(t, s, &request{Txn: overTombstones})[0].Err)
	require.ErrorIs(t, performOld(t, s, &request{Txn: overTombstones})[0].Err, apps.ErrBudget)
	results := performOld(t, s, &request{Compaction: &etcdserverpb.CompactionRequest{Revision: s.Keys().Rev()}}, &request{Txn: overTombstones})
	require.ErrorIs(t, results[1].Err, apps.ErrBudget, "the indexes still have the tombstones")
	require.NoError(t, performOld(t, s, &request{Txn: overTombstones})[0].Err)
	require.Zero(t, s.Size())
}

func performOld(t *testing.T, s *Store, requests ...*request) []*apply.Result {
	return performBatch(t, s, under(OldestRules, record(t, s, requests...)))
}

// TestDeletionPassesTombstones: under OldestRules, a deletion gets past more deleted keys than a command may visit.
func TestDeletionPassesTombstones(t *testing.T) {
	testenv.NotShort(t)
	s := open(t, t.TempDir())
	defer s.Close()
	perform(t, s, &request{Put: &etcdserverpb.PutRequest{Key: []byte("z")}})
	for i := range 200_000 { // real deletions would take seconds
		s.sizes.add(change{key: fmt.Append(nil, "gone", i), revision: s.Keys().Rev()})
	}
	deletion := &etcdserverpb.DeleteRangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}
	for commands := 1; ; commands++ {
		result := performOld(t, s, &request{DeleteRange: deletion})[0]
		if rest, unfinished := errors.AsType[Unfinished](result.Err); unfinished {
			deletion.Key = []byte(rest.next)
			continue
		}
		require.NoError(t, result.Err)
		require.EqualValues(t, 1, result.Resp.(*etcdserverpb.DeleteRangeResponse).Deleted)
		require.Equal(t, 7, commands)
		return
	}
}

// TestUsersStayRemovable: the store refuses more permissions before their cost prevents any command.
func TestUsersStayRemovable(t *testing.T) {
	s := open(t, t.TempDir())
	defer s.Close()
	permission := &authpb.Permission{Key: make([]byte, 1<<20)}
	perform(t, s, &request{AuthRoleAdd: &etcdserverpb.AuthRoleAddRequest{Name: "wide"}},
		&request{AuthRoleGrantPermission: &etcdserverpb.AuthRoleGrantPermissionRequest{Name: "wide", Perm: permission}})
	var err error
	for i := 0; err == nil && i < 50; i++ {
		perform(t, s, &request{ID: 1, AuthUserAdd: &etcdserverpb.AuthUserAddRequest{Name: fmt.Sprint(i)}})
		err = perform(t, s, &request{ID: 1, AuthUserGrantRole: &etcdserverpb.AuthUserGrantRoleRequest{User: fmt.Sprint(i), Role: "wide"}})[0].Err
	}
	require.ErrorIs(t, err, errTooManyUsers)
	require.NoError(t, perform(t, s, &request{ID: 1, AuthRoleDelete: &etcdserverpb.AuthRoleDeleteRequest{Role: "wide"}})[0].Err)
}

// TestExpiryTakesSeveralEntries: under OldestRules, each entry deletes a bounded number of keys. A replica that crashes
// within an entry deletes the same keys, and postpones the same commands.
func TestExpiryTakesSeveralEntries(t *testing.T) {
	testenv.NotShort(t)
	steady, shaky := open(t, t.TempDir()), &instance{dir: t.TempDir()}
	shaky.Open(t)
	for _, s := range []*Store{steady, shaky.store} {
		perform(t, s, grant(1, 5))
		fill(t, s, "a", 20, nil, 1)
	}
	large := &request{Put: &etcdserverpb.PutRequest{Key: []byte("k"), Value: make([]byte, 1<<20)}}
	late := func(s *Store) apps.Batch {
		return under(OldestRules, at(time.Hour, record(t, s, large, large, large, large)))
	}
	entries := 0
	for ; len(steady.leases.leases) > 0; entries++ {
		results, err := steady.Apply(t.Context(), late(steady))
		require.NoError(t, err)
		require.ErrorIs(t, results[3].(*apply.Result).Err, apps.ErrPostponed)
		require.Nil(t, steady.Leases().Lookup(1), "the lease ends with its first keys")

		commands, crashed := 0, t.TempDir()
		shaky.store.applier = peek{shaky.store.applier, func() {
			if commands++; commands == 1+entries%2 {
				shaky.store.db.ForceCommit()
				shaky.store.db.tx.BatchTx.LockOutsideApply()
				defer shaky.store.db.tx.BatchTx.Unlock()
				copyFile(t, filepath.Join(shaky.dir, fileName), filepath.Join(crashed, fileName))
			}
		}}
		_, err = shaky.store.Apply(t.Context(), late(shaky.store))
		require.NoError(t, errors.Join(err, shaky.store.Close()))
		shaky.dir = crashed
		shaky.Open(t)
		_, err = shaky.store.Apply(t.Context(), late(shaky.store))
		require.NoError(t, err)
		require.Equal(t, digestOf(t, steady), digestOf(t, shaky.store))
	}
	require.Equal(t, 2, entries)
	require.NoError(t, errors.Join(steady.Close(), shaky.store.Close()))
}

// TestLargestUpdate: Kubernetes' update of the largest object fits the budget.
func TestLargestUpdate(t *testing.T) {
	s := open(t, t.TempDir())
	defer func() { require.NoError(t, s.Close()) }()
	put := &etcdserverpb.PutRequest{Key: []byte("/registry/configmaps/a"), Value: make([]byte, 3<<19-200)}
	get := &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestRange{RequestRange: &etcdserverpb.RangeRequest{Key: put.Key}}}
	update := &request{Txn: &etcdserverpb.TxnRequest{
		Compare: []*etcdserverpb.Compare{{Key: put.Key, Target: etcdserverpb.Compare_MOD, Result: etcdserverpb.Compare_NOT_EQUAL}},
		Success: []*etcdserverpb.RequestOp{opPut(put)}, Failure: []*etcdserverpb.RequestOp{get},
	}}
	require.NoError(t, perform(t, s, &request{Put: put})[0].Err)
	require.NoError(t, perform(t, s, update)[0].Err)
}

// TestLargeWrites: up to max_write_keys, a write is one revision. A larger one is refused whole, unless it is a
// plain deletion, whose steps spare what is written after the first.
func TestLargeWrites(t *testing.T) {
	const transactions, most = 40, 40 * defaultTxnOps
	s, err := Open(t.TempDir(), Options{Segments: func() []consensus.Segment {
		return []consensus.Segment{{Epoch: 1, Spec: consensus.Spec{Apps: map[string][]byte{App: fmt.Appendf(nil, `{"max_write_keys":"%d"}`, most)}}}}
	}})
	require.NoError(t, err)
	defer s.Close()
	var now time.Duration
	do := func(r *request, revisions, keysLeft int64) error {
		t.Helper()
		before, b := s.Keys().Rev(), at(now, record(t, s, r))
		b.Entries[0].Epoch = 1
		result := performBatch(t, s, b)[0]
		require.Equal(t, [2]int64{revisions, keysLeft}, [2]int64{s.Keys().Rev() - before, s.KeyCount()})
		return result.Err
	}
	all := &etcdserverpb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("b")}
	withValues := &etcdserverpb.DeleteRangeRequest{Key: all.Key, RangeEnd: all.RangeEnd, PrevKv: true}
	guarded := &etcdserverpb.TxnRequest{Compare: []*etcdserverpb.Compare{{Key: all.Key, RangeEnd: all.RangeEnd}}, Success: ops{opDelete(all)}, Failure: ops{opDelete(withValues)}}
	perform(t, s, grant(1, 5), grant(2, 5))
	for _, r := range []*request{{DeleteRange: all}, {Txn: guarded}, {LeaseRevoke: &etcdserverpb.LeaseRevokeRequest{ID: 1}}} {
		fill(t, s, "a", transactions, nil, 1)
		require.ErrorIs(t, do(r, 0, most), apps.ErrBudget)
		Enlarge(r)
		require.True(t, Large(encode(t, r)))
		require.NoError(t, do(r, 1, 0))
	}
	fill(t, s, "a", transactions, nil, 2)
	now = time.Minute
	require.NoError(t, do(grant(3, 5), 1, 0), "an expiry")

	fill(t, s, "a", transactions+1, nil, 0)
	require.ErrorIs(t, do(&request{ID: 1, Txn: guarded}, 0, most+defaultTxnOps), apps.ErrBudget)
	require.ErrorIs(t, do(&request{ID: 1, DeleteRange: withValues}, 0, most+defaultTxnOps), apps.ErrBudget)
	var rest Unfinished
	require.ErrorAs(t, do(&request{ID: 1, DeleteRange: all}, 1, defaultTxnOps), &rest)
	step := rest.Continue(all.RangeEnd, s.Keys().Rev())
	perform(t, s, putting("anew", "v"), putting(rest.next, "again"))
	require.NoError(t, do(step, 1, 2))

	perform(t, s, putting("large", strings.Repeat("v", 1<<20)))
	require.ErrorIs(t, do(&request{ID: 1, Txn: &etcdserverpb.TxnRequest{Compare: slices.Repeat([]*etcdserverpb.Compare{{Key: []byte("large")}}, 30)}}, 0, 3), apps.ErrBudget, "too much memory")
}

// BenchmarkLargeDeletion measures for how long a deletion of 100,000 keys holds up the store.
func BenchmarkLargeDeletion(b *testing.B) {
	for b.Loop() {
		b.StopTimer()
		s := open(b, b.TempDir())
		fill(b, s, "a", 100_000/defaultTxnOps, make([]byte, 100), 0)
		s.db.ForceCommit()
		b.StartTimer()
		require.NoError(b, perform(b, s, &request{ID: 1, DeleteRange: &etcdserverpb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("b")}})[0].Err)
		require.NoError(b, s.Close())
	}
}

// TestPastOfABusyKey: a read of the past visits a key once, however often the key was deleted since.
func TestPastOfABusyKey(t *testing.T) {
	s := open(t, t.TempDir())
	defer s.Close()
	deletion := &request{DeleteRange: &etcdserverpb.DeleteRangeRequest{Key: []byte("leader")}}
	perform(t, s, putting("leader", strings.Repeat("v", 1<<20)))
	perform(t, s, slices.Repeat([]*request{deletion, putting("leader", "")}, 100)...)
	past := &etcdserverpb.RangeRequest{Key: []byte("a"), RangeEnd: []byte{0}, Revision: 2}
	require.NoError(t, perform(t, s, &request{Txn: &etcdserverpb.TxnRequest{Success: ops{{Request: &etcdserverpb.RequestOp_RequestRange{RequestRange: past}}}}})[0].Err)
}
