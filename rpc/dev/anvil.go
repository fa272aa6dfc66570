package dev

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"math/big"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	gethmath "github.com/ethereum/go-ethereum/common/math"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/ledger/dev/cheat"
	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/vm"
)

// anvilAPI has the methods of Anvil that change a development chain. In Anvil's manner, they also have
// the prefixes evm_ and hardhat_.
type anvilAPI struct{ *development }

// number is a number as tools write it: hexadecimal, decimal in a string, or a JSON number.
type number = gethmath.HexOrDecimal64

func or(n *number, def uint64) uint64 {
	if n == nil {
		return def
	}
	return uint64(*n)
}

// Snapshot returns the id of a new snapshot of the chain.
func (api *anvilAPI) Snapshot(ctx context.Context) (hexutil.Uint64, error) {
	r, err := api.cheats.Cheat(ctx, &cheat.Command{Snapshot: true})
	return hexutil.Uint64(r.Snapshot), err
}

// Revert returns the chain to a snapshot, and removes this snapshot and the later ones. It returns
// false if there is no such snapshot. Transactions that wait in the pool stay there.
func (api *anvilAPI) Revert(ctx context.Context, id number) (bool, error) {
	r, err := api.rewind(ctx, cheat.Command{Revert: new(uint64(id))})
	return r.Found, err
}

// Rollback removes the newest blocks, one if no number is given.
func (api *anvilAPI) Rollback(ctx context.Context, depth *number) error {
	head, n := api.backend.CurrentHeader().Number.Uint64(), or(depth, 1)
	if n > head {
		return ethjson.InvalidParams("Rollback depth must not exceed current chain height: current height %d, depth %d", head, n)
	}
	_, err := api.rewind(ctx, cheat.Command{RollBack: new(head - n)})
	return err
}

// A reorgTransaction is a transaction of Reorg, raw or as an object, with the index of its block.
type reorgTransaction struct {
	raw   hexutil.Bytes
	args  ethjson.CallArgs
	block number
}

func (t *reorgTransaction) UnmarshalJSON(b []byte) error {
	if json.Unmarshal(b, &[]any{&t.raw, &t.block}) == nil {
		return nil
	}
	return json.Unmarshal(b, &[]any{&t.args, &t.block})
}

// Reorg replaces the newest blocks by as many new ones. Each transaction is a pair: a raw transaction
// or an object, and the index of its block among the new ones.
func (api *anvilAPI) Reorg(ctx context.Context, depth number, transactions []reorgTransaction) error {
	head := api.backend.CurrentHeader().Number.Uint64()
	if uint64(depth) > head {
		return ethjson.InvalidParams("Reorg depth must not exceed current chain height: current height %d, depth %d", head, depth)
	}
	slices.SortStableFunc(transactions, func(a, b reorgTransaction) int { return cmp.Compare(a.block, b.block) })
	if n := len(transactions); n > 0 && transactions[n-1].block >= depth {
		return ethjson.InvalidParams("Block number for reorg tx will exceed the reorged chain height. Block number %d must not exceed (depth-1) %d", transactions[n-1].block, int64(depth)-1)
	}
	blocks, err := api.signReorg(ctx, head-uint64(depth), transactions)
	if err != nil {
		return err
	}
	if _, err := api.rewind(ctx, cheat.Command{RollBack: new(head - uint64(depth))}); err != nil {
		return err
	}
	for made := number(0); made < depth; {
		m, next := cheat.Mine{Transactions: blocks[made]}, depth
		if i := slices.IndexFunc(transactions, func(t reorgTransaction) bool { return t.block > made }); i >= 0 {
			next = transactions[i].block
		}
		m.Blocks, made = uint64(next-made), next
		if err := api.do(ctx, cheat.Command{Mine: &m}); err != nil {
			return err
		}
	}
	return nil
}

// signReorg returns the encoded transactions of each new block. The new blocks follow the block parent.
func (api *anvilAPI) signReorg(ctx context.Context, parent uint64, transactions []reorgTransaction) (map[number][][]byte, error) {
	blocks, nonces := make(map[number][][]byte), make(map[common.Address]hexutil.Uint64)
	at := new(gethrpc.BlockNumberOrHashWithNumber(gethrpc.BlockNumber(parent)))
	for _, t := range transactions {
		if t.raw != nil {
			if _, err := api.backend.Executor().DecodeSigned(t.raw); err != nil {
				return nil, err
			}
			blocks[t.block] = append(blocks[t.block], t.raw)
			continue
		}
		args, from := t.args, t.args.Sender()
		var first hexutil.Uint64
		if err := api.chain.Read(ctx, at, func(st *state.StateDB) { first = hexutil.Uint64(st.GetNonce(from)) }); err != nil {
			return nil, err
		}
		args.Nonce = cmp.Or(args.Nonce, new(max(first, nonces[from])))
		nonces[from] = *args.Nonce + 1
		raw, err := api.signWhole(ctx, args, at)
		if err != nil {
			return nil, err
		}
		blocks[t.block] = append(blocks[t.block], raw)
	}
	return blocks, nil
}

