package supervisor

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"path/filepath"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/node/home"
)

// States has the directories of the applications' states, and opens the states in them. A directory
// has the file VERSION, with the application's apps.Kind.Format, and the application's own files
// below "state". States works before the log is open, so a restore uses it too.
type States struct {
	opts  Options
	chain *Supervisor // answers the applications' questions about the chain
}

// FirstDir returns the directory of an application of the genesis, before any skip.
func (st *States) FirstDir(name string) string { return filepath.Join(st.opts.Dir, name+"-1") }

// OpenAside opens the state in dir, or an empty one, with metrics of its own. The node does not serve
// this state, and the caller closes it. Errors: specs.ErrUnknown, consensus.ErrVersion,
// consensus.ErrCorrupt, and the application's.
func (st *States) OpenAside(name, dir string) (apps.App, error) { return st.openAside(name, dir, nil) }

// OpenReplica is OpenAside for a state that is thrown away. Its closed files stay within dir.
func (st *States) OpenReplica(name, dir string) (apps.App, error) {
	return st.openAside(name, dir, overlay)
}

func overlay(env *apps.Env) (err error) {
	if env.Files != nil {
		env.Files, err = env.Files.Overlay(filepath.Join(filepath.Dir(env.Dir), "files"))
	}
	return err
}

// openAside calls adapt, unless it is nil, before it opens the state.
func (st *States) openAside(name, dir string, adapt func(*apps.Env) error) (_ apps.App, err error) {
	kind, err := st.opts.Catalog.App(name)
	if err == nil {
		err = st.prepareDir(kind, dir)
	}
	if err != nil {
		return nil, err
	}
	env := st.env(kind, dir, prometheus.NewRegistry(), func(error) {}) // the caller gets the errors of its reads
	if env.NoteKey = nil; adapt != nil {
		if err := adapt(&env); err != nil {
			return nil, err
		}
	}
	defer contain(kind, &err)
	return kind.Open(env)
}

// open opens the state of an application in a prepared directory. local is its apps.Env.LocalDir.
// damaged gets the damage that a non-essential application finds later.
func (st *States) open(kind apps.Kind, dir, local string, metrics prometheus.Registerer, damaged func(error)) (_ apps.App, err error) {
	defer contain(kind, &err)
	env := st.env(kind, dir, metrics, damaged)
	env.LocalDir = local
	return kind.Open(env)
}

func (st *States) env(kind apps.Kind, dir string, metrics prometheus.Registerer, damaged func(error)) apps.Env {
	env := st.opts.Env(kind.Name)
	env.FS, env.Dir, env.Settings = st.opts.FS, filepath.Join(dir, "state"), st.opts.Config.Settings(kind.Name)
	env.Registry, env.Blocks = st.chain.registryBlock, st.chain.blockHashes
	env.Metrics, env.Logger = metrics, st.opts.Logger.With("part", kind.Name)
	env.Replaced = func() bool { return dir != st.dir(env.Segments(), kind.Name) }
	env.Fatal = func(err error) {
		switch corrupt := errors.Is(err, consensus.ErrCorrupt); {
		case corrupt && !kind.Essential:
			damaged(err)
		case corrupt && filepath.Dir(dir) == st.opts.Dir && filepath.Ext(dir) == "": // not a state in the making
			st.opts.Fatal(st.markDamaged(dir, err))
		default:
			st.opts.Fatal(err)
		}
	}
	return env
}

// dir returns the directory of an application's state.
func (st *States) dir(segments []consensus.Segment, name string) string {
	return filepath.Join(st.opts.Dir, apply.StateName(segments, name))
}

// stateBase returns the base of the segment that gave an application's state its name.
func stateBase(segments []consensus.Segment, name string) consensus.LSN {
	state := apply.StateName(segments, name)
	for len(segments) > 1 && apply.StateName(segments[:len(segments)-1], name) == state {
		segments = segments[:len(segments)-1]
	}
	return segments[len(segments)-1].Base
}

// damagedSuffix marks the directory of a state that a repair has replaced.
const damagedSuffix = ".damaged"

// earlierDirs returns the existing directories of an application from before a skip or a repair.
func (st *States) earlierDirs(segments []consensus.Segment, name string) (dirs []string) {
	present, first := st.dir(segments, name), consensus.FirstOf(segments, name)
	for ; len(segments) > 0 && consensus.FirstOf(segments, name) == first; segments = segments[:len(segments)-1] {
		dirs = append(dirs, st.dir(segments, name), st.dir(segments, name)+damagedSuffix)
	}
	slices.Sort(dirs)
	return slices.DeleteFunc(slices.Compact(dirs), func(dir string) bool { return dir == present || !st.exists(dir) })
}

