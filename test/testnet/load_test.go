package testnet

import (
	"context"
	"crypto/ecdsa"
	"errors"
	"fmt"
	"math/big"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
)

// account is one of the network's.
type account struct {
	address common.Address
	key     *ecdsa.PrivateKey
}

// readAccounts reads an accounts.json.
func readAccounts(t testing.TB, path string) (accounts []account) {
	for _, key := range (&process.Cluster{Accounts: path}).Keys(t) {
		accounts = append(accounts, account{crypto.PubkeyToAddress(key.PublicKey), key})
	}
	return accounts
}

// sink is where all transfers go.
var sink = common.HexToAddress("0x51")

// A book has the acknowledgements of the clients, and the blocks that were read.
type book struct {
	c      *cluster
	signer types.Signer

	mu           sync.Mutex
	acknowledged map[common.Hash]common.Hash // transaction -> block
	times        [][]time.Time               // for each client, the times of its acknowledgements, in order
	begun        [][]time.Time               // for each client, when it first sent these transactions
	nonces       []uint64                    // for each client, the next nonce

	blocks   []common.Hash
	included map[common.Hash]common.Hash
	counted  map[common.Address]uint64
}

func newBook(c *cluster) *book {
	return &book{
		c: c, signer: types.LatestSignerForChainID(new(big.Int).SetUint64(c.manifest.ChainID)),
		acknowledged: map[common.Hash]common.Hash{}, times: make([][]time.Time, len(c.accounts)), begun: make([][]time.Time, len(c.accounts)), nonces: make([]uint64, len(c.accounts)),
		included: map[common.Hash]common.Hash{}, counted: map[common.Address]uint64{},
	}
}

// attempt is the time for which a client waits for one node before it tries the next.
const attempt = time.Second

// submit sends the next transfer of a client, as send does.
func (b *book) submit(ctx context.Context, client, at int) (int, error) {
	return b.send(ctx, client, at, newTransfer())
}

func newTransfer() *types.LegacyTx {
	return &types.LegacyTx{To: &sink, Value: big.NewInt(1), Gas: 21000}
}

// send signs the next transaction of a client, and sends it until a node has answered with its
// receipt. It starts with the node at and returns the one that answered.
func (b *book) send(ctx context.Context, client, at int, next *types.LegacyTx) (int, error) {
	return b.sendAmong(ctx, b.c.Nodes, client, at, next)
}

// sendAmong is send for some of the nodes. at is an index of these.
func (b *book) sendAmong(ctx context.Context, nodes []*node, client, at int, next *types.LegacyTx) (int, error) {
	next.Nonce, next.GasPrice = b.nonces[client], new(big.Int)
	tx := types.MustSignNewTx(b.c.accounts[client].key, b.signer, next)
	raw, err := tx.MarshalBinary()
	if err != nil {
		return at, err
	}
	begun := time.Now()
	for ; ; at = (at + 1) % len(nodes) {
		receipt, err := b.try(ctx, nodes[at], tx.Hash(), raw)
		if err == nil {
			return at, b.record(client, begun, tx.Hash(), receipt)
		}
		select {
		case <-ctx.Done():
			return at, fmt.Errorf("transaction %v: %w", tx.Hash(), errors.Join(ctx.Err(), err))
		case <-time.After(10 * time.Millisecond): // do not flood nodes that are down
		}
	}
}

func (b *book) try(ctx context.Context, n *node, hash common.Hash, raw []byte) (*types.Receipt, error) {
	ctx, cancel := context.WithTimeout(ctx, attempt)
	defer cancel()
	p := n.Running()
	if p == nil {
		return nil, errors.New("not running")
	}
	var receipt *types.Receipt
	err := p.Client.Client().CallContext(ctx, &receipt, "eth_sendRawTransactionSync", hexutil.Encode(raw))
	for err != nil && (strings.Contains(err.Error(), "already known") || strings.Contains(err.Error(), "nonce too low")) {
		// This node has the transaction from an earlier attempt or from the log. It will have the
		// receipt.
		if receipt, err2 := p.Client.TransactionReceipt(ctx, hash); err2 == nil {
			return receipt, nil
		}
		select {
		case <-ctx.Done():
			return nil, errors.Join(err, ctx.Err())
		case <-time.After(10 * time.Millisecond):
		}
	}
	return receipt, err
}

