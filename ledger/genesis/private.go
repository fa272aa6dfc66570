package genesis

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"reflect"
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/math"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/params"
	"github.com/holiman/uint256"

	"ledgerd/contracts"
	"ledgerd/vm"
	"ledgerd/vm/foreign"
)

// This file reads the genesis files of Besu, GoQuorum and geth's Clique. Like go-ethereum, these
// clients do not distinguish upper and lower case in keys.

// A clientConfig has the keys of `config` that go-ethereum lacks and that matter here.
type clientConfig struct {
	Clique, Istanbul, IBFT, IBFT2, QBFT *settings
	Ethash                              *struct{ FixedDifficulty *number }
	Transitions                         transitions

	IsQuorum                  *bool
	ZeroBaseFee, FixedBaseFee bool
	ConstantinopleFixBlock    *big.Int

	TxnSizeLimit           number // KiB
	MaxCodeSize            number // KiB
	MaxCodeSizeConfig      []struct{ Block, Size number }
	MaxCodeSizeChangeBlock number
	ContractSizeLimit      number // bytes

	EVMStackSize *number
	ECCurve      *string
}

// withoutEffect are the other documented keys. Their absence changes no public contract.
var withoutEffect = []string{
	"checkpoint", "discovery", "eip150hash", "enablegaspriceblock", "ismps", "privacyenhancementsblock",
	"privacyprecompileblock", "qip714block", "terminalblockhash", "terminalblocknumber", "terminaltotaldifficultypassed",
	"consolidationrequestcontractaddress", "withdrawalrequestcontractaddress",
}

// settings are the section of an engine, or a transition. Their other keys only tune the engine.
type settings struct {
	Block      number
	StartBlock *number // Besu changes to QBFT there

	Epoch, EpochLength                                number
	Period, BlockPeriodSeconds                        *number
	EmptyBlockPeriodSeconds, XEmptyBlockPeriodSeconds *number
	CreateEmptyBlocks                                 *bool

	BlockReward              *math.HexOrDecimal256
	MiningBeneficiary        *string
	BeneficiaryMode          string
	Validators               []common.Address
	ValidatorSelectionMode   string
	ValidatorContractAddress common.Address

	PerTxGasLimit        *number
	TransactionSizeLimit number // KiB
	ContractSizeLimit    number // KiB
}

// number is a JSON number, or a decimal or hexadecimal string.
type number = math.HexOrDecimal64

// transitions are one list in GoQuorum, and a list for each engine in Besu.
type transitions []settings

// UnmarshalJSON implements json.Unmarshaler.
func (t *transitions) UnmarshalJSON(text []byte) error {
	if text[0] != '{' {
		return json.Unmarshal(text, (*[]settings)(t))
	}
	var byEngine map[string][]settings
	err := json.Unmarshal(text, &byEngine)
	for _, engine := range slices.Sorted(maps.Keys(byEngine)) {
		*t = append(*t, byEngine[engine]...)
	}
	return err
}

// An adoption turns the genesis of another client into a ledger's genesis.
type adoption struct {
	hasPeriod bool // the section ledger names a block period, perhaps 0

	*Genesis
	client   clientConfig
	leftOut  []string
	notes    []string
	problems []error
}

func (a *adoption) note(format string, args ...any) {
	a.notes = append(a.notes, fmt.Sprintf(format, args...))
}

func (a *adoption) object(format string, args ...any) {
	a.problems = append(a.problems, fmt.Errorf("genesis: config: "+format, args...))
}

// read decodes the keys one by one, to find all problems. An unknown key is a problem, because it
// may change what contracts can do.
func (a *adoption) read(config map[string]json.RawMessage) {
	for _, name := range slices.Sorted(maps.Keys(config)) {
		switch {
		case hasKey[clientConfig](name):
			if err := json.Unmarshal(fmt.Appendf(nil, "{%q:%s}", name, config[name]), &a.client); err != nil {
				a.object("%s: %w", name, err)
			}
		case hasKey[params.ChainConfig](name):
		case slices.Contains(withoutEffect, strings.ToLower(name)):
			a.leftOut = append(a.leftOut, name)
		default:
			a.object("unknown key %q; remove it if the chain can do without", name)
		}
	}
	if size := a.client.EVMStackSize; size != nil && uint64(*size) != params.StackLimit {
		a.object("evmStackSize %d: the stack has %d words on every ledger", *size, params.StackLimit)
	}
	if curve := a.client.ECCurve; curve != nil && *curve != "secp256k1" {
		a.object("ecCurve %s: accounts have keys of secp256k1 on every ledger", *curve)
	}
}

