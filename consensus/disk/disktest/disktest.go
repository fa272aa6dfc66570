// Package disktest damages the content of files as disks do, for tests and the simulator. The faults are
// those of Bairavasundaram et al., "An Analysis of Data Corruption in the Storage Stack" (FAST '08).
package disktest

import (
	"bytes"
	"math/rand/v2"
)

// A Fault is a kind of damage to one place.
type Fault int

// The faults. A page has 4 KiB.
const (
	ChangedBit       Fault = iota
	LostWrite              // a page has zeros
	TornWrite              // a page has zeros from some byte on
	MisdirectedWrite       // a page has zeros, and its content has replaced a page nearby

	Faults // is their number
)

func (f Fault) String() string {
	return [...]string{"changed bit", "lost write", "torn write", "misdirected write"}[f]
}

const pageBytes = 4 << 10

// Inflict damages the content of a file. Half the time it chooses a place near the end of the data, where
// damage is hardest to tell from a crash. It returns the offset.
func (f Fault) Inflict(b []byte, rng *rand.Rand) (offset int) {
	used := len(bytes.TrimRight(b, "\x00"))
	if used == 0 {
		return 0
	}
	if offset = rng.IntN(used); rng.IntN(2) == 0 {
		offset = used - 1 - rng.IntN(min(used, 1000))
	}
	start := offset - offset%pageBytes
	page := b[start:min(start+pageBytes, len(b))]
	switch f {
	case ChangedBit:
		b[offset] ^= 1 << rng.IntN(8)
	case TornWrite:
		clear(page[offset-start:])
	case MisdirectedWrite:
		copy(b[max(0, start-(1+2*rng.IntN(4))*pageBytes):], page)
		clear(page)
	default:
		clear(page)
	}
	return offset
}
