package topicsources

import (
	"cmp"
	"context"
	"fmt"
	"sort"
	"strconv"
	"sync/atomic"

	"github.com/ethereum/go-ethereum/core/types"
	"github.com/twmb/franz-go/pkg/kerr"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/topics"
	"ledgerd/consensus/wait"
	"ledgerd/ledger"
	"ledgerd/node"
	"ledgerd/node/ethrpc"
)

// A content reads a kind of message from the blocks [from, to]. The methods may be called
// concurrently, also while a development chain removes blocks.
type content interface {
	// read adds messages to p, from an index in the first block on, until p is full.
	read(ctx context.Context, from, index, to uint64, p *page) error
	// probe returns the last offset + 1 of the first block with messages, or 0 if there is none.
	probe(ctx context.Context, from, to uint64) (end int64, err error)
}

// A chainSource is a topic of the ledger.
type chainSource struct {
	content
	node   *node.Node
	eth    *ethrpc.Server
	stride int64 // offsets of one block

	known     atomic.Pointer[bounds]
	searching chan struct{} // full during the search for new bounds, shared by all readers
}

// bounds are the offsets of a topic at one head.
type bounds struct {
	head       *types.Header
	start, end int64
}

func (s *service) newChainSource(stride int64, c content) *chainSource {
	return &chainSource{content: c, node: s.node, eth: s.eth, stride: stride, searching: make(chan struct{}, 1)}
}

// Check implements topics.Source. As in SQL, a narrowing to methods of JSON-RPC does not apply.
func (s *chainSource) Check(ctx context.Context) error {
	level := access.Read
	if !s.node.Guard().Enforced() && !s.node.Options().Config.RPC.Public {
		level = access.Admin // like JSON-RPC, refuse the remote clients of a public port
	}
	return access.ClientOf(ctx).Check(ledger.App, level)
}

// Sync implements topics.Source.
func (s *chainSource) Sync(ctx context.Context) error {
	_, applier := s.node.App(ledger.App)
	if applier == nil {
		return errUnavailable
	}
	if _, err := applier.Sync(ctx); err != nil {
		return err
	}
	return s.eth.Ledger.Drain(ctx)
}

// Bounds implements topics.Source.
func (s *chainSource) Bounds(ctx context.Context) (start, end int64, err error) {
	if b := s.known.Load(); b != nil && b.head == s.eth.Ledger.CurrentHeader() && b.start >= int64(s.eth.Ledger.PrunedBefore())*s.stride {
		return b.start, b.end, nil
	}
	select {
	case s.searching <- struct{}{}:
		defer func() { <-s.searching }()
	case <-ctx.Done():
		return 0, 0, ctx.Err()
	}
	for {
		b, err := s.findBounds(ctx)
		if err != nil {
			return 0, 0, retriable(err)
		}
		if s.has(b.head) {
			s.known.Store(b)
			return b.start, b.end, nil
		}
	}
}

// has reports whether a block is still in the chain. A development chain can remove blocks.
func (s *chainSource) has(h *types.Header) bool {
	if h == s.eth.Ledger.CurrentHeader() {
		return true
	}
	now := s.eth.Ledger.HeaderByNumber(h.Number.Uint64())
	return now != nil && now.Hash() == h.Hash()
}

// findBounds searches the blocks after the known head. The ledger's indexes are read forwards, so a
// binary search finds the last block with messages. The probes do not overlap. They begin at the head with
// growing steps, because old blocks may be in a bucket.
func (s *chainSource) findBounds(ctx context.Context) (*bounds, error) {
	b, low := bounds{head: s.eth.Ledger.CurrentHeader()}, s.eth.Ledger.OldestBlock()
	if low > 0 {
		low++ // of the block of a fork or a state dump, the ledger has only the header
	}
	low = max(low, s.eth.Ledger.PrunedBefore())
	high := b.head.Number.Uint64() + 1 // the search covers [low, high)
	if _, err := offsetOf(high, 0); err != nil && s.stride > 1 {
		return nil, err
	}
	b.start = int64(low) * s.stride
	b.end = b.start
	if known := s.known.Load(); known != nil && known.start == b.start && s.has(known.head) {
		b.end, low = known.end, known.head.Number.Uint64()+1
	}
	for step := uint64(1); low < high; step = min(2*step, high) {
		middle := high - min(step, (high-low+1)/2)
		end, err := s.probe(ctx, middle, high-1)
		switch {
		case err != nil:
			return nil, err
		case end == 0:
			high = middle
		default:
			b.end, low = end, uint64((end-1)/s.stride)+1
		}
	}
	return &b, nil
}

// Read implements topics.Source.
func (s *chainSource) Read(ctx context.Context, from int64, maxBytes int) ([]topics.Message, error) {
	start, end, err := s.Bounds(ctx)
	switch {
	case err != nil || from >= end:
		return nil, err
	case from < start:
		return nil, fmt.Errorf("%w: the chain begins at offset %d", kerr.OffsetOutOfRange, start)
	}
	p := page{room: maxBytes}
	err = s.read(ctx, uint64(from/s.stride), uint64(from%s.stride), uint64((end-1)/s.stride), &p)
	if err = cmp.Or(err, p.err); err != nil && len(p.messages) == 0 { // otherwise the next read meets the error
		return nil, retriable(err)
	}
	return p.messages, nil
}

// Search implements topics.Source.
func (s *chainSource) Search(ctx context.Context, unixMilli int64) (offset, found int64, err error) {
	start, end, err := s.Bounds(ctx)
	if err != nil || start == end {
		return -1, -1, err
	}
	first := start / s.stride
	early := sort.Search(int((end-1)/s.stride+1-first), func(i int) bool {
		h := s.eth.Ledger.HeaderByNumber(uint64(first) + uint64(i))
		return h == nil || int64(ledger.UnixMilliOf(h)) >= unixMilli
	})
	next, err := s.Read(ctx, (first+int64(early))*s.stride, 0)
	if len(next) == 0 {
		return -1, -1, err
	}
	return next[0].Offset, next[0].UnixMilli, nil
}

// Watch implements topics.Source.
func (s *chainSource) Watch(wake chan<- struct{}) (stop func()) {
	changed := s.eth.Changed()
	return watch(func(ctx context.Context) {
		for {
			select {
			case <-changed:
				changed = s.eth.Changed()
				wait.Notify(wake)
			case <-ctx.Done():
				return
			}
		}
	})
}

// messageOf returns the fields common to a block's messages. Only blocks from the log have an LSN.
func messageOf(h *types.Header) topics.Message {
	m := topics.Message{UnixMilli: int64(ledger.UnixMilliOf(h))}
	if p, ok := ledger.PositionOf(h); ok {
		m.Headers = []topics.Header{{Key: "lsn", Value: strconv.AppendUint(nil, uint64(p.LSN), 10)}}
	}
	return m
}
