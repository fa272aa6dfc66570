package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"golang.org/x/sync/errgroup"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
	"ledgerd/ledger"
	"ledgerd/node/home"
)

// Verification is the result of replaying the log for one application.
type Verification struct {
	App      string        `json:"app"`
	LSN      consensus.LSN `json:"lsn"`    // up to which the node has applied the log
	Stored   common.Hash   `json:"stored"` // fingerprint of the state there: for the ledger, the hash of its head
	Replayed common.Hash   `json:"replayed"`
	Equal    bool          `json:"equal"`
	// Dropped: the log no longer has the payloads of the application, so they were not replayed.
	Dropped bool `json:"dropped,omitempty"`

	Block uint64 `json:"block,omitempty"` // number of the ledger's head
	// The first different block, and its position in the log.
	FirstDifferent    uint64        `json:"firstDifferent,omitempty"`
	FirstDifferentLSN consensus.LSN `json:"firstDifferentLsn,omitempty"`
}

// Verify replays the log of a home into new applications in a temporary folder, and compares each
// with the stored one. The results are in the order of the applications' names. The home must not
// be in use. Verify calls progress with an application, its current LSN and its last one. Errors:
// as of Open; consensus.ErrTrimmed if the beginning of the log is trimmed; view.ErrLogBehind if the
// end of the log is missing.
func Verify(ctx context.Context, opts Options, progress func(app string, done, total uint64)) (all []Verification, err error) {
	n, err := openStopped(ctx, opts)
	defer func() { err = errors.Join(err, n.Close()) }()
	if err != nil {
		return nil, err
	}
	n.verifying = true
	if err := n.wholeLog(ctx); err != nil {
		return nil, fmt.Errorf("verify: %w", err)
	}
	dir, err := os.MkdirTemp("", "ledgerd-verify-")
	if err != nil {
		return nil, fmt.Errorf("%w a temporary folder: %w", home.ErrCannotCreate, err)
	}
	n.onClose(func() error { return os.RemoveAll(dir) })
	for _, name := range slices.Sorted(maps.Keys(n.stored())) {
		verify := n.verifyApp
		if name == ledger.App {
			verify = n.verifyLedger
		}
		v, err := verify(ctx, name, filepath.Join(dir, name), func(done, total uint64) { progress(name, done, total) })
		if v.Dropped = name != ledger.App && errors.Is(err, consensus.ErrTrimmed); err != nil && !v.Dropped {
			return nil, fmt.Errorf("verify application %s: %w", name, err)
		}
		all = append(all, v)
	}
	return all, nil
}

// stored returns the applications of a stopped node.
func (n *Node) stored() map[string]view.App {
	apps := map[string]view.App{ledger.App: n.ledger}
	for name, r := range n.apps.running {
		apps[name] = r.app
	}
	return apps
}

// wholeLog returns an error unless all applications are open, and the log has all entries that they
// have applied.
func (n *Node) wholeLog(ctx context.Context) error {
	for _, f := range n.apps.failed {
		return f.err
	}
	if trimmed := n.log.Trimmed(); trimmed > 0 {
		return fmt.Errorf("the log begins after lsn %d: %w", trimmed, consensus.ErrTrimmed)
	}
	tail, err := n.log.Tail(ctx, consensus.Fast)
	if err != nil {
		return err
	}
	for name, app := range n.stored() {
		if applied := app.Applied(); applied >= tail {
			return fmt.Errorf("application %s: %w: applied up to lsn %d, the log ends before lsn %d", name, view.ErrLogBehind, applied, tail)
		}
	}
	return nil
}

// verifyLedger replays the ledger in the directory dir. Before, it compares the stored accounts and
// slots with the head, whose hash covers them.
func (n *Node) verifyLedger(ctx context.Context, name, dir string, progress func(done, total uint64)) (v Verification, err error) {
	if err := n.ledger.VerifyState(ctx); err != nil {
		return v, err
	}
	fresh := newNode(n.opts) // with metrics of its own
	fresh.stopped, fresh.forks = true, n.forks
	replayed, err := ledger.Open(dir, n.opts.Genesis, fresh.ledgerOptions())
	if err != nil {
		return v, err
	}
	defer func() { err = errors.Join(err, replayed.Close()) }()
	v = Verification{App: name, LSN: n.ledger.Applied()} // the log may have further entries
	if err := replay(ctx, replayed, n.log, uint64(v.LSN), progress); err != nil {
		return v, err
	}
	if err := replayed.Drain(ctx); err != nil { // the last block is applied but may not be published
		return v, err
	}
	return compare(v, n.ledger, replayed), nil
}

