package architecture

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// TestImportDirection holds this repository to the rules of doc.go.
func TestImportDirection(t *testing.T) {
	root, module := repository(t)
	violations, err := Check(os.DirFS(root), module)
	require.NoError(t, err)
	for _, v := range violations {
		t.Error(v)
	}
}

// TestBinaryStandsAlone: the directory of commands holds the one binary (a second command would be a
// second place that wires engines).
func TestBinaryStandsAlone(t *testing.T) {
	root, _ := repository(t)
	entries, err := os.ReadDir(filepath.Join(root, "cmd"))
	require.NoError(t, err)
	for _, e := range entries {
		assert.Equal(t, "ledgerd", e.Name(), "cmd/%s: there is one binary, cmd/ledgerd", e.Name())
	}
}

// TestRulesHaveNoCycle walks the table from every room (rule 7).
func TestRulesHaveNoCycle(t *testing.T) {
	done := map[string]bool{}
	var visit func(dir string, above []string)
	visit = func(dir string, above []string) {
		if slices.Contains(above, dir) {
			t.Fatalf("the rooms import each other: %s", strings.Join(append(above, dir), " -> "))
		}
		if done[dir] {
			return
		}
		r := roomNamed(dir)
		require.True(t, r != nil, "%s is granted by %v and is no room", dir, above)
		for _, next := range r.imports {
			visit(next, append(slices.Clone(above), dir))
		}
		for _, next := range r.tests {
			if roomNamed(next) == nil {
				t.Fatalf("%s is granted to the tests of %s and is no room", next, dir)
			}
		}
		done[dir] = true
	}
	for _, r := range rooms {
		visit(r.dir, nil)
	}
}

func roomNamed(dir string) *room {
	if i := slices.IndexFunc(rooms, func(r room) bool { return r.dir == dir }); i >= 0 {
		return &rooms[i]
	}
	return nil
}

