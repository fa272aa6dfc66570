package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"ledgerd/consensus"
)

const (
	// A bad object is read so many times in a ScrubPeriod, because another node or the operator may have
	// repaired it.
	badReadings = 24
	// maxUnread objects that the place refuses to serve do not hold up the others.
	maxUnread = 4
	// requestBytes is the least cost of an object, so that the rate also bounds the requests.
	requestBytes = 64 << 10
	// burstBytes may be read at once. A starting node reads so much even if nothing is due, because the place
	// may have been moved or copied meanwhile.
	burstBytes = 32 << 20
)

// A scrubber finds the position that is proven restorable (invariant 8), reads old objects again, and
// repairs them. One goroutine uses it.
type scrubber struct {
	*Writer
	timeline *Timeline
	queue    []queued // the objects of timeline, by their due time
	proof    Position // by the objects of timeline
	final    bool     // proof needs no other attempt

	started, paid time.Time
	credit        float64 // bytes that the rate allows, as of paid
	sample        int64   // bytes left of the reading at the start
}

type queued struct {
	object
	knowledge
	due int64 // Unix milliseconds
}

func newScrubber(w *Writer) *scrubber {
	burst := min(burstBytes, w.opts.ScrubBytes)
	return &scrubber{Writer: w, started: time.Now(), paid: time.Now(), credit: float64(burst), sample: burst}
}

func (s *scrubber) step(ctx context.Context) (err error) {
	t := s.listed.Load()
	if t == nil {
		return nil
	}
	if s.outdated.Load() && time.Since(t.listing.at) >= t.listing.pause()/10 {
		if t, err = s.refresh(ctx); err != nil {
			return err
		}
	}
	if t != s.timeline {
		s.timeline, s.final = t, false
		s.plan()
		defer s.saveKnowledge()
	}
	if !s.final {
		s.proof, s.final, err = s.prove(ctx)
	}
	s.mu.Lock()
	if c := s.mu.cursor; s.proof.LSN > 0 && err == nil && c.timeline == t && max(c.own, c.whole) <= s.proof.LSN+1 && c.last.LSN > s.proof.LSN {
		s.mu.proven = c.last // the writer has read back the chunks that it has added since the listing
	} else {
		s.mu.proven = s.proof
	}
	s.mu.Unlock()
	return cmp.Or(err, s.reread(ctx))
}

// plan fills the queue, and forgets the objects that are gone.
func (s *scrubber) plan() {
	b, l, now := s.backup, s.timeline.listing, time.Now().UnixMilli()
	listed := make(map[objectID]bool)
	s.queue = nil
	add := func(o object) {
		k, _ := s.recall(o.name)
		if k.UnixMilli > now { // the clock was wrong
			k.UnixMilli = 0
		}
		pause := s.opts.ScrubPeriod
		if k.Unreadable {
			pause = min(pause, time.Minute)
		} else if k.Bad {
			pause /= badReadings
		}
		s.queue, listed[s.idOf(o.name)] = append(s.queue, queued{o, k, k.UnixMilli + pause.Milliseconds()}), true
	}
	for i := range l.chunks {
		add(b.chunkObject(&l.chunks[i]))
	}
	for one, parts := range l.snapshots {
		listed[s.idOf(b.snapshotName(one))] = true
		for _, part := range parts {
			add(b.partObject(one, part))
		}
	}
	slices.SortFunc(s.queue, func(x, y queued) int { return cmp.Compare(x.due, y.due) })
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.mu.known, func(id objectID, k knowledge) bool { return !listed[id] && k.UnixMilli < l.at.UnixMilli() })
}

