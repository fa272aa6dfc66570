package genesis

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	"github.com/holiman/uint256"

	"ledgerd/apps/kit/stewards"
	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/contracts"
	"ledgerd/vm"
	"ledgerd/vm/foreign"
)

const (
	// DefaultGasLimit is the gas limit of a block if the file has none.
	DefaultGasLimit = 150_000_000

	// MaxHeartbeat is the largest heartbeat, in seconds.
	MaxHeartbeat = 24 * 60 * 60

	// maxBlockPeriod is the longest block period, in seconds.
	maxBlockPeriod = 10 * 60

	// OldestRules is the version of the ledger's rules in ledgerd 1.0.
	OldestRules = 6

	// maxTime is the latest time of a block that the log continues, in seconds. Later ones could
	// overflow as milliseconds.
	maxTime = 1 << 48
	// maxExcessBlobGas keeps the fee of blobs below 256 bits (EIP-4844).
	maxExcessBlobGas = 1 << 28

	// AppLedger is the ledger's name in the network's list of applications.
	AppLedger = "ledger"

	// MinGasLimit is the smallest gas limit of a block or a transaction: the gas of a transfer.
	MinGasLimit = params.TxGas

	// MinTxBytes is the smallest limit for the size of a transaction.
	MinTxBytes = 1 << 10

	// AnyCodeSize is the greatest limit for the size of a contract.
	AnyCodeSize = vm.AnyCodeSize
)

// Genesis is a parsed genesis file.
type Genesis struct {
	core.Genesis
	Network network.Config // section "network"
	Ledger  Ledger         // section "ledger"

	founders map[string]json.RawMessage // the keys "cards", "clients" and "authority", which only nodes read
}

// Ledger is the file's section "ledger": the settings of the EVM chain that Ethereum does not have.
type Ledger struct {
	Permissions      *Permissions `json:"permissions,omitempty"`
	Heartbeat        uint64       `json:"heartbeat,omitempty"`  // seconds
	MaxTxGas         uint64       `json:"maxTxGas,omitempty"`   // 0: vm.DefaultTxGas
	MaxTxBytes       uint64       `json:"maxTxBytes,omitempty"` // 0: vm.DefaultTxBytes
	StrictTimestamps bool         `json:"strictTimestamps,omitempty"`

	// These need newer rules than OldestRules.
	BlockPeriod        uint64 `json:"blockPeriod,omitempty"`        // seconds; 0: none
	GasPerSecond       uint64 `json:"gasPerSecond,omitempty"`       // of the chain; 0: no budget
	SenderGasPerSecond uint64 `json:"senderGasPerSecond,omitempty"` // of one sender; 0: no budget
	MaxCodeSize        uint64 `json:"maxCodeSize,omitempty"`        // bytes; 0: as in EIP-170

	// Cheats makes a development chain: its accounts, clock and head obey the commands of package
	// cheat.
	Cheats bool `json:"cheats,omitempty"`
	// Prefix is the part of the chain that another client has made; nil: there is none.
	Prefix *Prefix `json:"prefix,omitempty"`
	// Imported asks ParseForInit for a prefix, even if the file could begin a chain of the log. It
	// is false afterwards.
	Imported bool `json:"imported,omitempty"`
}

// SetConsortiumDefaults sets the block period and the gas budgets of a new consortium. An ERC-20 transfer
// takes about 52,000 gas to a new holder, and 35,000 to another one. So the chain admits 1,000 of the first
// kind in a second, and one sender 1,000 of the second kind, which leaves a third to the other senders.
func (l *Ledger) SetConsortiumDefaults() {
	l.BlockPeriod, l.GasPerSecond, l.SenderGasPerSecond = 1, 60_000_000, 40_000_000
}

