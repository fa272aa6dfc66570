package kv

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/membershippb"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/proto"

	"ledgerd/apps"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
)

// instance keeps a Store in a directory of its own.
type instance struct {
	dir   string
	store *Store
}

func (i *instance) Open(t testing.TB) apps.App {
	i.store = open(t, i.dir)
	return i.store
}

// Crash keeps the file as it is now: bbolt writes to it only in a commit.
func (i *instance) Crash(t testing.TB) {
	left := filepath.Join(t.TempDir(), "left")
	i.store.db.tx.BatchTx.LockOutsideApply()
	copyFile(t, filepath.Join(i.dir, fileName), left)
	i.store.db.tx.BatchTx.Unlock()
	require.NoError(t, i.store.Close())
	require.NoError(t, os.Rename(left, filepath.Join(i.dir, fileName)))
}

func copyFile(t testing.TB, from, to string) {
	in, err := os.Open(from)
	require.NoError(t, err)
	defer in.Close()
	out, err := os.Create(to)
	require.NoError(t, err)
	_, err = io.Copy(out, in)
	require.NoError(t, err)
	require.NoError(t, out.Close())
}

func open(t testing.TB, dir string) *Store {
	s, err := Open(dir, Options{CommitInterval: 3 * time.Millisecond})
	require.NoError(t, err)
	return s
}

func encode(t testing.TB, r *etcdserverpb.InternalRaftRequest) []byte {
	payload, err := proto.Marshal(r)
	require.NoError(t, err)
	return payload
}

// TestContract runs the suite that every application must pass. The history has all kinds of
// commands, and leases that expire on the way.
func TestContract(t *testing.T) {
	put := func(key, value string, id int64) *etcdserverpb.PutRequest {
		return &etcdserverpb.PutRequest{Key: []byte(key), Value: []byte(value), Lease: id}
	}
	apptest.Run(t, apptest.Harness{
		App:     App,
		Records: 200,
		Parts:   &apps.PartKind{},
		Part: func(i int) []byte {
			key, id := []byte(fmt.Sprint("key-", i%7)), int64(i%3*(i/50+1)) // some leases are gone
			txn := &etcdserverpb.TxnRequest{Success: []*etcdserverpb.RequestOp{
				{Request: &etcdserverpb.RequestOp_RequestDeleteRange{RequestDeleteRange: &etcdserverpb.DeleteRangeRequest{Key: key}}},
				{Request: &etcdserverpb.RequestOp_RequestPut{RequestPut: put(fmt.Sprint("key-", (i+1)%7), fmt.Sprint(i), id)}},
			}}
			if i%4 == 0 {
				txn.Compare = []*etcdserverpb.Compare{{Key: key, Target: etcdserverpb.Compare_VERSION, TargetUnion: &etcdserverpb.Compare_Version{Version: 1}}}
			}
			command, err := proto.Marshal(&etcdserverpb.InternalRaftRequest{Txn: txn})
			require.NoError(t, err)
			return command
		},
		New: func(t testing.TB) apptest.Instance { return &instance{dir: t.TempDir()} },
		Payload: func(i int) []byte {
			r := new(etcdserverpb.InternalRaftRequest)
			id := int64(i/20 + 1) // a new lease every 20 commands; it expires within 10
			key := fmt.Sprintf("key-%d", i%7)
			switch i % 20 {
			case 0:
				r.LeaseGrant = &etcdserverpb.LeaseGrantRequest{ID: id, TTL: 2}
			case 1, 2:
				r.Put = put(key, fmt.Sprint(i), id)
			case 4:
				r.LeaseCheckpoint = &etcdserverpb.LeaseCheckpointRequest{Checkpoints: []*etcdserverpb.LeaseCheckpoint{{ID: id}}}
			case 6:
				return []byte("nonsense")
			case 8:
				r.DeleteRange = &etcdserverpb.DeleteRangeRequest{Key: []byte("key-1"), RangeEnd: []byte("key-4")}
			case 10:
				r.Compaction = &etcdserverpb.CompactionRequest{Revision: int64(i / 3)}
			case 12:
				r.Txn = &etcdserverpb.TxnRequest{
					Compare: []*etcdserverpb.Compare{{Key: []byte(key), Target: etcdserverpb.Compare_VERSION, TargetUnion: &etcdserverpb.Compare_Version{Version: 0}}},
					Success: []*etcdserverpb.RequestOp{{Request: &etcdserverpb.RequestOp_RequestPut{RequestPut: put(key, "created", 0)}}},
					Failure: []*etcdserverpb.RequestOp{{Request: &etcdserverpb.RequestOp_RequestPut{RequestPut: put(key, "changed", 0)}}},
				}
			case 14:
				r.AuthRoleAdd = &etcdserverpb.AuthRoleAddRequest{Name: fmt.Sprint("role-", i)}
			case 16:
				r.Alarm = &etcdserverpb.AlarmRequest{Action: etcdserverpb.AlarmRequest_ACTIVATE, MemberID: uint64(i), Alarm: etcdserverpb.AlarmType_NOSPACE}
			case 17:
				r.Put = put(key, "refused: no space", 0)
			case 18:
				r.Alarm = &etcdserverpb.AlarmRequest{Action: etcdserverpb.AlarmRequest_DEACTIVATE, MemberID: uint64(i - 2), Alarm: etcdserverpb.AlarmType_NOSPACE}
			default:
				r.Put = put(key, fmt.Sprint(i), 0)
			}
			return encode(t, r)
		},
		Hostile: func(d apptest.Dice) []byte { return encode(t, hostile{d}.request()) },
	})
}

