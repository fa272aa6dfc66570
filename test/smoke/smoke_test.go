// Package smoke has the one test of `make test` that runs a network of real processes. It needs
// neither root nor any program besides Go and a C compiler.
package smoke

import (
	"crypto/ecdsa"
	"fmt"
	"math/big"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

const topic = "orders"

var payee = common.HexToAddress("0x0b0b")

// A shop writes numbered orders. An order is a transfer of one wei, a key and a message.
type shop struct {
	*process.Cluster
	payer  *ecdsa.PrivateKey
	orders []string // the values of all acknowledged orders
}

// TestSmoke writes to three applications on three nodes, with the usual clients and in atomic
// commits. Nothing is lost or doubled when the leader is killed, the log moves from Raft to Paxos,
// and then all nodes are killed.
func TestSmoke(t *testing.T) {
	s := &shop{Cluster: process.NewCluster(t, 3, "--engine", "raft", "--apps", "atomic,kv,topics")}
	s.payer = s.Keys(t)[0]
	s.Start()
	s.Reconfigure("--app-param", "atomic.ledger=true")
	s.order(s.Nodes[0])
	require.NoError(t, s.commit(s.Nodes[1], s.transfer(1)))
	s.Agree()
	require.ErrorContains(t, s.commit(s.Nodes[2], s.transfer(1)), "nonce too low", "so its key and its message must not appear")
	s.check(s.Nodes[2])

	leader := s.Leader()
	s.Kill(leader)
	survivor := s.Leader(s.Except(leader)...)
	require.NoError(t, s.commit(survivor, s.transfer(2)))
	s.Start(leader)

	s.Reconfigure("--engine", "paxos")
	s.Agree()
	s.order(leader)
	require.NoError(t, s.commit(leader, s.transfer(4)))

	s.Kill()
	s.Start()
	require.Equal(t, "paxos", s.Agree().Engine)
	for _, node := range s.Nodes {
		s.check(node)
	}
	s.Verify()
}

// order writes the next order at a node, with one request to each application.
func (s *shop) order(at *process.Replica) {
	t, ctx, value := s.T, testenv.Context(s.T), s.next()
	var receipt *types.Receipt
	require.NoError(t, at.Client.Client().CallContext(ctx, &receipt, "eth_sendRawTransactionSync", s.transfer(uint64(len(s.orders)))))
	require.Equal(t, types.ReceiptStatusSuccessful, receipt.Status)
	_, err := s.etcd(at).Put(ctx, value, value)
	require.NoError(t, err)
	require.NoError(t, s.kafka(at).ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr())
	s.orders = append(s.orders, value)
}

// commit writes the next order at a node, in one atomic commit.
func (s *shop) commit(at *process.Replica, transfer hexutil.Bytes) error {
	type object = map[string]any
	value := s.next()
	err := at.Client.Client().CallContext(testenv.Context(s.T), nil, "log_commit", object{
		"ledger": transfer,
		"kv":     object{"success": []object{{"requestPut": object{"key": []byte(value), "value": []byte(value)}}}},
		"topics": []object{{"topic": topic, "value": value}},
	})
	if err == nil {
		s.orders = append(s.orders, value)
	}
	return err
}

// check demands that each application of a node has exactly the acknowledged orders.
func (s *shop) check(at *process.Replica) {
	t, ctx := s.T, testenv.Context(s.T)
	balance, err := at.Client.BalanceAt(ctx, payee, nil)
	require.NoError(t, err)
	require.EqualValues(t, len(s.orders), balance.Int64(), at.Name)

	var keys, messages []string
	stored, err := s.etcd(at).Get(ctx, "order", clientv3.WithPrefix())
	require.NoError(t, err)
	for _, kv := range stored.Kvs {
		keys = append(keys, string(kv.Value))
	}
	require.Equal(t, s.orders, keys, at.Name)

	consumer := s.kafka(at, kgo.ConsumeTopics(topic))
	for end := int64(1); int64(len(messages)) < end; {
		fetches := consumer.PollFetches(ctx)
		require.NoError(t, fetches.Err())
		fetches.EachPartition(func(p kgo.FetchTopicPartition) { end = p.HighWatermark })
		fetches.EachRecord(func(r *kgo.Record) { messages = append(messages, string(r.Value)) })
	}
	consumer.Close()
	require.Equal(t, s.orders, messages, at.Name)
}

func (s *shop) next() string { return fmt.Sprint("order ", len(s.orders)) }

func (s *shop) transfer(nonce uint64) hexutil.Bytes {
	tx := &types.DynamicFeeTx{Nonce: nonce, Gas: 21_000, To: &payee, Value: big.NewInt(1)}
	raw, err := types.MustSignNewTx(s.payer, types.LatestSignerForChainID(big.NewInt(process.ChainID)), tx).MarshalBinary()
	require.NoError(s.T, err)
	return raw
}

func (s *shop) etcd(at *process.Replica) *clientv3.Client {
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{at.Address(process.PortKV)}, Logger: zap.NewNop()})
	require.NoError(s.T, err)
	s.T.Cleanup(func() { _ = c.Close() })
	return c
}

func (s *shop) kafka(at *process.Replica, more ...kgo.Opt) *kgo.Client {
	c, err := kgo.NewClient(append(more, kgo.SeedBrokers(at.Address(process.PortKafka)), kgo.AllowAutoTopicCreation(), kgo.MetadataMinAge(50*time.Millisecond))...)
	require.NoError(s.T, err)
	s.T.Cleanup(c.Close)
	return c
}
