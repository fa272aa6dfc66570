package streams

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"ledgerd/rpc/feed/feedclient"
	"ledgerd/rpc/feed/protocol"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// everything has the filters of the clients in these tests.
func everything(emitter common.Address) []protocol.Filter {
	return []protocol.Filter{{Kind: protocol.KindBlock}, {Kind: protocol.KindReceipt}, {Kind: protocol.KindLog, Address: []common.Address{emitter}, Topics: [][]common.Hash{{{31: 3}, {31: 4}}}}}
}

// How the follower is told what to do.
const (
	followerFile    = "LEDGERD_TEST_FOLLOWER_FILE"
	followerURL     = "LEDGERD_TEST_FOLLOWER_URL"
	followerEmitter = "LEDGERD_TEST_FOLLOWER_EMITTER"
)

// follow runs a client that appends a line with cursor and event to a file. It resumes after the
// last complete line, and removes the rest: SIGKILL can end a write(2) at the border of a page.
func follow(path string) int {
	fail := func(err error) int {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	file, err := os.OpenFile(path, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return fail(err)
	}
	lines, size, err := readLines(path)
	if err != nil {
		return fail(err)
	}
	if err := file.Truncate(size); err != nil {
		return fail(err)
	}
	opts := feedclient.Options{Filters: everything(common.HexToAddress(os.Getenv(followerEmitter))), Start: protocol.StartEarliest}
	if len(lines) > 0 {
		opts.Cursor, _, _ = strings.Cut(lines[len(lines)-1], " ")
		opts.Start = ""
	}
	c, err := feedclient.New([]string{os.Getenv(followerURL)}, opts)
	if err != nil {
		return fail(err)
	}
	return fail(c.Run(context.Background(), func(_ context.Context, e feedclient.Event) error {
		_, err := fmt.Fprintln(file, lineOf(e))
		return err
	}))
}

// lineOf returns the cursor of an event, followed by a unique name of the event.
func lineOf(e feedclient.Event) string {
	var data struct{ Hash, TransactionHash, LogIndex string }
	if err := e.Decode(&data); err != nil {
		return e.Cursor + " " + err.Error()
	}
	return fmt.Sprintf("%s %s %s", e.Cursor, e.Kind, data.Hash+data.TransactionHash+data.LogIndex)
}

// readLines returns the complete lines of a file, and their size in bytes.
func readLines(path string) (lines []string, size int64, err error) {
	data, err := os.ReadFile(path)
	lines = strings.Split(string(data), "\n")
	last := len(lines) - 1
	return lines[:last], int64(len(data) - len(lines[last])), err
}

// A follower starts processes that run follow on one file.
type follower struct {
	t       *testing.T
	node    *process.Node
	emitter common.Address
	path    string
}

func newFollower(t *testing.T, n *process.Node, emitter common.Address) *follower {
	path := filepath.Join(t.TempDir(), "events")
	require.NoError(t, os.WriteFile(path, nil, 0o600))
	return &follower{t, n, emitter, path}
}

// runUntil starts a process, and kills it once done returns true. It fails the test if the process
// ends by itself or takes too long.
func (f *follower) runUntil(done func() bool) {
	f.t.Helper()
	self, err := os.Executable()
	require.NoError(f.t, err)
	cmd := exec.Command(self)
	cmd.Env = append(os.Environ(), followerFile+"="+f.path, followerURL+"="+f.node.URL, followerEmitter+"="+f.emitter.Hex())
	cmd.Stderr = os.Stderr
	require.NoError(f.t, cmd.Start())
	ctx, cancel := context.WithTimeout(f.t.Context(), testenv.Timeout)
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait(); cancel() }()
	defer cmd.Process.Kill() // done may end the test
	for ctx.Err() == nil && !done() {
		time.Sleep(time.Millisecond)
	}
	late := ctx.Err() != nil
	_ = cmd.Process.Kill() // fails if the process has ended
	if err := <-ended; late || cmd.ProcessState.Exited() {
		f.t.Errorf("the follower has ended or stalled: %v", err)
		requireEvents(f.t, expected(f.t, f.node, f.emitter), f.lines())
		f.t.FailNow()
	}
}

func (f *follower) lines() []string {
	lines, _, err := readLines(f.path)
	require.NoError(f.t, err)
	return lines
}

func (f *follower) size() int64 {
	info, err := os.Stat(f.path)
	require.NoError(f.t, err)
	return info.Size()
}

// catchUp runs a process up to the head. The file must then have every event once and in order.
func (f *follower) catchUp() {
	f.t.Helper()
	want := expected(f.t, f.node, f.emitter)
	f.runUntil(func() bool { return reached(want, f.lines()) })
	requireEvents(f.t, want, f.lines())
}

// reached reports whether the last line has the last wanted event.
func reached(want, lines []string) bool {
	return len(lines) > 0 && strings.HasSuffix(lines[len(lines)-1], want[len(want)-1])
}

// TestKilledClientMissesNothing kills a client process with SIGKILL and restarts it many times
// while the chain grows. Its file must have every event of the chain once and in order, compared
// with JSON-RPC.
func TestKilledClientMissesNothing(t *testing.T) {
	kills := testenv.Size(10, 30, 100)
	n := process.Dev(t, process.Binary(t), filepath.Join(t.TempDir(), "home"))
	s := newSender(t, n)
	s.deploy()
	stop := s.load(20)
	defer stop()
	f := newFollower(t, n, s.emitter)
	for round := range kills {
		enough := f.size() + int64(round*137%8000)
		f.runUntil(func() bool { return f.size() > enough })
	}
	stop()
	f.catchUp()
	t.Logf("killed %d times, %d events", kills, len(f.lines()))
	n.Terminate(t)
}

