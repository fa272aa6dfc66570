package observer

import (
	"context"
	"errors"
	"slices"
	"sync"

	"ledgerd/consensus"
)

// needs reports whether an entry lacks a payload that this node cannot do without.
func (l *loglet) needs(e consensus.Entry) bool {
	return e.Record.Dropped != nil && slices.ContainsFunc(l.opts.Needs, func(app string) bool { return consensus.Names(e.Record.App, app) })
}

// ineffective returns, by their digests, the entries whose needed payloads have changed nothing. An honest
// node sends no others without them, so more members must lack a payload than may lie. Only the newest members count,
// because the earlier ones may be gone, and any number of them may lie.
func (l *loglet) ineffective(ctx context.Context, entries []consensus.Entry) map[consensus.Digest]bool {
	var asked []consensus.Entry
	for _, e := range entries {
		if l.needs(e) && e.LSN < l.dropped && len(l.seg.Spec.Organisations) > 0 {
			asked = append(asked, e)
		}
	}
	if len(asked) == 0 {
		return nil
	}
	spec := l.seg.Spec
	if l.opts.Newest != nil {
		spec = l.opts.Newest(ctx).Spec
	}
	ctx, cancel := context.WithTimeout(ctx, l.opts.PayloadTimeout)
	var asks sync.WaitGroup
	defer asks.Wait()
	defer cancel()
	members := slices.DeleteFunc(l.opts.Peers.Known(spec.Members), func(m consensus.Member) bool {
		_, member := spec.Member(m.NodeKey)
		return !member && spec.Faults == consensus.ByzantineFaults
	})
	answers := make(chan map[consensus.Digest]bool, len(members))
	for _, m := range members {
		asks.Go(func() { answers <- l.lackedBy(ctx, m, asked[0].LSN, asked[len(asked)-1].LSN) })
	}
	confirmed, votes := make(map[consensus.Digest]bool), make([]int, len(asked))
	for n := 0; n < len(members) && len(confirmed) < len(asked); n++ {
		lacked := <-answers
		for i, e := range asked {
			if lacked[e.Digest] {
				votes[i]++
			}
			if votes[i] > spec.MaxByzantine() {
				confirmed[e.Digest] = true
			}
		}
	}
	if i := slices.IndexFunc(asked, func(e consensus.Entry) bool { return !confirmed[e.Digest] }); i >= 0 {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.mu.unconfirmed = asked[i].LSN
	}
	return confirmed
}

var errAnswered = errors.New("the node has sent all entries in question")

// lackedBy returns the digests of the entries from first to last that a node sends without their payloads.
func (l *loglet) lackedBy(ctx context.Context, m consensus.Member, first, last consensus.LSN) map[consensus.Digest]bool {
	lacked := make(map[consensus.Digest]bool)
	_ = l.opts.Peers.Follow(ctx, m, first, func(entries []consensus.Entry) error { // a node that fails confirms no more
		for _, e := range entries {
			if lacked[e.Digest] = e.Record.Dropped != nil; e.LSN >= last {
				return errAnswered
			}
		}
		return nil
	})
	return lacked
}
