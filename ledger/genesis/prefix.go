package genesis

import (
	"bytes"
	"math"
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/consensus/misc/eip1559"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	"github.com/holiman/uint256"

	"ledgerd/consensus"
	"ledgerd/contracts"
	"ledgerd/vm"
	"ledgerd/vm/foreign"
)

// A Prefix is the part of a chain that another client has made: block 0, which the rest of the
// genesis file describes, and the blocks up to its end.
type Prefix struct {
	Engine foreign.Engine `json:"engine"`
	End    PrefixEnd      `json:"border"`
}

// A PrefixEnd is the last block of a prefix, with the parameters that the log's first block inherits.
type PrefixEnd struct {
	Block    uint64       `json:"block"`
	Hash     common.Hash  `json:"hash"`
	Time     uint64       `json:"time"` // seconds
	GasLimit uint64       `json:"gasLimit"`
	BaseFee  *uint256.Int `json:"baseFee"` // wei

	// Dump means that the state comes from a dump. The network then has only the header of this
	// block, and for BLOCKHASH so many Ancestors.
	Dump      bool   `json:"dump,omitempty"`
	Ancestors uint64 `json:"ancestors,omitempty"`
}

// endless is the last block of Foreign's prefix.
const endless = math.MaxInt64

// Foreign returns the genesis of a chain of Ethereum whose prefix has no end: a ledger with it can
// import any number of blocks, and cannot run. Nothing is added to first, and nothing is validated.
func Foreign(first core.Genesis) *Genesis {
	g := &Genesis{Genesis: first, Ledger: Ledger{Prefix: &Prefix{End: PrefixEnd{Block: endless, GasLimit: first.GasLimit, BaseFee: new(uint256.Int)}}}}
	g.ensureDefaults()
	return g
}

// PrefixEndAt returns the end of a prefix at the block with a hashed header. The log continues with
// the gas limit and the base fee that the next block of the old chain would have had.
func (g *Genesis) PrefixEndAt(h *types.Header) PrefixEnd {
	fee := h.BaseFee
	switch {
	case fee == nil || !g.Config.IsLondon(h.Number):
		fee = new(big.Int)
	case !g.Ledger.Prefix.Engine.FixedFee && h.Number.Sign() > 0 && h.GasLimit >= params.MinGasLimit:
		fee = eip1559.CalcBaseFee(g.Config, h)
	}
	baseFee, _ := uint256.FromBig(fee)
	return PrefixEnd{Block: h.Number.Uint64(), Hash: h.Hash(), Time: foreign.Seconds(h), GasLimit: max(h.GasLimit, MinGasLimit), BaseFee: baseFee}
}

// WithPrefixEnd returns a copy of g whose prefix ends with b. g must have a prefix. The copy is the
// genesis of another network.
func (g *Genesis) WithPrefixEnd(b PrefixEnd) *Genesis {
	changed := *g
	changed.Ledger.Prefix = &Prefix{g.Ledger.Prefix.Engine, b}
	return &changed
}

// PrefixEnd returns the last block that is not from the log. Without a prefix that is block 0, and
// the hash is not set.
func (g *Genesis) PrefixEnd() PrefixEnd {
	if p := g.Ledger.Prefix; p != nil {
		return p.End
	}
	return PrefixEnd{Time: g.Timestamp, GasLimit: g.GasLimit, BaseFee: uint256.MustFromBig(g.BaseFee)}
}

// OriginID is NetworkID without the prefix's end, so an import does not change it.
func (g *Genesis) OriginID() (consensus.NetworkID, error) {
	if g.Ledger.Prefix != nil {
		g = g.WithPrefixEnd(PrefixEnd{})
	}
	return g.NetworkID()
}

// Rules returns the rules of the whole chain, and its prefix for vm.Executor.Continue.
func (g *Genesis) Rules() (*params.ChainConfig, *vm.Prefix) {
	p := g.Ledger.Prefix
	if p == nil {
		return g.Config, nil
	}
	config := g.Config
	if p.End.Block != endless {
		config = vm.ConfigAfter(config, p.End.Block, p.End.Time)
	}
	return config, &vm.Prefix{Last: p.End.Block, Engine: p.Engine, Install: g.predeploys()}
}

// predeploys returns the contracts that a ledger has from its first block on.
func (g *Genesis) predeploys() types.GenesisAlloc {
	all := contracts.Predeploys()
	all[contracts.PermissionsAddress] = g.permissions().Account()
	return all
}

// validatePrefix checks the parts of a genesis that another client has written. The import checks
// the blocks.
func (g *Genesis) validatePrefix(bad func(format string, args ...any)) {
	p := g.Ledger.Prefix
	if err := vm.ValidateForeignConfig(g.Config); err != nil {
		bad("config: %w", err)
	}
	if err := p.Engine.Validate(); err != nil {
		bad("ledger.prefix.engine: %w", err)
	}
	if b := p.End; b.BaseFee == nil || b.GasLimit < MinGasLimit || b.Block >= endless || b.Time > maxTime || b.Ancestors > b.Block {
		bad("ledger.prefix.border: the log cannot continue block %d with time %d, gas limit %d and base fee %v", b.Block, b.Time, b.GasLimit, b.BaseFee)
	}
	if g.Ledger.Cheats {
		bad("ledger.cheats: a development chain has no prefix; it can fork the other chain")
	}
	// No transaction can put other code at these addresses, so the allocations decide.
	for _, address := range []common.Address{contracts.PermissionsAddress, contracts.RegistryAddress} {
		code := g.Alloc[address].Code
		legacy := address == contracts.PermissionsAddress && bytes.Equal(code, contracts.Permissions{Legacy: true}.Account().Code)
		if len(code) > 0 && !legacy && !bytes.Equal(code, contracts.Predeploys()[address].Code) {
			bad("alloc %v: it has other code than the contract %s, which a ledger needs there", address, contracts.Names()[address])
		}
	}
	if len(g.Alloc[contracts.PermissionsAddress].Code) > 0 && g.Ledger.Permissions != nil {
		bad("ledger.permissions: the chain has the contract already")
	}
}
