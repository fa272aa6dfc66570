package ledger_test

import (
	"context"
	"fmt"
	"math/big"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/batch"
	"ledgerd/ledger/index"
	"ledgerd/test/testenv"
	"ledgerd/vm"
)

// tokenCode logs a transfer from the first to the second word of its call data.
func tokenCode() []byte {
	return program.New().Push(32).Op(gethvm.CALLDATALOAD).Push(0).Op(gethvm.CALLDATALOAD).Push(index.TransferTopic[:]).Push(32).Push(0).
		Op(gethvm.LOG3).Op(gethvm.STOP).Bytes()
}

// catalogHistory is a chain of creations and transfers of tokens, with what the catalog must show.
type catalogHistory struct {
	log       *apptest.Log
	rng       *rand.Rand
	nonce     uint64
	blocks    int
	contracts []index.ContractPlace // oldest first
	deployed  []common.Address      // that log transfers when they are called
	tokens    []index.TokenPlace    // oldest first
	holders   map[common.Address][]common.Address
}

func newCatalogHistory(t testing.TB) *catalogHistory {
	return &catalogHistory{log: apptest.NewLog(networkID(t)), rng: rand.New(rand.NewPCG(5, 6)), holders: make(map[common.Address][]common.Address)}
}

func (h *catalogHistory) grow(t testing.TB, l *ledger.Ledger, n int) {
	t.Helper()
	for range n {
		h.blocks++
		var raws [][]byte
		for i := range 1 + h.rng.IntN(5) {
			raws = append(raws, h.transaction(i))
		}
		h.log.Put(consensus.Record{App: ledger.App, ID: consensus.RecordID{Session: 1, Seq: uint64(h.blocks)}, Payload: batch.Encode(raws)})
	}
	h.replay(t, l)
}

func (h *catalogHistory) replay(t testing.TB, l *ledger.Ledger) {
	for int(l.Applied()) < h.blocks {
		entries, err := h.log.Follow(context.Background(), l.Applied()+1, h.blocks)
		require.NoError(t, err)
		for _, e := range entries {
			_, err := l.Apply(context.Background(), apptest.Unbatched(e))
			require.NoError(t, err)
		}
	}
	require.NoError(t, l.Drain(context.Background()))
	require.EqualValues(t, h.blocks, l.CurrentHeader().Number.Uint64())
}

func (h *catalogHistory) transaction(position int) []byte {
	data := &types.DynamicFeeTx{ChainID: big.NewInt(1337), Nonce: h.nonce, Gas: 1_000_000, GasFeeCap: big.NewInt(1), GasTipCap: big.NewInt(1)}
	child := program.New().ReturnViaCodeCopy(tokenCode()).Bytes()
	own := crypto.CreateAddress(address(0), h.nonce)
	created := func(contract, creator common.Address) {
		h.contracts = append(h.contracts, index.ContractPlace{Creation: vm.Creation{Transaction: position, Contract: contract, Creator: creator}, Block: uint64(h.blocks)})
	}
	switch kind := h.rng.IntN(6); {
	case kind == 0 || len(h.deployed) == 0:
		data.Data = child
		created(own, address(0))
		h.deployed = append(h.deployed, own)
	case kind == 1: // a factory that creates another contract in its constructor
		made := crypto.CreateAddress2(own, common.Hash{31: 7}, crypto.Keccak256(child))
		data.Data = program.New().Create2(child, 7).ReturnViaCodeCopy([]byte{0}).Bytes()
		created(own, address(0))
		created(made, own)
		h.deployed = append(h.deployed, made)
	case kind == 2: // the same, undone at the end
		data.Data = program.New().Create2(child, 7).Push(0).Push(0).Op(gethvm.REVERT).Bytes()
	default:
		token, to := h.deployed[h.rng.IntN(len(h.deployed))], address(h.rng.IntN(accounts))
		if h.rng.IntN(5) == 0 {
			to = common.Address{}
		}
		data.To, data.Data = &token, slices.Concat(common.LeftPadBytes([]byte{1}, 32), common.LeftPadBytes(to[:], 32))
		if !slices.ContainsFunc(h.tokens, func(p index.TokenPlace) bool { return p.Address == token }) {
			h.tokens = append(h.tokens, index.TokenPlace{Address: token, Kind: index.ERC20, Block: uint64(h.blocks)})
		}
		if to != (common.Address{}) && !slices.Contains(h.holders[token], to) {
			h.holders[token] = append(h.holders[token], to)
		}
	}
	h.nonce++
	return sign(0, data)
}

