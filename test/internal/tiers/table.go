package main

import (
	"regexp"
	"slices"
	"strings"
	"time"
)

// A tier is a list of parts, of which one runs at a time.
type tier struct {
	command string
	scale   string        // the value of LEDGERD_SCALE
	limit   time.Duration // for one part, on two idle cores with a warm build cache
	prefix  string        // of the names in the record
	parts   []part
}

var (
	shardTier = tier{command: ".ci/shard", scale: "shard", limit: 20 * time.Minute, parts: shards}
	soakTier  = tier{command: ".ci/soak", scale: "full", limit: 2 * time.Hour, prefix: "soak/", parts: soakParts()}
)

// A part is a shard, or a part of the soak.
type part struct {
	name, about string
	// folders have the Go tests that belong to the shard unless they name another one. A folder
	// includes the folders below it that no shard has.
	folders []string
	// before and after are verbs of the Makefile. The first build the programs that the Go tests
	// need, and the others run further tests.
	before, after []string
}

// hasGoTests reports whether a Go test can belong to the part.
func (p part) hasGoTests() bool { return len(p.folders)+len(p.before) > 0 }

// steps returns the verbs of the Makefile that run the part.
func (p part) steps() []string {
	if !p.hasGoTests() {
		return p.after
	}
	return slices.Concat(p.before, []string{"shard-tests"}, p.after)
}

var words = strings.Fields

var shards = []part{
	{
		name: "log", about: "the shared log, its simulation and the states of the switch; the node",
		folders: words("consensus node test/engines test/architecture test/internal test/process test/testenv"),
	},
	{
		name: "raft", about: "Raft: whole nodes in fake time; networks with kills, partitions, wiped disks and new members",
		folders: words("consensus/raft consensus/leader"),
	},
	{
		name: "paxos", about: "Paxos: its models, its networks, cut links, and log servers",
		folders: words("consensus/paxos node/logserver test/servers"),
	},
	{
		name: "comet", about: "CometBFT: whole nodes in fake time, its networks, and members that lie",
		folders: words("consensus/comet"),
	},
	{
		name: "hosts", about: "the log on ZooKeeper, PostgreSQL and SeaweedFS",
		folders: words("consensus/hosted test/hosts"), before: words("etcd-programs"),
	},
	{
		name: "switch", about: "networks that change their engine under load; observers that join",
		folders: words("testnet test/testnet test/smoke"), before: words("etcd-programs"),
	},
	{
		name: "ledger", about: "long chains, geth as an oracle, kill -9 under load, the feed, one pool, moves from other chains",
		folders: words("contracts ledger rpc vm web test/crash test/move test/oracle test/streams"), before: words("move-programs"),
	},
	{
		name: "clients", about: "the commands; Ethereum's clients against dev, Anvil and Hardhat; every page of the explorer; another module",
		folders: words("cmd"), after: words("clients explorer outside"),
	},
	{
		name: "enterprise", about: "web3j, web3.py's integration modules and Ape, on dev and behind a balancer; filters at every node",
		folders: words("test/enterprise"), before: words("enterprise-programs"),
	},
	{
		name: "etcd", about: "the key-value store, judged by etcdctl and by etcd's robustness test",
		folders: words("apps/kv test/etcd"), before: words("etcd-programs"),
	},
	{
		name: "etcd-users", about: "etcd's common tests, Patroni, and the storage tests of Kubernetes",
		before: words("etcd-programs"), after: words("kubernetes"),
	},
	{
		name: "zookeeper", about: "kazoo's suite, Curator, ClickHouse and random scripts beside ZooKeeper, with every kind of network",
		folders: words("apps/zookeeper test/zookeeper"), before: words("zookeeper-programs"),
	},
	{name: "zookeeper-suites", about: "the tests of ZooKeeper and Curator; the ensemble under each engine", before: words("zookeeper-programs")},
	{
		name: "topics", about: "the clients of Kafka, franz-go's tests, random scripts, kills and switches",
		folders: words("apps/topics node/topicsources test/kafka"), before: words("kafka-programs"),
	},
	{name: "kafka-groups", about: "both group protocols beside Apache Kafka; KIP-848 with Java, librdkafka and franz-go", before: words("apache-kafka kafka-programs")},
	{name: "apache-kafka", about: "the topics beside Apache Kafka, and under its Java client and tools", before: words("apache-kafka kafka-programs")},
	{
		name: "kafka-java", about: "Kafka Streams, Connect and Flink through kills and switches; the largest requests",
		folders: words("test/kafkajava"), before: words("kafka-java-programs"),
	},
	{name: "months", about: "a month of churn in the key-value store, ZooKeeper and the topics, with an accelerated clock", before: words("build")},
	{
		name: "postgres", about: "PostgreSQL under frameworks and faults; the database ledger against PostgreSQL",
		folders: words("apps/postgres apps/sql test/postgres test/sql"), before: words("postgres-programs client-programs"),
	},
	{name: "indexer", about: "events as tables: 30 takeovers and a restore", before: words("build client-programs")},
	{name: "first-service", about: "the guide's shop in Java and in Python, through a revert and a takeover", before: words("build client-programs")},
	{name: "postgres-suites", about: "PostgreSQL's regression and isolation suites", before: words("postgres-programs")},
	{name: "postgres-newest", about: "the tests of the application postgres on the newest PostgreSQL", after: words("postgres-newest")},
	{
		name: "replication", about: "subscribers, publishers, Debezium and standbys through takeovers, on the oldest and the newest PostgreSQL",
		before: words("debezium"), after: words("replication-newest"),
	},
	{
		name: "atomic", about: "the runtime of applications; atomic commits under faults, snapshots, a restore and a recovery",
		folders: words("apps test/atomic"), before: words("client-programs"),
	},
	{
		name: "notary", about: "receipts under other people's verifiers and witness, through all engines, kills, a restore and a rewrite",
		folders: words("apps/notary test/notary"), before: words("notary-programs"),
	},
	{
		name: "children", about: "commits of private networks with their parent, through kills, pauses, switches and restores of both",
		folders: words("apps/children apps/parent test/children"), before: words("client-programs"),
	},
	{
		name: "faults", about: "bad input, greedy clients, rights, damaged files, failing applications, and the size of a home",
		folders: words("test/access test/badinput test/faults test/ports test/repair"), before: words("etcd-programs"),
	},
	{
		name: "hostile", about: "members and observers that attack the others; the siege needs both cores",
		folders: words("test/hostile"),
	},
	{
		name: "disks", about: "whole nodes under power cuts and damaged files, with each engine",
		folders: words("test/disks"),
	},
	{
		name: "operations", about: "the guides: first network, backup, monitoring, and the moves of Kubernetes and Vault",
		folders: words("node/backup test/backup test/monitoring test/movein test/setup"), before: words("etcd-programs client-programs"),
	},
	{
		name: "upgrade", about: "from the real 1.0.0 to this program under load, with each engine; the data, files and cards of earlier releases",
		folders: words("test/kept test/upgrade"),
	},
	{name: "endurance", about: "all applications under random faults, twice on the same homes; memory, goroutines and open files", before: words("build")},
	{
		name: "history", about: "old blocks and messages in SeaweedFS: outages, lost objects, joins and restores; a log without the ledger's payloads",
		folders: words("node/tiering test/history"),
	},
	{
		name: "release", about: "equal checksums, the package under systemd, the images, deploy/, the tour, and a renamed module",
		folders: words("test/module test/release"), before: words("release bin/debian client-programs"),
	},
	{
		name: "mutants", about: "each planted bug makes the test fail that is named for it",
		folders: words("test/mutants"),
	},
	{name: "race-log", about: "the gate's tests of consensus and node under the race detector", after: words("race-log")},
	{name: "race-ledger", about: "the gate's tests of the ledger and its interfaces under the race detector", after: words("race-ledger")},
	{name: "race-apps", about: "the gate's other tests with goroutines under the race detector", after: words("race-apps")},
}

