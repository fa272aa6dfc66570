package comet

import (
	"encoding/binary"
	"fmt"
	"log/slog"
	"sync"

	abci "github.com/cometbft/cometbft/abci/types"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
)

// offences is the register of misbehaviour in an epoch. An offence is evidence, in a block, that a
// member has signed two things for one place.
type offences struct {
	area   *store.EngineArea
	name   func(address []byte) string // of the member with this validator address
	logger *slog.Logger

	mu struct {
		sync.Mutex
		pieces uint64
		height int64 // of the last block with evidence
		last   string
	}
}

const offencesVersion = 1

func openOffences(area *store.EngineArea, name func([]byte) string, logger *slog.Logger) (*offences, error) {
	o := &offences{area: area, name: name, logger: logger}
	v, err := area.Get([]byte{keyOffences})
	if err != nil || v == nil {
		return o, err
	}
	if len(v) > 0 && v[0] != offencesVersion {
		return nil, consensus.CheckVersion("the format of the register of offences", uint32(v[0]), offencesVersion)
	}
	if len(v) < 1+8+8 {
		return nil, fmt.Errorf("%w: register of offences, %d bytes", consensus.ErrCorrupt, len(v))
	}
	o.mu.pieces, o.mu.height, o.mu.last = binary.BigEndian.Uint64(v[1:]), int64(binary.BigEndian.Uint64(v[9:])), string(v[17:])
	return o, nil
}

// add stores the evidence of a block before the block is applied. A crash leaves a prefix of the
// writes, so the position never leads the register. A replayed block is recognised by its height.
func (o *offences) add(height int64, evidence []abci.Misbehavior) error {
	v := o.enter(height, evidence)
	if v == nil {
		return nil
	}
	return o.area.Write(false, func(b *store.EngineBatch) error { return b.Set([]byte{keyOffences}, v) })
}

// enter returns the value to store, or nil if nothing has changed. It logs the 1st, 2nd, 4th, 8th
// piece and so on, so that a repeat offender does not fill the logs.
func (o *offences) enter(height int64, evidence []abci.Misbehavior) []byte {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(evidence) == 0 || height <= o.mu.height {
		return nil
	}
	o.mu.height = height
	for _, m := range evidence {
		who := o.name(m.Validator.Address)
		o.mu.pieces++
		o.mu.last = fmt.Sprintf("%s: %v at height %d", who, m.Type, m.Height)
		if n := o.mu.pieces; n&(n-1) == 0 {
			o.logger.Error("a member has signed two things for one place", "offender", who, "kind", m.Type.String(), "height", m.Height,
				"pieces", n)
		}
	}
	v := binary.BigEndian.AppendUint64([]byte{offencesVersion}, o.mu.pieces)
	return append(binary.BigEndian.AppendUint64(v, uint64(height)), o.mu.last...)
}

// sum returns the number of pieces of evidence, and a description of the last one.
func (o *offences) sum() (pieces uint64, last string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.mu.pieces, o.mu.last
}
