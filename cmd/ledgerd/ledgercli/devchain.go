package ledgercli

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/big"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	gethmath "github.com/ethereum/go-ethereum/common/math"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"
	"github.com/spf13/pflag"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/contracts"
	"ledgerd/ledger"
	"ledgerd/ledger/dev"
	"ledgerd/ledger/dev/cheat"
	"ledgerd/ledger/genesis"
	"ledgerd/node"
	"ledgerd/node/devkeys"
	"ledgerd/node/home"
	"ledgerd/node/specs"
	"ledgerd/rpc"
)

const (
	// defaultDevBaseFee is Anvil's. Some libraries read a base fee of 0 as "no EIP-1559".
	defaultDevBaseFee = params.GWei

	maxDevAccounts = 10_000

	// The default numbers of accounts.
	anvilAccounts   = 10
	hardhatAccounts = 20
)

// devChainFlags describe a new development chain. An existing chain must agree with those that are
// given.
type devChainFlags struct {
	chainID   uint64
	accounts  int
	listed    int    // the most accounts that the banner and Anvil's manner list
	balance   uint64 // ether
	mnemonic  string
	words     string // of a random mnemonic; "": the mnemonic is not random
	path      string
	baseFee   uint64 // wei
	gasLimit  uint64
	codeSize  uint64 // bytes
	timestamp uint64 // seconds; 0: now
	number    uint64 // of the first head
	initFile  string
	engine    string
	params    []string // of the engine

	anyGas, anyCode, capGas, noDeployer, consortium bool

	coinbase common.Address
	alloc    types.GenesisAlloc // of initFile
	apps     []string           // beside the ledger
}

func (f *devChainFlags) register(flags *pflag.FlagSet, optional *optionalValues) {
	flags.Uint64Var(&f.chainID, "chain-id", cli.DefaultChainID, "chain id; only for a new chain")
	flags.IntVarP(&f.accounts, "accounts", "a", 0, "number of funded accounts; by default 20 for Hardhat, and the first 10 for other clients; only for a new chain")
	flags.Uint64Var(&f.balance, "balance", 10_000, "ether of each account; only for a new chain")
	flags.StringVarP(&f.mnemonic, "mnemonic", "m", devkeys.Mnemonic, "phrase from which the accounts' keys are derived (BIP-39)")
	flags.StringVar(&f.path, "derivation-path", devkeys.Path, "path of the keys, without the account's number (BIP-32)")
	flags.Uint64Var(&f.baseFee, "base-fee", defaultDevBaseFee, "base fee of the first block in wei; 0 makes gas free; only for a new chain")
	flags.Uint64Var(&f.timestamp, "timestamp", 0, "time of the first block, in seconds since 1970; 0: now; only for a new chain")
	flags.Uint64Var(&f.gasLimit, "gas-limit", genesis.DefaultGasLimit, "gas limit of a block; only for a new chain")
	flags.BoolVar(&f.consortium, "consortium", false, "use the rules of a new network: its block period, gas budgets and limits, free gas, permissions, and only transactions with a chain id; only for a new chain")
	flags.BoolVar(&f.anyGas, "disable-block-gas-limit", false, "give blocks the greatest gas limit; only for a new chain")
	flags.BoolVar(&f.capGas, "enable-tx-gas-limit", false, "refuse transactions above 16,777,216 gas (EIP-7825); only for a new chain")
	flags.Uint64Var(&f.codeSize, "code-size-limit", params.MaxCodeSize, "maximum size of a new contract's code, in `BYTES`; only for a new chain")
	flags.BoolVar(&f.anyCode, "disable-code-size-limit", false, "let only gas bound the size of a new contract; only for a new chain")
	flags.BoolVar(&f.noDeployer, "disable-default-create2-deployer", false, "leave out the deterministic deployment proxy; only for a new chain")
	flags.Uint64Var(&f.number, "number", 0, "begin at block `N`, after empty blocks; only for a new chain")
	flags.StringVar(&f.initFile, "init", "", "take accounts, chain id, gas limit, base fee, coinbase, number and time from the genesis in `FILE`; only for a new chain")
	flags.StringVar(&f.engine, "engine", network.DefaultEngine, "engine of the log, with this node as its one member; only for a new chain")
	flags.StringArrayVar(&f.params, "param", nil, cli.ParamUsage+"; only for a new chain")
	optional.add(&f.words, "mnemonic-random", "12", "make a random mnemonic of so many `WORDS`")
}

