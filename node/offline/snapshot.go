package offline

import (
	"context"
	"errors"
	"fmt"

	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/node"
	"ledgerd/node/snapshot"
)

// A Head is the newest block of a network with a chain.
type Head struct {
	Block uint64 `json:"block"`
	Hash  string `json:"head"` // with 0x
}

// newHead returns nil for nil.
func newHead(h *apply.Head) *Head {
	if h == nil {
		return nil
	}
	return &Head{h.Block, "0x" + h.Hash.String()}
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
// MakeSnapshot calls written with the number of written bytes. Errors: as of node.Open and of
// snapshot.Source; snapshot.ErrExists.
func MakeSnapshot(ctx context.Context, opts node.Options, out string, written func(bytes uint64)) (m Made, err error) {
	err = withApplied(ctx, opts, func(ctx context.Context, s *node.Stopped) error {
		info, path, err := s.MakeSnapshot(ctx, out, written)
		if err != nil {
			return err
		}
		if applied := s.Apps.Applied(); info.LSN > applied {
			return fmt.Errorf("%s is at lsn %d, but the node has applied only %d: %w", path, info.LSN, applied, apply.ErrLogBehind)
		}
		m = Made{File: path, LSN: info.LSN, Size: info.Size, SHA256: info.SHA256}
		if chain := s.Apps.Blockchain(); chain != nil {
			m.Head = newHead(new(chain.Head()))
		}
		return nil
	})
	if errors.Is(err, apply.ErrLogBehind) {
		err = fmt.Errorf("%w (after a crash, start the node once)", err)
	}
	return m, err
}

// Restored describes a restored node.
type Restored struct {
	Network consensus.NetworkID `json:"network"`
	LSN     consensus.LSN       `json:"lsn"`
	Epoch   consensus.Epoch     `json:"epoch"` // of the next entry
	*Head
	// Observer means that the node does not vote until a reconfiguration makes it a member.
	Observer bool `json:"observer"`
	// MissingFiles counts the closed files that the node must fetch from its backup or from other nodes.
	MissingFiles int `json:"missingFiles,omitempty"`
}

// Restore makes the data of a home from a snapshot file. If the home has applied an entry, the
// error is home.ErrExists. Unless trust is set, the file must be this node's own, or members must
// have signed its content or do so now; otherwise the error is snapshot.ErrUnproven. Restore calls
// progress with the current step and its progress. Other errors: as of snapshot.OpenBundle,
// snapshot.File.Restore and home.Home.Open.
func Restore(ctx context.Context, opts node.Options, path string, trust bool, progress func(what string, done, total uint64)) (r Restored, err error) {
	err = withEmptyHome(ctx, opts, func(h *lockedHome) error {
		f, err := snapshot.OpenBundle(ctx, path, func(done, total uint64) { progress("reading", done, total) })
		if err != nil {
			return err
		}
		defer f.Close()
		if r, err = h.restore(ctx, f, trust, func(done, total uint64) { progress("restoring", done, total) }); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		return nil
	})
	return r, err
}

func (h *lockedHome) restore(ctx context.Context, f *snapshot.File, trust bool, progress func(done, total uint64)) (Restored, error) {
	if !trust && h.Options.Genesis.Spec().HasAuthors() {
		peers, err := h.Connect()
		if err == nil && !peers.PublicKey().Equal(f.Maker()) {
			err = h.Installer().Prove(ctx, f)
		}
		if err != nil {
			return Restored{}, err
		}
	}
	last, target, missing := f.State.Segments[len(f.State.Segments)-1], h.Installer().Target(), 0
	target.Files = func(app string, list filestore.List) error {
		lacking, err := h.Files().Restore(ctx, app, list, nil, h.bundled(f), progress)
		if missing += lacking; err == nil && lacking > 0 && len(last.Spec.Members) == 0 && h.Options.Config.Backup.URL == "" {
			err = fmt.Errorf("%w: it only names %d files of %s, and this node has no source for them; make the snapshot with --out, or copy the directory files of its home", snapshot.ErrBad, lacking, app)
		}
		return err
	}
	head, err := f.Restore(ctx, target, progress)
	if err != nil {
		return Restored{}, err
	}
	observer := len(last.Spec.Members) > 0 && !last.Spec.Quorums.Hosted
	return Restored{Network: f.State.Network, LSN: f.LSN, Epoch: last.Epoch, Head: newHead(head), Observer: observer, MissingFiles: missing}, nil
}

// bundled returns the source of the closed files in a bundle.
func (h *lockedHome) bundled(f *snapshot.File) snapshot.Loader {
	return func(_ context.Context, app string, file filestore.File) ([]byte, error) {
		data, err := f.Bundled(app, file.Name)
		if data != nil && err == nil {
			err = h.catalog.VerifyFile(app, file.Name, data)
		}
		return data, err
	}
}
