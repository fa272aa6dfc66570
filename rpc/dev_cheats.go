package rpc

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"math/big"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	gethmath "github.com/ethereum/go-ethereum/common/math"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/ledger"
	"ledgerd/ledger/cheat"
	"ledgerd/ledger/fork"
)

// Cheats is a development chain, whose clock, accounts and head obey the clients; *ledger.Ledger
// implements it. Its methods may be called concurrently.
type Cheats interface {
	// Cheat orders a command and returns its outcome, which can then be queried.
	Cheat(ctx context.Context, c *cheat.Command) (ledger.CheatResult, error)
	// Mine makes blocks and returns the first one.
	Mine(ctx context.Context, blocks, later, at uint64) (*types.Header, error)
	// Mining returns whether each transaction gets a block at once, and otherwise the interval at
	// which the node makes blocks; 0: only when a client asks.
	Mining() (automatic bool, every time.Duration)
	// Impersonated reports whether the node may send transactions of an account without its key,
	// and lists the accounts for which clients have asked that.
	Impersonated(account common.Address) bool
	ImpersonatedAccounts() []common.Address
	// Accounts returns all accounts after the head, with all their values that are not zero.
	Accounts(ctx context.Context) (map[common.Address]cheat.Account, error)
	// Rewound returns how often the chain has returned to an earlier block, and the lowest of these
	// blocks after the first since ones.
	Rewound(since int) (times int, lowest uint64)
	// StartFork continues the chain behind a URL after a block; nil: after its newest one. Fork
	// returns the chain that is continued, nil if there is none.
	StartFork(ctx context.Context, url string, block *uint64) error
	Fork() *fork.Chain
}

// cheatAPI has the methods of Anvil and Hardhat Network that change a development chain. They have
// the names of both, and answer as Anvil.
type cheatAPI struct {
	*node
	cheats   Cheats
	instance common.Hash
}

func newCheatAPI(n *node) *cheatAPI {
	api := &cheatAPI{node: n, cheats: n.opts.Cheats}
	_, _ = rand.Read(api.instance[:]) // never fails
	return api
}

func (api *cheatAPI) do(ctx context.Context, c cheat.Command) error {
	_, err := api.cheats.Cheat(ctx, &c)
	return err
}

func (api *cheatAPI) change(ctx context.Context, s cheat.Settings) error {
	return api.do(ctx, cheat.Command{Change: &s})
}

// number is a number as tools write it: hexadecimal, decimal in a string, or a JSON number.
type number = gethmath.HexOrDecimal64

func or(n *number, def uint64) uint64 {
	if n == nil {
		return def
	}
	return uint64(*n)
}

// Snapshot returns the id of a new snapshot of the chain.
func (api *cheatAPI) Snapshot(ctx context.Context) (hexutil.Uint64, error) {
	r, err := api.cheats.Cheat(ctx, &cheat.Command{Snapshot: true})
	return hexutil.Uint64(r.Snapshot), err
}

// Revert returns the chain to a snapshot, and removes this snapshot and the later ones. It returns
// false if there is no such snapshot. Transactions that wait in the pool stay there.
func (api *cheatAPI) Revert(ctx context.Context, id number) (bool, error) {
	r, err := api.rewind(ctx, cheat.Command{Revert: new(uint64(id))})
	return r.Found, err
}

// rewind carries out a command that removes blocks, and returns the filters to before them.
func (api *cheatAPI) rewind(ctx context.Context, c cheat.Command) (ledger.CheatResult, error) {
	before, _ := api.cheats.Rewound(0)
	r, err := api.cheats.Cheat(ctx, &c)
	if times, lowest := api.cheats.Rewound(before); times > before {
		api.filters.moveCursors(func(next uint64) uint64 { return min(next, lowest+1) })
	}
	return r, err
}

