package backup

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sort"

	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/hosted/s3"
)

// A Timeline is the part of a backup that belongs to one sequence of segments, as of one listing. Its
// methods may be called concurrently.
type Timeline struct {
	backup  *Backup
	listing *listing
	tip     *segment
	path    []*segment

	// whole and partial have the chunks that no other chunk of their kind contains, in ascending order.
	whole, partial []chunk
	snapshots      []saved // with their last part, in ascending order
	// ending has all chunks by their last LSN. Their names state digests, against which read checks the
	// entries. So a writer cannot replace the entries of another writer.
	ending map[consensus.LSN][]chunk
}

// Timeline returns the timeline that began with the recovery of a Count; 0 is the genesis's. If
// count is nil, it returns the newest one on which a node has run. Errors: ErrBad, ErrKey; ErrRange, also
// without a count if an older timeline may have gone on beside the newest one.
func (b *Backup) Timeline(ctx context.Context, count *uint64) (*Timeline, error) {
	l, err := b.listSound(ctx)
	if err != nil {
		return nil, err
	}
	tips := b.tips(l)
	if count == nil {
		newest := b.timeline(l, tips[len(tips)-1])
		for _, tip := range tips[:len(tips)-1] {
			if end := b.timeline(l, tip).lastChunk(); end.UnixMilli > newest.began() {
				return nil, fmt.Errorf("a single history is %w: timeline %d has entries until %s, and the newer timeline %d may be a mere trial; choose one with --timeline",
					ErrRange, tip.timeline(), end.Time(), newest.tip.timeline())
			}
		}
		return newest, nil
	}
	for _, tip := range tips {
		if tip.timeline() == *count {
			return b.timeline(l, tip), nil
		}
	}
	return nil, fmt.Errorf("timeline %d is %w; `ledgerd backup verify` lists the timelines", *count, ErrRange)
}

// began returns a time of the log at which the timeline's last recovery had taken effect. Without a later
// entry, it is the time of the recovery's position.
func (t *Timeline) began() (unixMilli uint64) {
	first := t.path[slices.IndexFunc(t.path, func(s *segment) bool { return s.timeline() == t.tip.timeline() })]
	if c, found := t.chunkFrom(first.Base); found {
		return c.end.UnixMilli
	}
	return first.BaseUnixMilli
}

// listSound is list for a restore. A broken segment is an error, because it may be the newest one.
func (b *Backup) listSound(ctx context.Context) (*listing, error) {
	l, err := b.list(ctx)
	if err != nil {
		return nil, err
	}
	return l, errors.Join(l.broken...)
}

func (b *Backup) timeline(l *listing, tip *segment) *Timeline {
	t := &Timeline{backup: b, listing: l, tip: tip, path: tip.path(), ending: make(map[consensus.LSN][]chunk)}
	ends := make(map[string]*Position) // by dir; nil for the tip
	for i, s := range t.path[1:] {
		ends[t.path[i].dir] = &Position{s.Base - 1, s.BaseUnixMilli, s.BaseDigest}
	}
	ends[tip.dir] = nil
	var chunks []chunk
	for _, c := range l.chunks {
		end, on := ends[c.dir]
		if end != nil && end.LSN < c.last.LSN {
			c.end = *end
		}
		if on && c.first <= c.end.LSN {
			chunks = append(chunks, c)
		}
	}
	slices.SortFunc(chunks, func(x, y chunk) int {
		return cmp.Or(cmp.Compare(x.first, y.first), cmp.Compare(y.last.LSN, x.last.LSN))
	})
	for _, c := range chunks {
		if c.end == c.last {
			t.ending[c.last.LSN] = append(t.ending[c.last.LSN], c)
		}
		kind := &t.whole
		if c.partial {
			kind = &t.partial
		}
		if n := len(*kind); n == 0 || (*kind)[n-1].end.LSN < c.end.LSN {
			*kind = append(*kind, c)
		}
	}
	for s, parts := range l.snapshots {
		if end, on := ends[s.dir]; on && (end == nil || s.LSN <= end.LSN) && slices.Contains(parts, s.parts) {
			t.snapshots = append(t.snapshots, s)
		}
	}
	slices.SortFunc(t.snapshots, func(x, y saved) int { return cmp.Or(cmp.Compare(x.LSN, y.LSN), slices.Compare(x.sum[:], y.sum[:])) })
	return t
}

