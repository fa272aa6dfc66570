package peers

import (
	"fmt"
	"math/big"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"

	"ledgerd/contracts/artifacts"
	"ledgerd/test/process"
)

// A size is the number of blocks of a chain, and of the accounts that hold ether and a token.
type size struct {
	name string
	n    uint64
}

// BenchmarkScale compares a small chain with a large one: transfers to random holders, memory, and
// the restart after kill -9 under load. The large chain takes some minutes to make; LEDGERD_CHAINS
// names a directory that keeps it for the next run.
func BenchmarkScale(b *testing.B) {
	binary, chains := process.Binary(b), env("LEDGERD_CHAINS", b.TempDir())
	sizes := []size{{"10,000", 10_000}, {"1,000,000", 1_000_000}}
	r := report{yardstick: sizes[0].name, kinds: []string{sizes[0].name, sizes[1].name}}
	rounds := takeTurns(b, sizes, func(s size) string { return s.name }, func(b *testing.B, s size) {
		dir := b.TempDir()
		out, err := exec.Command("cp", "-a", s.chain(b, binary, chains), filepath.Join(dir, "data")).CombinedOutput()
		require.NoError(b, err, "%s", out)
		syscall.Sync()
		disk := fsyncs(b, dir)
		s.measure(b, binary, dir, &r)
		r.fsyncs = append(r.fsyncs, disk()...)
	})
	publish(b, rounds, &r)
}

func (s size) measure(b *testing.B, binary, dir string, r *report) {
	server, node := startDev(b, s.name, binary, dir)
	l := resumeLoad(b, server, fewSenders)
	r.describe(s.name, server.about)
	l.holders = s.n
	l.closed(b, 500, 50) // the caches are empty after a start
	l.throughput(b, r, "single calls", 500, 1)
	l.throughput(b, r, "batches of 50", 6000, 50) // long enough for several compactions
	l.check(b)
	r.add(s.name, "most resident memory", "MiB", server.peakMemory())

	// A start can be slow only now and then, such as when a compaction is due.
	var starts []time.Duration
	for range 6 {
		head := l.killUnderLoad(b, node)
		begun := time.Now()
		server, node = startDev(b, s.name, binary, dir)
		again, err := node.Client.HeaderByNumber(b.Context(), head.Number)
		require.NoError(b, err)
		starts = append(starts, time.Since(begun))
		require.Equal(b, head.Hash(), again.Hash())
		l = resumeLoad(b, server, fewSenders)
		l.holders = s.n
	}
	r.add(s.name, "first answer after kill -9 under load, slowest of 6", "ms", milliseconds(slices.Max(starts)))
}

// killUnderLoad kills a busy node, and returns a head that it had published just before.
func (l *load) killUnderLoad(t testing.TB, node *process.Node) *types.Header {
	all, ended := l.transfers(1000), make(chan error)
	go func() { ended <- l.offer(all, 50) }()
	time.Sleep(time.Second + rand.N(2*time.Second))
	head, err := node.Client.HeaderByNumber(t.Context(), nil)
	require.NoError(t, err)
	node.Kill()
	<-ended // with the error of the lost connections
	return head
}

// chain returns the data directory of a chain of this size below dir, and makes it if there is
// none. Most of its blocks are empty.
func (s size) chain(b *testing.B, binary, dir string) string {
	made := filepath.Join(dir, fmt.Sprint(s.n))
	if _, err := os.Stat(made); err == nil {
		return made
	}
	server, node := startDev(b, s.name, binary, dir)
	l := newLoad(b, server, fewSenders)
	const step = 10_000
	for range s.n / step {
		require.NoError(b, l.rpc.Call(nil, "anvil_mine", hexutil.Uint64(step), hexutil.Uint64(0)))
	}
	l.airdrop(b, s.n)
	node.Terminate(b)
	require.NoError(b, os.Rename(filepath.Join(dir, "data"), made))
	return made
}

// airdrop gives one wei and one token to each of the first n receivers.
func (l *load) airdrop(t testing.TB, n uint64) {
	const each = 200 // receivers of one transaction
	// The contract serves the addresses from the first word of its input on.
	code := program.New().Mstore(artifacts.Token.Call("transfer", common.Address{}, common.Big1), 0).Push(each)
	_, loop := code.Jumpdest()
	code.Push(1).Op(vm.SWAP1, vm.SUB, vm.DUP1).Push(0).Op(vm.CALLDATALOAD, vm.ADD).Push(4).Op(vm.MSTORE)
	code.Call(nil, l.token, 0, 0, 68, 0, 0).Op(vm.POP)
	code.Push(0).Push(0).Push(0).Push(0).Push(1).Push(4).Op(vm.MLOAD, vm.GAS, vm.CALL, vm.POP)
	code.Op(vm.DUP1).Push(loop).Op(vm.JUMPI)

	contract := crypto.CreateAddress(crypto.PubkeyToAddress(l.owner.key.PublicKey), l.owner.nonce)
	l.send(t, l.owner, l.sign(l.owner, nil, ether(1), program.New().ReturnViaCodeCopy(code.Bytes()).Bytes(), 1_000_000))
	l.send(t, l.owner, l.sign(l.owner, &l.token, nil, artifacts.Token.Call("transfer", contract, big.NewInt(gift)), setupGas))
	for first := uint64(0); first < n; first += each {
		tx := l.sign(l.owner, &contract, nil, common.LeftPadBytes(receiver(first).Bytes(), 32), 16_000_000)
		l.send(t, l.owner, tx)
		if (first+each)%10_000 == 0 || first+each >= n {
			l.s.await(t, l.rpc, tx.hash)
		}
	}
}
