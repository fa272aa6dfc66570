package logapi

import (
	"cmp"
	"context"
	"errors"
	"time"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/filestore"
	"ledgerd/apps/kit/importer"
	"ledgerd/consensus"
	"ledgerd/consensus/usage"
	"ledgerd/rpc/jsonrpc"
)

// Options of Register. Zero means the default.
type Options struct {
	// Snapshots makes and keeps snapshots of the node. Nil: none.
	Snapshots Snapshots
	// ReadFile reads from a closed file into p, up to the file's end. nil: the node has none.
	ReadFile func(ctx context.Context, app string, name filestore.Name, offset int64, p []byte) (int, error)
	// Import proposes a command of an import to an application. Nil: there are no imports.
	Import func(ctx context.Context, app string, command []byte) (importer.Result, error)
	// Atomic makes and explains atomic commits. Nil: there are none.
	Atomic Atomic
	// Audit searches the audit trail. Nil: there is none.
	Audit func(context.Context, AuditQuery) (AuditPage, error)
	// Traffic answers log_traffic. Nil: the node counts no requests.
	Traffic func(span time.Duration) Traffic
	// Backup answers log_backup. Nil, or a nil result: the node makes no backup.
	Backup func() *Backup
	// Quorum returns why the node cannot order now, or nil. Nil: it always can.
	Quorum func() error
	// Uses returns what the authors of records have caused. Nil: it is unknown.
	Uses func() []usage.Use
	// Rehearse answers log_rehearse. Nil: the node makes no dry runs.
	Rehearse func(ctx context.Context, q consensus.Request, id string) ([]Rehearsal, error)

	MaxReadEntries int           // of one log_read. Default 1000
	MaxReadBytes   int           // of payload in one log_read. Default 4 MiB
	TailTimeout    time.Duration // for a quorum to confirm log_tail. Default 1 min
	CommitTimeout  time.Duration // for the outcome of log_commit. Default 30 s
}

// A Service is the namespace log_ on one server.
type Service struct{ api logAPI }

// logAPI has the methods of log_.
type logAPI struct {
	server *jsonrpc.Server
	log    SharedLog
	opts   Options
	chain  Chain // nil: none
	making snapshotInMaking
}

// Register adds the namespace to a server that does not serve yet.
func Register(server *jsonrpc.Server, log SharedLog, opts Options) *Service {
	opts.MaxReadEntries = cmp.Or(opts.MaxReadEntries, 1000)
	opts.MaxReadBytes = cmp.Or(opts.MaxReadBytes, 4<<20)
	opts.TailTimeout = cmp.Or(opts.TailTimeout, time.Minute)
	opts.CommitTimeout = cmp.Or(opts.CommitTimeout, 30*time.Second)
	s := &Service{logAPI{server: server, log: log, opts: opts}}
	server.Register("log", &s.api)
	server.Require(access.Right{Scope: access.Log, Level: access.Read}, "log")
	server.Require(access.Right{Scope: access.Log, Level: access.Write}, "log_reconfigure") // administrators have signed it
	server.Require(access.Right{Scope: access.Log, Level: access.Admin}, "log_snapshot", "log_readSnapshot", "log_readClosedFile", "log_rehearse", "log_audit")
	server.Require(access.Right{Scope: access.Metrics, Level: access.Read}, "log_traffic")
	server.Require(access.Right{}, "log_import", "log_commit") // the right depends on an argument
	server.ExtendTimeout(max(opts.TailTimeout, opts.CommitTimeout))
	return s
}

// SetChain adds a chain's blocks to the answers. It must be called before the server serves.
func (s *Service) SetChain(c Chain) { s.api.chain = c }

// A Chain is the application that makes blocks of the log's entries. Its methods may be called
// concurrently.
type Chain interface {
	// App returns the application's name. In an open network, every client may read its entries.
	App() string
	// Applied returns the LSN of the newest executed entry.
	Applied() consensus.LSN
	Head() Block
	// BlockAt returns the newest block from lsn or an earlier entry, if the node has it.
	BlockAt(lsn consensus.LSN) (block Block, ok bool)
	// Outcome returns what an entry of the application did to the chain, or nil if its block is pruned.
	Outcome(ctx context.Context, e consensus.Entry) (*Outcome, error)
}

// A Block identifies a block of a Chain.
type Block struct {
	Number          uint64
	Hash, StateRoot [32]byte
}

// CodeTrimmed is the error code for an entry that this node has deleted. Ethereum's nodes use it
// for pruned history.
const CodeTrimmed = 4444

// heavyTimeout is the time that log_entries and log_seek wait for a slot of the server.
const heavyTimeout = 5 * time.Second

func invalidParams(format string, args ...any) error {
	return jsonrpc.Errorf(jsonrpc.CodeInvalidParams, format, args...)
}

// logError adds the codes to errors of the shared log.
func logError(err error) error {
	code := 0
	switch {
	case err == nil:
		return nil
	case errors.Is(err, consensus.ErrTrimmed):
		code = CodeTrimmed
	case errors.Is(err, consensus.ErrUnwritten):
		code = jsonrpc.CodeNotFound
	case errors.Is(err, consensus.ErrInvalid):
		code = jsonrpc.CodeInvalidParams
	default:
		return err
	}
	return &jsonrpc.Error{Code: code, Message: err.Error()}
}
