package genesis_test

import (
	"cmp"
	"math/big"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/holiman/uint256"
	"github.com/stretchr/testify/require"

	"ledgerd/contracts"
	"ledgerd/ledger/genesis"
	"ledgerd/vm/foreign"
)

func clientFile(config, rest string) []byte {
	return []byte(`{"config": {"chainId": 1337, ` + config + `}, ` + cmp.Or(rest, `"difficulty": "0x1"`) + `, "gasLimit": "0xf7b760", "timestamp": "0x58ee40ba",
		"alloc": {"0xfe3b557e8fb62b89f4916b721be55ceb828dbd73": {"balance": "90000000000000000000000", "privateKey": "ignored", "comment": "too"}}}`)
}

const (
	// The forks in the files of Consensys' quorum-dev-quickstart.
	besuForks = `"homesteadBlock": 0, "daoForkBlock": 0, "eip150Block": 0, "eip155Block": 0, "eip158Block": 0, "byzantiumBlock": 0, "constantinopleBlock": 0,
		"constantinoplefixblock": 0, "muirGlacierBlock": 0, "berlinBlock": 0, "londonBlock": 0, "arrowGlacierBlock": 0, "grayGlacierBlock": 0, `
	goQuorumForks = `"homesteadBlock": 0, "eip150Block": 0, "eip150Hash": "0x00", "eip155Block": 0, "eip158Block": 0, "byzantiumBlock": 0, "constantinopleBlock": 0,
		"petersburgBlock": 0, "istanbulBlock": 0, "muirGlacierBlock": 0, "berlinBlock": 10000000, "londonBlock": 0, "arrowGlacierBlock": 0, "isQuorum": true, `
)

