package logapi

import (
	"cmp"
	"context"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/importer"
	"ledgerd/rpc/jsonrpc"
)

// ImportProgress is the answer of log_import.
type ImportProgress struct {
	Staged    Quantity `json:"staged"`    // bytes that wait for the installation
	Installed bool     `json:"installed"` // clients see the imported state
}

// Import appends one command of an import to the log, and returns after the application has applied
// it. `ledgerd kv import` and `ledgerd zookeeper import` make the commands. A command may be repeated.
// The client needs the right to administer the application.
func (api *logAPI) Import(ctx context.Context, app string, command Bytes) (*ImportProgress, error) {
	client := access.ClientOf(ctx)
	if err := cmp.Or(client.Check(app, access.Admin), client.CheckMethod("log_import")); err != nil {
		return nil, jsonrpc.Errorf(jsonrpc.CodeUnauthorized, "%v", err)
	}
	if api.opts.Import == nil || !importer.IsCommand(command) {
		return nil, invalidParams("not a command of an import")
	}
	client.Audit("log_import", "app", jsonrpc.Shorten(app, maxSummaryRunes), "step", importer.Describe(command))
	result, err := api.opts.Import(ctx, app, command)
	if err != nil {
		return nil, logError(err)
	}
	if result.Err != nil {
		return nil, invalidParams("%s refuses the import: %v", app, result.Err)
	}
	return &ImportProgress{Quantity(result.Staged), result.Installed}, nil
}

// Import proposes a command of package importer to an application.
func (c Client) Import(ctx context.Context, app string, command []byte) (importer.Progress, error) {
	at, err := call[ImportProgress](ctx, c, "log_import", app, Bytes(command))
	return importer.Progress{Staged: int64(at.Staged), Installed: at.Installed}, err
}