func (st *States) exists(path string) bool {
	_, err := st.opts.FS.Stat(path)
	return err == nil
}

func (st *States) remove(app string, dirs ...string) {
	for _, dir := range dirs {
		if err := st.opts.FS.RemoveAll(dir); err != nil {
			st.opts.Logger.Warn("old files of an application remain", "app", app, "err", err)
		}
	}
}

// errRebuild means that an application's state cannot continue after a skip.
var errRebuild = errors.New("its state is being rebuilt without the skipped record")

// adopt continues the state from before the last skips, if the application has no later one. It
// returns errRebuild if that state has a skipped record or cannot be opened, and leaves it alone.
func (st *States) adopt(segments []consensus.Segment, name string) error {
	dir, first := st.dir(segments, name), consensus.FirstOf(segments, name)
	for before := segments; !st.exists(dir) && len(before) > 0 && consensus.FirstOf(before, name) == first; before = before[:len(before)-1] {
		old := st.dir(before, name)
		if !st.exists(old) {
			continue
		}
		app, err := st.OpenAside(name, old)
		if err != nil {
			return fmt.Errorf("%w: %v", errRebuild, err)
		}
		lastEntry, _ := app.LastEntry()
		applied := max(app.Applied(), lastEntry) // the state may hold a part of the next batch
		if err := app.Close(); err != nil {
			return fmt.Errorf("%w: %v", errRebuild, err)
		}
		if applied >= slices.Min(apply.Skipped(segments, name)[len(apply.Skipped(before, name)):]) {
			return errRebuild
		}
		return errors.Join(st.opts.FS.Rename(old, dir), disk.SyncDir(st.opts.FS, st.opts.Dir))
	}
	return nil
}

// versionText returns the content of the file VERSION. The checksum tells damage from another version.
func versionText(format uint32) string {
	return fmt.Sprintf("%d\ncrc32 %08x\n", format, crc32.ChecksumIEEE(fmt.Append(nil, format)))
}

// checkFormat returns a consensus.ErrVersion if dir has a state of another format. exists is false
// if dir has no state.
func (st *States) checkFormat(kind apps.Kind, dir string) (exists bool, err error) {
	if _, err := st.opts.FS.Stat(filepath.Join(dir, "state")); err != nil {
		return false, nil
	}
	var version uint32
	var text []byte
	f, err := st.opts.FS.Open(filepath.Join(dir, "VERSION"))
	if err == nil {
		text, err = io.ReadAll(io.LimitReader(f, 64))
		err = errors.Join(err, f.Close())
	}
	if err == nil {
		_, err = fmt.Sscanf(string(text), "%d", &version)
	}
	if err == nil && string(text) != versionText(version) && string(text) != fmt.Sprintln(version) { // earlier programs wrote no checksum
		err = errors.New("its checksum is wrong")
	}
	if err != nil {
		return true, fmt.Errorf("%w: the version of %s: %w", consensus.ErrCorrupt, dir, err)
	}
	return true, consensus.CheckVersion("the format of "+dir, version, kind.Format)
}

// prepareDir checks the format of the state in dir, or makes dir for a new state.
//
// Only the node's user may enter dir. An application may run a program as another user in a directory
// below dir, as postgres does. That program must not climb from there to the other applications.
func (st *States) prepareDir(kind apps.Kind, dir string) error {
	if exists, err := st.checkFormat(kind, dir); exists {
		if err != nil {
			return err
		}
		if err := home.ProtectDir(dir); err != nil {
			st.opts.Logger.Warn("cannot close a directory of the home to other users", "err", err)
		}
		return nil
	}
	if err := st.opts.FS.MkdirAll(dir, home.DirMode()); err != nil {
		return err
	}
	f, err := st.opts.FS.Create(filepath.Join(dir, "VERSION"), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = io.WriteString(f, versionText(kind.Format))
	parent := filepath.Dir(dir)
	return errors.Join(err, f.Sync(), f.Close(),
		disk.SyncDir(st.opts.FS, dir), disk.SyncDir(st.opts.FS, parent), disk.SyncDir(st.opts.FS, filepath.Dir(parent)))
}

// localDir makes the apps.Env.LocalDir of an application that the node serves.
func (st *States) localDir(kind apps.Kind) (string, error) {
	if st.opts.Home == "" || st.opts.Stopped || !kind.Local {
		return "", nil
	}
	dir := st.opts.Home.LocalDir(kind.Name)
	if err := st.opts.FS.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	return dir, errors.Join(disk.SyncDir(st.opts.FS, filepath.Dir(dir)), disk.SyncDir(st.opts.FS, string(st.opts.Home)))
}
