package dev

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/params"
	"github.com/holiman/uint256"

	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/dev/cheat"
	"ledgerd/vm"
)

// A command that sets accounts makes no block. It changes the state after the head, as in Anvil and
// Hardhat. Package statestore numbers states without gaps, so the state after a block has the
// block's number, and one more for each such command before the next block:
//
//	block          0    1    2              3
//	command                     set   set
//	state          0    1    2    3     4   5
//
// The amendments say which blocks have such states. Their roots are not in the headers. Idle blocks
// (idle.go) have no states of their own, so they take an amendment too.

// cheats is what a development chain has besides blocks and accounts. Its values never change: each
// command makes another one. It is stored in the batch of the command or block that has made it.
type cheats struct {
	Parameters ledger.Parameters `json:"parameters"` // of the next block
	Manner     cheat.Manner      `json:"manner,omitempty"`
	ChainIDs   []chainIDChange   `json:"chainIds,omitempty"` // by block

	Offset     int64        `json:"offset"`               // seconds by which the chain's clock is ahead of the log's
	NextTime   uint64       `json:"nextTime,omitempty"`   // of the next block; 0: by the clock
	Interval   uint64       `json:"interval,omitempty"`   // between the times of two blocks; 0: by the clock
	SetTo      uint64       `json:"setTo,omitempty"`      // a command set the clock to this time after the head; Interval counts from it
	PrevRandao *common.Hash `json:"prevRandao,omitempty"` // of the next block

	// See cheat.Settings.
	Manual          bool   `json:"manual,omitempty"` // transactions wait for a client's command
	MineEvery       uint64 `json:"mineEvery,omitempty"`
	Jitter          uint64 `json:"jitter,omitempty"`
	ByArrival       bool   `json:"byArrival,omitempty"`
	MaxTransactions uint64 `json:"maxTransactions,omitempty"`

	Impersonated   []common.Address `json:"impersonated,omitempty"`
	ImpersonateAll bool             `json:"impersonateAll,omitempty"`

	Snapshots []chainSnapshot `json:"snapshots,omitempty"` // by id
	NextID    uint64          `json:"nextId"`

	ledger.Ancestry

	amended []amendment // by block; stored under keys of their own
}

// A chainIDChange gives the chain another id from a block on.
type chainIDChange struct {
	From uint64 `json:"from"`
	ID   uint64 `json:"id"`
}

// An amendment says that the state after a block has another number or root than the block.
type amendment struct {
	Block uint64      `json:"block"`
	Extra uint64      `json:"extra"`          // states without a block, less idle blocks, up to this block; modulo 2^64
	Root  common.Hash `json:"root"`           // of the last state after the block
	Idle  *idleRun    `json:"idle,omitempty"` // the run that ends with the block
}

// amend makes a block the newest amended one, and returns its amendment.
func (c *cheats) amend(block, state uint64, root common.Hash, run *idleRun) amendment {
	kept := len(c.amended)
	for kept > 0 && c.amended[kept-1].Block >= block {
		kept--
	}
	made := amendment{block, state - (block - c.ForkNumber()), root, run}
	c.amended = append(c.amended[:kept:kept], made)
	return made
}

var (
	keyCheats = []byte("\xf0cheats") // JSON of cheats
	// JSON of an amendment. The key ends with the block, 8 bytes.
	keyAmendment = []byte("\xf0cheats-amendment-")
)

func amendmentKey(block uint64) []byte {
	return binary.BigEndian.AppendUint64(slices.Clone(keyAmendment), block)
}

// openCheats reads the cheats of a development chain.
func (d *Chain) openCheats() error {
	c := &cheats{Parameters: d.core.Initial()}
	db := d.db
	if known, err := db.Has(keyCheats); err != nil {
		return fmt.Errorf("ledger: cheats: %w", err)
	} else if known {
		text, err := db.Get(keyCheats)
		if err == nil {
			err = json.Unmarshal(text, c)
		}
		if err != nil {
			return fmt.Errorf("ledger: %w: cheats: %w", consensus.ErrCorrupt, err)
		}
	}
	it := db.NewIterator(keyAmendment, nil)
	defer it.Release()
	for it.Next() {
		var a amendment
		if err := json.Unmarshal(it.Value(), &a); err != nil {
			return fmt.Errorf("ledger: %w: cheats: %w", consensus.ErrCorrupt, err)
		}
		c.amended = append(c.amended, a)
	}
	d.setCheats(c)
	return errors.Join(it.Error(), d.openFork())
}

