package topics

import (
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"sort"
	"sync"

	"golang.org/x/crypto/blake2b"

	"ledgerd/apps/kit/diskstate"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
)

// files reads the segment files. A segment file holds only batches.
//
// A file's hash protects against other nodes, so it is checked when the file arrives. Against a faulty disk, a
// reader checks the CRC of each batch, and the headerSum for the fields outside of these CRCs.
type files struct {
	*diskstate.DB
	indexes *indexes
}

// FileFormat returns apps.Kind.Files.
func FileFormat() *filestore.Format { return &filestore.Format{Hash: hashFile} }

// content identifies the bytes of a segment.
type content struct {
	size int64
	hash consensus.Digest // a chain: the BLAKE2b-256 (RFC 7693) of the previous hash and the last batch
}

func (c *content) add(b Batch) {
	h, _ := blake2b.New256(nil) // fails only with a long key
	h.Write(c.hash[:])
	h.Write(b)
	h.Sum(c.hash[:0])
	c.size += int64(len(b))
}

// hashFile implements diskstate.Options.HashFile. Bytes that are not whole batches have the zero hash.
func hashFile(data []byte) consensus.Digest {
	var c content
	for b := range batches(data) {
		c.add(b)
	}
	if c.size != int64(len(data)) {
		return consensus.Digest{}
	}
	return c.hash
}

// A headerSum is the CRC-32C of the headers of a file's first batches.
type headerSum int32

func (sum headerSum) add(b Batch) headerSum {
	return headerSum(crc32.Update(uint32(sum), crc32.MakeTable(crc32.Castagnoli), b[:headerBytes]))
}

var errDamaged = fmt.Errorf("%w: a segment does not match its checksums", consensus.ErrCorrupt)

// A batchBoundary lies between two batches in a file.
type batchBoundary struct {
	position int64
	offset   int64 // the end of the batch before; 0 at the first boundary
	maxTime  int64 // of all batches before
	sum      headerSum
}

const (
	// indexBytes is the distance between two boundaries of an index.
	indexBytes = 16 << 10
	// generationBytes is half of the memory for indexes, and covers about 6 GiB of segments.
	generationBytes = 16 << 20
)

// An index has some boundaries of a file. Readers build it on demand.
type index struct {
	weight int64 // in its generation; guarded by the lock of the indexes

	sync.Mutex // not held during a fetch
	boundaries []batchBoundary
	last       batchBoundary // as far as readers have come
	hashed     content       // up to last, of a segment without a headerSum
}

// indexes has the indexes that were used last. When the young generation is full, it replaces the old one.
type indexes struct {
	sync.Mutex
	young, old map[*diskstate.File]*index
	bytes      int64 // of young
}

func (all *indexes) of(e extent) *index {
	all.Lock()
	defer all.Unlock()
	if all.young == nil || all.bytes > generationBytes {
		all.young, all.old, all.bytes = make(map[*diskstate.File]*index), all.young, 0
	}
	x := all.young[e.file]
	if x == nil {
		if x = all.old[e.file]; x == nil {
			x = new(index)
		}
		all.young[e.file], x.weight = x, 0
	}
	growth := max(256+40*(e.size/indexBytes)-x.weight, 0)
	x.weight, all.bytes = x.weight+growth, all.bytes+growth
	return x
}

// boundaries returns the boundaries of a segment before its end. The first reader of new bytes indexes them.
func (f files) boundaries(ctx context.Context, e extent) ([]batchBoundary, error) {
	x := f.indexes.of(e)
	if known := x.before(e.size); known != nil {
		return known, nil
	}
	err := f.ReadFile(ctx, e.file, func(r io.ReaderAt) error { return x.extend(r, e) })
	return x.before(e.size), err
}

// before returns the boundaries before a position, or nil if the index ends earlier.
func (x *index) before(position int64) []batchBoundary {
	x.Lock()
	defer x.Unlock()
	if x.last.position < position {
		return nil
	}
	return x.boundaries[:sort.Search(len(x.boundaries), func(i int) bool { return x.boundaries[i].position >= position })]
}

// extend indexes a file up to the end of e. It skips the records, unless only the hash can verify the headers.
func (x *index) extend(r io.ReaderAt, e extent) (err error) {
	x.Lock()
	defer x.Unlock()
	boundaries, last, hashed := x.boundaries, x.last, x.hashed
	if last.position >= e.size {
		return nil
	} else if last.position == 0 {
		last.maxTime = -1
	}
	var buffer, ahead Batch // ahead begins at last.position
	fill := func(n int64) error {
		if rest := e.size - last.position; n < headerBytes || n > rest {
			return errDamaged
		} else if n > int64(len(ahead)) {
			n = min(max(n, indexBytes), rest)
			buffer = slices.Grow(buffer, int(n))
			ahead = buffer[:n]
			_, err = r.ReadAt(ahead, last.position)
		}
		return err
	}
	for last.position < e.size {
		if err := fill(headerBytes); err != nil {
			return err
		}
		size := ahead.size()
		if !e.summed {
			if err := fill(size); err != nil {
				return err
			}
			hashed.add(ahead[:size])
		}
		if len(boundaries) == 0 || last.position >= boundaries[len(boundaries)-1].position+indexBytes {
			boundaries = append(boundaries, last)
		}
		last = batchBoundary{last.position + size, ahead.end(), max(last.maxTime, ahead.maxTime()), last.sum.add(ahead)}
		ahead = ahead[min(size, int64(len(ahead))):]
	}
	if last.position != e.size || e.summed && last.sum != e.sum || !e.summed && hashed != e.content {
		return errDamaged
	}
	x.boundaries, x.last, x.hashed = boundaries, last, hashed
	return nil
}

// read fills data with the checked batches between two boundaries.
func (f files) read(ctx context.Context, e extent, from, to batchBoundary, data []byte) error {
	return f.ReadFile(ctx, e.file, func(r io.ReaderAt) error {
		if _, err := r.ReadAt(data, from.position); err != nil {
			return err
		}
		size, sum := 0, from.sum
		for b := range batches(data) {
			if size, sum = size+len(b), sum.add(b); b.check() != nil {
				return errDamaged
			}
		}
		if size != len(data) || e.summed && sum != to.sum {
			return errDamaged
		}
		return nil
	})
}

// Checks implements apply.Scrubber.
func (s *Store) Checks() []disk.Check { return s.FileChecks(s.mu.RLocker()) }
