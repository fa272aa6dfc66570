package dev

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	gethmath "github.com/ethereum/go-ethereum/common/math"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/ledger/dev/cheat"
	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
)

// This file has the manner of Hardhat Network. Its suites match the texts of errors, so they are
// Hardhat's, capitals and full stops included.

// acceptForHardhat sends a transaction. With automine, the transaction must be the sender's next one,
// and the answer comes after its block. If the transaction has failed, the answer is an error.
func (d *development) acceptForHardhat(ctx context.Context, tx *types.Transaction) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	from, err := types.Sender(d.chain.Signer, tx)
	if err != nil {
		return err
	}
	automatic := d.cheats.Mining().Automatic
	if next := d.pool.Nonce(from); automatic && tx.Nonce() != next {
		which := "high"
		if tx.Nonce() < next {
			which = "low"
		}
		return refusal("Nonce too %s. Expected nonce to be %d but got %d. Note that transactions can't be queued when automining.", which, next, tx.Nonce())
	}
	if err := d.steps.Add(ctx, tx); err != nil {
		return d.hardhatRefusal(ctx, from, tx, err)
	}
	if !automatic {
		return nil
	}
	if err := d.cheats.MineWaiting(ctx); err != nil {
		return err
	}
	r, err := d.chain.ReceiptOf(ctx, tx.Hash())
	if r != nil && *r.Status == hexutil.Uint64(types.ReceiptStatusFailed) {
		return d.failureOf(ctx, r)
	}
	return err
}

// failureOf executes a failed transaction again, and returns Hardhat's error for it.
func (d *development) failureOf(ctx context.Context, r *ethjson.Receipt) error {
	block, err := d.backend.BlockByHash(ctx, r.BlockHash)
	if block == nil {
		return cmp.Or(err, ethjson.ErrUnknownBlock)
	}
	var why halt
	err = d.backend.WithState(ctx, d.backend.HeaderByNumber(block.NumberU64()-1), func(st *state.StateDB) error {
		run, err := d.backend.Executor().Rerun(ctx, st, block)
		for err == nil && run.Index() <= int(r.TransactionIndex) {
			_, err = run.Next(ctx, &tracing.Hooks{OnExit: func(depth int, output []byte, _ uint64, err error, _ bool) {
				if depth == 0 {
					why = halt{err, slices.Clone(output)}
				}
			}})
		}
		return err
	})
	if err != nil {
		return err
	}
	return why.forHardhat(ctx, d.opts.Contracts, &r.TransactionHash)
}

// hardhatAPI is the hardhat_ namespace of Hardhat Network.
type hardhatAPI struct{ *development }

func (d *development) anvil() *anvilAPI { return &anvilAPI{d} }

// Metadata describes this run of the node.
func (api *hardhatAPI) Metadata() devMetadata { return api.metadata(cheat.Hardhat) }

// Mine makes a number of blocks, by default one, in constant time. Each block after the first is an
// interval of seconds later than its parent, by default one second.
func (api *hardhatAPI) Mine(ctx context.Context, blocks, interval *number) (bool, error) {
	_, err := api.cheats.Mine(ctx, cheat.Mine{Blocks: or(blocks, 1), Step: max(or(interval, 1), 1)})
	return true, err
}

// GetAutomine returns whether each transaction gets a block at once.
func (api *hardhatAPI) GetAutomine() bool { return api.cheats.Mining().Automatic }

// Reset returns the chain to its first block and to the mining of its start. It forgets snapshots,
// waiting transactions and impersonated accounts. With a URL, the chain continues another one.
func (api *hardhatAPI) Reset(ctx context.Context, options *forking) (bool, error) {
	api.mu.Lock()
	defer api.mu.Unlock()
	if err := api.reset(ctx, options); err != nil {
		return false, err
	}
	clear(api.mu.pools)
	initial := api.opts.Initial
	return true, api.change(ctx, cheat.Settings{Automine: cmp.Or(initial.Automine, new(true)), MineEvery: cmp.Or(initial.MineEvery, new(uint64))})
}

// DropTransaction removes a transaction from the pool, and returns whether it was there.
func (api *hardhatAPI) DropTransaction(hash common.Hash) (bool, error) {
	if api.chain.IncludedIn(hash) != nil {
		return false, ethjson.InvalidParams("Transaction %v cannot be dropped because it's already mined", hash)
	}
	return api.pool.Drop(hash), nil
}