// TestPrivateChains: the genesis file of another client keeps its block 0, and its settings become
// the ledger's.
func TestPrivateChains(t *testing.T) {
	beneficiary := common.Address{19: 0xb}
	for name, test := range map[string]struct {
		config, rest string
		engine       foreign.Engine
		ledger       genesis.Ledger
		london       bool // at block 0
		baseFee      uint64
		note         string
	}{
		"Besu's Clique": {
			config: `"londonBlock": 0, "zeroBaseFee": true, "clique": {"blockperiodseconds": 15, "epochlength": 100}`,
			engine: foreign.Engine{Kind: foreign.Clique, Epoch: 100, FixedFee: true}, ledger: genesis.Ledger{BlockPeriod: 15, Heartbeat: 15}, london: true, note: "gas is free",
		},
		"Besu's Clique without empty blocks": {
			config: `"berlinBlock": 0, "clique": {"blockperiodseconds": 15, "createemptyblocks": false}`,
			engine: foreign.Engine{Kind: foreign.Clique, Epoch: 30000}, ledger: genesis.Ledger{BlockPeriod: 15}, note: "rules of Osaka",
		},
		"geth's Clique": {
			config: `"londonBlock": 0, "clique": {"period": 5, "epoch": 30}`, rest: `"difficulty": "1", "baseFeePerGas": "0x7"`,
			engine: foreign.Engine{Kind: foreign.Clique, Epoch: 30}, ledger: genesis.Ledger{BlockPeriod: 5, Heartbeat: 5}, london: true, baseFee: 7, note: "heartbeat of 5 s",
		},
		"Besu's IBFT 2.0 with a large code size": {
			config: besuForks + `"zeroBaseFee": true, "contractSizeLimit": 2147483647, "ibft2": {"blockperiodseconds": 5, "requesttimeoutseconds": 10}`,
			engine: foreign.Engine{Kind: foreign.BFT, FixedFee: true}, ledger: genesis.Ledger{BlockPeriod: 5, Heartbeat: 5}, london: true,
			note: "2147483647 bytes for a new contract",
		},
		"Besu's QBFT with transitions": {
			config: `"cancunTime": 0, "ecCurve": "secp256k1", "discovery": {}, "qbft": {"blockperiodseconds": 2, "blockreward": "5000", "pertxgaslimit": 0},
				"transitions": {"qbft": [{"block": 9, "xemptyblockperiodseconds": 60, "miningbeneficiary": "` + beneficiary.Hex() + `"}, {"block": 20, "miningbeneficiary": ""}]}`,
			engine: foreign.Engine{Kind: foreign.BFT, Changes: []foreign.Change{
				{Reward: uint256.NewInt(5000)}, {From: 9, Beneficiary: &beneficiary}, {From: 20, Beneficiary: new(common.Address)},
			}},
			ledger: genesis.Ledger{BlockPeriod: 2, Heartbeat: 60, MaxTxGas: 1<<63 - 1}, london: true, note: "new blocks have no reward",
		},
		"GoQuorum's Istanbul": {
			config: `"homesteadBlock": 0, "constantinopleBlock": 0, "istanbul": {"epoch": 30000, "policy": 0, "ceil2Nby3Block": 0}, "txnSizeLimit": 64,
				"maxCodeSizeConfig": [{"block": 0, "size": 64}], "privacyEnhancementsBlock": 0`,
			engine: foreign.Engine{Kind: foreign.BFT, GoQuorum: true}, ledger: genesis.Ledger{BlockPeriod: 1, Heartbeat: 1, MaxTxBytes: 64 << 10}, note: "left out: privacyEnhancementsBlock",
		},
		"GoQuorum's QBFT": {
			config: goQuorumForks + `"qbft": {"epochLength": 30000, "blockPeriodSeconds": 5}, "transitions": [{"block": 0, "transactionSizeLimit": 96, "contractSizeLimit": 64}]`,
			engine: foreign.Engine{Kind: foreign.BFT, GoQuorum: true}, ledger: genesis.Ledger{BlockPeriod: 5, Heartbeat: 5, MaxTxBytes: 96 << 10}, note: "65536 bytes for a new contract",
		},
		"payments that GoQuorum ignores": {
			config: goQuorumForks + `"ibft": {"miningBeneficiary": "` + beneficiary.Hex() + `"}, "qbft": {"beneficiaryMode": "list"}`,
			engine: foreign.Engine{Kind: foreign.BFT, GoQuorum: true}, ledger: genesis.Ledger{BlockPeriod: 1, Heartbeat: 1}, note: `beneficiaryMode "list"`,
		},
		"GoQuorum's Raft": {
			config: goQuorumForks + `"maxCodeSizeConfig": [{"block": 0, "size": 64}]`, rest: `"difficulty": "0x0", "mixhash": "0x647572616c65787365646c6578"`,
			engine: foreign.Engine{Kind: foreign.Unsealed, GoQuorum: true}, note: "nanoseconds",
		},
		"with a section of ours": {
			config: `"londonBlock": 0, "clique": {"period": 5}`, rest: `"difficulty": "1", "ledger": {"imported": true, "heartbeat": 9, "blockPeriod": 0}`,
			engine: foreign.Engine{Kind: foreign.Clique, Epoch: 30000}, ledger: genesis.Ledger{Heartbeat: 9}, london: true, note: "block 0 with 1 accounts",
		},
	} {
		t.Run(name, func(t *testing.T) {
			g, notes, err := genesis.ParseForInit(clientFile(test.config, test.rest))
			require.NoError(t, err)
			require.Contains(t, strings.Join(notes, "\n"), test.note)
			first := g.ToBlock()
			test.ledger.Prefix = &genesis.Prefix{Engine: test.engine, End: genesis.PrefixEnd{
				Hash: first.Hash(), Time: 0x58ee40ba, GasLimit: 0xf7b760, BaseFee: uint256.NewInt(test.baseFee),
			}}
			test.ledger.MaxCodeSize, test.ledger.Prefix.Engine.CodeSizes = g.Ledger.MaxCodeSize, g.Ledger.Prefix.Engine.CodeSizes // see TestCodeSizes
			require.Equal(t, test.ledger, g.Ledger)
			require.Len(t, g.Alloc, 1)
			require.Equal(t, test.london, first.BaseFee() != nil)
			rules, _ := g.Rules()
			require.True(t, rules.Rules(big.NewInt(1), true, first.Time()+1).IsOsaka)

			text := textOf(t, g)
			again, notes, err := genesis.ParseForInit(text)
			require.NoError(t, err)
			require.Empty(t, notes)
			require.Equal(t, string(text), string(textOf(t, again)), "another member can use the home's own file")
		})
	}
}