// TestCrashInBatch: bbolt also commits between two commands of a batch. After a crash there, the
// rest of the batch is applied, and nothing twice.
func TestCrashInBatch(t *testing.T) {
	var commands []apps.Command
	add := func(r *etcdserverpb.InternalRaftRequest) {
		commands = append(commands, apps.Command{Payload: encode(t, r)})
	}
	put := func(key string, lease int64) *etcdserverpb.PutRequest {
		return &etcdserverpb.PutRequest{Key: []byte(key), Value: []byte("v"), Lease: lease}
	}
	add(&etcdserverpb.InternalRaftRequest{LeaseGrant: &etcdserverpb.LeaseGrantRequest{ID: 7, TTL: 5}})
	add(&etcdserverpb.InternalRaftRequest{Put: put("a", 7)})
	add(&etcdserverpb.InternalRaftRequest{LeaseCheckpoint: &etcdserverpb.LeaseCheckpointRequest{Checkpoints: []*etcdserverpb.LeaseCheckpoint{{ID: 7}}}})
	add(&etcdserverpb.InternalRaftRequest{Put: put("b", 7)})
	add(&etcdserverpb.InternalRaftRequest{AuthUserAdd: &etcdserverpb.AuthUserAddRequest{Name: "u", HashedPassword: "aGFzaA=="}})
	add(&etcdserverpb.InternalRaftRequest{LeaseRevoke: &etcdserverpb.LeaseRevokeRequest{ID: 7}})
	add(&etcdserverpb.InternalRaftRequest{Compaction: &etcdserverpb.CompactionRequest{Revision: 3}})
	add(&etcdserverpb.InternalRaftRequest{ClusterMemberAttrSet: &membershippb.ClusterMemberAttrSetRequest{MemberAttributes: &membershippb.Attributes{ClientUrls: []string{"http://x"}}}})
	add(&etcdserverpb.InternalRaftRequest{Put: put("c", 0)})

	batch := apps.Batch{Entries: []consensus.Entry{{LSN: 1}}, Commands: commands}
	for i := range commands {
		commands[i].Entry = &batch.Entries[0]
	}
	var want consensus.Digest
	var revision int64
	for crashed := range len(commands) + 1 {
		i := &instance{dir: t.TempDir()}
		i.Open(t)
		i.store.db.begin()
		i.store.noteAges(batch)
		for n, c := range commands[:crashed] {
			i.store.db.tx.next.Done = uint64(n + 1)
			i.store.applyCommand(c)
		}
		i.store.db.ForceCommit()
		i.Crash(t)
		i.Open(t)
		require.Zero(t, i.store.Applied())
		results, err := i.store.Apply(t.Context(), batch)
		require.NoError(t, err)
		for _, r := range results[crashed:] {
			require.NoError(t, r.(*apply.Result).Err, crashed)
		}
		got, err := i.store.StateHash()
		require.NoError(t, err)
		if crashed == 0 {
			want, revision = got, i.store.Keys().Rev()
		}
		require.Equal(t, want, got, crashed)
		require.Equal(t, revision, i.store.Keys().Rev())
		require.NoError(t, i.store.Close())
	}
}