// verifyApp replays an application beside the ledger in the directory dir.
func (n *Node) verifyApp(ctx context.Context, name, dir string, progress func(done, total uint64)) (v Verification, err error) {
	replayed, err := n.openApp(name, dir)
	if err != nil {
		return v, err
	}
	defer func() { err = errors.Join(err, replayed.Close()) }()
	stored := n.apps.running[name]
	v = Verification{App: name, LSN: stored.app.Applied()}
	if err := replayed.Advance(ctx, stored.from-1); err != nil {
		return v, err
	}
	host, err := view.NewHost(n.log, view.Options{})
	if err != nil {
		return v, err
	}
	player, err := host.Add(name, limited{replayed, v.LSN}, view.AppOptions{})
	if err != nil {
		return v, err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var g errgroup.Group
	g.Go(func() error { return host.Run(ctx) })
	err = waitApplied(ctx, player.Applied, uint64(v.LSN), player.Done(), progress)
	if player.Applied() < v.LSN {
		err = cmp.Or(err, player.Err())
	}
	stop()
	if err := cmp.Or(g.Wait(), err); err != nil {
		return v, err
	}
	was, err := stored.app.Digest()
	is, failed := replayed.Digest()
	v.Stored, v.Replayed, v.Equal = common.Hash(was), common.Hash(is), was == is
	return v, errors.Join(err, failed)
}

// A limited application applies no batch after an LSN, so its state stays the one there. It stops
// instead.
type limited struct {
	view.App
	last consensus.LSN
}

// Advance implements view.App.
func (l limited) Advance(ctx context.Context, lsn consensus.LSN) error {
	return l.App.Advance(ctx, min(lsn, l.last))
}

// Apply implements view.App.
func (l limited) Apply(ctx context.Context, b view.Batch) ([]any, error) {
	if b.Entries[0].LSN > l.last {
		return nil, fmt.Errorf("the state is wanted at lsn %d", l.last)
	}
	return l.App.Apply(ctx, b)
}

// replay plays log into l up to the LSN last.
func replay(ctx context.Context, l *ledger.Ledger, log ledger.Log, last uint64, progress func(done, total uint64)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var g errgroup.Group
	failed := make(chan struct{})
	g.Go(func() error {
		defer close(failed)
		return l.Run(ctx, log)
	})
	err := waitApplied(ctx, l.Applied, last, failed, progress)
	cancel()
	return errors.Join(g.Wait(), err)
}

// waitApplied waits until an application has applied the log up to last, or failed is closed.
func waitApplied(ctx context.Context, of func() consensus.LSN, last uint64, failed <-chan struct{}, progress func(done, total uint64)) error {
	ticker := time.NewTicker(10 * time.Millisecond)
	defer ticker.Stop()
	for {
		applied := uint64(of())
		progress(min(applied, last), last)
		if applied >= last {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-failed:
			return nil // who closed it has the error
		case <-ticker.C:
		}
	}
}

// compare finds the first different block. Because each block contains the hash of its parent, all
// later blocks differ too, so a binary search finds it.
func compare(v Verification, stored, replayed *ledger.Ledger) Verification {
	hash := func(l *ledger.Ledger, number uint64) common.Hash {
		if h := l.HeaderByNumber(number); h != nil {
			return h.Hash()
		}
		return common.Hash{}
	}
	v.Block = stored.CurrentHeader().Number.Uint64()
	v.Stored, v.Replayed = stored.CurrentHeader().Hash(), hash(replayed, v.Block)
	if v.Equal = v.Stored == v.Replayed; v.Equal {
		return v
	}
	v.FirstDifferent = uint64(sort.Search(int(v.Block), func(i int) bool {
		return hash(stored, uint64(i)) != hash(replayed, uint64(i))
	}))
	if h := stored.HeaderByNumber(v.FirstDifferent); h != nil {
		if p, ok := ledger.PositionOf(h); ok {
			v.FirstDifferentLSN = p.LSN
		}
	}
	return v
}
