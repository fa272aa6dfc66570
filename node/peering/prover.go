package peering

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"ledgerd/consensus"
	"ledgerd/node/specs"
)

// A Prover proves to an observer that the members of one segment have ordered its entries.
//
// Only a node that has ordered an entry has the engine's proof of it. Such nodes may all be gone, after a
// change of all members or a restore. But every node has the end of the segment, whose digest covers all
// earlier entries. So without a proof, the Prover reads ahead to that end, and keeps the digests on the way.
//
// It is not safe for concurrent use.
type Prover struct {
	peers   witnesses
	catalog specs.Catalog
	pending func() (consensus.SignedRecovery, bool)
	stride  consensus.LSN // a walk keeps its first stride digests, and then one in stride

	end     point  // of the segment; zero: unknown
	proof   []byte // of the Seal
	trusted map[consensus.LSN]consensus.Digest
	walks   map[string]*walk // unfinished, by node key, because the observer interrupts a long call
}

// witnesses has the methods of *peer.Peers that a Prover uses.
type witnesses interface {
	Attest(ctx context.Context, m consensus.Member, lsn consensus.LSN) ([]byte, error)
	Status(ctx context.Context, m consensus.Member) (consensus.Status, error)
	SegmentEnds(ctx context.Context, seg consensus.Segment) ([]consensus.SegmentEnd, error)
	Follow(ctx context.Context, m consensus.Member, from consensus.LSN, take func([]consensus.Entry) error) error
	Blame(m consensus.Member, err error)
}

// A point is the digest of a log at an LSN.
type point struct {
	lsn    consensus.LSN
	digest consensus.Digest
}

// A walk follows one node's entries to a trusted point. Its digests count only once it has arrived there.
type walk struct {
	at, to  point
	digests map[consensus.LSN]consensus.Digest
}

const endTimeout = 5 * time.Second // to learn the end of the segment

// Prover returns a Prover for the log's last segment. pending is the method of the log's store, which
// decides whether a recovery counts.
func (p *Peers) Prover(pending func() (consensus.SignedRecovery, bool)) *Prover {
	return &Prover{peers: p.All, catalog: p.catalog, pending: pending, stride: 1 << 16}
}

// Prove implements observer.Options.Prove. The proof may be nil, except for a Seal. The error is a
// consensus.ErrInvalid if the node's proof or entries are false, and the node is then blamed.
func (p *Prover) Prove(ctx context.Context, from consensus.Member, seg consensus.Segment, lsn consensus.LSN, digest consensus.Digest) ([]byte, error) {
	proof, err := p.prove(ctx, from, seg, lsn, digest)
	if errors.Is(err, consensus.ErrInvalid) {
		p.peers.Blame(from, fmt.Errorf("it sends entries without a valid proof, up to lsn %d: %w", lsn, err))
	}
	return proof, err
}

func (p *Prover) prove(ctx context.Context, from consensus.Member, seg consensus.Segment, lsn consensus.LSN, digest consensus.Digest) ([]byte, error) {
	proof, err := p.peers.Attest(ctx, from, lsn)
	if err == nil {
		return proof, p.catalog.VerifyProof(seg, lsn, digest, proof)
	} else if p.findEnd(ctx, from, seg); lsn > p.end.lsn {
		return nil, err
	}
	for {
		switch trusted, known := p.trusted[lsn]; {
		case known && trusted != digest:
			return nil, errAstray
		case lsn == p.end.lsn:
			return p.proof, nil
		case known:
			return nil, nil
		}
		if err := p.walk(ctx, from, point{lsn, digest}); err != nil {
			return nil, err
		}
	}
}

var (
	errAstray  = fmt.Errorf("%w: the entries do not lead to the end of their segment", consensus.ErrInvalid)
	errArrived = errors.New("the walk has arrived")
)

// findEnd learns the end of the segment, if it has one.
func (p *Prover) findEnd(ctx context.Context, from consensus.Member, seg consensus.Segment) {
	set := func(end point, proof []byte) {
		if end != p.end {
			p.end, p.proof, p.trusted, p.walks = end, proof, map[consensus.LSN]consensus.Digest{end.lsn: end.digest}, map[string]*walk{}
		}
	}
	if r, waits := p.pending(); waits && r.Epoch == seg.Epoch+1 {
		set(point{r.Base - 1, r.Digest}, nil)
	}
	if p.end != (point{}) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, endTimeout)
	defer cancel()
	if status, err := p.peers.Status(ctx, from); err != nil || status.Epoch <= seg.Epoch {
		return
	}
	ends, _ := p.peers.SegmentEnds(ctx, seg) // verified; without one, the caller reports the missing proof
	for _, end := range ends {
		if end.Recovery == nil {
			set(point{end.Seal.LSN, end.Seal.Digest}, end.Proof)
		}
	}
}

// walk continues a node's walk, or begins one at start, and trusts its digests when it arrives.
func (p *Prover) walk(ctx context.Context, from consensus.Member, start point) error {
	key := string(from.NodeKey)
	w := p.walks[key]
	if w == nil || w.at.lsn <= start.lsn {
		w = &walk{at: start, to: p.end, digests: map[consensus.LSN]consensus.Digest{start.lsn: start.digest}}
		for lsn, digest := range p.trusted {
			if lsn > start.lsn && lsn < w.to.lsn {
				w.to = point{lsn, digest}
			}
		}
		p.walks[key] = w
	}
	err := p.peers.Follow(ctx, from, w.at.lsn+1, func(entries []consensus.Entry) error {
		for _, e := range entries {
			w.at = point{w.at.lsn + 1, consensus.NextDigest(w.at.digest, e)}
			if len(w.digests) <= int(p.stride) || w.at.lsn%p.stride == 0 {
				w.digests[w.at.lsn] = w.at.digest
			}
			if w.at.lsn == w.to.lsn {
				return errArrived
			}
		}
		return nil
	})
	if !errors.Is(err, errArrived) {
		return fmt.Errorf("read ahead from lsn %d to %d: %w", w.at.lsn+1, w.to.lsn, err)
	} else if delete(p.walks, key); w.at != w.to {
		return errAstray
	}
	clear(p.walks)
	maps.Copy(p.trusted, w.digests)
	maps.DeleteFunc(p.trusted, func(lsn consensus.LSN, _ consensus.Digest) bool { return lsn < start.lsn })
	return nil
}
