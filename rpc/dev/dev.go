package dev

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/ledger"
	devchain "ledgerd/ledger/dev"
	"ledgerd/ledger/dev/cheat"
	"ledgerd/ledger/dev/fork"
	"ledgerd/rpc"
	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/query"
	"ledgerd/rpc/registry"
)

// Cheats is a development chain, whose clock, accounts and head obey the clients. *devchain.Chain
// implements it, and describes the methods. They may be called concurrently.
type Cheats interface {
	// Pending returns the head with the open block.
	Pending() ledger.Moment
	Cheat(ctx context.Context, c *cheat.Command) (devchain.CheatResult, error)
	Snapshots() map[uint64]uint64
	Rewound(since int) (times int, lowest uint64)

	Mining() devchain.Mining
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

// Options say how a development chain answers.
type Options struct {
	// Manner is the manner for all clients. "": each client gets its own.
	Manner cheat.Manner
	// Initial are the settings that hardhat_reset restores. Nil fields mean a block for each
	// transaction, and no other blocks.
	Initial cheat.Settings
	// AnvilAccounts is the number of the key store's first accounts that Anvil's manner lists; 0: all.
	AnvilAccounts int
	// NoTip makes the node suggest no tip. Otherwise it suggests 1 gwei, unless gas is free.
	NoTip bool
	// Contracts names custom errors in Hardhat's manner; nil: they have no names.
	Contracts *registry.Registry
}

// maxInterval bounds the milliseconds between two blocks, so that they fit into a time.Duration.
const maxInterval = 1 << 40

// codeNotSupported (EIP-1474) means that the node knows a method, and refuses it.
const codeNotSupported = -32004

// development has the parts that both manners share. It has no exported methods, because they would
// become RPC methods of the receivers that embed it.
type development struct {
	backend rpc.Backend
	cheats  Cheats
	pool    rpc.Pool
	keys    rpc.KeyStore
	opts    Options

	chain    *query.Chain
	steps    rpc.Steps
	instance atomic.Pointer[common.Hash] // another one after each start and each reset

	// signing is held from the choice of a nonce until the transaction is in the pool. Otherwise
	// two requests could choose the same nonce. It is taken before mu.
	signing sync.Mutex
	// mu is held while a request of Hardhat sends a transaction or uses a snapshot.
	mu struct {
		sync.Mutex
		pools map[uint64][]*types.Transaction // what waited at each snapshot, by the snapshot's id
	}
}

// New is rpc.New for a development chain. cheats is the same chain as backend. base must have a
// KeyStore.
func New(server *jsonrpc.Server, backend rpc.Backend, pool rpc.Pool, log rpc.SharedLog, base rpc.Options, cheats Cheats, opts Options) (*rpc.Service, error) {
	d := &development{backend: backend, cheats: cheats, pool: pool, keys: base.KeyStore, opts: opts}
	d.mu.pools = make(map[uint64][]*types.Transaction)
	d.renew()
	base.Mode, base.Feed.Rewound = mode{d}, cheats.Rewound
	base.MaxQueueBytes = cmp.Or(base.MaxQueueBytes, 256<<20) // one call can make as many blocks as other chains in a day
	service, err := rpc.New(server, backend, warmingPool{pool, d}, log, base)
	if err != nil {
		return nil, err
	}
	d.chain, d.steps = service.Query(), service.Steps()
	d.register(server)
	return service, nil
}

// register adds the methods of a development chain, and replaces some methods of package rpc.
func (d *development) register(server *jsonrpc.Server) {
	server.RegisterFunc("eth_sendTransaction", jsonrpc.Func1(d.sendTransaction))
	server.RegisterFunc("eth_gasPrice", jsonrpc.Getter0(d.gasPrice))
	server.RegisterFunc("eth_maxPriorityFeePerGas", jsonrpc.Getter0(func() *hexutil.Big { return (*hexutil.Big)(d.tip()) }))

	anvil := &anvilAPI{d}
	server.Register("anvil", anvil)
	server.Register("hardhat", &hardhatAPI{d})
	server.Register("evm", &evmAPI{d})
	server.Register("eth", &devEthAPI{d})
	server.Register("debug", &devDebugAPI{d})
	server.Register("ledger", &forkAPI{d})

	special := map[string]jsonrpc.Func{
		"evm_mine":            jsonrpc.Func1(anvil.evmMine),
		"eth_signTransaction": jsonrpc.Func1(d.signForAnvil),
		"hardhat_metadata":    nil, // Hardhat's plugins take an answer for the sign of Hardhat Network
	}
	for alias, name := range anvilAliases {
		special[alias] = server.Func(name)
	}
	inAnvil := make(map[string]jsonrpc.Func)
	for _, m := range server.Methods() {
		switch name := m.Namespace + "_" + m.Name; m.Namespace {
		case "anvil":
			inAnvil["evm_"+m.Name], inAnvil["hardhat_"+m.Name] = server.Func(name), server.Func(name)
			d.split(name, server.Func(name), nil)
		case "hardhat":
			if _, both := inAnvil[name]; !both {
				inAnvil[name] = nil
			}
		}
	}
	maps.Copy(inAnvil, special)
	for name, f := range inAnvil {
		d.split(name, f, server.Func(name))
	}
	version := func(m cheat.Manner) jsonrpc.Func { return jsonrpc.Getter0(func() string { return d.version(m) }) }
	d.split("web3_clientVersion", version(cheat.Anvil), version(cheat.Hardhat))
	d.split("eth_accounts", jsonrpc.Getter0(d.accountsOfAnvil), server.Func("eth_accounts"))
	for name, reason := range refusedMethods {
		d.split(name, func(context.Context, []json.RawMessage) (any, error) {
			return nil, jsonrpc.Errorf(codeNotSupported, "%s is not supported: %s", name, reason)
		}, nil)
	}
	server.SetHook(d.hook) // a development chain does not catch up with other nodes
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
	d.chain.Server.RegisterFunc(name, func(ctx context.Context, params []json.RawMessage) (any, error) {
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
	if d.opts.Manner != "" {
		return d.opts.Manner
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
	if manner == cheat.Hardhat {
		quoteBlockNumber(method, params)
	}
	result, err := d.toUpstream(ctx, method, params, next)
	switch {
	case !cheating && namespace != "eth" && namespace != "personal":
	case manner == cheat.Anvil:
		err = d.anvilError(params, err)
	case err != nil:
		err = d.hardhatError(ctx, params, err)
	case method == "eth_getBlockByNumber" && string(params[0]) == `"pending"`:
		if b, ok := result.(*ethjson.Block); ok && b != nil {
			b.Number = nil
		}
	}
	return result, err
}

// quoteBlockNumber turns a block that is given as a JSON number into a quantity. Hardhat takes both.
func quoteBlockNumber(method string, params []json.RawMessage) {
	about, ok := upstreamMethods[method]
	if !ok || about.subject != aboutBlock && about.subject != aboutState || len(params) <= about.position {
		return
	}
	if number, err := strconv.ParseUint(string(params[about.position]), 10, 64); err == nil {
		params[about.position] = fmt.Appendf(nil, `"%#x"`, number)
	}
}

// isQuestion reports whether a method of Anvil only reads.
func isQuestion(name string) bool {
	return strings.HasPrefix(name, "get") || name == "metadata" || name == "nodeInfo" || name == "dumpState"
}

// version returns the answer of web3_clientVersion. Tools look at its first letters.
func (d *development) version(m cheat.Manner) string {
	if m == cheat.Hardhat {
		return "HardhatNetwork-compatible-" + d.steps.ClientVersion()
	}
	return "anvil-compatible-" + d.steps.ClientVersion()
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
		return ethjson.InvalidParams("the balance must be an unsigned number of 256 bits")
	}
	return d.do(ctx, cheat.Command{Set: map[common.Address]cheat.Account{address: a}})
}

// rewind carries out a command that removes blocks, and returns the filters to before them.
func (d *development) rewind(ctx context.Context, c cheat.Command) (devchain.CheatResult, error) {
	before, _ := d.cheats.Rewound(0)
	r, err := d.cheats.Cheat(ctx, &c)
	if times, lowest := d.cheats.Rewound(before); times > before {
		d.steps.MoveFilters(func(next uint64) uint64 { return min(next, lowest+1) })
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
			return ethjson.InvalidParams("Forking not enabled and RPC URL not provided to start forking")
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
		d.steps.MoveFilters(func(uint64) uint64 { return first })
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
		if from, _ := types.Sender(d.chain.Signer, tx); of == nil || *of == from {
			d.pool.Drop(tx.Hash())
		}
	}
}
