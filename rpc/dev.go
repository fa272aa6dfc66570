package rpc

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"maps"
	"math/big"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/ledger"
	"ledgerd/ledger/cheat"
	"ledgerd/ledger/fork"
	"ledgerd/rpc/jsonrpc"
)

// A development chain answers in one of two manners, Anvil's (dev_anvil.go) or Hardhat Network's
// (dev_hardhat.go). Unless DevOptions.Manner fixes one, Hardhat gets its own and every other client gets
// Anvil's. The manner also decides how the chain makes blocks. So a request that may change the chain
// first orders its manner, if the chain has the other one (ADR 018).

// Cheats is a development chain, whose clock, accounts and head obey the clients. *ledger.Ledger
// implements it, and describes the methods. They may be called concurrently.
type Cheats interface {
	Cheat(ctx context.Context, c *cheat.Command) (ledger.CheatResult, error)
	Snapshots() map[uint64]uint64
	Rewound(since int) (times int, lowest uint64)

	Mining() ledger.Mining
	Mine(ctx context.Context, m cheat.Mine) (*types.Header, error)
	MineWaiting(ctx context.Context) error
	WithPending(ctx context.Context, f func(*types.Block, *state.StateDB) error) error
	Announced(number uint64, idle bool) uint64

	Impersonated(account common.Address) bool
	ImpersonatedAccounts() []common.Address

	StateRoot(h *types.Header) common.Hash
	DumpState(ctx context.Context) (*cheat.State, error)
	LoadState(ctx context.Context, s *cheat.State) error

	StartFork(ctx context.Context, url string, block *uint64) error
	SetUpstream(ctx context.Context, url string) error
	Fork() *fork.Chain
}

// DevOptions say how a development chain answers.
type DevOptions struct {
	// Manner is the manner for all clients. "": each client gets its own.
	Manner cheat.Manner
	// Initial are the settings that hardhat_reset restores. Nil fields mean a block for each
	// transaction, and no other blocks.
	Initial cheat.Settings
	// AnvilAccounts is the number of the key store's first accounts that Anvil's manner lists; 0: all.
	AnvilAccounts int
	// NoTip makes the node suggest no tip. Otherwise it suggests 1 gwei, unless gas is free.
	NoTip bool
}

// maxInterval bounds the milliseconds between two blocks, so that they fit into a time.Duration.
const maxInterval = 1 << 40

// development has the parts that both manners share. Like node, it has no exported methods.
type development struct {
	*node
	cheats   Cheats
	sender   *submitAPI
	instance atomic.Pointer[common.Hash] // another one after each start and each reset

	// mu is held while a request of Hardhat sends a transaction or uses a snapshot.
	mu struct {
		sync.Mutex
		pools map[uint64][]*types.Transaction // what waited at each snapshot, by the snapshot's id
	}
}

