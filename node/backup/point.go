package backup

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/node/snapshot"
)

// A Point is the end of a group that a backup can restore: from a snapshot, and the entries after it.
type Point struct {
	Position
	// Segments has the segments up to the one that the next entry would belong to. Ends has their ends,
	// one fewer.
	Segments []consensus.Segment
	Ends     []consensus.SegmentEnd

	timeline  *Timeline
	snapshots []saved // from which the chunks lead to the position, newest first; at least one
}

// Time returns the time of the position, in RFC 3339 with milliseconds.
func (p Position) Time() string {
	return time.UnixMilli(int64(p.UnixMilli)).UTC().Format("2006-01-02T15:04:05.000Z07:00")
}

// Last returns the newest point. Errors: ErrRange without a snapshot, ErrBad, ErrKey.
func (t *Timeline) Last(ctx context.Context) (Point, error) { return t.AtLSN(ctx, t.end().LSN) }

// AtTime returns the last point at or before a time of the log. Errors: as of Last, and ErrRange for a
// time before the first snapshot or after the last entry, because the log may have had later entries. Also
// ErrRange if the next entry has a time in the future, which hides when it was written.
func (t *Timeline) AtTime(ctx context.Context, at time.Time) (Point, error) {
	unixMilli, end := uint64(max(at.UnixMilli(), 0)), t.end()
	what := Position{UnixMilli: unixMilli}.Time()
	if len(t.snapshots) == 0 || t.snapshots[0].UnixMilli > unixMilli {
		return Point{}, t.tooEarly(what)
	} else if unixMilli > end.UnixMilli {
		return Point{}, t.tooLate(what)
	}
	var lsn consensus.LSN // of the last snapshot before the time; the entries after it may have a gap
	for _, s := range t.snapshots {
		if s.UnixMilli <= unixMilli {
			lsn = s.LSN
		}
	}
	for lsn < end.LSN {
		if c, found := t.chunkFrom(lsn + 1); found && c.end.UnixMilli <= unixMilli {
			lsn = c.end.LSN
			continue
		}
		r, _, err := t.read(ctx, lsn+1)
		if err != nil {
			return Point{}, stopsAt(lsn, err)
		}
		for _, e := range r.entries {
			if e.UnixMilli <= unixMilli {
				lsn = max(lsn, e.LSN)
			} else if e.LSN == lsn+1 && time.Until(time.UnixMilli(int64(e.UnixMilli))) > time.Minute {
				return Point{}, fmt.Errorf("%s is %w: after lsn %d, the log's time jumps to %s, which is ahead of this machine's clock; give --until an LSN",
					what, ErrRange, lsn, positionOf(e).Time())
			}
		}
		break
	}
	return t.AtLSN(ctx, lsn)
}

func (t *Timeline) tooEarly(what string) error {
	if len(t.snapshots) == 0 {
		return fmt.Errorf("a snapshot is %w: %s has none, or lacks the last part of each", ErrRange, t.backup.url)
	}
	first := t.snapshots[0]
	return fmt.Errorf("%s is %w: it needs an earlier snapshot, and the first one is at lsn %d, %s", what, ErrRange, first.LSN, first.Time())
}

func (t *Timeline) tooLate(what string) error {
	return fmt.Errorf("%s is %w, which ends at lsn %d, %s", what, ErrRange, t.end().LSN, t.end().Time())
}

// stopsAt adds advice to an error about the objects after an LSN.
func stopsAt(lsn consensus.LSN, err error) error {
	if errors.Is(err, ErrBad) || damaged(err) {
		return fmt.Errorf("%w; to give up the later entries, restore with --until %d", err, lsn)
	}
	return err
}

// AtLSN returns the last point at or before an LSN. Errors: as of AtTime, and ErrRange for an LSN after
// the end of the backup.
func (t *Timeline) AtLSN(ctx context.Context, lsn consensus.LSN) (Point, error) {
	what := fmt.Sprint("lsn ", lsn)
	if len(t.snapshots) == 0 || lsn < t.snapshots[0].LSN {
		return Point{}, t.tooEarly(what)
	}
	if lsn > t.end().LSN {
		return Point{}, t.tooLate(what)
	}
	at, err := t.groupEnd(ctx, lsn)
	if err != nil {
		return Point{}, err
	}
	p := Point{Position: at, Segments: consensus.SegmentsAt(t.Segments(), at.LSN), timeline: t}
	for _, s := range t.path[1:len(p.Segments)] {
		p.Ends = append(p.Ends, s.begin)
	}
	for _, s := range slices.Backward(t.usable(p.Segments)) {
		if s.LSN > at.LSN {
			continue
		}
		if reach := t.reach(s.LSN); reach >= at.LSN {
			p.snapshots = append(p.snapshots, s)
		} else if p.snapshots == nil {
			return Point{}, stopsAt(reach, t.missing(reach+1))
		}
	}
	if p.snapshots == nil {
		return Point{}, fmt.Errorf("%s is %w: each earlier snapshot has an entry that was skipped since", what, ErrRange)
	}
	return p, nil
}

