package faults

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"ledgerd/consensus"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestOtherPortsShowOnlyExposedApplications: JSON-RPC and SQL show neither names nor values of the
// key-value store, unless the operator says so.
func TestOtherPortsShowOnlyExposedApplications(t *testing.T) {
	t.Parallel()
	n, ctx := process.NewCluster(t, 1, "--apps", "kv,zookeeper"), testenv.Context(t)
	for _, expose := range []string{"", "zookeeper", "kv"} {
		node := n.Nodes[0]
		node.Start("LEDGERD_APPS_EXPOSE="+expose, "LEDGERD_SQL_LISTEN=127.0.0.1:0", "LEDGERD_SQL_TRUST_LOCAL=true")
		_, err := dialStore(t, clientv3.Config{Endpoints: []string{node.KV}}).Put(ctx, "secret-name", "secret-value")
		require.NoError(t, err)

		log := logapi.NewClient(node.URL, jsonrpc.ClientOptions{})
		tail, err := log.Tail(ctx, consensus.Consistent)
		require.NoError(t, err)
		entries, err := log.Read(ctx, 1, tail)
		require.NoError(t, err)
		var payloads []byte
		for _, e := range entries {
			if e.Payload != nil {
				payloads = append(payloads, *e.Payload...)
			}
		}
		summaries, err := log.Entries(ctx, 1, tail)
		require.NoError(t, err)
		lines, err := json.Marshal(summaries)
		require.NoError(t, err)
		db, err := pgx.Connect(ctx, node.SQL)
		require.NoError(t, err)
		var rows, raw string
		refused := db.QueryRow(ctx, "SELECT key FROM kv.current").Scan(&rows)
		require.NoError(t, db.QueryRow(ctx, "SELECT coalesce(max(payload), '') FROM log.entries WHERE application = 'kv'").Scan(&raw))
		require.Empty(t, raw)

		for _, shown := range []string{string(payloads), string(lines), rows} {
			if expose == "kv" {
				require.Contains(t, shown, "secret-name")
			} else {
				require.NotContains(t, shown, "secret")
				require.ErrorContains(t, refused, "apps.expose")
			}
		}
		require.NoError(t, db.Close(ctx))
		node.Terminate(t)
	}
}

// TestObserverOnlyReads: clients of an observer log in, read and watch. They write only after
// the administrators allow it.
func TestObserverOnlyReads(t *testing.T) {
	t.Parallel()
	n, sites := startSites(t, testenv.Size("raft", "raft", "comet"), testenv.Size(1, 1, 4))
	member, observer, ctx := sites[0], sites[len(sites)-1], testenv.Context(t)
	must := func(_ any, err error) { t.Helper(); require.NoError(t, err) }
	must(member.etcd.Put(ctx, "a", "mine"))
	must(member.etcd.UserAdd(ctx, "root", "password"))
	must(member.etcd.UserGrantRole(ctx, "root", "root"))
	must(member.etcd.AuthEnable(ctx))
	owner, err := zookeeper.Connect(member.zookeeper, zookeeper.Session{Timeout: 40 * time.Second})
	require.NoError(t, err)
	defer owner.Drop()
	must(owner.Create("/a", []byte("mine"), 0))

	root := dialStore(t, clientv3.Config{Endpoints: []string{observer.KV}, Username: "root", Password: "password"})
	got, err := root.Get(ctx, "a")
	require.NoError(t, err)
	require.Equal(t, "mine", string(got.Kvs[0].Value))
	must(root.AlarmList(ctx))
	_, err = root.Put(ctx, "a", "taken")
	require.ErrorContains(t, err, "is not among kv.writers")
	login, err := root.Authenticate(ctx, "root", "password")
	require.NoError(t, err)
	_, err = dialStore(t, clientv3.Config{Endpoints: []string{member.KV}, Token: login.Token}).Put(ctx, "a", "taken")
	require.ErrorIs(t, err, rpctypes.ErrInvalidAuthToken, "the observer's word does not count at a member")

	reader, err := zookeeper.Connect(observer.zookeeper, zookeeper.Session{Timeout: 40 * time.Second})
	require.NoError(t, err)
	reader.Drop()
	reader, err = zookeeper.Connect(observer.zookeeper, reader.Session)
	require.NoError(t, err)
	defer reader.Drop()
	must(reader.Call(zookeeper.OpGetData, zookeeper.Request{}.Text("/a").Bool(true)))
	_, err = reader.Set("/a", []byte("taken"), -1)
	require.ErrorIs(t, err, zookeeper.Code(-119))
	must(owner.Set("/a", []byte("still mine"), 0))
	synced, err := reader.Do(zookeeper.OpSync, zookeeper.Request{}.Text("/"))
	require.NoError(t, err)
	require.Len(t, synced.Events, 1)
	_, err = zookeeper.Connect(observer.zookeeper, owner.Session)
	require.Error(t, err)
	require.NotErrorIs(t, err, zookeeper.Expired, "the client must try a member")
	require.NoError(t, reader.End())

	writer, name := fmt.Sprint("node", len(sites)-2), fmt.Sprint("node", len(sites)-1)
	n.Reconfigure("--app-param", "kv.writers="+writer+","+name)
	must(root.Get(ctx, "a")) // the observer has the new segment
	must(root.Put(ctx, "a", "shared"))
	log := logapi.NewClient(observer.URL, jsonrpc.ClientOptions{})
	tail, err := log.Tail(ctx, consensus.Consistent)
	require.NoError(t, err)
	entries, err := log.Entries(ctx, max(tail, 101)-100, tail)
	require.NoError(t, err)
	i := slices.IndexFunc(entries, func(e logapi.EntrySummary) bool { return e.Origin == name && e.Author == writer })
	require.GreaterOrEqual(t, i, 0, entries)
	raw, err := log.Read(ctx, consensus.LSN(entries[i].LSN), tail)
	require.NoError(t, err)
	require.Len(t, raw[0].Origin, 32)
	if writer != "node0" {
		_, err = dialStore(t, clientv3.Config{Endpoints: []string{member.KV}, Username: "root", Password: "password"}).Put(ctx, "a", "taken")
		require.ErrorContains(t, err, "no connection available", "a former writer sends its clients elsewhere")
	}
	reader, err = zookeeper.Connect(observer.zookeeper, zookeeper.Session{Timeout: 40 * time.Second})
	require.NoError(t, err)
	defer reader.Drop()
	_, err = reader.Set("/a", []byte("taken"), -1)
	require.Error(t, err, "the right is for one application")
}
