package offline

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/consensus/store"
	"ledgerd/node"
	"ledgerd/node/backup"
	"ledgerd/node/home"
	"ledgerd/node/snapshot"
	"ledgerd/node/specs"
	"ledgerd/node/supervisor"
)

// This file makes the data of a home from a backup.

// RestoreOptions say what becomes of a home that RestoreBackup fills. Without Recovery and Copy, the node
// continues in its network like a node from a snapshot.
type RestoreOptions struct {
	// Recovery begins the next segment after the point, in which this node may vote.
	Recovery *consensus.SignedRecovery
	// Unpublished is called if the backup does not accept the Recovery, before the data count. The caller
	// must bring the Recovery to the other members. An error ends the restore. Required with Recovery.
	Unpublished func(why error) error
	// Copy makes a node to look at, which accepts no writes and cannot reach its network.
	Copy bool
	// Progress is called with the current step and its progress.
	Progress func(what string, done, total uint64)
}

// An AppState describes an application at the end of a restored log.
type AppState struct {
	Name         string           `json:"name"`
	Digest       consensus.Digest `json:"digest"`                 // apps.App.StateHash
	Problem      string           `json:"problem,omitempty"`      // why the application has not reached the end
	MissingFiles int              `json:"missingFiles,omitempty"` // closed files of its snapshot that the backup lacks
}

// RestoreBackup makes the data of a home from a point of a backup, and applies the log to its end. It
// needs only to read the backup. Where it may write, it leaves a recovery there for the other members, after
// all objects have been verified. The home gets all of the log or nothing.
//
// Errors: home.ErrExists if the home has applied an entry, or if this node key may have used the recovery before;
// consensus.ErrInvalid if the recovery is not authorised, or if a node of the network still runs;
// consensus.ErrVersion if the program lacks the rules of the point; as of backup.Point,
// snapshot.File.Restore and home.Home.Open.
func RestoreBackup(ctx context.Context, opts node.Options, p backup.Point, how RestoreOptions) ([]AppState, error) {
	missing := make(map[string]int)
	if err := withEmptyHome(ctx, opts, func(h *lockedHome) error { return h.fill(ctx, p, how, missing) }); err != nil {
		return nil, err
	}
	states, err := replayRestored(ctx, opts, p.LSN, how.Progress)
	if err != nil {
		return nil, fmt.Errorf("the log is restored, and the next start applies it: %w", err)
	}
	for i, s := range states {
		states[i].MissingFiles = missing[s.Name]
	}
	return states, nil
}

// fill makes the log and the states of the point's snapshot. It counts the missing files by application.
func (h *lockedHome) fill(ctx context.Context, p backup.Point, how RestoreOptions, missing map[string]int) (err error) {
	spec := p.Segments[len(p.Segments)-1].Spec
	for _, name := range slices.Sorted(maps.Keys(spec.Apps)) {
		if _, err := h.catalog.Runs(spec, name); errors.Is(err, consensus.ErrVersion) {
			return err
		}
	}
	target := h.Installer().Target()
	finish, err := h.beginRestore(ctx, p, how)
	if err != nil {
		return err
	}
	snapshots := h.Options.Home.SnapshotsDir()
	target.Finish = func(dir string) error {
		later, err := snapshot.After(snapshots, p.LSN+1) // of the abandoned history
		if err = errors.Join(err, snapshot.SetAside(snapshots, later)); err != nil {
			return err
		}
		return finish(dir)
	}
	if err := os.MkdirAll(snapshots, 0o700); err != nil {
		return fmt.Errorf("%w %s: %w", home.ErrCannotCreate, snapshots, err)
	}
	path := filepath.Join(snapshots, "restoring")
	defer func() { err = errors.Join(err, snapshot.Remove(path)) }()
	f, p, err := p.Snapshot(ctx, path, func(done, total uint64) { how.Progress("fetching the snapshot", done, total) })
	if err != nil {
		return err
	}
	defer f.Close()
	target.Files = func(app string, list filestore.List) error {
		progress := func(done, total uint64) { how.Progress("fetching the files of "+app, done, total) }
		stored, err := p.FilesAt(ctx, h.Options.Config.Backup.URL, app)
		if err != nil {
			return err
		}
		missing[app], err = h.Files().Restore(ctx, app, list, stored, p.File, progress)
		return err
	}
	target.MakeLog = func(ctx context.Context, store store.Options, state store.LogState) error {
		return makeLog(ctx, store, state, p, how)
	}
	if _, err := f.Restore(ctx, target, func(done, total uint64) { how.Progress("restoring the snapshot", done, total) }); err != nil {
		return err
	}
	return f.Keep(snapshots) // for repairs
}