// TestCodeSizes: each old block keeps its limit for new code, and the ledger gets the last one.
func TestCodeSizes(t *testing.T) {
	for config, want := range map[string][3]uint64{ // in block 9, in block 10, of the ledger
		`"qbft": {}`: {},
		`"qbft": {}, "contractSizeLimit": 8000000`:        {8_000_000, 8_000_000, 8_000_000},
		`"qbft": {}, "contractSizeLimit": 1000`:           {1000, 1000, 0},
		`"isQuorum": true`:                                {32 << 10, 32 << 10, 32 << 10},
		`"maxCodeSize": 35, "maxCodeSizeChangeBlock": 10`: {0, 35 << 10, 35 << 10},

		`"maxCodeSizeConfig": [{"block": 0, "size": 64}, {"block": 10, "size": 24}]`:  {64 << 10, 24 << 10, 0},
		`"maxCodeSize": 35, "transitions": [{"block": 10, "contractSizeLimit": 128}]`: {35 << 10, 128 << 10, 128 << 10},
	} {
		g, _, err := genesis.ParseForInit(clientFile(`"berlinBlock": 0, `+config, ""))
		require.NoError(t, err)
		old := g.Ledger.Prefix.Engine
		require.Equal(t, want, [3]uint64{old.CodeSizeAt(9), old.CodeSizeAt(10), g.Ledger.MaxCodeSize}, config)
	}
	_, _, err := genesis.ParseForInit(clientFile(`"berlinBlock": 0`, `"ledger": {"maxCodeSize": 64}`))
	require.ErrorContains(t, err, "ledger.maxCodeSize: 64, want 24576 to 2147483647")
}

// TestLimitsForOlderRules: the section ledger does not turn another client's file into a wrong one of ours.
func TestLimitsForOlderRules(t *testing.T) {
	g, _, err := genesis.ParseForInit(clientFile(`"berlinBlock": 0`, `"difficulty": "0x0", "ledger": {"maxTxGas": 30000000}`))
	require.NoError(t, err)
	require.EqualValues(t, 30_000_000, g.Ledger.MaxTxGas)
}

// TestShortHexadecimal: Besu needs neither balances nor leading zeros.
func TestShortHexadecimal(t *testing.T) {
	g, _, err := genesis.ParseForInit([]byte(`{"config": {"chainId": 1, "ibft2": {}}, "gasLimit": 30000000, "difficulty": "0x1", "mixHash": "0x1",
		"alloc": {"0x0000000000000000000000000000000000008888": {"code": "00", "storage": {"0x4": "0x123"}}}}`))
	require.NoError(t, err)
	require.Equal(t, common.Hash{31: 1}, g.Mixhash)
	require.Equal(t, map[common.Hash]common.Hash{{31: 4}: {30: 1, 31: 0x23}}, g.Alloc[common.HexToAddress("0x8888")].Storage)
}

// TestAllObjectionsAtOnce: a key that may change what contracts can do is never dropped silently.
func TestAllObjectionsAtOnce(t *testing.T) {
	_, _, err := genesis.ParseForInit(clientFile(`"evmStackSize": 2048, "ecCurve": "secp256r1", "futureEipsTime": 0, "zeroBaseFee": "yes", "amsterdamTime": 5,
		"qbft": {"miningbeneficiary": "bank"}`, `"difficulty": "0x1", "number": "0x1000"`))
	for _, want := range []string{
		"evmStackSize 2048", "ecCurve secp256r1", `unknown key "futureEipsTime"`, "zeroBaseFee: json", "amsterdamTime", `miningBeneficiary "bank"`, "number: 4096",
	} {
		require.ErrorContains(t, err, want)
	}
}

