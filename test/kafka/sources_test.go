package kafka

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"ledgerd/node/devkeys"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// This file tests the topics without a producer. The tests of node/topicsources compare each field.

const sourceStride = 1 << 24 // offsets of one block or revision

// emitTransfers makes a block with count events Transfer of ERC-20, whose values count down to 1.
// It returns the block's number.
func (n *node) emitTransfers(t *testing.T, count int) int64 {
	t.Helper()
	ctx, account := testenv.Context(t), devkeys.Accounts()[0]
	nonce, err := n.Client.PendingNonceAt(ctx, account.Address)
	require.NoError(t, err)
	chainID, err := n.Client.ChainID(ctx)
	require.NoError(t, err)
	// The constructor is a loop around LOG3.
	code := fmt.Sprintf("61%04x5b805f5280337f%x60205fa3600190038060035700", count, crypto.Keccak256([]byte("Transfer(address,address,uint256)")))
	tx := types.MustSignNewTx(account.Key, types.LatestSignerForChainID(chainID), &types.DynamicFeeTx{
		Nonce: nonce, Gas: uint64(100_000 + 2000*count), Data: common.FromHex(code),
	})
	receipt, err := n.Client.SendTransactionSync(ctx, tx, new(time.Minute))
	require.NoError(t, err)
	require.Len(t, receipt.Logs, count)
	return receipt.BlockNumber.Int64()
}

// getLogs puts the unparsed answer of eth_getLogs for the blocks [from, to] into a buffer.
func (n *node) getLogs(t *testing.T, from, to int64, into *bytes.Buffer) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, n.URL, strings.NewReader(
		fmt.Sprintf(`{"jsonrpc":"2.0","id":1,"method":"eth_getLogs","params":[{"fromBlock":"%#x","toBlock":"%#x"}]}`, from, to)))
	require.NoError(t, err)
	request.Header = http.Header{"Content-Type": {"application/json"}, "Accept-Encoding": {"identity"}}
	response, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	defer response.Body.Close()
	into.Reset()
	_, err = io.Copy(into, response.Body)
	require.NoError(t, err)
}

func (n *node) etcdClient(t *testing.T) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{n.KV}, Logger: zap.NewNop()})
	require.NoError(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

// sourceEnd returns the end of a source.
func (n *node) sourceEnd(t *testing.T, topic string) int64 {
	t.Helper()
	ends, err := kadm.NewClient(n.client(t)).ListEndOffsets(testenv.Context(t), topic)
	require.NoError(t, cmp.Or(err, ends.Error()))
	return ends[topic][0].Offset
}

// sourceFrom makes a client consume a source from an offset on, or fail.
func sourceFrom(topic string, offset int64) []kgo.Opt {
	return []kgo.Opt{
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(offset)}}), kgo.ConsumeResetOffset(kgo.NoResetOffset()),
	}
}

// readSource returns all messages of a source. The last one must lie just before the end.
func (n *node) readSource(t *testing.T, topic string) (all []*kgo.Record) {
	t.Helper()
	client := n.client(t, kgo.ConsumeTopics(topic))
	defer client.Close()
	for next, end := int64(0), n.sourceEnd(t, topic); next != end; next = all[len(all)-1].Offset + 1 {
		all = append(all, consume(t, client, 1)...)
	}
	return all
}