// beginRestore makes the checks that need no data, and returns the last step before the data count.
func (h *lockedHome) beginRestore(ctx context.Context, p backup.Point, how RestoreOptions) (finish func(dir string) error, err error) {
	r := how.Recovery
	if r == nil {
		return func(dir string) error {
			if how.Copy {
				return home.WriteFile(filepath.Join(dir, home.CopyMarker), []byte(home.CopyNotice+"\n"), 0o644)
			}
			return nil
		}, nil
	}
	key, err := home.ReadKey(h.Options.Home.NodeKey())
	if err != nil {
		return nil, err
	}
	if err := (consensus.SegmentEnd{Recovery: r}).Verify(p.Segments[len(p.Segments)-1]); err != nil {
		return nil, err
	}
	published, voter, begun := p.Published(*r, key.Public().(ed25519.PublicKey))
	mayHaveVoted := fmt.Errorf("this node key may have voted after the recovery, with another disk: the network %w; "+
		"restore it with --follow, and admit it with `ledgerd log reconfigure --replace`, or make a new recovery", home.ErrExists)
	if voter || begun && !published { // in the second case, the restores have left no notes
		return nil, mayHaveVoted
	}
	segments := append(slices.Clip(p.Segments), r.Segment())
	if !published {
		if err := h.refuseRunning(ctx, segments); err != nil {
			return nil, err
		}
		if grows, err := p.Grows(ctx); err != nil {
			return nil, err
		} else if grows {
			return nil, fmt.Errorf("%w: a node still writes the backup; stop all nodes before you restore the network. To practise, use --copy, or a copy of the backup", consensus.ErrInvalid)
		}
	}
	return func(string) error {
		if !published { // later, the backing store may have lost the segment, and must not look like a new one
			if err := h.createNext(ctx, r.Segment()); err != nil {
				return err
			}
		}
		why := p.Publish(ctx, *r, key)
		if why == nil || ctx.Err() != nil {
			return why
		}
		// An earlier restore of this member may have failed to leave its note too. So nobody may have voted yet.
		if begun {
			return fmt.Errorf("%w (%v)", mayHaveVoted, why)
		} else if err := h.refuseRunning(ctx, segments); err != nil {
			return err
		}
		return how.Unpublished(why)
	}, nil
}

// refuseRunning returns an error if another node of the last two segments answers. It would go on with
// the abandoned history.
func (h *lockedHome) refuseRunning(ctx context.Context, segments []consensus.Segment) error {
	if err := h.callFrom(segments); err != nil || h.peers == nil {
		return err
	}
	asking, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var asks errgroup.Group
	for _, m := range slices.Concat(segments[len(segments)-2].Spec.Members, segments[len(segments)-1].Spec.Members, segments[len(segments)-1].Spec.Observers) {
		asks.Go(func() error {
			if m.NodeKey.Equal(h.peers.PublicKey()) {
				return nil
			}
			if _, err := h.peers.All.Status(asking, m); err != nil {
				return nil
			}
			return fmt.Errorf("%w: the node %v still runs; stop all nodes before you restore the network, or use --copy or --follow", consensus.ErrInvalid, m)
		})
	}
	return cmp.Or(asks.Wait(), ctx.Err())
}

