package apps

import (
	"cmp"
	"context"
	"crypto"
	"crypto/ed25519"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/apps/kit/filestore"
	"ledgerd/apps/kit/port"
	"ledgerd/consensus"
)

// A Kind is an application as a program knows it: its name, its rules, and how it is opened on
// a node. Each application's package declares its own, and a program has a list of them.
type Kind struct {
	Name string // in the log's records, and in a Spec
	// Rules is the newest version of what Apply does with a command. All replicas must do the same, so
	// a change to a result or to the StateHash needs a higher version. A new network begins with it.
	Rules uint32
	// OldestRules is the oldest version that Apply still has; 0 stands for Rules. Apply must then follow
	// Batch.Rules. Commands that only newer rules know must not be proposed before the last segment has
	// these rules (Spec.Rules).
	OldestRules uint32
	// TightClockRules is the first version that needs the log's time within two seconds of the honest
	// members' clocks, even if a member lies; 0: none does. It chooses a default of the engine.
	TightClockRules uint32
	// Format is the version of the application's files and snapshots. A node refuses files of another
	// version. To change a layout in a running network, keep Format, and let new Rules convert the state.
	Format uint32
	// ValidateParams returns an error unless the application can follow its bytes in a Spec, which
	// DecodeParams reads. nil: the application has no parameters.
	ValidateParams func(raw []byte) error
	// ValidateSpec returns an error unless the parameters fit the rest of their Spec, such as the names
	// of its nodes. nil: they always do.
	ValidateSpec func(s consensus.Spec, params map[string]string) error
	// DescribeParams returns the parameters in words, as pairs of a subject and a text, for the
	// administrators who sign a request. The subject may be Warning. nil: they see NAME=VALUE.
	DescribeParams func(raw []byte) [][2]string
	// Fit returns why this node cannot run the application as a member of the last segment,
	// which is being prepared. The reconfiguration then fails. settings is as in Env, and app is
	// nil unless the application runs already. nil: every node can.
	Fit func(ctx context.Context, segments []consensus.Segment, settings any, app App) error
	// Describe returns a short line for people about a command in the log, which any node may have
	// written. nil: there is only its length.
	Describe func(command []byte) string
	// Urgency says whether a command passes on an almost full disk. Any node may have written the
	// command. The node bounds the bytes that pass. nil: all commands are consensus.Ordinary.
	Urgency func(command []byte) consensus.Urgency
	// MaxWork returns the most Cost.Work that a record may cause, for an application whose entries can take far longer
	// than a Meter allows. An author may have fewer such records unapplied. The record may be an atomic one, and any
	// node may have written it. The function runs before each vote, so it must be cheap. It may be nil.
	MaxWork func(consensus.Record) time.Duration
	// Large reports whether Apply may call Meter.Extend for a command. A node proposes such commands one at a time,
	// and pauses after each that has exceeded Budget. Any node may have written the command. The function runs before
	// each vote, so it must be cheap. nil: no command is large.
	Large func(command []byte) bool
	// Outcome says in a few words how a command has ended, given its result. A dry run of new Rules
	// compares these texts. So they must be equal on all replicas, and should not depend on counters such
	// as a revision. They must not show data. nil: see OutcomeOf.
	Outcome func(result any) string
	// Audit tells the audit trail what a command or a part has done, with one call of note for each resource, or
	// none for routine such as a heartbeat. Every replica calls it after Apply, so it must be cheap, and any node
	// may have written the command. result is Apply's, or nil if a crash has lost it. The trail itself marks the
	// actions as refused after a refused atomic commit, and if result is an error or has a method Refused() that
	// returns true. nil: each command is a "write" without a resource.
	Audit func(command []byte, result any, note func(Action))
	// TrustsWriters is for an application whose replicas cannot check what a writer does, and whose
	// StateHash cannot cover its snapshots. A node then uses only the snapshots of writers.
	TrustsWriters bool
	// Import declares an import from another system; nil: there is none.
	Import *ImportKind
	// Parts lets the application take part in atomic commits; nil: it refuses all parts.
	Parts *PartKind
	// Unbatched gives each proposal its own record. Set it if the application batches by itself.
	Unbatched bool
	// Resources has the kinds of resources that a right may name, such as "topic" for the right
	// topics:read:topic/orders. The node then admits each client that may read any resource. The
	// handler and TableReader.Rows must check all rights, with access.Client.CheckResource.
	Resources []string
	// WriteResources is Resources for an application that narrows only writes. A client needs the right
	// to read everything, and the application checks each write with access.Client.Policy.
	WriteResources []string
	// DefaultPolicy has an organisation's rights to the application in the default policy, such as
	// "kv:read,kv:write:key//{org}/*". "": it may only read. With it, a policy may name resources, and
	// Apply must enforce Command.Policy.
	DefaultPolicy string
	// AfterRecovery tells the administrators what they must do for the application after a recovery, a restore
	// or a skip of its entries. "": nothing.
	AfterRecovery string
	// Shares means that the application divides its quota with package share, so a client may have its own.
	Shares bool

	// Essential means that a node cannot serve without the application, and ends if it stops. The
	// application must be in the genesis and cannot be removed. The log keeps its payloads,
	// unless they have changed nothing (Cost.Ineffective).
	Essential bool

	// Files gives the application an Env.Files. The application and its snapshots must be a filestore.Lister.
	Files *filestore.Format
	// Local gives the application an Env.LocalDir.
	Local bool

	// Doc is the comment of the application's section in config.toml, which has its Name.
	Doc string
	// Settings returns a pointer to a new struct with the defaults of a node's settings. Package
	// node/config describes the tags of its fields. nil: there are none.
	Settings func() any

	// Open opens the state, and creates it if there is none.
	Open func(Env) (App, error)
	// Path is the path of the requests to a Server, such as /counters/. No two applications have
	// the same.
	Path string
	// Port declares the port of a Listener. Its keys are in the application's section.
	Port *PortKind
	// Metrics gathers the metrics of the application's libraries; nil: none.
	Metrics prometheus.Gatherer
}