func (b *book) record(client int, begun time.Time, hash common.Hash, r *types.Receipt) error {
	if r == nil || r.TxHash != hash || r.Status != types.ReceiptStatusSuccessful {
		return fmt.Errorf("receipt %+v for transaction %v", r, hash)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.acknowledged[hash] = r.BlockHash
	b.times[client] = append(b.times[client], time.Now())
	b.begun[client] = append(b.begun[client], begun)
	b.nonces[client]++
	return nil
}

// count returns how many transactions were acknowledged.
func (b *book) count() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.acknowledged)
}

// load lets every client send one transaction after the other, each to its own node if it answers.
// stop ends the load and returns the first error.
func (b *book) load() (stop func() error) {
	ctx, cancel := context.WithCancel(b.c.T.Context())
	errs := make([]error, len(b.c.accounts))
	var wg sync.WaitGroup
	for client := range b.c.accounts {
		wg.Go(func() {
			at := client % len(b.c.Nodes)
			for ctx.Err() == nil && errs[client] == nil {
				// The client waits for the result of a sent transaction, because it must know
				// whether the nonce is used.
				one, done := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
				at, errs[client] = b.submit(one, client, at)
				done()
			}
		})
	}
	return func() error {
		cancel()
		wg.Wait()
		return errors.Join(errs...)
	}
}

// after returns the times from a moment until the first and until the last client got its next
// acknowledgement. It returns false until all clients have one. Only transactions that were sent
// after the moment count.
func (b *book) after(moment time.Time) (first, last time.Duration, all bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, times := range b.times {
		seen := 0
		for _, at := range times {
			if at.After(moment) {
				if seen++; seen == 2 {
					took := at.Sub(moment)
					if first == 0 || took < first {
						first = took
					}
					last = max(last, took)
					break
				}
			}
		}
		if seen < 2 {
			return 0, 0, false
		}
	}
	return first, last, true
}

// verify checks that all nodes have the same chain, and that in this chain:
//
//   - every acknowledged transaction is in the block of its receipt
//   - no transaction is in two blocks, and each nonce is used once, without gaps
//   - each block refers to its parent, and earlier blocks have not changed
//   - the balances match the transactions
func (b *book) verify() {
	t := b.c.T
	t.Helper()
	head := b.c.head()
	client := b.c.Nodes[len(b.blocks)%len(b.c.Nodes)].Running().Client // any
	ctx := t.Context()
	require.GreaterOrEqual(t, head+1, uint64(len(b.blocks)), "the chain became shorter")
	if last := len(b.blocks) - 1; last >= 0 {
		h, err := client.HeaderByNumber(ctx, big.NewInt(int64(last)))
		require.NoError(t, err)
		require.Equal(t, b.blocks[last], h.Hash(), "block %d became another one", last)
	}
	for number := uint64(len(b.blocks)); number <= head; number++ {
		block, err := client.BlockByNumber(ctx, new(big.Int).SetUint64(number))
		require.NoError(t, err)
		if number > 0 {
			require.Equal(t, b.blocks[number-1], block.ParentHash(), "block %d", number)
		}
		b.blocks = append(b.blocks, block.Hash())
		for _, tx := range block.Transactions() {
			other, doubled := b.included[tx.Hash()]
			require.False(t, doubled, "transaction %v is in %v and in %v", tx.Hash(), other, block.Hash())
			b.included[tx.Hash()] = block.Hash()
			from, err := types.Sender(b.signer, tx)
			require.NoError(t, err)
			require.Equal(t, b.counted[from], tx.Nonce(), "block %d: nonces of %v", number, from)
			b.counted[from]++
		}
	}
	for hash, block := range b.acknowledged {
		require.Equal(t, block, b.included[hash], "transaction %v was acknowledged", hash)
	}
	for _, n := range b.c.Nodes {
		balance, err := n.Running().Client.BalanceAt(ctx, sink, nil)
		require.NoError(t, err)
		require.Equal(t, uint64(len(b.included)), balance.Uint64(), "node %d", n.Index)
	}
}
