package dev

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"

	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/dev/cheat"
)

// A chainSnapshot is a state of the chain to which a command can return.
type chainSnapshot struct {
	ID         uint64            `json:"id"`
	Block      uint64            `json:"block"`
	State      uint64            `json:"state"` // the number of the state
	Root       common.Hash       `json:"root"`
	Offset     int64             `json:"offset"`
	Parameters ledger.Parameters `json:"parameters"`

	// Only Hardhat Network returns to these.
	Taken      int64        `json:"taken,omitempty"` // the log's time, in seconds
	NextTime   uint64       `json:"nextTime,omitempty"`
	PrevRandao *common.Hash `json:"prevRandao,omitempty"`
}

// A chainReturn is the note of a ledger.Rewind.
type chainReturn struct {
	Cheats *cheats     `json:"cheats"`
	Head   common.Hash `json:"head"`
	Top    amendment   `json:"top"` // of the head
}

// Snapshots returns the newest block of each snapshot of a development chain, by the snapshot's id.
func (d *Chain) Snapshots() map[uint64]uint64 {
	blocks := make(map[uint64]uint64)
	for _, s := range d.cheats.Load().Snapshots {
		blocks[s.ID] = s.Block
	}
	return blocks
}

// Rewound returns how often a development chain has returned to an earlier block since Open. If
// that is more than since, lowest is the lowest of these blocks after the first since ones.
func (d *Chain) Rewound(since int) (times int, lowest uint64) {
	rewinds := *d.rewinds.Load()
	if len(rewinds) <= since {
		return since, 0
	}
	return len(rewinds), slices.Min(rewinds[since:])
}

func (d *Chain) returnToGenesis(ctx context.Context, c *cheats, e consensus.Entry) error {
	c.Fork = nil
	if c.Manner == cheat.Hardhat {
		c.NextID, c.Impersonated = 0, nil
	}
	return d.returnTo(ctx, c, e, chainSnapshot{Root: d.core.First.Root, Parameters: d.core.Initial()})
}

// returnTo removes the blocks and states after a snapshot, with all later snapshots. The command at
// e stays the last one that was applied, so the log is not replayed from there.
func (d *Chain) returnTo(ctx context.Context, c *cheats, e consensus.Entry, s chainSnapshot) error {
	target := d.HeaderByNumber(s.Block)
	if c.Fork == nil && s.Block == 0 {
		target, c.Origin = d.core.First, nil // block 0 may be from a fork or a state file, which ends here
	}
	if target == nil {
		return fmt.Errorf("%w: block %d is missing", consensus.ErrCorrupt, s.Block)
	}
	if err := d.core.OrderRewind(c.returnTo(s, target, e)); err != nil { // from here on, Open does the rest after a crash
		return err
	}
	d.rewinds.Store(new(append(slices.Clip(*d.rewinds.Load()), s.Block)))
	// From here on, readers see neither blocks nor states that are going to be removed.
	d.setCheats(c)
	if err := d.core.Rewind(target, settleCheats); err != nil {
		return err
	}
	if c.Fork == nil {
		d.core.State.SetBase(nil)
		d.forked.Store(nil)
	}
	if err := d.core.SetHead(target); err != nil {
		return err
	}
	if err := errors.Join(d.retryUpstream(ctx, func() error { return d.Pool().Changed() }), d.useCheats(c)); err != nil {
		return err
	}
	return d.core.AnnounceHead(ctx)
}

// returnTo makes c what it is after the command at e has returned to a snapshot, whose block is h. It
// returns the order for the store.
func (c *cheats) returnTo(s chainSnapshot, h *types.Header, e consensus.Entry) ledger.Rewind {
	now := int64(e.UnixMilli / 1000)
	c.Offset, c.NextTime, c.SetTo, c.PrevRandao, c.Parameters = s.Offset, 0, 0, nil, s.Parameters
	switch {
	case c.Manner == cheat.Hardhat && s.Taken > 0: // the clock returns to the time of the snapshot
		c.Offset, c.NextTime, c.PrevRandao = s.Offset+s.Taken-now, s.NextTime, s.PrevRandao
	case h.Time > 0: // the clock returns to the time of the block
		c.Offset = int64(h.Time) - now
	}
	c.Snapshots = slices.DeleteFunc(slices.Clone(c.Snapshots), func(other chainSnapshot) bool {
		return other.ID >= s.ID || other.Block > s.Block || other.State > s.State
	})
	c.ChainIDs = slices.Clone(c.ChainIDs)
	for i := range c.ChainIDs { // the newest id stays
		c.ChainIDs[i].From = min(c.ChainIDs[i].From, s.Block+1)
	}
	c.Loaded = min(c.Loaded, s.Block)
	run, _ := c.idleRunOf(s.Block)
	top := c.amend(s.Block, s.State, s.Root, run)
	return ledger.Rewind{Block: s.Block, State: s.State, LSN: e.LSN, Note: mustJSON(chainReturn{c, h.Hash(), top})}
}

// settleCheats is the ledger.Settler. It stores the cheats after a command that returns to a state of
// a block. text is the JSON of a chainReturn.
func settleCheats(batch ethdb.Batch, block uint64, text []byte) (head common.Hash, err error) {
	var r chainReturn
	if err := json.Unmarshal(text, &r); err != nil {
		return head, fmt.Errorf("%w: cheats: %w", consensus.ErrCorrupt, err)
	}
	later := batch.DeleteRange(amendmentKey(block), append(slices.Clone(keyAmendment), bytes.Repeat([]byte{0xff}, 9)...))
	return r.Head, errors.Join(later, batch.Put(keyCheats, r.Cheats.encode()), batch.Put(r.Top.pair()))
}
