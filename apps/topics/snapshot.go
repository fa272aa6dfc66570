package topics

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
)

// A snapshot has the segment files, and then the snapshot of viewdb, whose pairs have their hashes:
//
//	number 8 | length 8 | batches      for each file; big-endian
//	0 8      | 0 8
//	the snapshot of viewdb
type snapshot struct {
	pairs    view.Snapshot
	files    *files
	segments []extent
}

// Capture implements view.App.
func (s *Store) Capture(ctx context.Context) (view.Snapshot, error) {
	pairs, err := s.DB.Capture(ctx)
	if err != nil {
		return nil, err
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	return &snapshot{pairs, s.files, pin(s.mu.extents())}, nil
}

// extents returns the segments of all partitions.
func (s *state) extents() (all []extent) {
	for _, id := range sortedKeys(s.byID, TopicID.compare) {
		for _, p := range s.byID[id].partitions {
			all = append(all, p.extents()...)
		}
	}
	return all
}

// Write implements view.Snapshot.
func (s *snapshot) Write(ctx context.Context, w io.Writer) error {
	for _, e := range s.segments {
		data, err := s.files.load(e)
		if err = errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		for _, part := range [][]byte{order.AppendUint64(order.AppendUint64(nil, uint64(e.file.id)), uint64(e.size)), data} {
			if _, err := w.Write(part); err != nil {
				return err
			}
		}
	}
	if _, err := w.Write(make([]byte, 16)); err != nil {
		return err
	}
	return s.pairs.Write(ctx, w)
}

// Release implements view.Snapshot.
func (s *snapshot) Release() {
	s.pairs.Release()
	s.files.unpin(s.segments)
	s.segments = nil
}

// Restore implements view.App. It computes the hashes of the files again, so the digest covers every
// message. The error for a damaged snapshot is a consensus.ErrCorrupt.
func (s *Store) Restore(ctx context.Context, r io.Reader) error {
	s.staged = make(map[int64]content)
	defer func() { s.staged = nil }()
	err := s.stage(ctx, r)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = fmt.Errorf("%w: the snapshot ends early", consensus.ErrCorrupt)
	}
	if err == nil {
		err = s.DB.Restore(ctx, r)
	}
	if errors.Is(err, consensus.ErrFailed) {
		return err // the disk may have either state, so the next Open decides about the files
	}
	return errors.Join(err, s.files.match(s.mu.extents()))
}

// stage writes the files of a snapshot beside the present ones.
func (s *Store) stage(ctx context.Context, r io.Reader) error {
	for header := make([]byte, 16); ctx.Err() == nil; {
		if _, err := io.ReadFull(r, header); err != nil {
			return err
		}
		id, size := int64(order.Uint64(header)), order.Uint64(header[8:])
		if _, twice := s.staged[id]; twice || size > maxRewriteBytes || id < 0 || (id == 0) != (size == 0) {
			return fmt.Errorf("%w: the snapshot has a segment %d of %d bytes", consensus.ErrCorrupt, id, size)
		} else if id == 0 {
			return consensus.SyncDir(s.files.fs, s.files.dir)
		}
		data := make([]byte, size)
		if _, err := io.ReadFull(r, data); err != nil {
			return err
		}
		s.staged[id] = contentOf(data)
		out, err := s.files.fs.Create(s.files.path(id)+stagedSuffix, vfs.WriteCategoryUnspecified)
		if err != nil {
			return err
		}
		_, err = out.Write(data)
		if err := errors.Join(err, out.SyncData(), out.Close()); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// checkStaged compares the state of a snapshot with its files.
func (s *Store) checkStaged(of *state) error {
	if s.staged == nil {
		return nil
	}
	all := of.extents()
	for _, e := range all {
		if s.staged[e.file.id] != e.content || len(all) != len(s.staged) {
			return fmt.Errorf("%w: the segment %d of the snapshot does not match its hash", consensus.ErrCorrupt, e.file.id)
		}
	}
	return nil
}
