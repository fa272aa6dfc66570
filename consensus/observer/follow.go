package observer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
	"ledgerd/consensus/wait"
)

// Errors with which take ends the following of a node.
var (
	errSealed = errors.New("the Seal is applied")
	errStop   = errors.New("observer cannot go on") // joined with the cause
)

// errDropped: a node has dropped the payload of the next entry. Another node may still have it.
var errDropped = errors.New("the payload was dropped")

// withoutPayloads is how many entries this node may take without their payloads, after no other
// node had the payload of the first. A lying node could withhold a payload that others have.
const withoutPayloads = 1 << 14

// A contradiction is an entry of another node that does not continue this node's log.
type contradiction struct {
	lsn   consensus.LSN
	cause string
}

func (c *contradiction) Error() string {
	return fmt.Sprintf("lsn %d contradicts this node's log: %s", c.lsn, c.cause)
}

// Bounds of the pause after a round without new entries.
const (
	minPause = 5 * time.Millisecond
	maxPause = time.Second
)

// follow follows one node after the other. It returns nil at the Seal or the end of ctx. An error
// ends the loglet.
func (l *loglet) follow(ctx context.Context) error {
	for pause := minPause; ctx.Err() == nil; {
		next := l.replica.Position().Next
		left, err := l.round(ctx)
		switch {
		case errors.Is(err, errSealed):
			return nil
		case errors.Is(err, errStop):
			return err
		case l.replica.Position().Next > next:
			pause = minPause
			continue
		case left:
			continue
		}
		l.mu.Lock()
		l.mu.problem = err
		l.mu.Unlock()
		l.lookNow()
		l.logger.Debug("nobody to follow", "lsn", uint64(next), "err", err)
		wait.Backoff(ctx, nil, &pause, maxPause)
	}
	return nil
}

// errLater: at this LSN, another node has an entry of a later segment, although this node knows no
// end of its segment. This is no contradiction, because a recovery ends a segment without an entry.
// The Switcher asks the other nodes for such ends.
var errLater = errors.New("the segment has ended elsewhere")

// round follows the nodes in turn, until a node has sent entries or was left for a better one, or
// all have failed. After a node without the next payload, it asks every remaining node.
func (l *loglet) round(ctx context.Context) (left bool, err error) {
	var errs []error
	searching := false // for a payload
	for _, m := range l.candidates() {
		next := l.replica.Position().Next
		left, err := l.followOne(ctx, m, next, searching)
		if left && !searching || ctx.Err() != nil || errors.Is(err, errSealed) || errors.Is(err, errStop) || l.replica.Position().Next > next {
			return left, err
		}
		searching = searching || errors.Is(err, errDropped)
		errs = append(errs, fmt.Errorf("%v: %w", m, err))
		if c, ok := errors.AsType[*contradiction](err); ok {
			if err := l.contradicted(m, c); err != nil {
				return false, err
			}
		}
	}
	if len(errs) == 0 {
		errs = append(errs, errors.New("no other node is known"))
	}
	if searching {
		l.dropped = l.replica.Position().Next + withoutPayloads
	}
	return false, errors.Join(errs...)
}

// candidates returns the nodes to follow, best first: the node that the watch has chosen, the node
// that was followed last, the others.
func (l *loglet) candidates() []consensus.Member {
	all := l.opts.Peers.Known(l.seg.Spec.Members)
	l.mu.Lock()
	first, last := l.mu.first, l.mu.source
	l.mu.first = consensus.Member{}
	l.mu.Unlock()
	rank := func(m consensus.Member) int {
		switch {
		case sameNode(m, first):
			return 0
		case sameNode(m, last):
			return 1
		}
		return 2
	}
	slices.SortStableFunc(all, func(a, b consensus.Member) int { return rank(a) - rank(b) })
	return all
}

func sameNode(a, b consensus.Member) bool { return slices.Equal(a.NodeKey, b.NodeKey) }

