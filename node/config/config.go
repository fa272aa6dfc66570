package config

import (
	"cmp"
	"crypto/ed25519"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/hosted/s3"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/listen"
)

// Config holds every setting of a node. Its fields are the sections that all programs have. Add and
// AddPort add sections for applications and services. A Config must not be copied.
type Config struct {
	Node     Node     `section:"node" doc:"The process itself."`
	RPC      RPC      `section:"rpc" doc:"JSON-RPC over HTTP and websocket, on one port. The commands that show and reconfigure the log need it on at least one node."`
	Peer     Peer     `section:"peer" doc:"The listener for the other nodes of the network, with mutual TLS and node.key. A node that orders alone has none."`
	Metrics  Port     `section:"metrics" doc:"The operator's port: /metrics (Prometheus), /healthz, /readyz and /debug/pprof/."`
	Apps     Apps     `section:"apps" doc:"The port for applications with an HTTP interface, such as http://ADDRESS/counters/."`
	Log      Log      `section:"log" doc:"The process's messages on stderr, and the storage of the shared log."`
	Snapshot Snapshot `section:"snapshot" doc:"Snapshots of all applications, for new nodes and repairs, in the home's directory snapshots."`
	Backup   Backup   `section:"backup" doc:"A continuous copy of the log and of snapshots, from which 'ledgerd restore' brings back any position. It has the data of all applications."`

	sections []section
	keys     []key
	checks   []check
	added    map[string]any   // the settings of Add, by section
	ports    map[string]*Port // by section
	hosts    []host

	reloaded atomic.Pointer[Config]
	onReload atomic.Pointer[func()]
	onTry    atomic.Pointer[func(*Config) error]
}

// Node is the section of the process itself.
type Node struct {
	Name        string        `setting:"name" doc:"Name of this node in its messages and metrics."`
	Memory      int64         `setting:"memory,bytes" doc:"Memory budget of the process, including the caches of applications. Near it, the node collects garbage more often. If its live data needs more, it exceeds the budget and warns. The environment variable GOMEMLIMIT overrides it."`
	GCPercent   int           `setting:"gc_percent" reload:"yes" range:"10..10000" doc:"Growth of the heap between two garbage collections, in percent. Higher values use less CPU time and more memory. The environment variable GOGC overrides it."`
	ScrubRate   int64         `setting:"scrub_rate,bytes" reload:"yes" doc:"Bytes a second at which the node reads its stored data again, to find and repair damage early. The default covers 150 GB in a week. \"0B\" stops the scrub."`
	StopTimeout time.Duration `setting:"stop_timeout" range:"1s..1h" doc:"Time for a clean stop. After it, the process ends anyway; the log loses nothing acknowledged, and the next start replays the end of the log."`
	Join        string        `setting:"join" range:"full|snapshot" doc:"How a node without data starts: \"full\" applies the whole log. If no node has the log's beginning with the ledger's payloads, it executes all blocks of a snapshot instead, and ends with an error if it cannot. \"snapshot\" accepts another node's snapshot in any case."`
}

// JoinSnapshot is the value of node.join for a node that starts from another node's snapshot.
const JoinSnapshot = "snapshot"

// A Port has the settings of a port for clients. A port without HTTP ignores the HTTPOptions.
type Port struct {
	listen.Options
	listen.HTTPOptions
}

// RPC is the section of the JSON-RPC port.
type RPC struct {
	Port
	Server   jsonrpc.Options `section:"rpc"`
	Explorer bool            `setting:"explorer" doc:"Serve the explorer (docs/explorer.md) to browsers, with the methods sql_query and sql_activity for its pages of data."`
}

// Peer is the section of the listener for the other nodes of the network.
type Peer struct {
	Listen       string   `setting:"listen" doc:"Address of the listener; \"\" for this node's address in the newest segment of the log, or else in its card."`
	EngineListen []string `setting:"engine_listen" doc:"Addresses of engines with listeners of their own, as \"ENGINE=HOST:PORT\"; comet has two, for even and odd epochs. [] for this node's addresses in the log's list of members."`
	Observers    []string `setting:"observers" reload:"yes" doc:"Node keys, in hexadecimal, of further nodes that may read the log from this node and forward transactions. The members and observers of the network always may; 'ledgerd log reconfigure --add-observer' admits one at all nodes."`
	Bootstrap    []string `setting:"bootstrap" reload:"yes" doc:"Nodes to ask, as \"KEY@HOST:PORT\", when all nodes in this node's log are gone. They may also read the log from this node."`
	Checkpoint   string   `setting:"checkpoint" doc:"A checkpoint from 'ledgerd log status' of a node that you trust. This node accepts only a log that contains it. \"\" for none: then a new node starts only if all nodes of peer.bootstrap have the same log."`
}

