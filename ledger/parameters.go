package ledger

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/holiman/uint256"

	"ledgerd/apps"
	"ledgerd/apps/kit/stewards"
	"ledgerd/consensus"
	"ledgerd/contracts"
	"ledgerd/ledger/genesis"
	"ledgerd/vm"
)

// Parameters are the values that all blocks share and that may change while the chain runs. The
// first ones are in the genesis file. Each segment of the log may change them from its base LSN on.
type Parameters struct {
	GasLimit uint64         // of a block; see maxBlockGas
	BaseFee  *uint256.Int   // of every block, in wei; never modified
	Coinbase common.Address // receives the tips

	// The other parameters are not in the headers; see withHeaderless.

	// Heartbeat is the time without a block, in seconds, after which an empty block is made; 0: never.
	Heartbeat  uint64
	MaxTxGas   uint64 // largest gas limit of a transaction
	MaxTxBytes uint64 // longest encoding of a transaction

	// Rules is the version of the ledger's rules. The parameters below are zero under oldestRules.
	Rules uint32
	// BlockPeriod is the least time between the ends of two blocks, in seconds; 0: a block ends with
	// the entries that were ordered together.
	BlockPeriod uint64
	// The gas that all transactions, and the transactions of one sender, may use in a second; 0: any.
	GasPerSecond, SenderGasPerSecond uint64
	// MaxCodeSize is the longest code of a new contract, in bytes; 0: as in EIP-170.
	MaxCodeSize uint64
}

// maxBlockGas is the gas that a block may use, whatever its gas limit is. Private chains often have a
// limit of 2^53, with which one block's logs could exceed any memory. Under this bound they have at
// most 250 MB, which the store and its snapshots take as one value.
const maxBlockGas = 2_000_000_000

// Limits returns the limits for the transactions of the next block.
func (l *Ledger) Limits() vm.Limits { return l.limitsOf(l.NextParameters()) }

func (l *Ledger) limitsOf(p Parameters) vm.Limits {
	return vm.Limits{TxGas: p.MaxTxGas, TxBytes: p.MaxTxBytes, BlockGas: l.blockGas, CodeSize: p.MaxCodeSize, Legacy: p.Rules <= oldestRules}
}

// ParameterChange is the ledger's part of consensus.Spec.Apps. A nil field keeps the value of the
// previous segment.
type ParameterChange struct {
	GasLimit             *uint64
	BaseFee              *uint256.Int
	Coinbase             *common.Address
	Heartbeat            *uint64 // seconds
	MaxTxGas, MaxTxBytes *uint64

	BlockPeriod                      *uint64 // seconds
	GasPerSecond, SenderGasPerSecond *uint64
	MaxCodeSize                      *uint64 // bytes

	// Permissions is applied once, at the start of the segment.
	Permissions vm.PermissionsChange
}

// The keys of a ParameterChange in JSON.
const (
	keyGasLimit   = "gasLimit"
	keyBaseFee    = "baseFee"
	keyCoinbase   = "coinbase"
	keyHeartbeat  = "heartbeat"
	keyMaxTxGas   = "maxTxGas"
	keyMaxTxBytes = "maxTxBytes"

	keyBlockPeriod        = "blockPeriod"
	keyGasPerSecond       = "gasPerSecond"
	keySenderGasPerSecond = "senderGasPerSecond"
	keyMaxCodeSize        = "maxCodeSize"

	keyChainAdmins   = "chainAdmins"
	keyChainRestrict = "chainRestrict"
	keyChainJudge    = "chainJudge"
	keyChainRights   = "chainRights"
)

// rights are the flags of an account that keyChainRights sets, by their names.
var rights = map[string]uint64{"send": contracts.FlagSend, "deploy": contracts.FlagDeploy, "factory": contracts.FlagFactory}

// revokeUnowned is the entry of keyChainRights that revokes all accounts without an organisation.
const revokeUnowned = "unowned=none"