// CheckPace returns an error unless a chain can have this block period, in seconds, and these gas budgets.
func CheckPace(blockPeriod, gasPerSecond, senderGasPerSecond uint64) error {
	switch {
	case blockPeriod > maxBlockPeriod:
		return fmt.Errorf("blockPeriod: %d seconds, at most %d", blockPeriod, maxBlockPeriod)
	case gasPerSecond != 0 && gasPerSecond < MinGasLimit:
		return fmt.Errorf("gasPerSecond: %d is below %d, the gas of a transfer", gasPerSecond, MinGasLimit)
	case senderGasPerSecond != 0 && senderGasPerSecond < MinGasLimit:
		return fmt.Errorf("senderGasPerSecond: %d is below %d, the gas of a transfer", senderGasPerSecond, MinGasLimit)
	}
	return nil
}

// Permissions is the initial content of the Permissions contract. Without it the contract is open:
// all accounts may send and deploy, and only the network's administrators can change that.
type Permissions struct {
	RestrictSend   bool             `json:"restrictSend,omitempty"`
	RestrictDeploy bool             `json:"restrictDeploy,omitempty"`
	Administrators []common.Address `json:"administrators,omitempty"`
	Senders        []common.Address `json:"senders,omitempty"`
	Deployers      []common.Address `json:"deployers,omitempty"`
	Judge          common.Address   `json:"judge,omitzero"` // a contract with Besu's transactionAllowed
}

// Parse reads a genesis file, fills in defaults (gas limit, base fee 0, engine, window) and
// validates the chain. An unknown key in one of our sections is an error that names the key. Unknown
// keys elsewhere are ignored, since that format is not ours. The caller validates the network.
func Parse(data []byte) (*Genesis, error) {
	g, _, err := decode(data)
	if err != nil {
		return nil, err
	}
	g.ensureDefaults()
	if err := g.validateChain(); err != nil {
		return nil, err
	}
	return g, nil
}

// ParseForInit parses a file that may not be from ledgerd, and reports all its problems at once.
//
// A file of Besu, GoQuorum or Clique, or with other rules than a new ledger's, describes a chain
// that the ledger continues (Ledger.Prefix). Its first block stays as it is. The notes say what was
// taken over, changed and left out. Any other file gets the missing system contracts, predeployed
// tools and permissions.
func ParseForInit(data []byte) (g *Genesis, notes []string, err error) {
	var file struct{ Config, Ledger map[string]json.RawMessage }
	if err := json.Unmarshal(data, &file); err != nil {
		return nil, nil, fmt.Errorf("genesis: %w", err)
	}
	a := adoption{hasPeriod: file.Ledger["blockPeriod"] != nil}
	a.read(file.Config)
	g, ours, err := decode(a.withoutMalformed(tidy(data)))
	if err != nil {
		return nil, nil, errors.Join(append(a.problems, err)...)
	}
	a.Genesis = g
	imported := g.Ledger.Imported || a.client.kind() != foreign.Ethereum || g.Difficulty.Sign() > 0 || !ours && vm.ValidateChainConfig(g.Config) != nil
	g.Ledger.Imported = false
	if g.Ledger.Prefix == nil && (imported || !ours) {
		a.adoptPermissions()
	}
	switch {
	case g.Config == nil || g.Ledger.Prefix != nil:
	case imported:
		a.adopt()
	default:
		a.adoptLimits()
		g.Complete()
	}
	if len(a.leftOut) > 0 {
		a.note("left out: %s", strings.Join(a.leftOut, ", "))
	}
	g.ensureDefaults()
	if err := errors.Join(append(a.problems, g.Validate())...); err != nil {
		return nil, nil, err
	}
	return g, a.notes, nil
}

// decode parses data and reports whether the file has the section network, as all files of
// ledgerd do.
func decode(data []byte) (g *Genesis, ours bool, err error) {
	g = new(Genesis)
	if err := json.Unmarshal(data, &g.Genesis); err != nil {
		return nil, false, fmt.Errorf("genesis: %w", err)
	}
	var file map[string]json.RawMessage
	if err := json.Unmarshal(data, &file); err != nil {
		return nil, false, fmt.Errorf("genesis: %w", err)
	}
	if _, old := file["ledgerd"]; old {
		return nil, false, errors.New("genesis: the section ledgerd has become the sections network and ledger")
	}
	if g.Network, err = network.Decode(data); err != nil {
		return nil, false, err
	}
	if text := file["ledger"]; text != nil {
		dec := json.NewDecoder(bytes.NewReader(text))
		dec.DisallowUnknownFields()
		if err := dec.Decode(&g.Ledger); err != nil {
			return nil, false, fmt.Errorf("genesis: section ledger: %w", err)
		}
	}
	ours = file["network"] != nil
	if maps.DeleteFunc(file, func(key string, _ json.RawMessage) bool {
		return key != "cards" && key != "clients" && key != "authority"
	}); len(file) > 0 {
		g.founders = file
	}
	return g, ours, nil
}

