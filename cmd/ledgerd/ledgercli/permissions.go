package ledgercli

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ecdsa"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/big"
	"os"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/ethereum/go-ethereum"
	"github.com/ethereum/go-ethereum/accounts/abi/bind/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/ethclient"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/spf13/cobra"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/contracts"
	"ledgerd/contracts/bindings/permissions"
	"ledgerd/rpc/jsonrpc"
)

// rights are the flags of an account, by the names that the commands take.
var rights = []struct {
	name string
	flag uint64
}{{"send", contracts.FlagSend}, {"deploy", contracts.FlagDeploy}, {"administer", contracts.FlagAdmin}, {"factory", contracts.FlagFactory}}

func (c commands) permissions() *cobra.Command {
	return cli.Group(&cobra.Command{
		Use:   "permissions",
		Short: "Show and change who may send transactions and create contracts",
		Long: fmt.Sprintf(`On a permissioned network, only listed accounts may send transactions (send) and create contracts (deploy).
Administrators (administer) change the list; among several organisations, each changes only its own accounts.
The list is a contract at %v, which any wallet can call;
docs/permissions.md describes it.`, contracts.PermissionsAddress),
		Example: `  ledgerd permissions show
  ledgerd permissions grant 0x70997970C51812dc3A010C7d01b50e0d17dc79C8 send deploy --key ./net/accounts.json
  ledgerd permissions revoke 0x70997970C51812dc3A010C7d01b50e0d17dc79C8 deploy --key ./net/accounts.json`,
	}, c.permissionsShow(), c.permissionsChange("grant", "Give rights to an account"), c.permissionsChange("revoke", "Take rights from an account"), c.permissionsJudge())
}

// permissionsAnswer is what `permissions show` prints.
type permissionsAnswer struct {
	RestrictSend   bool           `json:"restrictSend"`
	RestrictDeploy bool           `json:"restrictDeploy"`
	Administrators uint64         `json:"administrators"`
	Judge          common.Address `json:"judge,omitzero"`
	Accounts       []accountRight `json:"accounts"`
}

type accountRight struct {
	Address      common.Address `json:"address"`
	Rights       []string       `json:"rights"`
	Organisation string         `json:"organisation,omitempty"`
	OwnOnly      bool           `json:"ownOnly,omitempty"` // it administers only its organisation's accounts
}

func (c commands) permissionsShow() *cobra.Command {
	var f cli.RPCFlags
	cmd := cli.Printing(c.Console, &cobra.Command{
		Use:   "show [ADDRESS...]",
		Short: "Print the restrictions, and the rights of accounts",
		Long: `Prints whether sending and deploying are restricted, and the rights of the given accounts. Without an address it prints
every account that has ever had a right: from the genesis file, or from a later change.`,
		Example: "  ledgerd permissions show --rpc http://127.0.0.1:18545",
		Args:    cobra.ArbitraryArgs,
	}, func(ctx context.Context, args []string) (*permissionsAnswer, error) {
		asked, err := parseAddresses(args)
		if err != nil {
			return nil, err
		}
		p, err := dialPermissions(ctx, &f)
		if err != nil {
			return nil, err
		}
		defer p.Close()
		if len(asked) == 0 {
			if asked, err = p.listed(); err != nil {
				return nil, err
			}
		}
		return p.show(asked)
	}, printPermissions)
	f.Add(cmd)
	return cmd
}

func printPermissions(w io.Writer, a *permissionsAnswer) {
	who := func(restricted bool) string {
		if restricted {
			return "listed accounts"
		}
		return "everybody"
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "may send\t%s\nmay create contracts\t%s\nadministrators\t%d of the whole chain\n", who(a.RestrictSend), who(a.RestrictDeploy), a.Administrators)
	if a.Judge != (common.Address{}) {
		fmt.Fprintf(t, "judge\t%v must also allow each transaction\n", a.Judge)
	}
	for _, account := range a.Accounts {
		text := cmp.Or(strings.Join(account.Rights, ", "), "none")
		if account.OwnOnly {
			text += " (only its organisation's accounts)"
		}
		if account.Organisation != "" {
			text += "; belongs to " + account.Organisation
		}
		fmt.Fprintf(t, "%v\t%s\n", account.Address, text)
	}
	_ = t.Flush() // as fmt.Fprintf
}

