package genesis_test

import (
	"fmt"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/stretchr/testify/require"

	"ledgerd/ledger/genesis"
)

// TestPrivateChains: the genesis file of a private chain of another client begins a new chain with
// the same accounts.
func TestPrivateChains(t *testing.T) {
	const alloc = `"alloc": {"fe3b557e8fb62b89f4916b721be55ceb828dbd73": {"balance": "0xad78ebc5ac6200000", "privateKey": "ignored"}}`
	for name, test := range map[string]struct{ file, notes string }{
		"besu": {
			`{"config": {"chainId": 1981, "berlinBlock": 0, "londonBlock": 0, "zeroBaseFee": true, "contractSizeLimit": 24576, "qbft": {"blockperiodseconds": 2, "epochlength": 30000}},
			"nonce": "0x0", "timestamp": "0x58ee40ba", "extraData": "0xf83aa0", "gasLimit": "0x1fffffffffffff", "difficulty": "0x1",
			"mixHash": "0x63746963616c2062797a616e74696e65206661756c7420746f6c6572616e6365", "coinbase": "0x0000000000000000000000000000000000000000", ` + alloc + `}`,
			"[taken over: chain id 1981, 1 accounts changed: contracts run under the rules of Osaka changed: gas is free; baseFeePerGas sets a fee left out: qbft, zeroBaseFee, extraData]",
		},
		"goquorum": {
			`{"config": {"homesteadBlock": 0, "chainId": 10, "isQuorum": true, "maxCodeSize": 24, "istanbul": {"epoch": 30000, "policy": 0}},
			"gasLimit": "0xE00000", "difficulty": "0x1", ` + alloc + `}`,
			"[taken over: chain id 10, 1 accounts changed: contracts run under the rules of Osaka changed: gas is free; baseFeePerGas sets a fee left out: isQuorum, istanbul]",
		},
		"clique": {
			`{"config": {"chainId": 5, "homesteadBlock": 0, "clique": {"period": 5, "epoch": 30000}}, "baseFeePerGas": "0x7", "gasLimit": "0x8000000", "difficulty": "1", ` + alloc + `}`,
			"[taken over: chain id 5, 1 accounts changed: contracts run under the rules of Osaka left out: clique]",
		},
	} {
		t.Run(name, func(t *testing.T) {
			g, notes, err := genesis.ParseForInit([]byte(test.file))
			require.NoError(t, err)
			require.Equal(t, test.notes, fmt.Sprint(notes))
			require.False(t, g.Ledger.Imported)
			require.Equal(t, "200000000000000000000", g.Alloc[common.HexToAddress("0xfe3b557e8fb62b89f4916b721be55ceb828dbd73")].Balance.String())
			text := textOf(t, g)
			_, err = genesis.Parse(text)
			require.NoError(t, err, "the home's own file")
		})
	}
}

// TestUnknownRules: a key that may change what contracts can do is never dropped silently.
func TestUnknownRules(t *testing.T) {
	for key, text := range map[string]string{
		`"contractSizeLimit": 2147483647`: "contractSizeLimit 2147483647: a contract can have 24576 bytes on every ledger",
		`"maxCodeSize": 64`:               "maxCodeSize 64: a contract can have 24576 bytes",
		`"evmStackSize": 2048`:            `unknown key "evmStackSize"`,
		`"futureEips": [1, 2]`:            `unknown key "futureEips"`,
	} {
		for _, engine := range []string{"", `, "ibft2": {}`} {
			_, _, err := genesis.ParseForInit([]byte(`{"config": {"chainId": 1` + engine + `, ` + key + `}, "gasLimit": "0x8000000", "difficulty": "0x1", "alloc": {}}`))
			require.Error(t, err, key)
			require.ErrorContains(t, err, text)
		}
	}
}
