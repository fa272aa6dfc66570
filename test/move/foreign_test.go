package move

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum"
	"github.com/ethereum/go-ethereum/common"
	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// These tests need the programs of `make move-programs`.

// execute runs a program that must succeed, and returns its output and its times.
func execute(t testing.TB, program string, args ...string) (stdout string, wall, cpu time.Duration) {
	t.Helper()
	var stderr strings.Builder
	cmd, begin := exec.CommandContext(t.Context(), program, args...), time.Now()
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(t, err, "%s%s", out, stderr.String())
	return string(out), time.Since(begin), cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
}

func generate(t testing.TB, flags ...string) (dir string) {
	dir = t.TempDir()
	execute(t, process.Bin(t, "clique-generator"), append(flags, "testdata/votes.hex", dir)...)
	return dir
}

// TestGeneratedChainIsFresh: the older go-ethereum still makes the committed chain.
func TestGeneratedChainIsFresh(t *testing.T) {
	testenv.Shard(t, "ledger")
	dir := generate(t)
	require.Equal(t, read(t, genesisOf("clique")), read(t, dir, "genesis.json"))
	require.Equal(t, read(t, "testdata/clique/dump.jsonl"), read(t, dir, "dump.jsonl"))
	blocks := exported(t, "clique")
	require.Equal(t, blocks[len(blocks)-1].Hash(), importInto(t, newHome(t, genesisOf("clique")), filepath.Join(dir, "blocks.rlp.gz")).Head)
}

// TestSubsquid: an indexer gets all transfers before and after the last imported block.
func TestSubsquid(t *testing.T) {
	testenv.Shard(t, "ledger")
	for chain, export := range map[string]string{"clique": "testdata/clique/blocks.rlp.gz", "bft": file(t, encode(t, beforeLargeContract(t)...))} {
		t.Run(chain, func(t *testing.T) {
			home := newHome(t, genesisOf(chain))
			importInto(t, home, export)
			n := start(t, home)
			n.transfer()
			last := n.transfer().BlockNumber
			logs, err := n.Client.FilterLogs(t.Context(), ethereum.FilterQuery{Addresses: []common.Address{token}})
			require.NoError(t, err)
			var want strings.Builder
			for _, l := range logs {
				fmt.Fprintf(&want, `{"blockHash":"%v","txHash":"%v"}`+"\n", l.BlockHash, l.TxHash)
			}
			indexed, _, _ := execute(t, testenv.Need(t, "node"), "indexer/index.mjs", n.URL, token.Hex(), last.String())
			require.Equal(t, want.String(), indexed)
		})
	}
}

// BenchmarkImport imports the same chains with ledgerd and with geth. geth has its default settings, with which
// it keeps fewer states and indexes, and omits its final compaction.
func BenchmarkImport(b *testing.B) {
	for name, flags := range map[string][]string{"empty": {"-blocks", "30000", "-transfers", "0"}, "full": {"-blocks", "900", "-transfers", "100"}} {
		b.Run(name, func(b *testing.B) {
			dir := generate(b, flags...)
			genesis, export := filepath.Join(dir, "genesis.json"), filepath.Join(dir, "blocks.rlp.gz")
			// Today's geth takes Clique's blocks only from a chain that will change to proof of stake.
			merging := strings.Replace(string(read(b, genesis)), `"chainId"`, `"terminalTotalDifficulty": 1000000000, "chainId"`, 1)
			require.NoError(b, os.WriteFile(genesis, []byte(merging), 0o600))
			times := make(map[string]time.Duration)
			for b.Loop() {
				_, wall, cpu := execute(b, process.Binary(b), "import", "--home", newHome(b, genesis), export)
				times["ledgerd-s"], times["ledgerd-cpu-s"] = times["ledgerd-s"]+wall, times["ledgerd-cpu-s"]+cpu

				data := b.TempDir()
				execute(b, process.Bin(b, "geth"), "--datadir", data, "init", genesis)
				_, wall, cpu = execute(b, process.Bin(b, "geth"), "--datadir", data, "import", "--nocompaction", export)
				times["geth-s"], times["geth-cpu-s"] = times["geth-s"]+wall, times["geth-cpu-s"]+cpu
			}
			for unit, sum := range times {
				b.ReportMetric(sum.Seconds()/float64(b.N), unit)
			}
		})
	}
}
