package peers

import (
	"context"
	"crypto/ecdsa"
	"encoding/binary"
	"math/big"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"ledgerd/consensus/wait"
	"ledgerd/contracts/artifacts"
)

const (
	// Each sender has a connection of its own. Few senders would keep the blocks of a node small.
	manySenders = 200 // send at the same time, in comparisons with other nodes
	fewSenders  = 32  // in all other loads

	receivers = 1000 // of the tokens
	gift      = 1e15 // tokens that each sender starts with

	// setupGas is enough for a transfer under the rules of each node; geth --dev has the newest, with
	// the highest cost of new state.
	setupGas = 400_000
)

// A load sends ERC-20 transfers to a server.
type load struct {
	s       *server
	rpc     *gethrpc.Client
	chain   types.Signer
	token   common.Address
	senders []*sender
	owner   *sender                  // of the token
	sent    map[common.Address]int64 // tokens that each receiver was sent
	// holders is the number of accounts that had one token before. If there are any, transfers go
	// to random ones of them.
	holders uint64
	gas     uint64 // the limit of a transfer; 0: not estimated yet
}

type sender struct {
	key    *ecdsa.PrivateKey
	nonce  uint64
	client *client
}

// A transfer is a signed transaction in the text of its call.
type transfer struct {
	hash    common.Hash
	raw     []byte
	request []byte
}

// newLoad deploys the token, and gives every sender tokens and ether.
func newLoad(t testing.TB, s *server, senders int) *load {
	t.Helper()
	l := resumeLoad(t, s, senders)
	last := l.sign(l.owner, nil, nil, artifacts.Token.Create("Token", "TOK", big.NewInt(int64(senders+1)*gift)), 10_000_000)
	l.send(t, l.owner, last)
	for _, from := range l.senders {
		to := crypto.PubkeyToAddress(from.key.PublicKey)
		if s.feeCap.Sign() > 0 {
			l.send(t, l.owner, l.sign(l.owner, &to, ether(s.funds), nil, 21_000))
		}
		last = l.sign(l.owner, &l.token, nil, artifacts.Token.Call("transfer", to, big.NewInt(gift)), setupGas)
		l.send(t, l.owner, last)
	}
	s.await(t, l.rpc, last.hash)
	return l
}

// resumeLoad returns a load for a chain on which newLoad has run.
func resumeLoad(t testing.TB, s *server, senders int) *load {
	t.Helper()
	c, err := gethrpc.Dial(s.urls[0])
	require.NoError(t, err)
	t.Cleanup(c.Close)
	var id hexutil.Big
	require.NoError(t, c.Call(&id, "eth_chainId"))
	newSender := func(k *ecdsa.PrivateKey, url string) *sender {
		return &sender{key: k, nonce: s.nonce(t, c, crypto.PubkeyToAddress(k.PublicKey)), client: newClient(url)}
	}
	l := &load{
		s: s, rpc: c, chain: types.LatestSignerForChainID(id.ToInt()), sent: map[common.Address]int64{},
		owner: newSender(s.rich, s.urls[0]), token: crypto.CreateAddress(crypto.PubkeyToAddress(s.rich.PublicKey), 0),
	}
	for i := range senders {
		l.senders = append(l.senders, newSender(senderKey(i), s.urls[i%len(s.urls)]))
	}
	return l
}

func senderKey(i int) *ecdsa.PrivateKey {
	return crypto.ToECDSAUnsafe(crypto.Keccak256([]byte{'s', byte(i)}))
}

// receiver returns the address of the i-th receiver.
func receiver(i uint64) (a common.Address) {
	binary.BigEndian.PutUint64(a[12:], 1<<32+i)
	return a
}

func (l *load) sign(from *sender, to *common.Address, value *big.Int, data []byte, gas uint64) transfer {
	tip := big.NewInt(int64(l.s.feeCap.Sign())) // geth wants at least 1 wei
	tx := types.MustSignNewTx(from.key, l.chain, &types.DynamicFeeTx{
		ChainID: l.chain.ChainID(), Nonce: from.nonce, GasTipCap: tip, GasFeeCap: l.s.feeCap, Gas: gas, To: to, Value: value, Data: data,
	})
	from.nonce++
	raw, err := tx.MarshalBinary()
	if err != nil {
		panic(err)
	}
	return transfer{tx.Hash(), raw, request("eth_sendRawTransaction", hexutil.Encode(raw))}
}