// makeLog makes a log from the state in a point's snapshot, the point's entries, and the recovery. The
// store judges each entry again, as on an observer.
func makeLog(ctx context.Context, opts store.Options, state store.LogState, p backup.Point, how RestoreOptions) (err error) {
	if err := store.Restore(ctx, opts, state); err != nil {
		return err
	}
	opts.Segments = p.Segments
	store, err := store.Open(ctx, opts)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	err = p.Entries(ctx, func(entries []consensus.Entry) error {
		how.Progress("fetching entries", uint64(entries[0].LSN-state.LSN), uint64(p.LSN-state.LSN))
		return applyRestored(store, p, entries[0].Epoch, entries)
	})
	if err == nil && how.Copy {
		err = applyRestored(store, p, consensus.Epoch(len(p.Segments)), nil) // so that it does not wait for the segment to begin
	} else if err == nil {
		err = recoverUpTo(store, p, consensus.Epoch(len(p.Segments)))
	}
	if r := how.Recovery; r != nil && err == nil {
		if _, err = store.Recover(*r); err == nil {
			err = store.AllowVoting(r.Epoch)
		}
	}
	return err
}

// recoverUpTo applies the recoveries that lead from the store's last segment to an epoch.
func recoverUpTo(store *store.Store, p backup.Point, epoch consensus.Epoch) error {
	for last := lastOf(store).Epoch; last != epoch; last++ {
		if last > epoch || int(last) > len(p.Ends) || p.Ends[last-1].Recovery == nil || p.Ends[last-1].Recovery.Base != store.Next() {
			return fmt.Errorf("%w: epoch %d does not follow on lsn %d", backup.ErrBad, epoch, store.Next()-1)
		}
		if _, err := store.Recover(*p.Ends[last-1].Recovery); err != nil {
			return err
		}
	}
	return nil
}

// applyRestored applies entries of one epoch.
func applyRestored(st *store.Store, p backup.Point, epoch consensus.Epoch, entries []consensus.Entry) error {
	if err := recoverUpTo(st, p, epoch); err != nil {
		return err
	}
	replica, err := st.Replica(epoch)
	if err != nil {
		return err
	}
	defer replica.Close()
	b := store.Batch{Applied: uint64(st.Next()-1) + uint64(len(entries)), Started: true, Observed: true}
	if int(epoch) <= len(p.Ends) {
		b.Proof = p.Ends[epoch-1].Proof
	}
	for _, e := range entries {
		b.Items = append(b.Items, store.ItemOf(e))
	}
	verdicts, err := replica.Apply(b)
	for i, v := range verdicts {
		if v.Kind != store.Data || v.Entry.Digest != entries[i].Digest {
			return fmt.Errorf("%w: the rules of the log refuse its entry at lsn %d (%v: %v)", backup.ErrBad, entries[i].LSN, v.Kind, v.Err)
		}
	}
	return err
}

// replayRestored applies the log of a restored home up to its last LSN.
func replayRestored(ctx context.Context, opts node.Options, last consensus.LSN, progress func(what string, done, total uint64)) (states []AppState, err error) {
	err = withApplied(ctx, opts, func(ctx context.Context, stopped *node.Stopped) error {
		open, failed := stopped.Apps.Running(), stopped.Apps.Failures()
		names := slices.Sorted(maps.Keys(specs.Last(stopped.Log).Apps))
		for i, name := range names {
			progress("replaying the log", uint64(i), uint64(len(names)))
			s, err := AppState{Name: name}, failed[name]
			if r, runs := open[name]; runs {
				if err = awaitReplay(ctx, r.Applier, last, open); err == nil {
					s.Digest, err = r.App.StateHash()
				}
			}
			if err != nil {
				s.Problem = err.Error()
			}
			states = append(states, s)
		}
		return ctx.Err()
	})
	return states, err
}

// awaitReplay waits until an application has applied the log up to last. It gives up at a commit whose outcome is in
// another network, which a stopped node does not ask.
func awaitReplay(ctx context.Context, p *apply.Applier, last consensus.LSN, all map[string]supervisor.Instance) error {
	for {
		moment, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		err := p.WaitApplied(moment, last)
		if cancel(); ctx.Err() != nil || !errors.Is(err, context.DeadlineExceeded) {
			return err
		}
		own, waits := p.Waits()
		for name, r := range all {
			if w, stuck := r.Applier.Waits(); waits && stuck && slices.Contains(w.For, name) && w.LSN <= own.LSN {
				return fmt.Errorf("the commit at lsn %d is open; a started node asks the network of %s for its outcome", w.LSN, name)
			}
		}
	}
}