func (g *Genesis) ensureDefaults() {
	if g.Ledger.Prefix == nil { // another chain keeps its first block
		g.GasLimit = cmp.Or(g.GasLimit, DefaultGasLimit)
		g.BaseFee = cmp.Or(g.BaseFee, new(big.Int))
		g.Difficulty = cmp.Or(g.Difficulty, new(big.Int))
	}
	if g.Alloc == nil {
		g.Alloc = types.GenesisAlloc{}
	}
	g.Network.EnsureDefaults()
	g.Network.Add(AppLedger)
}

// Dev returns the genesis of a development chain: every account may do everything, gas is free, and
// each of the given accounts holds 10,000 ether.
func Dev(chainID uint64, accounts []common.Address) *Genesis {
	g := &Genesis{Genesis: core.Genesis{
		Config: vm.OsakaConfig(chainID),
		Alloc:  types.GenesisAlloc{},
	}}
	g.ensureDefaults()
	for _, a := range accounts {
		g.Alloc[a] = types.Account{Balance: new(big.Int).Mul(big.NewInt(10_000), big.NewInt(1e18))}
	}
	g.Complete()
	return g
}

// Complete adds the predeployed contracts that the allocations lack. An existing account at such an
// address keeps its balance and storage, and its code if it has any.
func (g *Genesis) Complete() {
	for addr, want := range g.predeploys() {
		have, ok := g.Alloc[addr]
		if ok && len(have.Code) > 0 {
			continue
		}
		if have.Balance != nil {
			want.Balance = have.Balance
		}
		g.Alloc[addr] = want
	}
	if g.Ledger.Permissions != nil {
		account := g.permissions().Account()
		if have, ok := g.Alloc[contracts.PermissionsAddress]; ok && have.Balance != nil {
			account.Balance = have.Balance
		}
		g.Alloc[contracts.PermissionsAddress] = account
	}
}

// permissions returns the Permissions contract under the first rules of the network.
func (g *Genesis) permissions() contracts.Permissions {
	p := cmp.Or(g.Ledger.Permissions, new(Permissions))
	var organisations []contracts.Organisation
	for _, o := range g.Network.Organisations {
		var accounts []common.Address
		for _, text := range o.Accounts {
			accounts = append(accounts, common.HexToAddress(text))
		}
		if len(g.Network.Organisations) > 1 && accounts != nil {
			organisations = append(organisations, contracts.Organisation{Name: o.Name, Accounts: accounts})
		}
	}
	return contracts.Permissions{
		Organisations:  organisations,
		RestrictSend:   p.RestrictSend,
		RestrictDeploy: p.RestrictDeploy,
		Admins:         p.Administrators,
		Senders:        p.Senders,
		Deployers:      p.Deployers,
		Judge:          p.Judge,
		Legacy:         g.Network.Rules[AppLedger] == OldestRules,
	}
}

// Permitted returns the accounts to which the file gives permissions, in ascending order.
func (g *Genesis) Permitted() []common.Address {
	p := g.permissions()
	all := slices.Concat(p.Admins, p.Senders, p.Deployers)
	for _, o := range p.Organisations {
		all = append(all, o.Accounts...)
	}
	slices.SortFunc(all, common.Address.Cmp)
	return slices.Compact(all)
}

// Validate reports all problems of g.
func (g *Genesis) Validate() error { return errors.Join(g.validateChain(), g.Network.Validate()) }