// TestSourceOfLogs: chain.logs equals eth_getLogs. The times are only reported. Each side has one
// client with default settings, and the answers of eth_getLogs are not even parsed.
func TestSourceOfLogs(t *testing.T) {
	const perBlock, perCall = 500, 20_000 // logs; the second is the limit of eth_getLogs
	total := testenv.Size(1000, 5000, 1_000_000)
	n, head := newDev(t, "--silent").start().nodes[0], int64(0)
	for range total / perBlock {
		head = n.emitTransfers(t, perBlock)
	}
	var answer bytes.Buffer
	byRPC := func(each func()) {
		for from := int64(1); from <= head; from += perCall / perBlock {
			n.getLogs(t, from, min(from+perCall/perBlock-1, head), &answer)
			each()
		}
	}
	byKafka := func(each func(*kgo.Record)) {
		client := n.client(t, kgo.ConsumeTopics("chain.logs"))
		defer client.Close()
		for left := total; left > 0; {
			fetches := client.PollFetches(testenv.Context(t))
			require.NoError(t, fetches.Err())
			fetches.EachRecord(each)
			left -= fetches.NumRecords()
		}
	}
	want, got, count := sha256.New(), sha256.New(), 0
	byRPC(func() {
		var parsed struct{ Result []json.RawMessage }
		require.NoError(t, json.Unmarshal(answer.Bytes(), &parsed))
		require.NotEmpty(t, parsed.Result, "%.200s", answer.Bytes())
		for _, l := range parsed.Result {
			fmt.Fprintln(want, (1+count/perBlock)*sourceStride+count%perBlock, string(l))
			count++
		}
	})
	byKafka(func(r *kgo.Record) { fmt.Fprintln(got, r.Offset, string(r.Value)) })
	require.Equal(t, total, count)
	require.Equal(t, want.Sum(nil), got.Sum(nil))

	for range testenv.Size(1, 1, 5) {
		began := time.Now()
		byRPC(func() {})
		rpc := time.Since(began)
		byKafka(func(*kgo.Record) {})
		kafka := time.Since(began) - rpc
		t.Logf("%d logs: eth_getLogs %v, chain.logs %v, which is %.2f times as fast", total, rpc, kafka, rpc.Seconds()/kafka.Seconds())
	}
}

func TestSourcesOfDev(t *testing.T) {
	t.Parallel()
	artifacts := t.TempDir()
	token, err := os.ReadFile("../../contracts/artifacts/Token.json")
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(artifacts, "Token.json"), token, 0o600))
	n := newDev(t, "--artifacts", artifacts, "--kv", "127.0.0.1:0").start().nodes[0]
	n.emitTransfers(t, 3)
	require.NoError(t, n.Client.Client().Call(nil, "anvil_mine", 1000)) // more offsets than a batch can span
	n.emitTransfers(t, 2)

	t.Run("events", func(t *testing.T) {
		var found []string
		for _, r := range n.readSource(t, "events.token_transfer") {
			var event struct{ From, Value string }
			require.NoError(t, json.Unmarshal(r.Value, &event))
			require.Equal(t, devkeys.Addresses()[0], common.HexToAddress(event.From))
			found = append(found, fmt.Sprint(r.Offset/sourceStride, "/", r.Offset%sourceStride, "=", event.Value))
		}
		require.Equal(t, []string{"1/0=3", "1/1=2", "1/2=1", "1002/0=2", "1002/1=1"}, found)
	})
	t.Run("kcat", func(t *testing.T) {
		for _, topic := range []string{"chain.blocks", "chain.transactions", "chain.logs", "events.token_transfer"} {
			n.compareKcat(t, topic)
		}
	})
	t.Run("time", func(t *testing.T) {
		logs := n.readSource(t, "chain.logs")
		found, err := kadm.NewClient(n.client(t)).ListOffsetsAfterMilli(testenv.Context(t), logs[0].Timestamp.UnixMilli()+1, "chain.logs")
		require.NoError(t, err)
		require.Equal(t, logs[3].Offset, found["chain.logs"][0].Offset)
	})
	t.Run("group", func(t *testing.T) {
		for _, want := range []int64{0, 10} {
			member := n.client(t, kgo.ConsumerGroup("indexer"), kgo.ConsumeTopics("chain.blocks"), kgo.DisableAutoCommit())
			blocks := consume(t, member, 10)
			require.Equal(t, want, blocks[0].Offset)
			require.NoError(t, member.CommitRecords(testenv.Context(t), blocks...))
			member.Close()
		}
	})
	t.Run("long poll", func(t *testing.T) {
		const topic = "events.token_transfer"
		// Only a wake-up ends the poll before the test's timeout.
		client := n.client(t, append(sourceFrom(topic, n.sourceEnd(t, topic)), kgo.FetchMaxWait(2*testenv.Timeout))...)
		for range 3 {
			block := n.emitTransfers(t, 1)
			require.Equal(t, block*sourceStride, consume(t, client, 1)[0].Offset)
		}
	})
	t.Run("no producer", func(t *testing.T) {
		client, ctx := n.client(t), testenv.Context(t)
		for _, topic := range []string{"chain.blocks", "events.token_transfer", "changes.kv"} {
			require.ErrorIs(t, client.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte("forged")}).FirstErr(), kerr.InvalidTopicException)
			_, err := kadm.NewClient(client).DeleteTopic(ctx, topic)
			require.ErrorIs(t, err, kerr.InvalidTopicException)
		}
	})
	t.Run("changes", n.testChanges)
}

