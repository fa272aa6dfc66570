package supervisor

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/kv"
	"ledgerd/apps/kv/etcd"
	"ledgerd/consensus"
)

// skipping is a log whose administrators have skipped a record of the key-value store.
type skipping struct {
	*apptest.Log
	lsn consensus.LSN
}

func (s skipping) Segments() []consensus.Segment {
	first := s.Log.Segments()[0]
	first.Spec.Apps = map[string][]byte{kv.App: nil}
	next := first
	next.Epoch, next.Base = 2, 100
	next.Spec.Apps = map[string][]byte{kv.App: consensus.EncodeParams(map[string]string{apps.SkipParam: fmt.Sprint(uint64(s.lsn))})}
	return []consensus.Segment{first, next}
}

// kvRecord returns a record with commands of the key-value store.
func kvRecord(t *testing.T, seq uint64, requests ...*etcdserverpb.InternalRaftRequest) consensus.Record {
	r := consensus.Record{App: kv.App, ID: consensus.RecordID{Session: 1, Seq: seq}, Payload: []byte{1}}
	for _, one := range requests {
		command, err := proto.Marshal(one)
		require.NoError(t, err)
		r.Payload = append(binary.AppendUvarint(r.Payload, uint64(len(command))), command...)
	}
	return r
}

// interruptKV leaves in dir the key-value store of a node that crashed after it had added a role.
// The log's next command must put a key below /evm/, for which the store asks for the segments.
func interruptKV(t *testing.T, log *apptest.Log, dir string) {
	live := t.TempDir()
	var s *kv.Store
	s, err := kv.Open(live, kv.Options{CommitInterval: time.Hour, Segments: func() []consensus.Segment {
		if _, err := os.Stat(dir); err != nil && s.Users().Revision() > 1 {
			require.NoError(t, os.CopyFS(dir, os.DirFS(live)))
		}
		return nil
	}})
	require.NoError(t, err)
	applyKV(t, log, s)
	require.DirExists(t, dir)
}

// applyKV applies a log to its end, closes the application and returns its state hash.
func applyKV(t *testing.T, log apply.SharedLog, app apps.App) consensus.Digest {
	p, stop := apptest.Start(t, log, kv.App, app, false)
	_, err := p.Sync(t.Context())
	require.NoError(t, err)
	stop()
	digest, err := app.StateHash()
	require.NoError(t, err)
	require.NoError(t, app.Close())
	return digest
}

// TestSkipInStoredBatch: the key-value store has committed a part of a batch, and the
// administrators skip a record of this batch. The node keeps the state only if it has no command of
// the record. Either way it gets the state hash of a new replica.
func TestSkipInStoredBatch(t *testing.T) {
	role := &etcdserverpb.InternalRaftRequest{AuthRoleAdd: &etcdserverpb.AuthRoleAddRequest{Name: "r"}}
	put := func(key string) *etcdserverpb.InternalRaftRequest {
		return &etcdserverpb.InternalRaftRequest{Put: &etcdserverpb.PutRequest{Key: []byte(key)}}
	}
	log := apptest.NewLog(consensus.NetworkID{1})
	log.Put(kvRecord(t, 1, put("a")))
	log.Put(kvRecord(t, 2, role, put("/evm/b")), kvRecord(t, 3, put("c")))

	for lsn, applied := range map[consensus.LSN]consensus.LSN{1: 0, 2: 0, 3: 1} {
		states := New(testOptions(t, etcd.Kind(), log.Segments)).States()
		old := states.FirstDir(kv.App)
		require.NoError(t, states.prepareDir(etcd.Kind(), old))
		interruptKV(t, log, filepath.Join(old, "state"))
		skipped := skipping{log, lsn}
		dir := states.dir(skipped.Segments(), kv.App)
		if err := states.adopt(skipped.Segments(), kv.App); lsn < 3 {
			require.ErrorIs(t, err, errRebuild)
			require.DirExists(t, old, "the old state stays")
		} else {
			require.NoError(t, err)
		}

		adopted, err := kv.Open(filepath.Join(dir, "state"), kv.Options{})
		require.NoError(t, err)
		got := adopted.Applied()
		fresh, err := kv.Open(t.TempDir(), kv.Options{})
		require.NoError(t, err)
		require.Equal(t, applyKV(t, skipped, fresh), applyKV(t, skipped, adopted), "skip of lsn %d", lsn)
		require.Equal(t, applied, got, "skip of lsn %d", lsn)
	}
}

// TestStoredBatchOfOtherLog: a recovery has replaced a batch of which the key-value store has
// committed a part. The store stops with an error for which the node rebuilds it.
func TestStoredBatchOfOtherLog(t *testing.T) {
	role := &etcdserverpb.InternalRaftRequest{AuthRoleAdd: &etcdserverpb.AuthRoleAddRequest{Name: "r"}}
	put := &etcdserverpb.InternalRaftRequest{Put: &etcdserverpb.PutRequest{Key: []byte("/evm/b")}}
	log, recovered := apptest.NewLog(consensus.NetworkID{1}), apptest.NewLog(consensus.NetworkID{1})
	log.Put(kvRecord(t, 1, role, put))
	recovered.Put(kvRecord(t, 2, put))
	dir := filepath.Join(t.TempDir(), "kv")
	interruptKV(t, log, dir)

	s, err := kv.Open(dir, kv.Options{})
	require.NoError(t, err)
	p, stop := apptest.Start(t, recovered, kv.App, s, false)
	require.ErrorIs(t, p.WaitApplied(t.Context(), 1), consensus.ErrDiverged)
	stop()
	require.NoError(t, s.Close())
}