func (c commands) permissionsChange(verb, short string) *cobra.Command {
	return c.administer(&cobra.Command{
		Use:   verb + " ADDRESS RIGHT...",
		Short: short,
		Long: `The rights are send, deploy, administer and factory. An administrator also needs send. A contract with the right factory
may create contracts for senders without deploy. Among several organisations, each gives only send and deploy, to its own
accounts and to new ones, which then belong to it.`,
		Example: "  ledgerd permissions " + verb + " 0x70997970C51812dc3A010C7d01b50e0d17dc79C8 send deploy --key ./net/accounts.json",
		Args:    cobra.MinimumNArgs(2),
	}, func(contract *permissions.Permissions, args []string) ([]byte, []common.Address, error) {
		account, flags, err := parseRights(args)
		pack := contract.PackGrant
		if verb == "revoke" {
			pack = contract.PackRevoke
		}
		return pack(account, new(big.Int).SetUint64(flags)), []common.Address{account}, err
	})
}

func (c commands) permissionsJudge() *cobra.Command {
	return c.administer(&cobra.Command{
		Use:   "judge ADDRESS|none",
		Short: "Name a contract that judges each transaction",
		Long: `The contract has Besu's function transactionAllowed. A transaction then needs both the sender's rights and the answer true.
If a judge refuses the administrators too, remove it with ` + "`ledgerd log reconfigure --chain-judge none`.",
		Example: "  ledgerd permissions judge 0x0000000000000000000000000000000000008888 --key ./net/accounts.json",
		Args:    cobra.ExactArgs(1),
	}, func(contract *permissions.Permissions, args []string) ([]byte, []common.Address, error) {
		if args[0] == "none" {
			return contract.PackSetJudge(common.Address{}), nil, nil
		}
		_, err := parseAddresses(args)
		return contract.PackSetJudge(common.HexToAddress(args[0])), nil, err
	})
}

// administer completes a command that sends an administrator's transaction. call returns its data, and
// the accounts to show afterwards.
func (c commands) administer(cmd *cobra.Command, call func(*permissions.Permissions, []string) ([]byte, []common.Address, error)) *cobra.Command {
	var f cli.RPCFlags
	var keyFile string
	cmd.Long += "\n\nThe command returns when the change is in a block. It takes effect with the next transaction."
	cmd = cli.Printing(c.Console, cmd, func(ctx context.Context, args []string) (*permissionsAnswer, error) {
		data, accounts, err := call(permissions.NewPermissions(), args)
		if err != nil {
			return nil, err
		}
		key, err := readAccountKey(keyFile)
		if err != nil {
			return nil, err
		}
		p, err := dialPermissions(ctx, &f)
		if err != nil {
			return nil, err
		}
		defer p.Close()
		if err := p.send(key, data); err != nil {
			return nil, err
		}
		return p.show(accounts)
	}, printPermissions)
	f.Add(cmd)
	cmd.Flags().StringVar(&keyFile, "key", "", "`FILE` with the private key of an administrator's account, in hexadecimal; or the accounts.json of a testnet")
	_ = cmd.MarkFlagRequired("key")
	return cmd
}

func parseAddresses(args []string) (all []common.Address, err error) {
	for _, arg := range args {
		if !common.IsHexAddress(arg) {
			return nil, cli.Usagef("%q is not an address", arg)
		}
		all = append(all, common.HexToAddress(arg))
	}
	return all, nil
}

// parseRights parses an address and the names of rights.
func parseRights(args []string) (account common.Address, flags uint64, err error) {
	all, err := parseAddresses(args[:1])
	if err != nil {
		return account, 0, err
	}
next:
	for _, arg := range args[1:] {
		for _, r := range rights {
			if arg == r.name {
				flags |= r.flag
				continue next
			}
		}
		return account, 0, cli.Usagef("%q is not a right; want send, deploy, administer or factory", arg)
	}
	return all[0], flags, nil
}

// readAccountKey reads the key of an Ethereum account. Of a testnet's accounts it returns the
// first, which administers the permissions.
func readAccountKey(path string) (*ecdsa.PrivateKey, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var accounts []struct{ PrivateKey hexutil.Bytes }
	if json.Unmarshal(text, &accounts) == nil && len(accounts) > 0 {
		return crypto.ToECDSA(accounts[0].PrivateKey)
	}
	key, err := crypto.HexToECDSA(string(bytes.TrimPrefix(bytes.TrimSpace(text), []byte("0x"))))
	if err != nil {
		return nil, cli.Usagef("--key %s: %w", path, err)
	}
	return key, nil
}

// A permissionsClient calls the Permissions contract of a running network.
type permissionsClient struct {
	*ethclient.Client
	ctx      context.Context
	contract *permissions.Permissions
	instance *bind.BoundContract
}

