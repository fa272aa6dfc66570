package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/consensus/hosted/s3"
)

// A Report is the result of Verify.
type Report struct {
	Network   consensus.NetworkID `json:"network"`
	Chunks    int                 `json:"chunks"`
	Snapshots int                 `json:"snapshots"`
	Files     int                 `json:"files"`     // closed files
	Pruned    int                 `json:"pruned"`    // closed files that the backup lacks, and that a snapshot's node had pruned
	Timelines []Span              `json:"timelines"` // oldest first
	// Problems has an error for each bad object and each gap. Most are an ErrBad.
	Problems []error `json:"-"`
}

// A Span is the range of a timeline that a restore can reach, unless the Report has problems.
type Span struct {
	Timeline uint64   `json:"timeline"` // the Count of its last recovery, or 0
	From     Position `json:"from"`     // the first snapshot
	To       Position `json:"to"`
}

// Verify reads all objects. It checks the signatures of their writers, of the administrators, of the
// records' authors, and of the states in the snapshots. It checks that the digests of each timeline form
// a log without gaps, and each closed file by its name.
// It needs space for one snapshot in the temporary directory. The error means that
// Verify could not finish. An object that the retention deletes meanwhile is no problem.
func (b *Backup) Verify(ctx context.Context, progress func(done, total uint64)) (Report, error) {
	b = b.view() // for a Skipped of its own
	l, err := b.list(ctx)
	if err != nil {
		return Report{}, err
	}
	dir, err := os.MkdirTemp("", "ledgerd-backup-")
	if err != nil {
		return Report{}, err
	}
	defer os.RemoveAll(dir) //nolint:errcheck // the system empties its temporary directory
	v := verifier{backup: b, listing: l, read: make(map[chunk]bool), Report: Report{Network: b.genesis.ID, Problems: slices.Concat(l.foreign, l.broken)}}
	files, err := b.ListFiles(ctx, "")
	if err != nil {
		return Report{}, err
	}
	total := len(l.chunks) + len(l.snapshots)
	for _, names := range files {
		total += len(names)
	}
	v.files, v.progress = make(map[string]error), func() { progress(uint64(min(len(v.read)+v.Snapshots+v.Files, total)), uint64(total)) }
	b.Skipped = func(err error) { _ = v.note(err) }
	tips := b.tips(l)
	for _, tip := range tips {
		if err := v.timeline(ctx, b.timeline(l, tip), tip == tips[len(tips)-1]); err != nil {
			return v.Report, err
		}
	}
	if err := cmp.Or(v.otherChunks(ctx), v.snapshots(ctx, filepath.Join(dir, "snapshot"))); err != nil {
		return v.Report, err
	}
	v.Chunks = len(v.read)
	err = cmp.Or(v.otherFiles(ctx, files, false), v.otherFiles(ctx, b.Expected, true))
	return v.Report, err
}

// Proven is the range of entries that a trusted digest of the log fixes.
type Proven struct {
	Timeline uint64        `json:"timeline"` // the newest one with the digest
	From     consensus.LSN `json:"from"`     // the backup lacks the entry before
	To       consensus.LSN `json:"to"`
}

// Prove follows the chain of digests backwards from a trusted digest at an LSN. The error is an ErrBad
// if no timeline has an entry with this LSN and digest.
func (b *Backup) Prove(ctx context.Context, lsn consensus.LSN, digest consensus.Digest) (*Proven, error) {
	l, err := b.listSound(ctx)
	if err != nil {
		return nil, err
	}
	problem := "no entry at lsn %d; it may end earlier, or its retention has deleted the entry"
	for _, tip := range slices.Backward(b.tips(l)) {
		t, p := b.timeline(l, tip), Proven{tip.timeline(), lsn + 1, lsn}
		for want := digest; p.From > 1; {
			if c, found := t.chunkFrom(p.From - 1); !found || c.first >= p.From {
				break
			}
			var r run
			if r, t, err = t.read(ctx, p.From-1); err != nil {
				return nil, err
			} else if r.upTo(p.From-1).last().Digest == want {
				p.From, want = r.entries[0].LSN, r.before
			} else if p.From <= lsn {
				return nil, t.forked(p.From - 1)
			} else {
				problem = "ANOTHER HISTORY: its digest at lsn %d differs"
				break
			}
		}
		if p.From <= lsn {
			return &p, nil
		}
	}
	return nil, fmt.Errorf("%w: %s has "+problem, ErrBad, b.url, lsn)
}

type verifier struct {
	Report
	backup   *Backup
	listing  *listing
	read     map[chunk]bool            // by the fields of their names
	files    map[string]error          // by their objects; the error of a missing one
	newest   map[string]filestore.List // of the last snapshot
	progress func()
}

// note adds a problem of the backup's content once, and returns any other error.
func (v *verifier) note(err error) error {
	if !errors.Is(err, ErrBad) && !errors.Is(err, ErrKey) && !errors.Is(err, ErrRange) {
		return err
	}
	if !slices.ContainsFunc(v.Problems, func(known error) bool { return known.Error() == err.Error() }) {
		v.Problems = append(v.Problems, err)
	}
	return nil
}