// ImpersonateAccount lets the node send transactions of an account without its key.
func (api *hardhatAPI) ImpersonateAccount(ctx context.Context, account common.Address) (bool, error) {
	return true, api.anvil().ImpersonateAccount(ctx, account)
}

// StopImpersonatingAccount ends ImpersonateAccount, and returns whether the account was impersonated.
func (api *hardhatAPI) StopImpersonatingAccount(ctx context.Context, account common.Address) (bool, error) {
	was := slices.Contains(api.cheats.ImpersonatedAccounts(), account)
	return was, api.anvil().StopImpersonatingAccount(ctx, account)
}

// SetBalance sets an account's balance in wei.
func (api *hardhatAPI) SetBalance(ctx context.Context, account common.Address, wei gethmath.HexOrDecimal256) (bool, error) {
	return true, api.anvil().SetBalance(ctx, account, wei)
}

// SetCode sets the code of an account.
func (api *hardhatAPI) SetCode(ctx context.Context, account common.Address, code hexutil.Bytes) (bool, error) {
	return true, api.anvil().SetCode(ctx, account, code)
}

// SetNonce raises the nonce of an account. The pool must be empty.
func (api *hardhatAPI) SetNonce(ctx context.Context, account common.Address, nonce number) (bool, error) {
	if pending, queued := api.pool.Stats(); pending+queued > 0 {
		return false, jsonrpc.Errorf(jsonrpc.CodeInternal, "Cannot set account nonce when the transaction pool is not empty")
	}
	if old := api.pool.Nonce(account); uint64(nonce) < old {
		return false, refusal("New nonce (%d) must not be smaller than the existing nonce (%d)", nonce, old)
	}
	return true, api.anvil().SetNonce(ctx, account, nonce)
}

// SetStorageAt sets a storage slot of an account.
func (api *hardhatAPI) SetStorageAt(ctx context.Context, account common.Address, slot gethmath.HexOrDecimal256, value common.Hash) (bool, error) {
	return api.anvil().SetStorageAt(ctx, account, slot, value)
}

// SetCoinbase sets the account that receives the tips of the next blocks.
func (api *hardhatAPI) SetCoinbase(ctx context.Context, account common.Address) (bool, error) {
	return true, api.anvil().SetCoinbase(ctx, account)
}

// SetPrevRandao sets what contracts read as PREVRANDAO in the next block.
func (api *hardhatAPI) SetPrevRandao(ctx context.Context, value common.Hash) (bool, error) {
	return true, api.anvil().SetPrevRandao(ctx, value)
}

// SetNextBlockBaseFeePerGas sets the base fee of the next block. Later blocks follow EIP-1559.
func (api *hardhatAPI) SetNextBlockBaseFeePerGas(ctx context.Context, wei gethmath.HexOrDecimal256) (bool, error) {
	return true, api.anvil().SetNextBlockBaseFeePerGas(ctx, wei)
}

// SetMinGasPrice is always refused, as in Hardhat Network under EIP-1559.
func (api *hardhatAPI) SetMinGasPrice(wei gethmath.HexOrDecimal256) error {
	return errors.New("hardhat_setMinGasPrice is not supported when EIP-1559 is active")
}

// SetLoggingEnabled does nothing: --silent decides what the node prints.
func (api *hardhatAPI) SetLoggingEnabled(on bool) bool { return true }

// AddCompilationResult returns false, because the node makes no stack traces of Solidity. --artifacts
// gives it the names of contracts.
func (api *hardhatAPI) AddCompilationResult(version string, input, output any) bool { return false }

// GetStackTraceFailuresCount returns 0, because the node makes no stack traces of Solidity.
func (api *hardhatAPI) GetStackTraceFailuresCount() int { return 0 }

// evmAPI is the evm_ namespace of Hardhat Network.
type evmAPI struct{ *development }

// Snapshot returns the id of a new snapshot of the chain, the clock and the pool.
func (api *evmAPI) Snapshot(ctx context.Context) (hexutil.Uint64, error) {
	api.mu.Lock()
	defer api.mu.Unlock()
	id, err := api.anvil().Snapshot(ctx)
	if waiting := api.pooledAll(); err == nil && waiting != nil {
		api.mu.pools[uint64(id)] = waiting
	}
	return id + 1, err // Hardhat counts from 1
}