// groupEnd returns the last end of a group at or before an LSN. A snapshot lies at or before the LSN.
func (t *Timeline) groupEnd(ctx context.Context, lsn consensus.LSN) (Position, error) {
	for r := (run{}); ; lsn-- {
		if i := slices.IndexFunc(t.snapshots, func(s saved) bool { return s.LSN == lsn }); i >= 0 {
			return t.snapshots[i].Position, nil
		}
		if !r.has(lsn) {
			var err error
			if r, _, err = t.read(ctx, lsn); err != nil {
				if c, found := t.chunkFrom(lsn); found && c.first <= lsn {
					err = stopsAt(max(c.first-1, t.snapshots[0].LSN), err)
				}
				return Position{}, err
			}
		}
		if e := r.from(lsn).entries[0]; !e.More {
			return positionOf(e), nil
		}
	}
}

// Before returns the point at which a recovery begins its segment. Errors: as of Timeline.AtLSN;
// consensus.ErrInvalid if the backup has another recovery with the same or a higher Count.
func (b *Backup) Before(ctx context.Context, r consensus.Recovery) (Point, error) {
	l, err := b.listSound(ctx)
	if err != nil {
		return Point{}, err
	}
	problem := fmt.Errorf("the log that the recovery continues is %w", ErrRange)
	var found Point
	for _, s := range l.segments {
		if s.Recovery >= r.Count && s.Identity != r.Segment().Identity {
			return Point{}, fmt.Errorf("%w: the backup has another recovery with count %d, and this one has %d; use that one, or make a new one", consensus.ErrInvalid, s.Recovery, r.Count)
		}
		if r.Follows(s.Segment) != nil {
			continue
		}
		if p, err := b.timeline(l, s).AtLSN(ctx, r.Base-1); err != nil {
			problem = fmt.Errorf("%w; if another member's backup has the position, see `ledgerd backup export --help`", err)
		} else if p.Position == (Position{r.Base - 1, r.UnixMilli, r.Digest}) {
			found = p
		}
	}
	if found.timeline == nil {
		return Point{}, problem
	}
	return found, nil
}

// Recovery returns the recovery that Publish has stored, by the beginning of its hash in hexadecimal.
// Errors: ErrRange, ErrBad, ErrKey.
func (b *Backup) Recovery(ctx context.Context, hash string) (consensus.SignedRecovery, error) {
	l, err := b.listSound(ctx)
	if err != nil {
		return consensus.SignedRecovery{}, err
	}
	for _, dir := range slices.Sorted(maps.Keys(l.segments)) {
		if r := l.segments[dir].begin.Recovery; r != nil && strings.HasPrefix(r.Hash().String(), hash) {
			return *r, nil
		}
	}
	return consensus.SignedRecovery{}, fmt.Errorf("the recovery %.64q is %w; if another member has restored from a backup of its own, use the same --request and --sig here", hash, ErrRange)
}

// Loss says in words how much of its timeline lies after a point of Timeline.AtLSN, by the objects' names.
func (p Point) Loss() string {
	t, end := p.timeline, p.timeline.end()
	text := fmt.Sprintf("%d entries of its backup are given up, the writes of %v; that backup ends at lsn %d, %s, and the network may have had later writes",
		end.LSN-p.LSN, time.Duration(end.UnixMilli-p.UnixMilli)*time.Millisecond, end.LSN, end.Time())
	if t.abandoned() != nil {
		text += fmt.Sprintf("; all timelines after timeline %d are given up too", t.tip.timeline())
	}
	return text
}

// after returns the segment that a recovery of the point begins.
func (p Point) after(r consensus.SignedRecovery) *segment {
	return p.timeline.path[len(p.Segments)-1].next(consensus.SegmentEnd{Recovery: &r})
}

// Published reports whether Publish has stored a recovery of the point, whether it has done so for a
// node key, and whether a node has run the recovery's segment.
func (p Point) Published(r consensus.SignedRecovery, key ed25519.PublicKey) (recovery, voter, begun bool) {
	t, dir := p.timeline, p.after(r).dir
	has := func(leaf string) bool { return t.listing.others[t.backup.name(dir, leaf)] }
	return has(leafRecovery), has(leafVoter(key)), has(leafSegment)
}

// Publish stores a valid recovery of the point for the other members, and notes that the node with a key
// has a disk that may vote after it.
func (p Point) Publish(ctx context.Context, r consensus.SignedRecovery, key ed25519.PrivateKey) error {
	b, next := p.timeline.backup, p.after(r)
	if err := b.put(ctx, key, b.name(next.dir, leafRecovery), next.content()); err != nil {
		return err
	}
	return b.put(ctx, key, b.name(next.dir, leafVoter(key.Public().(ed25519.PublicKey))), nil)
}

