package architecture

import (
	"fmt"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
)

// A room is a part of the repository.
type room struct {
	// dir is its directory. A package belongs to the room with the longest matching dir.
	dir string
	// imports lists the rooms that its code may import.
	imports []string
	// tests lists further rooms that its _test.go files may import.
	tests []string
	// testOnly means that only tests and other testOnly rooms may import it.
	testOnly bool
	// foreign lists modules that no other room below consensus may import.
	foreign []string
}

const (
	local = "consensus/local"
	paxos = "consensus/paxos"
	raft  = "consensus/raft"
	comet = "consensus/comet"

	// hosted is one engine, with its drivers below it.
	hosted     = "consensus/hosted"
	hostedtest = "consensus/hosted/hostedtest"

	fixture = "consensus/internal/fixture"

	// virtual lies between the engines and the applications, and neither may depend on it.
	virtual = "consensus/virtual"

	// s3 is the client of the engine bucket. The backup uses it too.
	s3 = "consensus/hosted/s3"

	// contract is package apps with the runtime and the kits in apps/kit. It knows no application.
	contract = "apps/kit"
	apptest  = "apps/kit/apptest"

	// applications has a directory for each application. They may not import each other.
	applications = "apps"

	// listen has the ports. Applications get theirs from the node, so only their tests import it.
	listen     = "rpc/listen"
	listentest = "rpc/listen/listentest"

	accesstest = "apps/kit/access/accesstest"

	// These work without a chain.
	cli     = "cmd/ledgerd/cli"
	jsonrpc = "rpc/jsonrpc"
	logapi  = "rpc/logapi"

	// rpcdev imitates Anvil and Hardhat. The other packages of rpc must work without it.
	rpcdev = "rpc/dev"

	// These services are the only parts of node that know applications.
	ethrpc   = "node/ethrpc"
	sqlport  = "node/sqlport"
	sources  = "node/topicsources"
	notary   = "node/notaryrpc"
	children = "node/childrenrpc"

	// These are the only parts of rpc that know an application beside the ledger.
	notaryapi   = "rpc/notaryapi"
	childrenapi = "rpc/childrenapi"

	// testenv is the one room that all tests may import.
	testenv = "test/testenv"
)

// rooms lists all allowed imports between rooms. All others are forbidden.
var rooms = []room{
	{dir: "cmd/ledgerd", imports: []string{cli, "node", ethrpc, sqlport, sources, notary, children, "rpc", notaryapi, childrenapi, rpcdev, listen, logapi, jsonrpc, "ledger", "consensus", contract, "contracts", "testnet", applications, local, paxos, raft, comet, hosted}, tests: []string{hostedtest, "vm", apptest, "test/process"}},
	{dir: cli, imports: []string{"node", "testnet", logapi, jsonrpc, listen, "consensus", contract}},
	{dir: "testnet", imports: []string{"node", "consensus", contract}},
	{dir: sources, imports: []string{"node", ethrpc, sqlport, "ledger", "consensus", contract, applications}, tests: []string{"contracts", local, accesstest}},
	{dir: sqlport, imports: []string{"node", ethrpc, "rpc", logapi, jsonrpc, listen, "ledger", "consensus", contract, applications}},
	{dir: notary, imports: []string{"node", notaryapi, "ledger", contract, applications}, tests: []string{ethrpc, logapi, jsonrpc, "consensus", local, accesstest}},
	{dir: notaryapi, imports: []string{"rpc", logapi, jsonrpc, "ledger", "consensus", contract, applications}},
	{dir: children, imports: []string{"node", ethrpc, childrenapi, "ledger", "consensus", contract, applications}},
	{dir: childrenapi, imports: []string{logapi, jsonrpc, "ledger", "consensus", contract, applications}},
	{dir: ethrpc, imports: []string{"node", "rpc", rpcdev, jsonrpc, "ledger", "consensus", contract, "contracts"}},
	{dir: "node", imports: []string{logapi, jsonrpc, listen, "consensus", contract, s3, "web"}, tests: []string{ethrpc, notary, "ledger", applications, local, paxos, raft, comet, hosted, hostedtest, listentest, apptest}},
	{dir: logapi, imports: []string{jsonrpc, "consensus", contract}, tests: []string{local, listen, listentest, accesstest}},
	{dir: jsonrpc, imports: []string{listen, "consensus", contract}, tests: []string{listentest, accesstest}},
	{dir: listen, imports: []string{"consensus", contract}, tests: []string{listentest}},
	{dir: listentest, imports: []string{listen, "consensus", contract, accesstest}, testOnly: true},
	{dir: accesstest, imports: []string{"consensus", contract}, testOnly: true},
	{dir: "rpc", imports: []string{logapi, jsonrpc, "ledger", "vm", "consensus", contract, listen}, tests: []string{rpcdev, listentest, accesstest, "contracts", local, apptest}},
	{dir: rpcdev, imports: []string{"rpc", jsonrpc, "ledger", "vm"}},
	{dir: "ledger", imports: []string{"vm", "consensus", contract, "contracts"}, tests: []string{local, apptest}},
	{dir: "vm", imports: []string{"contracts"}},
	{dir: "contracts"},
	{dir: "web"},
	{dir: applications, imports: []string{"consensus", contract}, tests: []string{apptest, listen, listentest, accesstest}},

	{dir: contract, imports: []string{"consensus"}, tests: []string{apptest, accesstest, listen, listentest, applications, local}},
	{dir: apptest, imports: []string{"consensus", contract}, tests: []string{local}, testOnly: true},

	{dir: "consensus", tests: []string{fixture, local, paxos, raft, comet, hosted, hostedtest, "consensus/logtest", "consensus/sim"}},
	{dir: fixture, imports: []string{"consensus"}, testOnly: true},
	{dir: s3, imports: []string{"consensus"}},
	{dir: local, imports: []string{"consensus"}, tests: []string{"consensus/logtest"}},
	{dir: raft, imports: []string{"consensus"}, tests: []string{"consensus/logtest", "consensus/sim", local}, foreign: []string{"go.etcd.io/raft"}},
	{dir: paxos, imports: []string{"consensus"}, tests: []string{"consensus/logtest"}},
	{dir: comet, imports: []string{"consensus"}, tests: []string{"consensus/logtest", "consensus/sim", local}, foreign: []string{"github.com/cometbft"}},
	{dir: hosted, imports: []string{"consensus", s3}, tests: []string{hostedtest, "consensus/logtest", "consensus/sim", local}},
	{dir: hostedtest, imports: []string{"consensus", hosted, "consensus/logtest"}, testOnly: true},
	{dir: "consensus/logtest", imports: []string{"consensus"}, tests: []string{local}, testOnly: true},
	{dir: "consensus/sim", imports: []string{"consensus", local, paxos, raft, comet, hosted, hostedtest}, tests: []string{"consensus/logtest"}, testOnly: true},

	{dir: testenv, testOnly: true},
	{dir: "test/internal/netns", testOnly: true},
	{dir: "test/process", imports: []string{"testnet", "consensus", contract, logapi, jsonrpc, "test/internal/netns"}, testOnly: true},
	{dir: "test", imports: []string{cli, notaryapi, logapi, jsonrpc, "rpc", listen, "ledger", "vm", "consensus", contract, "contracts", "web", "testnet", applications, local, paxos, raft, comet, hosted, hostedtest, "consensus/logtest", apptest, "consensus/sim", "node", sqlport, "cmd/ledgerd", "test/process", "test/internal/netns"}, testOnly: true},
}