// Revert returns to a snapshot, and removes this snapshot and the later ones. It returns false if there
// is no such snapshot.
func (api *evmAPI) Revert(ctx context.Context, id number) (bool, error) {
	api.mu.Lock()
	defer api.mu.Unlock()
	found, err := api.anvil().Revert(ctx, id-1)
	if !found || err != nil {
		return false, err
	}
	api.dropAll(nil)
	for _, tx := range api.mu.pools[uint64(id-1)] {
		if err := api.steps.Add(ctx, tx); err != nil {
			api.chain.Logger.Warn("transaction of a snapshot was not restored", "tx", tx.Hash(), "err", err)
		}
	}
	maps.DeleteFunc(api.mu.pools, func(other uint64, _ []*types.Transaction) bool { return other >= uint64(id-1) })
	return true, nil
}

// Mine makes a block, at a time if one is given. The answer is always "0".
func (api *evmAPI) Mine(ctx context.Context, timestamp *number) (string, error) {
	if last := api.backend.CurrentHeader().Time; timestamp != nil && uint64(*timestamp) < last {
		return "", refusal("Timestamp %d is lower than the previous block's timestamp %d", *timestamp, last)
	}
	_, err := api.cheats.Mine(ctx, cheat.Mine{Blocks: 1, Time: or(timestamp, 0)})
	return "0", err
}

// IncreaseTime advances the clock of the chain. It returns how many seconds the chain is ahead of real
// time, in decimal.
func (api *evmAPI) IncreaseTime(ctx context.Context, seconds number) (string, error) {
	ahead, err := api.anvil().IncreaseTime(ctx, seconds)
	return strconv.FormatInt(ahead, 10), err
}

// SetNextBlockTimestamp sets the time of the next block, and returns it in decimal. The clock then goes
// on from there.
func (api *evmAPI) SetNextBlockTimestamp(ctx context.Context, seconds number) (string, error) {
	switch last := api.backend.CurrentHeader().Time; {
	case uint64(seconds) < last:
		return "", refusal("Timestamp %d is lower than the previous block's timestamp %d", seconds, last)
	case uint64(seconds) == last:
		return "", refusal("Timestamp %d is equal to the previous block's timestamp. Enable the 'allowBlocksWithSameTimestamp' option to allow this", seconds)
	}
	return fmt.Sprint(uint64(seconds)), api.anvil().SetNextBlockTimestamp(ctx, seconds)
}

// SetAutomine sets whether each transaction gets a block at once. Transactions that wait already get
// theirs with the next transaction.
func (api *evmAPI) SetAutomine(ctx context.Context, on bool) (bool, error) {
	return true, api.change(ctx, cheat.Settings{Automine: &on})
}

// A miningInterval is a number of milliseconds, or a pair with the least and the greatest number.
type miningInterval struct{ least, greatest number }

func (m *miningInterval) UnmarshalJSON(b []byte) error {
	if json.Unmarshal(b, &m.least) == nil {
		m.greatest = m.least
		return nil
	}
	return json.Unmarshal(b, &[]any{&m.least, &m.greatest})
}

// SetIntervalMining makes blocks at an interval of milliseconds, whether automine is on or not. With a
// pair of numbers, each interval is a random one between them. 0 turns it off.
func (api *evmAPI) SetIntervalMining(ctx context.Context, interval miningInterval) (bool, error) {
	least, greatest := uint64(interval.least), uint64(interval.greatest)
	if least > greatest || greatest > maxInterval {
		return false, ethjson.InvalidParams("Invalid mining block time range")
	}
	least = max(least, min(greatest, 1))
	return true, api.change(ctx, cheat.Settings{MineEvery: &least, Jitter: greatest - least})
}

// SetBlockGasLimit sets the gas limit of the next blocks, and drops the waiting transactions that
// exceed it.
func (api *evmAPI) SetBlockGasLimit(ctx context.Context, gas number) (bool, error) {
	if gas == 0 {
		return false, refusal("Block gas limit must be greater than 0")
	}
	for _, tx := range api.pooledAll() {
		if tx.Gas() > uint64(gas) {
			api.pool.Drop(tx.Hash())
		}
	}
	return api.anvil().SetBlockGasLimit(ctx, gas)
}
