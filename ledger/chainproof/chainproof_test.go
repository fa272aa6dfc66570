package chainproof

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"math/big"
	"slices"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/consensus/beacon"
	"github.com/ethereum/go-ethereum/consensus/ethash"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/trie"
	"github.com/ethereum/go-ethereum/triedb"
	"github.com/holiman/uint256"
	"github.com/stretchr/testify/require"
)

var (
	key, _   = crypto.ToECDSA(bytes.Repeat([]byte{1}, 32))
	sender   = crypto.PubkeyToAddress(key.PublicKey)
	emitter  = common.Address{0xe1} // logs the topic 7, and has the slots 1 to 20 with ten times their keys
	reverter = common.Address{0xe2}
	nobody   = common.Address{0xe3}
)

// The first transactions of block 1. Transfers follow, so that the indexes have keys of two lengths.
const (
	emits = iota
	reverts
	creates
	unprotected
	withAccessList
	setsCode
	transactions = 140
)

func word(n int) common.Hash { return common.BigToHash(big.NewInt(int64(n))) }

// A chain has blocks that go-ethereum has executed. Block 2 has one transfer, and later blocks are empty.
type chain struct {
	headers  []*types.Header // by number
	blocks   []*types.Block  // from block 1
	receipts []types.Receipts
	states   state.Database
}

func newChain(t testing.TB, length int) *chain {
	config, storage := params.AllDevChainProtocolChanges, make(map[common.Hash]common.Hash)
	for i := 1; i <= 20; i++ {
		storage[word(i)] = word(10 * i)
	}
	genesis := core.DeveloperGenesisBlock(1e8, &sender)
	genesis.Config, genesis.Timestamp = config, 1e9
	genesis.Alloc[emitter] = types.Account{Code: common.FromHex("600760015fa1"), Storage: storage, Balance: big.NewInt(5), Nonce: 3}
	genesis.Alloc[reverter] = types.Account{Code: common.FromHex("5f5ffd"), Balance: new(big.Int)}
	price, id := big.NewInt(params.InitialBaseFee), config.ChainID
	db, blocks, receipts := core.GenerateChainWithGenesis(genesis, beacon.New(ethash.NewFaker()), length, func(i int, b *core.BlockGen) {
		for index := range map[int]int{0: transactions, 1: 1}[i] {
			nonce, signer := b.TxNonce(sender), types.LatestSigner(config)
			tx := &types.DynamicFeeTx{ChainID: id, Nonce: nonce, To: &sender, Gas: 300_000, GasFeeCap: price, Value: big.NewInt(int64(index)), Data: secret(index)}
			var data types.TxData = tx
			switch nonce {
			case emits:
				tx.To = &emitter
			case reverts:
				tx.To = &reverter
			case creates:
				tx.To, tx.Data = nil, nil
			case unprotected:
				data, signer = &types.LegacyTx{Nonce: nonce, To: &sender, Gas: tx.Gas, GasPrice: price}, types.HomesteadSigner{}
			case withAccessList:
				data = &types.AccessListTx{ChainID: id, Nonce: nonce, To: &sender, Gas: tx.Gas, GasPrice: price}
			case setsCode:
				data = &types.SetCodeTx{ChainID: uint256.MustFromBig(id), Nonce: nonce, To: sender, Gas: tx.Gas, GasFeeCap: uint256.MustFromBig(price), AuthList: make([]types.SetCodeAuthorization, 1)}
			case setsCode + 1:
				data = &types.LegacyTx{Nonce: nonce, To: &sender, Gas: tx.Gas, GasPrice: price}
			}
			b.AddTx(types.MustSignNewTx(key, signer, data))
		}
	})
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	c := &chain{[]*types.Header{genesis.ToBlock().Header()}, blocks, receipts, state.NewDatabase(triedb.NewDatabase(db, triedb.HashDefaults), nil)}
	for _, b := range blocks {
		c.headers = append(c.headers, b.Header())
	}
	return c
}

func secret(index int) []byte { return crypto.Keccak256(word(index).Bytes()) }

func (c *chain) transaction(t testing.TB, block int, index uint32) Proof {
	p, err := ProveTransaction(c.blocks[block-1].Transactions(), c.receipts[block-1], index)
	require.NoError(t, err)
	return p
}

