package ledger

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/holiman/uint256"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
	"ledgerd/ledger/genesis"
)

// Parameters are the values that all blocks share and that may change while the chain runs. The
// first ones are in the genesis file. Each segment of the log may change them from its base LSN on.
type Parameters struct {
	GasLimit uint64         // the real cap of a block
	BaseFee  *uint256.Int   // of every block, in wei; never modified
	Coinbase common.Address // receives the tips

	// Heartbeat is the time without a block, in seconds, after which an empty block is made; 0:
	// never. Unlike the others, it is not in the headers; see enterChain.
	Heartbeat uint64
}

// ParameterChange is the ledger's part of consensus.Spec.Apps. A nil field keeps the value of the
// previous segment.
type ParameterChange struct {
	GasLimit  *uint64
	BaseFee   *uint256.Int
	Coinbase  *common.Address
	Heartbeat *uint64 // seconds
}

// The keys of a ParameterChange in JSON.
const (
	keyGasLimit  = "gasLimit"
	keyBaseFee   = "baseFee"
	keyCoinbase  = "coinbase"
	keyHeartbeat = "heartbeat"
)

// errBadParameters means that the ledger's part of a spec is not a valid ParameterChange.
var errBadParameters = errors.New("bad ledger parameters")

// validateParams returns an errBadParameters unless the ledger can follow raw, its part of a spec.
// It must be called before a spec is proposed: a valid Seal can no longer be refused, and replicas
// ignore invalid parameters in it.
func validateParams(raw []byte) error {
	_, err := decodeParameterChange(raw)
	return err
}

// decodeParameterChange decodes and validates the ledger's part of a spec. Empty bytes change
// nothing. Otherwise raw is a JSON object with any of these keys:
//
//	{"gasLimit": "0x8f0d180", "baseFee": "0x3b9aca00", "coinbase": "0x…", "heartbeat": "0xa"}
//
// Each key may occur once, in this spelling, and numbers have no leading zeros, as everywhere in
// JSON-RPC. The error is errBadParameters.
func decodeParameterChange(raw []byte) (ParameterChange, error) {
	c, err := parseParameters(raw)
	if err == nil {
		err = c.validate()
	}
	if err != nil {
		return ParameterChange{}, fmt.Errorf("%w: %w", errBadParameters, err)
	}
	return c, nil
}

func parseParameters(raw []byte) (c ParameterChange, err error) {
	params, err := view.DecodeParams(raw)
	if err != nil {
		return c, err
	}
	for _, key := range slices.Sorted(maps.Keys(params)) {
		if err := c.set(key, params[key]); err != nil {
			return c, fmt.Errorf("%s: %w", key, err)
		}
	}
	return c, nil
}

func (c *ParameterChange) set(key, text string) error {
	switch key {
	case keyGasLimit:
		v, err := hexutil.DecodeUint64(text)
		if err != nil {
			return err
		}
		c.GasLimit = &v
	case keyBaseFee:
		v, err := hexutil.DecodeBig(text) // at most 256 bits
		if err != nil {
			return err
		}
		c.BaseFee = uint256.MustFromBig(v)
	case keyCoinbase:
		v, err := hexutil.Decode(text)
		if err != nil {
			return err
		}
		if len(v) != common.AddressLength {
			return fmt.Errorf("%d bytes are not an address", len(v))
		}
		c.Coinbase = new(common.BytesToAddress(v))
	case keyHeartbeat:
		v, err := hexutil.DecodeUint64(text)
		if err != nil {
			return err
		}
		c.Heartbeat = &v
	default:
		return fmt.Errorf("unknown parameter; the ledger has %s, %s, %s, %s", keyBaseFee, keyCoinbase, keyGasLimit, keyHeartbeat)
	}
	return nil
}

// validate applies the bounds of a genesis file to a change.
func (c ParameterChange) validate() error {
	if c.GasLimit != nil && *c.GasLimit < genesis.MinGasLimit {
		return fmt.Errorf("%s: %d is below %d, the largest transaction (EIP-7825)", keyGasLimit, *c.GasLimit, uint64(genesis.MinGasLimit))
	}
	if c.Heartbeat != nil && *c.Heartbeat > genesis.MaxHeartbeat {
		return fmt.Errorf("%s: %d seconds, at most %d", keyHeartbeat, *c.Heartbeat, uint64(genesis.MaxHeartbeat))
	}
	return nil
}

// Params returns the change as parameters of the application. It does not validate.
func (c ParameterChange) Params() map[string]string {
	params := make(map[string]string)
	if c.GasLimit != nil {
		params[keyGasLimit] = hexutil.EncodeUint64(*c.GasLimit)
	}
	if c.BaseFee != nil {
		params[keyBaseFee] = c.BaseFee.Hex()
	}
	if c.Coinbase != nil {
		params[keyCoinbase] = hexutil.Encode(c.Coinbase[:])
	}
	if c.Heartbeat != nil {
		params[keyHeartbeat] = hexutil.EncodeUint64(*c.Heartbeat)
	}
	return params
}

