package disk

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math/bits"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// VerifyBlocks returns a file system for pebble, on which the read of a large damaged block of a table
// fails at once, with pebble.ErrCorruption. Pebble itself first tries 300,000 single bits to explain the
// damage. That stalls the reader for many seconds, during which nobody knows of the damage.
func VerifyBlocks(fs vfs.FS) vfs.FS { return verifyingFS{fs} }

type verifyingFS struct{ vfs.FS }

func (f verifyingFS) Unwrap() vfs.FS { return f.FS }

func (f verifyingFS) Open(path string, opts ...vfs.OpenOption) (vfs.File, error) {
	file, err := f.FS.Open(path, opts...)
	if err != nil || !strings.HasSuffix(path, ".sst") {
		return file, err
	}
	return verifyingTable{file, path}, nil
}

type verifyingTable struct {
	vfs.File
	path string
}

// ReadAt implements io.ReaderAt. Apart from the short footer, pebble reads a local table block by block, and
// a block ends with its checksum.
func (t verifyingTable) ReadAt(p []byte, offset int64) (int, error) {
	const largeBytes = 8 << 10
	n, err := t.File.ReadAt(p, offset)
	if n == len(p) && n > largeBytes && PebbleChecksum(p[:n-4]) != binary.LittleEndian.Uint32(p[n-4:]) {
		return 0, fmt.Errorf("%w: %s: checksum mismatch in the block at byte %d", pebble.ErrCorruption, t.path, offset)
	}
	return n, err
}

// PebbleChecksum returns the checksum in pebble's tables and write-ahead logs: a CRC-32C with LevelDB's mask.
func PebbleChecksum(b []byte) uint32 {
	return bits.RotateLeft32(crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)), 17) + 0xa282ead8
}