// soakParts returns the shards that have full sizes, and the parts that measure or repeat.
func soakParts() []part {
	sized := slices.DeleteFunc(slices.Clone(shards), func(p part) bool { return !p.hasGoTests() || p.name == "mutants" })
	return append(sized,
		part{name: "repeat", about: "make test 20 times in shuffled order, ten of them beside two busy loops", after: words("repeat")},
		part{name: "repeat-gate", about: "the Go tests of the gate five times in shuffled order", after: words("repeat-gate")},
		part{name: "fuzz", about: "every fuzz target for a minute", after: words("fuzz")},
		part{name: "bench", about: "the Go benchmarks beside the code, for benchstat", after: words("bench")},
		part{name: "bench-ledger", about: "the ledger beside geth and Anvil; the pause of a switch", after: words("bench-ledger bench-latency bench-import bench-switch")},
		part{name: "bench-apps", about: "the other applications beside etcd, NATS, PostgreSQL and ZooKeeper; the engines", after: words("bench-apps")},
		part{name: "bench-indexer", about: "a million events into tables, beside Ponder", after: words("bench-indexer")},
		part{name: "bench-hour", about: "an hour of 300 transfers a second on four members", after: words("bench-hour")},
	)
}

// otherPackages are the packages of nested modules that have tests. `make outside` runs the first. The
// test of the second is a program that test/etcd and test/testnet start.
var otherPackages = words("test/outside test/etcd/programs/robustness")

// benchPackages are the packages in test/ whose benchmarks the soak runs. It runs all outside of test/.
var benchPackages = words("test/access test/move test/oracle test/peers test/testnet")

// nodeTests matches the test files that the verbs clients, explorer and feed run.
var nodeTests = regexp.MustCompile(`^((test/clients|web/explorer/test)/[^/]+\.test\.mjs|(web/explorer/src/.+|web/feed/src/[^/]+)\.test\.ts)$`)

// ownSkips are the files and directories that may skip a test by themselves.
var ownSkips = []string{
	"test/testenv",
	"test/peers",                       // benchmarks that need a peer's binary
	"cmd/ledgerd/reference_test.go",    // `make generated` runs it
	"consensus/comet/evidence_test.go", // only under the race detector, which finds a bug of CometBFT
	"ledger/ethereum_test.go",          // Ethereum's tests are not in the repository
	"test/kept/record_test.go",         // these two write the data of a new release
	"test/kept/backup_test.go",
}
