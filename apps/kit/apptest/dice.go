package apptest

import (
	"bytes"
	"encoding/binary"
	"math"
	"math/bits"
	"math/rand/v2"
	"slices"
	"strconv"

	"ledgerd/apps"
)

// Dice make the choices of the hostile client. They prefer the extremes.
type Dice struct {
	*rand.Rand
	// App is the application after all earlier entries. A grammar reads it to name things that exist.
	App apps.App
}

// Pick returns one of the values.
func Pick[T any](d Dice, values ...T) T { return values[d.IntN(len(values))] }

// Rarely returns true once in n calls.
func (d Dice) Rarely(n int) bool { return d.IntN(n) == 0 }

// Size returns a size or a count from 0 to most. One in eight is most, and half are below 4. Among
// the others, each order of magnitude is equally likely.
func (d Dice) Size(most int) int {
	switch n := d.IntN(8); {
	case n == 0:
		return most
	case n <= 4:
		return min(d.IntN(4), most)
	}
	return min(d.IntN(2<<d.IntN(bits.Len(uint(most))+1)), most)
}

// Text returns a letter, Size(most) times.
func (d Dice) Text(most int) []byte {
	return bytes.Repeat([]byte{Pick[byte](d, 'a', 'b')}, d.Size(most))
}

// Number returns a small number, or one at the edge of an integer type.
func (d Dice) Number() int64 {
	return Pick[int64](d, 0, 1, -1, d.Int64N(1000), math.MaxInt32, math.MinInt32, 1<<32, math.MaxInt64, math.MinInt64)
}

// mutate returns a changed copy of a command, for formats that the client does not know.
func (d Dice) mutate(command []byte) []byte {
	from := d.IntN(len(command) + 1)
	to := from + d.Size(len(command)-from)
	var with []byte
	switch part := command[from:to]; d.IntN(6) {
	case 0:
		with = bytes.Repeat(part, d.Size((apps.MaxCommandBytes-len(command))/max(len(part), 1)))
	case 1:
		with = d.Text(apps.MaxCommandBytes - len(command))
	case 2: // a number in a text
		with = strconv.AppendInt(nil, Pick(d, d.Number(), d.Int64(), int64(d.Size(math.MaxInt32))), 10)
	case 3: // a binary number, or a part of one
		with = binary.BigEndian.AppendUint64(nil, uint64(d.Number()))[Pick(d, 0, 4, 7):]
		to = min(from+len(with), len(command))
	case 4:
		with, to = []byte{byte(d.Uint32())}, min(from+1, len(command))
	}
	return slices.Concat(command[:from], with, command[to:])
}