// restrictions are the values of keyChainRestrict, by the bits of the Permissions contract.
var restrictions = []string{0: "none", contracts.RestrictSend: "send", contracts.RestrictDeploy: "deploy", contracts.RestrictSend | contracts.RestrictDeploy: "send,deploy"}

// oldestKeys are the keys that oldestRules have.
var oldestKeys = []string{keyGasLimit, keyBaseFee, keyCoinbase, keyHeartbeat, keyMaxTxGas, keyMaxTxBytes}

// rulesOf returns the version of the ledger's rules in a spec. Only the specs of tests name none.
func rulesOf(s consensus.Spec) uint32 { return cmp.Or(s.Rules[App], rules) }

// changeIn returns the change that a spec makes. The error is errBadParameters, also for a key that
// the spec's rules do not have.
func changeIn(s consensus.Spec) (ParameterChange, error) {
	c, err := decodeParameterChange(s.Apps[App])
	if err == nil {
		err = validateSpec(s, c.Params())
	}
	if err != nil {
		return ParameterChange{}, err
	}
	return c, nil
}

// validateSpec implements apps.Kind.ValidateSpec.
func validateSpec(s consensus.Spec, params map[string]string) error {
	for _, key := range slices.Sorted(maps.Keys(params)) {
		if rulesOf(s) <= oldestRules && !slices.Contains(oldestKeys, key) {
			return fmt.Errorf("%w: version %d of the ledger's rules has no parameter %s; add --upgrade to the request", errBadParameters, rulesOf(s), key)
		}
	}
	if rulesOf(s) <= oldestRules && len(s.Organisations) > 0 {
		return fmt.Errorf("%w: version %d of the ledger's rules has no organisations; add --upgrade to the request", errBadParameters, rulesOf(s))
	}
	listed, err := stewards.Of(s)
	if err != nil {
		return fmt.Errorf("%w: %w", errBadParameters, err)
	}
	c, _ := decodeParameterChange(s.Apps[App]) // validateParams reports the error
	for _, a := range c.Permissions.Assignments {
		if _, known := s.Organisation(a.Organisation); !known && a.Organisation != "" {
			return fmt.Errorf("%w: %s: %.64q is not an organisation", errBadParameters, keyChainRights, a.Organisation)
		} else if stewards.Has(listed, a.Account) {
			return fmt.Errorf("%w: %s: %v administers for an organisation; take it off that list with --accounts", errBadParameters, keyChainRights, a.Account)
		}
	}
	return nil
}

// organisationsChange returns the change of the permissions that follows from the organisations of two
// consecutive specs.
func organisationsChange(last, next consensus.Spec) (c vm.PermissionsChange) {
	if rulesOf(next) <= oldestRules {
		return c
	} else if rulesOf(last) <= oldestRules {
		last.Organisations = nil
	}
	step := stewards.Between(last, next)
	c.DismissAll = step.DismissAll
	for _, s := range step.Dismissed {
		c.Dismissed = append(c.Dismissed, s.Account)
	}
	if step.Founder != "" {
		c.Handovers = append(c.Handovers, vm.Handover{To: step.Founder})
	}
	for _, name := range step.Leavers {
		c.Handovers = append(c.Handovers, vm.Handover{From: name, To: next.HeirOf(name), Revokes: true})
	}
	administer := contracts.FlagAdminOwn
	if step.Sole {
		administer = contracts.FlagAdmin
	}
	for _, s := range step.Appointed {
		c.Assignments = append(c.Assignments, vm.Assignment{Account: s.Account, Flags: contracts.FlagSend | contracts.FlagDeploy | administer, Organisation: s.Organisation})
	}
	return c
}

// errBadParameters means that the ledger's part of a spec is not a valid ParameterChange.
var errBadParameters = errors.New("bad ledger parameters")

// validateParams returns an errBadParameters unless the ledger can follow raw, its part of a spec.
// It must be called before a spec is proposed: a valid Seal can no longer be refused, and replicas
// ignore invalid parameters in it.
func validateParams(raw []byte) error {
	_, err := decodeParameterChange(raw)
	return err
}

