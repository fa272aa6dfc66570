package genesis

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/holiman/uint256"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
	"ledgerd/contracts"
	"ledgerd/vm"
)

const (
	// DefaultGasLimit is the gas limit of a block if the file has none.
	DefaultGasLimit = 150_000_000
	// DefaultDedupWindow is the deduplication window in LSNs if the file has none.
	DefaultDedupWindow = 65_536
	// DefaultEngine is the engine of a network whose file has none: a single node orders the log.
	DefaultEngine = "local"

	// MaxHeartbeat is the largest heartbeat, in seconds.
	MaxHeartbeat = 24 * 60 * 60

	// AppLedger is the ledger's name in the network's list of applications.
	AppLedger = "ledger"

	// MinGasLimit is the smallest gas limit of a block: the largest transaction that EIP-7825
	// allows must fit.
	MinGasLimit = 1 << 24
)

// Genesis is a parsed genesis file.
type Genesis struct {
	core.Genesis
	Network Network // section "network"
	Ledger  Ledger  // section "ledger"
}

// Network is the file's section "network": how the shared log starts, and who may change that.
type Network struct {
	Engine         string               `json:"engine,omitempty"`
	Faults         consensus.FaultModel `json:"faults,omitempty"` // that the engine tolerates
	Members        []Member             `json:"members,omitempty"`
	Administrators []Administrator      `json:"administrators,omitempty"`
	Threshold      int                  `json:"threshold,omitempty"`
	// Applications play the log besides the ledger. Each has its parameters, by their names.
	Applications map[string]map[string]string `json:"applications,omitempty"`
	DedupWindow  uint64                       `json:"dedupWindow,omitempty"`
}

// Ledger is the file's section "ledger": the settings of the EVM chain that Ethereum does not have.
type Ledger struct {
	Permissions      *Permissions `json:"permissions,omitempty"`
	Heartbeat        uint64       `json:"heartbeat,omitempty"` // seconds
	StrictTimestamps bool         `json:"strictTimestamps,omitempty"`
	// Cheats makes a development chain: its accounts, clock and head obey the commands of package
	// cheat.
	Cheats bool `json:"cheats,omitempty"`
	// Imported marks a chain made elsewhere. Its blocks are imported under the Ethereum rules of
	// their time, and no new blocks are ordered.
	Imported bool `json:"imported,omitempty"`
}

// Member is a member of the first segment: a consensus.Member in the file's form.
type Member struct {
	ID           uint64            `json:"id,omitempty"`           // for engines; Parse fills it in
	Name         string            `json:"name,omitempty"`         // for people: [a-z0-9-], unique
	NodeKey      HexKey            `json:"nodeKey,omitempty"`      // identifies the member
	ConsensusKey HexKey            `json:"consensusKey,omitempty"` // signs votes, if there are any
	PeerAddress  string            `json:"peerAddress,omitempty"`  // host:port for other members
	EngineData   map[string]string `json:"engineData,omitempty"`   // for an engine, by its name
}

// Log returns m in the log's form.
func (m Member) Log() consensus.Member {
	return consensus.Member{
		ID: m.ID, Name: m.Name, NodeKey: ed25519.PublicKey(m.NodeKey), ConsensusKey: ed25519.PublicKey(m.ConsensusKey), PeerAddress: m.PeerAddress,
		EngineData: m.EngineData,
	}
}

// NewMember returns m in the file's form.
func NewMember(m consensus.Member) Member {
	return Member{
		ID: m.ID, Name: m.Name, NodeKey: HexKey(m.NodeKey), ConsensusKey: HexKey(m.ConsensusKey), PeerAddress: m.PeerAddress, EngineData: m.EngineData,
	}
}

// An Administrator may sign reconfigurations of the log. The file has the key, or name=key.
type Administrator struct {
	Name string // same characters as a member's name; may be empty
	Key  HexKey
}

