package config

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"ledgerd/consensus"
	"ledgerd/rpc/listen"
)

// Config holds every setting of a node, in the sections of config.toml.
type Config struct {
	Node      Node
	RPC       RPC
	Feed      Feed
	Peer      Peer
	Metrics   Metrics
	Apps      Apps
	KV        KV
	SQL       SQL
	ZooKeeper ZooKeeper
	Log       Log
	Pool      Pool
	Batcher   Batcher
	Ledger    Ledger
	Snapshot  Snapshot
	Registry  Registry
}

// Node is the section of the process itself.
type Node struct {
	Name        string
	Memory      ByteSize
	GCPercent   int // see runtime/debug.SetGCPercent; overridden by the environment variable GOGC
	StopTimeout time.Duration
	Join        string
}

const (
	// unmanaged is the memory that Go's collector does not see, apart from the ledger's caches: the
	// program's code, the stores of the log and of the applications, and the slack of C's allocator.
	unmanaged ByteSize = 256 << 20
	minHeap   ByteSize = 128 << 20
)

// HeapBudget returns the part of node.memory that is left for Go's heap.
func (c *Config) HeapBudget() ByteSize {
	caches := c.Ledger.Cache + c.Ledger.Cache/4 // pebble's blocks, and trie nodes
	return c.Node.Memory - caches - unmanaged
}

// RPC is the section of the JSON-RPC, websocket and feed listener.
type RPC struct {
	listen.Options
	listen.HTTPOptions
	Namespaces []string
	JWTSecret  string // file, relative to the home; "" = no authentication
	Session    time.Duration
	Explorer   bool

	AllowUnprotected bool
	JSTracers        bool

	MaxBody                ByteSize
	MaxResponse            ByteSize
	MaxBatchCalls          int
	MaxBatchResponse       ByteSize
	MaxSubscriptions       int // per connection
	MaxClientSubscriptions int // per client
	MaxFilters             int
	MaxClientFilters       int

	MaxHeavy       int // 0 = two for each processor
	MaxHeavyQueue  int
	MaxClientHeavy int

	CallGas      uint64
	CallTimeout  time.Duration
	LogTimeout   time.Duration
	LogRange     uint64 // blocks; 0 = unlimited
	LogResults   int
	TraceTimeout time.Duration
	TraceMemory  ByteSize
	TraceResults int
}

// Feed is the section of the resumable feed, which is on the port of JSON-RPC.
type Feed struct {
	MaxClients  int
	MaxFilters  int // per subscription
	MaxCriteria int // addresses and topics in all of them
	MaxRequest  ByteSize
	Heartbeat   time.Duration
}

// Peer is the section of the listener for the other nodes of the network.
type Peer struct {
	Listen string // "" = this node's address in the log's list of members
	// EngineListen are the addresses of engines with listeners of their own, ENGINE=HOST:PORT; none
	// for an engine = as in the log's list of members.
	EngineListen []string
	Observers    []string // node keys
	Bootstrap    []string // KEY@HOST:PORT
	Checkpoint   string   // EPOCH:DIGEST; "" = none
}

// EngineAddresses returns the addresses of EngineListen by engine. p must be valid.
func (p Peer) EngineAddresses() map[string][]string {
	all := make(map[string][]string)
	for _, text := range p.EngineListen {
		engine, address, _ := strings.Cut(text, "=")
		all[engine] = append(all[engine], address)
	}
	return all
}

// ObserverKeys are the keys of Observers. c must be valid.
func (p Peer) ObserverKeys() []ed25519.PublicKey {
	keys := make([]ed25519.PublicKey, len(p.Observers))
	for i, text := range p.Observers {
		keys[i], _ = ParseKey(text)
	}
	return keys
}

// BootstrapPeers are the peers of Bootstrap. c must be valid.
func (p Peer) BootstrapPeers() []PeerAddress {
	peers := make([]PeerAddress, len(p.Bootstrap))
	for i, text := range p.Bootstrap {
		peers[i], _ = ParsePeerAddress(text)
	}
	return peers
}

// Metrics is the section of the operator's listener: /metrics, /healthz and /readyz.
type Metrics struct {
	listen.Options
	listen.HTTPOptions
}

// Apps is the section of the listener for clients of the applications beside the ledger.
type Apps struct {
	listen.Options
	listen.HTTPOptions
	Serve  []string // names of applications; none = all
	Retain uint64   // entries with payloads; 0 = all
}

// KV is the section of the key-value store.
type KV struct {
	listen.Options
	listen.HTTPOptions
	Quota            ByteSize
	CommitInterval   time.Duration
	ProgressInterval time.Duration

	MaxClientStreams int
	MaxClientWatches int
	MaxClientBytes   ByteSize
}