// TestCheckFindsPlantedBreaches tests the checker: each tree holds one file, and the message must
// name it and the rule.
func TestCheckFindsPlantedBreaches(t *testing.T) {
	const geth = "github.com/ethereum/go-ethereum"
	for _, c := range []struct {
		name    string
		file    string
		imports string
		want    string // "" = allowed
	}{
		{"the server uses go-ethereum", "rpc/jsonrpc/server.go", "github.com/ethereum/go-ethereum/common/hexutil", "also serves nodes without a chain"},
		{"log_ uses the ledger", "rpc/logapi/log.go", "m/ledger", "also serves nodes without a chain"},
		{"rpc uses the ledger", "rpc/eth.go", "m/ledger", ""},
		{"rpc uses a package inside the ledger", "rpc/eth.go", "m/ledger/txpool", ""},
		{"rpc knows the development chain", "rpc/eth.go", "m/rpc/dev", "imports rpc/dev, but rpc imports only"},
		{"a package of rpc knows the development chain", "rpc/trace/debug.go", "m/rpc/dev", "imports rpc/dev, but rpc imports only"},
		{"the development chain builds on rpc", "rpc/dev/dev.go", "m/rpc/query", ""},
		{"rpc knows the tracers", "rpc/eth.go", "m/rpc/trace", "the program adds it"},
		{"ledger knows rpc", "ledger/apply.go", "m/rpc", "imports rpc, but ledger imports only vm, consensus, apps/kit, contracts"},
		{"ledger's test knows rpc", "ledger/apply_test.go", "m/rpc", "imports rpc, but ledger imports only vm, consensus, apps/kit, contracts"},
		{"vm knows the ledger", "vm/run.go", "m/ledger", "but vm imports only contracts"},
		{"the ledger knows the development chain", "ledger/apply.go", "m/ledger/dev", "only as an interface"},
		{"the state store knows forks", "ledger/statestore/base.go", "m/ledger/dev/fork", "only as an interface"},
		{"tracing knows impersonation", "rpc/trace/child.go", "m/ledger/dev/devvm", "only as an interface"},
		{"vm knows the development chain", "vm/run.go", "m/ledger/dev/devvm", "but vm imports only contracts"},
		{"the development chain uses its packages", "ledger/dev/chain.go", "m/ledger/dev/cheat", ""},
		{"vm knows the log", "vm/run.go", "m/consensus", "but vm imports only contracts"},
		{"rpc reaches past the ledger", "rpc/eth.go", "m/contracts/bindings/token", "but rpc imports only rpc/logapi, rpc/jsonrpc, ledger, vm, consensus"},
		{"contracts know the vm", "contracts/genesis.go", "m/vm", "but contracts imports no other room"},
		{"consensus knows the ledger", "consensus/log.go", "m/ledger", "but consensus imports no other room"},
		{"a room inside consensus knows the ledger", "consensus/store/store.go", "m/ledger", "but consensus imports no other room"},
		{"ledger names an engine", "ledger/open.go", "m/consensus/local", "only cmd/ledgerd and tests import an engine"},
		{"rpc names an engine", "rpc/open.go", "m/consensus/raft", "only cmd/ledgerd and tests import an engine"},
		{"the log names an engine", "consensus/open.go", "m/consensus/local", "only cmd/ledgerd and tests import an engine"},
		{"an engine inside an engine", "consensus/raft/open.go", "m/consensus/local", "only cmd/ledgerd and tests import an engine"},
		{"an engine's inner package counts as the engine", "ledger/open.go", "m/consensus/comet/wal", "only cmd/ledgerd and tests import an engine"},
		{"a test names an engine", "ledger/open_test.go", "m/consensus/local", ""},
		{"the command names an engine", "cmd/ledgerd/main.go", "m/consensus/comet", ""},
		{"an engine uses the log", "consensus/raft/open.go", "m/consensus", ""},
		{"an engine's test uses the suite", "consensus/raft/open_test.go", "m/consensus/logtest", ""},
		{"an engine ships the suite", "consensus/raft/open.go", "m/consensus/logtest", "which only tests may import"},
		{"an application uses the contract", "apps/kv/kv.go", "m/apps", ""},
		{"an application uses a kit", "apps/kv/kv.go", "m/apps/kit/diskstate", ""},
		{"an application sees the store", "apps/kv/kv.go", "m/consensus/store", "only the model of the log"},
		{"the contract knows an application", "apps/app.go", "m/apps/kv", "but apps/kit imports only consensus"},
		{"the log knows the contract", "consensus/virtual/log.go", "m/apps", "but consensus imports no other room"},
		{"an application's test uses the suite", "apps/kv/kv_test.go", "m/apps/kit/apptest", ""},
		{"an application uses its own package", "apps/kv/http/server.go", "m/apps/kv", ""},
		{"an application knows another one", "apps/kv/kv.go", "m/apps/counter", "no application imports another"},
		{"an application's test knows another one", "apps/kv/kv_test.go", "m/apps/counter", "no application imports another"},
		{"an application knows the ledger", "apps/kv/kv.go", "m/ledger", "but apps imports only consensus"},
		{"an application opens the log", "apps/kv/kv.go", "m/consensus/virtual", "only in tests"},
		{"an engine opens the log", "consensus/raft/raft.go", "m/consensus/virtual", "only in tests"},
		{"an application names an engine", "apps/kv/kv.go", "m/consensus/raft", "only cmd/ledgerd and tests import an engine"},
		{"the log knows an application", "consensus/store/store.go", "m/apps/counter", "but consensus imports no other room"},
		{"the runtime's test uses an application", "apps/kit/apply/dispatcher_test.go", "m/apps/counter", ""},
		{"the command is imported", "rpc/open.go", "m/node/config", "but rpc imports only"},
		{"a test room is imported", "ledger/open.go", "m/test/crash", "which only tests may import"},
		{"consensus knows go-ethereum", "consensus/types.go", geth + "/common", "consensus knows nothing of the EVM"},
		{"an engine knows go-ethereum", "consensus/comet/types.go", geth + "/rlp", "consensus knows nothing of the EVM"},
		{"a test of consensus knows go-ethereum", "consensus/types_test.go", geth, "consensus knows nothing of the EVM"},
		{"the ledger knows go-ethereum", "ledger/types.go", geth + "/common", ""},
		{"a name that only begins alike", "consensus/types.go", geth + "-fork/common", ""},
		{"the log knows CometBFT", "consensus/types.go", "github.com/cometbft/cometbft/types", "a consensus library stays in the engine"},
		{"the wrong engine knows CometBFT", "consensus/raft/types.go", "github.com/cometbft/cometbft/types", "a consensus library stays in the engine"},
		{"CometBFT's engine knows it", "consensus/comet/types.go", "github.com/cometbft/cometbft/types", ""},
		{"raft's engine knows it", "consensus/raft/types.go", "go.etcd.io/raft/v3", ""},
		{"a package at the top", "main.go", "fmt", "outside of every room"},
		{"a second command", "cmd/tool/main.go", "fmt", "outside of every room"},
		{"a directory at the top", "util/strings.go", "fmt", "not one of the directories"},
		{"an import of what is no room", "rpc/open.go", "m/util", "which is outside of every room"},
		{"test data is not code", "ledger/testdata/bad.go", "m/rpc", ""},
		{"fetched packages are not ours", "contracts/node_modules/x/bad.go", "m/rpc", ""},
		{"a file behind a build tag", "ledger/plan9.go", "m/rpc", "but ledger imports only"},
	} {
		t.Run(c.name, func(t *testing.T) {
			source := "//go:build plan9\n\npackage p\n\nimport (\n\t\"errors\"\n\tx \"" + c.imports + "\"\n)\n"
			got, err := Check(fstest.MapFS{c.file: {Data: []byte(source)}}, "m")
			require.NoError(t, err)
			if c.want == "" {
				require.Empty(t, got)
				return
			}
			require.Len(t, got, 1)
			if !strings.HasPrefix(c.file, got[0].File) || !strings.Contains(got[0].String(), c.want) {
				t.Fatalf("reported %q, want it to name %s and to say %q", got[0], c.file, c.want)
			}
		})
	}
}

