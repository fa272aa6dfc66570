package ledger

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/params"
	"github.com/holiman/uint256"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/ledger/chaindb"
	"ledgerd/ledger/cheat"
	"ledgerd/vm"
)

// This file has the commands of a development chain (package cheat). Other chains have no cheats,
// and ignore such records.
//
// A command that sets accounts makes no block. It changes the state after the head, as in Anvil and
// Hardhat. Package statestore numbers states without gaps, so the state after a block has the
// block's number, and one more for each such command before the next block:
//
//	block          0    1    2              3
//	command                     set   set
//	state          0    1    2    3     4   5
//
// The amendments say which blocks have such states. Their roots are not in the headers. Idle blocks
// (dev_idle.go) have no states of their own, so they take an amendment too.

// cheats is what a development chain has besides blocks and accounts. Its values never change: each
// command makes another one. It is stored in the batch of the command or block that has made it.
type cheats struct {
	Parameters Parameters      `json:"parameters"` // of the next block
	Manner     cheat.Manner    `json:"manner,omitempty"`
	ChainIDs   []chainIDChange `json:"chainIds,omitempty"` // by block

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

	// Fork is the last block of another chain that this one continues; nil: there is none.
	Fork *forkPoint `json:"fork,omitempty"`

	// Loaded is the newest block from a state file, and Origin is the hash of that file's block 0.
	Loaded uint64       `json:"loaded,omitempty"`
	Origin *common.Hash `json:"origin,omitempty"`

	amended []amendment // by block; stored under keys of their own
}

// A chainIDChange gives the chain another id from a block on.
type chainIDChange struct {
	From uint64 `json:"from"`
	ID   uint64 `json:"id"`
}

// A chainReturn is the stored order to return to a state (rollback.go).
type chainReturn struct {
	Cheats *cheats     `json:"cheats"`
	Head   common.Hash `json:"head"`
	Top    amendment   `json:"top"` // of the head
}