// SQL is the section of the listener for clients of PostgreSQL.
type SQL struct {
	listen.Options
	Roles      string // file, relative to the home; "" = none
	TrustLocal bool
	Timeout    time.Duration
	MaxMemory  ByteSize
	MaxRows    int
}

// ZooKeeper is the section of the listener for clients of ZooKeeper.
type ZooKeeper struct {
	listen.Options
	SuperDigest string // user:BASE64(SHA1(user:password)); "" = no such user
	MinTimeout  time.Duration
	MaxTimeout  time.Duration
	MaxRequest  ByteSize
	MaxSessions int
	MaxWatches  int // of one connection
	MaxRate     int // requests of one connection in a second; 0 = no limit
}

// Log is the section of the process's messages and of the storage of the shared log.
type Log struct {
	Format   string
	Level    string
	Retain   uint64 // entries; 0 = all
	Hold     uint64 // entries for a stopped application; 0 = all that it needs
	MaxWrite time.Duration
	Reserve  ByteSize // minimum of free disk space for the node to accept transactions; 0 = no limit
}

// Pool is the section of the transaction pool.
type Pool struct {
	MaxTransactions   int
	MaxBytes          ByteSize
	MaxPerSender      int
	MaxBytesPerSender ByteSize
	QueueTTL          time.Duration
	PriceBump         int    // percent
	MinTip            uint64 // wei
}

// Batcher is the section of the batcher, which makes log records from pooled transactions.
type Batcher struct {
	MaxTransactions int
	MaxBytes        ByteSize
	MaxInFlight     int
}

// Ledger is the section of the chain's storage.
type Ledger struct {
	Cache         ByteSize
	StateHistory  uint64 // blocks; 0 = all
	ArchiveProofs bool
	Catalog       bool
}

// Snapshot is the section of the snapshots.
type Snapshot struct {
	Every uint64 // entries; 0 = never
	Keep  int
}

// Registry is the section of the registry of contracts.
type Registry struct {
	Size ByteSize
	Solc []string // programs; none = this node compiles nothing
}

// Default returns the settings for an empty config.toml. With these limits on requests, a node with
// two cores passes its bad-input tests. Some are stricter than go-ethereum's, whose defaults let
// one request occupy the node.
func Default() *Config {
	web := listen.DefaultHTTPOptions()
	return &Config{
		Node: Node{Name: "ledgerd", Memory: 1 << 30, GCPercent: 300, StopTimeout: 30 * time.Second, Join: joinFull},
		RPC: RPC{
			Options:                listen.Options{Listen: "127.0.0.1:8545", MaxConnections: 2000, MaxClientConnections: 1000},
			Namespaces:             []string{"eth", "net", "web3", "log", "ledger", "txpool", "debug", "trace", "ots", "erigon"},
			HTTPOptions:            web,
			Session:                12 * time.Hour,
			Explorer:               true,
			MaxBody:                5 << 20,
			MaxResponse:            80 << 20,
			MaxBatchCalls:          1000,
			MaxBatchResponse:       25 << 20,
			MaxSubscriptions:       100,
			MaxClientSubscriptions: 1000,
			MaxFilters:             4096,
			MaxClientFilters:       1024,
			MaxHeavyQueue:          4096,
			MaxClientHeavy:         1024,
			CallGas:                50_000_000,
			CallTimeout:            5 * time.Second,
			LogTimeout:             5 * time.Second,
			LogResults:             20_000,
			TraceTimeout:           time.Minute,
			TraceMemory:            64 << 20,
			TraceResults:           10_000,
		},
		Feed:    Feed{MaxClients: 1000, MaxFilters: 32, MaxCriteria: 2000, MaxRequest: 256 << 10, Heartbeat: 15 * time.Second},
		Metrics: Metrics{listen.Options{Listen: "127.0.0.1:9545", MaxConnections: 64}, web},
		Apps:    Apps{Options: listen.DefaultOptions(), HTTPOptions: web},
		KV:      KV{Options: listen.Options{MaxConnections: 10_000, MaxClientConnections: 2_500}, HTTPOptions: web, Quota: 2 << 30, CommitInterval: 500 * time.Millisecond, ProgressInterval: 10 * time.Minute, MaxClientStreams: 50_000, MaxClientWatches: 50_000, MaxClientBytes: 256 << 20},
		SQL:     SQL{Options: listen.Options{MaxConnections: 100}, Timeout: time.Minute, MaxMemory: 256 << 20, MaxRows: 10_000_000},
		ZooKeeper: ZooKeeper{
			Options:    listen.Options{MaxConnections: 10_000, MaxClientConnections: 60},
			MinTimeout: 4 * time.Second, MaxTimeout: 40 * time.Second,
			MaxRequest: 1<<20 - 1, MaxSessions: 100_000, MaxWatches: 100_000,
		},
		Log: Log{Format: "text", Level: "info", Hold: 1_000_000, MaxWrite: 20 * time.Second, Reserve: 1 << 30},
		Pool: Pool{
			MaxTransactions:   65_536,
			MaxBytes:          128 << 20,
			MaxPerSender:      16_384,
			MaxBytesPerSender: 32 << 20,
			QueueTTL:          3 * time.Hour,
			PriceBump:         10,
		},
		Batcher:  Batcher{MaxTransactions: 1000, MaxBytes: 512 << 10, MaxInFlight: 4},
		Ledger:   Ledger{Cache: 256 << 20, Catalog: true},
		Snapshot: Snapshot{Keep: 2},
		Registry: Registry{Size: 1 << 30},
	}
}

