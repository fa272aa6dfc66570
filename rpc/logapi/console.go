package logapi

import (
	"context"
	"time"

	"ledgerd/apps/kit/access"
	"ledgerd/rpc/jsonrpc"
)

// Traffic is the answer of log_traffic.
type Traffic struct {
	Bounds []float64     `json:"bounds"` // of the latency's buckets, in seconds
	Steps  []TrafficStep `json:"steps"`  // oldest first, without gaps; the last one ends now
}

// A TrafficStep has the requests that have ended in a span of time.
type TrafficStep struct {
	End       int64                    `json:"end"` // in milliseconds since 1970, on the node's clock
	Seconds   float64                  `json:"seconds"`
	Protocols map[string]RequestCounts `json:"protocols"` // those with requests, named as in ledgerd_requests_total
}

// RequestCounts counts the requests of one protocol.
type RequestCounts struct {
	OK      uint64 `json:"ok"`
	Refused uint64 `json:"refused"` // the request was at fault
	Failed  uint64 `json:"failed"`  // the node could not serve it
	// The requests that took at most each bound, and then all timed requests. Streams and long polls are not timed.
	Within []uint64 `json:"within"`
}

// Traffic returns the requests that this node has served in the last seconds, up to a day, by protocol. A step
// has 10 s for up to an hour, and otherwise 5 min. The history begins at the node's start. It needs the right
// metrics:read.
func (api *logAPI) Traffic(ctx context.Context, seconds uint32) (Traffic, error) {
	if api.opts.Traffic == nil {
		return Traffic{}, invalidParams("this node counts no requests")
	} else if !api.server.Enforced() && access.ClientOf(ctx).Check(access.Log, access.Admin) != nil { // a public port does not serve /metrics
		return Traffic{}, jsonrpc.Errorf(jsonrpc.CodeUnauthorized, "without the application access, only clients on the node's machine may see its traffic")
	}
	return api.opts.Traffic(time.Duration(seconds) * time.Second), nil
}

// MaxBackupSnapshots bounds Backup.Snapshots.
const MaxBackupSnapshots = 100

// Backup is the answer of log_backup.
type Backup struct {
	From      *BackupPoint  `json:"from"` // the oldest position that a restore can reach; null: none is known
	To        *BackupPoint  `json:"to"`
	Snapshots []BackupPoint `json:"snapshots"`         // the newest 100 in that range, oldest first
	Retention string        `json:"retention"`         // in the words of the settings
	Problem   string        `json:"problem,omitempty"` // why the last attempt has failed
}

// A BackupPoint is a position in the log.
type BackupPoint struct {
	LSN            Quantity `json:"lsn"`
	MilliTimestamp Quantity `json:"milliTimestamp"` // of that entry
}

// Backup returns the range that this node's backup can restore, by the names of its objects, or null if the node
// makes no backup. log_progress says how much of it is verified. The reason of a failure needs the right
// log:admin, because it may name the backup's place.
func (api *logAPI) Backup(ctx context.Context) (b *Backup) {
	if api.opts.Backup != nil {
		b = api.opts.Backup()
	}
	if b != nil && b.Problem != "" && access.ClientOf(ctx).Check(access.Log, access.Admin) != nil {
		b.Problem = "the node's log has the reason; a client needs the right log:admin to see it"
	}
	return b
}
