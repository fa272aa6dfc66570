package move

import (
	"bytes"
	"crypto/ecdsa"
	"encoding/json"
	"fmt"
	"math/big"
	"testing"

	"github.com/ethereum/go-ethereum"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/consensus/beacon"
	"github.com/ethereum/go-ethereum/consensus/ethash"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/ethereum/go-ethereum/trie"
	"github.com/stretchr/testify/require"

	"ledgerd/vm"
)

var (
	bftDigest    = common.HexToHash("0x63746963616c2062797a616e74696e65206661756c7420746f6c6572616e6365")
	validatorKey = crypto.ToECDSAUnsafe(common.Hash{31: 1}.Bytes())
	validator    = crypto.PubkeyToAddress(validatorKey.PublicKey)
)

// sealQBFT returns a block with the commit seal of a key, and its hash.
func sealQBFT(t testing.TB, b *types.Block, h *types.Header, validators []common.Address, key *ecdsa.PrivateKey) (*types.Block, common.Hash) {
	set := func(seals ...[]byte) (err error) {
		h.Extra, err = rlp.EncodeToBytes([]any{common.Hash{}, validators, []any{}, uint(0), seals})
		return err
	}
	require.NoError(t, set())
	hash := h.Hash()
	seal, err := crypto.Sign(hash[:], key)
	require.NoError(t, err)
	require.NoError(t, set(seal))
	return b.WithSeal(h), hash
}

// besuChain returns the genesis file and the blocks of a QBFT chain under Prague, with free gas, a
// reward for a fixed account, and a contract for the validators. Besu runs such a chain with a
// difficulty of 1 and without system contracts. go-ethereum computes the roots under proof of stake,
// with withdrawals for the rewards.
func besuChain(t testing.TB, length int, fill func(i int, b *core.BlockGen)) (genesis string, blocks []*types.Block) {
	beneficiary, contract := common.Address{0xbe}, common.Address{0x88}
	config := vm.OsakaConfig(1337)
	config.PragueTime, config.OsakaTime = nil, nil
	first := &core.Genesis{Config: config, GasLimit: 1<<53 - 1, BaseFee: new(big.Int), Difficulty: new(big.Int), Alloc: types.GenesisAlloc{
		user:     {Balance: big.NewInt(params.Ether)},
		contract: {Balance: new(big.Int), Code: common.FromHex(fmt.Sprintf("60205f52"+"6001602052"+"73%x604052"+"60605ff3", validator))},
	}}
	_, staked, _ := core.GenerateChainWithGenesis(first, beacon.New(ethash.NewFaker()), length, func(i int, b *core.BlockGen) {
		b.SetCoinbase(beneficiary)
		b.AddWithdrawal(&types.Withdrawal{Address: beneficiary, Amount: 1})
		fill(i, b)
	})

	text, err := json.Marshal(map[string]any{
		"config": map[string]any{"chainId": 1337, "londonBlock": 0, "pragueTime": 0, "zeroBaseFee": true, "qbft": map[string]any{
			"blockperiodseconds": 600, "blockreward": "1000000000", "miningbeneficiary": beneficiary, "validatorcontractaddress": contract, "pertxgaslimit": 0,
		}},
		"gasLimit": "0x1fffffffffffff", "difficulty": "0x1", "mixHash": bftDigest, "alloc": first.Alloc,
		"ledger": map[string]any{"blockPeriod": 0}, // new transactions need not wait ten minutes
	})
	require.NoError(t, err)
	h := first.ToBlock().Header()
	h.Difficulty, h.MixDigest, h.BaseFee, h.RequestsHash = common.Big1, bftDigest, big.NewInt(params.InitialBaseFee), &types.EmptyRequestsHash
	parent := h.Hash()
	for _, b := range staked {
		h := b.Header()
		h.ParentHash, h.Coinbase, h.Difficulty, h.MixDigest = parent, validator, common.Big1, bftDigest
		h.WithdrawalsHash, h.RequestsHash = &types.EmptyWithdrawalsHash, &types.EmptyRequestsHash
		b, parent = sealQBFT(t, b.WithBody(types.Body{Transactions: b.Transactions(), Withdrawals: types.Withdrawals{}}), h, nil, validatorKey)
		blocks = append(blocks, b)
	}
	return file(t, text), blocks
}