// Namespaces are the groups of JSON-RPC methods that rpc.namespaces may name.
var Namespaces = []string{"admin", "debug", "erigon", "eth", "ledger", "log", "net", "ots", "trace", "txpool", "web3"}

// logLevels and logFormats are the values of log.level and log.format.
var (
	logLevels  = []string{"debug", "info", "warn", "error"}
	logFormats = []string{"text", "json"}
)

// The values of node.join: how a node without data starts.
const (
	joinFull     = "full"     // from the first entry of the log
	JoinSnapshot = "snapshot" // from a snapshot of another node, without earlier history
)

// key is one row of the table: a setting, its field and its explanation.
type key struct {
	name string // "section.key"
	ptr  any    // *string, *bool, *int, *uint64, *[]string, *time.Duration or *ByteSize
	doc  string
}

// section returns "rpc" of "rpc.listen".
func (k key) section() string { s, _, _ := strings.Cut(k.name, "."); return s }

// leaf returns "listen" of "rpc.listen".
func (k key) leaf() string { _, l, _ := strings.Cut(k.name, "."); return l }

// env returns the name of the variable that overrides the key: LEDGERD_RPC_LISTEN of "rpc.listen".
func (k key) env() string {
	return "LEDGERD_" + strings.ToUpper(strings.ReplaceAll(k.name, ".", "_"))
}

// sections gives the order of config.toml and the comment at the head of each section.
var sections = []struct{ name, doc string }{
	{"node", "The process itself."},
	{"rpc", "JSON-RPC over HTTP and websocket, and the feed, on one port."},
	{"feed", "The resumable feed (docs/feed.md), on the port of the JSON-RPC."},
	{"peer", "The listener for the other nodes of the network, with mutual TLS and node.key. A node that orders alone has none."},
	{"metrics", "The operator's listener: /metrics (Prometheus), /healthz and /readyz."},
	{"apps", "The listener for clients of the applications beside the ledger. Administrators add applications with `ledgerd log reconfigure --apps`."},
	{"kv", "The key-value store, for clients of etcd (docs/kv.md). Administrators add it to a network with `ledgerd log reconfigure --apps +kv`."},
	{"sql", "SQL for clients of PostgreSQL (docs/sql.md): the chain as tables."},
	{"zookeeper", "A tree for clients of ZooKeeper (docs/zookeeper.md). Administrators add it to a network with `ledgerd log reconfigure --apps +zookeeper`."},
	{"log", "The process's messages on stderr, and the storage of the shared log."},
	{"pool", "Transactions that wait to be ordered. Each node has its own pool."},
	{"batcher", "How the node combines waiting transactions into records of the shared log."},
	{"ledger", "Storage of blocks and state. The node can rebuild all of it from the log."},
	{"registry", "Names, ABIs and sources of contracts, which `ledgerd registry add` and the explorer take from build folders. Each node has its own."},
	{"snapshot", "Snapshots of the ledger and the log's position, for new nodes and backups, in the home's folder snapshots."},
}

