package ledger_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"math/big"
	"os"
	"path/filepath"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/batch"
	"ledgerd/ledger/chainproof"
	"ledgerd/ledger/genesis"
	"ledgerd/test/testenv"
)

// moved imports a chain of test/move into dir, and returns the genesis afterwards.
func moved(t *testing.T, dir, chain, dump string) *genesis.Genesis {
	t.Helper()
	chain = filepath.Join("../test/move/testdata", chain)
	text, err := os.ReadFile(filepath.Join(chain, "genesis.json"))
	require.NoError(t, err)
	g, _, err := genesis.ParseForInit(text)
	require.NoError(t, err)
	g.Ledger.Heartbeat, g.Ledger.BlockPeriod = 0, 0 // they would add entries to the logs of the tests
	m := ledger.Move{
		Blocks: filepath.Join(chain, "blocks.rlp.gz"), Progress: func(string, uint64, uint64) {}, Unused: func() error { return nil },
		SetGenesis: func(changed []byte) error { text = changed; return nil },
	}
	if dump != "" {
		m.State = filepath.Join(chain, dump)
	}
	_, err = openWith(t, dir, g).ImportFiles(t.Context(), m)
	require.NoError(t, err)
	g, err = genesis.Parse(text)
	require.NoError(t, err)
	return g
}

func openWith(t *testing.T, dir string, g *genesis.Genesis) *ledger.Ledger {
	t.Helper()
	l, err := ledger.Open(dir, g, ledger.Options{CacheBytes: 16 << 20})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	return l
}

// TestProofsInThePrefix: the notary's evidence also works for the blocks of other clients.
func TestProofsInThePrefix(t *testing.T) {
	testenv.NotShort(t)
	for _, chain := range []string{"clique", "raft", "bft"} {
		t.Run(chain, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "ledger")
			g := moved(t, dir, chain, "")
			l, end := openWith(t, dir, g), g.PrefixEnd()
			var headers []*types.Header
			proven := 0
			for number := end.Block; number > 0 && len(headers) < chainproof.MaxHeaders; number-- {
				b, err := l.BlockByNumber(t.Context(), number)
				require.NoError(t, err)
				receipts, err := l.ReceiptsByHash(t.Context(), b.Hash())
				require.NoError(t, err)
				headers = append([]*types.Header{l.HeaderByNumber(number)}, headers...)
				for i, tx := range b.Transactions() {
					proof, err := chainproof.ProveTransaction(b.Transactions(), receipts, uint32(i))
					require.NoError(t, err)
					evidence, err := proof.Evidence(headers)
					require.NoError(t, err, "block %d", number)
					facts, err := chainproof.Verify(end.Hash, evidence)
					require.NoError(t, err)
					from, err := types.Sender(l.Executor().Signer(), tx)
					require.NoError(t, err)
					require.Equal(t, []any{tx.Hash(), from}, []any{facts.Transaction.Hash, facts.Transaction.From})
					require.EqualValues(t, ledger.UnixMilliOf(b.Header())/1000, facts.Block.Time.Unix())
					proven++
				}
			}
			require.NotZero(t, proven)
		})
	}
}