// followOne follows a node until the node fails, the watch chooses another node, or the segment has
// ended. During a search for a payload, the node has PayloadTimeout for its first entry.
func (l *loglet) followOne(ctx context.Context, m consensus.Member, from consensus.LSN, searching bool) (left bool, err error) {
	following, leave := context.WithCancel(ctx)
	defer leave()
	l.mu.Lock()
	l.mu.source, l.mu.leave, l.mu.stay = m, leave, time.Time{}
	if searching {
		l.mu.stay = time.Now().Add(l.opts.PayloadTimeout)
	}
	l.mu.Unlock()
	err = l.opts.Peers.Follow(following, m, from, func(entries []consensus.Entry) error { return l.take(following, m, entries) })
	l.mu.Lock()
	l.mu.leave = nil
	l.mu.Unlock()
	if err == nil {
		err = errors.New("ended") // a Follow request has no end
	}
	return following.Err() != nil, err
}

// take verifies entries that a node has sent, and applies them.
func (l *loglet) take(ctx context.Context, from consensus.Member, entries []consensus.Entry) error {
	at := l.replica.Position()
	if at.Sealed { // a recovery has ended the segment at this node's tail
		return errSealed
	}
	entries, dropped := l.whole(ctx, entries)
	if len(entries) == 0 {
		return dropped
	}
	good, sealed, contradicts := l.verify(at, entries)
	if len(good) > 0 {
		proof, err := l.prove(ctx, from, good[len(good)-1])
		if err != nil {
			return err
		}
		if err := l.apply(good, proof); err != nil {
			return err
		}
		l.progress()
	}
	switch {
	case sealed, l.sealed():
		return errSealed
	case contradicts != nil:
		return contradicts
	}
	return dropped
}

// whole returns the groups before the first entry whose payload another node may still have.
func (l *loglet) whole(ctx context.Context, entries []consensus.Entry) ([]consensus.Entry, error) {
	ineffective := l.ineffective(ctx, entries)
	for i, e := range entries {
		if e.Record.Dropped != nil && e.LSN >= l.dropped || l.needs(e) && !ineffective[e.Digest] {
			return consensus.WholeGroups(entries[:i]), fmt.Errorf("lsn %d of application %s: %w", e.LSN, e.Record.App, errDropped)
		}
	}
	return entries, nil
}

// verify returns the groups that continue the log from a position (invariant 1), at most up to the
// end of the segment. sealed reports whether that end is reached. wrong says why the next entry
// does not continue the log.
func (l *loglet) verify(at store.Position, entries []consensus.Entry) (good []consensus.Entry, sealed bool, wrong error) {
	linked, sealed, wrong := l.linked(at, entries)
	good = consensus.WholeGroups(linked)
	if len(good) < len(linked) && wrong == nil {
		sealed, wrong = false, fmt.Errorf("the group at lsn %d has no end", linked[len(good)].LSN)
	}
	verdicts, err := l.replica.Judge(store.Batch{Items: itemsOf(good), Started: true})
	if err != nil {
		return nil, false, fmt.Errorf("%w: %w", errStop, err)
	}
	for i, v := range verdicts {
		switch {
		case v.Kind != store.Data:
			return consensus.WholeGroups(good[:i]), false, &contradiction{good[i].LSN, fmt.Sprintf("the rules refuse the entry: %v of lsn %d (%v)", v.Kind, v.LSN, v.Err)}
		case v.Entry.More != good[i].More:
			return consensus.WholeGroups(good[:i]), false, &contradiction{good[i].LSN, fmt.Sprintf("by the rules its group continues: %v", v.Entry.More)}
		case v.Next != nil: // the Seal
			return good[:i+1], true, nil
		}
	}
	return good, sealed, wrong
}

func itemsOf(entries []consensus.Entry) []store.Item {
	items := make([]store.Item, len(entries))
	for i, e := range entries {
		items[i] = store.ItemOf(e)
	}
	return items
}

