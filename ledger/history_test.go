package ledger_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apply"
	"ledgerd/ledger"
	"ledgerd/ledger/genesis"
	"ledgerd/ledger/statestore"
	"ledgerd/vm"
)

func headNumber(l *ledger.Ledger) uint64 { return l.CurrentHeader().Number.Uint64() }

// valuesAt describes the state after a block, or why it cannot be read.
func valuesAt(t *testing.T, l *ledger.Ledger, number uint64) (text string) {
	err := l.WithState(t.Context(), l.HeaderByNumber(number), func(st *state.StateDB) error {
		text = fmt.Sprint(st.GetBalance(address(0)), st.GetNonce(address(0)), st.GetState(counterAddress, common.Hash{}), st.GetCode(counterAddress))
		return nil
	})
	if err != nil {
		require.ErrorIs(t, err, ledger.ErrStateUnavailable)
		return err.Error()
	}
	return text
}

// upgradedChain has 150 blocks. It begins under the oldest rules, and then has system transactions.
func upgradedChain(t *testing.T) (*script, *ledger.Ledger) {
	s := newScript(t, func(g *genesis.Genesis) { g.Network.Rules = map[string]uint32{ledger.App: genesis.OldestRules} })
	for nonce := range uint64(150) {
		if params, ok := map[uint64]string{5: "", 10: `{"maxCodeSize": "0x8000"}`}[nonce]; ok {
			s.add(0, "other", nil)
			s.begin(params).Spec.Rules = map[string]uint32{ledger.App: 7}
		}
		s.send(1000, count(0, nonce))
	}
	l := s.play(s.fresh())
	require.EqualValues(t, 150, headNumber(l))
	require.True(t, vm.IsChange(must(l.BlockByNumber(t.Context(), 11)).Transactions()[0]))
	return s, l
}

// requireHistory lets l execute its old blocks. Each block must then give its state root on the
// stored state before it.
func requireHistory(t *testing.T, l *ledger.Ledger) {
	t.Helper()
	require.NoError(t, l.History().Run(t.Context()))
	require.NoError(t, l.History().Err())
	require.Equal(t, l.OldestBlock(), l.OldestState())
	require.Equal(t, l.OldestBlock(), l.OldestProof())
	verified, err := l.Verify(t.Context(), ledger.VerifyQuery{To: headNumber(l), Execute: true})
	require.NoError(t, err)
	require.Equal(t, headNumber(l)-l.OldestBlock(), verified.StateRoots)
}