// timeOf returns the time of the next block, if its entry is ordered at a time of the log. Both are
// in seconds. Time never goes back. It may stand still in Anvil's manner, but not in Hardhat's.
func (c *cheats) timeOf(parent *types.Header, ordered uint64) uint64 {
	next := uint64(max(0, int64(ordered)+c.Offset))
	switch {
	case c.NextTime > 0:
		next = c.NextTime
	case c.Interval > 0:
		next = max(parent.Time, c.SetTo) + c.Interval
	}
	if c.Manner == cheat.Hardhat {
		return max(next, parent.Time+1)
	}
	return max(next, parent.Time)
}

// adjust returns the environment of the next block with the changes that commands have made.
func (c *cheats) adjust(env vm.Env, parent *types.Header, ordered uint64) vm.Env {
	env.Time = c.timeOf(parent, ordered)
	if c.PrevRandao != nil {
		env.PrevRandao = *c.PrevRandao
	}
	return env
}

// after returns the cheats after a new block, which has used up what was meant for it alone.
func (c *cheats) after(h *types.Header, p ledger.Parameters, ordered uint64) *cheats {
	next := *c
	if c.NextTime > 0 || c.Manner == cheat.Hardhat {
		next.Offset = int64(h.Time) - int64(ordered)
	}
	next.NextTime, next.SetTo, next.PrevRandao, next.Parameters = 0, 0, nil, p
	return &next
}

func (c *cheats) encode() []byte { return mustJSON(c) }

func mustJSON(v any) []byte {
	text, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("ledger: cheats: %v", err)) // no field can fail
	}
	return text
}

// A CheatResult is the outcome of a command for its proposer.
type CheatResult struct {
	Err      error         // why the command did nothing
	Snapshot uint64        // id of the new snapshot
	Found    bool          // there was such a snapshot; or an interval, before a change of settings
	Clock    int64         // seconds by which the chain's clock is ahead of the log's
	Header   *types.Header // of the block that was made
}

// Cheat orders a command and returns its outcome, which can then be read on this node.
func (d *Chain) Cheat(ctx context.Context, c *cheat.Command) (CheatResult, error) {
	select {
	case <-d.working: // a node may have caught up with the log a moment earlier
	case <-ctx.Done():
		return CheatResult{}, ctx.Err()
	}
	result, err := d.core.Propose(ctx, c.Encode())
	switch r := result.(type) {
	case *CheatResult:
		if err := d.Drain(ctx); err != nil { // the next block's parameters are published then
			return CheatResult{}, err
		}
		return *r, r.Err
	case *types.Header:
		return CheatResult{Header: r, Err: err}, err
	}
	return CheatResult{}, cmp.Or(err, errors.New("the record was not applied here"))
}

// Impersonated reports whether the node may send transactions of an account without its key.
func (d *Chain) Impersonated(account common.Address) bool {
	c := d.cheats.Load()
	return c.ImpersonateAll || slices.Contains(c.Impersonated, account)
}

// ImpersonatedAccounts returns the accounts for which clients have asked that. The caller must not
// change the list.
func (d *Chain) ImpersonatedAccounts() []common.Address { return d.cheats.Load().Impersonated }

