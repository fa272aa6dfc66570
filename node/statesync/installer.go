package statesync

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/store"
	"ledgerd/node/home"
	"ledgerd/node/snapshot"
)

// States opens the states of applications without a log. *supervisor.States implements it.
type States interface {
	// OpenAside opens the state of an application in dir, or an empty one. The caller closes it.
	OpenAside(name, dir string) (apps.App, error)
	// FirstDir returns the directory of an application of the genesis.
	FirstDir(name string) string
}

// An Installer makes the data of a home from a snapshot. The caller has locked the home, and has not
// opened its log.
type Installer struct {
	client
	states     States
	logOptions store.Options
}

// NewInstaller returns an installer for the home whose log opens with these store options.
func NewInstaller(log store.Options, states States, opts Options) *Installer {
	return &Installer{client{opts: opts}, states, log}
}

// restore replaces the home's data by the content of a file that the caller trusts. The errors are
// as of snapshot.File.Restore.
func (in *Installer) restore(ctx context.Context, f *snapshot.File) (err error) {
	defer disk.Guard(&err)
	_, err = f.Restore(ctx, in.Target(), func(uint64, uint64) {})
	return err
}

// Target returns the home's data as the target of a restore, for a caller that adds steps of its own.
func (in *Installer) Target() snapshot.Target {
	t := snapshot.Target{Dir: in.opts.Home.DataDir(), Log: in.logOptions, Catalog: in.opts.Catalog}
	t.Log.Logger = in.opts.Logger.With("part", "log")
	t.OpenApp = func(data, name string, segments []consensus.Segment) (apps.App, error) {
		return in.states.OpenAside(name, filepath.Join(data, filepath.Base(in.opts.Home.AppsDir()), apply.StateName(segments, name)))
	}
	return t
}

// Unused returns a home.ErrExists if the home has an entry or a block after the genesis. A restore may
// overwrite the empty log of a new member, because the restored log does not vote.
func (in *Installer) Unused(ctx context.Context) error {
	if err := in.UnusedLog(ctx); err != nil {
		return err
	}
	for name := range in.opts.Genesis.Applications {
		dir := in.states.FirstDir(name)
		if _, err := os.Stat(dir); err != nil {
			continue
		}
		app, err := in.states.OpenAside(name, dir)
		if err != nil {
			return err
		}
		what, number := "lsn", uint64(app.Applied())
		if chain, ok := app.(apply.Blockchain); ok && number == 0 {
			what, number = "block", chain.Head().Block
		}
		if err := cmp.Or(app.Close(), in.used(what, number)); err != nil {
			return err
		}
	}
	return nil
}

// UnusedLog is Unused for the log alone.
func (in *Installer) UnusedLog(ctx context.Context) error {
	if _, err := os.Stat(in.logOptions.Dir); err != nil {
		return nil
	}
	store, err := store.Open(ctx, in.logOptions)
	if err != nil {
		return err
	}
	used := in.used("lsn", uint64(store.Next()-1))
	return cmp.Or(store.Close(), used)
}

// used returns a home.ErrExists unless the number of something in the home is 0.
func (in *Installer) used(what string, number uint64) error {
	if number == 0 {
		return nil
	}
	return fmt.Errorf("%s has %s %d; it %w", in.opts.Home.DataDir(), what, number, home.ErrExists)
}
