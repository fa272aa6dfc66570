package txpool

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/lru"
)

// This file drops transactions in the whole network (invariant 9).

// A vote is a member's wish to drop a transaction, unless a node accepts it again with a higher
// stamp.
type vote struct {
	Hash  common.Hash
	Stamp uint64
}

// maxVotes is the number of votes that the pool keeps of each member.
const maxVotes = 4096

var (
	errDropInFlight = errors.New("the transaction is being ordered, and can no longer be dropped")
	errDropObserver = errors.New("an observer cannot drop transactions; ask a member")
)

// DropEverywhere drops a waiting transaction on all nodes, for an operator. The result is false
// if no node has the transaction. Absent nodes drop the transaction after their return.
//
// If members may lie and another node has promised the transaction, the call is only this member's
// vote. The error then says how many votes are missing.
func (p *Pool) DropEverywhere(ctx context.Context, hash common.Hash) (bool, error) {
	p.Sync(ctx, Query{Hashes: []common.Hash{hash}})
	tx := p.Get(hash)
	voted, err := p.voteAgainst(hash, tx != nil && p.waitsForGas(tx))
	if !voted {
		return false, err
	}
	if err := p.Flush(ctx); err != nil {
		return false, err
	}
	p.Sync(ctx, Query{})
	return err == nil, err
}

// voteAgainst casts this node's vote. The error says why other nodes keep the transaction.
func (p *Pool) voteAgainst(hash common.Hash, deferred bool) (voted bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	e := p.mu.all[hash]
	switch {
	case !p.mu.roster.Member:
		return false, errDropObserver
	case e == nil:
		return false, nil
	case p.mu.senders[e.from].ordering(e, deferred):
		return false, errDropInFlight
	}
	// A node that is down may still have a transaction that e has replaced.
	for _, hash := range append(slices.Clip(e.replaced), hash) {
		p.tally(self, vote{hash, max(e.stamp, uint64(p.opts.Now().UnixNano()))})
	}
	stamps := p.stampsAgainst(hash)
	older, _ := slices.BinarySearch(stamps, e.stamp)
	if missing := p.mu.roster.MayLie + 1 - len(stamps[older:]); missing > 0 && (!e.own() || e.joint) {
		return true, fmt.Errorf("members may lie, so the drop needs the same call on %d more of them", missing)
	}
	return true, nil
}

// tally counts a member's vote, and drops the transaction if that suffices. A member repeats a vote
// of enough others as its own, so that a node that was down can learn of it from any members.
func (p *Pool) tally(voter nodeID, v vote) {
	votes := p.mu.votes[voter]
	if votes == nil {
		votes = new(lru.NewBasicLRU[common.Hash, uint64](maxVotes))
		p.mu.votes[voter] = votes
	}
	if stamp, ok := votes.Peek(v.Hash); ok && stamp >= v.Stamp {
		return
	}
	votes.Add(v.Hash, v.Stamp)
	if voter == self {
		p.note(record{kind: recordVote, hash: v.Hash, stamp: v.Stamp})
		for _, l := range p.mu.links {
			l.offerVote(v)
		}
	} else if stamp, ok := p.carried(v.Hash); ok && p.mu.roster.Member {
		p.tally(self, vote{v.Hash, stamp})
	}
	if e := p.mu.all[v.Hash]; e != nil && p.struck(e, e.room.source) {
		p.withdraw(e)
	}
}

// stampsAgainst returns the stamps of the votes against a transaction, in ascending order.
func (p *Pool) stampsAgainst(hash common.Hash) (stamps []uint64) {
	for _, votes := range p.mu.votes {
		if stamp, ok := votes.Peek(hash); ok {
			stamps = append(stamps, stamp)
		}
	}
	slices.Sort(stamps)
	return stamps
}

// carried returns the highest stamp that the vote of an honest member covers.
func (p *Pool) carried(hash common.Hash) (stamp uint64, ok bool) {
	return honest(p.stampsAgainst(hash), p.mu.roster.MayLie)
}

// struck reports whether the votes suffice to drop a transaction from a source. A node may withdraw
// a promise that it has given alone. Any vote removes a relayed copy, whose promising node is unknown.
func (p *Pool) struck(e *entry, from source) bool {
	for voter, votes := range p.mu.votes {
		if stamp, ok := votes.Peek(e.hash); ok && stamp >= e.stamp && (from.relayed || voter == from.node && !e.joint) {
			return true
		}
	}
	stamp, ok := p.carried(e.hash)
	return ok && stamp >= e.stamp
}

// ownVotes returns this node's votes, oldest first.
func (p *Pool) ownVotes() (all []vote) {
	if votes := p.mu.votes[self]; votes != nil {
		for _, hash := range votes.Keys() {
			stamp, _ := votes.Peek(hash)
			all = append(all, vote{hash, stamp})
		}
	}
	return all
}