func (g *Genesis) validateChain() error {
	var problems []error
	bad := func(format string, args ...any) { problems = append(problems, fmt.Errorf("genesis: "+format, args...)) }

	if g.Config == nil {
		bad("config is missing")
		return errors.Join(problems...)
	}
	if g.Ledger.Prefix != nil {
		g.validatePrefix(bad)
	} else {
		g.validateFirstBlock(bad)
	}
	if g.Number != 0 {
		bad("number: %d, want 0; `ledgerd import --state` begins at a later block", g.Number)
	}
	if g.BaseFee != nil && (g.BaseFee.Sign() < 0 || g.BaseFee.BitLen() > 256) {
		bad("baseFeePerGas: %v is not a 256 bit unsigned number", g.BaseFee)
	}
	if g.Timestamp > maxTime {
		bad("timestamp: %d, at most %d", g.Timestamp, uint64(maxTime))
	}
	if g.ExcessBlobGas != nil && *g.ExcessBlobGas > maxExcessBlobGas {
		bad("excessBlobGas: %d, at most %d", *g.ExcessBlobGas, maxExcessBlobGas)
	}
	if g.Difficulty != nil && g.Difficulty.Sign() < 0 {
		bad("difficulty: %v is negative", g.Difficulty)
	}
	if zero, ok := g.Alloc[common.Address{}]; ok && len(zero.Code) > 0 {
		bad("alloc: the zero address must not have code, because an invalid EIP-6110 deposit event from it would make every later block fail")
	}
	for _, addr := range slices.SortedFunc(maps.Keys(g.Alloc), common.Address.Cmp) {
		a := g.Alloc[addr]
		if a.Balance != nil && (a.Balance.Sign() < 0 || a.Balance.BitLen() > 256) {
			bad("alloc %v: balance is not a 256 bit unsigned number", addr)
		}
	}
	g.validateLedger(bad)
	g.validateOrganisations(bad)
	if len(g.Network.Applications[AppLedger]) > 0 {
		bad("network.applications: the ledger's parameters have other keys: gasLimit, baseFeePerGas, coinbase, and those in the section ledger")
	}
	return errors.Join(problems...)
}

// validateFirstBlock checks the genesis of a chain without a prefix.
func (g *Genesis) validateFirstBlock(bad func(format string, args ...any)) {
	if err := vm.ValidateChainConfig(g.Config); err != nil {
		bad("config: %w", err)
	}
	if g.GasLimit < MinGasLimit {
		bad("gasLimit: %d is below %d, the gas of a transfer", g.GasLimit, MinGasLimit)
	}
	if g.Difficulty.Sign() != 0 {
		bad("difficulty: %v, want 0: there is no proof of work here", g.Difficulty)
	}
	if len(g.ExtraData) > 32 {
		bad("extraData: %d bytes, at most 32", len(g.ExtraData))
	}
	if err := vm.ValidateAlloc(g.Alloc); err != nil {
		bad("alloc: %w (`ledgerd init --genesis` adds missing contracts)", err)
	}
}