// decodeParameterChange decodes and validates the ledger's part of a spec. Empty bytes change
// nothing. Otherwise raw is a JSON object with any of these keys:
//
//	{"gasLimit": "0x8f0d180", "baseFee": "0x3b9aca00", "coinbase": "0x…", "heartbeat": "0xa",
//	 "maxTxGas": "0x1c9c380", "maxTxBytes": "0x40000", "blockPeriod": "0x1",
//	 "gasPerSecond": "0x3938700", "senderGasPerSecond": "0x2625a00", "maxCodeSize": "0x8000",
//	 "chainAdmins": "0x…,0x…", "chainRestrict": "send,deploy", "chainJudge": "none",
//	 "chainRights": "unowned=none 0x…=send,deploy@bank-a 0x…=factory 0x…=none"}
//
// Each key may occur once, in this spelling, and numbers have no leading zeros, as everywhere in
// JSON-RPC. The error is errBadParameters.
func decodeParameterChange(raw []byte) (ParameterChange, error) {
	c, err := parseParameters(raw)
	if err == nil {
		err = c.validate()
	}
	if err != nil {
		return ParameterChange{}, fmt.Errorf("%w: %w", errBadParameters, err)
	}
	return c, nil
}

func parseParameters(raw []byte) (c ParameterChange, err error) {
	params, err := consensus.DecodeParams(raw)
	if err != nil {
		return c, err
	}
	for _, key := range slices.Sorted(maps.Keys(params)) {
		if err := c.set(key, params[key]); err != nil {
			return c, fmt.Errorf("%s: %w", key, err)
		}
	}
	return c, nil
}

// numbers returns the fields of 64 bits by their keys.
func (c *ParameterChange) numbers() map[string]**uint64 {
	return map[string]**uint64{
		keyGasLimit: &c.GasLimit, keyHeartbeat: &c.Heartbeat, keyMaxTxGas: &c.MaxTxGas, keyMaxTxBytes: &c.MaxTxBytes,
		keyBlockPeriod: &c.BlockPeriod, keyGasPerSecond: &c.GasPerSecond, keySenderGasPerSecond: &c.SenderGasPerSecond, keyMaxCodeSize: &c.MaxCodeSize,
	}
}

func (c *ParameterChange) set(key, text string) (err error) {
	if field := c.numbers()[key]; field != nil {
		v, err := hexutil.DecodeUint64(text)
		*field = &v
		return err
	}
	switch key {
	case keyBaseFee:
		v, err := hexutil.DecodeBig(text) // at most 256 bits
		if err != nil {
			return err
		}
		c.BaseFee = uint256.MustFromBig(v)
	case keyCoinbase:
		c.Coinbase, err = parseAddress(text)
	case keyChainRights:
		for entry := range strings.SplitSeq(text, " ") {
			if err := c.addRights(entry); err != nil {
				return fmt.Errorf("%.160q: %w", entry, err)
			}
		}
	case keyChainAdmins:
		if c.Permissions.DismissAll = true; text == "none" {
			break
		}
		for word := range strings.SplitSeq(text, ",") {
			admin, err := parseAddress(word)
			if err != nil {
				return err
			}
			c.Permissions.Administrators = append(c.Permissions.Administrators, *admin)
		}
	case keyChainRestrict:
		bits := slices.Index(restrictions, text)
		if bits < 0 {
			return fmt.Errorf("want one of %q", restrictions)
		}
		c.Permissions.Restrictions = new(uint64(bits))
	case keyChainJudge:
		if c.Permissions.Judge = new(common.Address); text != "none" {
			c.Permissions.Judge, err = parseAddress(text)
		}
	default:
		keys := slices.AppendSeq([]string{keyBaseFee, keyCoinbase, keyChainAdmins, keyChainRestrict, keyChainJudge, keyChainRights}, maps.Keys(c.numbers()))
		slices.Sort(keys)
		return fmt.Errorf("unknown parameter; the ledger has %s", strings.Join(keys, ", "))
	}
	return err
}