// Rollback removes the newest blocks, one if no number is given.
func (api *cheatAPI) Rollback(ctx context.Context, depth *number) error {
	head, n := api.backend.CurrentHeader().Number.Uint64(), or(depth, 1)
	if n > head {
		return invalidParams("Rollback depth must not exceed current chain height: current height %d, depth %d", head, n)
	}
	_, err := api.rewind(ctx, cheat.Command{RollBack: new(head - n)})
	return err
}

// forking is the parameter of anvil_reset and hardhat_reset: an object with the key forking, or that
// one's value.
type forking struct {
	Forking *forking `json:"forking"`
	URL     string   `json:"jsonRpcUrl"`
	Block   *number  `json:"blockNumber"`
}

// Reset returns the chain to its first block, and forgets the snapshots. With a URL or a block, it
// continues another chain, by default the same one as before.
func (api *cheatAPI) Reset(ctx context.Context, options *forking) error {
	if options != nil && options.Forking != nil {
		options = options.Forking
	}
	if options == nil || options.URL == "" && options.Block == nil {
		_, err := api.rewind(ctx, cheat.Command{Reset: true})
		return err
	}
	if options.URL == "" {
		chain := api.cheats.Fork()
		if chain == nil {
			return invalidParams("Forking not enabled and RPC URL not provided to start forking")
		}
		options.URL = chain.URL()
	}
	err := api.cheats.StartFork(ctx, options.URL, (*uint64)(options.Block))
	if err == nil {
		first := api.backend.CurrentHeader().Number.Uint64() + 1
		api.filters.moveCursors(func(uint64) uint64 { return first })
	}
	return err
}

// Mine makes a number of blocks, by default one. With an interval, each is that many seconds later
// than the clock says.
func (api *cheatAPI) Mine(ctx context.Context, blocks, interval *number) error {
	_, err := api.cheats.Mine(ctx, or(blocks, 1), or(interval, 0), 0)
	return err
}

// mineOptions is the parameter of evm_mine: an object, or the time alone.
type mineOptions struct {
	Timestamp *number `json:"timestamp"`
	Blocks    *number `json:"blocks"`
}

func (o *mineOptions) UnmarshalJSON(b []byte) error {
	if len(b) > 0 && b[0] == '{' {
		type object mineOptions
		return json.Unmarshal(b, (*object)(o))
	}
	o.Timestamp = new(number)
	return o.Timestamp.UnmarshalJSON(b)
}

// evmAPI is the evm_ namespace.
type evmAPI struct{ *cheatAPI }

// Mine makes blocks, by default one. The first one has the time in options, if there is one. The
// answer is always 0x0, as Ganache's.
func (api *evmAPI) Mine(ctx context.Context, options *mineOptions) (hexutil.Uint64, error) {
	options = cmp.Or(options, new(mineOptions))
	at := or(options.Timestamp, 0)
	if options.Timestamp != nil {
		if err := api.checkTime(at); err != nil {
			return 0, err
		}
	}
	_, err := api.cheats.Mine(ctx, or(options.Blocks, 1), 0, at)
	return 0, err
}

func (api *cheatAPI) checkTime(at uint64) error {
	if at < api.backend.CurrentHeader().Time {
		return invalidParams("Timestamp error: %d is lower than previous block's timestamp", at)
	}
	return nil
}

// IncreaseTime advances the clock of the chain. It returns how many seconds the chain is
// ahead of real time.
func (api *cheatAPI) IncreaseTime(ctx context.Context, seconds number) (int64, error) {
	r, err := api.cheats.Cheat(ctx, &cheat.Command{Change: &cheat.Settings{Later: uint64(seconds)}})
	return r.Clock, err
}

// SetNextBlockTimestamp sets the time of the next block. The clock then goes on from there.
func (api *cheatAPI) SetNextBlockTimestamp(ctx context.Context, seconds number) error {
	at := uint64(seconds)
	if err := api.checkTime(at); err != nil {
		return err
	}
	return api.change(ctx, cheat.Settings{NextTime: &at})
}

