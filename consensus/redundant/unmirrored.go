package redundant

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
)

// The format of pebble's write-ahead log (package record), little endian. No chunk spans two blocks.
//
//	checksum of the rest, after the length 4 | length of the data 2 | type 1 | number of the file 4
//	| length of the file that was synced before 8 | data
const (
	walBlockBytes    = 32 << 10
	chunkHeaderBytes = 19
	chunkNumberAt    = 7
	firstSyncedType  = 9 // lower types lack the synced length
)

// checkUnmirrored returns an ErrCorrupt if a write-ahead log without a mirror, as of version 1.0, has a bad
// chunk that a later chunk calls synced. Pebble looks for that proof only in later blocks.
//
// The synced length falls further behind with each block. But if it grows twice after the bad chunk, the
// second sync has begun after that chunk was written, which is a proof too.
func (f *FS) checkUnmirrored(name string) error {
	b, err := f.read(name, 0, math.MaxInt64)
	number, sound := binary.LittleEndian.AppendUint32(nil, uint32(walNumber(name))), 0
	lengths := map[uint64]bool{0: true} // the synced ones after a bad chunk; chunkAt returns 0 for garbage
	for at := 0; at+chunkHeaderBytes <= len(b); {
		found := bytes.Index(b[at+chunkNumberAt:], number)
		if found < 0 {
			break
		}
		at += found
		size, synced := chunkAt(b[at:])
		if padded := at%walBlockBytes == 0 && at-sound < chunkHeaderBytes; size > 0 && (at == sound || padded) {
			sound = at + size
		} else if lengths[synced] = true; len(lengths) > 3 || synced > uint64(sound+chunkHeaderBytes) {
			return fmt.Errorf("%w: %s has lost synced data after byte %d, and has no mirror", consensus.ErrCorrupt, f.path(name), sound)
		}
		at += max(size, 1)
	}
	return err
}

// chunkAt returns the size and the synced length of the chunk at the start of b; zeros if there is no sound one.
func chunkAt(b []byte) (size int, synced uint64) {
	if len(b) < chunkHeaderBytes || b[6] < firstSyncedType {
		return 0, 0
	}
	size = chunkHeaderBytes + int(binary.LittleEndian.Uint16(b[4:]))
	if size > len(b) || disk.PebbleChecksum(b[6:size]) != binary.LittleEndian.Uint32(b) {
		return 0, 0
	}
	return size, binary.LittleEndian.Uint64(b[chunkNumberAt+4:])
}