func TestHistory(t *testing.T) {
	s, original := upgradedChain(t)
	snapshot := stored(t, original)
	reopen := func(t *testing.T, dir string, opts ledger.Options) *ledger.Ledger {
		opts.CacheBytes = 16 << 20
		l, err := ledger.Open(dir, s.genesis, opts)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, l.Close()) })
		return l
	}
	restore := func(t *testing.T, opts ledger.Options) (*ledger.Ledger, string) {
		dir := filepath.Join(t.TempDir(), "ledger")
		l := reopen(t, dir, opts)
		require.NoError(t, l.Restore(t.Context(), bytes.NewReader(snapshot)))
		return l, dir
	}
	requireStates := func(t *testing.T, l *ledger.Ledger, from, to uint64) {
		for number := from; number <= to; number++ {
			require.Equal(t, valuesAt(t, original, number), valuesAt(t, l, number), "block %d", number)
		}
	}
	noProgress := func(uint64, uint64) {}

	t.Run("continues after a crash", func(t *testing.T) {
		l, dir := restore(t, ledger.Options{})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		require.ErrorIs(t, l.History().Build(ctx, func(done, _ uint64) {
			if done == 60 {
				cancel()
			}
		}), context.Canceled)
		require.NoError(t, l.SyncStore())
		l = reopen(t, copyDir(t, dir), ledger.Options{})
		require.EqualValues(t, 90, l.History().Remaining())
		require.EqualValues(t, 150, l.OldestState())
		requireStates(t, l, 0, 60)
		require.Contains(t, valuesAt(t, l, 61), "it has reached block 60 of 150")
		require.NoError(t, l.History().Run(t.Context()))
		requireStates(t, l, 0, 150)
		require.Zero(t, l.OldestState())
		require.Equal(t, snapshot, stored(t, l))
	})
	t.Run("proofs", func(t *testing.T) {
		l, _ := restore(t, ledger.Options{ArchiveProofs: true})
		requireHistory(t, l)
	})
	t.Run("a full join executes blocks whose states it does not keep", func(t *testing.T) {
		opts := ledger.Options{StateHistory: 128}
		l, dir := restore(t, opts)
		require.NoError(t, l.OweBlocks())
		longer := s.upTo(s.last())
		for i := range uint64(130) {
			longer.send(1000, count(0, 150+i))
		}
		require.NoError(t, longer.play(l).History().Run(t.Context())) // the debt counts from the next start
		require.NoError(t, l.SyncStore())
		dir = copyDir(t, dir)
		l = reopen(t, dir, opts)
		require.GreaterOrEqual(t, l.History().Remaining(), uint64(150))
		require.NoError(t, l.History().Run(t.Context()))
		require.NoError(t, errors.Join(l.History().Err(), l.SyncStore()))
		require.False(t, l.HasTable(statestore.TableHistory))
		require.Zero(t, reopen(t, copyDir(t, dir), opts).History().Remaining())
	})
	t.Run("follows state_history", func(t *testing.T) {
		l, dir := restore(t, ledger.Options{StateHistory: 130})
		require.NoError(t, l.History().Build(t.Context(), noProgress))
		require.EqualValues(t, 20, l.OldestState())
		requireStates(t, l, 20, 150)
		require.Contains(t, valuesAt(t, l, 19), "is not kept")

		archive := reopen(t, copyDir(t, dir), ledger.Options{})
		require.NoError(t, archive.History().Run(t.Context()))
		requireStates(t, archive, 0, 150)

		longer := s.upTo(s.last())
		for i := range uint64(130) {
			longer.send(1000, count(0, 150+i))
		}
		require.True(t, l.HasTable(statestore.TableHistory))
		require.NoError(t, longer.play(l).History().Run(t.Context()))
		require.False(t, l.HasTable(statestore.TableHistory))
		require.EqualValues(t, 150, l.OldestState())
	})
	t.Run("wrong state root", func(t *testing.T) {
		l, _ := restore(t, ledger.Options{})
		h := must(l.BlockByNumber(t.Context(), 40)).Header()
		h.Root = common.BigToHash(big.NewInt(1))
		l.ReplaceBlock(must(l.BlockByNumber(t.Context(), 40)).WithSeal(h))
		require.NoError(t, l.History().Run(t.Context()), "the ledger goes on")
		require.ErrorIs(t, l.History().Err(), apply.ErrDivergence)
		requireStates(t, l, 0, 39)
		require.Regexp(t, "and cannot: block 40 .*stateRoot", valuesAt(t, l, 40))
		require.EqualValues(t, 150, l.OldestState())
	})
}

// requireHistoryAfterPrefix checks the history of a snapshot of the ledger in dir, which has a prefix.
func requireHistoryAfterPrefix(t *testing.T, g *genesis.Genesis, dir string, snapshot []byte) {
	to := filepath.Join(t.TempDir(), "ledger")
	l := openWith(t, to, g)
	require.NoError(t, l.Restore(t.Context(), bytes.NewReader(snapshot)))
	if g.PrefixEnd().Dump {
		require.NoError(t, l.History().Run(t.Context()))
		require.Contains(t, valuesAt(t, l, l.OldestBlock()), "copy the directory ledger.dump")
		require.NoError(t, l.Close())
		require.NoError(t, os.CopyFS(to+".dump", os.DirFS(dir+".dump")))
		l = openWith(t, to, g)
	}
	requireHistory(t, l)
}