// SetTime sets the clock of the chain. It returns by how many seconds that is later than before.
func (api *cheatAPI) SetTime(ctx context.Context, seconds number) (uint64, error) {
	at, now := uint64(seconds), api.backend.NextHeader(api.backend.CurrentHeader(), time.Now()).Time
	return max(at, now) - now, api.change(ctx, cheat.Settings{Clock: &at})
}

// SetBlockTimestampInterval sets the seconds between two blocks, whatever the clock says.
func (api *cheatAPI) SetBlockTimestampInterval(ctx context.Context, seconds number) error {
	return api.change(ctx, cheat.Settings{Interval: new(uint64(seconds))})
}

// RemoveBlockTimestampInterval lets the clock decide again. It returns whether there was an
// interval.
func (api *cheatAPI) RemoveBlockTimestampInterval(ctx context.Context) (bool, error) {
	r, err := api.cheats.Cheat(ctx, &cheat.Command{Change: &cheat.Settings{Interval: new(uint64)}})
	return r.Found, err
}

// SetAutomine sets whether each transaction gets a block at once.
func (api *cheatAPI) SetAutomine(ctx context.Context, on bool) error {
	return api.change(ctx, cheat.Settings{Automine: &on})
}

// GetAutomine returns whether each transaction gets a block at once.
func (api *cheatAPI) GetAutomine() bool {
	automatic, _ := api.cheats.Mining()
	return automatic
}

// SetIntervalMining makes blocks at an interval of seconds alone. With 0, only the client makes
// blocks.
func (api *cheatAPI) SetIntervalMining(ctx context.Context, seconds number) error {
	every := 1000 * uint64(seconds)
	return api.change(ctx, cheat.Settings{MineEvery: &every})
}

// GetIntervalMining returns the interval of SetIntervalMining; null if there is none.
func (api *cheatAPI) GetIntervalMining() *uint64 {
	_, every := api.cheats.Mining()
	if every == 0 {
		return nil
	}
	return new(uint64(every / time.Second))
}

// SetBlockGasLimit sets the gas limit of the next blocks.
func (api *cheatAPI) SetBlockGasLimit(ctx context.Context, gas number) (bool, error) {
	return true, api.change(ctx, cheat.Settings{GasLimit: new(uint64(gas))})
}

// SetNextBlockBaseFeePerGas sets the base fee of the next blocks.
func (api *cheatAPI) SetNextBlockBaseFeePerGas(ctx context.Context, wei gethmath.HexOrDecimal256) error {
	return api.change(ctx, cheat.Settings{BaseFee: (*hexutil.Big)(&wei)})
}

// SetCoinbase sets the account that receives the tips of the next blocks.
func (api *cheatAPI) SetCoinbase(ctx context.Context, account common.Address) error {
	return api.change(ctx, cheat.Settings{Coinbase: &account})
}

// SetPrevRandao sets what contracts read as PREVRANDAO in the next block.
func (api *cheatAPI) SetPrevRandao(ctx context.Context, value common.Hash) error {
	return api.change(ctx, cheat.Settings{PrevRandao: &value})
}

func (api *cheatAPI) set(ctx context.Context, address common.Address, a cheat.Account) error {
	return api.do(ctx, cheat.Command{Set: map[common.Address]cheat.Account{address: a}})
}

// SetBalance sets an account's balance in wei.
func (api *cheatAPI) SetBalance(ctx context.Context, account common.Address, wei gethmath.HexOrDecimal256) error {
	return api.set(ctx, account, cheat.Account{Balance: (*hexutil.Big)(&wei)})
}