// MarshalText implements encoding.TextMarshaler.
func (a Administrator) MarshalText() ([]byte, error) {
	if a.Name == "" {
		return a.Key.MarshalText()
	}
	return fmt.Appendf(nil, "%s=%x", a.Name, []byte(a.Key)), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (a *Administrator) UnmarshalText(text []byte) error {
	name, key, named := bytes.Cut(text, []byte("="))
	if !named {
		name, key = nil, text
	} else if len(name) == 0 {
		return fmt.Errorf("%q has no name before the =", text)
	}
	a.Name = string(name)
	return a.Key.UnmarshalText(key)
}

// Administrators returns the administrators of a spec in the file's form.
func Administrators(s consensus.Spec) []Administrator {
	all := make([]Administrator, len(s.Admins))
	for i, key := range s.Admins {
		all[i] = Administrator{s.AdminName(key), HexKey(key)}
	}
	return all
}

// SetAdministrators replaces the administrators of a spec.
func SetAdministrators(s *consensus.Spec, all []Administrator) {
	s.Admins, s.AdminNames = nil, nil
	for _, a := range all {
		s.Admins, s.AdminNames = append(s.Admins, ed25519.PublicKey(a.Key)), append(s.AdminNames, a.Name)
	}
	if !slices.ContainsFunc(s.AdminNames, func(name string) bool { return name != "" }) {
		s.AdminNames = nil
	}
}

// Permissions is the initial content of the Permissions contract. Without it the contract is open:
// all accounts may send and deploy, and no account can change that.
type Permissions struct {
	RestrictSend   bool             `json:"restrictSend,omitempty"`
	RestrictDeploy bool             `json:"restrictDeploy,omitempty"`
	Administrators []common.Address `json:"administrators,omitempty"`
	Senders        []common.Address `json:"senders,omitempty"`
	Deployers      []common.Address `json:"deployers,omitempty"`
}

// HexKey is an ed25519 public key, written as 64 hexadecimal digits.
type HexKey ed25519.PublicKey

// MarshalText implements encoding.TextMarshaler.
func (k HexKey) MarshalText() ([]byte, error) { return []byte(hex.EncodeToString(k)), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (k *HexKey) UnmarshalText(text []byte) error {
	raw, err := hex.DecodeString(string(bytes.TrimPrefix(text, []byte("0x"))))
	if err != nil || len(raw) != ed25519.PublicKeySize {
		return fmt.Errorf("%q is not an ed25519 public key of %d hexadecimal bytes", text, ed25519.PublicKeySize)
	}
	*k = raw
	return nil
}

// Parse reads a genesis file, fills in defaults (gas limit, base fee 0, engine, window) and
// validates it. An unknown key in one of our sections is an error that names the key. Unknown keys
// elsewhere are ignored, since that format is not ours. The caller checks whether this program has
// the engine, and whether the engine can order with the members.
func Parse(data []byte) (*Genesis, error) {
	g, _, err := decode(data)
	if err != nil {
		return nil, err
	}
	g.ensureDefaults()
	if err := g.Validate(); err != nil {
		return nil, err
	}
	return g, nil
}

// ParseForInit parses a file that was not made by ledgerd. Unlike Parse, it adds the missing system
// contracts, predeployed tools and permissions.
//
// A file of a private chain of Besu, GoQuorum or geth's Clique begins a new chain. The notes say
// what was taken over, changed and left out.
//
// Another file without our sections whose chain began with proof of work describes a chain to
// import (Ledger.Imported). Nothing is added to such a file, because its first block must not
// change.
func ParseForInit(data []byte) (g *Genesis, notes []string, err error) {
	g, ours, err := decode(data)
	if err != nil {
		return nil, nil, err
	}
	var file struct{ Config map[string]json.RawMessage }
	if err := json.Unmarshal(data, &file); err != nil {
		return nil, nil, fmt.Errorf("genesis: %w", err)
	}
	leftOut, private, err := checkConfig(file.Config)
	switch {
	case err != nil:
		return nil, nil, err
	case private && g.Config.ChainID != nil && g.Config.ChainID.IsUint64():
		notes = g.adopt(leftOut)
	case !ours && g.Difficulty != nil && g.Difficulty.Sign() > 0:
		g.Ledger.Imported = true
	}
	g.ensureDefaults()
	if !g.Ledger.Imported {
		g.Complete()
	}
	if err := g.Validate(); err != nil {
		return nil, nil, err
	}
	return g, notes, nil
}

// sections returns our sections of the file, by their keys.
func (g *Genesis) sections() map[string]any {
	return map[string]any{"network": &g.Network, "ledger": &g.Ledger}
}

// decode parses data and reports whether the file has one of our sections.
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
	for name, section := range g.sections() {
		text, there := file[name]
		if !there {
			continue
		}
		ours = true
		dec := json.NewDecoder(bytes.NewReader(text))
		dec.DisallowUnknownFields()
		if err := dec.Decode(section); err != nil {
			return nil, false, fmt.Errorf("genesis: section %s: %w", name, err)
		}
	}
	return g, ours, nil
}

func (g *Genesis) ensureDefaults() {
	if !g.Ledger.Imported { // an imported chain keeps its first block
		if g.GasLimit == 0 {
			g.GasLimit = DefaultGasLimit
		}
		if g.BaseFee == nil {
			g.BaseFee = new(big.Int)
		}
		if g.Difficulty == nil {
			g.Difficulty = new(big.Int)
		}
	}
	if g.Alloc == nil {
		g.Alloc = types.GenesisAlloc{}
	}
	if g.Network.Engine == "" {
		g.Network.Engine = DefaultEngine
	}
	if g.Network.DedupWindow == 0 {
		g.Network.DedupWindow = DefaultDedupWindow
	}
	g.Network.numberMembers()
}

// numberMembers gives the next free ids, from 1 on, to members without an id.
func (n *Network) numberMembers() {
	highest := uint64(0)
	for _, m := range n.Members {
		highest = max(highest, m.ID)
	}
	for i := range n.Members {
		if n.Members[i].ID == 0 {
			highest++
			n.Members[i].ID = highest
		}
	}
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
	for addr, want := range contracts.Predeploys() {
		have, ok := g.Alloc[addr]
		if ok && len(have.Code) > 0 {
			continue
		}
		if have.Balance != nil {
			want.Balance = have.Balance
		}
		g.Alloc[addr] = want
	}
	if p := g.Ledger.Permissions; p != nil {
		account := p.contract().Account()
		if have, ok := g.Alloc[contracts.PermissionsAddress]; ok && have.Balance != nil {
			account.Balance = have.Balance
		}
		g.Alloc[contracts.PermissionsAddress] = account
	}
}

func (p *Permissions) contract() contracts.Permissions {
	return contracts.Permissions{
		RestrictSend:   p.RestrictSend,
		RestrictDeploy: p.RestrictDeploy,
		Admins:         p.Administrators,
		Senders:        p.Senders,
		Deployers:      p.Deployers,
	}
}

// Validate reports all problems of g.
func (g *Genesis) Validate() error {
	var problems []error
	bad := func(format string, args ...any) { problems = append(problems, fmt.Errorf("genesis: "+format, args...)) }

	if g.Config == nil {
		bad("config is missing")
		return errors.Join(problems...)
	}
	if g.Ledger.Imported {
		g.validateImported(bad)
		return errors.Join(problems...)
	}
	if err := vm.ValidateChainConfig(g.Config); err != nil {
		bad("config: %w", err)
	}
	if g.Number != 0 {
		bad("number: %d, want 0", g.Number)
	}
	if g.GasLimit < MinGasLimit {
		bad("gasLimit: %d is below %d, the largest transaction (EIP-7825)", g.GasLimit, uint64(MinGasLimit))
	}
	if g.BaseFee.Sign() < 0 || g.BaseFee.BitLen() > 256 {
		bad("baseFeePerGas: %v is not a 256 bit unsigned number", g.BaseFee)
	}
	if g.Difficulty.Sign() != 0 {
		bad("difficulty: %v, want 0: there is no proof of work here", g.Difficulty)
	}
	if len(g.ExtraData) > 32 {
		bad("extraData: %d bytes, at most 32", len(g.ExtraData))
	}
	if zero, ok := g.Alloc[common.Address{}]; ok && len(zero.Code) > 0 {
		bad("alloc: the zero address must not have code, because an invalid EIP-6110 deposit event from it would make every later block fail")
	}
	for _, addr := range slices.SortedFunc(maps.Keys(g.Alloc), common.Address.Cmp) {
		a := g.Alloc[addr]
		if a.Balance != nil && (a.Balance.Sign() < 0 || a.Balance.BitLen() > 256) {
			bad("alloc %v: balance is not a 256 bit unsigned number", addr)
		}
		if len(a.Storage) > 0 && len(a.Code) == 0 && a.Nonce == 0 && (a.Balance == nil || a.Balance.Sign() == 0) {
			bad("alloc %v: an account with storage needs code, a nonce or a balance, because a transaction to it would stop the chain (EIP-161, EIP-7523)", addr)
		}
	}
	if err := vm.ValidateAlloc(g.Alloc); err != nil {
		bad("alloc: %w (`ledgerd init --genesis` adds missing contracts)", err)
	}
	g.validateLedger(bad)
	if g.Network.DedupWindow < 1024 || g.Network.DedupWindow > 1<<24 {
		bad("network.dedupWindow: %d is not between 1024 and %d", g.Network.DedupWindow, 1<<24)
	}
	if _, there := g.Network.Applications[AppLedger]; there {
		bad("network.applications: the ledger always plays the log, and its parameters have other keys: gasLimit, baseFeePerGas, coinbase, ledger.heartbeat")
	}
	if err := errors.Join(g.Spec().Validate(), g.Spec().Unnamed()); err != nil {
		bad("network: %w", err)
	}
	return errors.Join(problems...)
}

// validateImported checks the fields that an imported chain must not set. The import itself checks
// the blocks.
func (g *Genesis) validateImported(bad func(format string, args ...any)) {
	if err := vm.ValidateForeignConfig(g.Config); err != nil {
		bad("config: %w", err)
	}
	if n := g.Network; n.Engine != DefaultEngine || len(n.Members)+len(n.Administrators)+len(n.Applications) > 0 {
		bad("network: an imported chain orders nothing, so it has no network")
	}
	if g.Ledger != (Ledger{Imported: true}) {
		bad("ledger: with \"imported\" no other key is allowed, because an imported chain orders nothing")
	}
}

func (g *Genesis) validateLedger(bad func(format string, args ...any)) {
	if g.Ledger.Heartbeat > MaxHeartbeat {
		bad("ledger.heartbeat: %d seconds, at most %d", g.Ledger.Heartbeat, MaxHeartbeat)
	}
	if g.Ledger.StrictTimestamps && g.Network.Engine != DefaultEngine {
		bad("ledger.strictTimestamps: needs the %s engine, not %q", DefaultEngine, g.Network.Engine)
	}
	if g.Ledger.Cheats && g.Network.Engine != DefaultEngine {
		bad("ledger.cheats: needs the %s engine, not %q, because a development chain has one node", DefaultEngine, g.Network.Engine)
	}
	if p := g.Ledger.Permissions; p != nil {
		if (p.RestrictSend || p.RestrictDeploy) && len(p.Administrators) == 0 {
			bad("ledger.permissions.administrators: none, so the permissions could never be changed")
		}
		if err := p.contract().Validate(); err != nil {
			bad("ledger.permissions: %w", err)
		}
	}
}

// NetworkID returns the network's unique id: SHA-256 over a domain tag and the canonical form of
// the file (invariant 1). A chain id such as 1337 is not unique.
func (g *Genesis) NetworkID() (consensus.NetworkID, error) {
	canonical, err := g.JSON()
	if err != nil {
		return consensus.NetworkID{}, err
	}
	h := sha256.New()
	h.Write([]byte("ledgerd genesis v1\x00"))
	h.Write(canonical)
	return consensus.NetworkID(h.Sum(nil)), nil
}

// JSON returns the canonical form of the file: sorted keys, no white space, numbers in hexadecimal
// where geth writes them that way. Parsing it gives an equal Genesis.
func (g *Genesis) JSON() ([]byte, error) {
	ethereum, err := json.Marshal(&g.Genesis)
	if err != nil {
		return nil, fmt.Errorf("genesis: %w", err)
	}
	var file map[string]json.RawMessage
	if err := json.Unmarshal(ethereum, &file); err != nil {
		return nil, fmt.Errorf("genesis: %w", err)
	}
	for name, section := range g.sections() {
		if file[name], err = json.Marshal(section); err != nil {
			return nil, fmt.Errorf("genesis: section %s: %w", name, err)
		}
	}
	return json.Marshal(file)
}

// FixedBaseFee returns the base fee of every block, in wei, until a segment of the log changes it.
func (g *Genesis) FixedBaseFee() *uint256.Int {
	if g.BaseFee == nil { // imported, from before London
		return new(uint256.Int)
	}
	return uint256.MustFromBig(g.BaseFee)
}

// Spec returns the configuration of the log's first segment.
func (g *Genesis) Spec() consensus.Spec {
	spec := consensus.Spec{Engine: g.Network.Engine, Faults: g.Network.Faults, Threshold: g.Network.Threshold}
	for _, m := range g.Network.Members {
		spec.Members = append(spec.Members, m.Log())
	}
	SetAdministrators(&spec, g.Network.Administrators)
	spec.Apps = map[string][]byte{AppLedger: nil}
	for name, params := range g.Network.Applications {
		spec.Apps[name] = view.EncodeParams(params)
	}
	return spec
}