// linked is verify without the sequencer's rules.
func (l *loglet) linked(at store.Position, entries []consensus.Entry) (good []consensus.Entry, sealed bool, wrong error) {
	next, digest, millis, limit := at.Next, at.Digest, at.UnixMilli, l.replica.Limit()
	for i, e := range entries {
		if limit != 0 && next == limit {
			return entries[:i], true, nil
		}
		bad := func(format string, args ...any) ([]consensus.Entry, bool, error) {
			return entries[:i], false, &contradiction{next, fmt.Sprintf(format, args...)}
		}
		switch {
		case e.LSN != next:
			return bad("the entry says that it is lsn %d", e.LSN)
		case e.Epoch > l.seg.Epoch:
			return entries[:i], false, fmt.Errorf("%w: that node has lsn %d in epoch %d, but this node knows no end of epoch %d", errLater, next, e.Epoch, l.seg.Epoch)
		case e.Epoch != l.seg.Epoch:
			return bad("it is of epoch %d, here it is of epoch %d", e.Epoch, l.seg.Epoch)
		case e.UnixMilli < millis:
			return bad("its time is %d, its predecessor's %d", e.UnixMilli, millis)
		}
		if err := e.Verify(digest); err != nil {
			return bad("%v", err)
		}
		next, digest, millis = e.LSN+1, e.Digest, e.UnixMilli
	}
	return entries, false, nil
}

// prove returns a proof that the members ordered the log up to an entry; nil without Options.Prove.
func (l *loglet) prove(ctx context.Context, from consensus.Member, last consensus.Entry) ([]byte, error) {
	if l.opts.Prove == nil {
		return nil, nil
	}
	proof, err := l.opts.Prove(ctx, from, l.seg, last.LSN, last.Digest)
	if err != nil { // %v hides the other node's sentinels (invariant 5)
		return nil, fmt.Errorf("lsn %d is not proven: %v", last.LSN, err)
	}
	return proof, nil
}

// apply applies entries that continue the log, with a proof of the last. It checks that the stored
// entries equal the received ones.
func (l *loglet) apply(entries []consensus.Entry, proof []byte) error {
	last := entries[len(entries)-1]
	// An observer uses the LSN as the engine's position. If this disk ordered in the epoch earlier,
	// its position may be higher and must not decrease.
	b := store.Batch{Applied: max(l.replica.Applied(), uint64(last.LSN)), Items: itemsOf(entries), Sync: true, Started: true, Observed: true, Proof: proof}
	verdicts, err := l.replica.Apply(b)
	if err != nil {
		return fmt.Errorf("%w: %w", errStop, err)
	}
	for i, v := range verdicts {
		if errors.Is(v.Err, consensus.ErrSealed) { // by a recovery that arrived meanwhile
			return errSealed
		}
		if e := entries[i]; v.Kind != store.Data || v.Entry.Digest != e.Digest {
			return fmt.Errorf("%w: %w: this node's rules refuse the entry at lsn %d (%v: %v)", errStop, consensus.ErrDiverged, e.LSN, v.Kind, v.Err)
		}
	}
	return nil
}

// progress clears the problems after new entries.
func (l *loglet) progress() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.problem, l.mu.trimmed, l.mu.unconfirmed, l.mu.stay = nil, false, 0, time.Time{}
	clear(l.mu.against)
}

// contradicted counts the members whose log contradicts this node's. If there are too many, this
// node's log is wrong, and the error is an errStop.
func (l *loglet) contradicted(m consensus.Member, c *contradiction) error {
	key := string(m.NodeKey)
	l.mu.Lock()
	_, known := l.mu.against[key]
	l.mu.against[key] = m
	against := 0
	for _, m := range l.mu.against {
		if _, ok := l.seg.Spec.Member(m.NodeKey); ok {
			against++
		}
	}
	l.mu.Unlock()
	if !known {
		l.logger.Warn("peer contradicts this node's log", "member", m.String(), "lsn", uint64(c.lsn), "err", c)
	}
	if bearable := faulty(l.seg.Spec); against > bearable {
		return fmt.Errorf("%w: %w: %d of %d members contradict this node's log, the last: %w", errStop, consensus.ErrDiverged, against, len(l.seg.Spec.Members), c)
	}
	return nil
}

// faulty returns how many members may be faulty.
func faulty(s consensus.Spec) int {
	n := len(s.Members)
	if s.Faults == consensus.ByzantineFaults {
		return (n - 1) / 3
	}
	return n / 2
}

func (l *loglet) lookNow() { wait.Notify(l.look) }

// maxSilentChecks is the highest number of checks for which the follower stays with a node that
// sends nothing, while another node is ahead.
const maxSilentChecks = 32