func (g *Genesis) validateLedger(bad func(format string, args ...any)) {
	if err := CheckPace(g.Ledger.BlockPeriod, g.Ledger.GasPerSecond, g.Ledger.SenderGasPerSecond); err != nil {
		bad("ledger.%w", err)
	}
	if l := g.Ledger; g.Network.Rules[AppLedger] == OldestRules && cmp.Or(l.BlockPeriod, l.GasPerSecond, l.SenderGasPerSecond, l.MaxCodeSize) != 0 {
		bad("network.rules: version %d of the ledger's rules has no blockPeriod, gasPerSecond, senderGasPerSecond and maxCodeSize", OldestRules)
	}
	if g.Ledger.Heartbeat > MaxHeartbeat {
		bad("ledger.heartbeat: %d seconds, at most %d", g.Ledger.Heartbeat, MaxHeartbeat)
	}
	if gas := g.Ledger.MaxTxGas; gas != 0 && gas < MinGasLimit {
		bad("ledger.maxTxGas: %d is below %d, the gas of a transfer", gas, MinGasLimit)
	}
	if size := g.Ledger.MaxTxBytes; size != 0 && (size < MinTxBytes || size > vm.MaxTxBytes) {
		bad("ledger.maxTxBytes: %d, want %d to %d", size, MinTxBytes, vm.MaxTxBytes)
	}
	if err := vm.ValidateCodeSize(cmp.Or(g.Ledger.MaxCodeSize, params.MaxCodeSize)); err != nil {
		bad("ledger.maxCodeSize: %w", err)
	}
	if g.Ledger.StrictTimestamps && g.Network.Engine != network.DefaultEngine {
		bad("ledger.strictTimestamps: needs the %s engine, not %q", network.DefaultEngine, g.Network.Engine)
	}
	if g.Ledger.Cheats && g.Network.Engine != network.DefaultEngine && len(g.Network.Members) != 1 {
		bad("ledger.cheats: needs the %s engine, not %q, or a single member, because a development chain has one node", network.DefaultEngine, g.Network.Engine)
	}
	if p := g.Ledger.Permissions; p != nil {
		if (p.RestrictSend || p.RestrictDeploy) && len(p.Administrators)+len(g.permissions().Organisations) == 0 {
			bad("ledger.permissions.administrators: none, so no account could change the permissions")
		}
		if err := g.permissions().Validate(); err != nil {
			bad("ledger.permissions: %w", err)
		}
	}
}

// validateOrganisations checks invariant 3.
func (g *Genesis) validateOrganisations(bad func(format string, args ...any)) {
	listed, err := stewards.Of(g.Network.Spec())
	if err != nil {
		bad("network.organisations: %w", err)
	}
	if len(listed) == 0 {
		return
	}
	p := g.permissions()
	switch have, want := g.Alloc[contracts.PermissionsAddress], p.Account(); {
	case g.Ledger.Prefix != nil:
		bad("network.organisations: on a moved chain they get their accounts after the start, with `ledgerd log reconfigure --accounts`")
	case p.Organisations != nil && (len(p.Admins)+len(p.Senders)+len(p.Deployers) > 0 || p.Judge != common.Address{}):
		bad("ledger.permissions: it must name no accounts and no judge, because the organisations have accounts; `ledgerd log reconfigure` can name them after the start")
	case p.Organisations == nil && slices.ContainsFunc(listed, func(s stewards.Steward) bool { return !slices.Contains(p.Admins, s.Account) }):
		bad("ledger.permissions.administrators: it must include the accounts of the only organisation")
	case !bytes.Equal(have.Code, want.Code) || !maps.Equal(have.Storage, want.Storage):
		bad("alloc %v: the contract differs from what ledger.permissions and the organisations' accounts give", contracts.PermissionsAddress)
	}
}

// File returns the canonical form of the file, with numbers in hexadecimal where geth writes them
// that way. Parsing its text gives an equal Genesis.
func (g *Genesis) File() (*network.Genesis, error) {
	ethereum, err := json.Marshal(&g.Genesis)
	if err != nil {
		return nil, fmt.Errorf("genesis: %w", err)
	}
	ledger, err := json.Marshal(g.Ledger)
	if err != nil {
		return nil, fmt.Errorf("genesis: section ledger: %w", err)
	}
	file := fmt.Appendf(ethereum[:len(ethereum)-1], `,"ledger":%s`, ledger)
	for key, value := range g.founders { // New sorts the keys
		file = fmt.Appendf(file, ",%q:%s", key, value)
	}
	return network.New(g.Network, append(file, '}'))
}

// NetworkID returns the network's unique id (invariant 1). A chain id such as 1337 is not unique.
func (g *Genesis) NetworkID() (consensus.NetworkID, error) {
	file, err := g.File()
	if err != nil {
		return consensus.NetworkID{}, err
	}
	return file.ID, nil
}

// FixedBaseFee returns the base fee of the log's blocks, in wei, until a segment changes it.
func (g *Genesis) FixedBaseFee() *uint256.Int { return g.PrefixEnd().BaseFee }
