package kv

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"

	"ledgerd/apps"
	"ledgerd/test/testenv"
)

// FuzzCommands applies random commands on two replicas. No command panics. One replica has the
// clients; the other restarts and crashes often. Both refuse the same commands and have the same
// digest after each batch.
func FuzzCommands(f *testing.F) {
	testenv.NotShort(f)
	for seed := range uint64(4) {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, seed uint64) {
		d := dice{rand.New(rand.NewPCG(seed, 0))}
		steady, shaky := open(t, t.TempDir()), &instance{dir: t.TempDir()}
		shaky.Open(t)
		var batches []apps.Batch
		var millis uint64
		quota := pick[int64](d, 3000, 1<<30)
		for range 100 {
			requests := make([]*request, 1+d.IntN(8))
			for i := range requests {
				requests[i] = d.request(steady)
				requests[i].ID = d.Uint64N(2)
			}
			b := record(t, steady, requests...)
			for i := range b.Commands {
				b.Commands[i].Client = []string{"", "x", "a/y"}[i%3]
			}
			millis += d.Uint64N(700)
			b = under(OldestRules+uint32(seed%2), at(time.Duration(millis)*time.Millisecond, b))
			batches = append(batches, b)
			b.SetMeters(quota)
			got, err := shaky.store.Apply(t.Context(), b)
			require.NoError(t, err)
			for i := range b.Commands {
				b.Commands[i].Awaited = true
			}
			b.SetMeters(quota)
			want, err := steady.Apply(t.Context(), b)
			require.NoError(t, err)
			for i, r := range requests {
				require.Equal(t, want[i].(*apply.Result).Err, got[i].(*apply.Result).Err, r)
			}
			switch d.IntN(10) {
			case 0:
				require.NoError(t, shaky.store.Close())
				shaky.Open(t)
			case 1:
				shaky.Crash(t)
				for _, lost := range batches[shaky.Open(t).Applied():] {
					lost.SetMeters(quota)
					_, err := shaky.store.Apply(t.Context(), lost)
					require.NoError(t, err)
				}
			}
			require.Equal(t, digestOf(t, steady), digestOf(t, shaky.store), requests)
			require.Equal(t, steady.sizes.shares.Of("x"), shaky.store.sizes.shares.Of("x"), requests)
		}
		require.NoError(t, steady.Close())
		require.NoError(t, shaky.store.Close())
	})
}

// dice make commands from few keys, leases and names, so that the commands meet.
type dice struct{ *rand.Rand }

func pick[T any](d dice, from ...T) T { return from[d.IntN(len(from))] }

func (d dice) rarely() bool { return d.IntN(5) == 0 }
func (d dice) key() []byte  { return []byte(pick(d, "\x00", "a", "a\x00", "b", "c", "d", "\xff")) }
func (d dice) end() []byte  { return pick(d, nil, nil, []byte{0}, d.key()) }
func (d dice) name() string { return pick(d, "root", "root", "eve", "") }
func (d dice) lease() int64 { return pick[int64](d, 0, 1, -2, math.MinInt64, math.MaxInt64) }

func (d dice) revision(s *Store) int64 {
	return pick(d, 0, 0, 0, -1, s.Keys().Rev()+1-d.Int64N(5))
}

func (d dice) put() *etcdserverpb.PutRequest {
	r := &etcdserverpb.PutRequest{Key: d.key(), IgnoreValue: d.rarely(), IgnoreLease: d.rarely(), PrevKv: d.rarely()}
	if !r.IgnoreValue {
		r.Value = fmt.Append(nil, d.IntN(3))
	}
	if !r.IgnoreLease && d.rarely() {
		r.Lease = d.lease()
	}
	return r
}

func (d dice) deletion() *etcdserverpb.DeleteRangeRequest {
	return &etcdserverpb.DeleteRangeRequest{Key: d.key(), RangeEnd: d.end(), PrevKv: d.rarely()}
}

func (d dice) txn(s *Store, depth int) *etcdserverpb.TxnRequest {
	r := new(etcdserverpb.TxnRequest)
	for range d.IntN(2) {
		r.Compare = append(r.Compare, &etcdserverpb.Compare{
			Key: d.key(), RangeEnd: d.end(),
			Target: etcdserverpb.Compare_CompareTarget(d.IntN(6)), Result: etcdserverpb.Compare_CompareResult(d.IntN(5)),
		})
	}
	for range 1 + d.IntN(5) {
		branch := pick(d, &r.Success, &r.Failure)
		*branch = append(*branch, d.op(s, depth))
	}
	return r
}

