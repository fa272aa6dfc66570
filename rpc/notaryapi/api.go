package notaryapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/notary"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
)

const (
	filesPath = "/" + notary.App + "/"

	addTime  = 30 * time.Second // for the outcome of notary_add
	waitTime = 5 * time.Second  // for all waits of notary_getReceipt, from the arrival of the request
	slotTime = 5 * time.Second  // for a slot of the server
)

// A Finder returns the notary that runs on the node at this moment, and its log. The error is an
// apps.ErrStopped if the network has a notary that does not run here. Any other error means that the network
// has none.
type Finder func(context.Context) (*notary.Notary, apps.Log, error)

// notaryAPI has the methods of notary_.
type notaryAPI struct {
	server *jsonrpc.Server
	finder Finder
	ledger *ledger.Ledger // nil: the network has no chain
}

// Register adds the namespace and the files to a server that does not serve yet. chain is nil in a network
// without a chain.
func Register(server *jsonrpc.Server, finder Finder, chain *ledger.Ledger) {
	server.Require(access.Right{Scope: notary.App, Level: access.Read}, notary.App, filesPath)
	server.Require(access.Right{Scope: notary.App, Level: access.Write}, "notary_add")
	if !server.Serves(notary.App) {
		return
	}
	api := &notaryAPI{server, finder, chain}
	server.Register(notary.App, api)
	server.Handle(filesPath, http.HandlerFunc(api.serveFile))
	server.ExtendTimeout(addTime)
}

// find calls the Finder. Without a notary, the methods count as missing.
func (api *notaryAPI) find(ctx context.Context) (*notary.Notary, apps.Log, error) {
	ctx, cancel := context.WithTimeout(ctx, waitTime)
	defer cancel()
	n, log, err := api.finder(ctx)
	if err != nil && !errors.Is(err, apps.ErrStopped) {
		err = jsonrpc.Errorf(jsonrpc.CodeMethodNotFound, "%v", err)
	}
	return n, log, err
}

// admitStatements checks invariant 4.
func (api *notaryAPI) admitStatements(ctx context.Context) error {
	if !api.server.Enforced() && access.ClientOf(ctx).Check(notary.App, access.Admin) != nil {
		return fmt.Errorf("%w: without the application access, only clients on the node's machine may add or read statements", access.ErrDenied)
	}
	return nil
}

// Added is the answer of notary_add.
type Added struct {
	Leaf logapi.Quantity `json:"leaf"` // the index of the first statement; the others follow it
	LSN  logapi.Quantity `json:"lsn"`  // of their entry
}

// Add appends 1 to 4096 statements to the notary's tree, all or none. A statement is a hash of 64 hexadecimal
// digits. The errors are those of log_commit: after -32002 the statements may or may not be added.
func (api *notaryAPI) Add(ctx context.Context, hashes []string) (*Added, error) {
	added, err := api.add(ctx, hashes)
	if _, coded := errors.AsType[*jsonrpc.Error](err); err == nil || coded {
		return added, err
	} else if errors.Is(err, consensus.ErrUnknownFate) {
		return nil, jsonrpc.Errorf(jsonrpc.CodeTimeout, "the fate of the statements is unknown: they may still be added; ask for the receipt of a hash to find out (%v)", err)
	}
	return nil, logapi.Refuse(err)
}

func (api *notaryAPI) add(ctx context.Context, hashes []string) (*Added, error) {
	if jsonrpc.CallerOf(ctx).ForeignPage { // rpc.cors must not open the other applications to a page
		return nil, fmt.Errorf("%w: a web page of another origin may not call notary_add", access.ErrDenied)
	}
	if err := api.admitStatements(ctx); err != nil {
		return nil, err
	}
	_, log, err := api.find(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, addTime)
	defer cancel()
	leaf, lsn, err := notary.Add(ctx, log, hashes)
	if err != nil {
		return nil, err
	}
	return &Added{logapi.Quantity(leaf), logapi.Quantity(lsn)}, nil
}

// GetPolicy returns the policy file with which anybody can verify receipts (c2sp.org/tlog-policy). It demands
// the signatures of a majority of the present members, and of a number of outside witnesses, by default 0.
// A new notary has no policy before its first mark; the error is then -32002, and the client may call again.
func (api *notaryAPI) GetPolicy(ctx context.Context, witnesses *int) (string, error) {
	n, _, err := api.find(ctx)
	if err != nil {
		return "", rpcError(err)
	}
	if witnesses == nil {
		witnesses = new(0)
	}
	ctx, cancel := context.WithTimeout(ctx, waitTime)
	defer cancel()
	policy, err := n.Policy(ctx, *witnesses)
	return policy, rpcError(err)
}

// rpcError adds the code to the error of a read.
func rpcError(err error) error {
	switch {
	case errors.Is(err, notary.ErrNotFound):
		return jsonrpc.Errorf(jsonrpc.CodeNotFound, "%v", err)
	case errors.Is(err, notary.ErrPending):
		return jsonrpc.Errorf(jsonrpc.CodeTimeout, "%v", err)
	case errors.Is(err, consensus.ErrInvalid):
		return jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "%v", err)
	case errors.Is(err, access.ErrDenied), errors.Is(err, access.ErrLogin):
		return jsonrpc.Errorf(jsonrpc.CodeUnauthorized, "%v", err)
	}
	return err
}

// serveFile serves a checkpoint or a tile.
func (api *notaryAPI) serveFile(w http.ResponseWriter, r *http.Request) {
	// No file is immutable, because a recovery may replace leaves. And a shared cache would ignore the rights.
	w.Header().Set("Cache-Control", "private, no-store")
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		w.Header().Set("Allow", "GET, HEAD")
		http.Error(w, "use GET; the method notary_add adds statements", http.StatusMethodNotAllowed)
		return
	}
	path := strings.TrimPrefix(r.URL.Path, filesPath)
	data, err := api.file(r.Context(), path)
	coded, _ := errors.AsType[*jsonrpc.Error](err)
	switch {
	case err == nil:
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		if strings.HasPrefix(path, "tile/") {
			w.Header().Set("Content-Type", "application/octet-stream")
		}
		_, _ = w.Write(data) // the client has left
	case errors.Is(err, access.ErrDenied):
		access.Refuse(w, err)
	case errors.Is(err, notary.ErrNotFound), coded != nil && coded.Code == jsonrpc.CodeMethodNotFound:
		http.Error(w, err.Error(), http.StatusNotFound)
	default:
		w.Header().Set("Retry-After", "1")
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}

func (api *notaryAPI) file(ctx context.Context, path string) ([]byte, error) {
	if strings.HasPrefix(path, "tile/entries/") || strings.HasPrefix(path, "tile/data/") {
		if err := api.admitStatements(ctx); err != nil {
			return nil, err
		}
	}
	n, _, err := api.find(ctx)
	if err != nil {
		return nil, err
	}
	return n.File(ctx, path)
}
