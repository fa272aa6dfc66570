package statesync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/peer"
	"ledgerd/node/home"
	"ledgerd/node/snapshot"
)

// A fetcher fetches snapshots of other nodes. It asks last the nodes that have offered an unusable
// snapshot, or have not delivered their offer. So a Byzantine member cannot hide the good snapshots
// behind ever newer forgeries.
type fetcher struct {
	*client
	// single prefers files with few applications, for a repair. Otherwise those with most come first.
	single bool

	failures map[string]int            // by node key
	refused  map[snapshot.Info]refusal // files that were of no use
}

type refusal struct {
	at  time.Time
	err error
}

// refetchAfter is how long a refused file is not fetched again. Its proof may lack only the signature
// of a member that was away.
const refetchAfter = 30 * time.Second

// errRefused wraps the reason why a fetched snapshot was of no use.
var errRefused = errors.New("the snapshot of another node is refused")

// fetch fetches a snapshot that suits into a file of the snapshots' directory, and calls use with it.
// The file is removed afterwards, unless use has moved it. Errors: peer.ErrNoSnapshot,
// peer.ErrNotServing, errRefused with the error of use, and the disk's.
func (f *fetcher) fetch(ctx context.Context, name string, suits func(snapshot.Info) bool, use func(*snapshot.File) error) (err error) {
	if f.failures == nil {
		f.failures, f.refused = make(map[string]int), make(map[snapshot.Info]refusal)
	}
	maps.DeleteFunc(f.refused, func(_ snapshot.Info, r refusal) bool { return time.Since(r.at) > refetchAfter })
	path := filepath.Join(f.opts.Home.SnapshotsDir(), name)
	defer func() { err = errors.Join(err, snapshot.Remove(path)) }()
	var chosen peer.Offer
	var earlier error
	err = f.download(ctx, path, func(offers []peer.Offer) (snapshot.Info, bool) {
		offers = slices.DeleteFunc(offers, func(o peer.Offer) bool {
			earlier = cmp.Or(earlier, f.refused[o.SnapshotInfo].err)
			return !suits(o.SnapshotInfo) || f.refused[o.SnapshotInfo].err != nil || !f.hasRoom(o.Size)
		})
		if len(offers) == 0 {
			return snapshot.Info{}, false
		}
		chosen = f.best(offers)
		return chosen.SnapshotInfo, true
	})
	if err != nil {
		return cmp.Or(earlier, err)
	}
	file, err := snapshot.OpenFile(ctx, path, func(uint64, uint64) {})
	if err == nil {
		if err = fmt.Errorf("%w: it is not as offered", snapshot.ErrBad); file.Info == chosen.SnapshotInfo {
			err = use(file)
		}
		err = errors.Join(err, file.Close())
	}
	if err == nil || ctx.Err() != nil || disk.Failed(err) {
		return err
	}
	for _, m := range chosen.From {
		if f.failed(m); errors.Is(err, snapshot.ErrBad) || errors.Is(err, consensus.ErrVersion) {
			f.opts.Peers.All.Blame(m, err)
		}
	}
	err = fmt.Errorf("%w (%v, lsn %d): %w", errRefused, chosen.From[0], chosen.LSN, err)
	f.refused[chosen.SnapshotInfo] = refusal{time.Now(), err}
	return err
}

// An offer is outsized if it exceeds twice the usual size by sizeSlack. It ranks like the offer of a node
// with outsizedFailures more failures, which is more than a slow link causes for an honest node.
const (
	sizeSlack        = 64 << 20
	outsizedFailures = 8
)

// best returns the offer to fetch next; among equals, the first. The usual size is the median of the
// largest offers of the nodes, so a minority cannot raise it.
func (f *fetcher) best(offers []peer.Offer) peer.Offer {
	largest := make(map[string]int64)
	for _, o := range offers {
		for _, m := range o.From {
			largest[string(m.NodeKey)] = max(largest[string(m.NodeKey)], o.Size)
		}
	}
	usual := slices.Sorted(maps.Values(largest))[(len(largest)-1)/2]
	rank := func(o peer.Offer) int {
		if (o.Size-sizeSlack)/2 > usual {
			return f.distrust(o) + outsizedFailures
		}
		return f.distrust(o)
	}
	return slices.MinFunc(offers, func(a, b peer.Offer) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(f.misfit(a), f.misfit(b)))
	})
}

func (f *fetcher) failed(m consensus.Member) { f.failures[string(m.NodeKey)]++ }

// distrust returns the fewest failures of a node that offers a snapshot.
func (f *fetcher) distrust(o peer.Offer) int {
	least := math.MaxInt
	for _, m := range o.From {
		least = min(least, f.failures[string(m.NodeKey)])
	}
	return least
}

func (f *fetcher) misfit(o peer.Offer) int {
	if f.single {
		return strings.Count(o.Apps, ",")
	}
	return -strings.Count(o.Apps, ",")
}

// hasRoom reports whether a file fits on the disk above log.reserve, as far as the system tells.
func (f *fetcher) hasRoom(size int64) bool {
	usage, err := vfs.Default.GetDiskUsage(string(f.opts.Home))
	return err != nil || uint64(size)+uint64(f.opts.Config.Log.Reserve) <= usage.AvailBytes
}

// download fetches a snapshot of another node into a file.
func (f *fetcher) download(ctx context.Context, path string, choose func([]peer.Offer) (peer.SnapshotInfo, bool)) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return fmt.Errorf("%w %s: %w", home.ErrCannotCreate, filepath.Dir(path), err)
	}
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return fmt.Errorf("%w %s: %w", home.ErrCannotCreate, path, err)
	}
	last := time.Now()
	info, err := f.opts.Peers.Client.FetchSnapshot(ctx, disk.NewBulkFile(file), peer.FetchOptions{Choose: choose, Failed: f.failed, Progress: func(info peer.SnapshotInfo, written int64) {
		if time.Since(last) > 2*time.Second {
			last = time.Now()
			f.opts.Logger.Info("fetching a snapshot", "lsn", uint64(info.LSN), "bytes", written, "of", info.Size)
		}
	}})
	if err == nil {
		err = errors.Join(file.Truncate(info.Size), file.Sync())
	}
	return errors.Join(err, file.Close())
}
