package comet

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/cometbft/cometbft/evidence"
	sm "github.com/cometbft/cometbft/state"
	cmtstore "github.com/cometbft/cometbft/store"
	"github.com/cometbft/cometbft/types"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
)

// A block is a second copy of its entries, and has two uses. A lagging member needs the block to
// catch up. An observer needs it as a proof, but an anchor serves as well (proof.go). So a block goes
//
//	at once                                 if its entries are trimmed
//	once all members have applied it, or    if its entries are shed, or
//	  the held blocks exceed MaxHeldBytes     keptBlocks newer blocks exist
const (
	keptBlocks  = evidenceAgeBlocks
	pruneBlocks = 1024 // in one step
	anchorEvery = 1024 // entries
	// cutTimeout bounds the wait for a block that cuts the write-ahead log. Any later block will do.
	cutTimeout = 2 * time.Second
)

// Prune implements engine.Pruner.
func (e *Engine) Prune(ctx context.Context, s *store.Store, seg consensus.Segment) (shed bool, err error) {
	point := prunePoint{trimmed: s.Trimmed(), shed: s.Shed()}
	e.mu.Lock()
	l := e.mu.last[parity(seg.Epoch)]
	e.mu.Unlock()
	if l != nil && l.seg.Identity == seg.Identity {
		if l.runs() {
			return l.prune(ctx, point)
		}
		l.leave() // waits until CometBFT has closed its write-ahead log
	}
	segments := s.Segments()
	if int(seg.Epoch) == len(segments) || max(point.trimmed, point.shed) < seg.Base {
		return false, nil // the last segment's loglet may be opening
	}
	p, end := e.ended[seg.Identity], segments[seg.Epoch].Base-1 // a recovery may have excluded later blocks
	if point.trimmed >= end {                                   // Store.Trim removes the whole area
		delete(e.ended, seg.Identity)
		return false, wipeWAL(e.walDir(seg))
	}
	if p == nil {
		area, open := s.EngineArea(seg.Epoch), new(atomic.Bool)
		p = &pruner{area: area, blocks: cmtstore.NewBlockStore(database{area, keyBlocks, false, open}), states: newStates(area, open), ended: true}
		e.ended[seg.Identity] = p
		if err := wipeWAL(e.walDir(seg)); err != nil {
			return false, err
		}
	}
	point.shed = min(point.shed, end)
	for more := true; more && err == nil; err = errors.Join(err, ctx.Err()) {
		more, err = p.step(point, math.MaxInt64)
	}
	return p.tookShed(), err
}

// runs reports whether the loglet still uses its databases.
func (l *loglet) runs() bool {
	select {
	case <-l.leaving:
		return false
	default:
		return true
	}
}

// prune is Prune for a running loglet.
func (l *loglet) prune(ctx context.Context, point prunePoint) (shed bool, err error) {
	applied := uint64(math.MaxInt64)
	for _, m := range l.members {
		r, _ := l.gossip.heard(peerID(m))
		applied = min(applied, r.height)
	}
	step := func() (more bool, err error) {
		l.pruning.Lock()
		defer l.pruning.Unlock()
		if !l.runs() {
			return false, nil
		}
		if more, err = l.pruner.step(point, int64(applied)); more {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.gossip.tell(l.report(l.replica.Position().Sealed))
		}
		return more, err
	}
	before := l.pruner.shed
	for more := true; more && err == nil; err = errors.Join(err, ctx.Err()) {
		more, err = step()
	}
	if l.pruner.shed != before { // an idle chain needs a block for the cut, and keeps its newest block
		l.app.wal.wanted.Store(true)
		cutting, cancel := context.WithTimeout(ctx, cutTimeout)
		defer cancel()
		_ = l.barrier(cutting)
	}
	return l.pruner.tookShed(), err
}

// A prunePoint has Store.Trimmed and Store.Shed.
type prunePoint struct{ trimmed, shed consensus.LSN }

// A pruner removes the old blocks of an epoch.
type pruner struct {
	area    *store.EngineArea
	blocks  *cmtstore.BlockStore
	states  sm.Store
	maxHeld int64
	ended   bool // no evidence is judged any more

	point     prunePoint // of the last step
	shed      int64      // height after the last block with a shed entry
	trimmed   int64      // height after the last block with only trimmed entries
	removed   bool       // blocks below shed were removed since tookShed
	from, end int64      // the blocks [from, end) are held for other members
	held      int64      // their bytes
}

func (p *pruner) tookShed() (removed bool) {
	removed, p.removed = p.removed, false
	return removed
}

// step removes up to pruneBlocks blocks, and reports whether there were any. All other members have
// applied the block at the height applied.
func (p *pruner) step(point prunePoint, applied int64) (more bool, err error) {
	if err := p.locate(point); err != nil {
		return false, err
	}
	base, old := p.blocks.Base(), (p.blocks.Height()-keptBlocks)/pruneBlocks*pruneBlocks
	to := min(max(p.trimmed, p.hold(max(p.shed, old), applied)), base+pruneBlocks)
	if to <= base {
		return false, nil
	}
	state, err := p.states.Load()
	if to = min(to, state.LastBlockHeight); err != nil || to <= base {
		return false, err
	}
	if p.ended {
		state.ConsensusParams.Evidence = types.EvidenceParams{}
	}
	if err := p.anchor(to, point.trimmed); err != nil {
		return false, err
	}
	_, headers, err := p.blocks.PruneBlocks(to, state)
	if err == nil {
		err = errors.Join(p.states.PruneStates(base, to, headers), p.sweep(state))
	}
	p.removed = p.removed || base < p.shed
	return true, err
}

