package feed

import (
	"context"
	"errors"
	"sort"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/rpc/feed/protocol"
)

// lookFor is the longest time that a reader searches before it returns without an event.
const lookFor = 50 * time.Millisecond

// reader reads the events that match, in order (invariant 2). Only one goroutine may use it.
type reader struct {
	feed   *Feed
	peer   *peer
	match  *matcher
	search *search

	at      protocol.Position // all earlier events were returned or do not match
	current *block            // the block of at, if its matches are known
	matches []uint32          // the remaining matches in current
	live    bool              // the last call reached the end
	rewinds int               // Options.Rewound, as far as it was taken into account
}

func newReader(f *Feed, p *peer, filters []protocol.Filter, at protocol.Position) *reader {
	m := newMatcher(f.opts.Signer, filters)
	rewinds, _ := f.opts.Rewound(0)
	return &reader{feed: f, peer: p, match: m, search: newSearch(f, m), at: at, rewinds: rewinds}
}

// checkHistory returns a *protocol.Error if the chain has returned to a block before events that
// the reader may have returned.
func (r *reader) checkHistory() error {
	times, lowest := r.feed.opts.Rewound(r.rewinds)
	if times == r.rewinds {
		return nil
	}
	r.rewinds = times
	if r.at.Block <= lowest || r.at == (protocol.Position{Block: lowest + 1}) && r.current == nil {
		return nil
	}
	return protocol.Errorf(protocol.CodeOtherHistory, "the chain has returned to block %d; this subscription was at block %d", lowest, r.at.Block)
}

// next returns the next event. It returns nil if there is none, or if the search took too long;
// live distinguishes the two.
func (r *reader) next(ctx context.Context) (*message, error) {
	deadline := time.Now().Add(lookFor)
	for {
		if err := r.checkHistory(); err != nil {
			return nil, err
		}
		if len(r.matches) > 0 {
			index := r.matches[0]
			m, err := r.current.message(ctx, index)
			if err != nil {
				return nil, err
			}
			r.matches, r.at.Index = r.matches[1:], index+1
			return m, nil
		}
		if r.current != nil {
			r.at, r.current = protocol.Position{Block: r.at.Block + 1}, nil
		}
		ready := r.feed.ready.Load() // read before the head; see segmentAhead
		head := r.feed.backend.CurrentHeader()
		if number := head.Number.Uint64(); r.at.Block > number {
			r.live = true
			return r.segmentAhead(consensus.Epoch(ready), epochOf(head), head.Hash())
		}
		r.live = false
		if err := r.advance(ctx, head.Number.Uint64()); err != nil {
			return nil, err
		}
		if len(r.matches) == 0 && time.Now().After(deadline) {
			return nil, ctx.Err()
		}
	}
}

// advance moves to the next block that may have a match, up to the head, and finds its matches.
func (r *reader) advance(ctx context.Context, head uint64) error {
	past := r.at.Block+near <= head
	ctx, release, err := filestore.Hold(ctx, func(ctx context.Context) (func(), error) { return r.feed.acquire(ctx, r.peer, past) })
	if err != nil {
		return err
	}
	defer release()
	number, found, err := r.search.next(ctx, r.at.Block, head)
	if err != nil {
		return err
	}
	if number > r.at.Block {
		r.at = protocol.Position{Block: number}
	}
	if !found {
		return nil
	}
	b, err := r.feed.block(number, head)
	if err != nil {
		return err
	}
	if r.matches, err = r.match.match(ctx, b, r.at.Index); err != nil {
		return err
	}
	r.current = b
	return nil
}

// segmentAhead returns the event of a segment that has no block yet. The position of that event is
// already known, because all blocks of earlier segments are published (Feed.ready): it belongs to
// the next block, whose events begin with the segments since the parent's.
func (r *reader) segmentAhead(ready, epoch consensus.Epoch, head common.Hash) (*message, error) {
	if !r.match.segments || epoch+consensus.Epoch(r.at.Index) >= ready {
		return nil, nil
	}
	next := epoch + 1 + consensus.Epoch(r.at.Index)
	r.at.Index++
	return newMessage(protocol.KindSegment, r.feed.segment(next), r.feed.cursor(r.at.Block, r.at.Index, head))
}

// cursor returns the cursor of r.at.
func (r *reader) cursor() (protocol.Cursor, error) {
	if r.current != nil {
		return r.current.cursor(r.at.Index), nil
	}
	return r.feed.cursorAt(r.at)
}

// cursorAt returns the cursor of a position, which must be at or before the first event of the next
// block.
func (f *Feed) cursorAt(at protocol.Position) (protocol.Cursor, error) {
	hash, err := f.hashAt(at)
	return f.cursor(at.Block, at.Index, hash), err
}

