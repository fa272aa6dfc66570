package atomic

import (
	"context"
	"crypto/ecdsa"
	"math/big"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/ethclient"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"ledgerd/contracts/artifacts"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A rig is a running network of three members with atomic commits.
type rig struct {
	*postgres.Network
	t *testing.T
}

// settings are the variables of each node. Small WAL files keep copies of a server small.
var settings = []string{
	"LEDGERD_APPS_EXPOSE=*", "LEDGERD_POSTGRES_SAME_USER=true", "LEDGERD_POSTGRES_SETTINGS=max_wal_size=32MB,min_wal_size=32MB",
}

// newRig starts a network with some applications beside the ledger.
func newRig(t *testing.T, binary, apps string) *rig {
	postgres.Program(t, "postgres")
	made := process.Init(t, binary, postgres.TempDir(t)+"/net", 3, "--engine", "raft", "--apps", apps) // InitNetwork would add postgres
	r := &rig{Network: &postgres.Network{Cluster: made, SQL: made.Addresses(process.PortSQL)}, t: t}
	r.Env = settings
	r.Start()
	return r
}

// recoverLog follows the runbook for a lost quorum with stopped nodes. They are the next members.
func (r *rig) recoverLog(survivors []int, applyFlags ...string) {
	var flags, members []string
	for _, i := range survivors {
		flags, members = append(flags, r.Nodes[i].RecoveryStatus()...), append(members, r.Nodes[i].Name)
	}
	_, apply := r.Propose(append(flags, "--members", strings.Join(members, ","))...)
	for _, i := range survivors {
		r.Must(apply(r.Nodes[i], append(applyFlags, "--yes")...)...)
	}
}

func (r *rig) url(i int) string { return postgres.URL(r.SQL[i], "postgres") }

// query scans the only row of a query. It retries on new connections, because a takeover ends them.
func query[T any](t *testing.T, url, sql string, args ...any) (v T) {
	t.Helper()
	testenv.Retry(t, sql, func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		c, err := pgx.Connect(ctx, url)
		if err != nil {
			return err
		}
		defer c.Close(ctx)
		return c.QueryRow(ctx, sql, args...).Scan(&v)
	})
	return v
}

// writer returns the index of the writer's node, once it serves the clients of node i.
func (r *rig) writer(i int) int {
	query[bool](r.t, r.url(i), "SELECT true")
	return r.Writer(r.t, i)
}

func dialEtcd(t *testing.T, address string) *clientv3.Client {
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{address}, Logger: zap.NewNop()})
	require.NoError(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

// consumer reads a topic with one partition from its start. It creates the topic if there is none.
func consumer(t *testing.T, address, topic string) *kgo.Client {
	c, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.ConsumeTopics(topic), kgo.AllowAutoTopicCreation(), kgo.MetadataMinAge(50*time.Millisecond))
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return c
}

// poll waits for messages.
func poll(t *testing.T, c *kgo.Client) []*kgo.Record {
	t.Helper()
	fetched := c.PollFetches(testenv.Context(t))
	require.NoError(t, fetched.Err())
	return fetched.Records()
}

// messages returns the values of a topic with one partition.
func messages(t *testing.T, address, topic string) (values [][]byte) {
	t.Helper()
	c := consumer(t, address, topic)
	defer c.Close()
	var ends kadm.ListedOffsets
	testenv.Retry(t, "the end of "+topic, func() (err error) {
		if ends, err = kadm.NewClient(c).ListEndOffsets(testenv.Context(t), topic); err != nil {
			return err
		}
		return ends.Error()
	})
	for int64(len(values)) < ends[topic][0].Offset {
		for _, m := range poll(t, c) {
			values = append(values, m.Value)
		}
	}
	return values
}

// supply is the number of tokens.
const supply = 1_000_000_000

// sign returns a transaction for a chain where gas is free.
func sign(key *ecdsa.PrivateKey, nonce uint64, to *common.Address, data []byte) string {
	raw, _ := types.MustSignNewTx(key, types.LatestSignerForChainID(big.NewInt(process.ChainID)),
		&types.DynamicFeeTx{Nonce: nonce, Gas: 2_000_000, To: to, Data: data}).MarshalBinary()
	return hexutil.Encode(raw)
}

// send sends a transaction alone. It must succeed.
func send(t *testing.T, c *ethclient.Client, key *ecdsa.PrivateKey, to *common.Address, data []byte) (receipt *types.Receipt) {
	t.Helper()
	nonce, err := c.NonceAt(t.Context(), addressOf(key), nil)
	require.NoError(t, err)
	require.NoError(t, c.Client().CallContext(t.Context(), &receipt, "eth_sendRawTransactionSync", sign(key, nonce, to, data)))
	require.Equal(t, types.ReceiptStatusSuccessful, receipt.Status)
	return receipt
}

func addressOf(key *ecdsa.PrivateKey) common.Address { return crypto.PubkeyToAddress(key.PublicKey) }

func deployToken(t *testing.T, c *ethclient.Client, owner *ecdsa.PrivateKey) common.Address {
	return send(t, c, owner, nil, artifacts.Token.Create("Token", "TOK", big.NewInt(supply))).ContractAddress
}

func tokens(t *testing.T, c *ethclient.Client, token, holder common.Address) int64 {
	t.Helper()
	out, err := c.PendingCallContract(t.Context(), ethereum.CallMsg{To: &token, Data: artifacts.Token.Call("balanceOf", holder)})
	require.NoError(t, err)
	return new(big.Int).SetBytes(out).Int64()
}
