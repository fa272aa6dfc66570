package ledgercli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/crypto"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus"
	"ledgerd/contracts"
	binding "ledgerd/contracts/bindings/permissions"
	"ledgerd/ledger/genesis"
	"ledgerd/node/card"
	"ledgerd/node/devkeys"
	"ledgerd/node/home"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/listen"
)

// Account implements cli.Chain. The file has the key in hexadecimal, as wallets import it.
func (chain) Account(keyFile string) (string, error) {
	key, err := readAccountKey(keyFile)
	if errors.Is(err, fs.ErrNotExist) {
		if key, err = crypto.GenerateKey(); err == nil {
			err = home.WriteFile(keyFile, fmt.Appendf(nil, "0x%x\n", crypto.FromECDSA(key)), 0o600)
		}
	}
	if err != nil {
		return "", err
	}
	return crypto.PubkeyToAddress(key.PublicKey).Hex(), nil
}

// Found implements cli.Chain.
func (chain) Found(chainID uint64, founders card.Founders) ([]byte, error) {
	var accounts []common.Address
	for _, c := range founders {
		account := common.HexToAddress(c.Account)
		if account.Hex() != c.Account {
			return nil, fmt.Errorf("the card of %q has no valid account; make it with a program that has the ledger", c.Name)
		}
		accounts = append(accounts, account)
	}
	g := genesis.Dev(chainID, accounts)
	if all := founders.Organisations(true); len(all) > 1 {
		for _, o := range all { // card.Founders.Apply adds their nodes and administrators
			g.Network.Organisations = append(g.Network.Organisations, consensus.Organisation{Name: o.Name, Accounts: o.Accounts})
		}
		accounts = nil // none administers the whole chain
	}
	setConsortiumRules(g, accounts)
	file, err := g.File()
	if err != nil {
		return nil, err
	}
	return file.Text, nil
}

// codeReverted is the error code of an eth_call that has reverted (execution-apis).
const codeReverted = 3

// Standing implements cli.Chain.
func (chain) Standing(ctx context.Context, node *jsonrpc.Client, account string) (s cli.Standing, err error) {
	call := func(input hexutil.Bytes) (output hexutil.Bytes) {
		err = cmp.Or(err, node.Call(ctx, &output, "eth_call", map[string]any{"to": contracts.PermissionsAddress, "input": input}, "latest"))
		return output
	}
	contract, address := binding.NewPermissions(), common.HexToAddress(account)
	flags, name := call(contract.PackPermissionsOf(address)), call(contract.PackOrganisationOf(address))
	if refusal, ok := errors.AsType[*jsonrpc.Error](err); ok && refusal.Code == codeReverted && flags != nil { // the contract of 1.0 knows no organisations
		err = nil
	} else if err == nil && len(name) > 0 { // a moved chain may lack the contract
		s.Organisation, err = contract.UnpackOrganisationOf(name)
	}
	const all = contracts.FlagSend | contracts.FlagDeploy | contracts.FlagAdmin
	rights := common.BytesToHash(flags).Big()
	s.Permitted, s.Founder = rights.Sign() != 0, rights.Uint64()&all == all
	return s, err
}

// setConsortiumRules gives a chain the rules of a new network, in which only some accounts have rights.
func setConsortiumRules(g *genesis.Genesis, accounts []common.Address) {
	g.Ledger.SetConsortiumDefaults()
	g.Ledger.Permissions = &genesis.Permissions{RestrictSend: true, RestrictDeploy: true, Administrators: accounts, Senders: accounts, Deployers: accounts}
	g.Complete()
}

// refusePublicAccounts returns an error if a network beyond this machine gives funds or rights to an
// account of `ledgerd dev`. The first block of another client's chain cannot change, so it may.
func refusePublicAccounts(g *genesis.Genesis) error {
	nodes := g.Network.Spec().All()
	remote := slices.IndexFunc(nodes, func(m consensus.Member) bool {
		reachable, _ := listen.Reachable(m.PeerAddress)
		return reachable
	})
	if remote < 0 {
		return nil
	}
	permitted := g.Permitted()
	for _, account := range devkeys.Addresses() {
		if _, funded := g.Alloc[account]; funded && g.Ledger.Prefix == nil || slices.Contains(permitted, account) {
			return fmt.Errorf("everybody knows the key of the account %v, and %v is not on a loopback address; make the genesis with `ledgerd card` and `ledgerd genesis`", account, nodes[remote])
		}
	}
	return nil
}

// completePace gives a new chain the block period and the gas budgets of a consortium, unless its file names
// them. A moved chain keeps what it had. It returns a note for the founders.
func completePace(g *genesis.Genesis, text []byte) string {
	l := &g.Ledger
	if l.Prefix == nil && g.Network.Rules[genesis.AppLedger] != genesis.OldestRules {
		var file struct{ Ledger genesis.Ledger }
		file.Ledger.SetConsortiumDefaults()
		_ = json.Unmarshal(text, &file) // g is from this text
		l.BlockPeriod, l.GasPerSecond, l.SenderGasPerSecond = file.Ledger.BlockPeriod, file.Ledger.GasPerSecond, file.Ledger.SenderGasPerSecond
	}
	return fmt.Sprintf("the block period is %d s; the chain may use %d gas a second, and one sender %d (0: no bound)", l.BlockPeriod, l.GasPerSecond, l.SenderGasPerSecond)
}