// withoutMalformed objects to each value that go-ethereum cannot decode, and returns the file without
// these values. go-ethereum stops at the first one, and does not name its key.
func (a *adoption) withoutMalformed(data []byte) []byte {
	if json.Unmarshal(data, new(core.Genesis)) == nil {
		return data
	}
	return a.sift(data, "", "%s")
}

// sift is withoutMalformed for the object at a path. The format place puts a key with its value
// there.
func (a *adoption) sift(text []byte, path, place string) []byte {
	var object map[string]json.RawMessage
	if json.Unmarshal(text, &object) != nil {
		return text
	}
	for _, key := range slices.Sorted(maps.Keys(object)) {
		if path == "" && (key == "alloc" || strings.EqualFold(key, "config")) {
			object[key] = a.sift(object[key], key+": ", `"`+key+`": {%s}`)
		}
		alone := fmt.Sprintf(place, fmt.Sprintf("%q: %s", key, object[key]))
		if err := json.Unmarshal(fmt.Appendf(nil, `{"gasLimit": 1, "difficulty": 1, "alloc": {}, %s}`, alone), new(core.Genesis)); err != nil {
			a.problems = append(a.problems, fmt.Errorf("genesis: %s%s: %w", path, key, err))
			delete(object, key)
		}
	}
	if sifted, err := json.Marshal(object); err == nil {
		return sifted
	}
	return text
}

// hasKey reports whether the struct T decodes a key.
func hasKey[T any](key string) bool {
	for field := range reflect.TypeFor[T]().Fields() {
		if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); strings.EqualFold(key, cmp.Or(name, field.Name)) {
			return true
		}
	}
	return false
}

// goQuorum reports whether the file is GoQuorum's. There isQuorum is true by default.
func (c *clientConfig) goQuorum() bool {
	if c.IsQuorum != nil {
		return *c.IsQuorum
	}
	onlyThere := c.Istanbul != nil || c.IBFT != nil || c.TxnSizeLimit > 0 || c.MaxCodeSize > 0 || c.MaxCodeSizeConfig != nil
	return onlyThere && (c.QBFT == nil || c.QBFT.StartBlock == nil)
}

func (c *clientConfig) kind() foreign.Kind {
	switch {
	case cmp.Or(c.Istanbul, c.IBFT, c.IBFT2, c.QBFT) != nil:
		return foreign.BFT
	case c.Clique != nil:
		return foreign.Clique
	case c.goQuorum(), c.ZeroBaseFee, c.FixedBaseFee, c.Ethash != nil && c.Ethash.FixedDifficulty != nil:
		return foreign.Unsealed
	}
	return foreign.Ethereum
}

// history returns the engines' sections and the transitions, in the order in which they apply.
func (c *clientConfig) history() (all []settings) {
	for _, s := range []*settings{c.Clique, c.Istanbul, c.IBFT, c.IBFT2, c.QBFT} {
		if s == nil {
			continue
		}
		if all = append(all, *s); s.StartBlock != nil {
			all[len(all)-1].Block = *s.StartBlock
		}
	}
	all = append(all, c.Transitions...)
	slices.SortStableFunc(all, func(a, b settings) int { return cmp.Compare(a.Block, b.Block) })
	return all
}

