package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"ledgerd/consensus"
)

// A segment is a verified segment of some timeline.
type segment struct {
	consensus.Segment
	dir    string               // SEGMENT in the names of its objects
	parent *segment             // nil in the first epoch
	begin  consensus.SegmentEnd // the end of parent
}

// path returns the segments from the genesis up to s.
func (s *segment) path() (all []*segment) {
	for ; s != nil; s = s.parent {
		all = append(all, s)
	}
	slices.Reverse(all)
	return all
}

func (s *segment) segments() (segments []consensus.Segment) {
	for _, one := range s.path() {
		segments = append(segments, one.Segment)
	}
	return segments
}

// timeline returns the Count of the last recovery up to s, or 0.
func (s *segment) timeline() (count uint64) {
	for ; s != nil; s = s.parent {
		count = max(count, s.Recovery)
	}
	return count
}

func dirOf(segments []consensus.Segment) string {
	c := consensus.CheckpointOf(segments)
	return fmt.Sprintf("%d-%x", c.Epoch, c.Digest[:16])
}

// epochOf returns the epoch in a result of dirOf, and 0 for any other text.
func epochOf(dir string) (epoch int) {
	var digest []byte
	if _, _ = fmt.Sscanf(dir, "%d-%x", &epoch, &digest); dir != fmt.Sprintf("%d-%x", epoch, digest) {
		return 0
	}
	return epoch
}

// next returns the segment after a verified end.
func (s *segment) next(end consensus.SegmentEnd) *segment {
	next := &segment{Segment: *end.Next(s.Segment), parent: s, begin: end}
	next.dir = dirOf(next.segments())
	return next
}

// content returns the content of the objects "segment" and "recovery".
func (s *segment) content() []byte { return append([]byte(s.parent.dir+"\n"), s.begin.Encode()...) }

// first returns the segment of the genesis.
func (b *Backup) first() *segment {
	s := &segment{Segment: consensus.Request{NetworkID: b.genesis.ID, Epoch: 1, Spec: b.genesis.Spec()}.Segment()}
	s.Base, s.BaseDigest = 1, consensus.Digest(b.genesis.ID)
	s.dir = dirOf(s.segments())
	return s
}

// name returns the name of an object of a segment.
func (b *Backup) name(dir, leaf string) string {
	return fmt.Sprintf("%v/%s/%s", b.genesis.ID, dir, leaf)
}

// The objects of a segment with fixed names.
const leafSegment, leafRecovery = "segment", "recovery"

func leafVoter(key ed25519.PublicKey) string { return fmt.Sprintf("voter-%x", []byte(key)) }

// A Position is a place in the log.
type Position struct {
	LSN       consensus.LSN    `json:"lsn"`
	UnixMilli uint64           `json:"unixMilli"` // the time of that entry
	Digest    consensus.Digest `json:"digest"`    // of the log up to that entry
}

func positionOf(e consensus.Entry) Position { return Position{e.LSN, e.UnixMilli, e.Digest} }

func (p Position) leaf() string { return fmt.Sprintf("%020d-%d-%v", p.LSN, p.UnixMilli, p.Digest) }

// A chunk describes an object with entries.
type chunk struct {
	dir     string
	partial bool // it lacks a payload
	first   consensus.LSN
	last    Position

	size int64    // bytes; of a listing
	end  Position // last, or the end of the segment on a timeline that has abandoned the rest
}

func (c chunk) leaf() string {
	kind := "entries"
	if c.partial {
		kind = "partial"
	}
	return fmt.Sprintf("%s-%020d-%s", kind, c.first, c.last.leaf())
}

// A saved snapshot has an object for each part.
type saved struct {
	dir string
	Position
	sum   consensus.Digest // SHA-256 of the file
	parts int
}

func (s saved) leaf(part int) string {
	return fmt.Sprintf("snapshot-%s-%v-%d-%d", s.Position.leaf(), s.sum, part, s.parts)
}

// snapshotName returns a pattern for the names of all parts.
func (b *Backup) snapshotName(s saved) string {
	return b.name(s.dir, fmt.Sprintf("snapshot-%s-%v-*-%d", s.Position.leaf(), s.sum, s.parts))
}

// A signer is a node key that may sign the objects of a segment (invariant 2).
type signer struct{ dir, key string }

// A listing has the objects of a backup at one moment. It is not changed once a Writer has shared it.
type listing struct {
	at        time.Time           // its beginning
	segments  map[string]*segment // by dir
	signers   map[signer]bool
	chunks    []chunk
	snapshots map[saved][]int // with the numbers of their parts, from 1
	others    map[string]bool // the names of the segments' other objects
	foreign   []error         // for names that no writer makes
	broken    []error         // for segments that have objects, and cannot be verified
	ignored   map[string]bool // by name: the chunks and snapshots that a Writer knows to be bad; no Timeline has them
}

// pause returns the time after which a new listing costs one request in ten seconds on average.
func (l *listing) pause() time.Duration { return time.Duration(len(l.chunks)) * 10 * time.Millisecond }

