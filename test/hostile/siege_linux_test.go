package hostile

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"encoding/json"
	"fmt"
	"math/big"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rpc"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// lies are what the hostile member does within CometBFT (consensus/comet/byzantine.go).
const lies = "noise,backdated-votes,two-votes,padded-block,withheld-blocks,greedy-block,two-proposals,forged-records,junk-block,future-block,borrowed-name"

// What a member's disk may grow by, in bytes.
const (
	authorRate    = 256 << 10 // a second
	controlRate   = 128 << 10 // the same for each of access and atomic
	authorBurst   = 12 << 20
	copies        = 2         // of a record: in the log, and in CometBFT's block
	transferBytes = 3 << 10   // for each honest transfer
	journalBytes  = 256 << 20 // the write-ahead logs of CometBFT and of the stores, which allocate theirs in advance
)

func budgetOf(d time.Duration) int64 {
	return authorBurst + int64(d.Seconds()*(authorRate+2*controlRate))
}

// TestSiege lets a member and an observer attack three honest members, with all their means at once.
// Meanwhile clients make transfers and revoke tokens, and a new observer joins. It reports their speed.
func TestSiege(t *testing.T) {
	duration := testenv.Size(0, 4*time.Second, testenv.Full(2*time.Minute, 30*time.Minute))
	pause, transfers := testenv.Size(0, time.Second, 10*time.Second), testenv.Size(0, 100, 500) // at each member, between two pauses
	growth := func(d time.Duration, rounds int) int64 {
		return 2*copies*budgetOf(d) + int64(3*rounds*transfers)*transferBytes + journalBytes
	}
	limit := []string{testenv.Need(t, "prlimit"), fmt.Sprint("--data=", 2*nodeMemory)}
	c := process.NewCluster(t, 4, "--engine", "comet", "--observers", "2", "--apps", "access,atomic,kv,topics,zookeeper", "--param", fmt.Sprint("author_rate=", authorRate>>10, "KiB"))
	honest, member, observer, newcomer := c.Nodes[:3], c.Nodes[3], c.Nodes[4], c.Nodes[5]
	c.Wrapper, c.Env, member.Binary = limit, []string{"LEDGERD_LOG_RESERVE=64MiB"}, process.Byzantine(t)
	for _, r := range honest {
		limitDisk(t, r, growth(duration, int(duration/pause))+512<<20)
	}
	c.Start(c.Nodes[:4]...)
	for _, r := range honest {
		_, err := operator(t, r).ChangeClient(t.Context(), logapi.ClientChange{Op: "add", Name: "anonymous", Rights: "*:write,log:read"})
		require.NoError(t, err)
	}
	writeEverywhere(t, honest[0])
	var quiet, attacked speed
	for range testenv.Size(0, 2, 5) {
		quiet.measure(t, honest, c.Keys(t), transfers)
	}
	var before []int64
	for _, r := range honest {
		_, err := operator(t, r).Snapshot(t.Context())
		require.NoError(t, err)
		require.NotContains(t, r.Stderr(), "peer blamed")
		before = append(before, diskUsed(t, r))
	}

	member.Terminate(t)
	begun, seed := time.Now(), testenv.Number(t, "LEDGERD_HOSTILE_SEED", rand.Uint64())
	t.Log("LEDGERD_HOSTILE_SEED:", seed)
	require.True(t, t.Run("attack", func(t *testing.T) {
		forgers := []*forger{newForger(newAttacker(t, member, honest[0])), newForger(newAttacker(t, observer, honest[1]))}
		require.NoError(t, forgers[0].append(testenv.Context(t), "access", commands(change("add", "liar", 0))))
		testenv.Eventually(t, "the member's honest record has its effect", func() bool {
			clients, err := operator(t, honest[0]).Clients(t.Context())
			return err == nil && slices.ContainsFunc(clients, func(c logapi.ClientInfo) bool { return c.Name == "liar" })
		})
		require.NoError(t, forgers[1].append(testenv.Context(t), "ledger", forgers[1].honest["ledger"][0].Payload))
		asked := forgers[0].serveLies(member.Address(testnet.PortPeer), seed)
		liar := member.Launch("LEDGERD_BYZANTINE="+lies, "LEDGERD_PEER_LISTEN=127.0.0.1:0")
		defer liar.Kill()
		for i, f := range forgers {
			f.attack(seed + uint64(i))
		}
		liar.AwaitMessage(t, "lie=backdated-votes")
		joining := newcomer.Launch("LEDGERD_NODE_JOIN=snapshot")
		defer joining.Kill()
		joining.AwaitMessage(t, fmt.Sprintf("peer=%x reason=invalid", keyOf(t, member).Public()))
		joining.AwaitMessage(t, "joined by a snapshot")
		last, client := honest[0].Last(), operator(t, newcomer)
		testenv.Eventually(t, "the new observer follows", func() bool {
			s, err := client.Status(t.Context())
			return err == nil && consensus.LSN(s.Applied) >= last
		})
		joining.Kill() // it would take processor time that the quiet phase had

		ctx, cancel := context.WithTimeout(t.Context(), duration)
		defer cancel()
		for range wait.Ticks(ctx, pause) {
			attacked.measure(t, honest, c.Keys(t), transfers)
			for i, r := range honest {
				for _, app := range r.Status().Apps {
					require.Empty(t, app.Problem, "%s at %s", app.Name, r.Name)
				}
				require.Less(t, process.PeakResident(r.Cmd.Process.Pid), int64(nodeMemory), "the memory of %s", r.Name)
				require.Less(t, diskUsed(t, r)-before[i], growth(time.Since(begun), len(attacked.revocations)), "the disk of %s", r.Name)
			}
		}
		for lie := range strings.SplitSeq(lies, ",") {
			if testenv.Long() { // each lie about blocks needs a turn
				liar.AwaitMessage(t, "lie="+lie)
			}
		}
		testenv.Eventually(t, "the member is blamed", func() bool { return forgers[0].metric("blamed_total", `,reason="invalid"`) > 0 })
		t.Logf("the member has given %d false answers", asked.Load())
		hostile := slices.DeleteFunc(honest[0].Status().Authors, func(a logapi.AuthorUse) bool { return a.Member != member.Name && a.Observer != observer.Name })
		require.GreaterOrEqual(t, len(hostile), 2)
		for _, a := range hostile {
			t.Logf("%s has appended %d records with %d MiB", cmp.Or(a.Observer, a.Member), a.Records, a.Bytes>>20)
			require.Less(t, int64(a.Bytes), budgetOf(time.Since(begun)))
		}
	}))
	t.Logf("quiet: %v", quiet)
	t.Logf("under attack: %v (wanted: 2s)", attacked)
	t.Logf("the transfers have kept %.0f %% of their rate (wanted: 50 %%)", 100*attacked.rate()/quiet.rate())

	for i, r := range honest {
		lines := strings.Count(r.Stderr(), "\n")
		t.Logf("%s: at most %d MiB of memory, %d MiB more on disk, %d lines", r.Name, process.PeakResident(r.Cmd.Process.Pid)>>20, (diskUsed(t, r)-before[i])>>20, lines)
		require.Less(t, lines, 300+int(time.Since(begun).Seconds()), r.Stderr())
		for _, other := range honest {
			require.NotContains(t, r.Stderr(), fmt.Sprintf("peer=%x reason=invalid", keyOf(t, other).Public()))
		}
	}
	var digests []logapi.Bytes
	last := honest[0].Last()
	for _, r := range honest {
		r.Reach(last)
		entries, err := operator(t, r).Read(t.Context(), last, last+1)
		require.NoError(t, err)
		digests = append(digests, entries[0].Digest)
		require.Equal(t, digests[0], entries[0].Digest, "the log of %s", r.Name)
	}
	c.Verify(honest...) // each state is the result of that log
}