// maxDevNumber is the greatest integer of JavaScript.
const maxDevNumber = 1<<53 - 1

// check fills in what the manner and other flags mean for the chain. A flag that is given wins over
// --init, that over --consortium, and that over the manner.
func (f *devChainFlags) check(flags *pflag.FlagSet, manner cheat.Manner) (err error) {
	defaults := map[string]uint64{}
	switch manner {
	case cheat.Anvil:
		defaults = map[string]uint64{"chain-id": 31337, "gas-limit": 30_000_000}
	case cheat.Hardhat:
		defaults = map[string]uint64{"chain-id": 31337, "gas-limit": 60_000_000}
		f.coinbase = common.HexToAddress("0xc014ba5ec014ba5ec014ba5ec014ba5ec014ba5e")
	}
	if f.listed = maxDevAccounts; !flags.Changed("accounts") {
		switch f.accounts = hardhatAccounts; manner {
		case cheat.Anvil:
			f.accounts = anvilAccounts
		case "":
			f.listed = anvilAccounts
		}
	}
	if f.consortium {
		defaults["base-fee"], defaults["gas-limit"] = 0, genesis.DefaultGasLimit
	}
	if f.initFile != "" {
		if err := f.readInit(defaults); err != nil {
			return cli.Usagef("--init %s: %w", f.initFile, err)
		}
	}
	if f.anyGas {
		if flags.Changed("gas-limit") {
			return cli.Usagef("--disable-block-gas-limit and --gas-limit exclude each other")
		}
		defaults["gas-limit"] = maxDevNumber
	}
	for name, field := range map[string]*uint64{"chain-id": &f.chainID, "gas-limit": &f.gasLimit, "base-fee": &f.baseFee, "timestamp": &f.timestamp, "number": &f.number} {
		if value, ok := defaults[name]; ok && !flags.Changed(name) {
			*field = value
		}
	}
	if f.anyCode {
		if flags.Changed("code-size-limit") {
			return cli.Usagef("--disable-code-size-limit and --code-size-limit exclude each other")
		}
		f.codeSize = genesis.AnyCodeSize
	}
	f.codeSize = min(f.codeSize, genesis.AnyCodeSize) // Anvil's users write any large number
	if f.codeSize < params.MaxCodeSize {
		return cli.Usagef("--code-size-limit %d: want at least %d", f.codeSize, params.MaxCodeSize)
	}
	if f.timestamp > maxDevNumber/1000 {
		return cli.Usagef("--timestamp %d: want at most %d", f.timestamp, uint64(maxDevNumber/1000))
	}
	if f.words == "" {
		return nil
	}
	if flags.Changed("mnemonic") {
		return cli.Usagef("--mnemonic-random and --mnemonic exclude each other")
	}
	words, _ := strconv.Atoi(f.words) // 0 is refused too
	if f.mnemonic, err = devkeys.RandomMnemonic(words); err != nil {
		return cli.Usagef("--mnemonic-random %s: %w", f.words, err)
	}
	return nil
}

// readInit reads the file of --init, and adds its numbers to values by the names of their flags. As in
// Anvil, the file's forks do not count.
func (f *devChainFlags) readInit(values map[string]uint64) error {
	text, err := os.ReadFile(f.initFile)
	if err != nil {
		return err
	}
	var file struct {
		Config                                     struct{ ChainID *gethmath.HexOrDecimal64 }
		GasLimit, BaseFeePerGas, Timestamp, Number *gethmath.HexOrDecimal64
		Coinbase                                   *common.Address
		Alloc                                      types.GenesisAlloc
	}
	if err := json.Unmarshal(text, &file); err != nil {
		return err
	}
	for name, value := range map[string]*gethmath.HexOrDecimal64{
		"chain-id": file.Config.ChainID, "gas-limit": file.GasLimit, "base-fee": file.BaseFeePerGas, "timestamp": file.Timestamp, "number": file.Number,
	} {
		if value != nil {
			values[name] = uint64(*value)
		}
	}
	f.alloc, f.coinbase = file.Alloc, *cmp.Or(file.Coinbase, &f.coinbase)
	return nil
}

