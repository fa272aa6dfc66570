package peers

import (
	"crypto/ecdsa"
	"fmt"
	"math/big"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/crypto"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"ledgerd/node/devkeys"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A kind is a node, or a network of nodes, that can be put under load.
type kind struct {
	name  string
	nodes int
	crowd bool // it takes transactions from many clients at once
	start func(t testing.TB, dir string) *server
}

// A server is a running kind.
type server struct {
	name   string
	about  string // version and settings
	dir    string
	urls   []string // HTTP, one for each node
	socket string   // websocket of the first node
	pids   []int
	rich   *ecdsa.PrivateKey // of an account that has funds
	feeCap *big.Int          // maxFeePerGas, in wei
	funds  int64             // ether for each sender, if the fee is not 0
}

// rich is the first account that `ledgerd dev` and Anvil fund.
var rich = devkeys.Accounts()[0].Key

// ledgerd is `ledgerd dev` of one binary.
func ledgerd(name, binary string) kind {
	return kind{name, 1, true, func(t testing.TB, dir string) *server {
		s, _ := startDev(t, name, binary, dir)
		return s
	}}
}

func startDev(t testing.TB, name, binary, dir string) (*server, *process.Node) {
	t.Helper()
	n := process.Start(t, exec.Command(binary, "dev", "--datadir", filepath.Join(dir, "data"), "--http", "127.0.0.1:0", "--silent", "--balance", "1000000000"))
	return &server{
		name: name, about: aboutLedgerd(t, binary, "dev"), dir: dir, urls: []string{n.URL}, socket: "ws" + strings.TrimPrefix(n.URL, "http"),
		pids: []int{n.Cmd.Process.Pid}, rich: rich, feeCap: big.NewInt(1e13), funds: 1_000_000, // full blocks raise the base fee
	}, n
}

// network is a network of four members of one binary.
func network(name, engine, binary string) kind {
	return members(name+", 4 × "+engine, binary, 4, "--engine", engine)
}

// members is a network that `ledgerd testnet init` makes with these flags.
func members(name, binary string, n int, flags ...string) kind {
	flags = append([]string{"--nodes", strconv.Itoa(n), "--permissioned=false"}, flags...)
	return kind{name, n, true, func(t testing.TB, dir string) *server {
		made := process.Init(t, binary, filepath.Join(dir, "net"), n, flags...)
		made.Start()
		s := serverOf(t, name, made)
		s.dir, s.about = dir, aboutLedgerd(t, binary, "testnet init "+strings.Join(flags, " "))
		return s
	}}
}

// serverOf returns the running nodes of a network as a server.
func serverOf(t testing.TB, name string, made *process.Cluster) *server {
	nodes := made.Nodes
	s := &server{name: name, rich: made.Keys(t)[0], feeCap: new(big.Int), socket: "ws" + strings.TrimPrefix(nodes[0].URL, "http")}
	for _, n := range nodes {
		s.urls, s.pids = append(s.urls, n.URL), append(s.pids, n.Cmd.Process.Pid)
	}
	return s
}

// blockGas is the gas limit of every node's blocks, and ledgerd's default.
const blockGas = 150_000_000

// gethSettings suit a private chain under load. geth has no setting to sync each block to disk.
var gethSettings = []string{
	"--dev",
	// The first flag sets the limit of the genesis block. Without the second, the limit would sink
	// to 60 million.
	fmt.Sprint("--dev.gaslimit=", blockGas), fmt.Sprint("--miner.gaslimit=", blockGas),
	"--gogc=300",        // as ledgerd; the default of 50 saves memory at the cost of CPU time
	"--cache=4096",      // MiB; holds the whole chain
	"--verbosity=2",     // warnings only, instead of a line for each transaction
	"--rpc.txfeecap=0",  // the senders offer high fees, because full blocks raise the base fee
	"--txpool.nolocals", // no second copy of each transaction, and no journal of the pool
	// The pool takes the whole load.
	"--txpool.accountslots=100000", "--txpool.globalslots=100000", "--txpool.accountqueue=100000", "--txpool.globalqueue=100000",
}

// gethDev is `geth --dev`.
func gethDev(binary string) kind {
	return kind{geth, 1, true, func(t testing.TB, dir string) *server {
		port := strconv.Itoa(testenv.FreePorts(t, 1))
		s := foreign(t, dir, port, binary, gethSettings, "--datadir", filepath.Join(dir, "data"), "--port", "0", "--ipcdisable",
			"--http", "--http.port", port, "--http.api", "eth,net,txpool", "--ws", "--ws.port", port, "--ws.api", "eth")
		s.name, s.feeCap, s.funds = geth, big.NewInt(1e13), 1_000_000 // full blocks raise the base fee
		s.rich = devkeys.Accounts()[1].Key
		// Only geth has the key of its rich account.
		c, err := gethrpc.Dial(s.urls[0])
		require.NoError(t, err)
		defer c.Close()
		var accounts []common.Address
		require.NoError(t, c.Call(&accounts, "eth_accounts"))
		require.NotEmpty(t, accounts)
		var hash common.Hash
		require.NoError(t, c.Call(&hash, "eth_sendTransaction", map[string]any{
			"from": accounts[0], "to": crypto.PubkeyToAddress(s.rich.PublicKey), "value": (*hexutil.Big)(ether(1e9)),
		}))
		s.await(t, c, hash)
		return s
	}}
}

var anvilSettings = []string{
	fmt.Sprint("--gas-limit=", blockGas),
	"--silent",                   // no lines for each call
	"--block-base-fee-per-gas=0", // no transfer waits for the base fee to fall
}

// anvil is Anvil, which keeps the chain in memory. Version 1.7.1 stops mining after some 300 blocks
// if 32 clients send at the same time.
func anvil(binary string) kind {
	return kind{"anvil (in memory)", 1, false, func(t testing.TB, dir string) *server {
		port := strconv.Itoa(testenv.FreePorts(t, 1))
		s := foreign(t, dir, port, binary, anvilSettings, "--port", port, "--balance", "1000000000")
		s.name, s.rich, s.feeCap, s.funds = "anvil (in memory)", rich, big.NewInt(1e13), 1_000_000
		return s
	}}
}

// foreign starts a node that nobody here wrote, and returns after it has answered. The report
// shows the settings, but not the other arguments.
func foreign(t testing.TB, dir, port, binary string, settings []string, args ...string) *server {
	t.Helper()
	cmd := exec.Command(binary, slices.Concat(settings, args)...)
	process.Launch(t, nil, cmd)
	address := net.JoinHostPort("127.0.0.1", port)
	s := &server{about: about(t, binary, settings...), dir: dir, urls: []string{"http://" + address}, socket: "ws://" + address, pids: []int{cmd.Process.Pid}}
	c, err := gethrpc.Dial(s.urls[0])
	require.NoError(t, err)
	defer c.Close()
	require.Eventually(t, func() bool {
		var id hexutil.Uint64
		return c.Call(&id, "eth_chainId") == nil
	}, testenv.Timeout, 20*time.Millisecond, "%s does not answer", binary)
	return s
}

// about returns a peer's version and the given settings, for the report.
func about(t testing.TB, binary string, settings ...string) string {
	t.Helper()
	return fmt.Sprintf("%s; `%s`", firstLine(t, binary, "--version"), strings.Join(settings, " "))
}

// aboutLedgerd is about for a ledgerd that this command has set up.
func aboutLedgerd(t testing.TB, binary, command string) string {
	t.Helper()
	return fmt.Sprintf("%s; the defaults of `%s`", firstLine(t, binary, "version"), command)
}

// firstLine runs a program and returns the first line of its output.
func firstLine(t testing.TB, binary string, args ...string) string {
	t.Helper()
	stdout, stderr, code := process.Run(t, binary, args...)
	require.Equal(t, 0, code, stderr)
	line, _, _ := strings.Cut(stdout, "\n")
	return line
}

// cpu returns the CPU time that the server's processes have used.
func (s *server) cpu(t testing.TB) time.Duration {
	t.Helper()
	var used time.Duration
	for _, pid := range s.pids {
		var ts unix.Timespec
		require.NoError(t, unix.ClockGettime(int32(^pid<<3|2), &ts)) // clock_getcpuclockid(3) of Linux
		used += time.Duration(ts.Nano())
	}
	return used
}

// peakMemory returns the most resident memory that the first node has had, in MiB.
func (s *server) peakMemory() float64 { return float64(process.PeakResident(s.pids[0])) / (1 << 20) }

func ether(n int64) *big.Int { return new(big.Int).Mul(big.NewInt(n), big.NewInt(1e18)) }