func (h *catalogHistory) check(t testing.TB, l *ledger.Ledger) {
	t.Helper()
	var contracts []index.ContractPlace
	for after, more := []byte(nil), true; more; more = after != nil {
		page, next, err := l.Contracts(after, 7)
		require.NoError(t, err)
		require.True(t, next == nil || len(page) == 7)
		contracts, after = append(contracts, page...), next
	}
	slices.Reverse(contracts)
	require.Equal(t, h.contracts, contracts)

	tokens, next, err := l.Tokens(nil, 1000)
	require.NoError(t, err)
	require.Nil(t, next)
	require.ElementsMatch(t, h.tokens, tokens)
	require.True(t, slices.IsSortedFunc(tokens, func(a, b index.TokenPlace) int { return int(b.Block) - int(a.Block) }))
	for _, token := range h.tokens {
		holders, err := l.Holders(token.Address, 1000)
		require.NoError(t, err)
		require.ElementsMatch(t, h.holders[token.Address], holders)
		one, ok, err := l.Token(token.Address)
		require.NoError(t, err)
		require.True(t, ok)
		require.Equal(t, token, one)
	}
	h.checkTransfers(t, l)
	_, ok, err := l.Token(address(0))
	require.NoError(t, err)
	require.False(t, ok)
	h.checkSeries(t, l)
}

// checkTransfers compares the numbers of transfers with a scan of all receipts.
func (h *catalogHistory) checkTransfers(t testing.TB, l *ledger.Ledger) {
	t.Helper()
	var times []uint64
	want, sums := map[common.Address][]uint64{}, map[common.Address]uint64{}
	sample := func(time uint64) {
		times = append(times, time)
		for _, token := range h.tokens {
			want[token.Address] = append(want[token.Address], sums[token.Address])
		}
	}
	for n := uint64(1); n <= uint64(h.blocks); n++ {
		b := must(l.BlockByNumber(t.Context(), n))
		if len(times) == 0 || times[len(times)-1] != b.Time() {
			sample(b.Time())
		}
		for _, r := range must(l.ReceiptsByHash(t.Context(), b.Hash())) {
			for _, one := range r.Logs {
				sums[one.Address]++
			}
		}
	}
	sample(1 << 62)
	for _, token := range h.tokens {
		got, err := l.Transfers(t.Context(), token.Address, times)
		require.NoError(t, err)
		require.Equal(t, want[token.Address], got)
		require.NotZero(t, sums[token.Address])
	}
}

// checkSeries compares the series with a scan of all blocks.
func (h *catalogHistory) checkSeries(t testing.TB, l *ledger.Ledger) {
	t.Helper()
	for _, step := range []uint64{1, 3, 60} {
		var want []index.Sample
		for n := uint64(1); n <= uint64(h.blocks); n++ {
			b := must(l.BlockByNumber(t.Context(), n))
			at := b.Time() / step * step
			if len(want) == 0 || want[len(want)-1].Time != at {
				want = append(want, index.Sample{Time: at})
			}
			s := &want[len(want)-1]
			s.Blocks, s.Transactions, s.Gas = s.Blocks+1, s.Transactions+uint64(len(b.Transactions())), s.Gas+b.GasUsed()
		}
		got, err := l.Series(context.Background(), 0, 1<<62, step)
		require.NoError(t, err)
		require.Equal(t, want, got)
		cut, err := l.Series(context.Background(), want[len(want)/2].Time, want[len(want)-1].Time, step)
		require.NoError(t, err)
		require.Equal(t, len(want[len(want)/2:len(want)-1]), len(cut))
	}
}

