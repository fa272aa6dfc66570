package main

import (
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
	"ledgerd/test/testenv"
)

// TestNetworkWithoutChain: three hosts replace etcd, and need no Ethereum genesis.
func TestNetworkWithoutChain(t *testing.T) {
	testenv.NotShort(t)
	t.Parallel()
	ledgerd := func(args ...string) string {
		stdout, stderr, code := once(t, args...)
		require.Zero(t, code, "%v: %s", args, stderr)
		return strings.TrimSpace(stdout)
	}
	admin, port := filepath.Join(t.TempDir(), "admin.key"), testenv.FreePorts(t, 9)
	homes := []string{t.TempDir(), t.TempDir(), t.TempDir()}
	flags := []string{"init", "--chain=false", "--engine=raft", "--apps=kv", "--admin", ledgerd("keys", "new", admin)}
	for i, home := range homes {
		ledgerd("keys", "new", filepath.Join(home, "node.key"))
		ledgerd("keys", "new", filepath.Join(home, "consensus.key"))
		flags = append(flags, "--member", ledgerd("card", "--home", home, fmt.Sprint("--name=host", i), "--host=127.0.0.1", fmt.Sprint("--port=", port+3*i)))
	}
	nodes, kv := make([]*daemon, len(homes)), testenv.FreePorts(t, 2*len(homes))
	var starting sync.WaitGroup
	for i, home := range homes {
		ledgerd(append(flags, "--home", home)...)
		env := []string{
			fmt.Sprint("LEDGERD_KV_LISTEN=127.0.0.1:", kv+i),
			"LEDGERD_RPC_LISTEN=127.0.0.1:0", "LEDGERD_METRICS_LISTEN=127.0.0.1:0", "LEDGERD_ZOOKEEPER_LISTEN=127.0.0.1:0",
			fmt.Sprint("LEDGERD_SQL_LISTEN=127.0.0.1:", kv+3+i), "LEDGERD_SQL_TRUST_LOCAL=true", "LEDGERD_APPS_EXPOSE=kv",
		}
		starting.Go(func() { nodes[i] = spawn(t, env, "start", "--home", home) })
	}
	starting.Wait()
	require.NotContains(t, nodes, (*daemon)(nil))
	etcd := func(node int, method, request string) string {
		answer, err := http.Post(fmt.Sprintf("http://127.0.0.1:%d/v3/kv/%s", kv+node, method), "application/json", strings.NewReader(request))
		require.NoError(t, err)
		defer answer.Body.Close()
		body, _ := io.ReadAll(answer.Body)
		require.Equal(t, http.StatusOK, answer.StatusCode, string(body))
		return string(body)
	}

	etcd(0, "put", `{"key":"a2V5","value":"dGVh"}`)
	require.Contains(t, nodes[0].Stderr(), "setting=zookeeper.listen reason=\"the network does not have the application zookeeper; `ledgerd log reconfigure --apps +zookeeper` adds it")
	ledgerd("log", "reconfigure", "--rpc", nodes[0].URL, "--key", admin, "--apps=+zookeeper", "--engine=comet")
	require.Regexp(t, `engine +comet`, ledgerd("log", "status", "--rpc", nodes[0].URL))
	require.Contains(t, etcd(1, "range", `{"key":"a2V5"}`), "dGVh")
	db, err := pgx.Connect(t.Context(), fmt.Sprintf("postgres://anna@127.0.0.1:%d/ledger?ledger.read=linearizable", kv+5))
	require.NoError(t, err)
	defer db.Close(t.Context())
	var rows int
	require.NoError(t, db.QueryRow(t.Context(), "SELECT count(*) FROM kv.current, log.segments").Scan(&rows))
	require.Equal(t, 2, rows)
	for query, code := range map[string]string{"SELECT * FROM chain.blocks": "42P01", "LISTEN blocks": "0A000"} {
		_, err = db.Exec(t.Context(), query)
		require.ErrorContains(t, err, "SQLSTATE "+code, query)
	}
	client := logapi.NewClient(nodes[1].URL, jsonrpc.ClientOptions{})
	defer client.Close()
	_, err = client.Snapshot(t.Context())
	require.NoError(t, err)

	require.Zero(t, nodes[1].signal(syscall.SIGTERM))
	require.Equal(t, 2, strings.Count(ledgerd("verify", "--home", homes[1]), "\nequal"))
	snapshot, restored := filepath.Join(t.TempDir(), "snapshot"), t.TempDir()
	ledgerd("snapshot", "create", "--home", homes[1], "--out", snapshot)
	ledgerd("init", "--home", restored, "--observer", "--genesis", filepath.Join(homes[1], "genesis.json"))
	require.Regexp(t, `epoch +2`, ledgerd("snapshot", "restore", "--home", restored, snapshot))
}
