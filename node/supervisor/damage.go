package supervisor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/redundant"
	"ledgerd/consensus/wait"
	"ledgerd/node/home"
	"ledgerd/node/specs"
)

// This file finds damage in the applications' files, and repairs an essential application. The node's
// services use such an application directly, so its state is replaced only while the node opens.

// ErrReopen is part of the error with which an essential application's damage ends the node or the
// process, if the next start repairs it.
var ErrReopen = errors.New("the node starts again to repair it")

// Files in the directory of an essential application.
const (
	damagedFile  = "DAMAGED"  // has the error; the next start repairs the state
	repairedFile = "REPAIRED" // its time is the time of the last attempt
)

// repairEvery keeps a node on a dying disk from repairing for ever.
const repairEvery = 10 * time.Minute

// markDamaged asks the next start to repair the state in dir, and then adds ErrReopen to the cause.
func (st *States) markDamaged(dir string, cause error) error {
	if st.opts.Stopped || st.opts.Home == "" {
		return cause
	}
	note := filepath.Join(dir, repairedFile)
	if last, err := os.Stat(note); err == nil && time.Since(last.ModTime()).Abs() < repairEvery {
		return fmt.Errorf("%w; the last repair was less than %v ago, so check the disk; to repair it again, delete %s and start the node", cause, repairEvery, note)
	}
	if err := os.WriteFile(filepath.Join(dir, damagedFile), []byte(cause.Error()), 0o600); err != nil {
		return errors.Join(cause, err)
	}
	return fmt.Errorf("%w; %w", cause, ErrReopen)
}

// unopenable is markDamaged for an error of an essential application's Open, unless the damage lies in
// its local files, which no other node has.
func (st *States) unopenable(name, dir string, cause error) error {
	if !errors.Is(cause, consensus.ErrCorrupt) {
		return cause
	}
	if app, err := st.OpenAside(name, dir); err == nil {
		return errors.Join(cause, app.Close())
	}
	return st.markDamaged(dir, cause)
}

// checkPayloads is markDamaged for an essential application that stands before dropped payloads, for example because
// its directory was removed. It would take these entries for ones that have changed nothing.
func (s *Supervisor) checkPayloads(r *Instance) error {
	dropped, err := s.log.Dropped(r.Kind.Name)
	if err != nil || r.App.Applied() >= dropped {
		return err
	}
	return s.states.markDamaged(r.dir, fmt.Errorf("%w: it has applied the log up to lsn %d, but its payloads are dropped up to lsn %d", consensus.ErrCorrupt, r.App.Applied(), dropped))
}

// aheadFile marks a state that was ahead of the quorum's log, and so may be the last copy of acknowledged writes.
// Without the mark, the node would vote at each start, until the log has passed the state and hides the loss.
const aheadFile = "AHEAD"

// markAhead marks the state of an application that has failed with apply.ErrLogBehind. It returns the error
// that ends the node.
func (s *Supervisor) markAhead(f failure) error {
	return cmp.Or(home.WriteFile(filepath.Join(f.dir, aheadFile), nil, 0o600), s.CheckAhead(), f.err)
}

// CheckAhead returns an apply.ErrLogBehind if an earlier start has found an application ahead of the quorum's
// log. The node calls it before it opens the log. Tools on a stopped node get nil.
func (s *Supervisor) CheckAhead() error {
	states, _ := s.opts.FS.List(s.opts.Dir) // a new node has none
	for _, state := range states {
		if dir := filepath.Join(s.opts.Dir, state); !s.opts.Stopped && s.states.exists(filepath.Join(dir, aheadFile)) {
			return fmt.Errorf("%w of %s: the quorum has lost acknowledged entries; see docs/incidents.md before you delete its file %s", apply.ErrLogBehind, dir, aheadFile)
		}
	}
	return nil
}

// Checks returns the steps that read the files of the running applications again: all tables of pebble,
// and what an apply.Scrubber adds. Damage starts the application's repair.
func (s *Supervisor) Checks() (checks []disk.Check, _ error) {
	for _, r := range s.Running() {
		own := s.tableChecks(r.Kind, r.dir)
		if app, ok := r.App.(apply.Scrubber); ok && r.Applier.Problem() == nil {
			own = append(own, app.Checks()...)
		}
		for _, c := range own {
			checks = append(checks, disk.Check{Name: r.StateName() + "/" + c.Name, Run: func(pace disk.Pace) error { return s.check(r, c, pace) }})
		}
	}
	return checks, nil
}

func (s *Supervisor) check(r Instance, c disk.Check, pace disk.Pace) (err error) {
	if r.Applier.Err() != nil { // the state is being replaced
		return nil
	}
	defer contain(r.Kind, &err)
	switch err = c.Run(pace); {
	case !errors.Is(err, consensus.ErrCorrupt):
	case !r.Kind.Essential:
		r.Applier.Fail(err)
	case s.replaysAll(r.Kind, r.From) || s.snapshots.Newest(r.Kind.Name) > 0: // else the damaged state is better than none
		if err := s.states.markDamaged(r.dir, err); errors.Is(err, ErrReopen) {
			s.opts.Fail(err)
		}
	}
	return err
}