// CheckSettings reports malformed addresses and keys. The addresses may be public, because peers
// authenticate each other.
func (p *Peer) CheckSettings(bad func(key, format string, args ...any)) {
	if _, err := listen.Reachable(p.Listen); p.Listen != "" && err != nil {
		bad("listen", "%v", err)
	}
	for _, text := range p.EngineListen {
		engine, address, ok := strings.Cut(text, "=")
		if _, err := listen.Reachable(address); !ok || engine == "" {
			bad("engine_listen", "%q is not the address of an engine; write ENGINE=HOST:PORT, such as \"comet=0.0.0.0:18547\"", text)
		} else if err != nil {
			bad("engine_listen", "%v", err)
		}
	}
	if _, err := consensus.ParseCheckpoint(p.Checkpoint); p.Checkpoint != "" && err != nil {
		bad("checkpoint", "%v", err)
	}
	seen := make(map[string]bool)
	once := func(name string, key ed25519.PublicKey, err error) {
		if err != nil {
			bad(name, "%v", err)
		} else if seen[name+string(key)] {
			bad(name, "%x is listed twice", []byte(key))
		}
		seen[name+string(key)] = true
	}
	for _, text := range p.Observers {
		key, err := ParseKey(text)
		once("observers", key, err)
	}
	for _, text := range p.Bootstrap {
		peer, err := ParsePeerAddress(text)
		once("bootstrap", peer.Key, err)
	}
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

// ObserverKeys are the keys of Observers. p must be valid.
func (p Peer) ObserverKeys() []ed25519.PublicKey {
	keys := make([]ed25519.PublicKey, len(p.Observers))
	for i, text := range p.Observers {
		keys[i], _ = ParseKey(text)
	}
	return keys
}

// BootstrapNodes are the nodes of Bootstrap. p must be valid.
func (p Peer) BootstrapNodes() []consensus.Member {
	nodes := make([]consensus.Member, len(p.Bootstrap))
	for i, text := range p.Bootstrap {
		peer, _ := ParsePeerAddress(text)
		nodes[i] = consensus.Member{NodeKey: peer.Key, PeerAddress: peer.Address}
	}
	return nodes
}

// Apps is the section of the port that applications with an HTTP interface share.
type Apps struct {
	Port
	Serve       []string      `setting:"serve" doc:"Applications whose clients this port serves; [] for all."`
	Expose      []string      `setting:"expose" doc:"Only for a network without the application access: the applications whose data local clients of JSON-RPC and SQL may read at this node, with log_read, in the explorer and as tables; \"*\" for all. The applications' own users and ACLs do not apply there. The ledger is always exposed."`
	Retain      uint64        `setting:"retain" reload:"yes" range:"0..1000000000000000" doc:"Number of newest entries of the shared log whose payloads this node keeps; 0 for no limit. Older entries stay in the log without their payloads, after all kept snapshots include them. The payloads of a ledger stay until closed files hold their blocks."`
	RetainBytes int64         `setting:"retain_bytes,bytes" reload:"yes" doc:"Size of the payloads that this node keeps of each application, or the size of the application's snapshot if that is more. The node makes the snapshots that it needs to drop older ones. \"0B\" for no limit."`
	RetainTime  time.Duration `setting:"retain_time" reload:"yes" range:"0s..876000h" doc:"Age of the payloads that this node keeps of each application, like retain_bytes. \"0s\" for no limit."`
	AuditTime   time.Duration `setting:"audit_time" reload:"yes" range:"0s..876000h" doc:"Age up to which this node keeps its audit trail (docs/audit.md). \"0s\" for no limit."`
	AuditBytes  int64         `setting:"audit_bytes,bytes" reload:"yes" doc:"Size of the audit trail of each application. Beyond it, the node deletes the oldest part before audit_time has passed. \"0B\" for no limit."`
}

// Exposes reports whether clients of other ports may read an application's data.
func (a *Apps) Exposes(app string) bool {
	return slices.Contains(a.Expose, "*") || slices.Contains(a.Expose, app)
}

// Log is the section of the process's messages and of the storage of the shared log.
type Log struct {
	Format   string        `setting:"format" range:"text|json" doc:"text or json."`
	Level    string        `setting:"level" reload:"yes" range:"debug|info|warn|error" doc:"debug, info, warn or error."`
	Retain   uint64        `setting:"retain" reload:"yes" range:"0..1000000000000000" doc:"Number of newest entries of the shared log that this node keeps; 0 for all. It drops an older entry only after all kept snapshots include it, so set snapshot.every or backup.url too."`
	Hold     uint64        `setting:"hold" reload:"yes" range:"0..1000000000000000" doc:"Number of entries that log.retain does not drop while a stopped application needs them; 0 for no limit. They are dropped only if another member runs the application, which then continues from a snapshot of that member."`
	MaxWrite time.Duration `setting:"max_write" range:"1s..1h" doc:"Time for a write to the shared log, with its fsync. If a write takes longer, the disk hangs, and the process ends with exit code 74."`
	Reserve  int64         `setting:"reserve,bytes" doc:"Minimum of free disk space. Below it, the node accepts no writes, so that the log does not fill the disk. Applications beside the ledger are refused earlier, from twice this value on. \"0B\" for no limit."`
}

// DefaultHold is the default of log.hold.
const DefaultHold = 1_000_000

// Snapshot is the section of the snapshots.
type Snapshot struct {
	Every uint64 `setting:"every" reload:"yes" range:"0..1000000000000000" doc:"Number of log entries between two snapshots of all applications; 0 for none. apps.retain_bytes and apps.retain_time make snapshots of single applications."`
	Keep  int    `setting:"keep" range:"1..100" doc:"Number of newest snapshots to keep of each application."`
}

// Backup is the section of the node's backup.
type Backup struct {
	URL           string        `setting:"url" doc:"Absolute path of an existing directory, or http(s)://HOST[:PORT]/BUCKET[/PREFIX] of S3; \"\" for no backup. A [[host]] with this address has the bucket's credentials. Several nodes may use one place."`
	Key           string        `setting:"key,file" doc:"File of 'ledgerd backup key' that encrypts the backup; \"\" for no encryption. Keep a copy elsewhere, because no restore works without it."`
	Region        string        `setting:"region" doc:"Region of the bucket."`
	Interval      time.Duration `setting:"interval" range:"10ms..1h" doc:"Time between two copies of the new entries. A restore may lack the writes of this time. Each copy costs two requests, unless the log is idle."`
	SnapshotEvery time.Duration `setting:"snapshot_every" range:"1s..876000h" doc:"Time between two snapshots for the backup, by the log's clock. After 1 GiB of entries, or twice the size of the snapshot if that is more, the next one comes earlier."`
	Retain        time.Duration `setting:"retain" range:"0s..876000h" doc:"How far back a restore can go, by the log's clock. The node deletes the objects that only earlier positions need. \"0s\" keeps everything. The place remembers the longest retain, the highest keep and any add_only of its writers, and only 'ledgerd backup retention --set' lowers them."`
	Keep          int           `setting:"keep" range:"1..100000" doc:"Least number of snapshots that stay in the backup, with all entries since, however old they are."`
	AddOnly       bool          `setting:"add_only" doc:"Never delete or replace an object, for a locked bucket. Small objects are not merged, and retain and keep have no effect."`
	ScrubPerDay   int64         `setting:"scrub_per_day,bytes" doc:"Most bytes of old objects that the node reads again in a day, to find damage. It reads a sound object at most once a day. With \"0B\", it only reads back new objects."`
	Evict         []string      `setting:"evict" doc:"Applications whose old data leave this node's disk once it has read them back from the backup, such as [\"ledger\", \"topics\"]. The node then reads these data from the backup, so its place and its key must stay."`
	Cache         int64         `setting:"cache,bytes" doc:"Disk space for evicted files that clients have read lately, for each application in evict. At least 64MiB."`
}

// CheckSettings reports a malformed URL, and an eviction that cannot work.
func (b *Backup) CheckSettings(bad func(key, format string, args ...any)) {
	if err := CheckBackupURL(b.URL); b.URL != "" && err != nil {
		bad("url", "%v", err)
	}
	if len(b.Evict) > 0 && b.URL == "" {
		bad("evict", "a node evicts only into its own backup; set backup.url")
	}
	if b.Cache < 64<<20 {
		bad("cache", "want at least 64MiB, for the file that a client reads and the next ones")
	}
}

// CheckBackupURL returns an error unless url is the absolute path of a directory, or the address of a bucket.
func CheckBackupURL(url string) error {
	if !filepath.IsAbs(url) && s3.CheckAddress(url) != nil {
		return errors.New("want the absolute path of a directory, or http(s)://HOST[:PORT]/BUCKET[/PREFIX]")
	}
	return nil
}

// Default returns the settings for an empty config.toml, without applications and services.
func Default() *Config {
	c := &Config{
		Node:     Node{Name: "ledgerd", Memory: 1 << 30, GCPercent: 300, ScrubRate: 256 << 10, StopTimeout: 30 * time.Second, Join: "full"},
		RPC:      RPC{Port: newPort("127.0.0.1:8545", 2000, 1000), Server: jsonrpc.DefaultOptions(), Explorer: true},
		Metrics:  newPort("127.0.0.1:9545", 64, 16),
		Apps:     Apps{Port: newPort("", 0, 512), RetainBytes: 256 << 20, RetainTime: 7 * 24 * time.Hour, AuditTime: 90 * 24 * time.Hour, AuditBytes: 4 << 30},
		Log:      Log{Format: "text", Level: "info", Hold: DefaultHold, MaxWrite: 20 * time.Second, Reserve: 1 << 30},
		Snapshot: Snapshot{Keep: 2},
		Backup:   Backup{Region: "us-east-1", Interval: time.Second, SnapshotEvery: 24 * time.Hour, Retain: 7 * 24 * time.Hour, Keep: 2, ScrubPerDay: 16 << 30, Cache: 1 << 30},
		added:    make(map[string]any),
	}
	c.ports = map[string]*Port{"rpc": &c.RPC.Port, "metrics": &c.Metrics, "apps": &c.Apps.Port}
	c.declare("", reflect.ValueOf(c).Elem())
	return c
}

// ForServer returns the settings for an empty config.toml of a log server. They have only the keys
// that a log server uses.
func ForServer() *Config {
	c := Default()
	c.RPC.Listen, c.Log.Reserve = "", 0
	c.Node.GCPercent = 100 // a server has more time than memory
	c.sections = []section{
		{"node", "The process itself, a log server."},
		{"peer", "The listener for the members, with mutual TLS and data/server.key."},
		{"metrics", "The operator's port: /metrics (Prometheus), /healthz, /readyz and /debug/pprof/."},
		{"log", "The process's messages on stderr, and the storage of the slots."},
	}
	docs := map[string]string{ // "": as for a node
		"node.name": "", "log.format": "", "log.level": "", "log.max_write": "",
		"peer.listen":     "Address of the listener. The members dial the address in the server's card.",
		"peer.observers":  "Node keys, in hexadecimal, of further nodes that may read the slots for 'ledgerd log recover'. Current and former members always may.",
		"peer.bootstrap":  "Current members to ask, as \"KEY@HOST:PORT\", when all members that this server knows are gone. They may also read the slots.",
		"peer.checkpoint": "A checkpoint from 'ledgerd log status' of a node that you trust. This server accepts only segments that contain it. \"\" for none.",
	}
	var keys []key
	for _, k := range c.keys {
		if doc, used := docs[k.name()]; used || k.section == "metrics" {
			k.doc = cmp.Or(doc, k.doc)
			keys = append(keys, k)
		}
	}
	c.keys = keys
	return c
}

func newPort(address string, connections, perClient int) Port {
	p := Port{Options: listen.DefaultOptions(), HTTPOptions: listen.DefaultHTTPOptions()}
	p.Listen, p.MaxConnections, p.MaxClientConnections = address, cmp.Or(connections, p.MaxConnections), perClient
	return p
}

// Add adds the tagged fields of the struct behind settings to a section, with their present values
// as the defaults. It panics if a tag is malformed or a key exists.
func (c *Config) Add(name, doc string, settings any) {
	if v := reflect.ValueOf(settings); v.Kind() != reflect.Pointer || v.Elem().Kind() != reflect.Struct {
		panic(fmt.Sprintf("config: the settings of %s must be a pointer to a struct, not %T", name, settings))
	}
	c.added[name] = settings
	c.declare(c.section(name, doc), reflect.ValueOf(settings).Elem())
}

// AddPort adds the keys of a port, which is switched off, to a section.
func (c *Config) AddPort(name, doc string, kind apps.PortKind) {
	p := new(newPort("", kind.MaxConnections, kind.MaxClientConnections))
	c.ports[name] = p
	c.declare(c.section(name, doc), reflect.ValueOf(&p.Options).Elem())
	if kind.HTTP {
		c.declare(name, reflect.ValueOf(&p.HTTPOptions).Elem())
	}
}

// Settings returns the struct that Add has added to a section, or nil.
func (c *Config) Settings(name string) any { return c.added[name] }

// Port returns the port of a section, or nil.
func (c *Config) Port(name string) *Port { return c.ports[name] }

// Develop opens the port of a section for a development network on this machine. It calls the
// method Develop of the section's settings, if they have one.
func (c *Config) Develop(name, address string) {
	c.ports[name].Listen = address
	if s, ok := c.added[name].(interface{ Develop() }); ok {
		s.Develop()
	}
}

// Ports returns the names of the sections with a port, sorted.
func (c *Config) Ports() []string { return slices.Sorted(maps.Keys(c.ports)) }

const (
	// unmanaged is the memory that Go's collector does not see, apart from the applications' OffHeap:
	// the program's code, the stores, and the slack of C's allocator.
	unmanaged = 256 << 20
	minHeap   = 128 << 20
)

// HeapBudget returns the bytes of node.memory that are left for Go's heap.
func (c *Config) HeapBudget() int64 {
	budget := c.Node.Memory - unmanaged
	for _, settings := range c.added {
		if s, ok := settings.(interface{ OffHeap() int64 }); ok {
			budget -= s.OffHeap()
		}
	}
	return budget
}

// RequestBudget returns the bytes that the requests of all clients may hold at a time. The rest of
// HeapBudget is for the applications' states and for garbage.
func (c *Config) RequestBudget() int64 { return c.HeapBudget() / 3 * 2 }

// PeerShare returns the bytes that the requests and answers of one other node may hold at a time.
func (c *Config) PeerShare() int64 { return c.Node.Memory / 32 }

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

var nodeName = regexp.MustCompile(`^[A-Za-z0-9._-]{1,64}$`)

// Validate returns an *Error for each invalid setting, joined. It does not check whether files
// exist or ports are free.
func (c *Config) Validate() error {
	var errs []error
	in := func(section string) func(key, format string, args ...any) {
		return func(key, format string, args ...any) {
			e := &Error{Key: section + "." + key, Reason: fmt.Sprintf(format, args...)}
			if !slices.ContainsFunc(errs, func(old error) bool { return old.Error() == e.Error() }) { // of a promoted method
				errs = append(errs, e)
			}
		}
	}
	if !nodeName.MatchString(c.Node.Name) {
		in("node")("name", "must be 1 to 64 letters, digits, dots, dashes or underscores, is %q", c.Node.Name)
	}
	if heap := c.HeapBudget(); heap < minHeap {
		in("node")("memory", "must be at least %v with the caches of the applications, is %v", consensus.ByteSize(c.Node.Memory+minHeap-heap), consensus.ByteSize(c.Node.Memory))
	}
	for _, k := range c.keys {
		if reason := k.outOfRange(); reason != "" {
			in(k.section)(k.leaf, "%s", reason)
		}
	}
	for _, check := range c.checks {
		switch s := check.settings.(type) {
		case interface {
			CheckSettings(func(string, string, ...any))
		}:
			s.CheckSettings(in(check.section))
		case interface {
			CheckConfig(*Config, func(string, string, ...any))
		}:
			s.CheckConfig(c, in(check.section))
		}
	}
	taken := map[string]string{c.Peer.Listen: "peer"}
	for _, name := range c.Ports() {
		p := c.ports[name]
		if other, used := taken[p.Listen]; used && p.Listen != "" && !strings.HasSuffix(p.Listen, ":0") {
			in(name)("listen", "%s is already used by %s.listen; use another port", p.Listen, other)
		}
		taken[p.Listen] = name
	}
	return errors.Join(errs...)
}