func dialPermissions(ctx context.Context, f *cli.RPCFlags) (*permissionsClient, error) {
	web, url, err := f.HTTPClient()
	if err != nil {
		return nil, err
	}
	node, err := gethrpc.DialOptions(ctx, url, gethrpc.WithHTTPClient(web))
	if err != nil {
		return nil, err
	}
	client, contract := ethclient.NewClient(node), permissions.NewPermissions()
	return &permissionsClient{client, ctx, contract, contract.Instance(client, contracts.PermissionsAddress)}, nil
}

// show returns the restrictions and the rights of accounts.
func (p *permissionsClient) show(accounts []common.Address) (*permissionsAnswer, error) {
	restrictions, err := bind.Call(p.instance, p.callOpts(), p.contract.PackRestrictions(), p.contract.UnpackRestrictions)
	if err != nil {
		return nil, fmt.Errorf("ask the Permissions contract: %w", err)
	}
	administrators, err := bind.Call(p.instance, p.callOpts(), p.contract.PackAdministrators(), p.contract.UnpackAdministrators)
	if err != nil {
		return nil, fmt.Errorf("ask the Permissions contract: %w", err)
	}
	judge, err := p.PendingStorageAt(p.ctx, contracts.PermissionsAddress, contracts.JudgeSlot) // the contract of 1.0 has no function for it
	if err != nil {
		return nil, fmt.Errorf("ask the Permissions contract: %w", err)
	}
	answer := &permissionsAnswer{
		RestrictSend: restrictions.Uint64()&contracts.RestrictSend != 0, RestrictDeploy: restrictions.Uint64()&contracts.RestrictDeploy != 0,
		Administrators: administrators.Uint64(), Judge: common.BytesToAddress(judge), Accounts: []accountRight{},
	}
	legacy := p.legacy()
	for _, a := range accounts {
		account := accountRight{Address: a, Rights: []string{}}
		stored, err := bind.Call(p.instance, p.callOpts(), p.contract.PackPermissionsOf(a), p.contract.UnpackPermissionsOf)
		if err == nil && !legacy {
			account.Organisation, err = bind.Call(p.instance, p.callOpts(), p.contract.PackOrganisationOf(a), p.contract.UnpackOrganisationOf)
		}
		if err != nil {
			return nil, fmt.Errorf("ask the Permissions contract: %w", err)
		}
		flags := stored.Uint64()
		if account.OwnOnly = flags&(contracts.FlagAdmin|contracts.FlagAdminOwn) == contracts.FlagAdminOwn; account.OwnOnly {
			flags |= contracts.FlagAdmin
		}
		for _, r := range rights {
			if flags&r.flag != 0 {
				account.Rights = append(account.Rights, r.name)
			}
		}
		answer.Accounts = append(answer.Accounts, account)
	}
	return answer, nil
}

// legacy reports whether the node answers with the contract of ledgerd 1.0.
func (p *permissionsClient) legacy() bool {
	code, _ := p.PendingCodeAt(p.ctx, contracts.PermissionsAddress)
	return bytes.Equal(code, contracts.Permissions{Legacy: true}.Account().Code)
}

// callOpts names the next block, because after an import that block creates the contract.
func (p *permissionsClient) callOpts() *bind.CallOpts {
	return &bind.CallOpts{Context: p.ctx, Pending: true}
}

// listed returns the accounts that have ever had a right, in the order of their addresses.
func (p *permissionsClient) listed() ([]common.Address, error) {
	var accounts []common.Address
	err := p.Client.Client().CallContext(p.ctx, &accounts, "ledger_genesisAccounts")
	if refused, ok := errors.AsType[gethrpc.Error](err); ok && refused.ErrorCode() == jsonrpc.CodeMethodNotFound {
		return nil, errors.New("the node cannot list the accounts of its genesis file, because it has no chain or runs ledgerd 1.0; name the addresses, or ask a newer node")
	} else if err != nil {
		return nil, fmt.Errorf("ask for the accounts of the genesis file: %w", err)
	}
	logs, err := p.changes()
	if err != nil {
		return nil, fmt.Errorf("search the changes of permissions: %w", err)
	}
	for _, l := range logs {
		event, err := p.contract.UnpackPermissionsChangedEvent(&l)
		if err != nil {
			return nil, fmt.Errorf("a change of permissions in block %d: %w", l.BlockNumber, err)
		}
		accounts = append(accounts, event.Account)
	}
	slices.SortFunc(accounts, common.Address.Cmp)
	return slices.Compact(accounts), nil
}