// hashAt returns the hash in the cursor of a position. It names the newest block that begins before
// the position.
func (f *Feed) hashAt(at protocol.Position) (common.Hash, error) {
	number := at.Block
	if number > 0 {
		parent := f.backend.HeaderByNumber(number - 1)
		if parent == nil {
			return common.Hash{}, filestore.ErrPruned
		}
		h := f.backend.HeaderByNumber(number)
		if h == nil || uint64(at.Index) <= uint64(epochOf(h)-epochOf(parent)) {
			return parent.Hash(), nil
		}
		return h.Hash(), nil
	}
	if h := f.backend.HeaderByNumber(0); h != nil {
		return h.Hash(), nil
	}
	return common.Hash{}, filestore.ErrPruned
}

func (f *Feed) cursor(number uint64, index uint32, hash common.Hash) protocol.Cursor {
	c := protocol.Cursor{Chain: f.chain, Position: protocol.Position{Block: number, Index: index}}
	copy(c.Hash[:], hash[:])
	return c
}

// start returns the first position of a request (invariant 6). The error is a *protocol.Error.
func (f *Feed) start(ctx context.Context, q *protocol.Request) (protocol.Position, error) {
	ready := f.ready.Load()
	head := f.backend.CurrentHeader()
	number := head.Number.Uint64()
	if q.Cursor == "" {
		block, latest, err := q.StartBlock()
		if err != nil {
			return protocol.Position{}, err
		}
		if latest {
			return protocol.Position{Block: number + 1, Index: ahead(ready, epochOf(head))}, nil
		}
		if block > number+1 {
			return protocol.Position{}, beyondHead(block, number)
		}
		if oldest := f.backend.OldestBlock(); block == 0 && oldest > 0 { // earlier events are another chain's
			block = oldest + 1
		}
		if q.Start == protocol.StartEarliest {
			block = max(block, f.backend.PrunedBefore())
		}
		return f.held(ctx, protocol.Position{Block: block}, number)
	}
	c, err := protocol.ParseCursor(q.Cursor)
	switch {
	case err != nil:
		return protocol.Position{}, err
	case c.Chain != f.chain:
		return protocol.Position{}, protocol.Errorf(protocol.CodeOtherChain, "the cursor is of chain %s, this is chain %s", c.Chain, f.chain)
	case c.Block > number+1 || c.Block == number+1 && c.Index > ahead(ready, epochOf(head)):
		return protocol.Position{}, beyondHead(c.Block, number)
	}
	at, err := f.held(ctx, c.Position, number)
	if err != nil {
		return at, err
	}
	hash, err := f.hashAt(at)
	if err != nil {
		return at, f.explain(err)
	}
	if want := f.cursor(at.Block, at.Index, hash); want.Hash != c.Hash {
		return at, protocol.Errorf(protocol.CodeOtherHistory, "the cursor is from another history of chain %s: its hash at block %d, event %d is %x, this node has %x", f.chain, c.Block, c.Index, c.Hash, want.Hash)
	}
	return at, nil
}

// ahead returns the number of segments without a block.
func ahead(ready uint64, epoch consensus.Epoch) uint32 {
	return uint32(max(ready, uint64(epoch)) - uint64(epoch))
}

func beyondHead(number, head uint64) error {
	return protocol.Errorf(protocol.CodeBeyondHead, "block %d lies beyond the head of this node, block %d", number, head)
}

// held checks that the block of a position can be read, if it exists. Later blocks can then be read
// too, because only the beginning of the chain can be missing.
func (f *Feed) held(ctx context.Context, at protocol.Position, head uint64) (protocol.Position, error) {
	if at.Block > head {
		return at, nil
	}
	b, err := f.block(at.Block, head)
	if err == nil {
		_, err = b.logs(ctx)
	}
	if err != nil {
		return at, f.explain(err)
	}
	return at, nil
}

// explain converts an error to the client's form.
func (f *Feed) explain(err error) *protocol.Error {
	var known *protocol.Error
	switch {
	case errors.As(err, &known):
		return known
	case errors.Is(err, filestore.ErrUnavailable), errors.Is(err, context.Canceled):
		return protocol.Errorf(protocol.CodeOverloaded, "%v", err)
	case !errors.Is(err, filestore.ErrPruned):
		f.opts.Logger.Error("feed cannot read", "err", err)
		return protocol.Errorf(protocol.CodeInternal, "the node could not read the next events")
	}
	head := f.backend.CurrentHeader().Number.Uint64()
	oldest := uint64(sort.Search(int(head), func(i int) bool {
		_, err := f.load(uint64(i))
		return err == nil && uint64(i) >= f.backend.PrunedBefore()
	}))
	e := protocol.Errorf(protocol.CodePruned, "this node no longer has the next events: its history begins with block %d", oldest)
	if c, err := f.cursorAt(protocol.Position{Block: oldest}); err == nil {
		e.Cursor = c.String()
	}
	return e
}