// limitDisk moves a node's home to a file system of its own.
func limitDisk(t *testing.T, r *process.Replica, bytes int64) {
	require.NoError(t, os.Rename(r.Home, r.Home+".first"))
	require.NoError(t, os.Mkdir(r.Home, 0o700))
	if err := syscall.Mount("tmpfs", r.Home, "tmpfs", 0, fmt.Sprint("size=", bytes)); err != nil {
		testenv.Missing(t, "the right to mount a tmpfs: %v", err)
	}
	t.Cleanup(func() { syscall.Unmount(r.Home, syscall.MNT_DETACH) })
	require.NoError(t, exec.Command("cp", "-aT", r.Home+".first", r.Home).Run())
}

func diskUsed(t *testing.T, r *process.Replica) int64 {
	var fs syscall.Statfs_t
	require.NoError(t, syscall.Statfs(r.Home, &fs))
	return int64(fs.Blocks-fs.Bfree) * fs.Bsize
}

func operator(t *testing.T, r *process.Replica) logapi.Client {
	key := keyOf(t, r)
	return login(t, r, func() (string, error) { return access.OperatorToken(key) })
}

func login(t *testing.T, r *process.Replica, token func() (string, error)) logapi.Client {
	client := logapi.NewClient(r.HTTP, jsonrpc.ClientOptions{Token: token, Timeout: testenv.Timeout})
	t.Cleanup(func() { client.Close() })
	return client
}

