package offline

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/store"
	"ledgerd/node"
	"ledgerd/node/home"
)

// StoredSegments returns the segments of a stopped node. A node without a log has only the first one.
// Errors: home.ErrInUse, home.ErrRestoring, and as of store.Open.
func StoredSegments(ctx context.Context, opts node.Options) ([]consensus.Segment, error) {
	segments := opts.FirstSegments()
	err := withStoredLog(ctx, opts, func(store *store.Store) error {
		if store != nil {
			segments = store.Segments()
		}
		return nil
	})
	return segments, err
}

// CheckHosted is engine.Hosted.Check for the last segment of a node. It also works beside a running
// node, but then does not compare the backing store with the node's log.
func CheckHosted(ctx context.Context, opts node.Options, seg consensus.Segment) (sound, frames uint64, err error) {
	engine, err := opts.HostedEngine(seg, time.Now)
	if err != nil {
		return 0, 0, err
	}
	check := func(store *store.Store) (err error) {
		sound, frames, err = engine.Check(ctx, store, seg)
		return err
	}
	if err = withStoredLog(ctx, opts, check); errors.Is(err, home.ErrInUse) {
		err = check(nil)
	}
	return sound, frames, err
}

// withStoredLog calls use with the log of a stopped node, or with nil if the node has none. Unlike
// withStore, it neither cleans up nor protects the home.
func withStoredLog(ctx context.Context, opts node.Options, use func(*store.Store) error) (err error) {
	defer disk.Guard(&err)
	lock, err := opts.Home.Open()
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := opts.Home.CheckRestored(); err != nil {
		return err
	}
	if _, err := os.Stat(opts.Home.LogDir()); errors.Is(err, fs.ErrNotExist) {
		return use(nil)
	}
	store, err := store.Open(ctx, opts.StoreOptions())
	if err != nil {
		return err
	}
	return errors.Join(use(store), store.Close())
}
