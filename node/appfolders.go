package node

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"path/filepath"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/node/home"
)

// This file chooses the directory of an application's state. Its name says which log the state comes
// from, so a state of another one is never continued. The directory has the file VERSION, with the
// application's apps.Kind.Format, and the application's own files below "state".

// appDir returns the directory of an application's state.
func (n *Node) appDir(segments []consensus.Segment, name string) string {
	return filepath.Join(n.at.apps, apply.StateName(segments, name))
}

// firstDir returns the directory of an application of the genesis, before any skip.
func (n *Node) firstDir(name string) string { return filepath.Join(n.at.apps, name+"-1") }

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
func (n *Node) earlierDirs(segments []consensus.Segment, name string) (dirs []string) {
	present, first := n.appDir(segments, name), consensus.FirstOf(segments, name)
	for ; len(segments) > 0 && consensus.FirstOf(segments, name) == first; segments = segments[:len(segments)-1] {
		dirs = append(dirs, n.appDir(segments, name), n.appDir(segments, name)+damagedSuffix)
	}
	slices.Sort(dirs)
	return slices.DeleteFunc(slices.Compact(dirs), func(dir string) bool { return dir == present || !n.exists(dir) })
}

func (n *Node) exists(path string) bool {
	_, err := n.at.fs.Stat(path)
	return err == nil
}

// errRebuild means that an application's state cannot continue after a skip.
var errRebuild = errors.New("its state is being rebuilt without the skipped record")

// adopt continues the state from before the last skips, if the application has no later one. It
// returns errRebuild if that state has a skipped record or cannot be opened, and leaves it alone.
func (n *Node) adopt(segments []consensus.Segment, name string) error {
	dir, first := n.appDir(segments, name), consensus.FirstOf(segments, name)
	for before := segments; !n.exists(dir) && len(before) > 0 && consensus.FirstOf(before, name) == first; before = before[:len(before)-1] {
		old := n.appDir(before, name)
		if !n.exists(old) {
			continue
		}
		app, err := n.openAside(name, old)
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
		return errors.Join(n.at.fs.Rename(old, dir), disk.SyncDir(n.at.fs, n.at.apps))
	}
	return nil
}

// versionText returns the content of the file VERSION. The checksum tells damage from another version.
func versionText(format uint32) string {
	return fmt.Sprintf("%d\ncrc32 %08x\n", format, crc32.ChecksumIEEE(fmt.Append(nil, format)))
}

// checkFormat returns a consensus.ErrVersion if dir has a state of another format. exists is false
// if dir has no state.
func (n *Node) checkFormat(kind apps.Kind, dir string) (exists bool, err error) {
	if _, err := n.at.fs.Stat(filepath.Join(dir, "state")); err != nil {
		return false, nil
	}
	var version uint32
	var text []byte
	f, err := n.at.fs.Open(filepath.Join(dir, "VERSION"))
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
func (n *Node) prepareDir(kind apps.Kind, dir string) error {
	if exists, err := n.checkFormat(kind, dir); exists {
		if err == nil {
			n.warnExposed(home.ProtectDir(dir))
		}
		return err
	}
	if err := n.at.fs.MkdirAll(dir, home.DirMode()); err != nil {
		return err
	}
	f, err := n.at.fs.Create(filepath.Join(dir, "VERSION"), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = io.WriteString(f, versionText(kind.Format))
	parent := filepath.Dir(dir)
	return errors.Join(err, f.Sync(), f.Close(),
		disk.SyncDir(n.at.fs, dir), disk.SyncDir(n.at.fs, parent), disk.SyncDir(n.at.fs, filepath.Dir(parent)))
}

// localDir makes the apps.Env.LocalDir of an application that the node serves.
func (n *Node) localDir(kind apps.Kind) (string, error) {
	if n.opts.Home == "" || n.stopped || !kind.Local {
		return "", nil
	}
	dir := n.opts.Home.LocalDir(kind.Name)
	if err := n.at.fs.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	return dir, errors.Join(disk.SyncDir(n.at.fs, filepath.Dir(dir)), disk.SyncDir(n.at.fs, string(n.opts.Home)))
}

// canRun implements virtual.Application.CanRun (invariant 8).
func (n *Node) canRun(segments []consensus.Segment) error {
	last := segments[len(segments)-1]
	unsupported := n.supports(segments)
	if unsupported != nil && !n.mayPass(segments) {
		return unsupported
	}
	if last.Epoch == 1 && unsupported == nil { // the members have validated later specs
		if err := n.catalog.Validate(last.Spec); err != nil {
			return fmt.Errorf("genesis: %w", err)
		}
	}
	for name := range last.Spec.Apps {
		kind, _ := n.catalog.App(name)
		if _, err := n.checkFormat(kind, n.appDir(segments, name)); errors.Is(err, consensus.ErrVersion) && !slices.Contains(n.opts.Without, name) {
			return fmt.Errorf("%w (without this directory, the node would rebuild it from the log)", err)
		}
	}
	return nil
}

// supports returns an error unless this program can play the last segment of chain.
func (n *Node) supports(segments []consensus.Segment) error {
	if err := n.catalog.Supports(segments[len(segments)-1].Spec); err != nil {
		return fmt.Errorf("epoch %d: %w%s", len(segments), err, n.tooNew(segments[len(segments)-1].Spec))
	}
	return nil
}

// tooNew returns advice if this program has dropped rules that a spec has, and otherwise "".
func (n *Node) tooNew(s consensus.Spec) string {
	for _, kind := range n.catalog.Apps {
		if s.Runs(kind.Name) && s.Rules[kind.Name] < apply.RulesOf(kind).Oldest {
			return ` (if the network has been upgraded since, start from a later snapshot: node.join = "snapshot")`
		}
	}
	return ""
}

// mayPass reports whether this node may follow the last segment of chain without the applications
// that it cannot play. A later segment may remove them, and a new node has to get there. So the node
// must observe, and have no state of them.
func (n *Node) mayPass(segments []consensus.Segment) bool {
	spec := segments[len(segments)-1].Spec
	if _, err := n.catalog.Engine(spec.Engine); err != nil || n.stopped || n.peers == nil {
		return false
	}
	for name := range spec.Apps {
		if kind, err := n.catalog.Runs(spec, name); err != nil {
			if _, err := n.at.fs.Stat(n.appDir(segments, name)); err == nil || kind.Essential {
				return false
			}
		}
	}
	_, member := spec.Member(n.peers.PublicKey())
	return !member
}
