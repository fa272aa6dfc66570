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
	"strings"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/store"
	"ledgerd/node/home"
	"ledgerd/node/peering"
	"ledgerd/node/snapshot"
	"ledgerd/rpc/logapi"
)

// openSnapshots opens the directory of the snapshots, if the node has a home, and serves them to other
// nodes.
func (n *Node) openSnapshots(context.Context) (err error) {
	if n.opts.Home == "" {
		return nil
	}
	source, err := n.source()
	if err != nil {
		return err
	}
	n.snapshots, err = n.openManager(source)
	if err == nil && n.peers != nil {
		n.peers.Node.ServeSnapshots(n.snapshots)
		n.peers.Node.ServeAttestations(n.witness)
		n.onClose(func() error { n.peers.Node.ServeSnapshots(nil); n.peers.Node.ServeAttestations(nil); return nil })
	}
	return err
}

func (n *Node) openManager(source snapshot.Source) (*snapshot.Manager, error) {
	usable := func(app string, lsn consensus.LSN) bool { return apply.Continues(n.log.Segments(), app, lsn) }
	return snapshot.OpenManager(n.opts.Home.SnapshotsDir(), n.opts.Config.Snapshot.Keep, source, usable, n.opts.Logger.With("part", "snapshot"))
}

// runningApps returns the names of the applications that neither have failed nor hang.
func (n *Node) runningApps() (names []string) {
	open, _ := n.appsNow()
	for _, name := range slices.Sorted(maps.Keys(open)) {
		if open[name].applier.Problem() == nil {
			names = append(names, name)
		}
	}
	return names
}

// madeSnapshots adapts a snapshot.Manager to logapi.Snapshots.
type madeSnapshots struct{ kept *snapshot.Manager }

// Make implements logapi.Snapshots.
func (s madeSnapshots) Make(ctx context.Context) (logapi.Snapshot, error) {
	i, err := s.kept.Make(ctx)
	return s.shown(i), err
}

// ReadAt implements logapi.Snapshots.
func (s madeSnapshots) ReadAt(of logapi.Snapshot, offset int64, p []byte) (int, error) {
	return s.kept.ReadAt(snapshot.Info{LSN: of.LSN, SHA256: of.SHA256}, offset, p)
}

// List implements logapi.Snapshots.
func (s madeSnapshots) List() (all []logapi.Snapshot) {
	for _, i := range s.kept.List() {
		all = append(all, s.shown(i))
	}
	return all
}

func (s madeSnapshots) shown(i snapshot.Info) logapi.Snapshot {
	return logapi.Snapshot{LSN: i.LSN, File: filepath.Base(s.kept.Path(i)), Size: i.Size, SHA256: i.SHA256, Apps: strings.Split(i.Apps, ",")}
}

// makeDue makes a snapshot of all applications if snapshot.every asks for one.
func (n *Node) makeDue(ctx context.Context) error {
	every, newest, applied := n.opts.Config.Now().Snapshot.Every, n.snapshots.Newest(n.runningApps()...), min(n.executed(), n.log.Status().Tail-1)
	if every == 0 || applied < newest || uint64(applied-newest) < every {
		return nil
	}
	_, err := n.snapshots.Make(ctx)
	return err
}

// A Head is the newest block of a network with a chain.
type Head struct {
	Block uint64 `json:"block"`
	Hash  string `json:"head"` // with 0x
}

func newHead(h apply.Head) *Head { return &Head{h.Block, "0x" + h.Hash.String()} }

// Head returns the newest block, or nil in a network without a chain.
func (n *Node) Head() *Head {
	if chain, _, ok := essential[apply.Blockchain](n); ok {
		return newHead(chain.Head())
	}
	return nil
}

// Made describes a new snapshot.
type Made struct {
	File string        `json:"file"`
	LSN  consensus.LSN `json:"lsn"`
	*Head
	Size   int64            `json:"size"`
	SHA256 consensus.Digest `json:"sha256"`
}

// MakeSnapshot writes a snapshot of a stopped node, at the end of its log, to the file out, which
// must not exist. If out is empty, the snapshot goes to the directory of the node's snapshots.
// MakeSnapshot calls written with the number of written bytes. Errors: as of Open and of
// snapshot.Source; snapshot.ErrExists.
func MakeSnapshot(ctx context.Context, opts Options, out string, written func(bytes uint64)) (m Made, err error) {
	defer disk.Guard(&err)
	n, err := openStopped(ctx, opts)
	defer func() { err = errors.Join(err, n.Close()) }()
	if err == nil {
		err = n.playStopped(ctx, func(ctx context.Context) (err error) {
			m, err = n.makeSnapshot(ctx, out, written)
			return err
		})
	}
	if errors.Is(err, apply.ErrLogBehind) {
		err = fmt.Errorf("%w (after a crash, start the node once)", err)
	}
	return m, err
}

