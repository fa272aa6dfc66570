package ledger_test

import (
	"encoding/json"
	"io/fs"
	"maps"
	"math/big"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/common/math"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/ethereum/go-ethereum/tests"
	"github.com/holiman/uint256"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/batch"
	"ledgerd/ledger/genesis"
	"ledgerd/test/testenv"
	"ledgerd/vm"
)

// storageCollisions are the tests that expect EIP-7610: no contract can be created at an address with
// storage. go-ethereum does not implement it, and skips the same tests (tests/block_test.go).
var storageCollisions = regexp.MustCompile(`RevertInCreateInInit|InitCollisionParis|dynamicAccountOverwriteEmpty_Paris|create2collisionStorageParis`)

// A fixture is a blockchain test or a state test, in the format of Ethereum's execution-spec-tests.
type fixture struct {
	Pre types.GenesisAlloc

	Network       string
	GenesisRLP    hexutil.Bytes
	LastBlockHash common.UnprefixedHash
	Blocks        []struct{ RLP, ExpectException string }

	Env struct {
		CurrentCoinbase                                                        common.UnprefixedAddress
		CurrentGasLimit, CurrentNumber, CurrentTimestamp, CurrentExcessBlobGas math.HexOrDecimal64
		CurrentRandom, CurrentBaseFee                                          *math.HexOrDecimal256
	}
	Post map[string][]outcome // by fork
}

// An outcome is what a state test expects of one transaction.
type outcome struct {
	TxBytes         hexutil.Bytes
	Hash, Logs      common.Hash
	ExpectException string
}

// TestEthereum runs the tests in the directory LEDGERD_ETHEREUM_TESTS; see docs/testing.md.
func TestEthereum(t *testing.T) {
	testenv.NotShort(t)
	dir := os.Getenv("LEDGERD_ETHEREUM_TESTS")
	if dir == "" {
		testenv.RunsIn(t, ".ci/run with LEDGERD_ETHEREUM_TESTS")
	}
	var imported, applied, executed atomic.Int64
	t.Cleanup(func() {
		t.Logf("%d chains imported, %d applied from a log, %d state tests", imported.Load(), applied.Load(), executed.Load())
		require.NotZero(t, imported.Load()+executed.Load(), "no tests in %s", dir)
	})
	require.NoError(t, fs.WalkDir(os.DirFS(dir), ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".json") || strings.Contains(path, ".meta/") {
			return err
		}
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			text, err := os.ReadFile(filepath.Join(dir, path))
			require.NoError(t, err)
			var fixtures map[string]*fixture
			require.NoError(t, json.Unmarshal(text, &fixtures))
			for name, f := range fixtures {
				if f.Network != "" && !storageCollisions.MatchString(path) {
					f.importBlocks(t, name)
					imported.Add(1)
				}
				if f.Network != "" {
					f.applyTransactions(t, name)
					applied.Add(1)
				}
				for fork, outcomes := range f.Post {
					for _, want := range outcomes {
						if config := tests.Forks[fork]; config.IsShanghai(common.Big1, 0) && !storageCollisions.MatchString(path) {
							f.execute(t, name, fork, want)
							executed.Add(1)
						}
					}
				}
			}
		})
		return nil
	}))
}

func openInMemory(t *testing.T, g *genesis.Genesis) *ledger.Ledger {
	l, err := ledger.Open(t.TempDir(), g, ledger.Options{CacheBytes: 16 << 20}.OnFS(vfs.NewMem()))
	require.NoError(t, err)
	return l
}

func decodeBlock(text string) (*types.Block, error) {
	block := new(types.Block)
	return block, rlp.DecodeBytes(common.FromHex(text), block)
}

// importBlocks imports the blocks of a blockchain test. The valid ones must be taken, and the others
// refused.
func (f *fixture) importBlocks(t *testing.T, name string) {
	first, err := decodeBlock(f.GenesisRLP.String())
	require.NoError(t, err, name)
	h := first.Header()
	l := openInMemory(t, genesis.Foreign(core.Genesis{
		Config: tests.Forks[f.Network], Alloc: f.Pre, Nonce: h.Nonce.Uint64(), Timestamp: h.Time, ExtraData: h.Extra, GasLimit: h.GasLimit, GasUsed: h.GasUsed,
		Difficulty: h.Difficulty, Mixhash: h.MixDigest, Coinbase: h.Coinbase, BaseFee: h.BaseFee, ExcessBlobGas: h.ExcessBlobGas, BlobGasUsed: h.BlobGasUsed,
	}))
	defer func() { require.NoError(t, l.Close()) }()
	require.Equal(t, first.Hash(), l.CurrentHeader().Hash(), name)
	for _, b := range f.Blocks {
		_, err := l.Import(t.Context(), func(yield func(*types.Block, error) bool) { yield(decodeBlock(b.RLP)) })
		require.Equal(t, b.ExpectException != "", err != nil, "%s: expected %q, got %v", name, b.ExpectException, err)
	}
	require.Equal(t, common.Hash(f.LastBlockHash), l.CurrentHeader().Hash(), name)
	require.NoError(t, l.VerifyState(t.Context()), name)
}