// OutcomeOf returns the text of a result that is an error. For other results it calls Outcome, or
// returns "done".
func (k Kind) OutcomeOf(result any) string {
	if err, refused := result.(error); refused {
		return err.Error()
	} else if k.Outcome != nil {
		return k.Outcome(result)
	}
	return "done"
}

// A PortKind declares a port for clients. It is closed unless the operator sets its address.
type PortKind struct {
	// Name is the port's key in the ready line and in a test network, and its flag of `dev`, such as
	// "kafka". "": the name of its section. The settings stay in that section.
	Name    string
	Address string // the usual one, such as 127.0.0.1:2379
	HTTP    bool   // the port checks Dispatcher and Origin, and its URL begins with http or https
	URL     string // for another protocol, a format with %s for the address; "": the address alone
	// The defaults of max_connections and max_client_connections. 0: 1024, and no limit.
	MaxConnections, MaxClientConnections int
	// Authenticates means that the application logs its clients in at Port.Gate, and checks their
	// rights. Otherwise the port does: an HTTP request as in access.Gate.Protect, and another
	// connection needs a certificate with the right to write.
	Authenticates bool
	// CheckLimit returns why the port cannot follow a limit of a client (access.Record.Limits). nil:
	// the port has only those of docs/shares.md.
	CheckLimit func(name, value string) error
	// App names the application whose clients use the port of a service, if there is one. A test
	// network with this application opens the port, and the service runs even without an address.
	App string
}

// Format returns the URL of the port at an address, with or without TLS.
func (k PortKind) Format(address string, tls bool) string {
	switch {
	case k.HTTP && tls:
		return "https://" + address
	case k.HTTP:
		return "http://" + address
	}
	return fmt.Sprintf(cmp.Or(k.URL, "%s"), address)
}