// forking is the parameter of anvil_reset and hardhat_reset: an object with the key forking, or that
// one's value.
type forking struct {
	Forking *forking `json:"forking"`
	URL     string   `json:"jsonRpcUrl"`
	Block   *number  `json:"blockNumber"`
}

// Reset returns the chain to its first block, and forgets the snapshots and the waiting transactions.
// With a URL or a block, it continues another chain, by default the same one as before, and takes that
// chain's id.
func (api *anvilAPI) Reset(ctx context.Context, options *forking) error {
	if err := api.reset(ctx, options); err != nil {
		return err
	}
	if chain := api.cheats.Fork(); chain != nil && chain.ChainID() != api.chainID() {
		return api.SetChainId(ctx, number(chain.ChainID()))
	}
	return nil
}

// SetRpcUrl makes a fork read from another node of the same chain. Without a fork it does nothing.
func (api *anvilAPI) SetRpcUrl(ctx context.Context, url string) error {
	return api.cheats.SetUpstream(ctx, url)
}

// SetChainId sets the chain id of the next blocks. It drops the waiting transactions, because they are
// signed for the old id.
func (api *anvilAPI) SetChainId(ctx context.Context, id number) error {
	if id == 0 {
		return ethjson.InvalidParams("the chain id must not be 0")
	}
	if uint64(id) != api.chainID() {
		api.dropAll(nil)
	}
	return api.change(ctx, cheat.Settings{ChainID: new(uint64(id))})
}

