package notary

import (
	"context"
	"fmt"
	"io"
	"slices"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"ledgerd/apps/kit/diskstate"
	"ledgerd/apps/notary/receipt"
	"ledgerd/consensus"
)

// A bundle is 256 adjacent leaves, as in c2sp.org/tlog-tiles. A file has up to 256 full bundles, 5.9 MB.
const (
	bundleHeight = torchwood.TileHeight
	bundleLeaves = 1 << bundleHeight
	bundleBytes  = bundleLeaves * receipt.LeafBytes
	fileBundles  = 256
)

// A tree has the hashes from the roots of the bundles upwards, which take 80 bytes of memory for each bundle.
// The lower hashes are computed from the leaves when a proof needs them. The slices only grow, so a copy of a
// tree stays valid.
type tree struct {
	upper storedHashes      // of a tree whose leaves are the full bundles
	ends  []position        // of the last leaf of each full bundle
	files []*diskstate.File // with the full bundles
	open  []byte            // the leaves after the last full bundle
}

// A position says when a leaf was added.
type position struct {
	LSN       consensus.LSN
	UnixMilli uint64
}

func (t *tree) size() int64 { return int64(len(t.ends)*bundleLeaves + len(t.open)/receipt.LeafBytes) }

// add appends a leaf. If the leaf completes a bundle, add returns that bundle, which the caller must store.
func (t *tree) add(leaf receipt.Leaf) (full []byte) {
	if t.open = leaf.Append(t.open); len(t.open) < bundleBytes {
		return nil
	}
	full, t.open = t.open, nil
	t.addBundle(hashLeaves(full).last(), position{leaf.LSN, leaf.UnixMilli})
	return full
}

func (t *tree) addBundle(root tlog.Hash, end position) {
	if len(t.ends)%fileBundles == 0 {
		t.files = append(t.files, &diskstate.File{ID: int64(len(t.files) + 1)})
	}
	t.upper, t.ends = t.upper.extend(int64(len(t.ends)), root), append(t.ends, end)
}

// storedHashes has the roots of all complete subtrees, by tlog.StoredHashIndex.
type storedHashes []tlog.Hash

// extend adds the hash of leaf n, and the subtrees that this leaf completes.
func (s storedHashes) extend(n int64, h tlog.Hash) storedHashes {
	s = append(s, h)
	for level := 0; n&1 == 1; level, n = level+1, n>>1 {
		h = tlog.NodeHash(s.at(level, n-1), h)
		s = append(s, h)
	}
	return s
}

func (s storedHashes) at(level int, n int64) tlog.Hash { return s[tlog.StoredHashIndex(level, n)] }

// last returns the root, if the number of leaves is a power of two.
func (s storedHashes) last() tlog.Hash { return s[len(s)-1] }

func hashLeaves(leaves []byte) storedHashes {
	s, n := make(storedHashes, 0, 2*len(leaves)/receipt.LeafBytes), int64(0)
	for leaf := range slices.Chunk(leaves, receipt.LeafBytes) {
		s, n = s.extend(n, tlog.RecordHash(leaf)), n+1
	}
	return s
}

// A reader reads a tree with its files. Only one goroutine uses it.
type reader struct {
	*tree
	db *diskstate.DB
}

// bundle returns the leaves of a bundle with their hashes. The last bundle may be partial or empty. After a
// consensus.ErrCorrupt, the node repairs the file.
func (r reader) bundle(ctx context.Context, b int64) (leaves []byte, hashes storedHashes, err error) {
	if b == int64(len(r.ends)) {
		return r.open, hashLeaves(r.open), nil
	}
	leaves = make([]byte, bundleBytes)
	err = r.db.ReadFile(ctx, r.files[b/fileBundles], func(file io.ReaderAt) error {
		if _, err := file.ReadAt(leaves, b%fileBundles*bundleBytes); err != nil {
			return err
		}
		if hashes = hashLeaves(leaves); hashes.last() != r.upper.at(0, b) {
			return fmt.Errorf("%w: the leaves from %d on do not match their hash", consensus.ErrCorrupt, b*bundleLeaves)
		}
		return nil
	})
	return leaves, hashes, err
}

// hashes returns a reader of the tree's stored hashes, for the proofs of package tlog.
func (r reader) hashes(ctx context.Context) tlog.HashReader {
	loaded := make(map[int64]storedHashes)
	return tlog.HashReaderFunc(func(indexes []int64) (_ []tlog.Hash, err error) {
		hashes := make([]tlog.Hash, len(indexes))
		for i, index := range indexes {
			level, n := tlog.SplitStoredHashIndex(index)
			if (n+1)<<level > r.size() {
				return nil, fmt.Errorf("the tree has only %d leaves", r.size())
			} else if level >= bundleHeight {
				hashes[i] = r.upper.at(level-bundleHeight, n)
				continue
			}
			b := n << level / bundleLeaves
			if loaded[b] == nil {
				if _, loaded[b], err = r.bundle(ctx, b); err != nil {
					return nil, err
				}
			}
			hashes[i] = loaded[b].at(level, n%(bundleLeaves>>level))
		}
		return hashes, nil
	})
}

// root returns the root that the tree had at a size.
func (r reader) root(ctx context.Context, size int64) (tlog.Hash, error) {
	return tlog.TreeHash(size, r.hashes(ctx))
}

// scan calls visit for the leaves from an index on, until visit returns false.
func (r reader) scan(ctx context.Context, from int64, visit func(index int64, leaf receipt.Leaf) bool) error {
	for index := from; index < r.size(); {
		if err := ctx.Err(); err != nil {
			return err
		}
		leaves, _, err := r.bundle(ctx, index/bundleLeaves)
		if err != nil {
			return err
		}
		for encoded := range slices.Chunk(leaves[index%bundleLeaves*receipt.LeafBytes:], receipt.LeafBytes) {
			leaf, err := receipt.ParseLeaf(encoded)
			if err != nil || !visit(index, leaf) {
				return err
			}
			index++
		}
	}
	return nil
}