// set changes the settings.
func (c *cheats) set(s *cheat.Settings, head *types.Header, now int64) error {
	if s.NextTime != nil && *s.NextTime < head.Time {
		return fmt.Errorf("timestamp %d is before the head's, %d", *s.NextTime, head.Time)
	}
	for _, seconds := range []*uint64{&s.Later, &s.NotBefore, s.Clock, s.NextTime, s.Interval} {
		if seconds != nil && *seconds > maxNumber {
			return fmt.Errorf("%d seconds exceed the latest time of a block, %d", *seconds, uint64(maxNumber))
		}
	}
	if s.ChainID != nil {
		c.ChainIDs = append(slices.Clip(c.ChainIDs), chainIDChange{head.Number.Uint64() + 1, *s.ChainID})
	}
	c.Offset = max(c.Offset+int64(s.Later), int64(s.NotBefore)-now)
	if s.Clock != nil {
		c.Offset, c.NextTime, c.SetTo = int64(*s.Clock)-now, 0, *s.Clock
	}
	assign(&c.NextTime, s.NextTime)
	assign(&c.Interval, s.Interval)
	assign(&c.Manner, s.Manner)
	assign(&c.ByArrival, s.ByArrival)
	assign(&c.MaxTransactions, s.MaxTransactions)
	assign(&c.ImpersonateAll, s.ImpersonateAll)
	if s.PrevRandao != nil {
		c.PrevRandao = s.PrevRandao
	}
	change := ledger.ParameterChange{GasLimit: s.GasLimit, Coinbase: s.Coinbase}
	if s.BaseFee != nil {
		change.BaseFee = uint256.MustFromBig(s.BaseFee.ToInt())
	}
	c.Parameters = c.Parameters.With(change)
	if s.Automine != nil {
		c.Manual = !*s.Automine
	}
	if s.MineEvery != nil {
		c.MineEvery, c.Jitter = *s.MineEvery, s.Jitter
	}
	if s.Impersonate != nil && !slices.Contains(c.Impersonated, *s.Impersonate) {
		c.Impersonated = append(slices.Clip(c.Impersonated), *s.Impersonate)
	}
	if s.StopImpersonating != nil {
		c.Impersonated = slices.DeleteFunc(slices.Clone(c.Impersonated), func(a common.Address) bool { return a == *s.StopImpersonating })
	}
	return nil
}

// assign sets a field, unless value is nil.
func assign[T any](field, value *T) {
	if value != nil {
		*field = *value
	}
}

// storeCheats stores the cheats after the command at lsn.
func (d *Chain) storeCheats(c *cheats, lsn consensus.LSN) error {
	batch := d.db.NewBatch()
	return errors.Join(batch.Put(keyCheats, c.encode()), d.core.Write(batch, lsn))
}

// useCheats applies stored cheats to the next blocks. The ledger must be drained.
func (d *Chain) useCheats(c *cheats) error {
	d.setCheats(c)
	d.Pool().Pause(c.paused(), d.Mining().Every)
	return d.core.SetParameters(c.Parameters)
}

// setAccounts changes the state after the head.
func (d *Chain) setAccounts(c *cheats, lsn consensus.LSN, accounts map[common.Address]cheat.Account) error {
	number, root := d.stateAfter(d.core.Newest())
	if err := d.amend(d.db.NewBatch(), c, lsn, chainSnapshot{Block: d.core.Newest().Number.Uint64(), State: number, Root: root}, accounts); err != nil {
		return err
	}
	d.setCheats(c)
	return d.Pool().Changed(slices.Collect(maps.Keys(accounts))...)
}

// amend sets accounts in the newest state, which is on. It adds the new state to c, and writes both
// with the batch as the outcome of the command at lsn.
func (d *Chain) amend(batch ethdb.Batch, c *cheats, lsn consensus.LSN, on chainSnapshot, accounts map[common.Address]cheat.Account) error {
	st, err := state.New(on.Root, d.core.State)
	if err != nil {
		return err
	}
	for address, a := range accounts {
		setAccount(st, address, a)
	}
	if err := st.Error(); err != nil {
		return err
	}
	number := on.State + 1
	root, err := st.Commit(params.Rules{}, number)
	if err != nil {
		return err
	}
	run, _ := c.idleRunOf(on.Block)
	made := c.amend(on.Block, number, root, run)
	err = errors.Join(d.core.State.Write(batch, number), batch.Put(made.pair()), putNames(batch, accounts), batch.Put(keyCheats, c.encode()), d.core.Write(batch, lsn))
	if err == nil {
		d.core.State.Written(number)
	}
	return err
}

func setAccount(st *state.StateDB, address common.Address, a cheat.Account) {
	if a.Balance != nil {
		st.SetBalance(address, uint256.MustFromBig(a.Balance.ToInt()), tracing.BalanceChangeUnspecified)
	}
	if a.Nonce != nil {
		st.SetNonce(address, *a.Nonce, tracing.NonceChangeUnspecified)
	}
	if a.Code != nil {
		st.SetCode(address, *a.Code, tracing.CodeChangeUnspecified)
	}
	for key, value := range a.Storage {
		st.SetState(address, key, value)
	}
}

// pair returns the stored form of an amendment.
func (a amendment) pair() (key, value []byte) { return amendmentKey(a.Block), mustJSON(a) }