// writeEverywhere puts honest commands into the log, for the attackers to mutate. They name the part of
// each application that every organisation may write.
func writeEverywhere(t *testing.T, at *process.Replica) {
	post := func(port int, path, body string) {
		resp, err := http.Post("http://"+at.Address(port)+path, "application/json", strings.NewReader(body))
		require.NoError(t, err)
		resp.Body.Close()
		require.Equal(t, http.StatusOK, resp.StatusCode, path)
	}
	const key = `{"key":"L3NoYXJlZC9r"}` // /shared/k
	post(process.PortKV, "/v3/lease/grant", `{"TTL":5}`)
	post(process.PortKV, "/v3/kv/put", key)
	post(process.PortKV, "/v3/kv/deleterange", key)
	post(testnet.PortApps, "/topics/shared.t", `"x"`)
	tree, err := zookeeper.Connect(at.Address(process.PortZooKeeper), zookeeper.Session{Timeout: 10 * time.Second})
	require.NoError(t, err)
	defer tree.Drop()
	_, err = tree.Create("/shared", []byte("x"), 0)
	require.NoError(t, err)
	_, err = login(t, at, nil).Commit(t.Context(), map[string]any{
		"kv":        json.RawMessage(`{"success":[{"requestPut":` + key + `}]}`),
		"topics":    json.RawMessage(`[{"topic":"shared.t","value":"x"}]`),
		"zookeeper": json.RawMessage(`[{"op":"set","path":"/shared","data":"y"}]`),
	})
	require.NoError(t, err)
}

// A speed is what honest clients have seen.
type speed struct {
	transfers   int
	took        time.Duration
	revocations []time.Duration
}

func (s speed) rate() float64 { return float64(s.transfers) / s.took.Seconds() }

func (s speed) String() string {
	sorted := slices.Sorted(slices.Values(s.revocations))
	return fmt.Sprintf("%.0f transfers/s; %d revocations, median %.2fs, longest %.2fs", s.rate(), len(sorted), sorted[len(sorted)/2].Seconds(), slices.Max(sorted).Seconds())
}

// measure sends a burst of transfers to each member, and waits until all are executed. It then revokes a
// token, and waits until each member refuses it.
func (s *speed) measure(t *testing.T, members []*process.Replica, keys []*ecdsa.PrivateKey, transfers int) {
	ctx := testenv.Context(t)
	chain, err := members[0].Client.ChainID(ctx)
	require.NoError(t, err)
	bursts, last := make([][]rpc.BatchElem, len(members)), make([]common.Hash, len(members))
	for i, r := range members {
		nonce, err := r.Client.NonceAt(ctx, crypto.PubkeyToAddress(keys[i].PublicKey), nil)
		require.NoError(t, err)
		for n := range uint64(transfers) {
			tx := types.MustSignNewTx(keys[i], types.LatestSignerForChainID(chain), &types.DynamicFeeTx{
				Nonce: nonce + n, To: &common.Address{1}, Value: big.NewInt(1), Gas: 21000, GasFeeCap: big.NewInt(1e11),
			})
			raw, _ := tx.MarshalBinary()
			bursts[i], last[i] = append(bursts[i], rpc.BatchElem{Method: "eth_sendRawTransaction", Args: []any{hexutil.Bytes(raw)}, Result: new(common.Hash)}), tx.Hash()
		}
	}
	begun := time.Now()
	for at := 0; at < transfers; at += 100 {
		for i, r := range members {
			batch := bursts[i][at : at+100]
			require.NoError(t, r.Client.Client().BatchCallContext(ctx, batch))
			for _, sent := range batch {
				require.NoError(t, sent.Error)
			}
		}
	}
	for i, r := range members {
		testenv.Retry(t, "the last transfer", func() error { _, err := r.Client.TransactionReceipt(ctx, last[i]); return err })
	}
	s.transfers, s.took = s.transfers+len(members)*transfers, s.took+time.Since(begun)

	admin := operator(t, members[len(s.revocations)%len(members)])
	defer admin.Close()
	var stolen logapi.ClientInfo
	testenv.Retry(t, "a new client", func() error {
		stolen, err = admin.ChangeClient(ctx, logapi.ClientChange{Op: "add", Name: fmt.Sprint("stolen", rand.Uint32()), Rights: "kv:read", Token: true, AnyNode: true})
		return err
	})
	await := func(what string, ok func(error) bool) {
		for _, r := range members {
			thief := login(t, r, func() (string, error) { return stolen.Token, nil })
			testenv.Eventually(t, what, func() bool { _, err := thief.Whoami(ctx); return ok(err) })
			thief.Close()
		}
	}
	await("the token works", func(err error) bool { return err == nil })
	begun = time.Now()
	_, err = admin.ChangeClient(ctx, logapi.ClientChange{Op: "revoke", Name: stolen.Name}) // it may hold after a timeout
	await(fmt.Sprint("the token is refused after the answer ", err), func(err error) bool { return err != nil && strings.Contains(err.Error(), "401") })
	s.revocations = append(s.revocations, time.Since(begun))
}