func (l *load) send(t testing.TB, from *sender, tx transfer) {
	t.Helper()
	_, err := from.client.post(tx.request)
	require.NoError(t, err, l.s.name)
}

// estimate returns the gas limit that a wallet would choose: the node's estimate for a new receiver,
// and half as much again.
func (l *load) estimate() uint64 {
	var gas hexutil.Uint64
	call := map[string]any{
		"from": crypto.PubkeyToAddress(l.senders[0].key.PublicKey), "to": l.token,
		"data": hexutil.Bytes(artifacts.Token.Call("transfer", common.MaxAddress, big.NewInt(1))),
	}
	if err := l.rpc.Call(&gas, "eth_estimateGas", call); err != nil {
		panic(err)
	}
	return uint64(gas) * 3 / 2
}

// transfers signs the next n transfers of each sender.
func (l *load) transfers(n int) [][]transfer {
	if l.gas == 0 {
		l.gas = l.estimate()
	}
	all := make([][]transfer, len(l.senders))
	for i, from := range l.senders {
		for range n {
			to := receiver((from.nonce*uint64(len(l.senders)) + uint64(i)) % receivers)
			if l.holders > 0 {
				to = receiver(rand.N(l.holders))
			}
			l.sent[to]++
			all[i] = append(all[i], l.sign(from, &l.token, nil, artifacts.Token.Call("transfer", to, big.NewInt(1)), l.gas))
		}
	}
	return all
}

// closed sends n transfers of each sender, size in one request, and the next request after the
// answer to the last one. It returns the time until all transfers are in the chain. A node admits
// faster than it executes, so the senders wait for the chain before they would fill its pool.
func (l *load) closed(t testing.TB, n, size int) time.Duration {
	t.Helper()
	// The pool holds two waves. A sender's share is a whole number of batches of 50.
	perWave := (16_000/len(l.senders) + 49) / 50 * 50
	var waves [][][]transfer
	for ; n > 0; n -= perWave {
		waves = append(waves, l.transfers(min(n, perWave)))
	}
	begun := time.Now()
	for i, wave := range waves {
		if i >= 2 {
			for _, sent := range waves[i-2] {
				l.s.await(t, l.rpc, sent[perWave-1].hash)
			}
		}
		require.NoError(t, l.offer(wave, size), l.s.name)
	}
	l.settled(t)
	return time.Since(begun)
}