// addRights parses an entry of keyChainRights.
func (c *ParameterChange) addRights(entry string) error {
	p := &c.Permissions
	if entry == revokeUnowned {
		p.Handovers = []vm.Handover{{Revokes: true}}
		return nil
	}
	address, rest, _ := strings.Cut(entry, "=")
	names, organisation, owned := strings.Cut(rest, "@")
	account, err := parseAddress(address)
	switch {
	case err != nil || *account == common.Address{} || owned && organisation == "":
		return errors.New("want ADDRESS=RIGHTS, ADDRESS=RIGHTS@ORGANISATION or " + revokeUnowned + ", without the zero address")
	case len(p.Assignments) == vm.MaxAssignments || slices.ContainsFunc(p.Assignments, func(a vm.Assignment) bool { return a.Account == *account }):
		return fmt.Errorf("want at most %d accounts, and each only once", vm.MaxAssignments)
	}
	var flags uint64
	for name := range strings.SplitSeq(names, ",") {
		if flags |= rights[name]; rights[name] == 0 && names != "none" {
			return errors.New("want none, or some of send,deploy,factory; --accounts and --chain-admins give the right to administer")
		}
	}
	p.Assignments = append(p.Assignments, vm.Assignment{Account: *account, Flags: flags, Organisation: organisation})
	return nil
}

// rightsText returns flags as in keyChainRights.
func rightsText(flags uint64) string {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(rights)), func(name string) bool { return flags&rights[name] == 0 })
	return cmp.Or(strings.Join(names, ","), "none")
}

func parseAddress(text string) (*common.Address, error) {
	v, err := hexutil.Decode(text)
	if err == nil && len(v) != common.AddressLength {
		err = fmt.Errorf("%d bytes are not an address", len(v))
	}
	return new(common.BytesToAddress(v)), err
}

func joinAddresses(all []common.Address, separator string) string {
	words := make([]string, len(all))
	for i, a := range all {
		words[i] = a.Hex()
	}
	return strings.Join(words, separator)
}

// describePermissions returns the lines of describeParams for a change of the permissions.
func describePermissions(c vm.PermissionsChange) (lines [][2]string) {
	if c.Handovers != nil {
		lines = append(lines, [2]string{"chain's rights", "all accounts without an organisation lose their rights, except administrators of the whole chain; any organisation may then permit them"})
	}
	for _, a := range c.Assignments {
		owner := "no organisation"
		if a.Organisation != "" {
			owner = fmt.Sprintf("%+q", a.Organisation)
		}
		lines = append(lines, [2]string{"chain's rights", fmt.Sprintf("%v belongs to %s, and has exactly these rights: %s", a.Account, owner, rightsText(a.Flags))})
	}
	if c.Administrators != nil {
		lines = append(lines, [2]string{"chain's admins", joinAddresses(c.Administrators, ", ") + "; all other accounts lose the right to administer the whole chain. " +
			"Each of these can alone change the accounts of all organisations, the judge and the restrictions, and name further administrators"})
	} else if c.DismissAll {
		lines = append(lines, [2]string{"chain's admins", "none: all accounts lose the right to administer the whole chain"})
	}
	if c.Restrictions != nil {
		who := map[bool]string{false: "everybody", true: "only listed accounts"}
		lines = append(lines, [2]string{"may send", who[*c.Restrictions&contracts.RestrictSend != 0]},
			[2]string{"may deploy", who[*c.Restrictions&contracts.RestrictDeploy != 0]})
		if *c.Restrictions != 0 && c.Administrators == nil {
			lines = append(lines, [2]string{apps.Warning, "only the chain's administrators can list accounts, or the organisations' accounts; if it has neither, add --accounts or --chain-admins"})
		}
	}
	if c.Judge != nil && *c.Judge == (common.Address{}) {
		lines = append(lines, [2]string{"chain's judge", "none: no contract is asked about transactions"})
	} else if c.Judge != nil {
		lines = append(lines, [2]string{"chain's judge", "the contract " + c.Judge.Hex() + " must allow each transaction"})
	}
	return lines
}

