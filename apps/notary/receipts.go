package notary

import (
	"context"
	"crypto"
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"
	"time"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"ledgerd/apps/notary/receipt"
	"ledgerd/consensus"
)

var (
	// ErrNotFound means that this node has no such leaf or tile.
	ErrNotFound = errors.New("not found")
	// ErrPending means that a receipt needs a mark or signatures that have not come before the context ended. A
	// later call may succeed.
	ErrPending = errors.New("not ready")
)

// maxScan is the number of leaves that FindStatement looks at, because there is no index of the hashes.
const maxScan = 1_000_000

// Policy is the function Policy for this node. It waits for the first mark of the history until ctx ends, and then
// returns an ErrPending.
func (n *Notary) Policy(ctx context.Context, witnesses int) (string, error) {
	s, err := n.await(ctx, func(s *state) bool {
		return strings.HasPrefix(s.Origin, originPrefix(n.env.Segments())) && n.logKey() != nil
	})
	if err != nil {
		return "", fmt.Errorf("%w: the policy waits for the notary's first mark, which needs a quorum", ErrPending)
	}
	return Policy(n.env.Segments(), receipt.LogKey(s.Origin, n.logKey()), witnesses)
}

// FindStatement returns the index of the first statement with a hash among maxScan leaves. These are the leaves from a
// time on, or the newest ones if the time is zero. Errors: ErrNotFound, and those of diskstate.DB.ReadFile.
func (n *Notary) FindStatement(ctx context.Context, hash consensus.Digest, after time.Time) (int64, error) {
	s, least := n.now(), uint64(max(after.UnixMilli(), 0))
	from := max(s.size()-maxScan, 0)
	if !after.IsZero() {
		from = s.firstBundle(func(p position) bool { return p.UnixMilli >= least })
	}
	found, seen := int64(-1), int64(0)
	var first, last receipt.Leaf
	err := n.read(s).scan(ctx, from, func(index int64, leaf receipt.Leaf) bool {
		if leaf.UnixMilli < least {
			return true
		} else if leaf.Kind == receipt.Statement && leaf.Hash == hash {
			found = index
		} else if last, seen = leaf, seen+1; seen == 1 {
			first = leaf
		}
		return found < 0 && seen < maxScan
	})
	switch at := func(l receipt.Leaf) string { return time.UnixMilli(int64(l.UnixMilli)).UTC().Format(time.RFC3339) }; {
	case err != nil || found >= 0:
		return found, err
	case seen == maxScan && s.size() > maxScan:
		return 0, fmt.Errorf("%w: the %d leaves from %s to %s lack the statement %v; search after a time just before it was added", ErrNotFound, seen, at(first), at(last), hash)
	case !after.IsZero():
		return 0, fmt.Errorf("%w: the notary has no statement %v after %s", ErrNotFound, hash, after.UTC().Format(time.RFC3339))
	}
	return 0, fmt.Errorf("%w: the notary has no statement %v", ErrNotFound, hash)
}

// firstBundle returns the first leaf of the first bundle that ends at a position which satisfies a condition.
func (t *tree) firstBundle(reached func(position) bool) int64 {
	return int64(sort.Search(len(t.ends), func(b int) bool { return reached(t.ends[b]) })) * bundleLeaves
}

// AwaitMark waits until the notary has marked a block or a later one, and returns the number of the first such
// block. That is a later one only for a block from before the notary. The error is an ErrPending.
func (n *Notary) AwaitMark(ctx context.Context, block uint64) (marked uint64, _ error) {
	s, err := n.await(ctx, func(s *state) bool { return s.NextBlock > block })
	if err != nil {
		return 0, fmt.Errorf("%w: block %d has no mark yet", ErrPending, block)
	}
	return max(block, s.FirstBlock), nil
}

// FindMark returns the index of the first mark of a block from AwaitMark, given the block's hash and the LSN at which
// it has ended. Errors: as of FindStatement.
func (n *Notary) FindMark(ctx context.Context, block consensus.Digest, ended consensus.LSN) (int64, error) {
	s, found := n.now(), int64(-1)
	err := n.read(s).scan(ctx, s.firstBundle(func(p position) bool { return p.LSN > ended }), func(index int64, leaf receipt.Leaf) bool {
		if leaf.Kind == receipt.Mark && leaf.Hash == block {
			found = index
		}
		return found < 0
	})
	if err == nil && found < 0 {
		err = fmt.Errorf("%w: the notary has no mark of the block %v", ErrNotFound, block)
	}
	return found, err
}

// AllWitnesses asks Receipt for the cosignatures of all outside witnesses, of which there must be at least one.
const AllWitnesses = -1

