package ledger

import (
	"sync/atomic"
	"time"

	"ledgerd/consensus"
)

// A block costs each node as much as some twenty transfers in it. So a ledger under load asks for a
// pause between blocks, in which the transactions of the whole network gather.
const (
	// rest is added to the time that a block takes on this node.
	rest = 5 * time.Millisecond
	// loadedBlocks is the number of blocks for which a block with several transactions shows load. A
	// client that waits for each receipt makes no such block, and so never waits for the interval.
	loadedBlocks = 4
)

// pace derives the interval between blocks from the last blocks.
type pace struct {
	interval atomic.Int64 // time.Duration

	// Owned by the writer.
	loaded int           // blocks until the load counts as gone
	last   time.Duration // the latency of the last block
}

// observe notes a published block. latency is the time since its first entry reached the ledger. It
// includes the waits for earlier blocks and for the CPU, so blocks grow until the node keeps up.
func (p *pace) observe(transactions int, latency time.Duration) {
	steady := min(latency, p.last) // one slow block must not delay the next
	p.last, p.loaded = latency, max(p.loaded-1, 0)
	if transactions > 1 {
		p.loaded = loadedBlocks
	}
	interval := min(steady+rest, consensus.MaxInterval)
	if p.loaded == 0 {
		interval = 0
	}
	p.interval.Store(int64(interval))
}

// Interval implements apply.BatchInterval. It counts from the last group, so a quiet network has no delay.
func (l *Ledger) Interval() time.Duration { return time.Duration(l.pace.interval.Load()) }