// account returns a proof for the state after block 1.
func (c *chain) account(t testing.TB, address common.Address, slots ...common.Hash) Proof {
	root := c.headers[1].Root
	accounts, err := c.states.OpenTrie(root)
	require.NoError(t, err)
	var storage Trie
	if address == emitter {
		account, err := accounts.GetAccount(address)
		require.NoError(t, err)
		storage, err = c.states.OpenStorageTrie(root, address, account.Root, accounts)
		require.NoError(t, err)
	}
	p, err := ProveAccount(accounts, storage, address, slots)
	require.NoError(t, err)
	return p
}

// evidence returns the evidence of a proof in block 1, for the mark of block 2.
func (c *chain) evidence(t testing.TB, p Proof) []byte {
	evidence, err := p.Evidence(c.headers[1:3])
	require.NoError(t, err)
	return evidence
}

func (c *chain) mark() common.Hash { return c.headers[2].Hash() }

func (c *chain) facts(t testing.TB, p Proof) *Facts {
	facts, err := Verify(c.mark(), c.evidence(t, p))
	require.NoError(t, err)
	return facts
}

func (c *chain) samples(t testing.TB) [][]byte {
	return [][]byte{
		c.evidence(t, Proof{}), c.evidence(t, c.transaction(t, 1, emits)), c.evidence(t, c.account(t, emitter, word(1), word(99))), c.evidence(t, c.account(t, nobody, word(1))),
	}
}

func TestBlock(t *testing.T) {
	c := newChain(t, MaxHeaders)
	h := c.headers[1]
	require.Equal(t, &Facts{Block: Block{1, h.Hash(), time.Unix(1e9+10, 0).UTC(), h.Root}}, c.facts(t, Proof{}))
	_, err := Proof{}.Evidence(c.headers[1:])
	require.NoError(t, err)
	_, err = Proof{}.Evidence(c.headers)
	require.ErrorContains(t, err, "block 0 is not among the 257 blocks")
	_, err = Proof{}.Evidence([]*types.Header{c.headers[1], c.headers[3]})
	require.ErrorContains(t, err, "the headers from the mark to block 1")
	require.Equal(t, int64(16e8), timeOf(&types.Header{Time: 16e17 + 5}).Unix(), "GoQuorum's Raft")
}

func TestTransactions(t *testing.T) {
	c := newChain(t, 2)
	for i, tx := range c.blocks[0].Transactions() {
		p := c.transaction(t, 1, uint32(i))
		got := c.facts(t, p).Transaction
		require.Equal(t, []any{tx.Hash(), uint32(i), sender, tx.To(), tx.Nonce()}, []any{got.Hash, got.Index, got.From, got.To, got.Nonce})
		require.Zero(t, tx.Value().Cmp(got.Value.ToInt()))
		require.True(t, bytes.Equal(tx.Data(), got.Input))
		require.Equal(t, i != reverts, got.Succeeded, i)
		require.Equal(t, i == creates, got.Created != nil, i)
		for other := range transactions {
			require.False(t, other != i && bytes.Contains(p.nodes, secret(other)), "the proof of %d shows %d", i, other)
		}
	}
	require.Contains(t, c.facts(t, c.transaction(t, 1, emits)).Transaction.Events, Event{emitter, []common.Hash{word(7)}, []byte{0}})
	require.Equal(t, c.receipts[0][creates].ContractAddress, *c.facts(t, c.transaction(t, 1, creates)).Transaction.Created)
}

func TestAccounts(t *testing.T) {
	c := newChain(t, 2)
	got := c.facts(t, c.account(t, emitter, word(99), word(2), word(1), word(2))).Account
	require.Equal(t, []any{true, "0x5", uint64(3)}, []any{got.Exists, got.Balance.String(), got.Nonce})
	require.Equal(t, crypto.Keccak256Hash(common.FromHex("600760015fa1")), got.CodeHash)
	require.Equal(t, []Slot{{word(1), word(10)}, {word(2), word(20)}, {Key: word(99)}}, got.Slots)
	require.Equal(t, []Slot{{Key: word(1)}}, c.facts(t, c.account(t, sender, word(1))).Account.Slots)
	got = c.facts(t, c.account(t, nobody, word(1))).Account
	require.Equal(t, []any{false, "0x0", common.Hash{}, []Slot{{Key: word(1)}}}, []any{got.Exists, got.Balance.String(), got.CodeHash, got.Slots})
}

