package sqlport

import (
	"cmp"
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

// queryTime bounds a call of the console, with its wait for the client's earlier statements.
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

// serveConsole adds the methods with which the explorer reads the applications' tables and PostgreSQL's activity:
// sql_query(statement, [parameters]) and sql_activity(database).
func (s *service) serveConsole(rpc *jsonrpc.Server) {
	rpc.Require(access.Right{Scope: access.Log, Level: access.Read}, name)
	rpc.RegisterFunc("sql_query", jsonrpc.Func2(func(ctx context.Context, sql string, params *[]string) (result server.Result, err error) {
		err = s.inTurn(ctx, func(ctx context.Context, from string) error {
			result, err = s.server.Query(ctx, from, sql, *cmp.Or(params, new([]string)))
			return err
		})
		return result, err
	}))
	rpc.RegisterFunc("sql_activity", jsonrpc.Func1(func(ctx context.Context, database string) (result activity, err error) {
		err = s.inTurn(ctx, func(ctx context.Context, from string) error {
			result, err = s.activity(ctx, from, database)
			return err
		})
		return result, err
	}))
}

// inTurn calls run for a caller that may use the console, after the caller's earlier statements and for at
// most queryTime. from is the caller's access.Network.
func (s *service) inTurn(ctx context.Context, run func(ctx context.Context, from string) error) error {
	caller := jsonrpc.CallerOf(ctx)
	if caller.ForeignPage {
		return jsonrpc.Errorf(jsonrpc.CodeUnauthorized, "pages of other origins may not run queries")
	}
	// In an open network, a public port grants all rights, but must open no further application.
	if !s.gate.Enforced() && access.ClientOf(ctx).Check(access.Log, access.Admin) != nil {
		return jsonrpc.Errorf(jsonrpc.CodeUnauthorized, "without the application access, only clients on the node's machine may run queries")
	}
	ctx, cancel := context.WithTimeout(ctx, queryTime)
	defer cancel()
	client := access.ClientOf(ctx).Name()
	if !s.gate.Enforced() || client == access.Anonymous {
		client = "from " + caller.Client()
	}
	release, err := s.turns.take(ctx, client)
	if err != nil {
		return err
	}
	defer release()
	if err = run(ctx, access.Network(caller.Addr)); err != nil && ctx.Err() != nil {
		err = dialect.Errorf(dialect.QueryCanceled, "the statement has not ended within %v; a client of PostgreSQL may wait longer", queryTime)
	}
	return rpcError(err)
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
