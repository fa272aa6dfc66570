package logapi

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/rpc/jsonrpc"
)

// Snapshots makes and keeps the snapshots of a node. Its methods may be called concurrently.
type Snapshots interface {
	// Make returns a snapshot of everything that the node has applied. It returns the newest
	// existing snapshot if that is up to date.
	Make(ctx context.Context) (Snapshot, error)
	// List returns the kept snapshots, newest first.
	List() []Snapshot
	// ReadAt reads from the file of a kept snapshot, like an io.ReaderAt.
	ReadAt(s Snapshot, offset int64, p []byte) (int, error)
}

// Snapshot is a file that replaces the log up to an LSN.
type Snapshot struct {
	LSN    consensus.LSN
	File   string // name without the directory
	Size   int64  // bytes
	SHA256 consensus.Digest
	Apps   []string // in the file

	ClosedBytes int64 // of the closed files that it names
}

var errNoSnapshots = errors.New("this node keeps no snapshots because it has no home directory")

// SnapshotInfo is the answer of log_snapshot, and an element of the answer of log_snapshots.
type SnapshotInfo struct {
	LSN         Quantity  `json:"lsn"`         // the last entry that the snapshot covers
	Digest      *Bytes    `json:"digest"`      // of the log up to lsn; null if trimmed
	BlockNumber *Quantity `json:"blockNumber"` // null without a chain, like blockHash and stateRoot
	BlockHash   *Bytes    `json:"blockHash"`   // newest block, whose state is included
	StateRoot   *Bytes    `json:"stateRoot"`
	File        string    `json:"file"` // name in the directory snapshots of the node's home
	Size        Quantity  `json:"size"` // bytes
	SHA256      Bytes     `json:"sha256"`
	Apps        []string  `json:"apps"` // in the file; an application that has failed is left out
	// ClosedBytes is the size of the old blocks and messages that the file only names (docs/history.md).
	ClosedBytes Quantity `json:"closedBytes,omitempty"`
}

// snapshotInMaking is the current attempt, which all concurrent callers share.
type snapshotInMaking struct {
	sync.Mutex
	attempt *snapshotAttempt // nil: none
}

type snapshotAttempt struct {
	over chan struct{} // closed when the other fields are set
	made Snapshot
	err  error
}

// Snapshot makes a snapshot of the node: a file in its home that serves for repairs and as the
// start of another node. With closedBytes, the file alone is no backup: `ledgerd snapshot create --out` makes one.
// If the newest snapshot is up to date, it is returned instead. Concurrent
// callers share one snapshot. If the snapshot takes longer than an answer may, it continues after
// the request, and log_snapshots returns it later. It needs the right log:admin.
func (api *logAPI) Snapshot(ctx context.Context) (*SnapshotInfo, error) {
	if api.opts.Snapshots == nil {
		return nil, errNoSnapshots
	}
	attempt, err := api.makeSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	select {
	case <-attempt.over:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if attempt.err != nil {
		return nil, attempt.err
	}
	return api.snapshotForm(ctx, attempt.made)
}

// Snapshots returns the snapshots that the node keeps, newest first.
func (api *logAPI) Snapshots(ctx context.Context) ([]*SnapshotInfo, error) {
	if api.opts.Snapshots == nil {
		return nil, errNoSnapshots
	}
	forms := []*SnapshotInfo{}
	for _, s := range api.opts.Snapshots.List() {
		form, err := api.snapshotForm(ctx, s)
		if err != nil {
			return nil, err
		}
		forms = append(forms, form)
	}
	return forms, nil
}

// snapshotPartBytes is the size of an answer of log_readSnapshot.
const snapshotPartBytes = 1 << 20

// ReadSnapshot returns up to 1 MiB of the file of a kept snapshot, from an offset in the file on. It needs
// the right log:admin, and APP:raw for each application in the file. A file with the clients lets its reader
// log in as others, so it also needs APP:admin for each application. An unknown snapshot is -32001.
func (api *logAPI) ReadSnapshot(ctx context.Context, sha256 Bytes, offset Quantity) (Bytes, error) {
	if api.opts.Snapshots == nil {
		return nil, errNoSnapshots
	}
	kept := api.opts.Snapshots.List()
	i := slices.IndexFunc(kept, func(s Snapshot) bool { return bytes.Equal(s.SHA256[:], sha256) })
	if i < 0 {
		return nil, jsonrpc.Errorf(jsonrpc.CodeNotFound, "the node keeps no snapshot with this hash; newer ones may have replaced it")
	}
	for _, app := range kept[i].Apps {
		client := access.ClientOf(ctx)
		if err := client.Check(app, access.Admin); !client.Granted().Allows(app, access.Admin) && slices.Contains(kept[i].Apps, access.App) {
			return nil, err
		}
		if err := client.Check(app, access.Raw); err != nil && app != access.App && !api.mayRead(ctx, app) { // nobody has access:raw
			return nil, err
		}
	}
	if uint64(offset) >= uint64(kept[i].Size) {
		return nil, invalidParams("offset %d: the file has %d bytes", offset, kept[i].Size)
	}
	size := int(min(kept[i].Size-int64(offset), snapshotPartBytes))
	if err := jsonrpc.Reserve(ctx, 3*size); err != nil { // with its hexadecimal form
		return nil, err
	}
	part := make([]byte, size)
	_, err := api.opts.Snapshots.ReadAt(kept[i], int64(offset), part)
	return part, err
}

// makeSnapshot returns the running attempt or starts one, unless ctx has ended or the server is
// stopping. The attempt ends with the server. It takes no slot for expensive requests, because
// there is only one attempt at a time and its duration is not bounded.
func (api *logAPI) makeSnapshot(ctx context.Context) (*snapshotAttempt, error) {
	api.making.Lock()
	defer api.making.Unlock()
	if api.making.attempt != nil {
		return api.making.attempt, nil
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	attempt := &snapshotAttempt{over: make(chan struct{})}
	err := api.server.Go(func(ctx context.Context) {
		attempt.made, attempt.err = api.opts.Snapshots.Make(ctx)
		api.making.Lock()
		api.making.attempt = nil
		api.making.Unlock()
		close(attempt.over)
	})
	if err != nil {
		return nil, err
	}
	api.making.attempt = attempt
	return attempt, nil
}

func (api *logAPI) snapshotForm(ctx context.Context, s Snapshot) (*SnapshotInfo, error) {
	form := &SnapshotInfo{LSN: Quantity(s.LSN), File: s.File, Size: Quantity(s.Size), SHA256: s.SHA256[:], Apps: s.Apps, ClosedBytes: Quantity(s.ClosedBytes)}
	if api.chain != nil {
		if b, ok := api.chain.BlockAt(s.LSN); ok {
			form.BlockNumber, form.BlockHash, form.StateRoot = new(Quantity(b.Number)), new(Bytes(b.Hash[:])), new(Bytes(b.StateRoot[:]))
		}
	}
	switch entries, err := api.log.Read(ctx, s.LSN, s.LSN+1); {
	case errors.Is(err, consensus.ErrTrimmed):
	case err != nil:
		return nil, logError(err)
	case len(entries) > 0:
		form.Digest = new(Bytes(entries[0].Digest[:]))
	}
	return form, nil
}
