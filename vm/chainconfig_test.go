package vm

import (
	"encoding/json"
	"maps"
	"math/big"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/params"
	"github.com/stretchr/testify/require"

	"ledgerd/contracts"
)

func TestOsakaConfig(t *testing.T) {
	config := OsakaConfig(1337)
	require.NoError(t, ValidateChainConfig(config))
	rules := config.Rules(new(big.Int), true, 0)
	require.True(t, rules.IsOsaka)
	require.False(t, rules.IsAmsterdam)

	// The form in a genesis file.
	text, err := json.Marshal(config)
	require.NoError(t, err)
	var parsed params.ChainConfig
	require.NoError(t, json.Unmarshal(text, &parsed))
	require.NoError(t, ValidateChainConfig(&parsed))
	require.Equal(t, config, &parsed)
}

func TestValidateChainConfig(t *testing.T) {
	later := uint64(1)
	for name, test := range map[string]struct {
		change func(*params.ChainConfig)
		want   []string
	}{
		"no chain id":            {func(c *params.ChainConfig) { c.ChainID = nil }, []string{"chainId <nil>"}},
		"chain id 0":             {func(c *params.ChainConfig) { c.ChainID = new(big.Int) }, []string{"chainId 0"}},
		"huge chain id":          {func(c *params.ChainConfig) { c.ChainID = new(big.Int).Lsh(common.Big1, 64) }, []string{"chainId"}},
		"BPO":                    {func(c *params.ChainConfig) { c.BPO1Time = new(uint64) }, []string{"bpo1Time"}},
		"Amsterdam":              {func(c *params.ChainConfig) { c.AmsterdamTime = &later }, []string{"amsterdamTime: forks after Osaka"}},
		"Bogota":                 {func(c *params.ChainConfig) { c.BogotaTime = &later }, []string{"bogotaTime"}},
		"binary trie":            {func(c *params.ChainConfig) { c.UBTTime = &later; c.EnableUBTAtGenesis = true }, []string{"ubtTime", "enableUBTAtGenesis"}},
		"no Osaka":               {func(c *params.ChainConfig) { c.OsakaTime = nil }, []string{"osakaTime: missing"}},
		"Osaka later":            {func(c *params.ChainConfig) { c.OsakaTime = &later }, []string{"osakaTime 1: must be 0"}},
		"no London":              {func(c *params.ChainConfig) { c.LondonBlock = nil }, []string{"londonBlock"}},
		"London later":           {func(c *params.ChainConfig) { c.LondonBlock = common.Big1 }, []string{"londonBlock 1"}},
		"not merged":             {func(c *params.ChainConfig) { c.TerminalTotalDifficulty = nil }, []string{"terminalTotalDifficulty"}},
		"merged later":           {func(c *params.ChainConfig) { c.TerminalTotalDifficulty = common.Big1 }, []string{"terminalTotalDifficulty 1"}},
		"Clique":                 {func(c *params.ChainConfig) { c.Clique = &params.CliqueConfig{} }, []string{"clique"}},
		"DAO":                    {func(c *params.ChainConfig) { c.DAOForkSupport = true }, []string{"daoForkSupport"}},
		"no blob schedule":       {func(c *params.ChainConfig) { c.BlobScheduleConfig = nil }, []string{"blobSchedule"}},
		"half blob schedule":     {func(c *params.ChainConfig) { c.BlobScheduleConfig.Prague = nil }, []string{"blobSchedule"}},
		"senseless schedule":     {func(c *params.ChainConfig) { c.BlobScheduleConfig.Prague = &params.BlobConfig{Target: -1} }, []string{"blobSchedule"}},
		"deposit contract":       {func(c *params.ChainConfig) { c.DepositContractAddress = common.Address{1} }, []string{"depositContractAddress"}},
		"all that is the matter": {func(c *params.ChainConfig) { c.ChainID, c.OsakaTime, c.AmsterdamTime = nil, nil, &later }, []string{"chainId", "osakaTime", "amsterdamTime"}},
	} {
		t.Run(name, func(t *testing.T) {
			config := OsakaConfig(1)
			config.BlobScheduleConfig = &params.BlobScheduleConfig{Cancun: params.DefaultCancunBlobConfig, Prague: params.DefaultPragueBlobConfig}
			test.change(config)
			err := ValidateChainConfig(config)
			for _, want := range test.want {
				require.ErrorContains(t, err, want)
			}
		})
	}
	require.Error(t, ValidateChainConfig(nil))
	require.Error(t, ValidateChainConfig(params.MainnetChainConfig))
}

func TestValidateAlloc(t *testing.T) {
	alloc := func() types.GenesisAlloc {
		a := types.GenesisAlloc{}
		for _, c := range systemContracts {
			a[c.address] = types.Account{Code: c.code, Nonce: 1}
		}
		return a
	}
	require.NoError(t, ValidateAlloc(alloc()))
	for want, change := range map[string]func(types.GenesisAlloc){
		"EIP-7002 withdrawal queue contract missing": func(a types.GenesisAlloc) { delete(a, params.WithdrawalQueueAddress) },
		"unknown code": func(a types.GenesisAlloc) { a[params.BeaconRootsAddress] = types.Account{Code: []byte{1}} },
		"is empty":     func(a types.GenesisAlloc) { a[ripemd] = types.Account{} },
	} {
		a := alloc()
		change(a)
		require.ErrorContains(t, ValidateAlloc(a), want)
	}
	require.NoError(t, ValidateAlloc(contracts.Predeploys()), "what a new ledger starts from")
	a := alloc()
	a[ripemd] = types.Account{Balance: common.Big1}
	require.NoError(t, ValidateAlloc(a))
}

// ValidateAlloc refuses an empty account at address 3, because a skipped transaction would leave a
// trace there. If this test ever fails, the refusal can be removed.
func TestRipemdWart(t *testing.T) {
	code := program.New().Call(nil, ripemd, 0, 0, 0, 0, 0).Push0().Push0().Push0().Op(gethvm.CREATE).Bytes()
	toucher, alloc := contractAt(code)
	maps.Copy(alloc, permissionsAlloc(contracts.RestrictDeploy, nil))
	c := newChain(t, alloc)
	run := func(txs ...*types.Transaction) common.Hash {
		st := c.state()
		st.CreateAccount(ripemd)
		st.Finalise(params.Rules{}) // keeps empty accounts, as a genesis does
		res, err := c.x.Execute(st, c.head, c.env(), txs)
		require.NoError(t, err)
		require.NotNil(t, res.Block)
		return res.Block.Root()
	}
	require.NotEqual(t, run(alice.transfer(0, bob.addr)), run(bob.call(0, toucher, 1_000_000, nil), alice.transfer(0, bob.addr)))
}