// adopt makes block 0 the prefix of the ledger, unchanged, so that an import can extend it.
func (a *adoption) adopt() {
	c := &a.client
	a.Ledger.Prefix = &Prefix{Engine: foreign.Engine{Kind: c.kind(), GoQuorum: c.goQuorum(), FixedFee: c.ZeroBaseFee || c.FixedBaseFee}}
	switch engine := &a.Ledger.Prefix.Engine; engine.Kind {
	case foreign.Clique:
		engine.Epoch = uint64(cmp.Or(c.Clique.Epoch, c.Clique.EpochLength, 30_000))
	case foreign.BFT:
		if engine.GoQuorum {
			c.dropIgnoredPayments()
		}
		for _, s := range c.history() {
			if change := a.changeOf(s); !reflect.DeepEqual(change, foreign.Change{From: change.From}) {
				engine.Changes = append(engine.Changes, change)
			}
		}
	}
	a.completeForks()
	a.Ledger.Prefix.End = PrefixEnd{GasLimit: MinGasLimit, BaseFee: new(uint256.Int)}
	if a.validateChain() == nil { // otherwise go-ethereum may panic, and the caller reports why
		a.Ledger.Prefix.End = a.PrefixEndAt(a.ToBlock().Header())
	}
	if a.GasLimit > 0 && a.GasLimit < MinGasLimit { // the old chain may have raised it
		a.note("changed: if the last old block has a gas limit below %d too, new blocks get that much, the gas of a transfer", MinGasLimit)
	}
	a.note("taken over: chain id %v, block 0 with %d accounts; `ledgerd import` adds the other blocks, or a dump of the state", a.Config.ChainID, len(a.Alloc))
	if a.BaseFee == nil || c.ZeroBaseFee {
		a.Ledger.Prefix.End.BaseFee = new(uint256.Int)
		a.note("taken over: gas is free, unless the imported blocks have a base fee")
	}
	a.adoptPeriod()
	a.adoptLimits()
	if a.Config.OsakaTime == nil || *a.Config.OsakaTime > a.Timestamp {
		a.note("changed: new blocks run under the rules of Osaka")
	}
	a.note("changed: a new transaction needs a chain id (EIP-155), unless its node has rpc.allow_unprotected")
	if c.goQuorum() && c.kind() == foreign.Unsealed {
		a.note("changed: new blocks count seconds; contracts have seen nanoseconds in block.timestamp under Raft")
	}
	if slices.ContainsFunc(a.Ledger.Prefix.Engine.Changes, func(c foreign.Change) bool { return c.Reward != nil && !c.Reward.IsZero() }) {
		a.note("changed: new blocks have no reward")
	}
}

// accountIngress is where the genesis files of Besu's permissioned chains have the contract that Besu asks.
var accountIngress = common.HexToAddress("0x8888")

// adoptPermissions says who may use the chain. Other clients take their permissions from the settings of
// each node, so the file shows only a contract in block 0. That contract becomes the judge, unless the file
// has permissions of ours.
func (a *adoption) adoptPermissions() {
	if a.Ledger.Permissions == nil && len(a.Alloc[contracts.PermissionsAddress].Code) > 0 {
		a.note("taken over: the permissions in the contract %v", contracts.PermissionsAddress)
		return
	}
	ingress := bytes.Contains(a.Alloc[accountIngress].Code, []byte(vm.JudgeSelector))
	if ingress && a.Ledger.Permissions == nil && !a.permissions().Legacy {
		a.Ledger.Permissions = &Permissions{Judge: accountIngress}
		a.note("permissions: until Besu's contract %v has rules, it allows everything, and any account can give it rules; "+
			`if the old nodes did not ask it, add "permissions": {} to the section ledger`, accountIngress)
	}
	p := a.permissions()
	if ingress && p.Judge != accountIngress {
		a.note("left out: the permissions of Besu's contract %v; name it in ledger.permissions.judge to keep them", accountIngress)
	}
	switch {
	case p.Judge != common.Address{}:
		a.note("permissions: the contract %v judges each transaction, as in Besu", p.Judge)
	case !p.RestrictSend:
		a.note("permissions: every account may send, whatever another client has enforced; `ledgerd log reconfigure --chain-restrict send,deploy --chain-admins ADDRESS` closes the chain")
	}
	if p.RestrictSend {
		a.note("permissions: only the accounts in ledger.permissions may send")
	}
	if len(p.Admins) == 0 {
		a.note("permissions: no account administers them; `ledgerd log reconfigure --chain-admins` names some")
	}
}

// dropIgnoredPayments removes the rewards and beneficiaries that GoQuorum ignores. It reads them
// only from qbft and the transitions (GetRewardAccount in its params/config.go).
func (c *clientConfig) dropIgnoredPayments() {
	for _, s := range []*settings{c.Istanbul, c.IBFT} {
		if s != nil {
			s.BlockReward, s.MiningBeneficiary, s.BeneficiaryMode = nil, nil, ""
		}
	}
}