func (n *Node) makeSnapshot(ctx context.Context, out string, written func(bytes uint64)) (m Made, err error) {
	source, err := n.source()
	if err != nil {
		return m, err
	}
	source.Told = written
	var info snapshot.Info
	if out != "" {
		info, err = source.CreateFile(ctx, out)
	} else {
		var kept *snapshot.Manager
		if kept, err = n.openManager(source); err == nil {
			info, err = kept.Make(ctx)
			out = kept.Path(info)
		}
	}
	if err != nil {
		return m, err
	}
	if applied := n.executed(); info.LSN > applied {
		return m, fmt.Errorf("%s is at lsn %d, but the node has applied only %d: %w", out, info.LSN, applied, apply.ErrLogBehind)
	}
	return Made{File: out, LSN: info.LSN, Head: n.Head(), Size: info.Size, SHA256: info.SHA256}, nil
}

// Restored describes a restored node.
type Restored struct {
	Network consensus.NetworkID `json:"network"`
	LSN     consensus.LSN       `json:"lsn"`
	Epoch   consensus.Epoch     `json:"epoch"` // of the next entry
	*Head
	// Observer means that the node does not vote until a reconfiguration makes it a member.
	Observer bool `json:"observer"`
}

// Restore makes the data of a home from a snapshot file. If the home has applied an entry, the
// error is home.ErrExists. Unless trust is set, the file must be this node's own, or members must
// have signed its content or do so now; otherwise the error is snapshot.ErrUnproven. Restore calls
// progress with the current step and its progress. Other errors: as of snapshot.OpenFile,
// snapshot.File.Restore and home.Home.Open.
func Restore(ctx context.Context, opts Options, path string, trust bool, progress func(what string, done, total uint64)) (r Restored, err error) {
	defer disk.Guard(&err)
	n := newNode(opts)
	defer func() { err = errors.Join(err, n.Close()) }()
	if err := n.place(ctx); err != nil {
		return r, err
	}
	if err := n.unused(ctx); err != nil {
		return r, err
	}
	f, err := snapshot.OpenFile(ctx, path, func(done, total uint64) { progress("reading", done, total) })
	if err != nil {
		return r, err
	}
	defer f.Close()
	if !trust && n.opts.Genesis.Spec().HasAuthors() {
		if err = n.openPeersAt(peering.AnyLoopback); err == nil && !n.peers.PublicKey().Equal(f.Maker()) {
			err = n.proveAll(ctx, f)
		}
	}
	if err == nil {
		r, err = n.restore(ctx, f, func(done, total uint64) { progress("restoring", done, total) })
	}
	if err != nil {
		return r, fmt.Errorf("%s: %w", path, err)
	}
	return r, nil
}

// restore makes the data of a node that has locked its home but not opened its log.
func (n *Node) restore(ctx context.Context, f *snapshot.File, progress func(done, total uint64)) (r Restored, err error) {
	defer disk.Guard(&err)
	head, err := f.Restore(ctx, n.restoreTarget(), progress)
	if err != nil {
		return r, err
	}
	last := f.State.Segments[len(f.State.Segments)-1]
	r = Restored{Network: f.State.Network, LSN: f.LSN, Epoch: last.Epoch, Observer: len(last.Spec.Members) > 0 && !last.Spec.Quorums.Hosted}
	if head != nil {
		r.Head = newHead(*head)
	}
	return r, nil
}

// restoreTarget returns this node's data as the target of a restore.
func (n *Node) restoreTarget() snapshot.Target {
	t := snapshot.Target{Dir: n.opts.Home.DataDir(), Log: storeOptions(n.opts.Genesis, n.at), Catalog: n.catalog}
	t.Log.Logger = n.opts.Logger.With("part", "log")
	t.OpenApp = func(data, name string, segments []consensus.Segment) (apps.App, error) {
		return n.openAside(name, filepath.Join(data, filepath.Base(n.at.apps), filepath.Base(n.appDir(segments, name))))
	}
	return t
}

// unused returns home.ErrExists if the home has an entry or a block after the genesis. A restore
// may overwrite the log of Prepare, because the restored log does not vote and needs no mark.
func (n *Node) unused(ctx context.Context) error {
	if err := n.unusedLog(ctx); err != nil {
		return err
	}
	for name := range n.opts.Genesis.Applications {
		dir := n.firstDir(name)
		if _, err := os.Stat(dir); err != nil {
			continue
		}
		app, err := n.openAside(name, dir)
		if err != nil {
			return err
		}
		what, number := "lsn", uint64(app.Applied())
		if chain, ok := app.(apply.Blockchain); ok && number == 0 {
			what, number = "block", chain.Head().Block
		}
		if err := cmp.Or(app.Close(), n.used(what, number)); err != nil {
			return err
		}
	}
	return nil
}

// unusedLog is unused for the log alone.
func (n *Node) unusedLog(ctx context.Context) error {
	if !n.exists(n.at.log) {
		return nil
	}
	store, err := store.Open(ctx, storeOptions(n.opts.Genesis, n.at))
	if err != nil {
		return err
	}
	used := n.used("lsn", uint64(store.Next()-1))
	return cmp.Or(store.Close(), used)
}

// used returns a home.ErrExists unless the number of something in the home is 0.
func (n *Node) used(what string, number uint64) error {
	if number == 0 {
		return nil
	}
	return fmt.Errorf("%s has %s %d; it %w", n.opts.Home.DataDir(), what, number, home.ErrExists)
}
