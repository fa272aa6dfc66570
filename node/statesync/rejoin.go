package statesync

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/store"
	"ledgerd/consensus/wait"
	"ledgerd/node/snapshot"
)

// A node was away, and all other nodes have trimmed its next entries, or have dropped the payloads that an
// essential application needs. It continues from a snapshot:
//
//	Syncer     fetch a newer snapshot, verify it, and let a quorum confirm it
//	           report a Rejoin; until then, the node serves its old data
//	the node   close everything, and lock the home again
//	Installer  make a new log and applications beside the data  after a crash: the old data
//	           the new log takes over the votes of the old one
//	           (store.Rejoin)
//	           exchange the two directories                     after a crash: the old or the new data
//	the node   open as usual                                    (snapshot.CleanUp)
//
// A member stays a member, if its engine can continue from the snapshot (engine.Kind.MissingBefore),
// or if a backing store keeps the segment. Any other node becomes an observer.

// A Rejoin is a confirmed snapshot from which a node must continue. It is the error with which the
// node stops.
type Rejoin struct {
	Path string
	LSN  consensus.LSN

	chain string // the application that owes its blocks, if this is a full join
}

func (r *Rejoin) Error() string { return fmt.Sprintf("restart from a snapshot at lsn %d", r.LSN) }

const (
	// rejoinDelay is how long the next entry must be missing on every peer before the node
	// rejoins. A briefly absent peer may still have it.
	rejoinDelay = 5 * time.Second
	// rejoinPause is the time until the next attempt after a snapshot could not replace the data.
	rejoinPause = 10 * time.Minute
)

// watchBehind returns a *Rejoin if the node can only continue from a snapshot, an ErrNoFullJoin if it
// must not, or nil when ctx ends.
func (s *Syncer) watchBehind(ctx context.Context, failed bool) error {
	delay := rejoinDelay
	if failed {
		delay = rejoinPause
	}
	since, told, from := time.Now(), false, &fetcher{client: &s.client}
	for range wait.Ticks(ctx, time.Second) {
		status := s.log.Status()
		if status.Loglet.State != consensus.StateTrimmed {
			since, told = time.Now(), false
			continue
		}
		if time.Since(since) < delay {
			continue
		}
		var chain string
		if s.joinsFully(status.Tail) {
			var err error
			if chain, err = s.checkFullJoin(); err != nil {
				return err
			}
		}
		r, err := s.fetchAhead(ctx, from, status)
		switch {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			s.opts.Logger.Warn("the other nodes have trimmed the next entries; continuing from a snapshot", "lsn", uint64(status.Tail), "snapshot", uint64(r.LSN))
			r.chain = chain
			return r
		case !told:
			s.opts.Logger.Warn("the other nodes have trimmed the next entries, and no newer snapshot is confirmed yet", "lsn", uint64(status.Tail), "err", err)
			told = true
		}
	}
	return nil
}

// fetchAhead fetches a snapshot from which the node can continue, and lets the members confirm it.
func (s *Syncer) fetchAhead(ctx context.Context, from *fetcher, status consensus.Status) (r *Rejoin, err error) {
	ahead := func(i snapshot.Info) bool {
		return s.whole(i) && i.LSN >= status.Tail && (status.Loglet.Awaits == 0 || i.LSN < status.Loglet.Awaits)
	}
	err = from.fetch(ctx, "fetching", ahead, func(f *snapshot.File) error {
		if err := s.confirm(ctx, f); err != nil {
			return err
		}
		dir := s.opts.Home.SnapshotsDir()
		r = &Rejoin{Path: filepath.Join(dir, "rejoining"), LSN: f.LSN}
		return os.Rename(filepath.Join(dir, "fetching"), r.Path)
	})
	return r, err
}

// Rejoin replaces the home's data by the snapshot of r, and moves or deletes the file. If it cannot
// use the snapshot, it logs why and reports that it has failed. The node then keeps its old data.
func (in *Installer) Rejoin(ctx context.Context, r *Rejoin) (failed bool, err error) {
	if err = in.replace(ctx, r); ctx.Err() == nil && err != nil {
		in.opts.Logger.Error("cannot use the snapshot; continuing with the old data", "lsn", uint64(r.LSN), "err", err)
		failed, err = true, nil
	}
	return failed, errors.Join(err, snapshot.Remove(r.Path))
}

func (in *Installer) replace(ctx context.Context, r *Rejoin) (err error) {
	defer disk.Guard(&err)
	f, err := snapshot.OpenFile(ctx, r.Path, func(uint64, uint64) {})
	if err != nil {
		return err
	}
	defer f.Close()
	whole, member := false, false
	t := in.Target()
	t.Keep = func() bool { return whole || in.holdsMore() }
	t.MakeLog = func(ctx context.Context, opts store.Options, state store.LogState) error {
		old := opts
		old.Dir = in.logOptions.Dir
		st, err := store.Open(ctx, old)
		if err != nil {
			return err
		}
		if member, err = in.staysMember(st, state); err == nil {
			whole = in.isWhole(st)
			err = store.Rejoin(ctx, opts, state, st, member)
		}
		return errors.Join(err, st.Close())
	}
	if r.chain != "" {
		t.Finish = func(dir string) error {
			app, err := t.OpenApp(dir, r.chain, f.State.Segments)
			if err != nil {
				return err
			}
			return errors.Join(app.(Chain).OweBlocks(), app.Close())
		}
	}
	if _, err := f.Restore(ctx, t, func(uint64, uint64) {}); err != nil {
		return err
	}
	in.opts.Logger.Info("continued from a snapshot", "lsn", uint64(f.LSN), "member", member || in.hostedMember(f.State.Segments))
	return f.Keep(in.opts.Home.SnapshotsDir()) // for repairs
}

// isWhole reports whether a log has entries that the essential applications can replay from the genesis. It may
// then be the last such copy.
func (in *Installer) isWhole(st *store.Store) bool {
	return st.Trimmed() == 0 && !slices.ContainsFunc(in.opts.Catalog.Apps, func(k apps.Kind) bool {
		dropped, _ := st.Dropped(k.Name) // in doubt, the log stays
		return k.Essential && dropped > 0
	})
}

// hostedMember reports whether this node is a member of a hosted last segment. Such a member keeps
// nothing of its engine, so it orders with any log.
func (in *Installer) hostedMember(segments []consensus.Segment) bool {
	spec := segments[len(segments)-1].Spec
	if !spec.Quorums.Hosted || in.opts.Peers == nil {
		return false
	}
	_, member := spec.Member(in.opts.Peers.PublicKey())
	return member
}

// staysMember reports whether a node stays a member of its last segment with a new log in this
// state.
func (in *Installer) staysMember(store *store.Store, state store.LogState) (bool, error) {
	segments := store.Segments()
	last := segments[len(segments)-1]
	_, recovered := store.Pending()
	kind, err := in.opts.Catalog.Engine(last.Spec.Engine)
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
func (in *Installer) holdsMore() bool {
	files, err := os.ReadDir(in.opts.Home.DataDir())
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	h := in.opts.Home
	known := []string{filepath.Base(h.LogDir()), filepath.Base(h.AppsDir())}
	for _, engine := range in.opts.Catalog.EngineNames() {
		known = append(known, filepath.Base(h.EngineDir(engine)))
	}
	return slices.ContainsFunc(files, func(f os.DirEntry) bool { return !slices.Contains(known, f.Name()) })
}