// validate applies the bounds of a genesis file to a change.
func (c ParameterChange) validate() error {
	if c.GasLimit != nil && *c.GasLimit < genesis.MinGasLimit {
		return fmt.Errorf("%s: %d is below %d, the gas of a transfer", keyGasLimit, *c.GasLimit, genesis.MinGasLimit)
	}
	if c.MaxTxGas != nil && *c.MaxTxGas < genesis.MinGasLimit {
		return fmt.Errorf("%s: %d is below %d, the gas of a transfer", keyMaxTxGas, *c.MaxTxGas, genesis.MinGasLimit)
	}
	if c.MaxTxBytes != nil && (*c.MaxTxBytes < genesis.MinTxBytes || *c.MaxTxBytes > vm.MaxTxBytes) {
		return fmt.Errorf("%s: %d, want %d to %d", keyMaxTxBytes, *c.MaxTxBytes, genesis.MinTxBytes, vm.MaxTxBytes)
	}
	if c.MaxCodeSize != nil {
		if err := vm.ValidateCodeSize(*c.MaxCodeSize); err != nil {
			return fmt.Errorf("%s: %w", keyMaxCodeSize, err)
		}
	}
	if c.Heartbeat != nil && *c.Heartbeat > genesis.MaxHeartbeat {
		return fmt.Errorf("%s: %d seconds, at most %d", keyHeartbeat, *c.Heartbeat, uint64(genesis.MaxHeartbeat))
	}
	if admins := c.Permissions.Administrators; len(admins) > vm.MaxAdministrators || slices.Contains(admins, common.Address{}) {
		return fmt.Errorf("%s: want at most %d accounts, without the zero address", keyChainAdmins, vm.MaxAdministrators)
	}
	p := Parameters{}.With(c)
	return genesis.CheckPace(p.BlockPeriod, p.GasPerSecond, p.SenderGasPerSecond)
}

// stateChange returns the part of c that changes the state.
func (c ParameterChange) stateChange() (change vm.Change) {
	override(&change.MaxCodeSize, c.MaxCodeSize)
	change.PermissionsChange = c.Permissions
	return change
}

// Params returns the change as parameters of the application. It does not validate.
func (c ParameterChange) Params() map[string]string {
	params := make(map[string]string)
	for key, field := range c.numbers() {
		if *field != nil {
			params[key] = hexutil.EncodeUint64(**field)
		}
	}
	if c.BaseFee != nil {
		params[keyBaseFee] = c.BaseFee.Hex()
	}
	if c.Coinbase != nil {
		params[keyCoinbase] = hexutil.Encode(c.Coinbase[:])
	}
	if c.Permissions.DismissAll {
		params[keyChainAdmins] = cmp.Or(joinAddresses(c.Permissions.Administrators, ","), "none")
	}
	var entries []string
	if c.Permissions.Handovers != nil {
		entries = append(entries, revokeUnowned)
	}
	for _, a := range c.Permissions.Assignments {
		entries = append(entries, strings.TrimSuffix(a.Account.Hex()+"="+rightsText(a.Flags)+"@"+a.Organisation, "@"))
	}
	if entries != nil {
		params[keyChainRights] = strings.Join(entries, " ")
	}
	if bits := c.Permissions.Restrictions; bits != nil {
		params[keyChainRestrict] = restrictions[*bits]
	}
	if judge := c.Permissions.Judge; judge != nil {
		params[keyChainJudge] = judge.Hex()
	}
	return params
}

// With returns p after a change.
func (p Parameters) With(c ParameterChange) Parameters {
	p.BaseFee = cmp.Or(c.BaseFee, p.BaseFee)
	override(&p.GasLimit, c.GasLimit)
	override(&p.Coinbase, c.Coinbase)
	override(&p.Heartbeat, c.Heartbeat)
	override(&p.MaxTxGas, c.MaxTxGas)
	override(&p.MaxTxBytes, c.MaxTxBytes)
	override(&p.BlockPeriod, c.BlockPeriod)
	override(&p.GasPerSecond, c.GasPerSecond)
	override(&p.SenderGasPerSecond, c.SenderGasPerSecond)
	override(&p.MaxCodeSize, c.MaxCodeSize)
	return p
}