// visit notes that a chunk is read, and reports whether it was read before.
func (v *verifier) visit(c chunk) (before bool) {
	c.size, c.end = 0, Position{}
	before, v.read[c] = v.read[c], true
	v.progress()
	return before
}

// timeline reads the entries of a timeline in their order. The retention may have deleted all snapshots
// of a timeline that is not the newest.
func (v *verifier) timeline(ctx context.Context, t *Timeline, newest bool) error {
	if len(t.snapshots) == 0 {
		if newest {
			return v.note(t.tooEarly(""))
		}
		return nil
	}
	first := t.snapshots[0].Position
	v.Timelines = append(v.Timelines, Span{t.tip.timeline(), first, t.end()})
	digests := make(map[consensus.LSN]consensus.Digest) // that other objects state
	for _, s := range t.path {
		digests[s.Base-1] = s.BaseDigest
	}
	for _, s := range t.snapshots {
		digests[s.LSN] = s.Digest
	}
	next := first.LSN + 1
	if c, found := t.chunkFrom(1); found {
		next = min(next, c.first)
	}
	for last := t.lastChunk().LSN; 0 < next && next <= last; {
		r, now, err := t.read(ctx, next)
		t = now
		c, found := t.chunkFrom(next)
		if !found {
			c.first = last + 1
		}
		if c.first > next {
			c.end.LSN = c.first - 1
		} else if v.visit(c); err == nil {
			c.end, err = positionOf(r.last()), v.entries(t, r.from(next), digests, first.LSN)
			digests[c.end.LSN] = c.end.Digest
		}
		gone := c.first > next && errors.Is(err, ErrBad) || errors.Is(err, s3.ErrNoObject)
		if gone && (len(t.snapshots) == 0 && !newest || len(t.snapshots) > 0 && c.end.LSN <= t.snapshots[0].LSN) {
			err = nil // no restore needs the entries any more
		}
		if err := cmp.Or(v.note(err), ctx.Err()); err != nil {
			return err
		}
		next = c.end.LSN + 1
	}
	return nil
}

// entries checks a run against the digests of other objects, and the signatures of its records. A
// restore needs the payloads after an LSN.
func (v *verifier) entries(t *Timeline, r run, digests map[consensus.LSN]consensus.Digest, whole consensus.LSN) error {
	if want, known := digests[r.entries[0].LSN-1]; known && want != r.before {
		return t.forked(r.entries[0].LSN - 1)
	}
	for _, e := range r.entries {
		if want, known := digests[e.LSN]; known && want != e.Digest || e.Epoch < 1 || e.Epoch > t.tip.Epoch {
			return t.forked(e.LSN)
		}
		if err := t.path[e.Epoch-1].VerifyAuthor(e.Record); err != nil {
			return fmt.Errorf("%w: lsn %d: %v", ErrBad, e.LSN, err)
		}
		if e.Record.Dropped != nil && e.LSN > whole {
			return t.lacksPayload(e.LSN)
		}
	}
	return nil
}

// otherChunks reads the chunks that no timeline has needed. A writer may have deleted them meanwhile.
func (v *verifier) otherChunks(ctx context.Context) error {
	for _, c := range v.listing.chunks {
		if v.visit(c) {
			continue
		}
		if _, err := v.backup.readChunk(ctx, v.listing, c); !errors.Is(err, s3.ErrNoObject) && v.note(err) != nil {
			return err
		}
	}
	return ctx.Err()
}

// snapshots verifies each snapshot with a last part. The others are uploads that have not ended.
func (v *verifier) snapshots(ctx context.Context, path string) error {
	for _, s := range slices.SortedFunc(maps.Keys(v.listing.snapshots), func(x, y saved) int { return cmp.Compare(x.LSN, y.LSN) }) {
		if !slices.Contains(v.listing.snapshots[s], s.parts) {
			continue
		}
		f, err := v.backup.download(ctx, v.listing, s, path, func(uint64, uint64) {})
		var missing []error
		if err == nil {
			missing, err = v.namedFiles(ctx, f.Files)
			v.newest, err = f.Files, cmp.Or(err, f.Close())
		}
		if errors.Is(err, s3.ErrNoObject) || missing != nil {
			if now, err := v.backup.list(ctx); err != nil {
				return err
			} else if !slices.Contains(now.snapshots[s], s.parts) && v.replaced(now, s) { // the last part is deleted first
				continue
			}
		}
		for _, err := range append(missing, err) {
			if err := v.note(err); err != nil {
				return err
			}
		}
		v.Snapshots++
		v.progress()
	}
	return nil
}

// replaced reports whether a listing has a snapshot that is no older than a deleted one.
func (v *verifier) replaced(l *listing, gone saved) bool {
	tips := v.backup.tips(l)
	return slices.ContainsFunc(v.backup.timeline(l, tips[len(tips)-1]).snapshots, func(s saved) bool { return s.UnixMilli >= gone.UnixMilli })
}