// TestCheckDoesNotPassWhatItCannotRead: a file that does not parse is an error, not an absence.
func TestCheckDoesNotPassWhatItCannotRead(t *testing.T) {
	if _, err := Check(fstest.MapFS{"rpc/x.go": {Data: []byte("package p; import m/ledger")}}, "m"); err == nil {
		t.Fatal("a file that does not parse was passed")
	}
}

// repository returns the directory of go.mod above this test, and the module path in it.
func repository(t *testing.T) (root, module string) {
	t.Helper()
	dir, err := os.Getwd()
	require.NoError(t, err)
	for {
		text, err := os.ReadFile(filepath.Join(dir, "go.mod"))
		if err == nil {
			for line := range strings.Lines(string(text)) {
				if name, ok := strings.CutPrefix(line, "module "); ok {
					return dir, strings.TrimSpace(name)
				}
			}
			t.Fatalf("%s/go.mod names no module", dir)
		}
		if filepath.Dir(dir) == dir {
			t.Fatal("no go.mod above the test")
		}
		dir = filepath.Dir(dir)
	}
}

// TestNodeStandsAlone: a program without our applications and engines links none of their libraries.
func TestNodeStandsAlone(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", "ledgerd/node", "ledgerd/cmd/ledgerd/cli").Output()
	require.NoError(t, err)
	require.Contains(t, string(out), "ledgerd/apps/kit/apply\n")
	foreign := regexp.MustCompile(`(?m)^((ledgerd/apps/(counter|kv|postgres|sql|topics|zookeeper)|ledgerd/ledger|ledgerd/vm|ledgerd/consensus/(local|raft|comet))\b|.*(go-ethereum|etcd|sqlite|cometbft)).*`)
	require.Empty(t, foreign.FindAllString(string(out), -1))
}
