package notary

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
	"sync/atomic"

	"golang.org/x/mod/sumdb/tlog"

	"ledgerd/apps/kit/diskstate"
	"ledgerd/apps/notary/receipt"
	"ledgerd/consensus"
)

// The full bundles lie in the files of package diskstate, without a header. Its pairs have the rest:
//
//	bundles/FILE   root 32 | LSN 8 | Unix milliseconds 8     for each bundle of the file, big-endian
//	leaf/PLACE     a leaf after the last full bundle
//	checkpoints    the struct checkpoints, in JSON
//	(metadata)     the struct progress, in JSON
const (
	bundlesPrefix  = "bundles/"
	leafPrefix     = "leaf/"
	checkpointsKey = "checkpoints"
	summaryBytes   = tlog.HashSize + 8 + 8
)

func bundlesKey(file int) string { return fmt.Sprintf("%s%012d", bundlesPrefix, file) }
func leafKey(place int) string   { return fmt.Sprintf("%s%03d", leafPrefix, place) }

// A state is the notary after a batch. It does not change once it is published, so Apply works on a copy.
type state struct {
	tree
	progress
	checkpoints
	replaced chan struct{} // closed when the next state is published
}

type progress struct {
	Grown  consensus.LSN // of the last leaf
	Origin string        // at the last mark
	Marked position      // of the last mark that has left no block unmarked
	// MarkedSize is the size of the tree after that mark.
	MarkedSize int64
	// The blocks from FirstBlock to NextBlock-1 have marks. NextBlock is 0 if no block has one.
	FirstBlock, NextBlock uint64
	// Used has the bytes that count for the quota, by change.payer.
	Used map[string]int64
}

type checkpoints struct {
	Latest checkpoint
	// A witness cosigns only ever larger trees, and a receipt has one checkpoint. So all witnesses get the same
	// checkpoint, Flagged. Witnessed is the last one before it that a witness has cosigned.
	Flagged, Witnessed checkpoint
	FlaggedAt          uint64 // the log's time, in Unix milliseconds
}

// An image implements diskstate.FileImage.
type image struct {
	notary    *Notary
	published atomic.Pointer[state]

	// Only the goroutine of Apply uses these.
	newest *state                      // is published at the end of its update
	hashes map[string]consensus.Digest // of the pairs
}

func (n *Notary) newImage() diskstate.Image {
	return &image{notary: n, newest: &state{replaced: make(chan struct{})}, hashes: make(map[string]consensus.Digest)}
}

// Put implements diskstate.Image.
func (m *image) Put(key string, value []byte, hash consensus.Digest) error {
	s := m.newest
	m.hashes[key] = hash
	switch {
	case key == bundlesKey(len(s.files)) && len(s.ends)%fileBundles == 0 && len(value)%summaryBytes == 0 && len(value) <= fileBundles*summaryBytes:
		for summary := range slices.Chunk(value, summaryBytes) {
			end := position{consensus.LSN(binary.BigEndian.Uint64(summary[32:])), binary.BigEndian.Uint64(summary[40:])}
			s.addBundle(tlog.Hash(summary), end)
		}
	case key == leafKey(len(s.open)/receipt.LeafBytes) && len(value) == receipt.LeafBytes && len(s.open)+len(value) < bundleBytes:
		s.open = append(s.open, value...)
	case key != checkpointsKey || json.Unmarshal(value, &s.checkpoints) != nil:
		return fmt.Errorf("%w: the notary's pair %.32q", consensus.ErrCorrupt, key)
	}
	return nil
}

// Finish implements diskstate.Image.
func (m *image) Finish(meta []byte) error {
	if len(meta) > 0 && json.Unmarshal(meta, &m.newest.progress) != nil {
		return fmt.Errorf("%w: the notary's metadata", consensus.ErrCorrupt)
	}
	m.published.Store(m.newest)
	return nil
}

// Show implements diskstate.Image.
func (m *image) Show() { m.notary.image.Store(m) }

// Files implements diskstate.FileImage.
func (m *image) Files() (extents []diskstate.Extent) {
	s := m.published.Load()
	for file := range s.files {
		extents = append(extents, s.extent(file))
	}
	return extents
}

// NextFile implements diskstate.FileImage.
func (m *image) NextFile() int64 { return int64(len(m.newest.files) + 1) }

// bundlesIn returns the first bundle of a file, and the bundle after its last.
func (t *tree) bundlesIn(file int) (first, end int) {
	return file * fileBundles, min((file+1)*fileBundles, len(t.ends))
}

func (t *tree) extent(file int) diskstate.Extent {
	first, end := t.bundlesIn(file)
	h := sha256.New()
	for b := first; b < end; b++ {
		root := t.upper.at(0, int64(b))
		h.Write(root[:])
	}
	return diskstate.Extent{File: t.files[file], Size: int64(end-first) * bundleBytes, Hash: consensus.Digest(h.Sum(nil)), Closed: end-first == fileBundles}
}

// hashFile returns the hash of a file's extent: SHA-256 over the roots of its bundles.
func hashFile(data []byte) consensus.Digest {
	if len(data)%bundleBytes != 0 {
		return consensus.Digest{}
	}
	h := sha256.New()
	for bundle := range slices.Chunk(data, bundleBytes) {
		root := hashLeaves(bundle).last()
		h.Write(root[:])
	}
	return consensus.Digest(h.Sum(nil))
}

// store writes what a batch has changed.
func (m *image) store(tx *diskstate.Tx, c *change) {
	set := func(key string, value []byte) { m.hashes[key] = tx.Replace(key, m.hashes[key], value) }
	before := m.newest
	m.newest = &c.state
	for i, bundle := range c.bundles {
		b := len(before.ends) + i
		file := b / fileBundles
		tx.WriteFile(c.files[file], int64(b%fileBundles)*bundleBytes, bundle)
		if _, end := c.bundlesIn(file); b+1 == end {
			set(bundlesKey(file), c.summaries(file))
		}
		if (b+1)%fileBundles == 0 {
			tx.CloseFile(c.extent(file))
		}
	}
	stored, place := len(before.open)/receipt.LeafBytes, 0
	if len(c.bundles) == 0 {
		place = stored
	}
	for ; place*receipt.LeafBytes < len(c.open); place++ {
		set(leafKey(place), c.open[place*receipt.LeafBytes:][:receipt.LeafBytes])
	}
	for ; place < stored; place++ {
		set(leafKey(place), nil)
	}
	if c.signed {
		set(checkpointsKey, mustMarshal(c.checkpoints))
	}
	tx.Meta = mustMarshal(c.progress)
}

// publish shows the newest state to the readers.
func (m *image) publish() {
	m.newest.replaced = make(chan struct{})
	close(m.published.Swap(m.newest).replaced)
}

func (t *tree) summaries(file int) (b []byte) {
	for i, end := t.bundlesIn(file); i < end; i++ {
		root := t.upper.at(0, int64(i))
		b = binary.BigEndian.AppendUint64(append(b, root[:]...), uint64(t.ends[i].LSN))
		b = binary.BigEndian.AppendUint64(b, t.ends[i].UnixMilli)
	}
	return b
}

func mustMarshal(v any) []byte {
	text, err := json.Marshal(v)
	if err != nil {
		panic(err) // the state has only strings, numbers and bytes
	}
	return text
}
