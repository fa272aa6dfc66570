package vm

import (
	"bytes"
	"errors"
	"fmt"
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
)

// OsakaConfig returns the rules of a new ledger: all forks through Osaka are active from genesis
// on, and no later fork.
func OsakaConfig(chainID uint64) *params.ChainConfig {
	zero := func() *uint64 { return new(uint64) }
	return &params.ChainConfig{
		ChainID:                 new(big.Int).SetUint64(chainID),
		HomesteadBlock:          new(big.Int),
		EIP150Block:             new(big.Int),
		EIP155Block:             new(big.Int),
		EIP158Block:             new(big.Int),
		ByzantiumBlock:          new(big.Int),
		ConstantinopleBlock:     new(big.Int),
		PetersburgBlock:         new(big.Int),
		IstanbulBlock:           new(big.Int),
		MuirGlacierBlock:        new(big.Int),
		BerlinBlock:             new(big.Int),
		LondonBlock:             new(big.Int),
		ArrowGlacierBlock:       new(big.Int),
		GrayGlacierBlock:        new(big.Int),
		MergeNetsplitBlock:      new(big.Int),
		ShanghaiTime:            zero(),
		CancunTime:              zero(),
		PragueTime:              zero(),
		OsakaTime:               zero(),
		TerminalTotalDifficulty: new(big.Int),
		// There are no blobs, but BLOBBASEFEE (1 wei) is computed from this schedule.
		BlobScheduleConfig: &params.BlobScheduleConfig{
			Cancun: params.DefaultCancunBlobConfig,
			Prague: params.DefaultPragueBlobConfig,
		},
	}
}

// ValidateChainConfig returns an error with everything in config that a ledger cannot run. A ledger
// executes the Osaka rules from genesis on, and only the log orders its blocks.
func ValidateChainConfig(config *params.ChainConfig) error {
	var problems []error
	problem := func(format string, args ...any) {
		problems = append(problems, fmt.Errorf(format, args...))
	}
	if config == nil {
		return errors.New("chain config: missing")
	}
	if id := config.ChainID; id == nil || id.Sign() <= 0 || !id.IsUint64() {
		problem("chainId %v: must be between 1 and 2^64-1", id)
	}
	for _, fork := range []struct {
		name  string
		block *big.Int
	}{
		{"homesteadBlock", config.HomesteadBlock},
		{"eip150Block", config.EIP150Block},
		{"eip155Block", config.EIP155Block},
		{"eip158Block", config.EIP158Block},
		{"byzantiumBlock", config.ByzantiumBlock},
		{"constantinopleBlock", config.ConstantinopleBlock},
		{"petersburgBlock", config.PetersburgBlock},
		{"istanbulBlock", config.IstanbulBlock},
		{"berlinBlock", config.BerlinBlock},
		{"londonBlock", config.LondonBlock},
	} {
		if fork.block == nil || fork.block.Sign() != 0 {
			problem("%s %v: must be 0", fork.name, fork.block)
		}
	}
	for _, fork := range []struct {
		name string
		time *uint64
	}{
		{"shanghaiTime", config.ShanghaiTime},
		{"cancunTime", config.CancunTime},
		{"pragueTime", config.PragueTime},
		{"osakaTime", config.OsakaTime},
	} {
		switch {
		case fork.time == nil:
			problem("%s: missing, must be 0", fork.name)
		case *fork.time != 0:
			problem("%s %d: must be 0", fork.name, *fork.time)
		}
	}
	for _, fork := range []struct {
		name string
		time *uint64
	}{
		{"bpo1Time", config.BPO1Time},
		{"bpo2Time", config.BPO2Time},
		{"bpo3Time", config.BPO3Time},
		{"bpo4Time", config.BPO4Time},
		{"bpo5Time", config.BPO5Time},
		{"amsterdamTime", config.AmsterdamTime},
		{"bogotaTime", config.BogotaTime},
		{"ubtTime", config.UBTTime},
	} {
		if fork.time != nil {
			problem("%s: forks after Osaka are not supported", fork.name)
		}
	}
	if config.EnableUBTAtGenesis {
		problem("enableUBTAtGenesis: binary tries are not supported")
	}
	if config.DAOForkSupport {
		problem("daoForkSupport: not supported")
	}
	if ttd := config.TerminalTotalDifficulty; ttd == nil || ttd.Sign() != 0 {
		problem("terminalTotalDifficulty %v: must be 0, a ledger has no proof of work before the merge", ttd)
	}
	if config.Clique != nil {
		problem("clique: not supported, blocks are ordered by the log")
	}
	if s := config.BlobScheduleConfig; s == nil || s.Cancun == nil || s.Prague == nil {
		problem("blobSchedule: entries for cancun and prague are required")
	}
	if config.DepositContractAddress != (common.Address{}) {
		// Under EIP-6110, a deposit event that does not parse makes the block invalid. Blocks here
		// are never invalid, so a user's contract at that address could stop the chain.
		problem("depositContractAddress %s: must be empty, there is no beacon chain to deposit to", config.DepositContractAddress)
	}
	if len(problems) == 0 {
		// go-ethereum checks the rest, such as an invalid blob schedule.
		if err := config.CheckConfigForkOrder(); err != nil {
			problems = append(problems, err)
		}
	}
	if len(problems) != 0 {
		return fmt.Errorf("chain config: %w", errors.Join(problems...))
	}
	return nil
}