// start sets the clock and the head of a chain without blocks.
func (f *devChainFlags) start(ctx context.Context, l *dev.Chain) error {
	if l.CurrentHeader().Number.Sign() > 0 {
		return nil
	}
	var settings cheat.Settings
	if f.timestamp > 0 {
		settings.Clock = &f.timestamp
		if _, err := l.Cheat(ctx, &cheat.Command{Change: &settings}); err != nil {
			return err
		}
	}
	if f.number == 0 {
		return nil
	}
	settings.BaseFee = (*hexutil.Big)(l.BaseFee())
	if _, err := l.Mine(ctx, cheat.Mine{Blocks: f.number}); err != nil {
		return fmt.Errorf("--number: %w", err)
	}
	_, err := l.Cheat(ctx, &cheat.Command{Change: &settings})
	return err
}

// A devChain is a development chain and its accounts.
type devChain struct {
	genesis  *genesis.Genesis
	file     *network.Genesis
	accounts []devkeys.Account
	listed   int
	mnemonic string
	path     string
}

// open returns the chain of a home, or a new one if there is no home. It makes the home if it does
// not exist.
func (f *devChainFlags) open(ctx context.Context, c commands, flags *pflag.FlagSet, h home.Home) (*devChain, error) {
	if f.chainID == 0 || f.chainID > maxDevNumber {
		return nil, cli.Usagef("--chain-id %d: want 1 to %d, which JavaScript can represent", f.chainID, uint64(maxDevNumber))
	}
	if f.accounts < 1 || f.accounts > maxDevAccounts {
		return nil, cli.Usagef("--accounts %d: want 1 to %d", f.accounts, maxDevAccounts)
	}
	accounts, err := devkeys.Derive(f.mnemonic, f.path, f.accounts)
	if err != nil {
		return nil, cli.UsageError(err)
	}
	g, err := f.newGenesis(accounts)
	if err != nil {
		return nil, cli.UsageError(err)
	}
	if err := f.setEngine(c.Program.Catalog(), &g.Network, h); err != nil {
		return nil, cli.UsageError(err)
	}
	chain := &devChain{genesis: g, accounts: accounts, listed: f.listed, mnemonic: f.mnemonic, path: f.path}
	if chain.file, err = g.File(); err != nil || h == "" {
		return chain, err
	}
	prepare := func() error { return node.Prepare(ctx, c.Program, h, chain.file) }
	if err := h.Create(c.devConfig(f.consortium).TOML(), chain.file.Text, prepare); err != nil && !errors.Is(err, home.ErrExists) {
		return nil, err
	}
	stored, err := c.LoadHome(h)
	if err != nil {
		return nil, err
	}
	chain.file = stored.Genesis
	if chain.genesis, err = genesis.Parse(chain.file.Text); err != nil {
		return nil, cli.Usagef("%s: %w", h.Genesis(), err)
	}
	if err := f.compare(flags, g, chain.genesis); err != nil {
		return nil, fmt.Errorf("%s %w; use another --datadir", h, err)
	}
	chain.accounts, err = f.funded(chain.genesis)
	if err != nil {
		return nil, fmt.Errorf("%s %w", h, err)
	}
	return chain, nil
}

// needsHome reports whether the engine has members, whose keys lie in a home.
func (f *devChainFlags) needsHome(catalog specs.Catalog) bool {
	kind, err := catalog.Engine(f.engine)
	return err == nil && !kind.SingleNode
}