// TestInterruptedCompaction: a store that crashed during a compaction refuses the same revisions as
// the others. etcd does not resume the compaction of revision 0.
func TestInterruptedCompaction(t *testing.T) {
	for revision := range int64(3) {
		s, other := open(t, t.TempDir()), open(t, t.TempDir())
		put := &request{Put: &etcdserverpb.PutRequest{Key: []byte("k")}}
		<-perform(t, s, put, &request{Compaction: &etcdserverpb.CompactionRequest{Revision: revision}})[1].Physc
		require.NoError(t, other.Restore(t.Context(), forged(t, s, func(f forgery) { f.set(schema.Meta, schema.FinishedCompactKeyName, nil) })))
		require.Equal(t, revision, other.Keys().FirstRev())
		require.Equal(t, digestOf(t, s), digestOf(t, other))
		require.NoError(t, errors.Join(s.Close(), other.Close()))
	}
}

// TestIdleStoreIsDurable: a store without writes must not keep the node from trimming its log.
func TestIdleStoreIsDurable(t *testing.T) {
	i := &instance{dir: t.TempDir()}
	s := i.Open(t)
	require.NoError(t, s.Advance(t.Context(), 7))
	require.Eventually(t, func() bool { return s.Durable() == 7 }, time.Minute, time.Millisecond)
	i.Crash(t)
	require.EqualValues(t, 7, i.Open(t).Applied())
	require.NoError(t, i.store.Close())
}

// A request is a command of the store.
type request = etcdserverpb.InternalRaftRequest

// record returns the batch of one record with commands, after those that a store has applied.
func record(t testing.TB, s *Store, requests ...*request) apps.Batch {
	b := apps.Batch{Entries: []consensus.Entry{{LSN: s.Applied() + 1}}, Clock: s.Clock()}
	for _, r := range requests {
		b.Commands = append(b.Commands, apps.Command{Entry: &b.Entries[0], Payload: encode(t, r)})
	}
	b.SetMeters(s.DefaultQuota())
	return b
}

// perform applies one record with commands.
func perform(t testing.TB, s *Store, requests ...*request) []*apply.Result {
	return performBatch(t, s, record(t, s, requests...))
}

// under gives a batch a version of the rules.
func under(rules uint32, b apps.Batch) apps.Batch {
	b.Rules = rules
	for i := range b.Commands {
		b.Commands[i].Rules = rules
	}
	return b
}

// at moves a batch to a time after the store's beginning, on the clock of the leases and on the log's.
func at(since time.Duration, b apps.Batch) apps.Batch {
	clock := make([]byte, apps.ClockBytes)
	binary.BigEndian.PutUint64(clock, uint64(since.Milliseconds()))
	_ = b.Clock.UnmarshalBinary(clock)
	b.Entries[0].UnixMilli = 1e12 + uint64(since.Milliseconds())
	return b
}

func performBatch(t testing.TB, s *Store, b apps.Batch) (results []*apply.Result) {
	all, err := s.Apply(t.Context(), b)
	require.NoError(t, err)
	for _, r := range all {
		results = append(results, r.(*apply.Result))
	}
	return results
}

// lastResult is a store that keeps the result of its last command.
type lastResult struct {
	*Store
	result *apply.Result
}

func (s *lastResult) Apply(ctx context.Context, b apps.Batch) ([]any, error) {
	results, err := s.Store.Apply(ctx, b)
	for _, r := range results {
		s.result = r.(*apply.Result)
	}
	return results, err
}

// TestRangesOfTxn: only the node with the client reads the ranges of a transaction.
func TestRangesOfTxn(t *testing.T) {
	log := apptest.NewLog(consensus.NetworkID{1})
	key := []byte("k")
	txn := &etcdserverpb.TxnRequest{Success: ops{
		opPut(&etcdserverpb.PutRequest{Key: key}),
		{Request: &etcdserverpb.RequestOp_RequestRange{RequestRange: &etcdserverpb.RangeRequest{Key: key}}},
	}}
	var digests []consensus.Digest
	for _, proposes := range []bool{true, false} {
		s := &lastResult{Store: open(t, t.TempDir())}
		p, stop := apptest.Start(t, log, App, s, false)
		if proposes {
			_, err := p.Propose(t.Context(), encode(t, &request{Txn: txn}))
			require.NoError(t, err)
		}
		require.NoError(t, p.WaitApplied(t.Context(), 1))
		stop()
		read := s.result.Resp.(*etcdserverpb.TxnResponse).Responses[1].GetResponseRange().Kvs
		require.Equal(t, proposes, len(read) > 0)
		digests = append(digests, digestOf(t, s.Store))
		require.NoError(t, s.Close())
	}
	require.Equal(t, digests[0], digests[1])
}

func digestOf(t testing.TB, s *Store) consensus.Digest {
	digest, err := s.StateHash()
	require.NoError(t, err)
	return digest
}