// keys returns the table. Each row has the address of its field in c.
func (c *Config) keys() []key {
	return append(c.portKeys(), []key{
		{"node.name", &c.Node.Name, "Name of this node in its messages and metrics."},
		{"node.memory", &c.Node.Memory, "Memory budget of the process, including ledger.cache. Near it, the node collects garbage more often. If its live data needs more, it exceeds the budget and warns. The environment variable GOMEMLIMIT overrides it."},
		{"node.gc_percent", &c.Node.GCPercent, "Growth of the heap between two garbage collections, in percent. Higher values use less CPU time and more memory. The environment variable GOGC overrides it."},
		{"node.stop_timeout", &c.Node.StopTimeout, "Time for a clean stop. After it, the process ends anyway; the log loses nothing acknowledged, and the next start replays the end of the log."},
		{"node.join", &c.Node.Join, "How a node without data starts: \"full\" applies the whole log, \"snapshot\" fetches another node's snapshot and has no earlier history."},

		{"rpc.namespaces", &c.RPC.Namespaces, "Groups of methods to serve: " + strings.Join(Namespaces, ", ") + "."},
		{"rpc.jwt_secret", &c.RPC.JWTSecret, "File in the home with a secret, made by `ledgerd keys jwt`. Requests then need a token signed with it (JWT, HS256). \"\" for no authentication. Tokens do not encrypt: outside of a private network, set rpc.cert."},
		{"rpc.session", &c.RPC.Session, "Time after which a browser needs another token (`ledgerd keys token`). Without rpc.jwt_secret it needs none."},
		{"rpc.explorer", &c.RPC.Explorer, "Serve the explorer (docs/explorer.md) to browsers."},
		{"rpc.allow_unprotected", &c.RPC.AllowUnprotected, "Accept legacy transactions without a chain id (before EIP-155). Deployments by accounts without a key need them, such as ERC-1820 and CreateX. Anybody can send them to other chains again."},
		{"rpc.js_tracers", &c.RPC.JSTracers, "Let clients of the namespace debug run tracers in JavaScript. Some bundlers and explorers need them. A tracer can use up the node's memory, so the clients must be trusted."},
		{"rpc.max_body", &c.RPC.MaxBody, "Largest request, HTTP or websocket."},
		{"rpc.max_response", &c.RPC.MaxResponse, "Largest answer to one call."},
		{"rpc.max_batch_calls", &c.RPC.MaxBatchCalls, "Calls in one batch request."},
		{"rpc.max_batch_response", &c.RPC.MaxBatchResponse, "Largest answer to a batch request."},
		{"rpc.max_subscriptions", &c.RPC.MaxSubscriptions, "Subscriptions on one connection."},
		{"rpc.max_client_subscriptions", &c.RPC.MaxClientSubscriptions, "Subscriptions of one client (IP address), except from this machine."},
		{"rpc.max_filters", &c.RPC.MaxFilters, "Filters of all clients (eth_newFilter and similar methods)."},
		{"rpc.max_client_filters", &c.RPC.MaxClientFilters, "Filters of one client (IP address)."},
		{"rpc.max_heavy", &c.RPC.MaxHeavy, "Heavy requests that run at the same time: executions, simulations, proofs, traces and searches. 0 for two per processor."},
		{"rpc.max_heavy_queue", &c.RPC.MaxHeavyQueue, "Heavy requests that may wait."},
		{"rpc.max_client_heavy", &c.RPC.MaxClientHeavy, "Heavy requests of one client (IP address) that may wait."},
		{"rpc.call_gas", &c.RPC.CallGas, "Gas of one eth_call, eth_estimateGas or eth_simulateV1."},
		{"rpc.call_timeout", &c.RPC.CallTimeout, "Time of one eth_call, eth_estimateGas, eth_createAccessList or eth_simulateV1."},
		{"rpc.log_timeout", &c.RPC.LogTimeout, "Time of one eth_getLogs. The error for a longer one has a smaller range to try."},
		{"rpc.log_range", &c.RPC.LogRange, "Blocks in the range of one eth_getLogs; 0 for no limit (rpc.log_timeout and rpc.log_results still apply)."},
		{"rpc.log_results", &c.RPC.LogResults, "Logs that one eth_getLogs may return."},
		{"rpc.trace_timeout", &c.RPC.TraceTimeout, "Execution time of one request of debug_, trace_ or ots_, and time of one ledger_verify."},
		{"rpc.trace_memory", &c.RPC.TraceMemory, "Memory for the traces in one answer; less than rpc.max_response."},
		{"rpc.trace_results", &c.RPC.TraceResults, "Traces that one trace_filter may return."},

		{"feed.max_clients", &c.Feed.MaxClients, "Maximum number of clients of the feed (websockets and streams)."},
		{"feed.max_filters", &c.Feed.MaxFilters, "Filters of one subscription."},
		{"feed.max_criteria", &c.Feed.MaxCriteria, "Addresses and topics in all filters of a subscription together."},
		{"feed.max_request", &c.Feed.MaxRequest, "Largest request."},
		{"feed.heartbeat", &c.Feed.Heartbeat, "Interval at which a client without new events gets a cursor."},

		{"peer.listen", &c.Peer.Listen, "Address of the listener; \"\" for this node's address in the log's list of members. A node that is not a member must set it."},
		{"peer.engine_listen", &c.Peer.EngineListen, "Addresses of engines with listeners of their own, as \"ENGINE=HOST:PORT\"; comet has two, for even and odd epochs. [] for this node's addresses in the log's list of members."},
		{"peer.observers", &c.Peer.Observers, "Node keys, in hexadecimal, of observers that may read the log from this node and forward transactions. Members always may."},
		{"peer.bootstrap", &c.Peer.Bootstrap, "Nodes to ask, as \"KEY@HOST:PORT\", when all nodes in this node's log are gone. They may also read the log from this node."},
		{"peer.checkpoint", &c.Peer.Checkpoint, "A checkpoint from `ledgerd log status` of a node that you trust. This node accepts only a log that contains it. \"\" for none: then a new node starts only if all nodes of peer.bootstrap have the same log."},

		{"apps.serve", &c.Apps.Serve, "Applications whose clients this node serves; [] for all."},
		{"apps.retain", &c.Apps.Retain, "Number of newest entries of the shared log whose payloads this node keeps for the applications beside the ledger; 0 for all. Older entries stay in the log without their payloads, after all kept snapshots include them."},

		{"kv.quota", &c.KV.Quota, "Size of the database from which on the store accepts only reads and deletions."},
		{"kv.commit_interval", &c.KV.CommitInterval, "Time between two commits of the database. The shared log keeps what is not committed."},
		{"kv.progress_interval", &c.KV.ProgressInterval, "Time without events after which a watch that asks for it gets the current revision. Kubernetes wants 5s."},
		{"kv.max_client_streams", &c.KV.MaxClientStreams, "Streams and other calls in progress of one client, except from this machine."},
		{"kv.max_client_watches", &c.KV.MaxClientWatches, "Watches of one client, except from this machine."},
		{"kv.max_client_bytes", &c.KV.MaxClientBytes, "Size of the requests in progress and of the watched keys of one client, except from this machine."},

		{"sql.roles", &c.SQL.Roles, "File in the home with the names that clients log in with, and their passwords; `ledgerd keys sql` adds one."},
		{"sql.trust_local", &c.SQL.TrustLocal, "Without sql.roles, let everybody on this machine connect, without a password."},
		{"sql.timeout", &c.SQL.Timeout, "Time of one statement. A client can lower it with statement_timeout."},
		{"sql.max_memory", &c.SQL.MaxMemory, "Memory of one client's statements, with everything that they sort or keep for a while."},
		{"sql.max_rows", &c.SQL.MaxRows, "Rows of one result."},

		{"zookeeper.super_digest", &c.ZooKeeper.SuperDigest, "User who may do everything, as USER:BASE64(SHA1(USER:PASSWORD)); \"\" for none."},
		{"zookeeper.min_timeout", &c.ZooKeeper.MinTimeout, "Shortest timeout of a session."},
		{"zookeeper.max_timeout", &c.ZooKeeper.MaxTimeout, "Longest timeout of a session."},
		{"zookeeper.max_request", &c.ZooKeeper.MaxRequest, "Largest request, and so the largest node (jute.maxbuffer)."},
		{"zookeeper.max_sessions", &c.ZooKeeper.MaxSessions, "Sessions of all nodes from which on this node opens none."},
		{"zookeeper.max_watches", &c.ZooKeeper.MaxWatches, "Watches of one connection."},
		{"zookeeper.max_rate", &c.ZooKeeper.MaxRate, "Requests of one connection in a second; further ones wait. 0 for no limit."},

		{"log.format", &c.Log.Format, strings.Join(logFormats, " or ") + "."},
		{"log.level", &c.Log.Level, strings.Join(logLevels, ", ") + "."},
		{"log.retain", &c.Log.Retain, "Number of newest entries of the shared log that this node keeps; 0 for all. It drops an older entry only after all kept snapshots include it, so set snapshot.every too."},
		{"log.hold", &c.Log.Hold, "Number of entries that log.retain does not drop while a stopped application needs them; 0 for no limit. Beyond that, the application can only continue from a snapshot of another node."},
		{"log.max_write", &c.Log.MaxWrite, "Time for a write to the shared log, with its fsync. If a write takes longer, the disk hangs, and the process ends with exit code 74."},
		{"log.reserve", &c.Log.Reserve, "Minimum of free disk space. Below it, the node accepts no transactions, so that the log does not fill the disk; \"0B\" for no limit."},

		{"pool.max_transactions", &c.Pool.MaxTransactions, "Transactions in the pool."},
		{"pool.max_bytes", &c.Pool.MaxBytes, "Bytes of all transactions in the pool."},
		{"pool.max_per_sender", &c.Pool.MaxPerSender, "Transactions of one sender in the pool."},
		{"pool.max_bytes_per_sender", &c.Pool.MaxBytesPerSender, "Bytes of the transactions of one sender in the pool."},
		{"pool.queue_ttl", &c.Pool.QueueTTL, "Time after which the pool drops a transaction that waits for a missing nonce."},
		{"pool.price_bump", &c.Pool.PriceBump, "Percent by which a replacement must raise the fees of the transaction with the same nonce."},
		{"pool.min_tip", &c.Pool.MinTip, "Minimum tip in wei."},

		{"batcher.max_transactions", &c.Batcher.MaxTransactions, "Transactions in one record."},
		{"batcher.max_bytes", &c.Batcher.MaxBytes, "Bytes in one record."},
		{"batcher.max_in_flight", &c.Batcher.MaxInFlight, "Full records that the node appends at the same time. A smaller one counts as a fraction, at least 1/8."},

		{"ledger.cache", &c.Ledger.Cache, "Memory for the caches of blocks and state."},
		{"ledger.state_history", &c.Ledger.StateHistory, "Number of newest blocks whose state can be queried, at least 128; 0 for all (an archive)."},
		{"ledger.archive_proofs", &c.Ledger.ArchiveProofs, "Keeps the tries of these states, for eth_getProof on old blocks (about 3 KB per transaction)."},
		{"ledger.catalog", &c.Ledger.Catalog, "Keeps lists of contracts, tokens and their holders, and sums for time series, for the explorer. Switched on later, the node adds the older blocks in the background."},

		{"registry.size", &c.Registry.Size, "Size of all its files."},
		{"registry.solc", &c.Registry.Solc, "Solidity compilers with which clients may verify contracts (`forge verify-contract`), such as \"/usr/bin/solc\". They compile what clients send, with limits on time and memory. [] for none."},

		{"snapshot.every", &c.Snapshot.Every, "Number of log entries between two snapshots; 0 for no snapshots."},
		{"snapshot.keep", &c.Snapshot.Keep, "Number of newest snapshots to keep."},
	}...)
}