func (a *adoption) changeOf(s settings) foreign.Change {
	change := foreign.Change{From: uint64(s.Block)}
	if len(s.Validators) > 0 {
		change.Validators = s.Validators
	}
	if reward := (*big.Int)(s.BlockReward); reward != nil && reward.Sign() < 0 {
		a.object("blockReward %v is negative", reward)
	} else if reward != nil {
		change.Reward = uint256.MustFromBig(reward) // the decoder allows 256 bits
	}
	if !slices.Contains([]string{"", "fixed", "validator", "validators"}, strings.ToLower(s.BeneficiaryMode)) {
		a.note("left out: beneficiaryMode %q; if blocks have paid fees or rewards under it, the import needs a dump of the state", s.BeneficiaryMode)
	}
	switch to := s.MiningBeneficiary; {
	case strings.HasPrefix(strings.ToLower(s.BeneficiaryMode), "validator"), to != nil && *to == "":
		change.Beneficiary = new(common.Address)
	case to != nil && common.IsHexAddress(*to):
		change.Beneficiary = new(common.HexToAddress(*to))
	case to != nil:
		a.object("miningBeneficiary %q is not an address", *to)
	}
	if strings.EqualFold(s.ValidatorSelectionMode, "blockheader") {
		change.Contract = new(common.Address)
	} else if s.ValidatorContractAddress != (common.Address{}) {
		change.Contract = &s.ValidatorContractAddress
	}
	return change
}

// completeForks states the forks as go-ethereum wants them. In Besu a fork implies all earlier ones.
func (a *adoption) completeForks() {
	c := a.Config
	c.Clique, c.PetersburgBlock = nil, cmp.Or(c.PetersburgBlock, a.client.ConstantinopleFixBlock)
	if a.client.goQuorum() { // it ends with Berlin, and ignores the keys of later forks
		c.LondonBlock, c.ArrowGlacierBlock, c.GrayGlacierBlock, c.MergeNetsplitBlock, c.TerminalTotalDifficulty = nil, nil, nil, nil, nil
		c.ShanghaiTime, c.CancunTime, c.PragueTime, c.OsakaTime = nil, nil, nil, nil
	}
	c.PragueTime = cmp.Or(c.PragueTime, c.OsakaTime)
	c.CancunTime = cmp.Or(c.CancunTime, c.PragueTime)
	c.ShanghaiTime = cmp.Or(c.ShanghaiTime, c.CancunTime)
	if c.CancunTime != nil {
		c.BlobScheduleConfig = vm.BlobSchedule(c)
	}
	next := cmp.Or(c.ArrowGlacierBlock, c.GrayGlacierBlock, c.MergeNetsplitBlock)
	if c.ShanghaiTime != nil && *c.ShanghaiTime <= a.Timestamp {
		next = new(big.Int)
	}
	for _, block := range []**big.Int{
		&c.LondonBlock, &c.BerlinBlock, &c.IstanbulBlock, &c.PetersburgBlock, &c.ConstantinopleBlock, &c.ByzantiumBlock, &c.EIP158Block, &c.EIP155Block,
		&c.EIP150Block, &c.HomesteadBlock,
	} {
		switch {
		case block == &c.IstanbulBlock:
			next = cmp.Or(c.MuirGlacierBlock, next)
		case block == &c.PetersburgBlock && a.client.goQuorum(): // as in go-ethereum
			next = cmp.Or(c.ConstantinopleBlock, next)
		}
		*block = cmp.Or(*block, next)
		next = *block
	}
}

// adoptPeriod takes over the last block period, and the last time between two empty blocks as the heartbeat.
func (a *adoption) adoptPeriod() {
	period, idle, empty := number(0), number(0), true
	if a.client.kind() == foreign.BFT {
		period = 1 // the clients' default
	}
	for _, s := range a.client.history() {
		period = *cmp.Or(s.BlockPeriodSeconds, s.Period, &period)
		idle = *cmp.Or(s.EmptyBlockPeriodSeconds, s.XEmptyBlockPeriodSeconds, &idle)
		empty = *cmp.Or(s.CreateEmptyBlocks, &empty)
	}
	if period > 0 && !a.hasPeriod {
		a.Ledger.BlockPeriod = min(uint64(period), maxBlockPeriod)
		a.note("taken over: the block period of %d s", a.Ledger.BlockPeriod)
	}
	if seconds := min(uint64(max(period, idle)), MaxHeartbeat); empty && seconds > 0 && a.Ledger.Heartbeat == 0 {
		a.Ledger.Heartbeat = seconds
		a.note("taken over: empty blocks, as a heartbeat of %d s", seconds)
	}
}