// TestAfterThePrefix: a ledger with a prefix verifies itself, gives a snapshot to a node without the
// prefix, and rolls back to the last imported block.
func TestAfterThePrefix(t *testing.T) {
	testenv.NotShort(t)
	for _, test := range []struct{ chain, dump string }{{"clique", ""}, {"raft", ""}, {"bft", "dump.json"}} {
		t.Run(test.chain, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "ledger")
			g := moved(t, dir, test.chain, test.dump)
			l, end := openWith(t, dir, g), g.PrefixEnd()
			id, err := g.NetworkID()
			require.NoError(t, err)
			user := crypto.ToECDSAUnsafe(common.FromHex("ac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80"))
			logOf := func(values ...int64) *apptest.Log {
				log := apptest.NewLog(id)
				nonce := nonceAt(t, l, end.Block, crypto.PubkeyToAddress(user.PublicKey))
				for i, value := range values {
					raw, err := types.MustSignNewTx(user, l.Executor().Signer(), &types.DynamicFeeTx{
						Nonce: nonce + uint64(i), To: &common.Address{1}, Value: big.NewInt(value), Gas: 21_000, GasFeeCap: big.NewInt(1e9),
					}).MarshalBinary()
					require.NoError(t, err)
					log.Put(consensus.Record{App: ledger.App, ID: consensus.RecordID{Session: 1, Seq: uint64(i + 1)}, Payload: batch.Encode([][]byte{raw})})
				}
				return log
			}
			log := logOf(1, 2)
			require.NoError(t, runTo(t, l, log))
			require.Equal(t, end.Hash, l.HeaderByNumber(end.Block+1).ParentHash)
			verified, err := l.Verify(t.Context(), ledger.VerifyQuery{To: end.Block + 2, Log: readable{log}, Execute: true})
			require.NoError(t, err)
			require.Equal(t, end.Block+2-l.OldestBlock(), verified.StateRoots)
			require.EqualValues(t, 2, verified.Entries)
			requireHistoryAfterPrefix(t, g, dir, stored(t, l))

			joining := openWith(t, filepath.Join(t.TempDir(), "ledger"), g)
			require.ErrorContains(t, runTo(t, joining, log), "this node lacks that block")
			require.NoError(t, joining.Restore(t.Context(), bytes.NewReader(stored(t, l))))
			require.NoError(t, runTo(t, joining, logOf(1, 2, 3)))
			require.Equal(t, l.CurrentHeader().Hash(), joining.CurrentHeader().ParentHash)
			last := l.HeaderByNumber(end.Block)
			require.Equal(t, l.Sealed(last), joining.Sealed(last))

			var back *ledger.RollBack
			other := recoveredLog{logOf(7), 1}
			require.ErrorAs(t, runTo(t, l, other), &back)
			require.NoError(t, l.RollBack(back))
			require.NoError(t, l.Close())
			l = openWith(t, dir, g)
			require.Equal(t, end.Hash, l.CurrentHeader().Hash())
			require.NoError(t, runTo(t, l, other))
			require.EqualValues(t, 7, must(l.BlockByNumber(t.Context(), end.Block+1)).Transactions()[0].Value().Int64())
			require.NoError(t, l.Close())

			end.Hash[0]++
			_, err = ledger.Open(dir, g.WithPrefixEnd(end), ledger.Options{CacheBytes: 16 << 20})
			require.ErrorIs(t, err, consensus.ErrWrongNetwork)
		})
	}
}

// readable is a log of the ledger's entries as a ledger.LogReader.
type readable struct{ *apptest.Log }

func (r readable) Read(ctx context.Context, lo, hi consensus.LSN) ([]consensus.Entry, error) {
	return r.FollowApp(ctx, ledger.App, lo, int(hi-lo))
}

func nonceAt(t *testing.T, l *ledger.Ledger, number uint64, account common.Address) (nonce uint64) {
	require.NoError(t, l.WithState(t.Context(), l.HeaderByNumber(number), func(st *state.StateDB) error {
		nonce = st.GetNonce(account)
		return nil
	}))
	return nonce
}

// TestForgedPrefix: a snapshot cannot change what BLOCKHASH sees before a dump, or omit the seals.
func TestForgedPrefix(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "ledger")
	g := moved(t, dir, "bft", "dump.json")
	l, number := openWith(t, dir, g), g.PrefixEnd().Block
	for want, key := range map[string][]byte{
		"is missing from the store": append(binary.BigEndian.AppendUint64([]byte("h"), number-1), l.CurrentHeader().ParentHash[:]...),
		"its seals are missing":     binary.BigEndian.AppendUint64([]byte("\xf0sealed-"), number),
	} {
		forged := forge(t, stored(t, l), key, func([]byte) ([]byte, []byte) { return nil, nil })
		err := openWith(t, filepath.Join(t.TempDir(), "ledger"), g).Restore(t.Context(), bytes.NewReader(forged))
		require.ErrorIs(t, err, ledger.ErrBadSnapshot)
		require.ErrorContains(t, err, want)
	}
}
