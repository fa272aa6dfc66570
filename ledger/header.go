package ledger

import (
	"encoding/binary"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"

	"ledgerd/consensus"
	"ledgerd/ledger/chaindb"
	"ledgerd/vm"
	"ledgerd/vm/foreign"
)

// The extraData of a header, 25 of the 32 bytes that Ethereum allows:
//
//	 0      1              9             17             25
//	+------+--------------+--------------+--------------+
//	| 0x01 | epoch        | LSN          | milliseconds |
//	+------+--------------+--------------+--------------+
//
// Integers are big endian; milliseconds are since the Unix epoch. The extraData of the genesis
// block comes from its file. If Position.Span is not 0, it follows in 6 more bytes.
const (
	extraVersion = 0x01
	extraLength  = 1 + 3*8
	spanLength   = 6
)

func encodeExtra(p Position) []byte {
	extra := make([]byte, 0, extraLength)
	extra = append(extra, extraVersion)
	extra = binary.BigEndian.AppendUint64(extra, uint64(p.Epoch))
	extra = binary.BigEndian.AppendUint64(extra, uint64(p.LSN))
	extra = binary.BigEndian.AppendUint64(extra, p.UnixMilli)
	if p.Span > 0 {
		extra = append(extra, chaindb.Number(uint64(p.Span))[8-spanLength:]...)
	}
	return extra
}

// PositionOf returns the log position of a block from its header. It returns false for a block that
// is not from a log: genesis, or an imported block.
func PositionOf(h *types.Header) (Position, bool) {
	if h.Number.Sign() == 0 || len(h.Extra) != extraLength && len(h.Extra) != extraLength+spanLength || h.Extra[0] != extraVersion {
		return Position{}, false
	}
	var span [8]byte
	copy(span[8-spanLength:], h.Extra[extraLength:])
	return Position{
		Epoch:     consensus.Epoch(binary.BigEndian.Uint64(h.Extra[1:])),
		LSN:       consensus.LSN(binary.BigEndian.Uint64(h.Extra[9:])),
		UnixMilli: binary.BigEndian.Uint64(h.Extra[17:]),
		Span:      consensus.LSN(binary.BigEndian.Uint64(span[:])),
	}, true
}

// UnixMilliOf returns the time of a block in milliseconds since 1970. The seconds are the block's
// timestamp, because the chain's clock may be ahead of the log's, with strict timestamps or by a
// client's command.
func UnixMilliOf(h *types.Header) uint64 {
	if foreign.Seconds(h) != h.Time {
		return h.Time / 1e6
	}
	p, _ := PositionOf(h)
	return 1000*h.Time + p.UnixMilli%1000
}

// positionOf is PositionOf for the headers of this chain. Blocks from another chain have no positions
// here, whatever their extraData is.
func (l *Ledger) positionOf(h *types.Header) (Position, bool) {
	if h.Number.Uint64() <= max(l.lastImported(), l.ancestry().Loaded) {
		return Position{}, false
	}
	return PositionOf(h)
}

// prevRandao is keccak256(parent hash ‖ LSN). Contracts see it as PREVRANDAO. It is not random:
// every reader of the log can compute it.
func prevRandao(parent common.Hash, lsn consensus.LSN) common.Hash {
	return crypto.Keccak256Hash(parent[:], binary.BigEndian.AppendUint64(nil, uint64(lsn)))
}

// env returns the environment of the next block on parent, made from the entry at position.
func (l *Ledger) env(parent *types.Header, p Parameters, position Position, digest consensus.Digest) vm.Env {
	earliest := foreign.Seconds(parent)
	// The rules of Osaka begin a second after the prefix (vm.ConfigAfter).
	if l.genesis.Ledger.StrictTimestamps || l.genesis.Ledger.Prefix != nil && parent.Number.Uint64() == l.lastImported() {
		earliest++
	}
	hash := parent.Hash()
	return vm.Env{
		Number:     parent.Number.Uint64() + 1,
		Time:       max(position.UnixMilli/1000, l.dueAfter(parent, p)/1000, earliest),
		ParentHash: hash,
		GasLimit:   p.GasLimit,
		BaseFee:    p.BaseFee,
		Coinbase:   p.Coinbase,
		PrevRandao: prevRandao(hash, position.LSN),
		BeaconRoot: common.Hash(digest),
		Extra:      encodeExtra(position),
		Limits:     l.limitsOf(p),
	}
}

// NextHeader returns the header that the next block on head, the newest block, would have if its
// entry were ordered now. Estimates and calls on "pending" run in it. Fields that depend on the log
// or on execution are empty: log position and digest, gas used, bloom and roots.
func (l *Ledger) NextHeader(head *types.Header, now time.Time) *types.Header {
	if v := l.shown.Load(); v != nil && v.parent.Number.Cmp(head.Number) == 0 {
		return types.CopyHeader(v.header)
	}
	p := l.NextParameters()
	position := Position{LSN: l.Applied() + 1, UnixMilli: max(uint64(max(0, now.UnixMilli())), l.dueAfter(head, p))}
	env := l.env(head, p, position, consensus.Digest{})
	if l.dev != nil {
		env = l.dev.Adjust(env, head, position.UnixMilli)
	}
	env.Extra = nil
	return vm.HeaderOf(env)
}