// compareKcat checks that kcat reads a source to its end, with the same result as franz-go.
func (n *node) compareKcat(t *testing.T, topic string) {
	t.Helper()
	var want strings.Builder
	for _, r := range n.readSource(t, topic) {
		fmt.Fprintf(&want, "%d %d %s %s\n", r.Offset, r.Timestamp.UnixMilli(), r.Key, r.Value)
	}
	got, err := exec.CommandContext(testenv.Context(t), testenv.Need(t, "kcat"),
		"-b", n.address, "-C", "-t", topic, "-e", "-X", "fetch.wait.max.ms=10", "-f", `%o %T %k %s\n`).Output()
	require.NoError(t, err)
	require.Equal(t, want.String(), string(got), topic)
}

func (n *node) testChanges(t *testing.T) {
	const topic = "changes.kv"
	ctx, store := testenv.Context(t), n.etcdClient(t)
	follower := n.client(t, append(sourceFrom(topic, 0), kgo.FetchMaxWait(2*testenv.Timeout))...)
	for i, step := range []struct {
		op   clientv3.Op
		want string
	}{{clientv3.OpPut("k", "1"), "c  1"}, {clientv3.OpPut("k", "2"), "u 1 2"}, {clientv3.OpDelete("k"), "d 2 "}} {
		_, err := store.Do(ctx, step.op)
		require.NoError(t, err)
		r := consume(t, follower, 1)[0]
		var change struct {
			Op            string
			Before, After struct{ Value string }
		}
		require.NoError(t, json.Unmarshal(r.Value, &change))
		require.Equal(t, step.want, change.Op+" "+change.Before.Value+" "+change.After.Value)
		require.Equal(t, []any{"k", int64(2+i) * sourceStride}, []any{string(r.Key), r.Offset})
		require.WithinDuration(t, time.Now(), r.Timestamp, time.Hour)
	}
	t.Run("kcat", func(t *testing.T) { n.compareKcat(t, topic) })

	_, err := store.Compact(ctx, 4)
	require.NoError(t, err)
	require.ErrorIs(t, n.client(t, sourceFrom(topic, 3*sourceStride)...).PollFetches(ctx).Err(), kerr.OffsetOutOfRange)
	_, err = store.Put(ctx, "k", "3")
	require.NoError(t, err)
	require.EqualValues(t, 5*sourceStride, consume(t, follower, 1)[0].Offset, "a compaction does not disturb a reader at the end")

	// A poll that began before the store had users must not see the later changes.
	_, err = store.UserAdd(ctx, "root", "secret")
	require.NoError(t, err)
	_, err = store.UserGrantRole(ctx, "root", "root")
	require.NoError(t, err)
	_, err = store.AuthEnable(ctx)
	require.NoError(t, err)
	root, err := clientv3.New(clientv3.Config{Endpoints: store.Endpoints(), Username: "root", Password: "secret", Logger: zap.NewNop()})
	require.NoError(t, err)
	defer root.Close()
	_, err = root.Put(ctx, "k", "confidential")
	require.NoError(t, err)
	fetches := follower.PollFetches(ctx)
	require.Empty(t, fetches.Records())
	require.ErrorIs(t, fetches.Err(), kerr.TopicAuthorizationFailed)
}