// refreshed returns the timeline as of a new listing.
func (t *Timeline) refreshed(ctx context.Context) (*Timeline, error) {
	l, err := t.backup.list(ctx)
	if err != nil {
		return nil, err
	}
	return t.backup.timeline(l, t.tip), nil
}

// Segments returns all segments of the timeline.
func (t *Timeline) Segments() []consensus.Segment { return t.tip.segments() }

// NextCount returns a Count for a recovery that is higher than all in the backup.
func (t *Timeline) NextCount() (count uint64) {
	for _, s := range t.listing.segments {
		count = max(count, s.Recovery)
	}
	return count + 1
}

// chunkFrom returns the chunk with an LSN, or else the next chunk. It prefers whole chunks.
func (t *Timeline) chunkFrom(lsn consensus.LSN) (best chunk, found bool) {
	for _, kind := range [][]chunk{t.whole, t.partial} {
		i := sort.Search(len(kind), func(i int) bool { return kind[i].end.LSN >= lsn })
		if i < len(kind) && (!found || max(kind[i].first, lsn) < best.first) {
			best, found = kind[i], true
		}
	}
	return best, found
}

// lastChunk returns the end of the newest chunk, or zero.
func (t *Timeline) lastChunk() (last Position) {
	for _, kind := range [][]chunk{t.whole, t.partial} {
		if n := len(kind); n > 0 && kind[n-1].end.LSN > last.LSN {
			last = kind[n-1].end
		}
	}
	return last
}

// usable returns the snapshots from which the applications can continue in the last of the segments.
func (t *Timeline) usable(segments []consensus.Segment) []saved {
	return slices.DeleteFunc(slices.Clone(t.snapshots), func(s saved) bool {
		for app := range segments[len(segments)-1].Spec.Apps {
			if consensus.FirstOf(segments, app) <= s.LSN && !apply.Continues(segments, app, s.LSN) {
				return true
			}
		}
		return false
	})
}

// A run is consecutive entries.
type run struct {
	before  consensus.Digest // of the log before the first entry
	entries []consensus.Entry
}

func (r run) last() consensus.Entry { return r.entries[len(r.entries)-1] }

func (r run) has(lsn consensus.LSN) bool {
	return len(r.entries) > 0 && r.entries[0].LSN <= lsn && lsn <= r.last().LSN
}

// from returns the part of the run that begins with one of its entries.
func (r run) from(lsn consensus.LSN) run {
	if i := lsn - r.entries[0].LSN; i > 0 {
		return run{r.entries[i-1].Digest, r.entries[i:]}
	}
	return r
}

// upTo returns the run without the entries after an LSN, which must not lie before the run.
func (r run) upTo(lsn consensus.LSN) run {
	return run{r.before, r.entries[:min(lsn, r.last().LSN)-r.entries[0].LSN+1]}
}

// encode returns the chunk of the run, with its content.
func (r run) encode(dir string) (c chunk, content []byte) {
	c = chunk{dir: dir, first: r.entries[0].LSN, last: positionOf(r.last())}
	content = slices.Clone(r.before[:])
	for _, e := range r.entries {
		at := len(content)
		content = consensus.AppendEntry(append(content, 0, 0, 0, 0), e)
		binary.BigEndian.PutUint32(content[at:], uint32(len(content)-at-4))
		c.partial = c.partial || e.Record.Dropped != nil
	}
	return c, content
}