// topFolders lists the allowed top-level directories. `make build` writes bin.
var topFolders = []string{"apps", "bin", "cmd", "consensus", "contracts", "deploy", "docs", "ledger", "node", "rpc", "test", "testnet", "vm", "web"}

// Only the engine that lists a consensus library as foreign may import it. No package below
// consensus may import goEthereum.
var (
	consensusLibraries = []string{"go.etcd.io/raft", "go.etcd.io/etcd/raft", "github.com/hashicorp/raft", "github.com/cometbft", "github.com/tendermint"}
	goEthereum         = "github.com/ethereum/go-ethereum"
)

// A Violation is one import, or one directory, that breaks a rule.
type Violation struct {
	File string // relative to the root of the repository
	Line int    // 0 for the whole file or directory
	Rule string
}

func (v Violation) String() string {
	if v.Line == 0 {
		return fmt.Sprintf("%s: %s", v.File, v.Rule)
	}
	return fmt.Sprintf("%s:%d: %s", v.File, v.Line, v.Rule)
}

// Check returns every violation in the Go files of repo, whose module path is module. If a file
// cannot be read or parsed, it returns an error, and the list is incomplete.
func Check(repo fs.FS, module string) ([]Violation, error) {
	var found []Violation
	err := fs.WalkDir(repo, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			if name != "." && ignored(d.Name()) {
				return fs.SkipDir
			}
			if name != "." && !strings.Contains(name, "/") && !slices.Contains(topFolders, name) {
				found = append(found, Violation{File: name, Rule: "not one of the directories that stand at the top: " + strings.Join(topFolders, ", ")})
				return fs.SkipDir
			}
			return nil
		}
		if path.Ext(name) != ".go" {
			return nil
		}
		here, err := checkFile(repo, module, name)
		found = append(found, here...)
		return err
	})
	return found, err
}

// ignored reports whether a directory is ignored: those that the go command ignores, and npm's.
func ignored(base string) bool {
	return base == "testdata" || base == "node_modules" || strings.HasPrefix(base, ".") || strings.HasPrefix(base, "_")
}