// Mine makes a number of blocks, by default one. With an interval, each is that many seconds later
// than the clock says.
func (api *anvilAPI) Mine(ctx context.Context, blocks, interval *number) error {
	_, err := api.cheats.Mine(ctx, cheat.Mine{Blocks: or(blocks, 1), Later: or(interval, 0)})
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

// evmMine is Anvil's evm_mine. It makes blocks, by default one. The first one has the time in options,
// if there is one. The answer is always 0x0.
func (api *anvilAPI) evmMine(ctx context.Context, options *mineOptions) (hexutil.Uint64, error) {
	options = cmp.Or(options, new(mineOptions))
	at := or(options.Timestamp, 0)
	if options.Timestamp != nil {
		if err := api.checkTime(at); err != nil {
			return 0, err
		}
	}
	_, err := api.cheats.Mine(ctx, cheat.Mine{Blocks: or(options.Blocks, 1), Time: at})
	return 0, err
}

// maxDetailed bounds the blocks in the answer of Mine_detailed.
const maxDetailed = 10_000

// Mine_detailed makes blocks as evm_mine does, and returns them with their transactions.
func (api *anvilAPI) Mine_detailed(ctx context.Context, options *mineOptions) ([]*ethjson.Block, error) {
	count := or(cmp.Or(options, new(mineOptions)).Blocks, 1)
	if count > maxDetailed {
		return nil, ethjson.LimitExceeded("%d blocks do not fit into an answer, at most %d", count, maxDetailed)
	}
	if _, err := api.evmMine(ctx, options); err != nil {
		return nil, err
	}
	blocks, head := []*ethjson.Block{}, api.backend.CurrentHeader().Number.Uint64()
	for n := head + 1 - min(head, count); n <= head; n++ {
		b, err := api.backend.BlockByNumber(ctx, n)
		if err != nil {
			return nil, err
		}
		blocks = append(blocks, api.chain.Forms.Block(b, true))
	}
	return blocks, nil
}

func (api *anvilAPI) checkTime(at uint64) error {
	if at < api.backend.CurrentHeader().Time {
		return ethjson.InvalidParams("Timestamp error: %d is lower than previous block's timestamp", at)
	}
	return nil
}

// IncreaseTime advances the clock of the chain. It returns how many seconds the chain is
// ahead of real time.
func (api *anvilAPI) IncreaseTime(ctx context.Context, seconds number) (int64, error) {
	r, err := api.cheats.Cheat(ctx, &cheat.Command{Change: &cheat.Settings{Later: uint64(seconds)}})
	return r.Clock, err
}

// SetNextBlockTimestamp sets the time of the next block. The clock then goes on from there.
func (api *anvilAPI) SetNextBlockTimestamp(ctx context.Context, seconds number) error {
	at := uint64(seconds)
	if err := api.checkTime(at); err != nil {
		return err
	}
	return api.change(ctx, cheat.Settings{NextTime: &at})
}

// SetTime sets the clock of the chain. It returns by how many seconds that is later than before. A
// number above 10^12 counts as milliseconds.
func (api *anvilAPI) SetTime(ctx context.Context, seconds number) (uint64, error) {
	if seconds > 1e12 {
		seconds /= 1000
	}
	at, now := uint64(seconds), api.backend.NextHeader(api.backend.CurrentHeader(), time.Now()).Time
	return max(at, now) - now, api.change(ctx, cheat.Settings{Clock: &at})
}

// SetBlockTimestampInterval sets the seconds between two blocks, whatever the clock says.
func (api *anvilAPI) SetBlockTimestampInterval(ctx context.Context, seconds number) error {
	return api.change(ctx, cheat.Settings{Interval: new(uint64(seconds))})
}

// RemoveBlockTimestampInterval lets the clock decide again. It returns whether there was an
// interval.
func (api *anvilAPI) RemoveBlockTimestampInterval(ctx context.Context) (bool, error) {
	r, err := api.cheats.Cheat(ctx, &cheat.Command{Change: &cheat.Settings{Interval: new(uint64)}})
	return r.Found, err
}

// SetAutomine sets whether each transaction gets a block at once. Turning it on ends the blocks of
// SetIntervalMining.
func (api *anvilAPI) SetAutomine(ctx context.Context, on bool) error {
	s := cheat.Settings{Automine: &on}
	if on && !api.GetAutomine() {
		s.MineEvery = new(uint64)
	}
	return api.change(ctx, s)
}

// GetAutomine returns whether each transaction gets a block at once.
func (api *anvilAPI) GetAutomine() bool {
	return api.cheats.Mining().Automatic
}

// SetIntervalMining makes blocks at an interval of seconds alone. With 0, only the client makes
// blocks.
func (api *anvilAPI) SetIntervalMining(ctx context.Context, seconds number) error {
	return api.change(ctx, cheat.Settings{Automine: new(false), MineEvery: new(1000 * min(uint64(seconds), maxInterval/1000))})
}

// GetIntervalMining returns the interval of SetIntervalMining; null if there is none.
func (api *anvilAPI) GetIntervalMining() *uint64 {
	every := api.cheats.Mining().Every
	if every == 0 {
		return nil
	}
	return new(uint64(every / time.Second))
}

// SetBlockGasLimit sets the gas limit of the next blocks.
func (api *anvilAPI) SetBlockGasLimit(ctx context.Context, gas number) (bool, error) {
	if uint64(gas) > params.MaxGasLimit {
		return false, ethjson.InvalidParams("the gas limit must be at most %d", params.MaxGasLimit)
	}
	return true, api.change(ctx, cheat.Settings{GasLimit: new(uint64(gas))})
}

// SetMinGasPrice is always refused, as in Anvil under EIP-1559.
func (api *anvilAPI) SetMinGasPrice(wei gethmath.HexOrDecimal256) error {
	return ethjson.InvalidParams("anvil_setMinGasPrice is not supported when EIP-1559 is active")
}

// SetNextBlockBaseFeePerGas sets the base fee of the next block. Later blocks follow EIP-1559.
func (api *anvilAPI) SetNextBlockBaseFeePerGas(ctx context.Context, wei gethmath.HexOrDecimal256) error {
	if fee := (*big.Int)(&wei); fee.Sign() < 0 || fee.BitLen() > 128 {
		return ethjson.InvalidParams("the base fee must be an unsigned number of 128 bits")
	}
	return api.change(ctx, cheat.Settings{BaseFee: (*hexutil.Big)(&wei)})
}

// SetCoinbase sets the account that receives the tips of the next blocks.
func (api *anvilAPI) SetCoinbase(ctx context.Context, account common.Address) error {
	return api.change(ctx, cheat.Settings{Coinbase: &account})
}

// SetPrevRandao sets what contracts read as PREVRANDAO in the next block.
func (api *anvilAPI) SetPrevRandao(ctx context.Context, value common.Hash) error {
	return api.change(ctx, cheat.Settings{PrevRandao: &value})
}

// SetBalance sets an account's balance in wei.
func (api *anvilAPI) SetBalance(ctx context.Context, account common.Address, wei gethmath.HexOrDecimal256) error {
	return api.set(ctx, account, cheat.Account{Balance: (*hexutil.Big)(&wei)})
}

// AddBalance adds wei to an account's balance.
func (api *anvilAPI) AddBalance(ctx context.Context, account common.Address, wei gethmath.HexOrDecimal256) error {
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
func (api *anvilAPI) SetNonce(ctx context.Context, account common.Address, nonce number) error {
	return api.set(ctx, account, cheat.Account{Nonce: new(uint64(nonce))})
}

// SetCode sets the code of an account.
func (api *anvilAPI) SetCode(ctx context.Context, account common.Address, code hexutil.Bytes) error {
	return api.set(ctx, account, cheat.Account{Code: &code})
}

// SetStorageAt sets a storage slot of an account.
func (api *anvilAPI) SetStorageAt(ctx context.Context, account common.Address, slot gethmath.HexOrDecimal256, value common.Hash) (bool, error) {
	key := common.BigToHash((*big.Int)(&slot))
	return true, api.set(ctx, account, cheat.Account{Storage: map[common.Hash]common.Hash{key: value}})
}

// DealERC20 sets an account's balance of a token. The token must store the balance in a slot of its own.
func (api *anvilAPI) DealERC20(ctx context.Context, account, token common.Address, balance gethmath.HexOrDecimal256) error {
	return api.setAnswer(ctx, token, "balance", &balance, "balanceOf(address)", account)
}

// SetERC20Allowance sets the amount of an owner's tokens that a spender may transfer.
func (api *anvilAPI) SetERC20Allowance(ctx context.Context, owner, spender, token common.Address, amount gethmath.HexOrDecimal256) error {
	return api.setAnswer(ctx, token, "allowance", &amount, "allowance(address,address)", owner, spender)
}

// setAnswer makes a function of a token return a value. It tries each slot that the function reads.
func (api *anvilAPI) setAnswer(ctx context.Context, token common.Address, what string, value *gethmath.HexOrDecimal256, function string, accounts ...common.Address) error {
	input := hexutil.Bytes(crypto.Keccak256([]byte(function))[:4])
	for _, a := range accounts {
		input = append(input, common.LeftPadBytes(a[:], 32)...)
	}
	args, want := ethjson.CallArgs{To: &token, Input: &input}, common.BigToHash((*big.Int)(value))
	read, err := api.steps.AccessList(ctx, args)
	if err != nil {
		return err
	}
	// A slot that happens to hold the value is not the right one, so a second value is tried too.
	answers := func(contract common.Address, slot, value common.Hash) bool {
		got, err := api.steps.Call(ctx, args, &vm.StateOverride{contract: {StateDiff: map[common.Hash]common.Hash{slot: value}}})
		return err == nil && bytes.Equal(got, value[:])
	}
	other := want
	other[common.HashLength-1] ^= 1
	for _, tuple := range read {
		for _, slot := range tuple.StorageKeys {
			if answers(tuple.Address, slot, want) && answers(tuple.Address, slot, other) {
				return api.set(ctx, tuple.Address, cheat.Account{Storage: map[common.Hash]common.Hash{slot: want}})
			}
		}
	}
	return jsonrpc.Errorf(jsonrpc.CodeInternal, "Unable to set ERC20 %s, no slot found", what)
}

// DropTransaction removes a transaction from the pool and returns its hash; null if it is not
// there.
func (api *anvilAPI) DropTransaction(hash common.Hash) *common.Hash {
	if !api.pool.Drop(hash) {
		return nil
	}
	return &hash
}

// DropAllTransactions empties the pool.
func (api *anvilAPI) DropAllTransactions() { api.dropAll(nil) }

// RemovePoolTransactions removes the transactions of an account from the pool.
func (api *anvilAPI) RemovePoolTransactions(account common.Address) { api.dropAll(&account) }

// SetLoggingEnabled does nothing: --silent decides what the node prints.
func (api *anvilAPI) SetLoggingEnabled(on bool) {}

// anvilMetadata is the answer of anvil_metadata.
type anvilMetadata struct {
	devMetadata
	ClientSemver  string      `json:"clientSemver"`
	ForkedNetwork *forkOrigin `json:"forkedNetwork"`
	// By id: the number and the hash of the snapshot's block.
	Snapshots map[string][2]any `json:"snapshots"`
}

// Metadata describes this run of the node.
func (api *anvilAPI) Metadata() anvilMetadata {
	m := anvilMetadata{devMetadata: api.metadata(cheat.Anvil), ClientSemver: api.steps.Version(), Snapshots: make(map[string][2]any)}
	m.ForkedNetwork = m.devMetadata.ForkedNetwork
	for id, number := range api.cheats.Snapshots() {
		if h := api.backend.HeaderByNumber(number); h != nil {
			m.Snapshots[hexutil.EncodeUint64(id)] = [2]any{number, h.Hash()}
		}
	}
	return m
}

// GetGenesisTime returns the time of the first block, in seconds since 1970.
func (api *anvilAPI) GetGenesisTime() uint64 {
	return api.backend.HeaderByNumber(api.backend.OldestBlock()).Time
}

// GetBlobByHash returns null, because the chain has no blobs.
func (api *anvilAPI) GetBlobByHash(hash common.Hash) *hexutil.Bytes { return nil }

// GetBlobsByTransactionHash returns null, because the chain has no blobs.
func (api *anvilAPI) GetBlobsByTransactionHash(hash common.Hash) *[]hexutil.Bytes { return nil }

// anvilNodeInfo is the answer of anvil_nodeInfo.
type anvilNodeInfo struct {
	CurrentBlockNumber    hexutil.Uint64   `json:"currentBlockNumber"`
	CurrentBlockTimestamp uint64           `json:"currentBlockTimestamp"`
	CurrentBlockHash      common.Hash      `json:"currentBlockHash"`
	HardFork              string           `json:"hardFork"`
	TransactionOrder      string           `json:"transactionOrder"`
	Environment           anvilEnvironment `json:"environment"`
	ForkConfig            anvilFork        `json:"forkConfig"`
}

// anvilEnvironment is what the next blocks have in common.
type anvilEnvironment struct {
	BaseFee  *hexutil.Big   `json:"baseFee"`
	ChainID  uint64         `json:"chainId"`
	GasLimit hexutil.Uint64 `json:"gasLimit"`
	GasPrice *hexutil.Big   `json:"gasPrice"`
}

// anvilFork describes the chain that this one continues.
type anvilFork struct {
	ForkURL          *string `json:"forkUrl"`
	ForkBlockNumber  *uint64 `json:"forkBlockNumber"`
	ForkRetryBackoff *uint64 `json:"forkRetryBackoff"`
}

// NodeInfo describes the head and the next block.
func (api *anvilAPI) NodeInfo() anvilNodeInfo {
	head, next := api.backend.CurrentHeader(), api.backend.NextParameters()
	order := "fees"
	if api.cheats.Mining().ByArrival {
		order = "fifo"
	}
	var origin anvilFork
	if chain := api.cheats.Fork(); chain != nil {
		url, last := chain.URL(), chain.Header().Number.Uint64()
		origin = anvilFork{ForkURL: &url, ForkBlockNumber: &last}
	}
	return anvilNodeInfo{
		ForkConfig:         origin,
		CurrentBlockNumber: hexutil.Uint64(head.Number.Uint64()), CurrentBlockTimestamp: head.Time, CurrentBlockHash: head.Hash(),
		HardFork: "Osaka", TransactionOrder: order,
		Environment: anvilEnvironment{(*hexutil.Big)(next.BaseFee.ToBig()), api.chainID(), hexutil.Uint64(next.GasLimit), api.gasPrice()},
	}
}

// ImpersonateAccount lets the node send transactions of an account without its key.
func (api *anvilAPI) ImpersonateAccount(ctx context.Context, account common.Address) error {
	return api.change(ctx, cheat.Settings{Impersonate: &account})
}

// StopImpersonatingAccount ends ImpersonateAccount.
func (api *anvilAPI) StopImpersonatingAccount(ctx context.Context, account common.Address) error {
	return api.change(ctx, cheat.Settings{StopImpersonating: &account})
}

// AutoImpersonateAccount sets whether the node sends transactions of every account.
func (api *anvilAPI) AutoImpersonateAccount(ctx context.Context, on bool) error {
	return api.change(ctx, cheat.Settings{ImpersonateAll: &on})
}

// DumpState returns the accounts and the blocks of the chain as Anvil does: compressed JSON. The states
// of earlier blocks cannot be included.
func (api *anvilAPI) DumpState(ctx context.Context, historical *bool) (hexutil.Bytes, error) {
	if historical != nil && *historical {
		return nil, ethjson.InvalidParams("a dump has only the newest state; `ledgerd dev --datadir` keeps all states")
	}
	s, err := api.cheats.DumpState(ctx)
	if err != nil {
		return nil, err
	}
	return s.Zip()
}

// LoadState sets the accounts of a dump, which may be Anvil's. Other accounts stay. A chain without
// blocks also takes the blocks of the dump.
func (api *anvilAPI) LoadState(ctx context.Context, dump hexutil.Bytes) (bool, error) {
	s, err := cheat.ParseState(dump)
	if err != nil {
		return false, ethjson.InvalidParams("%v", err)
	}
	return true, api.cheats.LoadState(ctx, s)
}
