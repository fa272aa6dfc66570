package sqlport

import (
	"context"
	"errors"
	"strings"
	"time"

	"ledgerd/apps/sql/dialect"
	"ledgerd/apps/sql/server"
	"ledgerd/consensus/access"
	"ledgerd/rpc/jsonrpc"
)

// queryPatience is the time for which sql_query waits for a slot of the JSON-RPC server.
const queryPatience = 5 * time.Second

// serveConsole adds the method sql_query(statement, [parameters]), with which the explorer reads the
// applications' tables.
func (s *service) serveConsole(rpc *jsonrpc.Server) {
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
		release, err := rpc.AcquireHeavy(ctx, true, queryPatience)
		if err != nil {
			return result, err
		}
		defer release()
		if params == nil {
			params = new([]string)
		}
		result, err = s.server.Query(ctx, caller.QuotaKey(), sql, *params)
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