// watch asks the other nodes for their tails, and makes the follower leave a node that sends
// nothing. If the next node sends nothing either, watch waits twice as long, because the first
// chunk may take long over a slow line.
func (l *loglet) watch(ctx context.Context) {
	t := time.NewTicker(l.opts.CheckInterval)
	defer t.Stop()
	last := consensus.LSN(0)
	for still, limit := 0, 1; ; {
		next := l.replica.Position().Next
		if still++; next != last {
			last, still, limit = next, 0, 1
		}
		told := l.askAll(ctx)
		if l.replica.Position().Next == next && l.judge(next, told, still >= limit) {
			still, limit = 0, min(2*limit, maxSilentChecks)
		}
		select {
		case <-t.C:
		case <-l.look:
		case <-ctx.Done():
			return
		}
	}
}

// A told is a node's report of its log.
type told struct {
	from          consensus.Member
	tail, trimmed consensus.LSN
}

// askAll asks all nodes at once, for at most CheckInterval.
func (l *loglet) askAll(ctx context.Context) []told {
	ctx, cancel := context.WithTimeout(ctx, l.opts.CheckInterval)
	defer cancel()
	var (
		mu   sync.Mutex
		all  []told
		asks errgroup.Group
	)
	asks.SetLimit(16)
	for _, m := range l.opts.Peers.Known(l.seg.Spec.Members) {
		asks.Go(func() error {
			if s, err := l.opts.Peers.Status(ctx, m); err == nil {
				mu.Lock()
				defer mu.Unlock()
				all = append(all, told{m, s.Tail, s.Trimmed})
			}
			return nil
		})
	}
	_ = asks.Wait() // nodes that do not answer are left out
	return all
}

// provenTrimmed reports whether more nodes have trimmed an LSN than may lie. Nodes outside the segment count only
// if no quorum of its members answers, as when those have long been replaced.
func provenTrimmed(spec consensus.Spec, all []told, lsn consensus.LSN) bool {
	witnesses := slices.DeleteFunc(slices.Clone(all), func(t told) bool { _, member := spec.Member(t.from.NodeKey); return !member })
	if len(witnesses) < len(spec.Members)-spec.MaxByzantine() {
		witnesses = slices.Clone(all)
	}
	return len(slices.DeleteFunc(witnesses, func(t told) bool { return t.trimmed < lsn })) > spec.MaxByzantine()
}

// judge evaluates the nodes' reports while this node's tail is next. stuck says that the tail has
// not moved for a while. judge reports whether it made the follower leave its node.
func (l *loglet) judge(next consensus.LSN, all []told, stuck bool) (left bool) {
	var best *told
	ahead, level, heard := 0, 0, next
	l.mu.Lock()
	for i, t := range all {
		heard = max(heard, t.tail)
		if _, member := l.seg.Spec.Member(t.from.NodeKey); member && t.tail == next {
			level++
		}
		if t.tail <= next {
			continue
		}
		if ahead++; t.trimmed < next && !sameNode(t.from, l.mu.source) && (best == nil || t.tail > best.tail) {
			best = &all[i]
		}
	}
	gone := ahead > 0 && !slices.ContainsFunc(all, func(t told) bool { return t.tail > next && t.trimmed < next })
	gone = gone || l.mu.unconfirmed != 0 && provenTrimmed(l.seg.Spec, all, l.mu.unconfirmed)
	if spec := l.seg.Spec; spec.MaxByzantine() > 0 && level >= len(spec.Members)-spec.MaxByzantine() {
		gone = false // the network is idle, and the node that is ahead lies
	}
	begins := gone && !l.mu.trimmed
	l.mu.heard, l.mu.trimmed = heard, gone
	behind := slices.ContainsFunc(all, func(t told) bool { return sameNode(t.from, l.mu.source) && t.tail <= next })
	if stuck && best != nil && l.mu.leave != nil && (behind || time.Now().After(l.mu.stay)) {
		l.mu.first, left = best.from, true
		l.mu.leave()
	}
	err := fmt.Errorf("lsn %d: %w", next, errNeedsSnapshot)
	switch {
	case gone:
		l.mu.problem = err
	case ahead == 0 && l.mu.leave != nil: // no node has more entries
		l.mu.problem = nil
	}
	l.mu.Unlock()
	if begins {
		l.logger.Warn("observer", "err", err)
		l.opts.OnStuck(err)
	}
	return left
}