// setEngine completes the section of a new network. If the engine has members, this node is the only
// one, and setEngine makes its key.
func (f *devChainFlags) setEngine(catalog specs.Catalog, n *network.Config, h home.Home) (err error) {
	if n.Params, err = cli.Assignments("param", f.params); err != nil {
		return err
	}
	n.Engine = f.engine
	if kind, _ := catalog.Engine(f.engine); kind.Addresses > 0 {
		return fmt.Errorf("--engine %s needs ports of its own; use `ledgerd testnet up --nodes 1 --engine %[1]s`", f.engine)
	}
	if f.needsHome(catalog) {
		key, err := home.ReadKey(h.NodeKey())
		if errors.Is(err, fs.ErrNotExist) {
			if err = os.MkdirAll(string(h), 0o755); err == nil {
				key, err = home.NewKey(h.NodeKey())
			}
		}
		if err != nil {
			return err
		}
		n.Members = []network.Member{{Name: "dev", NodeKey: network.HexKey(key.Public().(ed25519.PublicKey))}}
	}
	return catalog.Complete(n)
}

func (f *devChainFlags) newGenesis(accounts []devkeys.Account) (*genesis.Genesis, error) {
	g := genesis.Dev(f.chainID, devkeys.AddressesOf(accounts))
	for _, a := range accounts {
		g.Alloc[a.Address] = types.Account{Balance: new(big.Int).Mul(new(big.Int).SetUint64(f.balance), big.NewInt(params.Ether))}
	}
	maps.Copy(g.Alloc, f.alloc)
	if f.noDeployer {
		delete(g.Alloc, contracts.DeterministicProxyAddress)
	}
	g.Coinbase, g.Ledger.Cheats, g.Ledger.MaxTxBytes = f.coinbase, true, cheat.MaxTxBytes
	if f.consortium {
		g.Ledger.MaxTxBytes = 0
		setConsortiumRules(g, devkeys.AddressesOf(accounts))
	} else if !f.capGas {
		g.Ledger.MaxTxGas = maxDevNumber // only the block bounds a transaction
	}
	if f.codeSize > params.MaxCodeSize {
		g.Ledger.MaxCodeSize = f.codeSize
	}
	if g.Timestamp = f.timestamp; g.Timestamp == 0 {
		g.Timestamp = uint64(time.Now().Unix()) // suites take the head's time as the present
	}
	g.BaseFee = new(big.Int).SetUint64(f.baseFee)
	g.GasLimit = f.gasLimit
	g.Network.Add(append(slices.Clip(f.apps), consensus.AppAtomic)...)
	g.Network.Applications[consensus.AppAtomic][ledger.App] = "true"
	return g, g.Validate()
}

// compare returns a cli.ErrOtherChain if a given flag asks for something else than the stored chain.
func (f *devChainFlags) compare(flags *pflag.FlagSet, want, stored *genesis.Genesis) error {
	for _, c := range []struct {
		flag         string
		stored, want any
	}{
		{"chain-id", stored.Config.ChainID, want.Config.ChainID},
		{"base-fee", stored.FixedBaseFee(), want.FixedBaseFee()},
		{"gas-limit", stored.GasLimit, want.GasLimit},
		{"code-size-limit", max(stored.Ledger.MaxCodeSize, params.MaxCodeSize), f.codeSize},
		{"disable-code-size-limit", stored.Ledger.MaxCodeSize == genesis.AnyCodeSize, f.anyCode},
		{"consortium", stored.Ledger.BlockPeriod > 0, f.consortium},
		{"engine", stored.Network.Engine, want.Network.Engine},
		{"param", stored.Network.Params, want.Network.Params},
		{"timestamp", stored.Timestamp, want.Timestamp},
	} {
		if s, w := fmt.Sprint(c.stored), fmt.Sprint(c.want); flags.Changed(c.flag) && s != w {
			return fmt.Errorf("%w: its genesis.json has %s for --%s, not %s", cli.ErrOtherChain, s, c.flag, w)
		}
	}
	for _, app := range f.apps {
		if flags.Changed(app) && !stored.Network.Spec().Runs(app) {
			return fmt.Errorf("%w: it was made without --%s", cli.ErrOtherChain, app)
		}
	}
	accounts, err := f.funded(stored)
	if err != nil {
		return err
	}
	if flags.Changed("accounts") && len(accounts) != f.accounts {
		return fmt.Errorf("%w: it has %d accounts, not %d", cli.ErrOtherChain, len(accounts), f.accounts)
	}
	if have := stored.Alloc[accounts[0].Address].Balance; flags.Changed("balance") && have.Cmp(want.Alloc[accounts[0].Address].Balance) != 0 {
		return fmt.Errorf("%w: its accounts began with %s ether, not %d", cli.ErrOtherChain, ether(have), f.balance)
	}
	return nil
}

