package genesis

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"reflect"
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/params"

	"ledgerd/vm"
)

// Keys of `config` in the genesis files of Besu, GoQuorum and geth's Clique. Like go-ethereum,
// these clients do not distinguish upper and lower case.
var (
	// privateEngines order the blocks of private chains. A file with one of them begins a new chain
	// on the shared log.
	privateEngines = []string{"clique", "ibft", "ibft2", "istanbul", "qbft"}

	// without have no counterpart here, and their absence changes no contract.
	without = []string{"discovery", "ethash", "isquorum", "terminaltotaldifficultypassed", "zerobasefee", "enablegaspriceblock", "transitions",
		"privacyenhancementsblock", "privacyprecompileblock"}

	// codeSizes limit the size of a contract, in bytes or in KiB.
	codeSizes = map[string]uint64{"contractsizelimit": 1, "maxcodesize": 1024}
)

// configKeys returns the keys of `config` that go-ethereum knows, in lower case.
func configKeys() (keys []string) {
	for field := range reflect.TypeFor[params.ChainConfig]().Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		keys = append(keys, strings.ToLower(name))
	}
	return keys
}

// checkConfig returns the keys of `config` that are left out, and whether the file describes a
// private chain of another client. Any other unknown key is an error: it may change what contracts
// can do.
func checkConfig(config map[string]json.RawMessage) (leftOut []string, private bool, err error) {
	known := configKeys()
	for _, name := range slices.Sorted(maps.Keys(config)) {
		key := strings.ToLower(name)
		unit, limitsCode := codeSizes[key]
		switch {
		case slices.Contains(privateEngines, key):
			private, leftOut = true, append(leftOut, name)
		case slices.Contains(known, key):
		case slices.Contains(without, key):
			leftOut = append(leftOut, name)
		case limitsCode:
			var size uint64
			if err := json.Unmarshal(config[name], &size); err != nil || size*unit != params.MaxCodeSize {
				return nil, false, fmt.Errorf("genesis: config: %s %s: a contract can have %d bytes on every ledger (EIP-170); remove the key to accept this limit", name, config[name], params.MaxCodeSize)
			}
		default:
			return nil, false, fmt.Errorf("genesis: config: unknown key %q; remove it if the chain can do without", name)
		}
	}
	return leftOut, private, nil
}

// adopt makes g, the genesis of a private chain of another client, begin a new chain with the same
// chain id, accounts and gas limit. It returns what has changed.
func (g *Genesis) adopt(leftOut []string) (notes []string) {
	osaka := g.Config.OsakaTime != nil
	g.Config = vm.OsakaConfig(g.Config.ChainID.Uint64())
	notes = append(notes, fmt.Sprintf("taken over: chain id %v, %d accounts", g.Config.ChainID, len(g.Alloc)))
	if g.GasLimit < MinGasLimit {
		notes = append(notes, fmt.Sprintf("changed: gas limit %d to %d, which a transfer needs", g.GasLimit, MinGasLimit))
		g.GasLimit = MinGasLimit
	}
	if !osaka {
		notes = append(notes, "changed: contracts run under the rules of Osaka")
	}
	if len(g.ExtraData) > 0 {
		leftOut = append(leftOut, "extraData")
	}
	if g.BaseFee == nil {
		notes = append(notes, "changed: gas is free; baseFeePerGas sets a fee")
	}
	g.Difficulty, g.ExtraData, g.Mixhash, g.Nonce, g.Coinbase = new(big.Int), nil, common.Hash{}, 0, common.Address{}
	if len(leftOut) > 0 {
		notes = append(notes, "left out: "+strings.Join(leftOut, ", "))
	}
	return notes
}
