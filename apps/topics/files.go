package topics

import (
	"sort"
	"sync"

	"golang.org/x/crypto/blake2b"

	"ledgerd/apps/kit/diskstate"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
)

// indexBytes is the distance between two boundaries of an index.
const indexBytes = 16 << 10

// files reads the segment files. A segment file holds only batches.
type files struct{ *diskstate.DB }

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

// A file is shared by the state and the readers of a segment.
type file struct {
	diskstate.File
	index struct { // built by readers, on demand
		sync.Mutex
		content    // covered by the boundaries
		boundaries []batchBoundary
		last       batchBoundary // at the end of the content
	}
}

// A batchBoundary lies between two batches in a file.
type batchBoundary struct {
	position int64
	offset   int64 // the end of the batch before; 0 at the first boundary
	maxTime  int64 // of all batches before
}

// indexing bounds the memory of the readers that build an index.
var indexing = make(chan struct{}, 4)

// boundaries returns the index of a segment. The first reader of new bytes indexes and verifies them.
func (f files) boundaries(e extent) ([]batchBoundary, error) {
	index := &e.file.index
	index.Lock()
	defer index.Unlock()
	if index.size < e.size {
		indexing <- struct{}{}
		defer func() { <-indexing }()
		data, err := f.ReadFile(&e.file.File, index.size, e.size)
		if err != nil {
			return nil, err
		}
		seen, boundaries, last := index.content, index.boundaries, index.last
		for b := range batches(data) {
			if len(boundaries) == 0 {
				last.maxTime = -1
			}
			if len(boundaries) == 0 || last.position >= boundaries[len(boundaries)-1].position+indexBytes {
				boundaries = append(boundaries, last)
			}
			seen.add(b)
			last = batchBoundary{seen.size, b.end(), max(last.maxTime, b.maxTime())}
		}
		if seen != e.content {
			return nil, f.Damaged(&e.file.File)
		}
		index.content, index.boundaries, index.last = seen, boundaries, last
	}
	return index.boundaries[:sort.Search(len(index.boundaries), func(i int) bool { return index.boundaries[i].position >= e.size })], nil
}

// Checks implements apply.Scrubber.
func (s *Store) Checks() []disk.Check { return s.FileChecks(s.mu.RLocker()) }