// AddBalance adds wei to an account's balance.
func (api *cheatAPI) AddBalance(ctx context.Context, account common.Address, wei gethmath.HexOrDecimal256) error {
	var sum *big.Int
	err := api.backend.WithState(ctx, api.backend.CurrentHeader(), func(st *state.StateDB) error {
		sum = new(big.Int).Add(st.GetBalance(account).ToBig(), (*big.Int)(&wei))
		return nil
	})
	if err != nil {
		return err
	}
	return api.set(ctx, account, cheat.Account{Balance: (*hexutil.Big)(sum)})
}

// SetNonce sets the nonce of an account.
func (api *cheatAPI) SetNonce(ctx context.Context, account common.Address, nonce number) error {
	return api.set(ctx, account, cheat.Account{Nonce: new(uint64(nonce))})
}

// SetCode sets the code of an account.
func (api *cheatAPI) SetCode(ctx context.Context, account common.Address, code hexutil.Bytes) error {
	return api.set(ctx, account, cheat.Account{Code: &code})
}

// SetStorageAt sets a storage slot of an account.
func (api *cheatAPI) SetStorageAt(ctx context.Context, account common.Address, slot gethmath.HexOrDecimal256, value common.Hash) (bool, error) {
	key := common.BigToHash((*big.Int)(&slot))
	return true, api.set(ctx, account, cheat.Account{Storage: map[common.Hash]common.Hash{key: value}})
}

// DropTransaction removes a transaction from the pool and returns its hash; null if it is not
// there.
func (api *cheatAPI) DropTransaction(hash common.Hash) *common.Hash {
	if !api.pool.Drop(hash) {
		return nil
	}
	return &hash
}

// DropAllTransactions empties the pool.
func (api *cheatAPI) DropAllTransactions() { api.dropAll(nil) }

// RemovePoolTransactions removes the transactions of an account from the pool.
func (api *cheatAPI) RemovePoolTransactions(account common.Address) { api.dropAll(&account) }

func (api *cheatAPI) dropAll(of *common.Address) {
	pending, queued := api.pool.Content()
	for _, content := range []map[common.Address][]*types.Transaction{queued, pending} {
		for from, txs := range content {
			for _, tx := range txs {
				if of == nil || *of == from {
					api.pool.Drop(tx.Hash())
				}
			}
		}
	}
}

// SetLoggingEnabled does nothing: --silent decides what the node prints.
func (api *cheatAPI) SetLoggingEnabled(on bool) {}

// cheatMetadata is the answer of anvil_metadata.
type cheatMetadata struct {
	ClientVersion     string      `json:"clientVersion"`
	ClientSemver      string      `json:"clientSemver"`
	ChainID           uint64      `json:"chainId"`
	InstanceID        common.Hash `json:"instanceId"` // another one after each start of the node
	LatestBlockNumber uint64      `json:"latestBlockNumber"`
	LatestBlockHash   common.Hash `json:"latestBlockHash"`
	ForkedNetwork     *forkOrigin `json:"forkedNetwork"`
}

// forkOrigin is the last block of the chain that this one continues.
type forkOrigin struct {
	ChainID     uint64      `json:"chainId"`
	BlockNumber uint64      `json:"forkBlockNumber"`
	BlockHash   common.Hash `json:"forkBlockHash"`
}

// Metadata describes this run of the node.
func (api *cheatAPI) Metadata() cheatMetadata {
	head := api.backend.CurrentHeader()
	m := cheatMetadata{api.clientVersion(), api.opts.Version, api.backend.ChainConfig().ChainID.Uint64(), api.instance, head.Number.Uint64(), head.Hash(), nil}
	chain := api.cheats.Fork()
	if chain != nil {
		last := chain.Header()
		m.ForkedNetwork = &forkOrigin{chain.ChainID(), last.Number.Uint64(), last.Hash()}
	}
	return m
}