// Receipt returns the receipt of a leaf under the present policy, with the cosignatures of at least a number of
// outside witnesses. It waits for the signatures until ctx ends. Errors: ErrNotFound, ErrPending,
// consensus.ErrInvalid for too many witnesses, and those of diskstate.DB.ReadFile.
func (n *Notary) Receipt(ctx context.Context, leaf int64, witnesses int) (r receipt.Receipt, err error) {
	who := n.signers()
	if witnesses == AllWitnesses {
		witnesses = max(len(who.witnesses), 1)
	}
	if err := who.checkWitnesses(witnesses); err != nil {
		return r, err
	} else if size := n.now().size(); leaf < 0 || leaf >= size {
		return r, fmt.Errorf("%w: there is no leaf %d; this node has %d leaves, counted from 0", ErrNotFound, leaf, size)
	}
	var c *checkpoint
	s, err := n.await(ctx, func(s *state) bool {
		if s.Latest.Size > leaf {
			who = n.signers()
			c = who.best(s, leaf)
		}
		return c != nil && len(who.witnessesOf(c)) >= witnesses
	})
	if c == nil {
		return r, fmt.Errorf("%w: leaf %d waits for %s", ErrPending, leaf, n.awaited())
	} else if err != nil {
		return r, fmt.Errorf("%w: leaf %d has the cosignatures of %d witnesses, and waits for %d", ErrPending, leaf, len(who.witnessesOf(c)), witnesses)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), appendTimeout) // the wait may have used up the time
	defer cancel()
	r.Index = leaf
	if err := n.read(s).scan(ctx, leaf, func(_ int64, l receipt.Leaf) bool { r.Leaf = l; return false }); err != nil {
		return r, err
	}
	if r.Path, err = tlog.ProveRecord(c.Size, leaf, n.read(s).hashes(ctx)); err != nil {
		return r, err
	}
	if tlog.CheckRecord(r.Path, c.Size, c.Root, leaf, tlog.RecordHash(r.Leaf.Append(nil))) != nil {
		return r, fmt.Errorf("%w: this replica's tree is not the signed one; ask another node", consensus.ErrDiverged)
	}
	r.Checkpoint, err = n.note(who, c)
	return r, err
}

// best returns the newest of the checkpoints with the most witnesses that have a leaf and these signers, or nil.
func (s *signers) best(now *state, leaf int64) (best *checkpoint) {
	for _, c := range []*checkpoint{&now.Latest, &now.Flagged, &now.Witnessed} {
		if c.Signers == s.id && c.Size > leaf && (best == nil || len(s.witnessesOf(c)) > len(s.witnessesOf(best))) {
			best = c
		}
	}
	return best
}

// note returns a checkpoint with its signatures. A member signs for the log itself. An observer does so too, but its key
// is in no other node's policy, so it keeps the line of the checkpoint's author.
func (n *Notary) note(s *signers, c *checkpoint) ([]byte, error) {
	text, log := c.text(), c.Log
	if key := n.key(); key != nil && !key.Equal(c.Author) {
		signature, err := n.env.NoteKey.Sign(nil, text, crypto.Hash(0))
		if err != nil {
			return nil, err
		} else if s.members.place(key) >= 0 {
			log = ""
		}
		log = receipt.LogKey(c.Origin, key).Line(signature) + log
	}
	return fmt.Appendf(text, "\n%s%s%s", log, c.Members, strings.Join(s.witnessesOf(c), "")), nil
}

// The paths of File beside the tiles.
const (
	CheckpointFile = "checkpoint"           // the latest checkpoint
	WitnessedFile  = "witnessed-checkpoint" // the newest of the checkpoints with the most outside witnesses
)

// File returns a file of c2sp.org/tlog-tiles by its path, such as "checkpoint" or "tile/0/x001/234.p/5", or
// WitnessedFile. Errors: ErrNotFound, ErrPending, and those of diskstate.DB.ReadFile.
func (n *Notary) File(ctx context.Context, path string) (data []byte, err error) {
	s := n.now()
	if path == CheckpointFile || path == WitnessedFile {
		who, c := n.signers(), &s.Latest
		if c.Signers != who.id {
			return nil, fmt.Errorf("%w: the checkpoint waits for %s", ErrPending, n.awaited())
		} else if path == WitnessedFile {
			c = who.best(s, 0)
		}
		return n.note(who, c)
	}
	t, err := torchwood.ParseTilePath(path)
	if err != nil || t.L > 7 || t.N < 0 || t.N > s.size() || t.N*bundleLeaves+int64(t.W) > s.size()>>(bundleHeight*max(t.L, 0)) {
		return nil, fmt.Errorf("%w: the tree has no file %.80q", ErrNotFound, path)
	} else if t.L >= 0 {
		return tlog.ReadTileData(t, n.read(s).hashes(ctx))
	}
	leaves, _, err := n.read(s).bundle(ctx, t.N)
	if err != nil {
		return nil, err
	}
	for leaf := range slices.Chunk(leaves[:t.W*receipt.LeafBytes], receipt.LeafBytes) {
		data, _ = torchwood.AppendTileEntry(data, leaf) // fails only for a long entry
	}
	return data, nil
}