// adoptLimits takes over the last limits of transactions.
func (a *adoption) adoptLimits() {
	c := &a.client
	var gas *number
	size := c.TxnSizeLimit
	for _, s := range c.history() {
		gas, size = cmp.Or(s.PerTxGasLimit, gas), cmp.Or(s.TransactionSizeLimit, size)
	}
	switch {
	case a.Ledger.MaxTxGas != 0:
	case gas != nil:
		a.Ledger.MaxTxGas = uint64(cmp.Or(*gas, 1<<63-1))
		a.note("taken over: pertxgaslimit %d, as ledger.maxTxGas", *gas)
	case a.Ledger.Prefix != nil:
		a.note("changed: a transaction can have %d gas; ledger.maxTxGas raises that", vm.DefaultTxGas)
	}
	if size != 0 && a.Ledger.MaxTxBytes == 0 {
		a.Ledger.MaxTxBytes = uint64(size) << 10
		a.note("taken over: %d KiB for a transaction, as ledger.maxTxBytes", size)
	}
	a.adoptCodeSize()
}

// adoptCodeSize gives the old blocks their limits for new code, and the ledger the last one.
func (a *adoption) adoptCodeSize() {
	sizes := a.client.codeSizes()
	if len(sizes) == 0 {
		return
	}
	if a.Ledger.Prefix != nil {
		a.Ledger.Prefix.Engine.CodeSizes = sizes
	}
	switch last := sizes[len(sizes)-1].Bytes; {
	case a.Ledger.MaxCodeSize != 0:
	case last > params.MaxCodeSize:
		a.Ledger.MaxCodeSize = min(last, vm.AnyCodeSize)
		a.note("taken over: %d bytes for a new contract, as ledger.maxCodeSize", a.Ledger.MaxCodeSize)
	case last < params.MaxCodeSize:
		a.note("changed: a new contract can have %d bytes, not %d", params.MaxCodeSize, last)
	}
}

// codeSizes returns the limits for new code, with the precedence of GoQuorum's GetMaxCodeSize.
func (c *clientConfig) codeSizes() (sizes []foreign.CodeSize) {
	add := func(from, size number) {
		if size != 0 {
			sizes = append(sizes, foreign.CodeSize{From: uint64(from), Bytes: uint64(size)})
		}
	}
	switch {
	case len(c.MaxCodeSizeConfig) > 0:
		for _, s := range c.MaxCodeSizeConfig {
			add(s.Block, s.Size<<10)
		}
	case c.MaxCodeSize > 0:
		add(c.MaxCodeSizeChangeBlock, c.MaxCodeSize<<10)
	case c.ContractSizeLimit > 0:
		add(0, c.ContractSizeLimit)
	case c.goQuorum():
		add(0, 32<<10) // its documented default
	}
	for _, s := range c.history() {
		add(s.Block, s.ContractSizeLimit<<10)
	}
	return sizes
}

// tidy rewrites what Besu accepts and go-ethereum does not: missing balances and difficulty, code
// without 0x, and hashes and slots without their leading zeros. The decoder reports errors.
func tidy(data []byte) []byte {
	var file map[string]any
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	if !json.Valid(data) || decoder.Decode(&file) != nil || file == nil {
		return data
	}
	pad := func(text string) string { return fmt.Sprintf("0x%064s", strings.TrimPrefix(text, "0x")) }
	tidied := map[string]any{"difficulty": "0x0", "alloc": map[string]any{}}
	for key, value := range file {
		switch text, isText := value.(string); strings.ToLower(key) {
		case "mixhash", "parenthash":
			if isText {
				value = pad(text)
			}
		case "difficulty", "alloc":
			key = strings.ToLower(key)
		}
		tidied[key] = value
	}
	alloc, _ := tidied["alloc"].(map[string]any)
	for _, value := range alloc {
		account, ok := value.(map[string]any)
		if ok && account["balance"] == nil {
			account["balance"] = "0x0"
		}
		if code, ok := account["code"].(string); ok {
			account["code"] = "0x" + strings.TrimPrefix(strings.ToLower(code), "0x")
		}
		if storage, ok := account["storage"].(map[string]any); ok {
			padded := make(map[string]any, len(storage))
			for key, value := range storage {
				if text, ok := value.(string); ok {
					value = pad(text)
				}
				padded[pad(key)] = value
			}
			account["storage"] = padded
		}
	}
	if text, err := json.Marshal(tidied); err == nil {
		return text
	}
	return data
}