// locate finds the heights of a prunePoint. A block with shed entries may have later entries too.
func (p *pruner) locate(point prunePoint) error {
	if point == p.point {
		return nil
	}
	last := p.point
	p.point = point
	err := p.area.Scan([]byte{keyHeight}, heightKey(point.trimmed+2), func(_, v []byte) error {
		p.trimmed = int64(binary.BigEndian.Uint64(v)) + 1
		return nil
	})
	if err != nil || point.shed == last.shed {
		return err
	}
	height, err := heightOf(p.area, point.shed)
	if errors.Is(err, consensus.ErrUnwritten) { // the entry is being applied, or this node has observed it
		height, err = p.blocks.Height(), nil
	}
	p.shed = height + 1
	return err
}

// hold returns the height below which blocks may go, if those below wanted are of no use here.
func (p *pruner) hold(wanted, applied int64) int64 {
	base := p.blocks.Base()
	if applied >= wanted || p.end < base {
		p.from, p.end, p.held = base, base, 0
	}
	if applied >= wanted {
		return wanted
	}
	size := func(height int64) int64 {
		if meta := p.blocks.LoadBlockMeta(height); meta != nil {
			return int64(meta.BlockSize)
		}
		return 0
	}
	for ; p.end < min(wanted, p.blocks.Height()); p.end++ {
		p.held += size(p.end)
	}
	for ; p.from < p.end && (p.from < applied || p.held > p.maxHeld); p.from++ {
		p.held -= size(p.from)
	}
	return p.from
}

// anchor stores the anchors for the entries in the blocks below a height, and removes their keys of
// keyHeight. The last of these keys stays, so that Attest finds a pruned block for all of them.
func (p *pruner) anchor(below int64, trimmed consensus.LSN) error {
	var heights []int64 // of the blocks that become anchors
	var last []byte
	var begun consensus.LSN // where the stretch of the last anchor begins
	err := p.area.Scan([]byte{keyHeight}, []byte{keyHeight + 1}, func(k, v []byte) error {
		height, next := int64(binary.BigEndian.Uint64(v)), consensus.LSN(binary.BigEndian.Uint64(k[1:]))
		if height >= below {
			return errFound
		}
		last = bytes.Clone(k)
		switch {
		case height < p.blocks.Base(): // an earlier step has anchored it
		case len(heights) == 0 || next-begun > anchorEvery:
			heights, begun = append(heights, height+1), next
		default:
			heights[len(heights)-1] = height + 1
		}
		return nil
	})
	if err != nil && !errors.Is(err, errFound) {
		return err
	}
	if len(heights) == 0 {
		return nil
	}
	anchors := make(map[consensus.LSN][]byte)
	for _, height := range heights {
		next, anchor, err := makeAnchor(p.blocks, height)
		if err != nil {
			return err
		}
		anchors[next] = anchor
	}
	return p.area.Write(false, func(b *store.EngineBatch) (err error) {
		for next, anchor := range anchors {
			err = errors.Join(err, b.Set(anchorKey(next), anchor))
		}
		return errors.Join(err, b.DeleteRange([]byte{keyHeight}, last), b.DeleteRange([]byte{keyAnchor}, anchorKey(trimmed+1)))
	})
}

func anchorKey(next consensus.LSN) []byte {
	return binary.BigEndian.AppendUint64([]byte{keyAnchor}, uint64(next))
}

// validatorsCheckpoint is the interval of the heights at which CometBFT stores the whole set of
// validators. Other heights refer to these, and to the first.
const validatorsCheckpoint = 100_000

// sweep removes the headers, commits and validators of pruned blocks once they are too old for
// evidence. CometBFT keeps them if it prunes a younger block, and never returns to them.
func (p *pruner) sweep(state sm.State) error {
	stored, err := p.area.Get([]byte{keySwept})
	if err != nil {
		return err
	}
	from := int64(1)
	if len(stored) == 8 {
		from = int64(binary.BigEndian.Uint64(stored))
	}
	end := from
	for ; end < min(p.blocks.Base(), from+4*pruneBlocks); end++ {
		meta := p.blocks.LoadBlockMeta(end)
		if meta != nil && !evidence.IsEvidenceExpired(state.LastBlockHeight, state.LastBlockTime, end, meta.Header.Time, state.ConsensusParams.Evidence) {
			break
		}
	}
	return p.area.Write(false, func(b *store.EngineBatch) (err error) {
		for h := from; h < end; h++ {
			err = errors.Join(err, b.Delete(fmt.Appendf([]byte{keyBlocks}, "H:%d", h)), b.Delete(fmt.Appendf([]byte{keyBlocks}, "C:%d", h)))
			if h > 1 && h%validatorsCheckpoint != 0 {
				err = errors.Join(err, b.Delete(fmt.Appendf([]byte{keyStates}, "validatorsKey:%d", h)))
			}
		}
		return errors.Join(err, b.Set([]byte{keySwept}, binary.BigEndian.AppendUint64(nil, uint64(end))))
	})
}
