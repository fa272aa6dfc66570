package offline

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/node"
	"ledgerd/node/home"
	"ledgerd/node/statesync"
	"ledgerd/node/supervisor"
)

// Verification is the result of replaying the log for one application.
type Verification struct {
	App      string        `json:"app"`
	LSN      consensus.LSN `json:"lsn"`    // up to which the node has applied the log
	Stored   string        `json:"stored"` // state hash there, with 0x: for a chain, the hash of its head
	Replayed string        `json:"replayed"`
	Equal    bool          `json:"equal"`
	// Dropped: the log no longer has the entries or payloads of the application, so they were not replayed.
	Dropped bool `json:"dropped,omitempty"`
	// FromBlocks: the log lacks its beginning or old payloads, so the chain's blocks were executed instead.
	// With Dropped, the node has pruned some of these blocks.
	FromBlocks bool `json:"fromBlocks,omitempty"`

	Block *uint64 `json:"block,omitempty"` // number of the head; nil if the application is no chain
	// The first different block, and its position in the log.
	FirstDifferent    uint64        `json:"firstDifferent,omitempty"`
	FirstDifferentLSN consensus.LSN `json:"firstDifferentLsn,omitempty"`
}

// Verify replays the log of a home into new applications in a temporary directory, and compares each
// with the stored one. The results are in the order of the applications' names. Verify calls progress
// with an application, its current LSN and its last one. If neither the log nor the backup has the
// beginning with its payloads, a statesync.Chain executes its blocks instead, and progress gets their numbers.
//
// Errors: consensus.ErrDiverged if a vote on an atomic entry differs from the recorded one;
// consensus.ErrTrimmed if the beginning is gone and there is no chain; apply.ErrLogBehind if the
// end of the log is missing; as of node.Open and statesync.Chain.VerifyBlocks.
func Verify(ctx context.Context, opts node.Options, progress func(app string, done, total uint64)) (all []Verification, err error) {
	s, err := node.OpenStopped(ctx, opts)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	if err := checkEnd(ctx, s); err != nil {
		return nil, fmt.Errorf("verify: %w", err)
	}
	fromBlocks := false
	if trimmed := s.Log.Trimmed(); trimmed > 0 {
		_, err := s.Log.Read(ctx, 1, 2)
		_, hasChain := s.Apps.Blockchain().(statesync.Chain)
		if fromBlocks = hasChain && errors.Is(err, consensus.ErrTrimmed); err != nil && !fromBlocks {
			return nil, fmt.Errorf("verify: the log begins after lsn %d: %w", trimmed, err)
		}
	}
	dir, err := os.MkdirTemp("", "ledgerd-verify-")
	if err != nil {
		return nil, fmt.Errorf("%w a temporary directory: %w", home.ErrCannotCreate, err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if err := s.Apps.PrepareReplay(); err != nil {
		return nil, err
	}
	running := s.Apps.Running()
	for _, name := range slices.Sorted(maps.Keys(running)) {
		if name == consensus.AppAtomic { // it has no state
			continue
		}
		stored, tell := running[name], func(done, total uint64) { progress(name, done, total) }
		_, isChain := stored.App.(statesync.Chain)
		v, err := Verification{}, consensus.ErrTrimmed
		if !isChain || !fromBlocks {
			v, err = verifyApp(ctx, s, stored, filepath.Join(dir, name), tell)
		}
		if isChain && errors.Is(err, consensus.ErrTrimmed) {
			v, err = verifyBlocks(ctx, s, stored, filepath.Join(dir, name+".blocks"), tell)
		}
		if errors.Is(err, filestore.ErrPruned) {
			v = Verification{App: name, LSN: stored.App.Applied(), Dropped: true, FromBlocks: true}
		} else if v.Dropped = !stored.Kind.Essential && errors.Is(err, consensus.ErrTrimmed); err != nil && !v.Dropped {
			return nil, fmt.Errorf("verify application %s: %w", name, err)
		}
		all = append(all, v)
	}
	return all, nil
}

// checkEnd returns an error unless all applications are open, and the log reaches the last entry that they
// have applied.
func checkEnd(ctx context.Context, s *node.Stopped) error {
	for _, err := range s.Apps.Failures() {
		return err
	}
	if err := s.Log.Connect(ctx); err != nil {
		return err
	}
	tail, err := s.Log.Tail(ctx, consensus.Fast)
	if err != nil {
		return err
	}
	for name, r := range s.Apps.Running() {
		if applied := r.App.Applied(); applied >= tail {
			return fmt.Errorf("application %s: %w: applied up to lsn %d, the log ends before lsn %d (after a crash, start the node once)", name, apply.ErrLogBehind, applied, tail)
		}
	}
	return nil
}

// verifyBlocks is verifyApp for a statesync.Chain that the log cannot replay. A difference is an error.
func verifyBlocks(ctx context.Context, s *node.Stopped, stored supervisor.Instance, dir string, progress func(done, total uint64)) (Verification, error) {
	// The node's own log, because the archive would search the backup for each old block.
	if err := stored.App.(statesync.Chain).VerifyBlocks(ctx, dir, s.Log.Log.Read, progress); err != nil {
		return Verification{}, err
	}
	head := s.Apps.Blockchain().Head()
	hash := "0x" + head.Hash.String()
	return Verification{App: stored.Kind.Name, LSN: stored.App.Applied(), Stored: hash, Replayed: hash, Equal: true, FromBlocks: true, Block: &head.Block}, nil
}

// verifyApp replays an application in the directory dir.
func verifyApp(ctx context.Context, s *node.Stopped, stored supervisor.Instance, dir string, progress func(done, total uint64)) (v Verification, err error) {
	v = Verification{App: stored.Kind.Name, LSN: stored.App.Applied()} // the log may have further entries
	var replica apps.App
	chain, isChain := stored.App.(apply.Blockchain)
	if isChain {
		replica, err = chain.Replica(ctx, dir)
	} else {
		replica, err = s.Apps.States().OpenReplica(v.App, dir)
	}
	if err != nil {
		return v, err
	}
	defer func() { err = errors.Join(err, replica.Close()) }()
	if err := s.Apps.Replay(ctx, stored, replica, v.LSN, progress); err != nil {
		return v, err
	}
	was, err := stored.App.StateHash()
	is, failed := replica.StateHash()
	v.Stored, v.Replayed, v.Equal = "0x"+was.String(), "0x"+is.String(), was == is
	if isChain {
		v.Block, err = new(chain.Head().Block), errors.Join(err, replica.(apply.Blockchain).Drain(ctx))
	}
	if isChain && !v.Equal {
		first := chain.FirstDifference(replica)
		v.FirstDifferent, v.FirstDifferentLSN = first.Block, first.LSN
	}
	return v, errors.Join(err, failed)
}