// TestMalformedValues: each is named, and hides no other objection.
func TestMalformedValues(t *testing.T) {
	for gasLimit, last := range map[string]string{`"zz"`: "genesis: gasLimit: ", "30000000": "number: 7"} {
		_, _, err := genesis.ParseForInit([]byte(`{"config": {"chainId": 1, "berlinBlock": "0", "evmStackSize": 2048, "qbft": {}}, "gasLimit": ` + gasLimit + `,
			"coinbase": "", "number": 7, "alloc": {"0x123": {}, "0x0000000000000000000000000000000000008888": {"balance": "much"}}}`))
		for _, want := range []string{"config: berlinBlock: ", "evmStackSize 2048", "genesis: coinbase: ", "alloc: 0x123: ", "8888: ", last} {
			require.ErrorContains(t, err, want)
		}
	}
}

// TestPrefixEndIsInTheNetworkID: nodes with different prefixes are not one network.
func TestPrefixEndIsInTheNetworkID(t *testing.T) {
	g, _, err := genesis.ParseForInit(clientFile(`"qbft": {}`, ""))
	require.NoError(t, err)
	end := g.PrefixEnd()
	end.Hash[0]++
	id, err := g.NetworkID()
	require.NoError(t, err)
	other, err := g.WithPrefixEnd(end).NetworkID()
	require.NoError(t, err)
	require.NotEqual(t, id, other)
}

func TestPermissionsOfAMovedChain(t *testing.T) {
	const ingress = `"0x0000000000000000000000000000000000008888": {"balance": "0", "code": "63936421d5"},`
	for _, test := range []struct {
		alloc, rest, note string
		judge             common.Hash
	}{
		{"", "", "every account may send", common.Hash{}},
		{ingress, "", "8888 judges each transaction", common.HexToHash("0x8888")},
		{ingress, "", "any account can give it rules", common.HexToHash("0x8888")},
		{ingress, `"difficulty": "1", "ledger": {"permissions": {}}`, "left out: the permissions of Besu's contract", common.Hash{}},
	} {
		text := strings.Replace(string(clientFile(besuForks+`"qbft": {}`, test.rest)), `"alloc": {`, `"alloc": {`+test.alloc, 1)
		g, notes, err := genesis.ParseForInit([]byte(text))
		require.NoError(t, err)
		require.Contains(t, strings.Join(notes, "\n"), test.note)
		g, err = genesis.Parse(textOf(t, g))
		require.NoError(t, err)
		_, prefix := g.Rules()
		require.Equal(t, test.judge, prefix.Install[contracts.PermissionsAddress].Storage[contracts.JudgeSlot])
	}
}

// A network of 1.0 keeps the contract of 1.0: in its file, and in the first block after a prefix.
func TestPermissionsOfTheOldestRules(t *testing.T) {
	old := contracts.Permissions{Legacy: true, Admins: []common.Address{{1}}}.Account()
	g := genesis.Dev(1337, nil)
	g.Network.Rules = map[string]uint32{genesis.AppLedger: genesis.OldestRules}
	g.Ledger.Permissions, g.Alloc[contracts.PermissionsAddress] = &genesis.Permissions{Administrators: []common.Address{{1}}}, old
	again, _, err := genesis.ParseForInit(textOf(t, g))
	require.NoError(t, err)
	require.Equal(t, textOf(t, g), textOf(t, again))

	g.Ledger.Prefix = new(genesis.Prefix)
	_, prefix := g.Rules()
	require.Equal(t, old, prefix.Install[contracts.PermissionsAddress])
}