// offer sends the transfers of each sender, size in one request, until the first error.
func (l *load) offer(all [][]transfer, size int) error {
	var sending errgroup.Group
	for i, from := range l.senders {
		sending.Go(func() error {
			for some := range slices.Chunk(all[i], size) {
				if _, err := from.client.post(requestOf(some)); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return sending.Wait()
}

// requestOf returns the call of a single transfer, or the batch of several.
func requestOf(some []transfer) []byte {
	if len(some) == 1 {
		return some[0].request
	}
	var requests [][]byte
	for _, tx := range some {
		requests = append(requests, tx.request)
	}
	return batch(requests)
}

// settled waits until the transactions of all senders are in the chain.
func (l *load) settled(t testing.TB) {
	t.Helper()
	for _, from := range l.senders {
		address := crypto.PubkeyToAddress(from.key.PublicKey)
		require.Eventually(t, func() bool { return l.s.nonce(t, l.rpc, address) == from.nonce }, 5*time.Minute, 5*time.Millisecond,
			"%s: transactions of %v are missing", l.s.name, address)
	}
}

// open sends transfers at a fixed rate for a time, whether the earlier ones were answered or not.
// It returns how long after its turn each transfer was in a block that a subscriber could read, and
// the longest time between two heads.
func (l *load) open(t testing.TB, perSecond int, lasting time.Duration) (latencies []time.Duration, gap time.Duration) {
	t.Helper()
	return l.paced(t, l.transfersFor(perSecond, lasting), perSecond)
}

// transfersFor signs the transfers of an open loop.
func (l *load) transfersFor(perSecond int, lasting time.Duration) [][]transfer {
	return l.transfers(int(lasting.Seconds()*float64(perSecond)) / len(l.senders))
}

// paced is open for signed transfers. The latencies are in the order of the chain.
func (l *load) paced(t testing.TB, all [][]transfer, perSecond int) (latencies []time.Duration, gap time.Duration) {
	t.Helper()
	senders := len(l.senders)
	turn := func(sender, i int) time.Duration {
		return time.Duration(i*senders+sender) * time.Second / time.Duration(perSecond)
	}
	want := make(map[common.Hash]time.Duration, senders*len(all[0]))
	for s := range all {
		for i, tx := range all[s] {
			want[tx.hash] = turn(s, i)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	seen := l.watch(t, ctx)

	begun := time.Now().Add(100 * time.Millisecond)
	var sending errgroup.Group
	for s, from := range l.senders {
		sending.Go(func() error {
			for i, tx := range all[s] {
				if err := wait.Sleep(ctx, time.Until(begun.Add(turn(s, i)))); err != nil {
					return err
				}
				if _, err := from.client.post(tx.request); err != nil {
					return err
				}
			}
			return nil
		})
	}
	var last time.Time
	for len(want) > 0 {
		select {
		case b := <-seen:
			if !last.IsZero() && b.at.After(begun) {
				gap = max(gap, b.at.Sub(last))
			}
			last = b.at
			for _, hash := range b.transactions {
				if due, ok := want[hash]; ok {
					latencies = append(latencies, b.at.Sub(begun)-due)
					delete(want, hash)
				}
			}
		case <-time.After(10 * time.Second):
			cancel()
			t.Fatalf("%s: no subscriber saw the blocks of %d transfers; the senders: %v", l.s.name, len(want), sending.Wait())
		}
	}
	require.NoError(t, sending.Wait(), l.s.name)
	return latencies, gap
}

// A block is what a subscriber reads after it was told of a new head.
type block struct {
	at           time.Time // when it was read
	transactions []common.Hash
}

// watch subscribes to new heads and reads the block of each one.
func (l *load) watch(t testing.TB, ctx context.Context) <-chan block {
	t.Helper()
	c, err := gethrpc.Dial(l.s.socket)
	require.NoError(t, err)
	heads := make(chan struct{ Hash common.Hash }, 1<<16)
	sub, err := c.EthSubscribe(ctx, heads, "newHeads")
	require.NoError(t, err)
	blocks := make(chan block, 1<<16)
	go func() {
		defer c.Close()
		defer sub.Unsubscribe()
		for {
			select {
			case head := <-heads:
				var b struct{ Transactions []common.Hash }
				if err := c.CallContext(ctx, &b, "eth_getBlockByHash", head.Hash, false); err != nil {
					return // the reader of the channel reports what is missing
				}
				blocks <- block{time.Now(), b.Transactions}
			case <-sub.Err():
				return
			case <-ctx.Done():
				return
			}
		}
	}()
	return blocks
}

// check compares the balances of all receivers with what was sent to them. It also checks that the
// node has kept the common gas limit.
func (l *load) check(t testing.TB) {
	t.Helper()
	var head struct{ GasLimit hexutil.Uint64 }
	require.NoError(t, l.rpc.Call(&head, "eth_getBlockByNumber", "latest", false))
	require.EqualValues(t, blockGas, head.GasLimit, "%s: gas limit", l.s.name)
	for to, want := range l.sent {
		if l.holders > 0 {
			want++
		}
		var balance hexutil.Bytes
		require.NoError(t, l.rpc.Call(&balance, "eth_call", map[string]any{"to": l.token, "data": hexutil.Bytes(artifacts.Token.Call("balanceOf", to))}, "latest"))
		require.Equal(t, want, new(big.Int).SetBytes(balance).Int64(), "%s: tokens of %v", l.s.name, to)
	}
}