// list reads the names of all objects, and the segments.
func (b *Backup) list(ctx context.Context) (*listing, error) {
	root, at := b.genesis.ID.String(), time.Now()
	objects, err := b.store.list(ctx, root)
	if err != nil {
		return nil, b.failed("list", root, err)
	}
	first := b.first()
	l := &listing{at: at, segments: map[string]*segment{first.dir: first}, signers: map[signer]bool{}, snapshots: map[saved][]int{}, others: map[string]bool{}, ignored: map[string]bool{}}
	dirs := make(map[string]bool)
	for _, o := range objects {
		dir, leaf, _ := strings.Cut(strings.TrimPrefix(o.Key, root+"/"), "/")
		if l.add(o.Key, dir, leaf, o.Size) {
			dirs[dir] = true
		} else {
			l.foreign = append(l.foreign, b.bad(o.Key, "is foreign: no node writes such a name"))
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(dirs)) {
		if err := b.load(ctx, l, dir); errors.Is(err, ErrBad) || errors.Is(err, ErrKey) {
			l.broken = append(l.broken, err)
		} else if err != nil {
			return nil, err
		}
	}
	for _, s := range l.segments {
		for _, m := range slices.Concat(s.Spec.Members, s.Spec.Observers) {
			for at := s; at != nil && !l.signers[signer{at.dir, string(m.NodeKey)}]; at = at.parent {
				l.signers[signer{at.dir, string(m.NodeKey)}] = true
			}
		}
	}
	return l, nil
}

// add adds an object by its name, and reports whether a writer makes such names.
func (l *listing) add(name, dir, leaf string, size int64) bool {
	var at Position
	var digest, sum []byte
	switch kind, rest, _ := strings.Cut(strings.ReplaceAll(leaf, "-", " "), " "); kind {
	case leafSegment, leafRecovery, "voter":
		l.others[name] = true
		return (kind == "voter") == (rest != "")
	case "entries", "partial":
		c := chunk{dir: dir, partial: kind == "partial", size: size}
		_, _ = fmt.Sscanf(rest, "%d %d %d %x", &c.first, &at.LSN, &at.UnixMilli, &digest) // the comparison finds a failure
		copy(at.Digest[:], digest)
		if c.last, c.end = at, at; c.leaf() == leaf && 0 < c.first && c.first <= at.LSN {
			l.chunks = append(l.chunks, c)
			return true
		}
	case "snapshot":
		s, part := saved{dir: dir}, 0
		_, _ = fmt.Sscanf(rest, "%d %d %x %x %d %d", &s.LSN, &s.UnixMilli, &digest, &sum, &part, &s.parts)
		copy(s.Digest[:], digest)
		if copy(s.sum[:], sum); s.leaf(part) == leaf && 0 < part && part <= s.parts {
			l.snapshots[s] = append(l.snapshots[s], part)
			return true
		}
	}
	return false
}

// load adds a segment and its predecessors to a listing (invariant 2).
func (b *Backup) load(ctx context.Context, l *listing, dir string) error {
	if l.segments[dir] != nil {
		return nil
	}
	name := b.name(dir, leafSegment)
	if pending := b.name(dir, leafRecovery); !l.others[name] && l.others[pending] {
		name = pending
	}
	if s, ok := b.known.Load(dir); ok && l.others[name] {
		l.segments[dir] = s.(*segment)
		return b.load(ctx, l, l.segments[dir].parent.dir)
	}
	content, err := b.get(ctx, name, anyWriter)
	if err != nil {
		return err
	}
	before, raw, _ := bytes.Cut(content, []byte("\n"))
	if epoch := epochOf(string(before)); epoch > 0 && epoch == epochOf(dir)-1 {
		if err := b.load(ctx, l, string(before)); err != nil {
			return err
		}
	}
	parent := l.segments[string(before)]
	if parent == nil {
		return b.bad(name, "continues the segment %.64q, which is missing", before)
	}
	end, err := consensus.DecodeSegmentEnd(raw)
	if errors.Is(err, consensus.ErrVersion) {
		return err
	} else if err == nil {
		err = end.Verify(parent.Segment)
	}
	if err != nil {
		return b.bad(name, "is foreign: %v", err)
	}
	s := parent.next(end)
	if s.dir != dir {
		return b.bad(name, "is foreign: it begins the segment %s", s.dir)
	}
	b.known.Store(dir, s)
	l.segments[dir], l.others[name] = s, true
	return nil
}

// tips returns the last segment of each timeline on which a node has run, oldest first.
func (b *Backup) tips(l *listing) []*segment {
	tips := make(map[uint64]*segment)
	for _, dir := range slices.Sorted(maps.Keys(l.segments)) {
		s := l.segments[dir]
		if tip := tips[s.timeline()]; (s.parent == nil || l.others[b.name(dir, leafSegment)]) && (tip == nil || s.Epoch > tip.Epoch) {
			tips[s.timeline()] = s
		}
	}
	return slices.SortedFunc(maps.Values(tips), func(x, y *segment) int { return cmp.Compare(x.timeline(), y.timeline()) })
}

// signed returns the check of the writer of a chunk or of a snapshot's part (invariant 2).
func (b *Backup) signed(l *listing, dir string) check {
	return func(name string, _ []byte, key ed25519.PublicKey) error {
		if !b.maySign(l, dir, key) {
			return b.bad(name, "is foreign: its writer %x is neither a member nor an observer", []byte(key))
		}
		return nil
	}
}

func (b *Backup) maySign(l *listing, dir string, key ed25519.PublicKey) bool {
	return l.signers[signer{dir, string(key)}] || !b.genesis.Spec().HasAuthors()
}
