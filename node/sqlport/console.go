package sqlport

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/sql/dialect"
	"ledgerd/apps/sql/server"
	"ledgerd/rpc/jsonrpc"
)

// queryTime bounds a call of sql_query, with its wait for the client's earlier statements.
const queryTime = 10 * time.Second

// turns lets each client run one statement at a time. The statements take no slots of the JSON-RPC server,
// so a client cannot hold up the calls and traces of others.
type turns struct{ running sync.Map } // by client, a channel that is closed at the end of the statement

func (t *turns) take(ctx context.Context, client string) (release func(), err error) {
	for own := make(chan struct{}); ; {
		other, busy := t.running.LoadOrStore(client, own)
		if !busy {
			return func() { t.running.Delete(client); close(own) }, nil
		}
		select {
		case <-other.(chan struct{}):
		case <-ctx.Done():
			return nil, jsonrpc.Errorf(jsonrpc.CodeLimitExceeded, "other statements of this client still run")
		}
	}
}

// serveConsole adds the method sql_query(statement, [parameters]), with which the explorer reads the
// applications' tables.
func (s *service) serveConsole(rpc *jsonrpc.Server) {
	var turns turns
	rpc.Require(access.Right{Scope: access.Log, Level: access.Read}, name)
	rpc.RegisterFunc("sql_query", jsonrpc.Func2(func(ctx context.Context, sql string, params *[]string) (result server.Result, err error) {
		caller := jsonrpc.CallerOf(ctx)
		if caller.ForeignPage {
			return result, jsonrpc.Errorf(jsonrpc.CodeUnauthorized, "pages of other origins may not run queries")
		}
		// In an open network, a public port grants all rights, but must open no further application.
		if !s.gate.Enforced() && access.ClientOf(ctx).Check(access.Log, access.Admin) != nil {
			return result, jsonrpc.Errorf(jsonrpc.CodeUnauthorized, "without the application access, only clients on the node's machine may run queries")
		}
		ctx, cancel := context.WithTimeout(ctx, queryTime)
		defer cancel()
		client := access.ClientOf(ctx).Name()
		if !s.gate.Enforced() || client == access.Anonymous {
			client = "from " + caller.Client()
		}
		release, err := turns.take(ctx, client)
		if err != nil {
			return result, err
		}
		defer release()
		if params == nil {
			params = new([]string)
		}
		result, err = s.server.Query(ctx, access.Network(caller.Addr), sql, *params)
		if err != nil && ctx.Err() != nil {
			err = dialect.Errorf(dialect.QueryCanceled, "the statement has not ended within %v; a client of PostgreSQL may wait longer", queryTime)
		}
		return result, rpcError(err)
	}))
}

// rpcError gives the refusal of a statement its code. The data of the error is the SQLSTATE.
func rpcError(err error) error {
	e, ok := errors.AsType[*dialect.Error](err)
	if !ok {
		return err
	}
	code := jsonrpc.CodeDefault
	if e.Code == dialect.InsufficientRights {
		code = jsonrpc.CodeUnauthorized
	}
	return &jsonrpc.Error{Code: code, Message: strings.TrimSuffix(e.Message+". "+e.Hint, ". "), Data: e.Code}
}