// prove returns the end of the sound chunks after the newest verified snapshot. It reads the chunks that
// this node has never read. final is false after an error, and while the backup is ahead of the node.
func (s *scrubber) prove(ctx context.Context) (at Position, final bool, err error) {
	t, base := s.timeline, Position{}
	if broken := t.listing.broken; len(broken) > 0 { // of another timeline, or foreign
		return at, false, fmt.Errorf("no restore works until the folder of this segment is repaired or deleted: %v", broken[0])
	}
	for _, one := range t.usable(t.Segments()) {
		if s.verified(one) {
			base = one.Position
		}
	}
	at, final = base, true
	for _, c := range t.chunks {
		if base.LSN == 0 || c.first > at.LSN+1 {
			break
		} else if c.end.LSN <= base.LSN {
			continue
		}
		own, err := s.log.DigestAt(ctx, c.end.LSN)
		differs := err == nil && own != c.end.Digest
		switch {
		case errors.Is(err, consensus.ErrUnwritten):
			final = false
			continue
		case err != nil && !errors.Is(err, consensus.ErrTrimmed):
			return at, false, err
		case !differs && (c.partial || c.end.LSN <= at.LSN):
			continue
		}
		o := s.backup.chunkObject(&c)
		switch sound, err := s.sound(ctx, t.listing, o); {
		case err != nil:
			return at, false, err
		case sound && differs: // it is signed, so a restore cannot tell which history is right
			return base, false, fmt.Errorf("%w: %s/%s has another history than this node, and would stop a restore", ErrBad, s.backup.url, o.name)
		case sound:
			at = c.end
		}
	}
	return at, final, nil
}

// reread reads the objects that are due, as far as the rate allows, and repairs the bad chunks. After a
// failure, the next call tries the object again, so that the failure stays visible.
func (s *scrubber) reread(ctx context.Context) (failed error) {
	var unread []queued
	now, perSecond := time.Now(), float64(s.opts.ScrubBytes)/s.opts.ScrubPeriod.Seconds()
	s.credit, s.paid = min(s.credit+perSecond*now.Sub(s.paid).Seconds(), max(burstBytes, perSecond)), now
	for len(s.queue) > 0 && len(unread) <= maxUnread {
		o := s.queue[0]
		due := o.due <= now.UnixMilli() || s.sample > 0 && o.UnixMilli < s.started.UnixMilli()
		if urgent := o.Bad && o.UnixMilli == 0; !urgent && (!due || s.credit <= 0) {
			break
		}
		s.queue = s.queue[1:]
		if k, _ := s.recall(o.name); !k.Bad && k.UnixMilli > o.UnixMilli && k.UnixMilli <= now.UnixMilli() {
			continue // read since the plan
		}
		_, size, err := s.examine(ctx, s.timeline.listing, o.object)
		if err != nil {
			size = 0
		}
		size = max(size, requestBytes)
		s.credit, s.sample = s.credit-float64(size), s.sample-size
		if k, _ := s.recall(o.name); err == nil && k.Bad {
			s.learn(o.name, knowledge{now.UnixMilli(), true, k.Unreadable})
			err = s.repair(ctx, o.chunk)
		}
		if err != nil {
			o.knowledge, _ = s.recall(o.name)
			unread, failed = append(unread, o), err
		}
	}
	s.queue = slices.Insert(s.queue, 0, unread...)
	return failed
}

// repair writes a bad chunk again, if the node's log still has its entries and payloads. Any other bad
// object counts as missing, so the writer copies what it can, and makes a new snapshot if it must.
func (s *scrubber) repair(ctx context.Context, c *chunk) error {
	if c == nil {
		return nil
	}
	var r run
	own, err := s.log.DigestAt(ctx, c.last.LSN)
	if err == nil && own == c.last.Digest {
		r, err = s.readLog(ctx, c.first, c.last.LSN+1, maxObjectBytes/2)
	}
	if errors.Is(err, consensus.ErrTrimmed) || errors.Is(err, consensus.ErrUnwritten) {
		return nil
	} else if err != nil || len(r.entries) == 0 {
		return err
	}
	path, epoch := s.timeline.path, int(r.last().Epoch)
	if made, _ := r.encode(c.dir); made.leaf() == c.leaf() && !r.last().More && epoch <= len(path) && path[epoch-1].dir == c.dir {
		_, err = s.putRun(ctx, c.dir, r)
	}
	return err
}
