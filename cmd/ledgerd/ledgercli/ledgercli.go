// Package ledgercli has the commands of a program with the ledger: dev, import, compare,
// permissions and registry. It also teaches init, testnet and log reconfigure the ledger's genesis and parameters.
package ledgercli

import (
	"encoding/json"
	"errors"
	"log/slog"
	"math/big"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/holiman/uint256"
	"github.com/spf13/cobra"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/ledger"
	"ledgerd/ledger/dev/devvm"
	"ledgerd/ledger/genesis"
	"ledgerd/node/devkeys"
	"ledgerd/node/home"
	"ledgerd/rpc/trace"
	"ledgerd/testnet"
)

// commands has the commands of this package as its methods.
type commands struct {
	cli.Console
	devApps []string
}

// Extension returns the commands. A chain of `dev` has the applications devApps beside the ledger,
// and serves their ports at the usual addresses.
func Extension(devApps ...string) cli.Extension {
	return cli.Extension{
		Chain: chain{},
		OnLogger: func(logger *slog.Logger) {
			adoptLibraryLogs(logger, func(code cli.ExitCode) { os.Exit(int(code)) })
			if !cli.ReadVersion().Cgo {
				logger.Warn("this binary was built without cgo: it recovers the senders of transactions three times slower")
			}
		},
		Commands: func(console cli.Console, root *cobra.Command) {
			c := commands{console, devApps}
			cli.TaskTry.Add(root, c.dev())
			cli.TaskChange.Add(root, c.permissions(), c.registry())
			cli.TaskMigrate.Add(root, c.importChain(), c.compare())
			root.AddCommand(&cobra.Command{
				Use: trace.ChildCommand, Short: "Run a tracer in JavaScript for the node that has started this process", Hidden: true,
				RunE: func(cmd *cobra.Command, _ []string) error {
					return trace.RunChild(cmd.InOrStdin(), c.Stdout, devvm.Fixed)
				},
			})
			initialise, _, _ := root.Find([]string{"init"})
			initialise.Long += "\n\n" + initHelp
			reconfigure, _, _ := root.Find([]string{"log", "reconfigure"})
			addParameters(reconfigure)
		},
	}
}

const initHelp = `With a chain, --genesis takes the format of geth's init and Hardhat, with the optional sections "network" and "ledger". The
command adds the contracts that the Ethereum rules and the usual tools need. The genesis of another client's chain (Besu, GoQuorum,
geth) keeps its block 0, so that ` + "`ledgerd import`" + ` can add the other blocks; the command prints what it took over, changed and left
out. Without --genesis, the node gets the chain of ` + "`ledgerd dev`" + `, whose keys are public; so its members must
be on loopback.
--chain=false makes a network without the ledger.`

// chain implements cli.Chain.
type chain struct{}

// Adopt implements cli.Chain.
func (chain) Adopt(text []byte, chainID uint64, consortium bool) (a cli.Adopted, err error) {
	var g *genesis.Genesis
	if text != nil {
		g, a.Notes, err = genesis.ParseForInit(text)
	} else if g = genesis.Dev(chainID, devkeys.Addresses()); chainID == 0 {
		err = errors.New("0 is no chain id")
	}
	if err != nil {
		return a, err
	}
	if consortium {
		a.Notes = append(a.Notes, completePace(g, text))
	}
	file, err := g.File()
	if err != nil {
		return a, err
	}
	a.Genesis, a.ChainID = file.Text, g.Config.ChainID
	return a, nil
}

// Validate implements cli.Chain.
func (chain) Validate(text []byte) error {
	g, err := genesis.Parse(text)
	if err != nil {
		return err
	}
	return refusePublicAccounts(g)
}

// Testnet implements cli.Chain. All accounts are funded, and the first one administers the
// permissions.
func (chain) Testnet(m testnet.Manifest, accountsFile string) ([]byte, error) {
	type account struct {
		Address    common.Address `json:"address"`
		PrivateKey hexutil.Bytes  `json:"privateKey"`
	}
	accounts, addresses := make([]account, m.Accounts), make([]common.Address, m.Accounts)
	for i := range accounts {
		key, err := crypto.GenerateKey()
		if err != nil {
			return nil, err
		}
		addresses[i] = crypto.PubkeyToAddress(key.PublicKey)
		accounts[i] = account{addresses[i], crypto.FromECDSA(key)}
	}
	text, err := json.MarshalIndent(accounts, "", "  ")
	if err != nil {
		return nil, err
	}
	g := genesis.Dev(m.ChainID, addresses)
	g.Ledger.Heartbeat, g.Ledger.BlockPeriod = uint64(m.Heartbeat/time.Second), uint64(m.BlockPeriod/time.Second)
	if m.Permissioned {
		g.Ledger.Permissions = &genesis.Permissions{
			RestrictSend: true, RestrictDeploy: true, Administrators: addresses[:1], Senders: addresses, Deployers: addresses,
		}
		g.Complete()
	}
	file, err := g.File()
	if err := errors.Join(err, g.Validate()); err != nil {
		return nil, err
	}
	return file.Text, home.WriteFile(accountsFile, append(text, '\n'), 0o600)
}