// develop adds the methods of a development chain. The other methods must be registered.
func (n *node) develop(sender *submitAPI) {
	d := &development{node: n, cheats: n.opts.Cheats, sender: sender}
	d.mu.pools = make(map[uint64][]*types.Transaction)
	d.renew()
	n.dev = d
	anvil := &anvilAPI{d}
	n.rpc.Register("anvil", anvil)
	n.rpc.Register("hardhat", &hardhatAPI{d})
	n.rpc.Register("evm", &evmAPI{d})
	n.rpc.Register("eth", &devEthAPI{d})
	n.rpc.Register("debug", &devDebugAPI{d})
	n.rpc.Register("ledger", &forkAPI{n})

	special := map[string]jsonrpc.Func{
		"evm_mine":            jsonrpc.Func1(anvil.evmMine),
		"eth_signTransaction": jsonrpc.Func1(d.signForAnvil),
		"hardhat_metadata":    nil, // Hardhat's plugins take an answer for the sign of Hardhat Network
	}
	for alias, name := range anvilAliases {
		special[alias] = n.rpc.Func(name)
	}
	inAnvil := make(map[string]jsonrpc.Func)
	for _, m := range n.rpc.Methods() {
		switch name := m.Namespace + "_" + m.Name; m.Namespace {
		case "anvil":
			inAnvil["evm_"+m.Name], inAnvil["hardhat_"+m.Name] = n.rpc.Func(name), n.rpc.Func(name)
			d.split(name, n.rpc.Func(name), nil)
		case "hardhat":
			if _, both := inAnvil[name]; !both {
				inAnvil[name] = nil
			}
		}
	}
	maps.Copy(inAnvil, special)
	for name, f := range inAnvil {
		d.split(name, f, n.rpc.Func(name))
	}
	version := func(m cheat.Manner) jsonrpc.Func { return jsonrpc.Getter0(func() string { return d.version(m) }) }
	d.split("web3_clientVersion", version(cheat.Anvil), version(cheat.Hardhat))
	d.split("eth_accounts", jsonrpc.Getter0(d.accountsOfAnvil), n.rpc.Func("eth_accounts"))
	for name, reason := range refusedMethods {
		d.split(name, func(context.Context, []json.RawMessage) (any, error) {
			return nil, jsonrpc.Errorf(codeNotSupported, "%s is not supported: %s", name, reason)
		}, nil)
	}
	n.rpc.SetHook(d.hook)
}

// anvilAliases are further names of Anvil's methods.
var anvilAliases = map[string]string{
	"anvil_setERC20Balance": "anvil_dealERC20",
	"evm_setAccountNonce":   "anvil_setNonce",
	"tenderly_addBalance":   "anvil_addBalance",
	"tenderly_setBalance":   "anvil_setBalance",
}

// refusedMethods are the methods of Anvil that the node cannot imitate, with the reasons.
var refusedMethods = map[string]string{
	"anvil_impersonateSignature": "contracts would need another ecrecover than Ethereum's; anvil_impersonateAccount sends for an account",
	"anvil_setFeeToken":          "the chain is not Tempo",
	"anvil_setValidatorFeeToken": "the chain is not Tempo",
	"anvil_setFeeAmmLiquidity":   "the chain is not Tempo",
	"eth_getWork":                "the chain has no proof of work",
	"eth_submitWork":             "the chain has no proof of work",
	"eth_submitHashrate":         "the chain has no proof of work",
}

// split registers a method that depends on the manner. A nil Func means that the manner lacks the
// method.
func (d *development) split(name string, anvil, hardhat jsonrpc.Func) {
	d.rpc.RegisterFunc(name, func(ctx context.Context, params []json.RawMessage) (any, error) {
		switch inHardhat := d.isHardhat(ctx); {
		case inHardhat && hardhat == nil:
			return nil, jsonrpc.Errorf(codeNotSupported, "Method %s is not supported", name)
		case inHardhat:
			return hardhat(ctx, params)
		case anvil == nil:
			return nil, jsonrpc.Errorf(jsonrpc.CodeMethodNotFound, "the method %s is Hardhat Network's, and the node answers this client as Anvil; see `ledgerd dev --manner`", name)
		}
		return anvil(ctx, params)
	})
}

// mannerOf returns the manner for a request. Hardhat 2 calls itself "hardhat 2.29.1" in the header
// User-Agent, and Hardhat 3 "Hardhat 3.18.0".
func (d *development) mannerOf(ctx context.Context) cheat.Manner {
	if d.opts.Dev.Manner != "" {
		return d.opts.Dev.Manner
	}
	if name, _, _ := strings.Cut(jsonrpc.CallerOf(ctx).Agent, " "); strings.EqualFold(name, "hardhat") {
		return cheat.Hardhat
	}
	return cheat.Anvil
}

func (d *development) isHardhat(ctx context.Context) bool { return d.mannerOf(ctx) == cheat.Hardhat }

