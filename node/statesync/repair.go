package statesync

import (
	"context"
	"fmt"

	"ledgerd/consensus"
	"ledgerd/node/snapshot"
)

// This file supplies the snapshots with which the supervisor repairs an application.

// VerifyOwn implements supervisor.Prover. It removes a recovery right after the file's LSN from the
// file's segments, because that recovery may have been replaced.
func (s *Syncer) VerifyOwn(ctx context.Context, file *snapshot.File, app string, diverged bool) error {
	file.State.Segments = historyAt(file.State.Segments, file.LSN)
	if err := s.ofThisLog(ctx, file); err != nil || !diverged {
		return err
	}
	return s.prove(ctx, file, s.log.Segments(), app) // the file may have the same wrong state
}

// FetchApp implements supervisor.Prover. The node must have peers, and calls for one application
// must not overlap. FetchApp keeps an installed file that has no other application.
func (s *Syncer) FetchApp(ctx context.Context, app string, segments []consensus.Segment, suits func(snapshot.Info) bool, install func(*snapshot.File) error) error {
	return s.repairs[app].fetch(ctx, "repairing-"+app, suits, func(file *snapshot.File) error {
		if err := s.ofThisLog(ctx, file); err != nil {
			return err
		}
		if err := s.prove(ctx, file, segments, app); err != nil {
			return err
		}
		if err := install(file); err != nil || file.Apps != app { // the other parts are not proven
			return err
		}
		return s.kept.Adopt(file)
	})
}

// ofThisLog returns an error unless a snapshot has the digest and the segments of this node's log.
func (s *Syncer) ofThisLog(ctx context.Context, file *snapshot.File) error {
	digest, err := s.log.DigestAt(ctx, file.LSN)
	if err != nil {
		return err
	}
	if digest != file.State.Digest() || !sameHistory(s.log.Segments(), file.State.Segments, file.LSN) {
		return fmt.Errorf("%w: it is of another log at lsn %d", snapshot.ErrBad, file.LSN)
	}
	return nil
}

// sameHistory reports whether a file's segments are the log's segments at lsn. The file may lack a
// recovery right after lsn. It never has a segment that the log lacks, because prove trusts the members
// of the last one.
func sameHistory(segments, inFile []consensus.Segment, lsn consensus.LSN) bool {
	segments = consensus.SegmentsAt(segments, lsn)
	return len(inFile) >= len(historyAt(segments, lsn)) && len(inFile) <= len(segments) && consensus.SameSegments(segments, inFile) == nil
}

// historyAt returns the segments that the entries up to lsn determine. Unlike a Seal, a recovery is not
// an entry, so one that begins right after lsn may be younger than a snapshot at lsn.
func historyAt(segments []consensus.Segment, lsn consensus.LSN) []consensus.Segment {
	segments = consensus.SegmentsAt(segments, lsn)
	for len(segments) > 1 && segments[len(segments)-1].Recovery > 0 && segments[len(segments)-1].Base > lsn {
		segments = segments[:len(segments)-1]
	}
	return segments
}