// TestBesuAfterShanghai: old blocks run with PUSH0, transient storage and the beneficiary as their
// coinbase. New transactions may have more gas than EIP-7825 allows, as the genesis says.
func TestBesuAfterShanghai(t *testing.T) {
	t.Parallel()
	genesis, blocks := besuChain(t, 3, func(i int, b *core.BlockGen) {
		storesCoinbase := common.FromHex("415f5d" + "5f5c5f55" + "60015ff3")
		b.AddTx(types.MustSignNewTx(userKey, signer, &types.DynamicFeeTx{Nonce: uint64(i), Gas: 1 << 50, GasTipCap: common.Big1, GasFeeCap: common.Big1, Data: storesCoinbase}))
	})
	home := newHome(t, genesis)
	require.Equal(t, 3, importInto(t, home, file(t, encode(t, blocks...))).Blocks)
	n := start(t, home, "LEDGERD_RPC_NAMESPACES=eth,debug")
	var trace struct{ Failed bool }
	n.ask(&trace, "debug_traceTransaction", blocks[1].Transactions()[0].Hash())
	require.False(t, trace.Failed)

	tx := types.MustSignNewTx(userKey, signer, &types.DynamicFeeTx{Nonce: 3, To: &user, Gas: 20_000_000})
	raw, err := tx.MarshalBinary()
	require.NoError(t, err)
	n.ask(new(*types.Receipt), "eth_sendRawTransactionSync", hexutil.Bytes(raw))
}

// TestLargeContractOfBesu: a block that deploys 32 KiB imports under contractSizeLimit, and the
// ledger deploys that much too. go-ethereum cannot make the block, so the test states its results.
func TestLargeContractOfBesu(t *testing.T) {
	t.Parallel()
	const size = 32 << 10
	initCode := common.FromHex("6180005ff3") // returns so many zeros
	genesis, blocks := besuChain(t, 1, func(_ int, b *core.BlockGen) {
		b.AddTx(types.MustSignNewTx(userKey, signer, &types.DynamicFeeTx{Gas: 7_000_000, Data: initCode}))
	})
	var after core.Genesis
	require.NoError(t, json.Unmarshal(read(t, genesis), &after))
	after.Alloc[user] = types.Account{Balance: big.NewInt(params.Ether), Nonce: 1}
	after.Alloc[common.Address{0xbe}] = types.Account{Balance: big.NewInt(params.GWei)}
	after.Alloc[crypto.CreateAddress(user, 0)] = types.Account{Nonce: 1, Code: make([]byte, size)}
	h := blocks[0].Header()
	const data, opcodes, memory = 4*16 + 4 + 2, 3 + 2, 3*1024 + 1024*1024/512
	h.Root, h.GasUsed = after.ToBlock().Root(), params.TxGasContractCreation+data+opcodes+memory+size*params.CreateDataGas
	h.ReceiptHash = types.DeriveSha(types.Receipts{{Type: types.DynamicFeeTxType, Status: 1, CumulativeGasUsed: h.GasUsed}}, trie.NewStackTrie(nil))
	block, _ := sealQBFT(t, blocks[0], h, nil, validatorKey)
	export := file(t, encode(t, block))
	require.Contains(t, fails(t, "import", "--home", newHome(t, genesis), export), "more than 24576 bytes")

	home := newHome(t, file(t, bytes.Replace(read(t, genesis), []byte(`"chainId"`), []byte(`"contractSizeLimit":32768,"chainId"`), 1)))
	require.Equal(t, 1, importInto(t, home, export).Blocks)
	n := startWithAll(t, home)
	gas, err := n.Client.EstimateGas(t.Context(), ethereum.CallMsg{From: user, Data: initCode})
	require.NoError(t, err)
	again := types.MustSignNewTx(userKey, signer, &types.DynamicFeeTx{Nonce: 1, Gas: gas, Data: initCode})
	raw, err := again.MarshalBinary()
	require.NoError(t, err)
	n.ask(new(*types.Receipt), "eth_sendRawTransactionSync", hexutil.Bytes(raw))
	for _, tx := range []*types.Transaction{block.Transactions()[0], again} {
		code, err := n.Client.CodeAt(t.Context(), crypto.CreateAddress(user, tx.Nonce()), nil)
		require.NoError(t, err)
		require.Len(t, code, size)
		var used uint64 // a script runs in another process, which must know the limits too
		n.ask(&used, "debug_traceTransaction", tx.Hash(), map[string]any{"tracer": "{fault() {}, result(tx) { return tx.gasUsed }}", "timeout": "1m"})
		require.Equal(t, h.GasUsed, used)
	}
}