// cheatNodeInfo is the answer of anvil_nodeInfo.
type cheatNodeInfo struct {
	CurrentBlockNumber    hexutil.Uint64   `json:"currentBlockNumber"`
	CurrentBlockTimestamp uint64           `json:"currentBlockTimestamp"`
	CurrentBlockHash      common.Hash      `json:"currentBlockHash"`
	HardFork              string           `json:"hardFork"`
	TransactionOrder      string           `json:"transactionOrder"`
	Environment           cheatEnvironment `json:"environment"`
	ForkConfig            cheatFork        `json:"forkConfig"`
}

// cheatEnvironment is what the next blocks have in common.
type cheatEnvironment struct {
	BaseFee  *hexutil.Big   `json:"baseFee"`
	ChainID  uint64         `json:"chainId"`
	GasLimit hexutil.Uint64 `json:"gasLimit"`
	GasPrice *hexutil.Big   `json:"gasPrice"`
}

// cheatFork describes the chain that this one continues.
type cheatFork struct {
	ForkURL          *string `json:"forkUrl"`
	ForkBlockNumber  *uint64 `json:"forkBlockNumber"`
	ForkRetryBackoff *uint64 `json:"forkRetryBackoff"`
}

// NodeInfo describes the head and the next block.
func (api *cheatAPI) NodeInfo() cheatNodeInfo {
	head, next := api.backend.CurrentHeader(), api.backend.NextParameters()
	fee := (*hexutil.Big)(next.BaseFee.ToBig())
	var origin cheatFork
	if chain := api.cheats.Fork(); chain != nil {
		url, last := chain.URL(), chain.Header().Number.Uint64()
		origin = cheatFork{ForkURL: &url, ForkBlockNumber: &last}
	}
	return cheatNodeInfo{
		ForkConfig:         origin,
		CurrentBlockNumber: hexutil.Uint64(head.Number.Uint64()), CurrentBlockTimestamp: head.Time, CurrentBlockHash: head.Hash(),
		HardFork: "Osaka", TransactionOrder: "fees",
		Environment: cheatEnvironment{fee, api.backend.ChainConfig().ChainID.Uint64(), hexutil.Uint64(next.GasLimit), fee},
	}
}

// ImpersonateAccount lets the node send transactions of an account without its key.
func (api *cheatAPI) ImpersonateAccount(ctx context.Context, account common.Address) error {
	return api.change(ctx, cheat.Settings{Impersonate: &account})
}

// StopImpersonatingAccount ends ImpersonateAccount.
func (api *cheatAPI) StopImpersonatingAccount(ctx context.Context, account common.Address) error {
	return api.change(ctx, cheat.Settings{StopImpersonating: &account})
}

// AutoImpersonateAccount sets whether the node sends transactions of every account.
func (api *cheatAPI) AutoImpersonateAccount(ctx context.Context, on bool) error {
	return api.change(ctx, cheat.Settings{ImpersonateAll: &on})
}

// DumpState returns the accounts of the chain as Anvil does: compressed JSON.
func (api *cheatAPI) DumpState(ctx context.Context) (hexutil.Bytes, error) {
	head := api.backend.CurrentHeader()
	accounts, err := api.cheats.Accounts(ctx)
	if err != nil {
		return nil, err
	}
	return cheat.NewState(head, accounts).Zip()
}

// LoadState sets the accounts of a dump, which may be Anvil's. Other accounts stay. The blocks of a
// dump are ignored.
func (api *cheatAPI) LoadState(ctx context.Context, dump hexutil.Bytes) (bool, error) {
	s, err := cheat.ParseState(dump)
	if err != nil {
		return false, invalidParams("%v", err)
	}
	for _, c := range s.Commands() {
		if err := api.do(ctx, c); err != nil {
			return false, err
		}
	}
	return true, nil
}

// unsignedAPI is the part of the eth_ namespace that only a development chain has.
type unsignedAPI struct{ submit *submitAPI }

// SendUnsignedTransaction sends a transaction of any account without its key.
func (api *unsignedAPI) SendUnsignedTransaction(ctx context.Context, args callArgs) (common.Hash, error) {
	return api.submit.send(ctx, args)
}