// decodeRun verifies the content of a chunk against the digests and the chunk's name.
func decodeRun(c chunk, content []byte) (r run, err error) {
	rest := content[copy(r.before[:], content):]
	for digest := r.before; len(rest) >= 4; {
		size := int64(binary.BigEndian.Uint32(rest))
		if rest = rest[4:]; size > int64(len(rest)) {
			return r, errors.New("it ends within an entry")
		}
		e, err := consensus.DecodeEntry(rest[:size:size])
		if err != nil {
			return r, err
		}
		if want := c.first + consensus.LSN(len(r.entries)); e.LSN != want || e.Record.Dropped != nil && !c.partial {
			return r, fmt.Errorf("it lacks lsn %d, or its payload", want)
		}
		if err := e.Verify(digest); err != nil {
			return r, err
		}
		r.entries, digest, rest = append(r.entries, e), e.Digest, rest[size:]
	}
	if len(rest) > 0 || len(r.entries) == 0 || positionOf(r.last()) != c.last || r.last().More {
		return r, errors.New("it does not end as its name says")
	}
	return r, nil
}

func (b *Backup) readChunk(ctx context.Context, l *listing, c chunk) (run, error) {
	name := b.name(c.dir, c.leaf())
	content, err := b.getSigned(ctx, l, c.dir, c.leaf())
	if err != nil {
		return run{}, err
	}
	r, err := decodeRun(c, content)
	if errors.Is(err, consensus.ErrVersion) {
		return r, b.failed("read", name, err)
	} else if err != nil {
		return r, b.bad(name, "is damaged: %v", err)
	}
	return r.upTo(c.end.LSN), nil
}

// read returns the entries of a chunk with an LSN. If a writer has merged the chunk since the listing,
// read lists the objects again. now is the timeline for the next call.
func (t *Timeline) read(ctx context.Context, lsn consensus.LSN) (r run, now *Timeline, err error) {
	for again := true; ; again = false {
		c, found := t.chunkFrom(lsn)
		if !found || c.first > lsn {
			return r, t, t.missing(lsn)
		}
		if r, err = t.backup.readChunk(ctx, t.listing, c); err == nil {
			return r, t, t.contradicted(c, r)
		} else if !again || !errors.Is(err, s3.ErrNoObject) {
			return r, t, err
		}
		if now, err = t.refreshed(ctx); err != nil {
			return r, t, err
		}
		t = now
	}
}

// contradicted returns an error if another chunk states another digest for an entry of a chunk.
func (t *Timeline) contradicted(c chunk, r run) error {
	for _, e := range r.entries {
		for _, other := range t.ending[e.LSN] {
			if other.last.Digest != e.Digest {
				return t.backup.bad(t.backup.name(c.dir, c.leaf()), "and %s differ in the digest of lsn %d, so one of them is foreign", other.leaf(), e.LSN)
			}
		}
	}
	return nil
}

// missing returns the error for an LSN that no chunk has.
func (t *Timeline) missing(lsn consensus.LSN) error {
	if next, found := t.chunkFrom(lsn); found {
		return fmt.Errorf("%w: %s is missing the entries from lsn %d to %d", ErrBad, t.backup.url, lsn, next.first-1)
	}
	return fmt.Errorf("%w: %s is missing the entries from lsn %d on", ErrBad, t.backup.url, lsn)
}

// walk calls visit with the entries after a position up to an LSN, chunk by chunk. They must continue
// the digest of the position.
func (t *Timeline) walk(ctx context.Context, after Position, to consensus.LSN, visit func([]consensus.Entry) error) error {
	for after.LSN < to {
		r, now, err := t.read(ctx, after.LSN+1)
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		if t, r = now, r.from(after.LSN+1).upTo(to); r.before != after.Digest {
			return t.forked(after.LSN)
		}
		if err := visit(r.entries); err != nil {
			return err
		}
		after = positionOf(r.last())
	}
	return nil
}

func (t *Timeline) forked(lsn consensus.LSN) error {
	return fmt.Errorf("%w: %s has foreign objects: two of them differ in the digest of lsn %d", ErrBad, t.backup.url, lsn)
}

func (t *Timeline) lacksPayload(lsn consensus.LSN) error {
	return fmt.Errorf("%w: %s is missing the payload of lsn %d", ErrBad, t.backup.url, lsn)
}