func override[T any](value, change *T) {
	if change != nil {
		*value = *change
	}
}

// show returns h with the gas limit, base fee and difficulty of the next block, for the pool. Otherwise, if
// no account could pay the old fee, the chain would wait for ever for the block that announces the
// new one.
func (l *Ledger) show(p Parameters, h *types.Header) *types.Header {
	gas := l.limitsOf(p).GasOf(p.GasLimit)
	if h.GasLimit == gas && h.BaseFee != nil && p.BaseFee.CmpBig(h.BaseFee) == 0 && h.Difficulty.Sign() == 0 {
		return h
	}
	h = types.CopyHeader(h)
	h.GasLimit, h.BaseFee, h.Difficulty = gas, p.BaseFee.ToBig(), new(big.Int)
	return h
}

// parametersOf returns the parameters in h, with the genesis file's for the rest, and their epoch.
// Reading them from the header needs no extra place in the store, works with every snapshot, and
// gives a crashed node the same values. A block that is not from the log has the genesis file's
// parameters, and counts as epoch 1.
func (l *Ledger) parametersOf(h *types.Header) (Parameters, consensus.Epoch) {
	position, ok := l.positionOf(h)
	if !ok {
		end := l.genesis.PrefixEnd()
		return l.withHeaderless(Parameters{GasLimit: end.GasLimit, BaseFee: end.BaseFee, Coinbase: l.genesis.Coinbase}, nil), 1
	}
	return l.withHeaderless(Parameters{GasLimit: h.GasLimit, BaseFee: uint256.MustFromBig(h.BaseFee), Coinbase: h.Coinbase}, nil), position.Epoch
}

// withHeaderless sets the parameters of p that no header has: to the genesis file's values, with the
// changes of the segments.
func (l *Ledger) withHeaderless(p Parameters, segments []consensus.Segment) Parameters {
	g := l.genesis.Ledger
	p.Heartbeat, p.MaxTxGas, p.MaxTxBytes = g.Heartbeat, cmp.Or(g.MaxTxGas, vm.DefaultTxGas), cmp.Or(g.MaxTxBytes, vm.DefaultTxBytes)
	p.BlockPeriod, p.GasPerSecond, p.SenderGasPerSecond, p.MaxCodeSize = g.BlockPeriod, g.GasPerSecond, g.SenderGasPerSecond, g.MaxCodeSize
	p.Rules = cmp.Or(l.genesis.Network.Rules[App], rules)
	for _, seg := range segments {
		c, _ := changeIn(seg.Spec) // follow logs the error of an invalid change
		c.GasLimit, c.BaseFee, c.Coinbase = nil, nil, nil
		p = p.With(c)
		p.Rules = rulesOf(seg.Spec)
	}
	return p
}

// enter applies the parameters of an epoch to the next block: the current ones with the changes of
// all segments up to that epoch, even of segments without a block. An open block keeps the parameters with which
// it has begun. The caller holds exec.
func (l *Ledger) enter(epoch consensus.Epoch) error {
	if epoch <= l.exec.epoch {
		return nil
	}
	if l.exec.segments == nil {
		return fmt.Errorf("ledger: entry of epoch %d: no segment after epoch %d is known", epoch, l.exec.epoch)
	}
	segments := l.exec.segments() // dense, from epoch 1 on
	if uint64(len(segments)) < uint64(epoch) {
		return fmt.Errorf("ledger: entry of epoch %d: the log has %d segments", epoch, len(segments))
	}
	if s := l.exec.span; s != nil && epoch > s.First.Epoch {
		l.noteOverruling(segments[s.First.Epoch-1 : epoch])
		if epoch = s.First.Epoch; epoch <= l.exec.epoch {
			return nil
		}
	}
	next := l.exec.parameters
	for _, seg := range segments[l.exec.epoch:epoch] {
		next = l.follow(next, seg)
	}
	l.exec.parameters, l.exec.epoch = next, epoch
	return l.announceParameters()
}