// addParameters adds flags to `log reconfigure` that stand for --app-param ledger.NAME=VALUE.
func addParameters(cmd *cobra.Command) {
	var change ledger.ParameterChange
	flags := cmd.Flags()
	number := func(name, usage string, field **uint64) {
		flags.Func(name, usage, func(text string) error {
			v, err := strconv.ParseUint(text, 0, 64)
			if *field = &v; err != nil {
				return errors.New("want a number")
			}
			return nil
		})
	}
	number("gas-limit", "maximum `GAS` of a block", &change.GasLimit)
	number("max-tx-gas", "maximum `GAS` of a transaction", &change.MaxTxGas)
	number("max-tx-bytes", "maximum size of a transaction, in `BYTES`", &change.MaxTxBytes)
	number("max-code-size", "maximum size of a new contract's code, in `BYTES`", &change.MaxCodeSize)
	number("gas-per-second", "`GAS` that all transactions may use in a second; 0: any", &change.GasPerSecond)
	number("sender-gas-per-second", "`GAS` that the transactions of one sender may use in a second; 0: any", &change.SenderGasPerSecond)
	flags.Func("block-period", "least `TIME` between two blocks, such as 1s; 0s: a block as soon as there are transactions", func(text string) error {
		d, err := time.ParseDuration(text)
		if change.BlockPeriod = new(uint64(d / time.Second)); err != nil || d < 0 || d%time.Second != 0 {
			return errors.New("want whole seconds, such as 2s")
		}
		return nil
	})
	flags.Func("base-fee", "base fee of every block, in `WEI`", func(text string) error {
		v, ok := new(big.Int).SetString(text, 0)
		if !ok || v.Sign() < 0 || v.BitLen() > 256 {
			return errors.New("want a number of wei")
		}
		change.BaseFee = uint256.MustFromBig(v)
		return nil
	})
	flags.Func("coinbase", "`ADDRESS` that receives the tips", func(text string) error {
		if change.Coinbase = new(common.HexToAddress(text)); !common.IsHexAddress(text) {
			return errors.New("want an address")
		}
		return nil
	})
	flags.Func("heartbeat", "make an empty block after `TIME` without a block, such as 10s; 0s: never", func(text string) error {
		v, err := heartbeatSeconds(text)
		change.Heartbeat = &v
		return err
	})
	verbatim := func(name, param, usage string) {
		flags.Func(name, usage, func(text string) error { return flags.Set("app-param", ledger.App+"."+param+"="+text) })
	}
	verbatim("chain-admins", "chainAdmins", "`ADDRESSES` of the accounts that replace all administrators of the whole chain, with commas, or \"none\"")
	verbatim("chain-restrict", "chainRestrict", "the `RIGHTS` that only listed accounts have: \"send,deploy\", \"send\", \"deploy\" or \"none\"")
	verbatim("chain-judge", "chainJudge", "`ADDRESS` of the contract that judges each transaction, or \"none\"")
	rights := flags.StringArray("chain-rights", nil, "set the rights and the organisation of any account, `ADDRESS=RIGHTS[@NAME]`, with some of \"send,deploy,factory\" or \"none\"; "+
		"\"unowned=none\" revokes all accounts without an organisation; may be repeated")
	cmd.PreRunE = func(*cobra.Command, []string) (err error) {
		if len(*rights) > 0 {
			err = flags.Set("app-param", ledger.App+".chainRights="+strings.Join(*rights, " "))
		}
		for name, value := range change.Params() {
			err = errors.Join(err, flags.Set("app-param", ledger.App+"."+name+"="+value))
		}
		return err
	}
}

// heartbeatSeconds reads the value of a flag with a chain's heartbeat.
func heartbeatSeconds(text string) (uint64, error) {
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 || d%time.Second != 0 || d > genesis.MaxHeartbeat*time.Second {
		return 0, errors.New("want whole seconds, such as 10s, up to 24h; 0s turns it off")
	}
	return uint64(d / time.Second), nil
}
