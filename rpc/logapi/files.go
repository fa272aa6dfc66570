package logapi

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/rpc/jsonrpc"
)

// FileHealth says where a member has the closed files of an application, in bytes (docs/history.md).
type FileHealth struct {
	Local      Quantity `json:"local"`           // on its disk
	Evicted    Quantity `json:"evicted"`         // only in its backup
	Unverified Quantity `json:"unverified"`      // they should be in its backup, and it has yet to confirm that
	Missing    Quantity `json:"missing"`         // it must still copy or repair them, or its backup does not answer
	Pruned     Quantity `json:"pruned"`          // its operator has given them up, and its backup lacks them
	Stored     Quantity `json:"stored"`          // read back from its backup, whether they are evicted or not
	Place      Quantity `json:"place,omitempty"` // equal for members that evict into the same backup.url with the same key
}

func newFileHealth(f consensus.FileHealth) FileHealth {
	return FileHealth{Quantity(f.Local), Quantity(f.Evicted), Quantity(f.Unverified), Quantity(f.Missing), Quantity(f.Pruned), Quantity(f.Stored), Quantity(f.Place)}
}

// A HistoryRisk says that the closed files of an application have at most one complete copy.
type HistoryRisk struct {
	Lost bool // no member that answers has one
	Text string
}

// HistoryRisks judges the members' own reports about their closed files.
func (p Positions) HistoryRisks() (risks []HistoryRisk) {
	reports := make(map[string][]FileHealth)
	for _, m := range p.Members {
		for _, app := range m.Apps {
			if f := app.Files; max(f.Local, f.Evicted, f.Unverified, f.Missing, f.Pruned) > 0 {
				reports[app.Name] = append(reports[app.Name], f)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(reports)) {
		complete := slices.DeleteFunc(reports[name], func(f FileHealth) bool { return f.Missing > 0 || f.Pruned > 0 })
		if len(complete) == 0 {
			risks = append(risks, HistoryRisk{true, fmt.Sprintf("no member that answers can vouch for the whole history of %s; each reports missing or pruned files", name)})
		} else if !slices.ContainsFunc(complete, func(f FileHealth) bool { return max(f.Evicted, f.Unverified) == 0 || f.Place != complete[0].Place }) {
			risks = append(risks, HistoryRisk{false, fmt.Sprintf("one backup and its key are the only copy of the old data of %s", name)})
		}
	}
	return risks
}

// ReadClosedFile returns up to 1 MiB of a closed file that a snapshot names, from an offset in the file on. A
// shorter answer is the last one. It needs the rights log:admin and APP:raw.
func (api *logAPI) ReadClosedFile(ctx context.Context, app, name string, offset Quantity) (Bytes, error) {
	parsed, ok := filestore.ParseName(name)
	if api.opts.ReadFile == nil {
		return nil, errNoSnapshots
	} else if !ok || offset > filestore.MaxBytes {
		return nil, invalidParams("want the name ID-HASH, and an offset of at most %d", filestore.MaxBytes)
	} else if err := access.ClientOf(ctx).Check(app, access.Raw); err != nil && !api.mayRead(ctx, app) {
		return nil, err
	} else if err := jsonrpc.Reserve(ctx, filestore.MaxBytes+3*snapshotPartBytes); err != nil {
		return nil, err
	}
	part := make([]byte, snapshotPartBytes)
	size, err := api.opts.ReadFile(ctx, app, parsed, int64(offset), part)
	return part[:size], err
}

// ClosedFile downloads a closed file. The caller verifies it.
func (c Client) ClosedFile(ctx context.Context, app string, name filestore.Name) (data []byte, _ error) {
	for {
		part, err := call[Bytes](ctx, c, "log_readClosedFile", app, name.String(), Quantity(len(data)))
		if data = append(data, part...); err != nil || len(part) < snapshotPartBytes || len(data) > filestore.MaxBytes {
			return data, err
		}
	}
}