// funded returns the accounts of the mnemonic that a stored chain has funded.
func (f *devChainFlags) funded(stored *genesis.Genesis) ([]devkeys.Account, error) {
	accounts, err := devkeys.Derive(f.mnemonic, f.path, len(stored.Alloc))
	if err != nil {
		return nil, err
	}
	for i, a := range accounts {
		if _, ok := stored.Alloc[a.Address]; !ok {
			accounts = accounts[:i]
			break
		}
	}
	if len(accounts) == 0 {
		return nil, fmt.Errorf("%w: its accounts have another --mnemonic or --derivation-path", cli.ErrOtherChain)
	}
	return accounts, nil
}

func (c *devChain) shown() []devkeys.Account { return c.accounts[:min(c.listed, len(c.accounts))] }

// print writes the accounts in Anvil's format, which scripts already parse.
func (c *devChain) print(w io.Writer) {
	fmt.Fprintf(w, "Available Accounts\n==================\n\n")
	for i, a := range c.shown() {
		fmt.Fprintf(w, "(%d) %s (%s ETH)\n", i, a.Address, ether(c.genesis.Alloc[a.Address].Balance))
	}
	fmt.Fprintf(w, "\nPrivate Keys\n==================\n\n")
	for i, a := range c.shown() {
		fmt.Fprintf(w, "(%d) %s\n", i, a.Hex())
	}
	fmt.Fprintf(w, "\nWallet\n==================\nMnemonic:          %s\nDerivation path:   %s\n", c.mnemonic, c.path)
	fmt.Fprintf(w, "\nChain ID\n==================\n\n%v\n\nBase Fee\n==================\n\n%v\n\nGas Limit\n==================\n\n%d\n\n",
		c.genesis.Config.ChainID, c.genesis.FixedBaseFee(), c.genesis.GasLimit)
}

// writeConfig writes the accounts and the parameters to a file, in the format of Anvil's --config-out.
func (c *devChain) writeConfig(name string) error {
	keys := make([]string, len(c.shown()))
	for i, a := range c.shown() {
		keys[i] = a.Hex()
	}
	fee := c.genesis.FixedBaseFee().Dec()
	text, err := json.Marshal(map[string]any{
		"available_accounts": devkeys.AddressesOf(c.shown()), "private_keys": keys,
		"wallet":   map[string]string{"mnemonic": c.mnemonic, "derivation_path": c.path},
		"base_fee": fee, "gas_price": fee, "gas_limit": fmt.Sprint(c.genesis.GasLimit), "genesis_timestamp": fmt.Sprint(c.genesis.Timestamp),
	})
	if err != nil {
		return err
	}
	return home.WriteFile(name, text, 0o600)
}

// ether returns an amount of wei in ether, with all 18 digits after the point.
func ether(wei *big.Int) string {
	whole, rest := new(big.Int).QuoRem(wei, big.NewInt(params.Ether), new(big.Int))
	return fmt.Sprintf("%v.%018v", whole, rest)
}

// signer signs for the accounts of a development chain.
type signer []devkeys.Account

var _ rpc.KeyStore = signer(nil)

// Accounts implements rpc.KeyStore.
func (s signer) Accounts() []common.Address { return devkeys.AddressesOf(s) }

// Sign implements rpc.KeyStore.
func (s signer) Sign(account common.Address, hash []byte) ([]byte, error) {
	for _, a := range s {
		if a.Address == account {
			return crypto.Sign(hash, a.Key)
		}
	}
	return nil, rpc.ErrUnknownAccount
}