// An Error is one problem with one key.
type Error struct {
	Key    string // "section.key", or an environment variable, or "" for the file as a whole
	Line   int    // in config.toml; 0 = unknown
	Reason string
}

// Error puts the key first, because the reader searches for it.
func (e *Error) Error() string {
	at := ""
	if e.Line > 0 {
		at = fmt.Sprintf(" (line %d)", e.Line)
	}
	if e.Key == "" {
		return strings.TrimPrefix(at+" ", " ") + e.Reason
	}
	return e.Key + at + ": " + e.Reason
}

// Validate returns an *Error for each invalid setting, joined. It does not check whether files
// exist or ports are free.
func (c *Config) Validate() error {
	var errs []error
	bad := func(key, format string, args ...any) {
		errs = append(errs, &Error{Key: key, Reason: fmt.Sprintf(format, args...)})
	}
	within := func(key string, v, lo, hi int64, unit string) {
		if v < lo || v > hi {
			bad(key, "must be between %s and %s, is %s", quantity(lo, unit), quantity(hi, unit), quantity(v, unit))
		}
	}
	lasting := func(key string, d, lo, hi time.Duration) {
		if d < lo || d > hi {
			bad(key, "must be between %v and %v, is %v", lo, hi, d)
		}
	}

	if !nodeName.MatchString(c.Node.Name) {
		bad("node.name", "must be 1 to 64 letters, digits, dots, dashes or underscores, is %q", c.Node.Name)
	}
	if heap := c.HeapBudget(); heap < minHeap {
		bad("node.memory", "must be at least %v with a ledger.cache of %v, is %v", c.Node.Memory+minHeap-heap, c.Ledger.Cache, c.Node.Memory)
	}
	within("node.gc_percent", int64(c.Node.GCPercent), 10, 10_000, "")
	lasting("node.stop_timeout", c.Node.StopTimeout, time.Second, time.Hour)

	if c.Node.Join != joinFull && c.Node.Join != JoinSnapshot {
		bad("node.join", "must be %s or %s, is %q", joinFull, JoinSnapshot, c.Node.Join)
	}

	c.validateRPC(bad)
	lasting("rpc.session", c.RPC.Session, time.Minute, 90*24*time.Hour)
	within("rpc.max_body", int64(c.RPC.MaxBody), 1<<10, 128<<20, "bytes")
	within("rpc.max_response", int64(c.RPC.MaxResponse), 64<<10, 4<<30, "bytes")
	within("rpc.max_batch_calls", int64(c.RPC.MaxBatchCalls), 1, 10_000, "")
	within("rpc.max_batch_response", int64(c.RPC.MaxBatchResponse), 1<<10, 1<<30, "bytes")
	within("rpc.max_subscriptions", int64(c.RPC.MaxSubscriptions), 1, 10_000, "")
	within("rpc.max_client_subscriptions", int64(c.RPC.MaxClientSubscriptions), 1, 1e6, "")
	within("rpc.max_filters", int64(c.RPC.MaxFilters), 1, 1e6, "")
	within("rpc.max_client_filters", int64(c.RPC.MaxClientFilters), 1, 1e6, "")
	within("rpc.max_heavy", int64(c.RPC.MaxHeavy), 0, 10_000, "")
	within("rpc.max_heavy_queue", int64(c.RPC.MaxHeavyQueue), 1, 1e6, "")
	within("rpc.max_client_heavy", int64(c.RPC.MaxClientHeavy), 1, 1e6, "")
	within("rpc.call_gas", clamp(c.RPC.CallGas), 21_000, 1e12, "")
	lasting("rpc.call_timeout", c.RPC.CallTimeout, 10*time.Millisecond, 10*time.Minute)
	lasting("rpc.log_timeout", c.RPC.LogTimeout, 10*time.Millisecond, 10*time.Minute)
	within("rpc.log_range", clamp(c.RPC.LogRange), 0, 1e12, "")
	within("rpc.log_results", int64(c.RPC.LogResults), 1, 1e7, "")
	lasting("rpc.trace_timeout", c.RPC.TraceTimeout, 10*time.Millisecond, time.Hour)
	within("rpc.trace_memory", int64(c.RPC.TraceMemory), 1<<10, 2<<30, "bytes")
	if c.RPC.TraceMemory >= c.RPC.MaxResponse {
		bad("rpc.trace_memory", "%v of traces do not fit into rpc.max_response, %v", c.RPC.TraceMemory, c.RPC.MaxResponse)
	}
	within("rpc.trace_results", int64(c.RPC.TraceResults), 1, 1e7, "")

	within("feed.max_clients", int64(c.Feed.MaxClients), 1, 100_000, "")
	within("feed.max_filters", int64(c.Feed.MaxFilters), 1, 1000, "")
	within("feed.max_criteria", int64(c.Feed.MaxCriteria), 1, 1e6, "")
	within("feed.max_request", int64(c.Feed.MaxRequest), 1<<10, 16<<20, "bytes")
	lasting("feed.heartbeat", c.Feed.Heartbeat, 100*time.Millisecond, 30*time.Second) // less than half of the time for which a websocket may be silent

	if c.Peer.Listen != "" {
		if _, err := listen.Reachable(c.Peer.Listen); err != nil { // may be public, because it authenticates its peers
			bad("peer.listen", "%v", err)
		}
	}
	for _, text := range c.Peer.EngineListen {
		engine, address, ok := strings.Cut(text, "=")
		if _, err := listen.Reachable(address); !ok || engine == "" {
			bad("peer.engine_listen", "%q is not the address of an engine; write ENGINE=HOST:PORT, such as \"comet=0.0.0.0:18547\"", text)
		} else if err != nil { // it may be public, as peer.listen
			bad("peer.engine_listen", "%v", err)
		}
	}
	c.validatePeers(bad)
	c.validatePorts(bad)
	within("kv.quota", int64(c.KV.Quota), 16<<20, 1<<40, "bytes")
	lasting("kv.commit_interval", c.KV.CommitInterval, time.Millisecond, time.Minute)
	lasting("kv.progress_interval", c.KV.ProgressInterval, 100*time.Millisecond, time.Hour)
	within("kv.max_client_streams", int64(c.KV.MaxClientStreams), 1, 1e6, "")
	within("kv.max_client_watches", int64(c.KV.MaxClientWatches), 1, 1e6, "")
	within("kv.max_client_bytes", int64(c.KV.MaxClientBytes), 8<<20, 1<<40, "bytes")
	lasting("sql.timeout", c.SQL.Timeout, 10*time.Millisecond, 24*time.Hour)
	within("sql.max_memory", int64(c.SQL.MaxMemory), 8<<20, 2<<30, "bytes")
	within("sql.max_rows", int64(c.SQL.MaxRows), 1, 1e12, "")
	lasting("zookeeper.min_timeout", c.ZooKeeper.MinTimeout, 4*time.Second, time.Hour)
	lasting("zookeeper.max_timeout", c.ZooKeeper.MaxTimeout, c.ZooKeeper.MinTimeout, 24*time.Hour)
	within("zookeeper.max_request", int64(c.ZooKeeper.MaxRequest), 1<<10, 3<<19, "bytes") // a record of the log has 2 MiB
	within("zookeeper.max_sessions", int64(c.ZooKeeper.MaxSessions), 1, 1e7, "")
	within("zookeeper.max_watches", int64(c.ZooKeeper.MaxWatches), 1, 1e7, "")
	within("zookeeper.max_rate", int64(c.ZooKeeper.MaxRate), 0, 1e7, "")
	if !slices.Contains(logFormats, c.Log.Format) {
		bad("log.format", "must be one of %s, is %q", strings.Join(logFormats, ", "), c.Log.Format)
	}
	if !slices.Contains(logLevels, c.Log.Level) {
		bad("log.level", "must be one of %s, is %q", strings.Join(logLevels, ", "), c.Log.Level)
	}

	within("pool.max_transactions", int64(c.Pool.MaxTransactions), 1, 1e7, "")
	within("pool.max_bytes", int64(c.Pool.MaxBytes), 1<<20, 64<<30, "bytes")
	within("pool.max_per_sender", int64(c.Pool.MaxPerSender), 1, 1e7, "")
	if c.Pool.MaxPerSender > c.Pool.MaxTransactions {
		bad("pool.max_per_sender", "%d is more than pool.max_transactions (%d)", c.Pool.MaxPerSender, c.Pool.MaxTransactions)
	}
	within("pool.max_bytes_per_sender", int64(c.Pool.MaxBytesPerSender), 128<<10, 64<<30, "bytes")
	if c.Pool.MaxBytesPerSender > c.Pool.MaxBytes {
		bad("pool.max_bytes_per_sender", "%v is more than pool.max_bytes (%v)", c.Pool.MaxBytesPerSender, c.Pool.MaxBytes)
	}
	lasting("pool.queue_ttl", c.Pool.QueueTTL, time.Second, 30*24*time.Hour)
	within("pool.price_bump", int64(c.Pool.PriceBump), 1, 1000, "")

	within("batcher.max_transactions", int64(c.Batcher.MaxTransactions), 1, 100_000, "")
	// A single transaction may be 128 KiB.
	within("batcher.max_bytes", int64(c.Batcher.MaxBytes), 132<<10, 1<<20-4<<10, "bytes")
	within("batcher.max_in_flight", int64(c.Batcher.MaxInFlight), 1, 256, "")

	within("ledger.cache", int64(c.Ledger.Cache), 16<<20, 1<<40, "bytes")
	within("ledger.state_history", clamp(c.Ledger.StateHistory), 0, 1e12, "")

	within("apps.retain", clamp(c.Apps.Retain), 0, 1e15, "")
	within("log.retain", clamp(c.Log.Retain), 0, 1e15, "")
	within("log.hold", clamp(c.Log.Hold), 0, 1e15, "")
	lasting("log.max_write", c.Log.MaxWrite, time.Second, time.Hour)
	within("registry.size", int64(c.Registry.Size), 1<<20, 1<<40, "bytes")
	within("snapshot.every", clamp(c.Snapshot.Every), 0, 1e15, "")
	within("snapshot.keep", int64(c.Snapshot.Keep), 1, 100, "")
	return errors.Join(errs...)
}

