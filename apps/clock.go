package apps

import (
	"encoding/binary"
	"fmt"
	"time"

	"ledgerd/consensus"
)

// A Clock is the time of one application, a function of the application's entries and ticks. It
// follows the log's time, but never faster than the senders of these records have seen time pass.
//
// The log's time alone would not do, because it also counts outages, and may jump. So a record can
// carry a reading: the log's time as its sender computes it, from the application's last entry and
// the time for which the sender has since seen the log order. From one entry to the next, the Clock
// advances by the least of
//
//	the log's time between the entries
//	MaxStep + the time from the first entry to the reading
//	MaxStep + maxReading
//
// A false reading thus gains nothing while the log orders, and at most maxReading after an outage.
type Clock struct {
	now  uint64 // milliseconds
	unix uint64 // Entry.UnixMilli of the last entry; 0 before the first
}

// MaxStep is the time by which a Clock may advance without a reading. It covers the way of a record
// into the log. A jump of the log's time adds no more, so an application adds MaxStep to a deadline
// that must not pass early.
const MaxStep = 750 * time.Millisecond

const maxReading = 30 * time.Second

func millis(d time.Duration) uint64 { return uint64(max(d, 0).Milliseconds()) }

// Now returns the time since the application's first entry.
func (c Clock) Now() time.Duration { return time.Duration(c.now) * time.Millisecond }

// UnixMilli returns the log's time at the application's last entry, or 0 before the first.
func (c Clock) UnixMilli() uint64 { return c.unix }

// At estimates Now for an entry with a reading that is not ordered yet.
func (c Clock) At(reading uint64) time.Duration {
	return c.Now() + time.Duration(c.watched(reading))*time.Millisecond
}

// watched returns the milliseconds since the last entry that a reading stands for.
func (c Clock) watched(reading uint64) uint64 {
	return min(max(reading, c.unix)-c.unix, millis(maxReading))
}

// After returns the clock after an entry. reading is 0 if the entry has none.
func (c Clock) After(e *consensus.Entry, reading uint64) Clock {
	if c.unix != 0 && e.UnixMilli > c.unix {
		c.now += min(e.UnixMilli-c.unix, millis(MaxStep)+c.watched(reading))
	}
	c.unix = e.UnixMilli
	return c
}

// ClockBytes is the length of an encoded Clock.
const ClockBytes = 2 * 8

// MarshalBinary returns the ClockBytes bytes to store with the state.
func (c Clock) MarshalBinary() ([]byte, error) {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(make([]byte, 0, ClockBytes), c.now), c.unix), nil
}

// UnmarshalBinary reads what MarshalBinary returned. The error is a consensus.ErrCorrupt.
func (c *Clock) UnmarshalBinary(b []byte) error {
	if len(b) != ClockBytes {
		return fmt.Errorf("%w: a clock of %d bytes, want %d", consensus.ErrCorrupt, len(b), ClockBytes)
	}
	*c = Clock{now: binary.BigEndian.Uint64(b), unix: binary.BigEndian.Uint64(b[8:])}
	return nil
}
