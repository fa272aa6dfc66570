package rpc

import (
	"context"
	"errors"
	"sync"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"

	"ledgerd/consensus"
	"ledgerd/rpc/jsonrpc"
)

// Snapshots makes and keeps the snapshots of a node. Its methods may be called concurrently.
type Snapshots interface {
	// Make returns a snapshot of everything that the ledger has applied. It returns the newest
	// existing snapshot if that is up to date.
	Make(ctx context.Context) (Snapshot, error)
	// List returns the kept snapshots, newest first.
	List() []Snapshot
}

// Snapshot is a file that replaces the log up to an LSN.
type Snapshot struct {
	LSN    consensus.LSN
	File   string // name without the folder
	Size   int64  // bytes
	SHA256 consensus.Digest
}

var (
	errNoSnapshots = errors.New("this node keeps no snapshots because it has no home folder")
	errNotTrusted  = errors.New("only authenticated or local clients may request a snapshot")
)

// ledgerSnapshot is the answer of ledger_snapshot, and an element of that of ledger_snapshots.
type ledgerSnapshot struct {
	LSN         hexutil.Uint64  `json:"lsn"`    // the last entry that the snapshot covers
	Digest      *hexutil.Bytes  `json:"digest"` // of the log up to lsn; null if trimmed
	BlockNumber *hexutil.Uint64 `json:"blockNumber"`
	BlockHash   *common.Hash    `json:"blockHash"` // newest block, whose state is included
	StateRoot   *common.Hash    `json:"stateRoot"`
	File        string          `json:"file"` // name in the folder snapshots of the node's home
	Size        hexutil.Uint64  `json:"size"` // bytes
	SHA256      hexutil.Bytes   `json:"sha256"`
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

// Snapshot makes a snapshot of the node: a file in its home that serves as a backup and as the
// start of another node. If the newest snapshot is up to date, it is returned instead. Concurrent
// callers share one snapshot. If the snapshot takes longer than an answer may, it continues after
// the request, and ledger_snapshots returns it later. Only authenticated or local clients may call
// this method.
func (api *ledgerAPI) Snapshot(ctx context.Context) (*ledgerSnapshot, error) {
	switch {
	case api.opts.Snapshots == nil:
		return nil, errNoSnapshots
	case !jsonrpc.CallerOf(ctx).Trusted():
		return nil, errNotTrusted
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
func (api *ledgerAPI) Snapshots(ctx context.Context) ([]*ledgerSnapshot, error) {
	if api.opts.Snapshots == nil {
		return nil, errNoSnapshots
	}
	forms := []*ledgerSnapshot{}
	for _, s := range api.opts.Snapshots.List() {
		form, err := api.snapshotForm(ctx, s)
		if err != nil {
			return nil, err
		}
		forms = append(forms, form)
	}
	return forms, nil
}

// makeSnapshot returns the running attempt or starts one, unless ctx has ended or the server is
// stopping. The attempt ends with the server. It takes no slot for expensive requests, because
// there is only one attempt at a time and its duration is not bounded.
func (n *node) makeSnapshot(ctx context.Context) (*snapshotAttempt, error) {
	n.making.Lock()
	defer n.making.Unlock()
	if n.making.attempt != nil {
		return n.making.attempt, nil
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	attempt := &snapshotAttempt{over: make(chan struct{})}
	err := n.rpc.Go(func(ctx context.Context) {
		attempt.made, attempt.err = n.opts.Snapshots.Make(ctx)
		n.making.Lock()
		n.making.attempt = nil
		n.making.Unlock()
		close(attempt.over)
	})
	if err != nil {
		return nil, err
	}
	n.making.attempt = attempt
	return attempt, nil
}

func (n *node) snapshotForm(ctx context.Context, s Snapshot) (*ledgerSnapshot, error) {
	form := &ledgerSnapshot{LSN: hexutil.Uint64(s.LSN), File: s.File, Size: hexutil.Uint64(s.Size), SHA256: s.SHA256[:]}
	if head, err := n.backend.Fingerprint(s.LSN); err == nil {
		if h := n.backend.HeaderByHash(common.Hash(head)); h != nil {
			hash, root := h.Hash(), h.Root
			form.BlockNumber, form.BlockHash, form.StateRoot = (*hexutil.Uint64)(new(h.Number.Uint64())), &hash, &root
		}
	}
	if n.log == nil {
		return form, nil
	}
	switch entries, err := n.log.Read(ctx, s.LSN, s.LSN+1); {
	case errors.Is(err, consensus.ErrTrimmed):
	case err != nil:
		return nil, logError(err)
	case len(entries) > 0:
		digest := hexutil.Bytes(entries[0].Digest[:])
		form.Digest = &digest
	}
	return form, nil
}
