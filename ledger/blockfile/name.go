package blockfile

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"hash"
	"io"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/ethereum/go-ethereum/trie"

	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/contracts"
)

// A Namer computes the name of a file without the file.
type Namer struct {
	first uint64
	sum   hash.Hash
}

// NewNamer begins a name.
func NewNamer(s Start) Namer {
	n := Namer{s.First, sha256.New()}
	n.sum.Write(s.encode())
	return n
}

// Add adds the next block, with its RegistryLogs.
func (n Namer) Add(h *types.Header, registry []byte) {
	for _, part := range []common.Hash{h.TxHash, h.ReceiptHash, h.UncleHash, *cmp.Or(h.WithdrawalsHash, new(common.Hash)), sha256.Sum256(registry)} {
		n.sum.Write(part[:])
	}
}

// Name returns the name of the file with the added blocks.
func (n Namer) Name() filestore.Name {
	return filestore.Name{ID: int64(n.first), Hash: consensus.Digest(n.sum.Sum(nil))}
}

// RegistryLogs returns the logs of the Registry contract in a block's receipts as a list in RLP, or nil if there
// are none. Its error is a consensus.ErrCorrupt.
func RegistryLogs(receipts []byte) (_ []byte, err error) {
	var found []rlp.RawValue
	for all := (&items{receipts, &err}).list(); all.more(); {
		receipt := all.list()
		receipt.bytes()
		receipt.bytes()
		for logs := receipt.list(); logs.more(); {
			log := logs.next()
			if fields := (&items{log, &err}).list(); bytes.Equal(fields.bytes(), contracts.RegistryAddress[:]) {
				found = append(found, log)
			}
		}
	}
	if err != nil {
		return nil, malformed("receipt")
	} else if found == nil {
		return nil, nil
	}
	return rlp.EncodeToBytes(found)
}

// Format returns the checks of files.
func Format() *filestore.Format {
	return &filestore.Format{Hash: hashOf, Intact: intact, Chained: true}
}

func readerOf(data []byte) *io.SectionReader {
	return io.NewSectionReader(bytes.NewReader(data), 0, int64(len(data)))
}

func intact(data []byte) bool {
	_, places, err := readTable(readerOf(data))
	return err == nil && !slices.ContainsFunc(places, func(p place) bool { return checksum(data[p.offset:][:p.Length]) != p.Checksum })
}

func hashOf(data []byte) (zero consensus.Digest) {
	r := readerOf(data)
	start, places, err := readTable(r)
	if err != nil {
		return zero
	}
	name, hasher := NewNamer(start), trie.NewStackTrie(nil)
	for _, p := range places {
		frame, err := p.read(r)
		if err != nil {
			return zero
		}
		for _, b := range frame.Blocks {
			roots, err := b.roots(hasher)
			registry, failed := RegistryLogs(b.Receipts)
			if err != nil || failed != nil {
				return zero
			}
			name.Add(roots, registry)
		}
	}
	return name.Name().Hash
}

// roots computes the fields of a header that prove b (Yellow Paper §4.4.2). Each byte of b is hashed, or is a
// length in its only valid form. go-ethereum's types would take a hundred times the memory of a hostile block.
func (b Block) roots(hasher *trie.StackTrie) (h *types.Header, err error) {
	body := (&items{b.Body, &err}).list()
	txs, receipts := body.values(), (&items{b.Receipts, &err}).values()
	if len(txs) != len(receipts) || err != nil {
		return nil, malformed("block")
	}
	for i, tx := range txs {
		if typed, _, notString := rlp.SplitString(tx); notString == nil { // EIP-2718
			if txs[i] = typed; len(typed) == 0 || typed[0] > maxTxType {
				return nil, malformed("transaction")
			}
		}
	}
	h = &types.Header{TxHash: types.DeriveSha(txs, hasher), UncleHash: crypto.Keccak256Hash(body.next())}
	h.ReceiptHash = types.DeriveSha(receiptList{receipts, txs, &err}, hasher)
	if body.more() {
		h.WithdrawalsHash = new(types.DeriveSha(body.values(), hasher))
	}
	body.end()
	return h, err
}

const (
	maxTxType = 0x7f
	// maxValues exceeds the transactions or withdrawals that fit into a file.
	maxValues = MaxBytes / 24
)

// values reads a list.
func (s *items) values() (all valueList) {
	list := s.list()
	for list.more() && len(all) < maxValues {
		all = append(all, list.next())
	}
	list.end()
	return all
}

// A valueList is a types.DerivableList of encoded values.
type valueList [][]byte

func (l valueList) Len() int                           { return len(l) }
func (l valueList) EncodeIndex(i int, w *bytes.Buffer) { w.Write(l[i]) }

// A receiptList adds the type and the bloom filter to each stored receipt.
type receiptList struct {
	valueList
	txs valueList
	err *error
}

func (l receiptList) EncodeIndex(i int, w *bytes.Buffer) {
	if kind := l.txs[i][0]; kind <= maxTxType {
		w.WriteByte(kind)
	}
	fields := (&items{l.valueList[i], l.err}).list()
	status, gas, logs := fields.bytes(), fields.bytes(), fields.next()
	fields.end()
	var bloom types.Bloom
	add := func(value []byte, length int) {
		if bloom.Add(value); len(value) != length { // short values would be cheap to send, and costly to hash
			*l.err = malformed("log")
		}
	}
	for all := (&items{logs, l.err}).list(); all.more(); {
		log := all.list()
		add(log.bytes(), common.AddressLength)
		for topics := log.list(); topics.more(); {
			add(topics.bytes(), common.HashLength)
		}
	}
	_ = rlp.Encode(w, []any{status, gas, bloom[:], rlp.RawValue(logs)}) // bytes cannot fail
}
