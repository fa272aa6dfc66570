package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/store"
	"ledgerd/consensus/wait"
	"ledgerd/node/snapshot"
)

// A node was away, and all other nodes have trimmed its next entries. It continues from a snapshot:
//
//	Run     fetch a newer snapshot, verify it, and let a quorum confirm it (join.go)
//	        return a Rejoin; until then, the node serves its old data
//	Open    make a new log and applications beside the data  after a crash: the old data
//	        the new log takes over the votes of the old one
//	        (store.Rejoin)
//	        exchange the two directories                     after a crash: the old or the new data
//	        open the node as usual                           (snapshot.CleanUp)
//
// A member stays a member, if its engine can continue from the snapshot (EngineKind.MissingBefore),
// or if a host keeps the segment. Any other node becomes an observer.

// A Rejoin is the error of Run if the node must continue from a snapshot. The caller opens the node
// again with it (Options.Rejoin).
type Rejoin struct {
	path string
	lsn  consensus.LSN // of the snapshot
}

func (r *Rejoin) Error() string { return fmt.Sprintf("restart from a snapshot at lsn %d", r.lsn) }

const (
	// rejoinDelay is how long the next entry must be missing on every peer before the node
	// rejoins. A briefly absent peer may still have it.
	rejoinDelay = 5 * time.Second
	// rejoinPause is the time until the next attempt after a snapshot could not replace the data.
	rejoinPause = 10 * time.Minute
)

// watchBehind makes Run return a Rejoin if the node can only continue from a snapshot.
func (n *Node) watchBehind(ctx context.Context) error {
	if n.peers == nil || n.snapshots == nil {
		return nil
	}
	delay := rejoinDelay
	if n.rejoinFailed {
		delay = rejoinPause
	}
	since, told, from := time.Now(), false, new(fetcher)
	for range wait.Ticks(ctx, time.Second) {
		s := n.log.Status()
		if s.Loglet.State != consensus.StateTrimmed {
			since, told = time.Now(), false
			continue
		}
		if time.Since(since) < delay {
			continue
		}
		r, err := n.fetchAhead(ctx, from, s)
		switch {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			n.opts.Logger.Warn("the other nodes have trimmed the next entries; continuing from a snapshot", "lsn", uint64(s.Tail), "snapshot", uint64(r.lsn))
			n.fail(r)
			return nil
		case !told:
			n.opts.Logger.Warn("the other nodes have trimmed the next entries, and no newer snapshot is confirmed yet", "lsn", uint64(s.Tail), "err", err)
			told = true
		}
	}
	return nil
}

// fetchAhead fetches a snapshot from which the node can continue, and lets the members confirm it.
func (n *Node) fetchAhead(ctx context.Context, from *fetcher, s consensus.Status) (r *Rejoin, err error) {
	ahead := func(i snapshot.Info) bool {
		return n.whole(i) && i.LSN >= s.Tail && (s.Loglet.Awaits == 0 || i.LSN < s.Loglet.Awaits)
	}
	err = from.fetch(ctx, n, "fetching", ahead, func(f *snapshot.File) error {
		if err := n.confirm(ctx, f); err != nil {
			return err
		}
		dir := n.opts.Home.SnapshotsDir()
		r = &Rejoin{path: filepath.Join(dir, "rejoining"), lsn: f.LSN}
		return os.Rename(filepath.Join(dir, "fetching"), r.path)
	})
	return r, err
}

// rejoin replaces the data by the snapshot of Options.Rejoin, if it is set. If that fails, the node
// continues with its old data.
func (n *Node) rejoin(ctx context.Context) error {
	r := n.opts.Rejoin
	if r == nil {
		return nil
	}
	err := n.replace(ctx, r)
	if ctx.Err() == nil && err != nil {
		n.rejoinFailed = true
		n.opts.Logger.Error("cannot use the snapshot; continuing with the old data", "lsn", uint64(r.lsn), "err", err)
		err = nil
	}
	return errors.Join(err, snapshot.Remove(r.path))
}

func (n *Node) replace(ctx context.Context, r *Rejoin) (err error) {
	defer disk.Guard(&err)
	f, err := snapshot.OpenFile(ctx, r.path, func(uint64, uint64) {})
	if err != nil {
		return err
	}
	defer f.Close()
	whole, member := false, false
	t := n.restoreTarget()
	t.Keep = func() bool { return whole || n.holdsMore() }
	t.MakeLog = func(ctx context.Context, opts store.Options, state store.LogState) error {
		old := opts
		old.Dir = n.at.log
		st, err := store.Open(ctx, old)
		if err != nil {
			return err
		}
		if member, err = n.staysMember(st, state); err == nil {
			whole = st.Trimmed() == 0
			err = store.Rejoin(ctx, opts, state, st, member)
		}
		return errors.Join(err, st.Close())
	}
	if _, err := f.Restore(ctx, t, func(uint64, uint64) {}); err != nil {
		return err
	}
	n.opts.Logger.Info("continued from a snapshot", "lsn", uint64(f.LSN), "member", member || n.hostedMember(f.State.Segments))
	return f.Keep(n.opts.Home.SnapshotsDir()) // for repairs
}

// hostedMember reports whether this node is a member of a hosted last segment. Such a member keeps
// nothing of its engine, so it orders with any log.
func (n *Node) hostedMember(segments []consensus.Segment) bool {
	spec := segments[len(segments)-1].Spec
	if !spec.Quorums.Hosted || n.peers == nil {
		return false
	}
	_, member := spec.Member(n.peers.PublicKey())
	return member
}

// staysMember reports whether a node stays a member of its last segment with a new log in this
// state.
func (n *Node) staysMember(store *store.Store, state store.LogState) (bool, error) {
	segments := store.Segments()
	last := segments[len(segments)-1]
	_, recovered := store.Pending()
	kind, err := n.catalog.Engine(last.Spec.Engine)
	if err != nil || kind.MissingBefore == nil || len(state.Segments) != len(segments) || recovered {
		return false, err
	}
	before, waits, err := kind.MissingBefore(store, last)
	if err == nil && waits && state.LSN >= before {
		err = fmt.Errorf("%w: the snapshot is at lsn %d, but this member needs one before %d", consensus.ErrInvalid, state.LSN, before)
	}
	return waits, err
}

// holdsMore reports whether the data directory has other files than the log, the applications and
// the engines' files, such as the entries that a recovery has removed.
func (n *Node) holdsMore() bool {
	files, err := os.ReadDir(n.opts.Home.DataDir())
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	h := n.opts.Home
	known := []string{filepath.Base(h.LogDir()), filepath.Base(h.AppsDir())}
	for _, engine := range n.catalog.EngineNames() {
		known = append(known, filepath.Base(h.EngineDir(engine)))
	}
	return slices.ContainsFunc(files, func(f os.DirEntry) bool { return !slices.Contains(known, f.Name()) })
}