// noteOverruling gets the segment in which the open block has begun, and the later ones. If a later one changes the permissions, that
// block takes no more transactions. Otherwise a dismissed administrator could still act for a period.
func (l *Ledger) noteOverruling(segments []consensus.Segment) {
	for i, seg := range segments[1:] {
		c, _ := changeIn(seg.Spec) // an invalid change is none
		if !c.Permissions.IsZero() || !organisationsChange(segments[i].Spec, seg.Spec).IsZero() {
			l.overruled.Store(uint64(seg.Epoch))
		}
	}
}

// announceParameters hands the parameters of the next block to the writer, which publishes them. The
// caller holds exec.
func (l *Ledger) announceParameters() error {
	_, changed := l.pendingChanges()
	return l.writer.hand(&executed{next: new(l.exec.parameters), changed: changed, published: make(chan struct{})})
}

// firstEpochOf returns the epoch in which a block has begun; 1 if it is not from the log. The caller holds exec.
func (l *Ledger) firstEpochOf(h *types.Header) consensus.Epoch {
	p, _ := l.positionOf(h)
	epoch := max(p.Epoch, 1)
	if p.Span > 0 && epoch > 1 {
		for segments := l.exec.segments(); epoch > 1 && segments[epoch-1].Base > p.LSN-p.Span; {
			epoch--
		}
	}
	return epoch
}

// pendingChanges reports whether the segments since the beginning of the newest block ask for a block
// (invariant 9), and returns their changes of the state. The caller holds exec.
func (l *Ledger) pendingChanges() (changes []vm.Change, changed bool) {
	if l.exec.segments == nil {
		return nil, false
	}
	for epoch := l.firstEpochOf(l.exec.head); epoch < l.exec.epoch; epoch++ {
		segments := l.exec.segments()
		last, next := segments[epoch-1].Spec, segments[epoch].Spec
		if rulesOf(next) <= oldestRules {
			continue
		}
		// The parameters come second, so that --chain-admins outlasts a dismissal in the same request.
		if c := organisationsChange(last, next); !c.IsZero() {
			changes, changed = append(changes, vm.Change{PermissionsChange: c}), true
		}
		c, _ := changeIn(next) // an invalid change is none
		change := c.stateChange()
		if change.Upgrade = rulesOf(last) <= oldestRules; !change.IsZero() {
			changes = append(changes, change)
		}
		changed = changed || change.Upgrade || len(c.Params()) > 0
	}
	return changes, changed
}

// follow returns p after seg's change. Invalid parameters change nothing, on every replica.
func (l *Ledger) follow(p Parameters, seg consensus.Segment) Parameters {
	p.Rules = rulesOf(seg.Spec)
	change, err := changeIn(seg.Spec)
	if err != nil {
		l.opts.Logger.Error("segment has invalid ledger parameters, the old ones stay in force", "segment", uint64(seg.Epoch), "err", err)
		return p
	}
	next := p.With(change)
	if len(seg.Spec.Apps[App]) > 0 {
		l.opts.Logger.Info("ledger parameters", "segment", uint64(seg.Epoch), "lsn", uint64(seg.Base), "gasLimit", next.GasLimit, "baseFee", next.BaseFee,
			"coinbase", next.Coinbase, "heartbeat", next.Heartbeat, "maxTxGas", next.MaxTxGas, "maxTxBytes", next.MaxTxBytes,
			"blockPeriod", next.BlockPeriod, "gasPerSecond", next.GasPerSecond, "senderGasPerSecond", next.SenderGasPerSecond)
	}
	return next
}

// enterAt enters the segment of the entry after lsn, if that segment has begun. The next block's
// parameters are then known before the block exists. The caller holds exec.
func (l *Ledger) enterAt(lsn consensus.LSN) error {
	if l.exec.segments == nil {
		return nil
	}
	epoch := l.exec.epoch
	for _, seg := range l.exec.segments() {
		if seg.Base <= lsn+1 {
			epoch = max(epoch, seg.Epoch)
		}
	}
	return l.enter(epoch)
}
