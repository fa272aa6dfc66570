package kept

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
	"ledgerd/test/hosts"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// recorded returns the directory of the release that LEDGERD_RECORD names.
func recorded(t *testing.T) string {
	if os.Getenv("LEDGERD_RECORD") == "" {
		testenv.RunsIn(t, "LEDGERD_SCALE=shard LEDGERD_RECORD=NAME go test ./test/kept")
	}
	return filepath.Join("testdata", os.Getenv("LEDGERD_RECORD"))
}

// TestRecord writes the homes and the snapshot of a release.
func TestRecord(t *testing.T) {
	release := recorded(t)
	require.True(t, testenv.Long(), "the bucket needs LEDGERD_SCALE=shard")
	require.NoFileExists(t, filepath.Join(release, "expected.json"))
	home := filepath.Join(postgres.TempDir(t), "home")
	writeKeys(t, home)
	card := run(t, "card", "--home", home, "--name", "solo", "--host", host)
	run(t, "init", "--home", home, "--member", strings.TrimSpace(card), "--engine", "raft", "--apps", "atomic,counter,kv,postgres,topics,zookeeper")
	config := filepath.Join(t.TempDir(), "config.toml") // without the logins of the hosts
	text, err := os.ReadFile(filepath.Join(home, "config.toml"))
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(config, text, 0o600))

	files, want := newArchive(t), expected{Homes: make(map[string][]stateHash)}
	n, round := start(t, home), 0
	work := func(changes ...string) {
		if len(changes) > 0 {
			n.reconfigure(t, home, changes...)
		}
		round++
		c := connect(t, n)
		c.work(round, postgres.Connect(t, postgres.URL(n.ports["sql"], "postgres")))
		c.close()
	}
	keep := func(engine string) {
		n.Terminate(t)
		want.Homes[engine] = verify(t, home)
		files.add(t, engine+"/config.toml", config)
		for _, name := range []string{"genesis.json", "data", "local"} {
			files.add(t, engine+"/"+name, filepath.Join(home, name))
		}
	}
	work()
	n.reconfigure(t, home, "--apps", "+notary")
	c := connect(t, n)
	c.recordReceipts(filepath.Join(release, "receipts"))
	c.close()
	keep("raft")
	others := []*hosts.Host{hosts.ZooKeeper(t, 1), hosts.Postgres(t, hosts.NoStandby), hosts.Bucket(t)}
	for _, h := range others {
		h.Admit(t, home)
	}
	n = start(t, home)
	for _, h := range others {
		work(h.Flags()...)
	}
	work("--engine", "paxos", "--base-fee", "7", "--gas-limit", "60000000", "--block-period", "1s", "--gas-per-second", "9000000",
		"--sender-gas-per-second", "3000000", "--max-code-size", "32768", "--chain-restrict", "send", "--chain-admins", sender.Address.Hex()+","+delegator.Address.Hex())
	c = connect(t, n)
	c.useLargeCode()
	c.close()
	keep("paxos")
	recoverAlone(t, home)
	n = start(t, home)
	work("--engine", "comet", "--app-param", "kv.quota=64MiB")
	keep("comet")
	shared := process.NewCluster(t, 1, "--chain=false", "--apps", "atomic,children,counter")
	shared.Start()
	t.Setenv("LEDGERD_PARENT_URLS", shared.Nodes[0].HTTP)
	n = start(t, home)
	work("--engine", "local", "--apps", "+children,+parent", "--app-param", fmt.Sprintf("parent.network=%x", []byte(shared.Nodes[0].Status().Network)))
	c = connect(t, n)
	c.useLargeCommands()
	c.useConsumerProtocol()
	c.useNotary()
	c.useParent()
	c.useChildren()
	c.close()
	n.reconfigure(t, home, "--apps", "+access")
	manageClients(t, home, n)

	log := logapi.NewClient(n.URL, jsonrpc.ClientOptions{})
	defer log.Close()
	segments, err := log.CheckedSegments(t.Context())
	require.NoError(t, err)
	engines := make(map[string]bool)
	for _, seg := range segments {
		want.Rules, engines[seg.Spec.Engine] = seg.Spec.Rules, true
	}
	want.Engines = slices.Sorted(maps.Keys(engines))
	keep("local")
	snapshot := filepath.Join(t.TempDir(), snapshotName)
	run(t, "snapshot", "create", "--home", home, "--out", snapshot)
	files.add(t, snapshotName, snapshot)

	text, err = json.MarshalIndent(want, "", "  ")
	require.NoError(t, err)
	require.NoError(t, os.MkdirAll(release, 0o755))
	require.NoError(t, os.WriteFile(filepath.Join(release, "expected.json"), append(text, '\n'), 0o644))
	files.write(t, filepath.Join(release, "data.tar.zst"))
}

// manageClients lets everybody read and write again, and changes some clients.
func manageClients(t *testing.T, home string, n node) {
	for _, command := range []string{
		"add anonymous *:write", "add wallet ledger:write", "add auditor kv:read topics:read:topic/orders --valid 720h",
		"set wallet ledger:read --new-token", "revoke auditor",
	} {
		run(t, slices.Concat([]string{"clients"}, strings.Fields(command), []string{"--home", home, "--rpc", n.URL})...)
	}
}
