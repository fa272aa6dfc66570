package contracts

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"fmt"
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
)

// Addresses at which tools expect contracts that no EIP requires. Both follow from a deployment
// transaction that is the same on every chain.
var (
	// DeterministicProxyAddress is a proxy that deploys initcode to an address that depends only on
	// the initcode and a salt. Its call data is salt ++ initcode (EIP-7997). Deterministic
	// deployments of Foundry and Hardhat use it.
	DeterministicProxyAddress = params.DeterministicFactoryAddress
	// multicall3Address is the contract through which viem, ethers' plugins and wallets batch
	// calls.
	multicall3Address = common.HexToAddress("0xcA11bde05977b3631167028862bE2a173976CA11")
)

// Predeploys returns the accounts of every genesis block, with an open Permissions contract. The
// caller owns the map. To restrict the ledger, it replaces the entry at PermissionsAddress by the
// result of Permissions.Account. The code slices are shared and must not be changed.
//
// As on the mainnet, each account has nonce 1, so that it is not empty (EIP-161) and no contract
// can be created at its address (EIP-684). Storage is empty: the request queues of EIP-7002 and
// EIP-7251 are open from the first block.
//
// There is no deposit contract (EIP-6110), so the chain's config should not name one.
func Predeploys() types.GenesisAlloc {
	// core.SystemContractAllocs is not used, because it also has contracts of forks after Osaka: a
	// new version of the library must not change the genesis of new networks.
	return types.GenesisAlloc{
		PermissionsAddress:               Permissions{}.Account(),
		RegistryAddress:                  predeploy(codeOf(registryArtifact), nil),
		params.BeaconRootsAddress:        predeploy(params.BeaconRootsCode, nil),
		params.HistoryStorageAddress:     predeploy(params.HistoryStorageCode, nil),
		params.WithdrawalQueueAddress:    predeploy(params.WithdrawalQueueCode, nil),
		params.ConsolidationQueueAddress: predeploy(params.ConsolidationQueueCode, nil),
		DeterministicProxyAddress:        predeploy(params.DeterministicFactoryCode, nil),
		multicall3Address:                predeploy(multicall3Code(), nil),
	}
}

func predeploy(code []byte, storage map[common.Hash]common.Hash) types.Account {
	return types.Account{Nonce: 1, Balance: new(big.Int), Code: code, Storage: storage}
}

func word(n uint64) common.Hash {
	return common.BigToHash(new(big.Int).SetUint64(n))
}

//go:embed artifacts/Permissions.json
var permissionsArtifact []byte

//go:embed predeploys/permissions-1.0.json
var legacyPermissionsArtifact []byte

//go:embed artifacts/Registry.json
var registryArtifact []byte

// Artifacts returns the names, ABIs and codes of the contracts in a genesis block that have an ABI,
// in the form of a compiler's output.
func Artifacts() [][]byte {
	multicall, err := json.Marshal(map[string]any{
		"contractName": "Multicall3", "abi": json.RawMessage(multicall3ABI), "deployedBytecode": hexutil.Bytes(multicall3Code()),
	})
	if err != nil {
		panic(fmt.Sprintf("contracts: embedded ABI: %v", err))
	}
	return [][]byte{legacyPermissionsArtifact, permissionsArtifact, registryArtifact, multicall}
}

// Names returns names for the contracts of a genesis block.
func Names() map[common.Address]string {
	return map[common.Address]string{
		PermissionsAddress:               "Permissions",
		RegistryAddress:                  "Registry",
		multicall3Address:                "Multicall3",
		params.BeaconRootsAddress:        "Log digests (EIP-4788)",
		params.HistoryStorageAddress:     "Block hashes (EIP-2935)",
		params.WithdrawalQueueAddress:    "Withdrawal requests (EIP-7002)",
		params.ConsolidationQueueAddress: "Consolidation requests (EIP-7251)",
		DeterministicProxyAddress:        "Deterministic deployment proxy",
	}
}

// codeOf returns the runtime code of a contract without constructor and immutables. For such a
// contract, the compiler's output needs no changes.
func codeOf(artifact []byte) []byte {
	var decoded struct {
		DeployedBytecode hexutil.Bytes `json:"deployedBytecode"`
	}
	if err := json.Unmarshal(artifact, &decoded); err != nil {
		panic(fmt.Sprintf("contracts: embedded artifact: %v", err))
	}
	return decoded.DeployedBytecode
}

//go:embed predeploys/multicall3.hex
var multicall3Hex []byte

//go:embed predeploys/multicall3.abi.json
var multicall3ABI []byte

// multicall3Code returns the runtime code of the mainnet; see predeploys/NOTICE.md for its origin.
func multicall3Code() []byte {
	return common.Hex2Bytes(string(bytes.TrimSpace(multicall3Hex)))
}
