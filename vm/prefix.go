package vm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/params"
	"github.com/holiman/uint256"

	"ledgerd/vm/foreign"
)

// A Prefix describes the first blocks of a chain, which another client has made.
type Prefix struct {
	Last   uint64 // the number of its last block
	Engine foreign.Engine
	// Install has the contracts of a ledger. The block after Last begins by creating them, except
	// where the chain has code already.
	Install types.GenesisAlloc
}

// Continue makes the executor's chain begin with a prefix; nil: with none. The executor's config
// must be from [ConfigAfter]. Continue must be called before the executor is used.
func (x *Executor) Continue(p *Prefix) { x.prefix = p }

// Prefix returns the argument of Continue.
func (x *Executor) Prefix() *Prefix { return x.prefix }

// ConfigAfter returns the rules of a whole chain: old up to the block with the number last and the
// time seconds, and Osaka from the next block on, which must be at least a second later.
func ConfigAfter(old *params.ChainConfig, last, seconds uint64) *params.ChainConfig {
	c := *old
	passed := func(block *big.Int) bool { return block != nil && block.IsUint64() && block.Uint64() <= last }
	c.PetersburgBlock = cmp.Or(c.PetersburgBlock, c.ConstantinopleBlock)
	for _, block := range []**big.Int{
		&c.HomesteadBlock, &c.EIP150Block, &c.EIP155Block, &c.EIP158Block, &c.ByzantiumBlock, &c.ConstantinopleBlock, &c.PetersburgBlock,
		&c.IstanbulBlock, &c.BerlinBlock, &c.LondonBlock,
	} {
		if !passed(*block) {
			*block = new(big.Int).SetUint64(last + 1)
		}
	}
	for _, block := range []**big.Int{&c.DAOForkBlock, &c.MuirGlacierBlock, &c.ArrowGlacierBlock, &c.GrayGlacierBlock, &c.MergeNetsplitBlock} {
		if !passed(*block) {
			*block = nil
		}
	}
	for _, time := range []**uint64{&c.ShanghaiTime, &c.CancunTime, &c.PragueTime, &c.OsakaTime} {
		if *time == nil || **time > seconds {
			*time = new(seconds + 1)
		}
	}
	for _, time := range []**uint64{&c.BPO1Time, &c.BPO2Time, &c.BPO3Time, &c.BPO4Time, &c.BPO5Time} {
		if *time != nil && **time > seconds {
			*time = nil
		}
	}
	c.BlobScheduleConfig = BlobSchedule(old)
	return &c
}

// BlobSchedule returns the schedule of config, with Ethereum's values for Cancun and Prague if it
// lacks them.
func BlobSchedule(config *params.ChainConfig) *params.BlobScheduleConfig {
	s := *cmp.Or(config.BlobScheduleConfig, new(params.BlobScheduleConfig))
	s.Cancun, s.Prague = cmp.Or(s.Cancun, params.DefaultCancunBlobConfig), cmp.Or(s.Prague, params.DefaultPragueBlobConfig)
	return &s
}

// inPrefix reports whether h's block is another client's.
func (x *Executor) inPrefix(h *types.Header) bool {
	return x.prefix != nil && h.Number.Uint64() <= x.prefix.Last
}

// signed reports whether h's block is from a private chain. These have no system calls.
func (x *Executor) signed(h *types.Header) bool { return x.inPrefix(h) && x.prefix.Engine.Signs(h) }

// enter prepares st for an execution in h's block, and returns the header that the EVM must see.
// Every execution begins with it. st is the state before that block or after it.
func (x *Executor) enter(st *state.StateDB, h *types.Header) *types.Header {
	if x.inPrefix(h) {
		return x.prefix.Engine.Executed(x.config, h)
	}
	x.Install(st, h.Number.Uint64()-1)
	return h
}

// paying returns st as the EVM of h's block must see it: the fees and the reward go to the block's
// beneficiary, which may differ from the coinbase.
func (x *Executor) paying(st gethvm.StateDB, h *types.Header) gethvm.StateDB {
	if x.signed(h) {
		if to := x.prefix.Engine.Beneficiary(h); to != nil {
			return redirected{st, *to}
		}
	}
	return st
}

type redirected struct {
	gethvm.StateDB
	beneficiary common.Address
}

// AddBalance implements gethvm.StateDB.
func (r redirected) AddBalance(to common.Address, amount *uint256.Int, reason tracing.BalanceChangeReason) uint256.Int {
	if reason == tracing.BalanceIncreaseRewardTransactionFee || reason == tracing.BalanceIncreaseRewardMineBlock {
		to = r.beneficiary
	}
	return r.StateDB.AddBalance(to, amount, reason)
}

// Install creates the contracts of a ledger in st if it is the state after the last block of the
// prefix. Otherwise it does nothing. A second call changes nothing.
func (x *Executor) Install(st *state.StateDB, after uint64) {
	if x.prefix == nil || after != x.prefix.Last {
		return
	}
	for address, account := range x.prefix.Install { // in any order, since the accounts are distinct
		if st.GetCodeSize(address) > 0 {
			continue
		}
		st.SetCode(address, account.Code, tracing.CodeChangeGenesis)
		st.SetNonce(address, max(account.Nonce, st.GetNonce(address)), tracing.NonceChangeGenesis)
		for key, value := range account.Storage {
			st.SetState(address, key, value)
		}
	}
	st.AddBalance(ripemd, new(uint256.Int), tracing.BalanceChangeTouchAccount) // deletes it if empty; see ValidateAlloc
	st.Finalise(params.Rules{IsEIP158: true})
}

// Oversized executes a block on st, the state after its parent. It returns an error that names the
// first transaction whose contract exceeds the block's limit, or nil. The old chain may have had a
// higher limit than its genesis file says.
func (x *Executor) Oversized(ctx context.Context, st *state.StateDB, block *types.Block) (found error) {
	run, err := x.Rerun(ctx, st, block)
	hooks := &tracing.Hooks{OnExit: func(_ int, _ []byte, _ uint64, err error, _ bool) {
		if errors.Is(err, gethvm.ErrMaxCodeSizeExceeded) {
			found = fmt.Errorf("transaction %v deploys a contract of more than %d bytes, the limit that the genesis file gives this block",
				block.Transactions()[run.Index()].Hash(), x.codeLimitsAt(st, block.NumberU64()).code)
		}
	}}
	for err == nil && found == nil && run.Index() < len(block.Transactions()) {
		_, err = run.Next(ctx, hooks)
	}
	return found
}