// with returns p after a change.
func (p Parameters) with(c ParameterChange) Parameters {
	if c.GasLimit != nil {
		p.GasLimit = *c.GasLimit
	}
	if c.BaseFee != nil {
		p.BaseFee = c.BaseFee
	}
	if c.Coinbase != nil {
		p.Coinbase = *c.Coinbase
	}
	if c.Heartbeat != nil {
		p.Heartbeat = *c.Heartbeat
	}
	return p
}

// show returns h with the gas limit and the base fee of the next block, for the pool. Otherwise, if
// no account could pay the old fee, the chain would wait for ever for the block that announces the
// new one.
func (p Parameters) show(h *types.Header) *types.Header {
	if h.GasLimit == p.GasLimit && h.BaseFee != nil && p.BaseFee.CmpBig(h.BaseFee) == 0 {
		return h
	}
	h = types.CopyHeader(h)
	h.GasLimit, h.BaseFee = p.GasLimit, p.BaseFee.ToBig()
	return h
}

// parametersOf returns the parameters of h's block except for the heartbeat, and their epoch.
// Reading them from the header needs no extra place in the store, works with every snapshot, and
// gives a crashed node the same values. An imported block has the fees and the miner of another
// network, and counts as epoch 1, like the genesis file.
func (l *Ledger) parametersOf(h *types.Header) (Parameters, consensus.Epoch) {
	if l.genesis.Ledger.Imported {
		return Parameters{GasLimit: h.GasLimit, BaseFee: uint256.MustFromBig(l.BaseFeeAfter(h)), Coinbase: h.Coinbase}, 1
	}
	position, ok := l.positionOf(h)
	if !ok {
		return Parameters{GasLimit: l.genesis.GasLimit, BaseFee: l.genesis.FixedBaseFee(), Coinbase: l.genesis.Coinbase}, 1
	}
	return Parameters{GasLimit: h.GasLimit, BaseFee: uint256.MustFromBig(h.BaseFee), Coinbase: h.Coinbase}, position.Epoch
}

// enter applies the parameters of an epoch to the next block: the current ones with the changes of
// all segments up to that epoch, even of segments without a block. The caller holds exec.
func (l *Ledger) enter(epoch consensus.Epoch) error {
	if epoch <= l.exec.epoch {
		return nil
	}
	if l.exec.segments == nil {
		return fmt.Errorf("ledger: entry of epoch %d: no segment after epoch %d is known", epoch, l.exec.epoch)
	}
	segments := l.exec.segments() // dense, from epoch 1 on
	if uint64(len(segments)) < uint64(epoch) {
		return fmt.Errorf("ledger: entry of epoch %d: the log's chain has %d segments", epoch, len(segments))
	}
	next := l.exec.parameters
	for _, seg := range segments[l.exec.epoch:epoch] {
		next = l.follow(next, seg)
	}
	l.exec.parameters, l.exec.epoch = next, epoch
	return l.announceParameters()
}

// announceParameters hands the parameters of the next block to the writer, which publishes them. The
// caller holds exec.
func (l *Ledger) announceParameters() error {
	return l.writer.hand(&executed{next: new(l.exec.parameters), published: make(chan struct{})})
}

// follow returns p after seg's change. Invalid parameters change nothing, on every replica.
func (l *Ledger) follow(p Parameters, seg consensus.Segment) Parameters {
	change, err := decodeParameterChange(seg.Spec.Apps[App])
	if err != nil {
		l.opts.Logger.Error("segment has invalid ledger parameters, the old ones stay in force", "segment", uint64(seg.Epoch), "err", err)
		return p
	}
	next := p.with(change)
	if len(seg.Spec.Apps[App]) > 0 {
		l.opts.Logger.Info("ledger parameters", "segment", uint64(seg.Epoch), "lsn", uint64(seg.Base), "gasLimit", next.GasLimit, "baseFee", next.BaseFee,
			"coinbase", next.Coinbase, "heartbeat", next.Heartbeat)
	}
	return next
}

// enterAt enters the segment of the entry after lsn, if that segment has begun. The next block's
// parameters are then known before the block exists. The caller holds exec.
func (l *Ledger) enterAt(lsn consensus.LSN) error {
	if l.exec.segments == nil {
		return nil
	}
	epoch := l.exec.epoch
	for _, seg := range l.exec.segments() {
		if seg.Base <= lsn+1 {
			epoch = max(epoch, seg.Epoch)
		}
	}
	return l.enter(epoch)
}