func (d dice) op(s *Store, depth int) *etcdserverpb.RequestOp {
	switch n := d.IntN(6); {
	case n == 0 && depth > 0:
		return opTxn(d.txn(s, depth-1))
	case n == 1:
		return &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestRange{RequestRange: &etcdserverpb.RangeRequest{
			Key: d.key(), RangeEnd: d.end(), Revision: d.revision(s), Limit: pick[int64](d, 0, 1, -1, math.MaxInt64),
			SortOrder: etcdserverpb.RangeRequest_SortOrder(d.IntN(3)), SortTarget: etcdserverpb.RangeRequest_SortTarget(d.IntN(5)),
			KeysOnly: d.rarely(), CountOnly: d.rarely(), MinModRevision: d.revision(s),
		}}}
	case n < 4:
		return opDelete(d.deletion())
	}
	return opPut(d.put())
}

// request returns a command for the present state of a store. A few have two requests.
func (d dice) request(s *Store) *request {
	r := &request{Header: &etcdserverpb.RequestHeader{Username: d.name(), AuthRevision: s.Users().Revision() + d.Uint64N(4)}}
	for range pick(d, 1, 1, 1, 1, 2) {
		switch n := d.IntN(30); {
		case n < 7:
			r.Put = d.put()
		case n < 8:
			r.DeleteRange = d.deletion()
		case n < 19:
			r.Txn = d.txn(s, 2)
		case n < 20:
			r.Compaction = &etcdserverpb.CompactionRequest{Revision: d.revision(s)}
		case n < 22:
			r.LeaseGrant = grant(d.lease(), pick[int64](d, -1, 2, 2, 3, 9e9, math.MaxInt64)).LeaseGrant
		case n < 23:
			r.LeaseRevoke = &etcdserverpb.LeaseRevokeRequest{ID: d.lease()}
		case n < 24:
			r.LeaseCheckpoint = Renewal(d.lease(), time.Duration(d.Int64N(2e9))).LeaseCheckpoint
		case n < 25:
			r.Alarm = &etcdserverpb.AlarmRequest{
				Action: etcdserverpb.AlarmRequest_AlarmAction(pick(d, 0, 1, 2, 2, 2, 2, 3)), Alarm: etcdserverpb.AlarmType(d.IntN(4)),
			}
		default:
			d.auth(r)
		}
		if active := s.Alarms(); len(active) > 0 && d.rarely() { // or most commands would be refused
			first := slices.MinFunc(active, func(a, b *etcdserverpb.AlarmMember) int { return cmp.Compare(a.Alarm, b.Alarm) })
			return &request{Alarm: &etcdserverpb.AlarmRequest{Action: etcdserverpb.AlarmRequest_DEACTIVATE, Alarm: first.Alarm}}
		}
	}
	return r
}

// auth adds a request about users or roles to a command.
func (d dice) auth(r *request) {
	switch d.IntN(18) {
	case 0, 1:
		r.AuthUserAdd = &etcdserverpb.AuthUserAddRequest{
			Name: d.name(), Password: pick(d, "", "", "clear"), HashedPassword: pick(d, "", "aGFzaA==", "?"),
			Options: pick(d, nil, nil, &authpb.UserAddOptions{NoPassword: true}),
		}
	case 2:
		r.AuthUserChangePassword = &etcdserverpb.AuthUserChangePasswordRequest{Name: d.name(), Password: pick(d, "", "clear")}
	case 3, 4, 5:
		r.AuthUserGrantRole = &etcdserverpb.AuthUserGrantRoleRequest{User: d.name(), Role: d.name()}
	case 6:
		r.AuthUserRevokeRole = &etcdserverpb.AuthUserRevokeRoleRequest{Name: d.name(), Role: d.name()}
	case 7:
		r.AuthUserDelete = &etcdserverpb.AuthUserDeleteRequest{Name: d.name()}
	case 8:
		r.AuthRoleAdd = &etcdserverpb.AuthRoleAddRequest{Name: d.name()}
	case 9:
		permission := &authpb.Permission{Key: d.key(), RangeEnd: d.end(), PermType: authpb.Permission_Type(d.IntN(4))}
		r.AuthRoleGrantPermission = &etcdserverpb.AuthRoleGrantPermissionRequest{Name: d.name(), Perm: pick(d, nil, permission, permission)}
	case 10:
		r.AuthRoleRevokePermission = &etcdserverpb.AuthRoleRevokePermissionRequest{Role: d.name(), Key: d.key(), RangeEnd: d.end()}
	case 11:
		r.AuthRoleDelete = &etcdserverpb.AuthRoleDeleteRequest{Role: d.name()}
	case 12:
		r.AuthRoleGet = &etcdserverpb.AuthRoleGetRequest{Role: d.name()}
	case 13, 14:
		r.AuthEnable = new(etcdserverpb.AuthEnableRequest)
	case 15:
		r.AuthDisable = new(etcdserverpb.AuthDisableRequest)
	default:
		r.Authenticate = &etcdserverpb.InternalAuthenticateRequest{Name: d.name(), SimpleToken: "same"}
	}
}
