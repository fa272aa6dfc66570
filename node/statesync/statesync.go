package statesync

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/consensus/virtual"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/node/peering"
	"ledgerd/node/snapshot"
	"ledgerd/node/specs"
	"ledgerd/node/supervisor"
)

// Options describe the node of an Installer or a Syncer. Only Peers may be nil.
type Options struct {
	Genesis *network.Genesis
	Catalog specs.Catalog
	Config  *config.Config
	Home    home.Home
	Peers   *peering.Peers
	Load    snapshot.Loader // of the closed files
	Logger  *slog.Logger
}

// A client asks the other nodes for snapshots, and for the proofs of them.
type client struct {
	opts Options
	log  *virtual.Log // nil for an Installer
}

// confirmTimeout is the time to wait for one member.
const confirmTimeout = 5 * time.Second

// Apps are the running applications of a node. *supervisor.Supervisor implements it.
type Apps interface {
	// Running returns the applications by name.
	Running() map[string]supervisor.Instance
	// Capture is snapshot.Source.Capture.
	Capture(ctx context.Context, names ...string) (consensus.LSN, []apply.Part, error)
}

// A Syncer makes the snapshots of a running node, attests its states to the other nodes, and fetches
// their snapshots when this node needs one. Its methods may be called concurrently.
type Syncer struct {
	client
	apps    Apps
	stopped bool // the node runs only for Make
	kept    *snapshot.Manager
	repairs map[string]*fetcher // by application; the map never changes
	history history
}

// Open opens the directory of a home's snapshots, and serves them to the other nodes until Close.
func Open(log *virtual.Log, apps Apps, opts Options) (*Syncer, error) {
	s := &Syncer{client: client{opts, log}, apps: apps, repairs: make(map[string]*fetcher)}
	for _, kind := range opts.Catalog.Apps {
		s.repairs[kind.Name] = &fetcher{client: &s.client, single: true}
	}
	source, err := s.source()
	if err != nil {
		return nil, err
	}
	if s.kept, err = s.openManager(source); err != nil {
		return nil, err
	}
	if opts.Peers != nil {
		opts.Peers.Node.ServeSnapshots(s.kept)
		opts.Peers.Node.ServeAttestations(s.attest)
	}
	return s, nil
}

// Snapshots returns the node's own snapshots.
func (s *Syncer) Snapshots() *snapshot.Manager { return s.kept }

// Run compares the applications with the members', and watches whether the node can only continue
// from a snapshot, until ctx ends. In that case it calls stop once, with a *Rejoin or an ErrNoFullJoin.
// failed means that the node's last Rejoin has failed, so that the next attempt must wait longer.
func (s *Syncer) Run(ctx context.Context, failed bool, stop func(error)) {
	if s.opts.Peers == nil {
		return
	}
	var auditing sync.WaitGroup
	defer auditing.Wait()
	auditing.Go(func() { s.audit(ctx) })
	auditing.Go(func() { s.removeDamaged(ctx) })
	if err := s.watchBehind(ctx, failed); err != nil {
		stop(err)
	}
}

// Close stops serving the other nodes.
func (s *Syncer) Close() error {
	if s.opts.Peers != nil {
		s.opts.Peers.Node.ServeSnapshots(nil)
		s.opts.Peers.Node.ServeAttestations(nil)
	}
	return nil
}

// Make writes a snapshot of a stopped node to the file out, which must not exist. If out is empty, the
// file goes to the directory of the node's snapshots. Make calls written with the number of written
// bytes, and returns the file's path. Errors: as of snapshot.Source.CreateFile.
func Make(ctx context.Context, log *virtual.Log, apps Apps, opts Options, out string, written func(bytes uint64)) (info snapshot.Info, path string, err error) {
	s := &Syncer{client: client{opts, log}, apps: apps, stopped: true}
	source, err := s.source()
	if err != nil {
		return info, "", err
	}
	if source.Told = written; out != "" {
		info, err = source.CreateFile(ctx, out)
		return info, out, err
	}
	kept, err := s.openManager(source)
	if err != nil {
		return info, "", err
	}
	info, err = kept.Make(ctx)
	return info, kept.Path(info), err
}

func (s *Syncer) openManager(source snapshot.Source) (*snapshot.Manager, error) {
	usable := func(app string, lsn consensus.LSN) bool { return apply.Continues(s.log.Segments(), app, lsn) }
	return snapshot.OpenManager(s.opts.Home.SnapshotsDir(), s.opts.Config.Snapshot.Keep, source, usable, s.opts.Logger.With("part", "snapshot"))
}

// source returns the source of this node's snapshots. A stopped node signs them alone.
func (s *Syncer) source() (snapshot.Source, error) {
	source := snapshot.Source{Log: s.log, Capture: s.apps.Capture, Catalog: s.opts.Catalog, Load: s.opts.Load}
	if !s.opts.Genesis.Spec().HasAuthors() {
		return source, nil
	}
	key, err := home.ReadKey(s.opts.Home.NodeKey())
	source.Key, source.Prove = key, func(ctx context.Context, a snapshot.Attestation) []snapshot.Signature {
		segments := consensus.SegmentsAt(s.log.Segments(), a.LSN)
		signatures, proven := s.complete(ctx, segments[len(segments)-1].Spec, a, []snapshot.Signature{a.Sign(key)})
		if !proven && !s.stopped {
			s.opts.Logger.Warn("too few members have signed a snapshot, so other nodes may refuse it", "state", a.State, "lsn", uint64(a.LSN))
		}
		return signatures
	}
	return source, err
}
