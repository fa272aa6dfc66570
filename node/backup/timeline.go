package backup

import (
	"cmp"
	"context"
	"crypto/ed25519"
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

	chunks []chunk // by their first LSN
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
	for _, c := range l.chunks {
		end, on := ends[c.dir]
		if end != nil && end.LSN < c.last.LSN {
			c.end = *end
		}
		if on && c.first <= c.end.LSN && (len(l.ignored) == 0 || !l.ignored[b.name(c.dir, c.leaf())]) {
			t.chunks = append(t.chunks, c)
		}
	}
	slices.SortFunc(t.chunks, func(x, y chunk) int {
		return cmp.Or(cmp.Compare(x.first, y.first), cmp.Compare(y.last.LSN, x.last.LSN))
	})
	for _, c := range t.chunks {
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
		if end, on := ends[s.dir]; on && (end == nil || s.LSN <= end.LSN) && slices.Contains(parts, s.parts) && !l.ignored[b.snapshotName(s)] {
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

// end returns the newest position that a chunk or a snapshot has, or zero.
func (t *Timeline) end() Position {
	if n := len(t.snapshots); n > 0 && t.snapshots[n-1].LSN > t.lastChunk().LSN {
		return t.snapshots[n-1].Position
	}
	return t.lastChunk()
}

// reach returns the end of the chunks that continue an LSN without a gap, by their names.
func (t *Timeline) reach(lsn consensus.LSN) consensus.LSN {
	for c, found := t.chunkFrom(lsn + 1); found && c.first <= lsn+1 && c.end.LSN > lsn; c, found = t.chunkFrom(lsn + 1) {
		lsn = c.end.LSN
	}
	return lsn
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

// upToLastDropped ends the run with the last group that lacks a payload, if there is one. No entry of a partial chunk
// counts for a restore, so a snapshot among the later entries would seem to have a gap after it.
func (r run) upToLastDropped() run {
	end, lacks := r.last().LSN, false
	for _, e := range r.entries {
		if lacks = lacks || e.Record.Dropped != nil; lacks && !e.More {
			end, lacks = e.LSN, false
		}
	}
	return r.upTo(end)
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

// decodes returns the check of a chunk, which leaves the entries in r.
func (b *Backup) decodes(l *listing, c chunk, r *run) check {
	return func(name string, content []byte, key ed25519.PublicKey) (err error) {
		if err := b.signed(l, c.dir)(name, content, key); err != nil {
			return err
		}
		if *r, err = decodeRun(c, content); errors.Is(err, consensus.ErrVersion) {
			return b.failed("read", name, err)
		} else if err != nil {
			return b.bad(name, "is damaged: %v", err)
		}
		return nil
	}
}

func (b *Backup) readChunk(ctx context.Context, l *listing, c chunk) (r run, err error) {
	if _, err := b.get(ctx, b.name(c.dir, c.leaf()), b.decodes(l, c, &r)); err != nil {
		return run{}, err
	}
	return r.upTo(c.end.LSN), nil
}

// read returns the entries of a sound chunk with an LSN. If the chunk is missing, read lists the objects
// again, because a writer may have merged it. now is the timeline for the next call.
func (t *Timeline) read(ctx context.Context, lsn consensus.LSN) (r run, now *Timeline, err error) {
	for listings := 2; ; listings-- {
		if c, found := t.chunkFrom(lsn); !found || c.first > lsn {
			err = t.missing(lsn)
		} else if r, err = t.readAround(ctx, c, lsn); !errors.Is(err, s3.ErrNoObject) {
			return r, t, err
		}
		if listings == 0 {
			return r, t, err
		}
		if now, err = t.refreshed(ctx); err != nil {
			return r, t, err
		}
		t = now
	}
}

// readAround reads a chunk. If it is bad, readAround tries the other chunks with an LSN.
func (t *Timeline) readAround(ctx context.Context, best chunk, lsn consensus.LSN) (run, error) {
	c := best
	r, err := t.backup.readChunk(ctx, t.listing, c)
	for i := 0; i < len(t.chunks) && damaged(err) && !errors.Is(err, s3.ErrNoObject); i++ {
		if c = t.chunks[i]; c != best && c.first <= lsn && lsn <= c.end.LSN && (best.partial || !c.partial) {
			t.backup.skip(err)
			r, err = t.backup.readChunk(ctx, t.listing, c)
		}
	}
	if err != nil {
		return r, err
	}
	return r, t.contradicted(ctx, c, r)
}

// contradicted returns an error if another sound chunk states another digest for an entry of a chunk.
func (t *Timeline) contradicted(ctx context.Context, c chunk, r run) error {
	b := t.backup
	for _, e := range r.entries {
		for _, other := range t.ending[e.LSN] {
			if other.last.Digest == e.Digest {
				continue
			}
			_, err := b.readChunk(ctx, t.listing, other)
			if !damaged(err) {
				return cmp.Or(err, fmt.Errorf("%w: %s/%s and %s differ in the digest of lsn %d, so one of them is foreign", ErrBad, b.url, b.name(c.dir, c.leaf()), other.leaf(), e.LSN))
			}
			b.skip(err)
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