// A chainSnapshot is a state of the chain to which a command can return.
type chainSnapshot struct {
	ID         uint64      `json:"id"`
	Block      uint64      `json:"block"`
	State      uint64      `json:"state"` // the number of the state
	Root       common.Hash `json:"root"`
	Offset     int64       `json:"offset"`
	Parameters Parameters  `json:"parameters"`

	// Only Hardhat Network returns to these.
	Taken      int64        `json:"taken,omitempty"` // the log's time, in seconds
	NextTime   uint64       `json:"nextTime,omitempty"`
	PrevRandao *common.Hash `json:"prevRandao,omitempty"`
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
	made := amendment{block, state - (block - c.Fork.number()), root, run}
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
func (d *devChain) openCheats() error {
	first, _ := d.parametersOf(d.first)
	c := &cheats{Parameters: first}
	db := d.store.db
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
	d.cheats.Store(c)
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

// adjust changes the environment of the next block.
func (c *cheats) adjust(env *vm.Env, parent *types.Header, ordered uint64) {
	env.Time = c.timeOf(parent, ordered)
	if c.PrevRandao != nil {
		env.PrevRandao = *c.PrevRandao
	}
}

// after returns the cheats after a new block, which has used up what was meant for it alone.
func (c *cheats) after(h *types.Header, p Parameters, ordered uint64) *cheats {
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

// Cheat orders a command and returns its outcome, which can then be read on this node. Only a
// development chain has this method; see HasCheats.
func (l *Ledger) Cheat(ctx context.Context, c *cheat.Command) (CheatResult, error) {
	select {
	case <-l.dev.working: // a node may have caught up with the log a moment earlier
	case <-ctx.Done():
		return CheatResult{}, ctx.Err()
	}
	applier := l.player.Load()
	if applier == nil {
		return CheatResult{}, apps.ErrStopped
	}
	out, err := applier.Propose(ctx, c.Encode())
	if err != nil {
		return CheatResult{}, err
	}
	switch r := out.Result.(type) {
	case *CheatResult:
		if err := l.Drain(ctx); err != nil { // the next block's parameters are published then
			return CheatResult{}, err
		}
		return *r, r.Err
	case *batchResult:
		select {
		case <-r.Published:
			return CheatResult{Header: r.Header, Err: r.Err}, r.Err
		case <-l.writer.failed:
			return CheatResult{}, l.writer.err
		}
	}
	return CheatResult{}, errors.New("the record was not applied here")
}

// Impersonated reports whether the node may send transactions of an account without its key.
func (l *Ledger) Impersonated(account common.Address) bool {
	c := l.dev.cheats.Load()
	return c.ImpersonateAll || slices.Contains(c.Impersonated, account)
}

// ImpersonatedAccounts returns the accounts for which clients have asked that. The caller must not
// change the list.
func (l *Ledger) ImpersonatedAccounts() []common.Address { return l.dev.cheats.Load().Impersonated }

// applyCheat carries out a command. The caller holds exec.
func (d *devChain) applyCheat(ctx context.Context, e consensus.Entry, p *preparation) (any, error) {
	if p.command.Mine != nil {
		results, err := d.apply(ctx, []consensus.Entry{e}, []*preparation{p})
		if err != nil {
			return nil, err
		}
		return results[0], nil
	}
	c := *d.cheats.Load()
	// The other commands change what the writer uses.
	if err := d.writer.drain(context.WithoutCancel(ctx)); err != nil {
		return nil, err
	}
	result, err := d.change(ctx, &c, e, p.command)
	if err != nil {
		return nil, fmt.Errorf("ledger: %v: %w", p.command, err)
	}
	result.Clock = c.Offset
	d.applied.Store(uint64(e.LSN))
	return result, nil
}

// change carries out a command that makes no block. It returns the store's error.
func (d *devChain) change(ctx context.Context, c *cheats, e consensus.Entry, command *cheat.Command) (*CheatResult, error) {
	switch {
	case command.Change != nil:
		interval := c.Interval > 0
		if err := c.set(command.Change, d.exec.head, int64(e.UnixMilli/1000)); err != nil {
			return &CheatResult{Err: err}, nil
		}
		return &CheatResult{Found: interval}, errors.Join(d.storeCheats(c, e.LSN), d.useCheats(c))
	case command.Set != nil:
		return new(CheatResult), d.retryUpstream(ctx, func() error { return d.setAccounts(c, e.LSN, command.Set) })
	case command.Snapshot:
		state, root := d.stateAfter(d.exec.head)
		made := chainSnapshot{c.NextID, d.exec.head.Number.Uint64(), state, root, c.Offset, d.exec.parameters, int64(e.UnixMilli / 1000), c.NextTime, c.PrevRandao}
		c.Snapshots, c.NextID = append(slices.Clip(c.Snapshots), made), c.NextID+1
		return &CheatResult{Snapshot: made.ID}, errors.Join(d.storeCheats(c, e.LSN), d.useCheats(c))
	case command.Revert != nil:
		i := slices.IndexFunc(c.Snapshots, func(s chainSnapshot) bool { return s.ID == *command.Revert })
		if i < 0 {
			return new(CheatResult), nil
		}
		if c.Snapshots[i].State < d.store.state.Oldest() {
			return &CheatResult{Err: fmt.Errorf("%w: the snapshot's", ErrStateUnavailable)}, nil
		}
		return &CheatResult{Found: true}, d.returnTo(ctx, c, e, c.Snapshots[i])
	case command.RollBack != nil:
		h := d.HeaderByNumber(*command.RollBack)
		if h == nil {
			return &CheatResult{Err: fmt.Errorf("block %d does not exist", *command.RollBack)}, nil
		}
		state, root := d.stateAfter(h)
		if state < d.store.state.Oldest() || *command.RollBack < c.Loaded {
			return &CheatResult{Err: fmt.Errorf("%w: that of block %d", ErrStateUnavailable, h.Number)}, nil
		}
		return new(CheatResult), d.returnTo(ctx, c, e, chainSnapshot{ID: c.NextID, Block: *command.RollBack, State: state, Root: root, Offset: c.Offset, Parameters: d.exec.parameters})
	case len(command.Load) > 0:
		return d.load(ctx, c, e, command.Load)
	}
	if d.store.state.Oldest() > 0 {
		return &CheatResult{Err: fmt.Errorf("%w: that of the genesis", ErrStateUnavailable)}, nil
	}
	if command.Fork != nil {
		return new(CheatResult), d.fork(ctx, c, e, command.Fork)
	}
	return new(CheatResult), d.returnToGenesis(ctx, c, e)
}

func (d *devChain) returnToGenesis(ctx context.Context, c *cheats, e consensus.Entry) error {
	c.Fork = nil
	if c.Manner == cheat.Hardhat {
		c.NextID, c.Impersonated = 0, nil
	}
	p, _ := d.parametersOf(d.first)
	return d.returnTo(ctx, c, e, chainSnapshot{Root: d.first.Root, Parameters: p})
}

// set changes the settings.
func (c *cheats) set(s *cheat.Settings, head *types.Header, now int64) error {
	if s.NextTime != nil && *s.NextTime < head.Time {
		return fmt.Errorf("timestamp %d is before that of the head, %d", *s.NextTime, head.Time)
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
	change := ParameterChange{GasLimit: s.GasLimit, Coinbase: s.Coinbase}
	if s.BaseFee != nil {
		change.BaseFee = uint256.MustFromBig(s.BaseFee.ToInt())
	}
	c.Parameters = c.Parameters.with(change)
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
func (d *devChain) storeCheats(c *cheats, lsn consensus.LSN) error {
	batch := d.store.db.NewBatch()
	return errors.Join(batch.Put(keyCheats, c.encode()), putApplied(batch, lsn), batch.Write())
}

// useCheats applies stored cheats to the next blocks. The writer must be idle.
func (d *devChain) useCheats(c *cheats) error {
	d.cheats.Store(c)
	d.exec.parameters = c.Parameters
	d.pool.Pause(c.paused())
	return d.announceParameters()
}

// setAccounts changes the state after the head.
func (d *devChain) setAccounts(c *cheats, lsn consensus.LSN, accounts map[common.Address]cheat.Account) error {
	number, root := d.stateAfter(d.exec.head)
	if err := d.amend(d.store.db.NewBatch(), c, lsn, chainSnapshot{Block: d.exec.head.Number.Uint64(), State: number, Root: root}, accounts); err != nil {
		return err
	}
	d.cheats.Store(c)
	return d.pool.Changed(slices.Collect(maps.Keys(accounts))...)
}

// amend sets accounts in the newest state, which is on. It adds the new state to c, and writes both
// with the batch as the outcome of the command at lsn.
func (d *devChain) amend(batch ethdb.Batch, c *cheats, lsn consensus.LSN, on chainSnapshot, accounts map[common.Address]cheat.Account) error {
	st, err := state.New(on.Root, d.store.state)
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
	err = errors.Join(d.store.state.Write(batch, number), putAmendment(batch, made), putNames(batch, accounts), batch.Put(keyCheats, c.encode()), putApplied(batch, lsn), batch.Write())
	if err == nil {
		d.store.state.Written(number)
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

func putAmendment(w ethdb.KeyValueWriter, a amendment) error {
	return w.Put(amendmentKey(a.Block), mustJSON(a))
}

// rollBackCheats stores the cheats after a command that returns to a state of a block. text is the JSON
// of a chainReturn.
func (s *store) rollBackCheats(batch ethdb.Batch, block uint64, text []byte) (head common.Hash, err error) {
	var r chainReturn
	if err := json.Unmarshal(text, &r); err != nil {
		return head, fmt.Errorf("%w: cheats: %w", consensus.ErrCorrupt, err)
	}
	later := batch.DeleteRange(amendmentKey(block), append(slices.Clone(keyAmendment), bytes.Repeat([]byte{0xff}, 9)...))
	return r.Head, errors.Join(later, batch.Put(keyCheats, r.Cheats.encode()), putAmendment(batch, r.Top))
}

// Rewound returns how often a development chain has returned to an earlier block since Open. If
// that is more than since, lowest is the lowest of these blocks after the first since ones.
func (l *Ledger) Rewound(since int) (times int, lowest uint64) {
	rewinds := *l.dev.rewinds.Load()
	if len(rewinds) <= since {
		return since, 0
	}
	return len(rewinds), slices.Min(rewinds[since:])
}

// returnTo makes c what it is after the command at e has returned to a snapshot, whose block is h. It
// returns the order for the store.
func (c *cheats) returnTo(s chainSnapshot, h *types.Header, e consensus.Entry) rollbackTarget {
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
	return rollbackTarget{Block: s.Block, LSN: e.LSN, state: s.State, dev: &chainReturn{c, h.Hash(), top}}
}

// returnTo removes the blocks and states after a snapshot, with all later snapshots. The command at
// e stays the last one that was applied, so the log is not played again from there.
func (d *devChain) returnTo(ctx context.Context, c *cheats, e consensus.Entry, s chainSnapshot) error {
	target := d.HeaderByNumber(s.Block)
	if c.Fork == nil && s.Block == 0 {
		target, c.Origin = d.first, nil // block 0 may be that of a fork or of a state file, which ends here
	}
	if target == nil {
		return fmt.Errorf("%w: block %d is missing", consensus.ErrCorrupt, s.Block)
	}
	back := c.returnTo(s, target, e)
	if err := d.store.db.Put(keyRollBack, back.encode()); err != nil { // from here on, Open does the rest after a crash
		return err
	}
	d.rewinds.Store(new(append(slices.Clip(*d.rewinds.Load()), s.Block)))
	// From here on, readers see neither blocks nor states that are going to be removed.
	d.cheats.Store(c)
	d.head.Store(target)
	if err := d.rollBack(); err != nil {
		return err
	}
	if c.Fork == nil {
		d.store.state.SetBase(nil)
		d.forked.Store(nil)
	}
	d.setNewest(target)
	if err := d.indexes.Resume(s.Block); err != nil {
		return err
	}
	if err := errors.Join(d.retryUpstream(ctx, func() error { return d.pool.Changed() }), d.useCheats(c)); err != nil {
		return err
	}
	block := d.BlockByNumber(s.Block)
	position, _ := d.positionOf(target)
	d.heads.Send(HeadEvent{Block: block, Position: position, Rewound: true})
	return nil
}

// dropBlocks is removeBlocks for a development chain, which returns often and over many blocks. It keeps
// the lookup entries, which lead nowhere then or to a block without the transaction.
func (d *devChain) dropBlocks(to uint64, head common.Hash) error {
	batch := d.store.db.NewBatch()
	rawdb.WriteHeadBlockHash(batch, head)
	for _, table := range []byte{chaindb.Headers, chaindb.Bodies, chaindb.Receipts, sendersPrefix} {
		if err := batch.DeleteRange(append([]byte{table}, chaindb.Number(to+1)...), []byte{table, 0xff}); err != nil {
			return err
		}
	}
	d.recent.purge()
	return batch.Write()
}

// Snapshots returns the newest block of each snapshot of a development chain, by the snapshot's id.
func (l *Ledger) Snapshots() map[uint64]uint64 {
	blocks := make(map[uint64]uint64)
	for _, s := range l.dev.cheats.Load().Snapshots {
		blocks[s.ID] = s.Block
	}
	return blocks
}