// TestTornLineIsWrittenAgain cuts the follower's last line as a kill rarely does: in the cursor, in
// the event, and before the newline.
func TestTornLineIsWrittenAgain(t *testing.T) {
	n := process.Dev(t, process.Binary(t), filepath.Join(t.TempDir(), "home"))
	s := newSender(t, n)
	s.deploy()
	f := newFollower(t, n, s.emitter)
	f.catchUp()
	for _, cut := range []int64{1, 30, 90} { // bytes; kind and hash of a receipt take 75
		require.NoError(t, os.Truncate(f.path, f.size()-cut))
		require.NoError(t, s.batch(t.Context(), 1))
		f.catchUp()
	}
	n.Terminate(t)
}

// expected returns all events up to the head, from JSON-RPC.
func expected(t *testing.T, n *process.Node, emitter common.Address) (events []string) {
	t.Helper()
	c := n.Client.Client()
	var head hexutil.Uint64
	require.NoError(t, c.Call(&head, "eth_blockNumber"))
	type entry struct {
		Hash, TransactionHash, LogIndex string
		BlockNumber                     hexutil.Uint64
	}
	var logs []entry
	require.NoError(t, c.Call(&logs, "eth_getLogs", map[string]any{"fromBlock": "0x0", "toBlock": head, "address": emitter, "topics": []any{[]common.Hash{{31: 3}, {31: 4}}}}))
	for number := range head + 1 {
		var block entry
		require.NoError(t, c.Call(&block, "eth_getHeaderByNumber", number))
		events = append(events, "block "+block.Hash)
		var receipts []entry
		require.NoError(t, c.Call(&receipts, "eth_getBlockReceipts", number))
		for _, r := range receipts {
			events = append(events, "receipt "+r.TransactionHash)
		}
		for ; len(logs) > 0 && logs[0].BlockNumber == number; logs = logs[1:] {
			events = append(events, "log "+logs[0].TransactionHash+logs[0].LogIndex)
		}
	}
	require.Empty(t, logs)
	return events
}

// TestFeedGoesOnAfterARestart: a client resumes without a gap after its node was stopped, killed
// and restarted.
func TestFeedGoesOnAfterARestart(t *testing.T) {
	home := filepath.Join(t.TempDir(), "home")
	n := process.Dev(t, process.Binary(t), home)
	address := strings.TrimPrefix(n.URL, "http://")
	s := newSender(t, n)
	s.deploy()
	c, err := feedclient.New([]string{n.URL}, feedclient.Options{Filters: everything(s.emitter), Start: protocol.StartEarliest, MinPause: 10 * time.Millisecond, MaxPause: 100 * time.Millisecond})
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	events := make(chan string, 100_000)
	ended := make(chan error, 1)
	go func() {
		defer close(events)
		ended <- c.Run(ctx, func(_ context.Context, e feedclient.Event) error {
			events <- lineOf(e)
			return nil
		})
	}()
	for round, end := range []func(){n.Kill, nil, nil} {
		require.NoError(t, s.batch(t.Context(), 30))
		if round == 1 {
			end = func() { n.Terminate(t) }
		}
		if end == nil {
			break
		}
		end()
		n = process.Dev(t, process.Binary(t), home, "--http", address)
		s.client = n.Client.Client()
	}
	want := expected(t, n, s.emitter)
	defer time.AfterFunc(testenv.Timeout, cancel).Stop()
	var got []string
	for line := range events {
		if got = append(got, line); reached(want, got) {
			cancel()
		}
	}
	assert.ErrorIs(t, <-ended, context.Canceled)
	requireEvents(t, want, got)

	// The restarted node also serves server-sent events.
	response, err := http.Get(n.URL + "/feed/sse?kind=block&start=0x1")
	require.NoError(t, err)
	defer response.Body.Close()
	lines := bufio.NewScanner(response.Body)
	for {
		require.True(t, lines.Scan(), "block 1 is missing in the stream: %v", lines.Err())
		if data, ok := strings.CutPrefix(lines.Text(), "data: "); ok && strings.Contains(data, `"kind":"block"`) {
			var m protocol.Message
			require.NoError(t, json.Unmarshal([]byte(data), &m))
			break
		}
	}
	n.Terminate(t) // a stream that is open does not hold it up
}

// TestRareAccountInThePast finds an old transaction and its receipt by sender and recipient.
func TestRareAccountInThePast(t *testing.T) {
	n := process.Dev(t, process.Binary(t), filepath.Join(t.TempDir(), "home"))
	s := newSender(t, n)
	s.deploy()
	rare := common.HexToAddress("0x4a4e")
	tx := s.sign(&rare, 50_000, nil)
	require.NoError(t, s.sync(tx))
	for range 50 {
		require.NoError(t, s.batch(t.Context(), 2))
	}
	self := crypto.PubkeyToAddress(s.key.PublicKey)
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Timeout)
	defer cancel()
	var got []string
	c, err := feedclient.New([]string{n.URL}, feedclient.Options{
		Filters: []protocol.Filter{
			{Kind: protocol.KindTransaction, To: []common.Address{rare}, From: []common.Address{self}},
			{Kind: protocol.KindReceipt, To: []common.Address{rare}},
			{Kind: protocol.KindReceipt, From: []common.Address{rare}}, // there is none
		},
		Start: protocol.StartEarliest,
		Progress: func(_ string, live bool) {
			if live { // the end of the past
				cancel()
			}
		},
	})
	require.NoError(t, err)
	err = c.Run(ctx, func(_ context.Context, e feedclient.Event) error {
		got = append(got, lineOf(e))
		return nil
	})
	assert.ErrorIs(t, err, context.Canceled)
	requireEvents(t, []string{"transaction " + tx.Hash().Hex(), "receipt " + tx.Hash().Hex()}, got)
	n.Terminate(t)
}