func checkFile(repo fs.FS, module, name string) ([]Violation, error) {
	from := roomOf(path.Dir(name))
	if from == nil {
		return []Violation{{File: name, Rule: "a Go file outside of every room"}}, nil
	}
	source, err := fs.ReadFile(repo, name)
	if err != nil {
		return nil, err
	}
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, name, source, parser.ImportsOnly)
	if err != nil {
		return nil, err
	}
	var found []Violation
	for _, spec := range file.Imports {
		imported, err := strconv.Unquote(spec.Path.Value)
		if err != nil {
			return found, fmt.Errorf("%s: import %s: %w", name, spec.Path.Value, err)
		}
		rule := ""
		if dir, ours := strings.CutPrefix(imported, module+"/"); ours {
			rule = insideRule(from, dir, strings.HasSuffix(name, "_test.go"))
			if to := roomOf(dir); from.dir == applications && to == from && application(dir) != application(path.Dir(name)) {
				rule = fmt.Sprintf("imports %s: no application imports another", dir)
			}
			if from.dir == applications && slices.Contains(logInternals, dir) && !strings.HasSuffix(name, "_test.go") {
				rule = fmt.Sprintf("imports %s: applications see only the model of the log", dir)
			}
			if (from.dir == "ledger" || from.dir == "rpc") && within(dir, development) && !within(path.Dir(name), development) && !strings.HasSuffix(name, "_test.go") {
				rule = fmt.Sprintf("imports %s: %s knows the development chain only as an interface", dir, from.dir)
			}
			if dir == virtual && (from.engine() || from.dir == applications) && !strings.HasSuffix(name, "_test.go") {
				rule = fmt.Sprintf("imports %s: engines and applications import it only in tests", dir)
			}
			if path.Dir(name) == "rpc" && slices.Contains(rpcExtensions, dir) && !strings.HasSuffix(name, "_test.go") {
				rule = fmt.Sprintf("imports %s: the program adds it to the server", dir)
			}
		} else {
			rule = foreignRule(from, imported)
		}
		if slices.Contains(chainless, path.Dir(name)) && !strings.HasSuffix(name, "_test.go") && knowsChain(module, imported) {
			rule = fmt.Sprintf("imports %s, but %s also serves nodes without a chain", imported, path.Dir(name))
		}
		if rule != "" {
			found = append(found, Violation{File: name, Line: files.Position(spec.Pos()).Line, Rule: rule})
		}
	}
	return found, nil
}

// development is the part of the room ledger that neither the rest of it nor the room rpc imports.
const development = "ledger/dev"

// logInternals lists the packages in the room consensus that are for engines.
var logInternals = []string{"consensus/engine", "consensus/store"}

// rpcExtensions lists the packages in the room rpc that package rpc must not know.
var rpcExtensions = []string{"rpc/explorer", "rpc/trace"}

// chainless lists the packages in the room rpc that a node without a chain uses.
var chainless = []string{"rpc/jsonrpc", "rpc/logapi"}

func knowsChain(module, imported string) bool {
	return imported == module+"/rpc" || slices.ContainsFunc([]string{goEthereum, module + "/ledger", module + "/vm"}, func(dir string) bool { return within(imported, dir) })
}

// insideRule returns the rule that an import of our own package in dir breaks, or "".
func insideRule(from *room, dir string, test bool) string {
	to := roomOf(dir)
	switch {
	case to == nil:
		return fmt.Sprintf("imports %s, which is outside of every room", dir)
	case to == from, to.dir == testenv && (test || from.testOnly):
		return ""
	case test && slices.Contains(from.tests, to.dir), slices.Contains(from.imports, to.dir):
		return ""
	case to.testOnly:
		return fmt.Sprintf("imports %s, which only tests may import", dir)
	case to.engine():
		return fmt.Sprintf("imports %s: only cmd/ledgerd and tests import an engine", dir)
	}
	granted := "no other room"
	if len(from.imports) > 0 {
		granted = "only " + strings.Join(from.imports, ", ")
	}
	return fmt.Sprintf("imports %s, but %s imports %s", dir, from.dir, granted)
}

// foreignRule returns the rule that an import of a third-party package breaks, or "".
func foreignRule(from *room, imported string) string {
	if !within(from.dir, "consensus") {
		return ""
	}
	if within(imported, goEthereum) {
		return fmt.Sprintf("imports %s: consensus knows nothing of the EVM, it declares hooks that cmd/ledgerd wires", imported)
	}
	for _, library := range consensusLibraries {
		if within(imported, library) && !slices.Contains(from.foreign, library) {
			return fmt.Sprintf("imports %s: a consensus library stays in the engine that is made of it", imported)
		}
	}
	return ""
}

// application returns the directory of the application that the package in dir belongs to.
func application(dir string) string {
	parts := strings.SplitN(dir, "/", 3)
	return path.Join(parts[:min(2, len(parts))]...)
}

func (r *room) engine() bool {
	return r.dir == local || r.dir == paxos || r.dir == raft || r.dir == comet || r.dir == hosted
}

// roomOf returns the room that the package in dir belongs to, nil if there is none.
func roomOf(dir string) *room {
	if dir == applications {
		dir = contract
	}
	var found *room
	for i := range rooms {
		if within(dir, rooms[i].dir) && (found == nil || len(rooms[i].dir) > len(found.dir)) {
			found = &rooms[i]
		}
	}
	return found
}

// within reports whether p is dir or below it. Major versions count: go.etcd.io/raft/v3 is below
// go.etcd.io/raft.
func within(p, dir string) bool {
	return p == dir || strings.HasPrefix(p, dir+"/")
}