// Invariants 2 and 3: an altered byte is refused, unless it asks for another absent key.
func TestEveryByte(t *testing.T) {
	c := newChain(t, 2)
	mark := c.mark()
	for _, evidence := range c.samples(t) {
		original, err := Verify(mark, evidence)
		require.NoError(t, err)
		for i := range evidence {
			_, err := Verify(mark, evidence[:i])
			require.ErrorIs(t, err, errEvidence, "cut at %d", i)
			for _, bits := range []byte{0x01, 0x80} {
				altered := slices.Clone(evidence)
				altered[i] ^= bits
				facts, err := Verify(mark, altered)
				if err != nil {
					require.ErrorIs(t, err, errEvidence)
					continue
				}
				require.NotEqual(t, original, facts, "byte %d", i)
				c.requireCanonical(t, facts, altered)
			}
		}
		_, err = Verify(mark, append(evidence, 0))
		require.ErrorContains(t, err, "1 bytes follow the proof")
	}
}

// requireCanonical checks that an honest prover makes the same evidence for the subject of the facts.
func (c *chain) requireCanonical(t testing.TB, facts *Facts, evidence []byte) {
	var p Proof
	if tx := facts.Transaction; tx != nil {
		p = c.transaction(t, int(facts.Block.Number), tx.Index)
	} else if a := facts.Account; a != nil {
		var slots []common.Hash
		for _, s := range a.Slots {
			slots = append(slots, s.Key)
		}
		p = c.account(t, a.Address, slots...)
	}
	honest, err := p.Evidence(c.headers[facts.Block.Number:3])
	require.NoError(t, err)
	require.Equal(t, honest, evidence)
}

func TestForgeries(t *testing.T) {
	c := newChain(t, 2)
	txs, receipts := c.blocks[0].Transactions(), slices.Clone(c.receipts[0])
	receipts[reverts] = new(*receipts[reverts])
	receipts[reverts].Status = types.ReceiptStatusSuccessful
	success, err := ProveTransaction(txs, receipts, reverts)
	require.NoError(t, err)
	first, two := c.transaction(t, 1, emits), c.account(t, emitter, word(1), word(2))
	root := first.nodes[:4+binary.BigEndian.Uint32(first.nodes)]
	slots := func(count int, keys ...int) []byte {
		subject := binary.BigEndian.AppendUint16(slices.Clone(two.subject[:21]), uint16(count))
		for _, k := range keys {
			subject = append(subject, word(k).Bytes()...)
		}
		return subject
	}
	for name, tc := range map[string]struct {
		proof Proof
		want  string
	}{
		"a revert as a success":     {success, "the path to the outcome of transaction 1: the next bytes do not have the hash"},
		"another block's path":      {c.transaction(t, 2, 0), "the path to transaction 0: the next bytes"},
		"another index's path":      {Proof{c.transaction(t, 1, reverts).subject, first.nodes}, "the path to transaction 1"},
		"an index beyond the block": {c.transaction(t, 1, transactions), "no such index"},
		"a surplus node":            {Proof{first.subject, slices.Concat(first.nodes, root)}, "follow the proof"},
		"a repeated node":           {Proof{first.subject, slices.Concat(root, first.nodes)}, "the next bytes"},
		"reordered nodes":           {Proof{first.subject, slices.Concat(first.nodes[len(root):], root)}, "the next bytes"},
		"a huge node":               {Proof{first.subject, preimages{0xff, 0xff, 0xff, 0xff}}, "ends too early"},
		"an account as absent":      {Proof{c.account(t, emitter).subject, c.account(t, nobody).nodes}, "the path to the account"},
		"a slot as zero":            {Proof{slots(1, 1), c.account(t, emitter).nodes}, "the path to the slot"},
		"descending slots":          {Proof{slots(2, 2, 1), two.nodes}, "do not ascend"},
		"a repeated slot":           {Proof{slots(2, 1, 1), two.nodes}, "do not ascend"},
		"too many slots":            {Proof{slots(MaxSlots + 1), nil}, "257 slots"},
		"too many bytes":            {Proof{nil, make(preimages, maxBytes)}, "the limit is 8388608"},
	} {
		_, err := tc.proof.Evidence(c.headers[1:3])
		require.ErrorIs(t, err, errEvidence, name)
		require.ErrorContains(t, err, tc.want, name)
	}
}