// TestSourcesOfNetwork: all nodes have the same messages at the same offsets. A node whose kv does
// not run lets its consumers wait.
func TestSourcesOfNetwork(t *testing.T) {
	t.Parallel()
	c := newNetwork(t, 3, "--engine", "raft", "--apps", "topics,kv", "--permissioned=false")
	c.apart().start("LEDGERD_APPS_EXPOSE=kv")
	for i, n := range c.nodes {
		n.emitTransfers(t, 100+i)
		_, err := n.etcdClient(t).Txn(testenv.Context(t)).Then(clientv3.OpPut("a", n.address), clientv3.OpPut(n.address, "")).Commit()
		require.NoError(t, err)
	}
	for topic, count := range map[string]int{"chain.blocks": 4, "chain.transactions": 3, "chain.logs": 303, "changes.kv": 6} {
		var first []string
		for _, n := range c.nodes {
			var found []string
			for _, r := range consume(t, n.client(t, kgo.ConsumeTopics(topic)), count) {
				found = append(found, fmt.Sprint(r.Offset, r.Timestamp.UnixMilli(), r.Headers, string(r.Key), string(r.Value)))
			}
			if first == nil {
				first = found
			}
			require.Equal(t, first, found, topic)
		}
	}

	n := c.nodes[2]
	n.Terminate(t)
	n.Start("--without", "kv")
	listed, err := kadm.NewClient(n.client(t, kgo.RequestRetries(0))).Metadata(testenv.Context(t), "changes.kv")
	require.NoError(t, err)
	require.ErrorIs(t, listed.Topics["changes.kv"].Err, kerr.LeaderNotAvailable)
}

// TestRightsForSources: a client needs the right for the topic, and the right for its source.
func TestRightsForSources(t *testing.T) {
	t.Parallel()
	const secret = "correct-horse-battery-staple"
	n, file := newNetwork(t, 1, "--apps", "topics,kv,access").start().nodes[0], filepath.Join(t.TempDir(), "password")
	require.NoError(t, os.WriteFile(file, []byte(secret), 0o600))
	for name, tc := range map[string]struct {
		rights  string
		allowed []string
	}{
		"topics": {"topics:admin", nil},
		"narrow": {"topics:read:topic/chain.blocks,ledger:read,kv:read", []string{"chain.blocks"}},
		"chain":  {"topics:read,ledger:read", []string{"chain.blocks", "events.registry_entry_changed"}},
		"kv":     {"topics:read,kv:read", []string{"changes.kv"}},
	} {
		process.Must(t, process.Binary(t), "clients", "add", name, tc.rights, "--password-file", file, "--home", n.Home)
		login := kgo.SASL(scram.Auth{User: name, Pass: secret}.AsSha256Mechanism())
		listed, err := kadm.NewClient(n.client(t, login)).ListTopics(testenv.Context(t))
		require.NoError(t, err)
		for _, topic := range []string{"chain.blocks", "events.registry_entry_changed", "changes.kv"} {
			allowed := slices.Contains(tc.allowed, topic)
			require.Equal(t, allowed, listed.Has(topic), "%s lists %s", name, topic)
			if client := n.client(t, login, kgo.ConsumeTopics(topic)); !allowed {
				require.ErrorIs(t, client.PollFetches(testenv.Context(t)).Err(), kerr.TopicAuthorizationFailed, "%s reads %s", name, topic)
			} else if topic == "chain.blocks" {
				consume(t, client, 1)
			}
		}
	}
}