// hook is the jsonrpc.Hook of a development chain.
func (d *development) hook(ctx context.Context, method string, params []json.RawMessage, next jsonrpc.Func) (any, error) {
	manner := d.mannerOf(ctx)
	namespace, name, _ := strings.Cut(method, "_")
	cheating := namespace == "anvil" || namespace == "hardhat" || namespace == "evm" || namespace == "tenderly"
	// Hardhat's reads count too, because estimates and the pending block have the next block's time.
	if manner != d.cheats.Mining().Manner && (manner == cheat.Hardhat || cheating && !isQuestion(name) || strings.HasPrefix(method, "eth_send")) {
		if err := d.change(ctx, cheat.Settings{Manner: &manner}); err != nil {
			return nil, err
		}
		if err := d.cheats.MineWaiting(ctx); err != nil { // the pool was about to order them
			return nil, err
		}
	}
	result, err := d.toUpstream(ctx, method, params, next)
	switch {
	case !cheating && namespace != "eth" && namespace != "personal":
	case manner == cheat.Anvil:
		err = d.anvilError(params, err)
	case err != nil:
		err = d.hardhatError(ctx, params, err)
	case method == "eth_getBlockByNumber" && string(params[0]) == `"pending"`:
		if b, ok := result.(*block); ok && b != nil {
			b.Number = nil
		}
	}
	return result, err
}

// isQuestion reports whether a method of Anvil only reads.
func isQuestion(name string) bool {
	return strings.HasPrefix(name, "get") || name == "metadata" || name == "nodeInfo" || name == "dumpState"
}

// version returns the answer of web3_clientVersion. Tools look at its first letters.
func (d *development) version(m cheat.Manner) string {
	if m == cheat.Hardhat {
		return "HardhatNetwork-compatible-" + d.clientVersion()
	}
	return "anvil-compatible-" + d.clientVersion()
}

// renew gives the chain another instance id.
func (d *development) renew() {
	var id common.Hash
	_, _ = rand.Read(id[:]) // never fails
	d.instance.Store(&id)
}

// devMetadata describes a run of the node.
type devMetadata struct {
	ClientVersion     string      `json:"clientVersion"`
	ChainID           uint64      `json:"chainId"`
	InstanceID        common.Hash `json:"instanceId"` // another one after each start of the node and each reset
	LatestBlockNumber uint64      `json:"latestBlockNumber"`
	LatestBlockHash   common.Hash `json:"latestBlockHash"`
	ForkedNetwork     *forkOrigin `json:"forkedNetwork,omitempty"`
}

// forkOrigin is the last block of the chain that this one continues.
type forkOrigin struct {
	ChainID     uint64      `json:"chainId"`
	BlockNumber uint64      `json:"forkBlockNumber"`
	BlockHash   common.Hash `json:"forkBlockHash"`
}

func (d *development) metadata(manner cheat.Manner) devMetadata {
	head := d.backend.CurrentHeader()
	m := devMetadata{d.version(manner), d.chainID(), *d.instance.Load(), head.Number.Uint64(), head.Hash(), nil}
	if chain := d.cheats.Fork(); chain != nil {
		last := chain.Header()
		m.ForkedNetwork = &forkOrigin{chain.ChainID(), last.Number.Uint64(), last.Hash()}
	}
	return m
}

func (d *development) chainID() uint64 { return d.backend.ChainConfig().ChainID.Uint64() }

func (d *development) do(ctx context.Context, c cheat.Command) error {
	_, err := d.cheats.Cheat(ctx, &c)
	return err
}

func (d *development) change(ctx context.Context, s cheat.Settings) error {
	return d.do(ctx, cheat.Command{Change: &s})
}

func (d *development) set(ctx context.Context, address common.Address, a cheat.Account) error {
	if wei := a.Balance.ToInt(); wei != nil && (wei.Sign() < 0 || wei.BitLen() > 256) {
		return invalidParams("the balance must be an unsigned number of 256 bits")
	}
	return d.do(ctx, cheat.Command{Set: map[common.Address]cheat.Account{address: a}})
}