// tableChecks returns the steps for the tables below dir. The tables of an essential application get a
// parity, because its rebuild takes the whole node out of service.
func (s *Supervisor) tableChecks(kind apps.Kind, dir string) (checks []disk.Check) {
	repaired := func(table string) {
		s.opts.Repaired()
		s.opts.Logger.Warn("repaired damage to an application; check the disk", "app", kind.Name, "file", table)
	}
	_ = filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error { // files come and go
		if err == nil && e.IsDir() && kind.Essential {
			_ = redundant.New(s.opts.FS, path, repaired).Tidy()
		}
		if err != nil || filepath.Ext(path) != ".sst" {
			return nil
		}
		checks = append(checks, disk.Check{Name: path[len(dir)+1:], Run: func(pace disk.Pace) (err error) {
			if !disk.TableIsComplete(s.opts.FS, path) {
				return nil
			}
			if disk.Uncache(s.opts.FS, path); kind.Essential {
				err = redundant.New(s.opts.FS, filepath.Dir(path), repaired).Adopt(e.Name(), pace)
			} else {
				err = disk.CheckTable(s.opts.FS, path, pace)
			}
			if !s.states.exists(path) {
				return nil
			}
			return err
		}})
		return nil
	})
	return checks
}

// replaysAll reports whether the log alone can rebuild an application that began at an LSN.
func (s *Supervisor) replaysAll(kind apps.Kind, from consensus.LSN) bool {
	if least, err := s.replayableFrom(kind.Name); err != nil || least >= from {
		return false
	}
	dir := s.states.dir(s.log.Segments(), kind.Name) + restoringSuffix
	s.states.remove(kind.Name, dir)
	defer s.states.remove(kind.Name, dir)
	empty, err := s.states.OpenAside(kind.Name, dir)
	if err != nil {
		return false
	}
	defer empty.Close()
	imported, ok := empty.(apply.Imported)
	return !ok || imported.MissingImport() == nil
}

// RepairEssential repairs the essential applications that an ErrReopen has announced. The caller has called
// Open, and not yet Reconcile. It calls UseSnapshots in prepare, which runs only if needed. If nothing
// helps, the state stays as it is, and the error is the damage.
func (s *Supervisor) RepairEssential(ctx context.Context, prepare func() error) error {
	segments := s.log.Segments()
	for _, kind := range s.opts.Catalog.Apps {
		if !kind.Essential || s.opts.Stopped || !specs.Last(s.log).Runs(kind.Name) {
			continue
		}
		f := failure{dir: s.states.dir(segments, kind.Name), from: consensus.FirstOf(segments, kind.Name)}
		text, err := os.ReadFile(filepath.Join(f.dir, damagedFile))
		if err != nil {
			continue
		}
		if f.err = fmt.Errorf("%w: %s", consensus.ErrCorrupt, text); !s.repairTables(kind, f.dir) {
			if err = prepare(); err == nil {
				err = s.rebuild(ctx, kind, f)
			}
		}
		if err == nil {
			err = os.WriteFile(filepath.Join(f.dir, repairedFile), nil, 0o600)
		} else {
			err = fmt.Errorf("%w; cannot repair %s: %w", f.err, kind.Name, err)
		}
		if err := errors.Join(err, os.RemoveAll(filepath.Join(f.dir, damagedFile))); err != nil {
			return err
		}
	}
	return nil
}

// repairTables reports whether a closed state had damaged tables, and their parities have repaired all.
func (s *Supervisor) repairTables(kind apps.Kind, dir string) bool {
	sound := func(c disk.Check) bool {
		return disk.CheckTable(s.opts.FS, filepath.Join(dir, c.Name), disk.Unpaced) == nil
	}
	damaged := slices.DeleteFunc(s.tableChecks(kind, dir), sound)
	return !slices.ContainsFunc(damaged, func(c disk.Check) bool { return c.Run(disk.Unpaced) != nil }) && slices.ContainsFunc(damaged, sound)
}

// rebuild replaces the state of an essential application. It prefers the log to a snapshot, which lacks the
// earlier states.
func (s *Supervisor) rebuild(ctx context.Context, kind apps.Kind, f failure) error {
	r := &repairer{sup: s, kind: kind, used: make(map[repairSource]time.Time)}
	if s.replaysAll(kind, f.from) {
		return r.replace(ctx, f, nil)
	}
	for {
		err := r.repair(ctx, f, f.from)
		if err == nil || s.opts.Peers == nil || len(s.opts.Peers.All.Known(nil)) == 0 {
			return err
		}
		s.opts.Logger.Error("cannot repair an application yet", "app", kind.Name, "err", err)
		if err := wait.Sleep(ctx, maxRepairPause); err != nil {
			return err
		}
	}
}
