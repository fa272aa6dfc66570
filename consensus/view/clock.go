package view

import (
	"encoding/binary"
	"fmt"
	"time"

	"ledgerd/consensus"
)

// A Clock is the time of one application, a function of the application's entries. From entry to
// entry it advances like the log's clock, but by at most MaxStep. It does not advance between two
// epochs. So the Clock stands still while nothing is ordered.
//
// The Clock also names one node that appends the ticks, so that the other nodes need not. If its
// ticks stop for takeoverAfter, the next node that ticks takes over.
type Clock struct {
	now    uint64 // milliseconds
	unix   uint64 // Entry.UnixMilli of the last entry
	epoch  consensus.Epoch
	ticker uint64 // the host that appends the ticks; 0: none
	ticked uint64 // now, at the ticker's last tick
}

// MaxStep is the most that a Clock advances from one entry to the next. An outage or a jump of the
// log's clock adds no more, so an application adds MaxStep to a deadline that must not pass early.
// MaxStep is above tickEvery, or the Clock would be slow.
const MaxStep = 750 * time.Millisecond

const takeoverAfter = 3 * time.Second

// Now returns the time since the application's first entry.
func (c Clock) Now() time.Duration { return time.Duration(c.now) * time.Millisecond }

// follow returns the clock after an entry.
func (c Clock) follow(e consensus.Entry) Clock {
	if c.epoch == e.Epoch && e.UnixMilli > c.unix {
		c.now += min(e.UnixMilli-c.unix, uint64(MaxStep.Milliseconds()))
	}
	c.unix, c.epoch = e.UnixMilli, e.Epoch
	return c
}

// tick returns the clock after a tick by a host.
func (c Clock) tick(host uint64) Clock {
	if host == c.ticker || c.ticker == 0 || c.now-c.ticked >= uint64(takeoverAfter.Milliseconds()) {
		c.ticker, c.ticked = host, c.now
	}
	return c
}

// ClockBytes is the length of an encoded Clock.
const ClockBytes = 5 * 8

// MarshalBinary returns the ClockBytes bytes to store with the state.
func (c Clock) MarshalBinary() ([]byte, error) {
	b := make([]byte, 0, ClockBytes)
	for _, v := range []uint64{c.now, c.unix, uint64(c.epoch), c.ticker, c.ticked} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	return b, nil
}

// UnmarshalBinary reads what MarshalBinary returned. The error is a consensus.ErrCorrupt.
func (c *Clock) UnmarshalBinary(b []byte) error {
	if len(b) != ClockBytes {
		return fmt.Errorf("%w: a clock of %d bytes, want %d", consensus.ErrCorrupt, len(b), ClockBytes)
	}
	at := func(i int) uint64 { return binary.BigEndian.Uint64(b[8*i:]) }
	*c = Clock{now: at(0), unix: at(1), epoch: consensus.Epoch(at(2)), ticker: at(3), ticked: at(4)}
	return nil
}
