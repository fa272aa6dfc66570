package ledgercli

import (
	"errors"
	"fmt"
	"io"
	"math/big"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"
	"github.com/spf13/pflag"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus/network"
	"ledgerd/ledger/genesis"
	"ledgerd/node/devkeys"
	"ledgerd/node/home"
	"ledgerd/rpc"
)

const (
	// defaultDevBaseFee is Anvil's. Some libraries read a base fee of 0 as "no EIP-1559".
	defaultDevBaseFee = params.GWei

	maxDevAccounts = 10_000
)

// devChainFlags describe a new development chain. An existing chain must agree with those that are
// given.
type devChainFlags struct {
	chainID   uint64
	blockTime string
	accounts  int
	balance   uint64 // ether
	mnemonic  string
	path      string
	baseFee   uint64 // wei
	gasLimit  uint64
	timestamp uint64   // seconds; 0: now
	apps      []string // beside the ledger
}

func (f *devChainFlags) register(flags *pflag.FlagSet) {
	flags.Uint64Var(&f.chainID, "chain-id", cli.DefaultChainID, "chain id; only for a new chain")
	flags.StringVarP(&f.blockTime, "block-time", "b", "0s", "make an empty block after `TIME` without a block, such as 1s; 0s: never; only for a new chain")
	flags.IntVarP(&f.accounts, "accounts", "a", 10, "number of funded accounts; only for a new chain")
	flags.Uint64Var(&f.balance, "balance", 10_000, "ether of each account; only for a new chain")
	flags.StringVarP(&f.mnemonic, "mnemonic", "m", devkeys.Mnemonic, "phrase from which the accounts' keys are derived (BIP-39)")
	flags.StringVar(&f.path, "derivation-path", devkeys.Path, "path of the keys, without the account's number (BIP-32)")
	flags.Uint64Var(&f.baseFee, "base-fee", defaultDevBaseFee, "base fee of every block in wei; only for a new chain")
	flags.Uint64Var(&f.timestamp, "timestamp", 0, "time of the first block, in seconds since 1970; 0: now; only for a new chain")
	flags.Uint64Var(&f.gasLimit, "gas-limit", genesis.DefaultGasLimit, "gas limit of a block; only for a new chain")
}

// A devChain is a development chain and its accounts.
type devChain struct {
	genesis  *genesis.Genesis
	file     *network.Genesis
	accounts []devkeys.Account
	mnemonic string
	path     string
}

// open returns the chain of a home, or a new one if there is no home. It makes the home if it does
// not exist.
func (f *devChainFlags) open(c commands, flags *pflag.FlagSet, h home.Home) (*devChain, error) {
	if f.chainID == 0 || f.chainID > 1<<53-1 {
		return nil, cli.Usagef("--chain-id %d: want 1 to %d, which JavaScript can represent", f.chainID, uint64(1<<53-1))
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
	if err := c.Program.Catalog().Complete(&g.Network); err != nil {
		return nil, err
	}
	chain := &devChain{genesis: g, accounts: accounts, mnemonic: f.mnemonic, path: f.path}
	if chain.file, err = g.File(); err != nil || h == "" {
		return chain, err
	}
	if err := h.Create(c.devConfig().TOML(), chain.file.Text, nil); err != nil && !errors.Is(err, home.ErrExists) {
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

func (f *devChainFlags) newGenesis(accounts []devkeys.Account) (*genesis.Genesis, error) {
	text := f.blockTime
	if strings.Trim(text, "0123456789") == "" {
		text += "s" // as Anvil has it
	}
	blockTime, err := heartbeatSeconds(text)
	if err != nil {
		return nil, fmt.Errorf("--block-time %q: %w", text, err)
	}
	g := genesis.Dev(f.chainID, devkeys.AddressesOf(accounts))
	for _, a := range accounts {
		g.Alloc[a.Address] = types.Account{Balance: new(big.Int).Mul(new(big.Int).SetUint64(f.balance), big.NewInt(params.Ether))}
	}
	g.Ledger.Heartbeat = blockTime
	g.Ledger.Cheats = true
	if g.Timestamp = f.timestamp; g.Timestamp == 0 {
		g.Timestamp = uint64(time.Now().Unix()) // suites take the head's time as the present
	}
	g.BaseFee = new(big.Int).SetUint64(f.baseFee)
	g.GasLimit = f.gasLimit
	g.Network.Add(f.apps...)
	return g, g.Validate()
}

// compare returns an cli.ErrOtherChain if a given flag asks for something else than the stored chain.
func (f *devChainFlags) compare(flags *pflag.FlagSet, want, stored *genesis.Genesis) error {
	for _, c := range []struct {
		flag         string
		stored, want any
	}{
		{"chain-id", stored.Config.ChainID, want.Config.ChainID},
		{"block-time", time.Duration(stored.Ledger.Heartbeat) * time.Second, time.Duration(want.Ledger.Heartbeat) * time.Second},
		{"base-fee", stored.FixedBaseFee(), want.FixedBaseFee()},
		{"gas-limit", stored.GasLimit, want.GasLimit},
		{"timestamp", stored.Timestamp, want.Timestamp},
	} {
		if s, w := fmt.Sprint(c.stored), fmt.Sprint(c.want); flags.Changed(c.flag) && s != w {
			return fmt.Errorf("%w: its genesis.json has %s for --%s, not %s", cli.ErrOtherChain, s, c.flag, w)
		}
	}
	for _, app := range f.apps {
		if flags.Changed(app) && !stored.Network.Spec().Plays(app) {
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

// print writes the accounts in Anvil's format, which scripts already parse.
func (c *devChain) print(w io.Writer) {
	fmt.Fprintf(w, "Available Accounts\n==================\n\n")
	for i, a := range c.accounts {
		fmt.Fprintf(w, "(%d) %s (%s ETH)\n", i, a.Address, ether(c.genesis.Alloc[a.Address].Balance))
	}
	fmt.Fprintf(w, "\nPrivate Keys\n==================\n\n")
	for i, a := range c.accounts {
		fmt.Fprintf(w, "(%d) %s\n", i, a.Hex())
	}
	fmt.Fprintf(w, "\nWallet\n==================\nMnemonic:          %s\nDerivation path:   %s\n", c.mnemonic, c.path)
	fmt.Fprintf(w, "\nChain ID\n==================\n\n%v\n\nBase Fee\n==================\n\n%v\n\nGas Limit\n==================\n\n%d\n\n",
		c.genesis.Config.ChainID, c.genesis.FixedBaseFee(), c.genesis.GasLimit)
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