// changes returns all events PermissionsChanged. If they are too many for one answer, the node's error
// names a range of blocks that fits.
func (p *permissionsClient) changes() (all []types.Log, _ error) {
	var earliest struct{ Number hexutil.Uint64 }
	if err := p.Client.Client().CallContext(p.ctx, &earliest, "eth_getHeaderByNumber", gethrpc.EarliestBlockNumber); err != nil {
		return nil, err
	} else if earliest.Number > 0 {
		return nil, fmt.Errorf("this node has pruned the blocks before %d, so the list would lack accounts; ask a node that has the whole history", earliest.Number)
	}
	q := ethereum.FilterQuery{
		FromBlock: big.NewInt(gethrpc.EarliestBlockNumber.Int64()), // after a state dump, that is not block 0
		Addresses: []common.Address{contracts.PermissionsAddress},
		Topics:    [][]common.Hash{{p.contract.GetABI().Events[permissions.PermissionsPermissionsChangedEventName].ID}},
	}
	for {
		logs, err := p.FilterLogs(p.ctx, q)
		switch fitting := lastFitting(err); {
		case err == nil && q.ToBlock == nil:
			return append(all, logs...), nil
		case err == nil:
			all, q.FromBlock, q.ToBlock = append(all, logs...), new(big.Int).Add(q.ToBlock, common.Big1), nil
		case fitting == nil || q.ToBlock != nil && fitting.Cmp(q.ToBlock) >= 0:
			return nil, err
		default:
			q.ToBlock = fitting
		}
	}
}

// lastFitting returns the end of the range that an error of eth_getLogs proposes, or nil.
func lastFitting(err error) *big.Int {
	refused, ok := errors.AsType[gethrpc.DataError](err)
	if !ok {
		return nil
	}
	data, _ := refused.ErrorData().(map[string]any)
	text, _ := data["to"].(string)
	last, _ := hexutil.DecodeBig(text)
	return last
}

// send sends a transaction to the contract and waits for its receipt.
func (p *permissionsClient) send(key *ecdsa.PrivateKey, data []byte) error {
	id, err := p.ChainID(p.ctx)
	if err != nil {
		return err
	}
	opts := bind.NewKeyedTransactor(key, id)
	opts.Context = p.ctx
	tx, err := bind.Transact(p.instance, opts, data)
	if err != nil {
		err = p.explain(err)
		if p.legacy() {
			err = fmt.Errorf("%w (the chain has the contract of ledgerd 1.0; factories and judges need `ledgerd log reconfigure --upgrade`)", err)
		}
		return err
	}
	receipt, err := bind.WaitMined(p.ctx, p, tx.Hash())
	if err != nil {
		return err
	}
	if receipt.Status != types.ReceiptStatusSuccessful {
		return fmt.Errorf("the transaction %v failed in block %v", tx.Hash(), receipt.BlockNumber)
	}
	return nil
}

// explain returns the contract's own reason for a refused call.
func (p *permissionsClient) explain(err error) error {
	var refused gethrpc.DataError
	if !errors.As(err, &refused) {
		return err
	}
	text, _ := refused.ErrorData().(string)
	data := common.FromHex(text)
	if len(data) < 4 {
		return err
	}
	code := p.contract.GetABI()
	reason, unknown := code.ErrorByID([4]byte(data))
	if unknown != nil {
		return err
	}
	values, unknown := reason.Inputs.Unpack(data[4:])
	if unknown != nil {
		return err
	}
	why := fmt.Sprintf("%s%v", reason.Name, values)
	switch reason.Name {
	case "PermissionsUnauthorizedAccount":
		why = fmt.Sprintf("%v administers neither the chain nor an organisation; `ledgerd permissions show` lists the accounts that do", values[0])
	case "PermissionsForeignAccount":
		why = fmt.Sprintf("%v belongs to %s, and an organisation changes only its own accounts; the network's administrators can sign "+
			"`ledgerd log reconfigure --chain-rights %[1]v=RIGHTS@ORGANISATION`, or --accounts if it administers", values[0], cmp.Or(fmt.Sprint(values[1]), "no organisation"))
	case "PermissionsNeedsNetwork":
		why = "the network's administrators must sign this change: `ledgerd log reconfigure` has --accounts and --chain-admins for accounts that administer, " +
			"--chain-rights for factories, and --chain-judge"
	}
	return errors.New("the Permissions contract refuses: " + why)
}