// ValidateForeignConfig returns an error with everything in another chain's config that prevents
// executing its blocks again: forks after Osaka, and forks out of order.
func ValidateForeignConfig(config *params.ChainConfig) error {
	if config == nil {
		return errors.New("chain config: missing")
	}
	var problems []error
	problem := func(format string, args ...any) { problems = append(problems, fmt.Errorf(format, args...)) }
	if id := config.ChainID; id == nil || id.Sign() <= 0 || !id.IsUint64() {
		problem("chainId %v: must be between 1 and 2^64-1", id)
	}
	for name, time := range map[string]*uint64{"amsterdamTime": config.AmsterdamTime, "bogotaTime": config.BogotaTime, "ubtTime": config.UBTTime} {
		if time != nil {
			problem("%s: forks after Osaka are not supported", name)
		}
	}
	if config.EnableUBTAtGenesis {
		problem("enableUBTAtGenesis: binary tries are not supported")
	}
	if err := config.CheckConfigForkOrder(); err != nil {
		problems = append(problems, err)
	}
	if len(problems) != 0 {
		return fmt.Errorf("chain config: %w", errors.Join(problems...))
	}
	return nil
}

// systemContracts are the contracts that the Osaka rules call in every block. A block cannot be
// finished without the request queues. Without the history contract two blocks could have the same
// state root, which the path-based trie database does not allow.
var systemContracts = []struct {
	name    string
	address common.Address
	code    []byte
}{
	{"EIP-4788 beacon roots", params.BeaconRootsAddress, params.BeaconRootsCode},
	{"EIP-2935 block hash history", params.HistoryStorageAddress, params.HistoryStorageCode},
	{"EIP-7002 withdrawal queue", params.WithdrawalQueueAddress, params.WithdrawalQueueCode},
	{"EIP-7251 consolidation queue", params.ConsolidationQueueAddress, params.ConsolidationQueueCode},
}

// ripemd is the address of the RIPEMD-160 precompile.
var ripemd = common.BytesToAddress([]byte{3})

// ValidateAlloc returns an error with everything in a genesis allocation that breaks Execute: a
// missing or different system contract, or an empty account at the RIPEMD-160 precompile.
//
// The empty account is a problem because of an old quirk of Ethereum: when an execution that
// touched address 3 is reverted, the touch remains (mainnet transaction 0x1237f737…c6fcf2). A
// skipped transaction could then delete the account, against invariant 2. Since EIP-161, an empty
// account can only come from genesis.
func ValidateAlloc(alloc types.GenesisAlloc) error {
	var problems []error
	for _, c := range systemContracts {
		switch account, ok := alloc[c.address]; {
		case !ok || len(account.Code) == 0:
			problems = append(problems, fmt.Errorf("%s contract missing at %s", c.name, c.address))
		case !bytes.Equal(account.Code, c.code):
			problems = append(problems, fmt.Errorf("%s contract at %s: unknown code", c.name, c.address))
		}
	}
	if a, ok := alloc[ripemd]; ok && a.Nonce == 0 && len(a.Code) == 0 && (a.Balance == nil || a.Balance.Sign() == 0) {
		problems = append(problems, fmt.Errorf("account %s is empty: leave it out, or give it 1 wei", ripemd))
	}
	if len(problems) != 0 {
		return errors.Join(problems...)
	}
	return nil
}