// validateRPC checks the namespaces.
func (c *Config) validateRPC(bad func(key, format string, args ...any)) {
	if len(c.RPC.Namespaces) == 0 {
		bad("rpc.namespaces", "is empty; the node would serve no methods")
	}
	for i, ns := range c.RPC.Namespaces {
		if slices.Contains([]string{"anvil", "evm", "hardhat"}, ns) {
			bad("rpc.namespaces", "%q changes the chain at will, which only a chain of `ledgerd dev` allows; there it is always served", ns)
		} else if !slices.Contains(Namespaces, ns) {
			bad("rpc.namespaces", "unknown namespace %q; want %s", ns, strings.Join(Namespaces, ", "))
		}
		if slices.Contains(c.RPC.Namespaces[:i], ns) {
			bad("rpc.namespaces", "%q is listed twice", ns)
		}
	}
}

// validatePeers checks the lists of nodes that are not members.
func (c *Config) validatePeers(bad func(key, format string, args ...any)) {
	if c.Peer.Checkpoint != "" {
		if _, err := consensus.ParseCheckpoint(c.Peer.Checkpoint); err != nil {
			bad("peer.checkpoint", "%v", err)
		}
	}
	seen := make(map[string]bool)
	for _, text := range c.Peer.Observers {
		switch k, err := ParseKey(text); {
		case err != nil:
			bad("peer.observers", "%v", err)
		case seen[string(k)]:
			bad("peer.observers", "%s is listed twice", text)
		default:
			seen[string(k)] = true
		}
	}
	clear(seen)
	for _, text := range c.Peer.Bootstrap {
		switch p, err := ParsePeerAddress(text); {
		case err != nil:
			bad("peer.bootstrap", "%v", err)
		case seen[string(p.Key)]:
			bad("peer.bootstrap", "%x is listed twice", []byte(p.Key))
		default:
			seen[string(p.Key)] = true
		}
	}
}

var nodeName = regexp.MustCompile(`^[A-Za-z0-9._-]{1,64}$`)

// clamp makes an unsigned setting comparable with the signed bounds.
func clamp(v uint64) int64 {
	if v > 1<<62 {
		return 1 << 62
	}
	return int64(v)
}

// quantity formats a limit in the unit of its key.
func quantity(v int64, unit string) string {
	if unit == "bytes" {
		return ByteSize(v).String()
	}
	return fmt.Sprint(v)
}