// TestCatalog compares the catalog with the history: written with the blocks, after a restart,
// after a time without it, and built from nothing.
func TestCatalog(t *testing.T) {
	testenv.NotShort(t)
	dir, on := t.TempDir(), ledger.Options{Catalog: true}
	h := newCatalogHistory(t)
	l := open(t, dir, on)
	h.grow(t, l, 40)
	h.check(t, l)
	require.NoError(t, l.Close())

	l = open(t, dir, on)
	h.grow(t, l, 20)
	h.check(t, l)
	require.NoError(t, l.Close())

	l = open(t, dir, ledger.Options{})
	h.grow(t, l, 150)
	_, _, err := l.Contracts(nil, 1)
	require.ErrorIs(t, err, index.ErrNoCatalog)
	require.NoError(t, l.Close())
	l = open(t, dir, on)
	_, _, err = l.Contracts(nil, 1)
	require.ErrorIs(t, err, index.ErrCatalogBuilding)
	h.grow(t, l, 3) // blocks that wait for the missing ones
	require.NoError(t, l.BuildCatalog(t.Context()))
	h.check(t, l)
	h.grow(t, l, 3)
	h.check(t, l)
	live := l.CatalogKeys()
	require.NoError(t, l.Close())

	l = open(t, t.TempDir(), ledger.Options{})
	h.replay(t, l)
	require.Empty(t, l.CatalogKeys())
	require.NoError(t, l.Close())

	fresh := t.TempDir()
	l = open(t, fresh, ledger.Options{})
	h.replay(t, l)
	require.NoError(t, l.Close())
	l = open(t, fresh, on)
	require.NoError(t, l.BuildCatalog(t.Context()))
	require.Equal(t, live, l.CatalogKeys())
	require.NoError(t, l.Close())
}

// TestCatalogRollsBack removes blocks, and applies them again.
func TestCatalogRollsBack(t *testing.T) {
	testenv.NotShort(t)
	dir, on := t.TempDir(), ledger.Options{Catalog: true}
	h := newCatalogHistory(t)
	l := open(t, dir, on)
	h.grow(t, l, 30)
	before := l.CatalogKeys()
	h.grow(t, l, 30)
	after := l.CatalogKeys()
	require.NoError(t, l.RollBack(&ledger.RollBack{Block: 30, LSN: 30, Head: 60}))
	require.NoError(t, l.Close())

	l = open(t, dir, on)
	defer l.Close()
	for key := range l.CatalogKeys() {
		if key[1] != 'h' { // accounts without a balance
			require.Contains(t, before, key)
		}
	}
	h.replay(t, l)
	h.check(t, l)
	require.Equal(t, after, l.CatalogKeys())
}

// TestPrefix finds blocks, transactions and contracts by the beginning of their hash or address.
func TestPrefix(t *testing.T) {
	l := open(t, t.TempDir(), ledger.Options{Catalog: true})
	defer l.Close()
	h := newCatalogHistory(t)
	h.grow(t, l, 50)
	for _, digits := range []int{1, 2, 5, 64} {
		for n := uint64(1); n <= 50; n++ {
			b := must(l.BlockByNumber(t.Context(), n))
			tx := b.Transactions()[0].Hash()
			for _, hash := range []common.Hash{b.Hash(), tx} {
				p, ok := index.ParsePrefix(fmt.Sprintf("%x", hash)[:digits])
				require.True(t, ok)
				blocks, txs, err := l.Hashes(t.Context(), p, 1000)
				require.NoError(t, err)
				require.Contains(t, append(blocks, txs...), hash)
				for _, found := range append(blocks, txs...) {
					require.Equal(t, hash.Hex()[:2+digits], found.Hex()[:2+digits])
				}
			}
		}
	}
	for _, c := range h.contracts {
		p, ok := index.ParsePrefix(fmt.Sprintf("%x", c.Contract)[:7])
		require.True(t, ok)
		found, err := l.ContractsWith(p, 9)
		require.NoError(t, err)
		require.Contains(t, found, c.Contract)
	}
	for _, wrong := range []string{"g", "0g", "x", "0x", "12x", "-1"} {
		_, ok := index.ParsePrefix(wrong)
		require.False(t, ok, wrong)
	}
}