// applyTransactions applies the transactions of a blockchain test from a log, the invalid ones too.
// The blocks have other headers and rules than the test's. So go-ethereum's processor, on its own
// database, says what the results must be.
func (f *fixture) applyTransactions(t *testing.T, name string) {
	g := genesis.Dev(1, nil)
	g.Alloc, g.GasLimit, g.Ledger.MaxTxGas = maps.Clone(f.Pre), 1<<40, 1<<40
	g.Complete()
	l := openInMemory(t, g)
	defer func() { require.NoError(t, l.Close()) }()
	for i, b := range f.Blocks {
		block, err := decodeBlock(b.RLP)
		if err != nil {
			continue
		}
		var raws [][]byte
		for _, tx := range block.Transactions() {
			raw, err := tx.MarshalBinary()
			require.NoError(t, err)
			raws = append(raws, raw)
		}
		e := consensus.Entry{LSN: consensus.LSN(i + 1), Epoch: 1, UnixMilli: 1000 * block.Time(), Record: consensus.Record{App: ledger.App, Payload: batch.Encode(raws)}}
		_, err = l.Apply(t.Context(), apptest.Unbatched(e))
		require.NoError(t, err, name)
	}
	require.NoError(t, l.Drain(t.Context()), name)
	require.NoError(t, l.VerifyState(t.Context()), name)
	requireAsGoEthereum(t, l, g.Alloc, name)
}

// execute runs the transaction of a state test, and commits the state. Execute takes what a ledger
// can order. Blob transactions and older rules occur only in imported blocks, and run as those do.
func (f *fixture) execute(t *testing.T, name, fork string, want outcome) {
	config := tests.Forks[fork]
	g := genesis.Dev(1, nil)
	g.Config, g.Alloc = config, f.Pre
	l := openInMemory(t, g)
	defer func() { require.NoError(t, l.Close()) }()
	parent := types.CopyHeader(l.CurrentHeader())
	parent.Number.SetUint64(uint64(f.Env.CurrentNumber) - 1)
	env := vm.Env{
		Number: uint64(f.Env.CurrentNumber), Time: uint64(f.Env.CurrentTimestamp), ParentHash: parent.Hash(), GasLimit: uint64(f.Env.CurrentGasLimit),
		BaseFee: uint256.MustFromBig((*big.Int)(f.Env.CurrentBaseFee)), Coinbase: common.Address(f.Env.CurrentCoinbase),
		PrevRandao: common.BigToHash((*big.Int)(f.Env.CurrentRandom)), AllowEmpty: true,
	}
	tx := new(types.Transaction)
	if err := tx.UnmarshalBinary(want.TxBytes); err != nil {
		require.NotEmpty(t, want.ExpectException, "%s: %v", name, err)
		return
	}
	var logs []*types.Log
	root, err := l.CommitNext(func(st *state.StateDB) {
		// A valid blob transaction cannot be ordered. An invalid one must be skipped like all others.
		if fork == "Osaka" && (tx.Type() != types.BlobTxType || want.ExpectException != "") {
			res, err := l.Executor().Execute(st, parent, env, []*types.Transaction{tx})
			require.NoError(t, err, name)
			require.Equal(t, want.ExpectException != "", len(res.Skipped) > 0, "%s: expected %q, got %v", name, want.ExpectException, res.Skipped)
			logs = res.Logs
			return
		}
		h := vm.HeaderOf(env)
		h.ExcessBlobGas = new(uint64(f.Env.CurrentExcessBlobGas))
		run, err := l.Executor().Rerun(t.Context(), st, types.NewBlockWithHeader(h).WithBody(types.Body{Transactions: types.Transactions{tx}}))
		require.NoError(t, err, name)
		before := st.Snapshot()
		receipt, err := run.Next(t.Context(), nil)
		require.Equal(t, want.ExpectException != "", err != nil, "%s: expected %q, got %v", name, want.ExpectException, err)
		if err != nil {
			st.RevertToSnapshot(before)
		} else {
			logs = receipt.Logs
		}
	})
	require.NoError(t, err, name)
	require.Equal(t, want.Hash, root, name)
	encoded, err := rlp.EncodeToBytes(logs)
	require.NoError(t, err)
	require.Equal(t, want.Logs, crypto.Keccak256Hash(encoded), name)
}
