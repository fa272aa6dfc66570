package blockfile

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/ethereum/go-ethereum/trie"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/contracts"
)

var start = Start{First: 7, Previous: consensus.Digest{1}}

func encode(t testing.TB, value any) []byte {
	encoded, err := rlp.EncodeToBytes(value)
	require.NoError(t, err)
	return encoded
}

// sample returns a block with all that a block can have, and its header by go-ethereum.
func sample(t testing.TB, data []byte) (Block, *types.Header) {
	body := &types.Body{
		Transactions: types.Transactions{types.NewTx(&types.LegacyTx{Data: data}), types.NewTx(&types.DynamicFeeTx{Nonce: 1})},
		Uncles:       []*types.Header{{}},
		Withdrawals:  types.Withdrawals{{Amount: 5}},
	}
	receipts := types.Receipts{
		{PostState: common.Hash{3}.Bytes(), CumulativeGasUsed: 21_000},
		{Type: types.DynamicFeeTxType, Status: 1, Logs: []*types.Log{{Topics: []common.Hash{{4}}}, {Address: contracts.RegistryAddress, Data: []byte("entry")}}},
	}
	receipts[1].Bloom = types.CreateBloom(receipts[1])
	return Block{encode(t, body), types.EncodeBlockReceiptLists([]types.Receipts{receipts})[0]},
		types.NewBlock(new(types.Header), body, receipts, trie.NewStackTrie(nil)).Header()
}

func fileOf(blocks ...Block) []byte {
	var w Writer
	for _, b := range blocks {
		w.Add(b)
	}
	return w.Finish(start)
}

func TestHeadersNameTheFile(t *testing.T) {
	var blocks []Block
	name, registry := NewNamer(start), encode(t, []*types.Log{{Address: contracts.RegistryAddress, Data: []byte("entry")}})
	for i := range 30 {
		b, h := sample(t, make([]byte, i*i*100))
		blocks = append(blocks, b)
		name.Add(h, registry)
	}
	data := fileOf(blocks...)
	require.NoError(t, Format().Verify(name.Name(), data))
	require.Equal(t, "000000000007-14c6993089d364f61dca8fe3bb84a83eeacdf1f9e7b32414e1095a0ea9a1acf3", name.Name().String(), "all versions must give a file the same name")
	for i, want := range blocks {
		number := start.First + uint64(i)
		f, err := ReadFrame(readerOf(data), number)
		require.NoError(t, err)
		require.Equal(t, want, f.Blocks[number-f.First])
		require.Less(t, f.Size, 3*frameBytes)
	}
	for _, outside := range []uint64{start.First - 1, start.First + 30} {
		_, err := ReadFrame(readerOf(data), outside)
		require.ErrorIs(t, err, consensus.ErrCorrupt)
	}
}

// Invariant 2, against a forger who corrects the checksums.
func TestEveryByteIsProved(t *testing.T) {
	b, _ := sample(t, nil)
	want := hashOf(fileOf(b))
	require.NotZero(t, want)
	for _, value := range [][]byte{b.Body, b.Receipts} {
		for i := range value {
			for _, bit := range []byte{0x01, 0x40} { // the second turns a list into a string
				value[i] ^= bit
				require.NotEqual(t, want, hashOf(fileOf(b)), "byte %d", i)
				value[i] ^= bit
			}
		}
	}
	var body [][]rlp.RawValue
	require.NoError(t, rlp.DecodeBytes(b.Body, &body))
	require.Zero(t, hashOf(fileOf(Block{encode(t, append(body, nil)), b.Receipts})), "a fourth item")
	body[0][0] = encode(t, []byte(body[0][0]))
	require.Zero(t, hashOf(fileOf(Block{encode(t, body), b.Receipts})), "a legacy transaction in an envelope has the same root")
}

func TestDamageIsFound(t *testing.T) {
	b, _ := sample(t, nil)
	data := fileOf(b)
	require.True(t, intact(data))
	for i := range data {
		flipped := slices.Clone(data)
		flipped[i] ^= 1
		for _, damaged := range [][]byte{flipped, data[:i], append(slices.Clone(data), 0)} {
			require.False(t, intact(damaged))
			_, err := ReadFrame(readerOf(damaged), start.First)
			require.Error(t, err)
		}
	}
}

func TestLargestFile(t *testing.T) {
	noise := make([]byte, frameBytes-1-3)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise)
	b := Block{encode(t, noise), rlp.EmptyList}
	require.Equal(t, frameBytes, b.Size())
	data := fileOf(slices.Repeat([]Block{b}, MaxBytes/frameBytes)...)
	require.True(t, intact(data))
	require.LessOrEqual(t, len(data), filestore.MaxBytes)

	for extra, fits := range []bool{true, false} {
		_, err := ReadFrame(readerOf(fileOf(Block{encode(t, make([]byte, MaxBytes-1-4+extra)), rlp.EmptyList})), start.First)
		require.Equal(t, fits, err == nil, "%v", err)
	}
}

// FuzzFile takes its input as a file, and as the content of a frame, which the checksums would shield.
func FuzzFile(f *testing.F) {
	b, _ := sample(f, nil)
	plain, want := slices.Concat(b.Body, b.Receipts), hashOf(fileOf(b))
	f.Add(plain)
	f.Add(fileOf(b, b))
	f.Fuzz(func(t *testing.T, data []byte) {
		require.True(t, hashOf(data) == consensus.Digest{} || intact(data))
		require.Equal(t, bytes.Equal(data, plain), hashOf(fileOf(Block{Body: data})) == want)
	})
}