// An Env is what a node offers an application that is opened on it.
type Env struct {
	FS  vfs.FS
	Dir string // of the state; names that begin with Dir and a dot are the application's too
	// Files has the closed files, which outlive Dir. It is nil without Kind.Files, and on a node without a home.
	// The state then keeps all its data.
	Files *filestore.Store
	// Genesis is the network's genesis file. Keys other than "network" belong to applications.
	Genesis []byte
	// Params returns the parameters that are in force in the epoch of an entry that is applied.
	// They are the same on every replica.
	Params func(consensus.Epoch) map[string]string
	// Registry returns the first block of the ledger that changed the Registry contract and has an
	// LSN in [from, to]. It waits until the ledger has applied the log up to to. The blocks are the
	// same on every replica, so Apply and Advance may call it.
	Registry func(ctx context.Context, from, to consensus.LSN) (b RegistryBlock, found bool, err error)
	// Blocks returns the hashes of at most limit blocks that have ended up to an LSN, from the block with the number
	// from on. If from is 0 or there is no such block, it returns the newest block alone. first is the number of the
	// first hash. It waits like Registry. There are no hashes without a chain, or if the chain can take blocks back.
	Blocks func(ctx context.Context, to consensus.LSN, from uint64, limit int) (first uint64, hashes []consensus.Digest, err error)

	// For the network interface. Apply must not use these, because they differ from replica to
	// replica.

	Settings any                        // the result of Kind.Settings, with the values of config.toml
	Offline  bool                       // a command has opened a stopped node, so the log accepts no appends
	Copy     bool                       // the node serves a restored log to look at, which accepts no appends
	Name     string                     // of the node
	NodeKey  ed25519.PublicKey          // nil: the network has no members
	Status   func() consensus.Status    // of the log
	Segments func() []consensus.Segment // of the log
	// NoteKey is the node's Ed25519 key, limited to the texts of c2sp.org/signed-note. A node without a home has a new
	// key at each start. NoteKey is nil if Offline or Copy, and if the node does not serve this state.
	NoteKey crypto.Signer
	// Replaced reports whether the last segment has another state for the application, after a skip or a removal. This
	// state runs on for a moment all the same, and must then vouch for nothing.
	Replaced func() bool
	// Ready returns why this node should get no requests for the application now, as /readyz/NAME does, or nil.
	Ready func(ctx context.Context) error
	// Dial connects to this application on another member (PeerServer). ctx bounds only the dial.
	Dial func(ctx context.Context, to consensus.Member) (net.Conn, error)
	// MayAppend reports whether another node may append to the log: a member, or a listed observer.
	MayAppend func(node ed25519.PublicKey) bool
	// LocalDir is an existing directory in FS for files that belong to this node and not to the state,
	// such as accepted commands that are not ordered yet. No snapshot, restore or repair touches it.
	// It is "" without Kind.Local, and if the node has no home or does not serve this state.
	LocalDir string
	// Service returns a service of the node by its name, or nil. The services are open when the dispatcher
	// begins to apply the log.
	Service func(name string) any
	// Fatal ends the process, after a failed write. After a consensus.ErrCorrupt it returns instead:
	// the application stops, and the node repairs it. It may be called from any goroutine.
	Fatal   func(error)
	Metrics prometheus.Registerer // of the node, which unregisters all collectors when it closes the state
	Logger  *slog.Logger
}

// NewestRules returns the version of an application's rules under which the log orders new commands. It is 0
// if the log names none, as in tests. Apply must follow Batch.Rules instead.
func (e *Env) NewestRules(app string) uint32 {
	if e.Segments == nil {
		return 0
	}
	if segments := e.Segments(); len(segments) > 0 {
		return segments[len(segments)-1].Spec.Rules[app]
	}
	return 0
}

// A RegistryBlock has the changes that a block of the ledger made to the Registry contract.
type RegistryBlock struct {
	LSN       consensus.LSN    // of the last entry that became the block
	Digest    consensus.Digest // of the log there
	UnixMilli uint64           // the log's time there
	Changes   []RegistryChange // in their order
}

// A RegistryChange sets an entry of the Registry contract.
type RegistryChange struct {
	Owner [20]byte // address of the account or contract
	Key   []byte
	Value []byte // empty: the entry was removed
}

// A Server is an application whose clients send HTTP requests below Kind.Path. All such
// applications of a node share a listener.
type Server interface {
	App
	// Handler returns the network interface of the application.
	Handler(log Log) http.Handler
}

// A Listener is an application with another protocol. Its clients connect to Kind.Port.
type Listener interface {
	App
	// Serve serves clients of the application until ctx ends.
	Serve(ctx context.Context, port port.Port, log Log) error
}

// Warning is the subject of a line of Kind.DescribeParams that the command also prints when it sends a request
// without showing it.
const Warning = "warning"