// Grows reports whether a node still writes entries to the backup. It waits some seconds if the newest entry
// is recent.
func (p Point) Grows(ctx context.Context) (bool, error) {
	newest := func(l *listing) (unixMilli uint64) {
		for _, c := range l.chunks {
			unixMilli = max(unixMilli, c.last.UnixMilli)
		}
		return unixMilli
	}
	before := newest(p.timeline.listing)
	if time.Since(time.UnixMilli(int64(before))) > time.Hour {
		return false, nil
	} else if err := wait.Sleep(ctx, growthWait); err != nil {
		return false, err
	}
	l, err := p.timeline.backup.list(ctx)
	return err == nil && newest(l) > before, err
}

// growthWait is twice the default interval of a writer.
const growthWait = 2 * time.Second

// Snapshot writes the newest sound snapshot of the point to a file, which it replaces, and verifies it as
// far as that is possible without the applications. The caller closes and removes the file, and calls
// Entries on the returned point. Snapshot calls progress with the number of parts.
// Errors: ErrBad, ErrKey, consensus.ErrVersion, and the disk's.
func (p Point) Snapshot(ctx context.Context, path string, progress func(done, total uint64)) (*snapshot.File, Point, error) {
	for b := p.timeline.backup; ; p.snapshots = p.snapshots[1:] {
		f, err := b.download(ctx, p.timeline.listing, p.snapshots[0], path, progress)
		if !damaged(err) || len(p.snapshots) == 1 {
			return f, p, err
		}
		b.skip(fmt.Errorf("%w; using the older snapshot at lsn %d", err, p.snapshots[1].LSN))
	}
}

// Entries calls visit with the entries from the point's snapshot up to the point, with all payloads. The
// entries of one call are whole groups of one segment. Errors: ErrBad, ErrKey, and visit's.
func (p Point) Entries(ctx context.Context, visit func([]consensus.Entry) error) error {
	at := p.snapshots[0].Position
	err := p.timeline.walk(ctx, at, p.LSN, func(entries []consensus.Entry) error {
		if i := slices.IndexFunc(entries, func(e consensus.Entry) bool { return e.Record.Dropped != nil }); i >= 0 {
			return p.timeline.lacksPayload(entries[i].LSN)
		} else if err := visit(entries); err != nil {
			return err
		}
		at = positionOf(entries[len(entries)-1])
		return nil
	})
	if err == nil && at.Digest != p.Digest { // the name of a bad snapshot has stated the position
		return p.timeline.forked(p.LSN)
	}
	return stopsAt(at.LSN, err)
}

func (b *Backup) download(ctx context.Context, l *listing, s saved, path string, progress func(done, total uint64)) (*snapshot.File, error) {
	out, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(b.copyParts(ctx, l, s, out, progress), out.Sync(), out.Close()); err != nil {
		return nil, err
	}
	name := b.snapshotName(s)
	f, err := snapshot.OpenFile(ctx, path, func(uint64, uint64) {})
	if errors.Is(err, snapshot.ErrBad) {
		return nil, b.bad(name, "is damaged: %v", err)
	} else if err != nil {
		return nil, b.failed("read", name, err)
	}
	if err = errors.New("it is not the snapshot of its name"); savedOf(f) == s {
		err = cmp.Or(f.State.Verify(b.genesis.ID, b.genesis.Spec()), Complete(f))
	}
	if err != nil {
		return nil, errors.Join(b.bad(name, "is foreign: %v", err), f.Close())
	}
	return f, nil
}

func (b *Backup) copyParts(ctx context.Context, l *listing, s saved, to io.Writer, progress func(done, total uint64)) error {
	for part := 1; part <= s.parts; part++ {
		content, err := b.get(ctx, b.name(s.dir, s.leaf(part)), b.signed(l, s.dir))
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		if _, err := to.Write(content); err != nil {
			return err
		}
		progress(uint64(part), uint64(s.parts))
	}
	return nil
}

// partBytes is the size of each part of a snapshot but the last.
const partBytes = 8 << 20

func savedOf(f *snapshot.File) saved {
	return saved{dirOf(f.State.Segments), Position{f.LSN, f.State.UnixMilli, f.State.Digest()}, f.SHA256, int((f.Size + partBytes - 1) / partBytes)}
}

// Complete returns an error unless a file has all applications of its segment, and enough members have
// signed their states (invariant 5).
func Complete(f *snapshot.File) error {
	spec := f.State.Segments[len(f.State.Segments)-1].Spec
	for _, app := range append(slices.Sorted(maps.Keys(spec.Apps)), consensus.AppLog) {
		if app != consensus.AppLog && !f.Has(app) {
			return fmt.Errorf("the snapshot lacks the application %s", app)
		}
		if attestation, signatures := f.Attestation(app); spec.HasAuthors() && !attestation.Proven(spec, signatures) {
			return fmt.Errorf("%w: too few members have signed the state of %s", snapshot.ErrUnproven, app)
		}
	}
	return nil
}