// alone returns the evidence for the only transaction of a block that nobody has executed.
func alone(tx types.TxData, r *types.Receipt) (common.Hash, []byte, error) {
	txs, receipts := types.Transactions{types.NewTx(tx)}, types.Receipts{r}
	h := types.NewBlock(&types.Header{Number: big.NewInt(7), Time: 1e9}, &types.Body{Transactions: txs}, receipts, trie.NewStackTrie(nil)).Header()
	p, err := ProveTransaction(txs, receipts, 0)
	if err != nil {
		return common.Hash{}, nil, err
	}
	evidence, err := p.Evidence([]*types.Header{h})
	return h.Hash(), evidence, err
}

func TestUnprovable(t *testing.T) {
	_, _, err := alone(&types.DynamicFeeTx{}, &types.Receipt{})
	require.ErrorIs(t, err, types.ErrInvalidChainId)
	_, _, err = alone(&types.LegacyTx{}, &types.Receipt{})
	require.ErrorIs(t, err, types.ErrInvalidSig)
	_, _, err = alone(&types.LegacyTx{}, &types.Receipt{PostState: make([]byte, 32)})
	require.ErrorContains(t, err, "older than EIP-658")
}

// TestFormat pins the bytes of evidence and the JSON of its facts, which must not change in 1.x.
func TestFormat(t *testing.T) {
	tx := &types.LegacyTx{Nonce: 1, To: &emitter, Value: big.NewInt(2), Data: []byte{3}, V: big.NewInt(37), R: big.NewInt(1), S: big.NewInt(1)}
	mark, evidence, err := alone(tx, &types.Receipt{Status: 1, Logs: []*types.Log{{Address: emitter, Topics: []common.Hash{word(7)}, Data: []byte{4}}}})
	require.NoError(t, err)
	require.Equal(t, common.FromHex("01"+"0000000000000007"+"01"+"00000000"), evidence[:14])
	require.Equal(t, "0x71d03ef68003005e00261266b9759181173998546760bbfc4b8a7560fa86c0c6", crypto.Keccak256Hash(evidence).Hex())
	facts, err := Verify(mark, evidence)
	require.NoError(t, err)
	text, err := json.Marshal(facts)
	require.NoError(t, err)
	require.JSONEq(t, `{
		"block": {"number": 7, "hash": "`+mark.Hex()+`", "time": "2001-09-09T01:46:40Z", "stateRoot": "`+word(0).Hex()+`"},
		"transaction": {
			"hash": "`+types.NewTx(tx).Hash().Hex()+`", "index": 0, "nonce": 1, "value": "0x2", "input": "0x03", "succeeded": true,
			"from": "0xe24e3f3728e0cb2b807a73115cb7bdbb8c5ba970", "to": "0xe100000000000000000000000000000000000000",
			"events": [{"address": "0xe100000000000000000000000000000000000000", "topics": ["`+word(7).Hex()+`"], "data": "0x04"}]
		}
	}`, string(text))
}

func FuzzVerify(f *testing.F) {
	c := newChain(f, 2)
	for _, evidence := range c.samples(f) {
		f.Add(evidence)
	}
	f.Fuzz(func(t *testing.T, evidence []byte) {
		facts, err := Verify(c.mark(), evidence)
		if err != nil {
			require.ErrorIs(t, err, errEvidence)
		} else if facts.Account == nil || facts.Block.Number == 1 {
			c.requireCanonical(t, facts, evidence)
		}
	})
}

// FuzzSignedNode passes the hashes, as members could that sign a malformed block. Verify must not panic.
func FuzzSignedNode(f *testing.F) {
	c := newChain(f, 2)
	f.Add([]byte(c.transaction(f, 2, 0).nodes[4:][:binary.BigEndian.Uint32(c.transaction(f, 2, 0).nodes)]))
	f.Add([]byte{0xc2, 0x20, 0x01})
	f.Fuzz(func(_ *testing.T, node []byte) {
		root := crypto.Keccak256Hash(node)
		var nodes preimages
		nodes.add(node)
		nodes.add(node)
		for _, subject := range [][]byte{{ofTransaction, 4: 0}, {ofAccount, 22: 1, 54: 0}} {
			_, _ = Proof{subject, nodes}.Evidence([]*types.Header{{Number: new(big.Int), Root: root, TxHash: root, ReceiptHash: root}})
		}
	})
}

func BenchmarkVerify(b *testing.B) {
	c := newChain(b, 2)
	mark := c.mark()
	for i, evidence := range c.samples(b)[:3] {
		b.Run([]string{"block", "transaction", "account"}[i], func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if _, err := Verify(mark, evidence); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(len(evidence)), "evidence-bytes")
		})
	}
}