// rewind carries out a command that removes blocks, and returns the filters to before them.
func (d *development) rewind(ctx context.Context, c cheat.Command) (ledger.CheatResult, error) {
	before, _ := d.cheats.Rewound(0)
	r, err := d.cheats.Cheat(ctx, &c)
	if times, lowest := d.cheats.Rewound(before); times > before {
		d.filters.moveCursors(func(next uint64) uint64 { return min(next, lowest+1) })
	}
	return r, err
}

// reset empties the pool, and returns to the first block or continues another chain.
func (d *development) reset(ctx context.Context, options *forking) error {
	if options != nil && options.Forking != nil {
		options = options.Forking
	}
	if options != nil && options.URL == "" && options.Block != nil {
		chain := d.cheats.Fork()
		if chain == nil {
			return invalidParams("Forking not enabled and RPC URL not provided to start forking")
		}
		options.URL = chain.URL()
	}
	d.dropAll(nil)
	d.renew()
	if options == nil || options.URL == "" {
		_, err := d.rewind(ctx, cheat.Command{Reset: true})
		return err
	}
	err := d.cheats.StartFork(ctx, options.URL, (*uint64)(options.Block))
	if err == nil {
		first := d.backend.CurrentHeader().Number.Uint64() + 1
		d.filters.moveCursors(func(uint64) uint64 { return first })
	}
	return err
}

// pooledAll returns the transactions of the pool, ascending by their arrival.
func (d *development) pooledAll() (all []*types.Transaction) {
	pending, queued := d.pool.Content()
	for _, content := range []map[common.Address][]*types.Transaction{pending, queued} {
		for _, txs := range content {
			all = append(all, txs...)
		}
	}
	slices.SortFunc(all, func(a, b *types.Transaction) int { return a.Time().Compare(b.Time()) })
	return all
}

// dropAll removes the transactions of an account from the pool; nil: of all accounts.
func (d *development) dropAll(of *common.Address) {
	for _, tx := range d.pooledAll() {
		if from, _ := types.Sender(d.signer, tx); of == nil || *of == from {
			d.pool.Drop(tx.Hash())
		}
	}
}

// tip returns the tip that the node suggests, in wei. Only a development chain suggests one, as the
// programs that it imitates do.
func (n *node) tip() *big.Int {
	if n.dev == nil || n.opts.Dev.NoTip || n.backend.BaseFee().Sign() == 0 {
		return new(big.Int)
	}
	return big.NewInt(params.GWei)
}

// announced returns the first block from number on that subscriptions and filters announce. idle says
// whether anybody wants to hear of idle blocks.
func (n *node) announced(number uint64, idle bool) uint64 {
	if n.dev == nil {
		return number
	}
	return n.dev.cheats.Announced(number, idle)
}

// withState is Backend.WithState for the block h, which ref names. On a development chain, the state of
// "pending" includes the waiting transactions.
func (n *node) withState(ctx context.Context, ref *gethrpc.BlockNumberOrHash, h *types.Header, f func(*state.StateDB) error) error {
	if n.dev != nil && isPending(ref) {
		if waiting, _ := n.pool.Stats(); waiting > 0 {
			return n.dev.cheats.WithPending(ctx, func(_ *types.Block, st *state.StateDB) error { return f(st) })
		}
	}
	return n.backend.WithState(ctx, h, f)
}

// pendingBlock returns the block that the waiting transactions would make; nil if the state cannot be
// read.
func (d *development) pendingBlock() (pending *types.Block) {
	ctx, cancel := context.WithTimeout(context.Background(), d.opts.CallTimeout)
	defer cancel()
	err := d.cheats.WithPending(ctx, func(b *types.Block, _ *state.StateDB) error {
		pending = b
		return nil
	})
	if err != nil {
		d.opts.Logger.Warn("no pending block", "err", err)
		return nil
	}
	return pending
}
