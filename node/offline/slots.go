package offline

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/network"
	"ledgerd/consensus/store"
	"ledgerd/node"
	"ledgerd/node/recovery"
)

// This file merges the slots of log servers and other members into a stopped node, for a recovery.

// ExportSlots writes what a stopped member has accepted and not applied, for the recovery on another
// node (recovery.Source.WriteFile). ErrInvalid if no recoverable segment's engine needs such a file.
func ExportSlots(ctx context.Context, opts node.Options, to io.Writer) error {
	return withStore(ctx, opts, func(h *lockedHome, store *store.Store, self ed25519.PublicKey) error {
		exports := make(map[consensus.Digest]func(io.Writer) error)
		source := recovery.Source{
			Inventory: recovery.NewInventory(opts.Genesis.ID, network.HexKey(self)),
			Copy:      func(identity consensus.Digest, to io.Writer) error { return exports[identity](to) },
		}
		for _, seg := range consensus.Recoverable(store.Segments()) {
			kind, err := h.catalog.Engine(seg.Spec.Engine)
			if err != nil {
				return err
			}
			if kind.Export != nil {
				source.Segments[seg.Identity] = false
				exports[seg.Identity] = func(to io.Writer) error { return kind.Export(store.EngineArea(seg.Epoch), seg, 0, to) }
			}
		}
		if len(exports) == 0 {
			return fmt.Errorf("%w: engine %s has no slots to merge; the status of this node is enough", consensus.ErrInvalid, lastOf(store).Spec.Engine)
		}
		return source.WriteFile(to)
	})
}

// A merge is the result of reading other nodes' slots of one segment.
type merge struct {
	recovery.Merged
	seg   consensus.Segment
	count uint64 // of the segment's newest recovery that a source knows
}

// miss notes a log server that could not be read. If the server has a file, the file stands for it.
func (m *merge) miss(server network.HexKey, files []recovery.Source, why error) {
	if hasSource(files, server) {
		m.Files = recovery.Name(m.seg.Spec, server).AddTo(m.Files)
	} else {
		m.Unread = append(m.Unread, why.Error())
	}
}

func hasSource(sources []recovery.Source, nodeKey []byte) bool {
	return slices.ContainsFunc(sources, func(s recovery.Source) bool { return bytes.Equal(s.NodeKey, nodeKey) })
}

// mergeSlots merges the slots of the files, and of the log servers that answer, into a stopped
// node's store. The slots may complete a segment before want.Epoch. mergeSlots then applies the
// slots, and continues with the next segment.
func (h *lockedHome) mergeSlots(ctx context.Context, store *store.Store, want StatusOptions) (m merge, err error) {
	if first := consensus.Recoverable(store.Segments())[0].Epoch; want.Epoch != 0 && want.Epoch < first {
		return m, fmt.Errorf("%w: epoch %d can no longer be recovered, because a reconfiguration has begun epoch %d", consensus.ErrInvalid, want.Epoch, first)
	}
	var servers []recovery.Source
	for finished := true; finished; {
		if m = (merge{seg: lastOf(store)}); want.Epoch != 0 && want.Epoch < m.seg.Epoch {
			m.seg = store.Segments()[want.Epoch-1]
		}
		if servers, err = h.dialServers(ctx, store, &m, want.Files, servers); err != nil {
			return m, err
		}
		sources := slices.Concat(want.Files, servers)
		for i, s := range sources {
			if err := h.mergeSource(store, &m, s, want.Epoch == m.seg.Epoch); err != nil {
				if i < len(want.Files) || disk.Failed(err) || ctx.Err() != nil {
					return m, fmt.Errorf("slots of %w", err)
				}
				m.miss(s.NodeKey, want.Files, err)
			}
		}
		if len(m.Read) == 0 || want.Epoch == m.seg.Epoch {
			break
		}
		if finished, err = h.finish(ctx, store, m.seg, sources); err != nil {
			return m, err
		}
	}
	return m, refuseLateFiles(store.Segments()[:m.seg.Epoch], want.Files)
}

// mergeSource merges the slots of one source. With repeat, a recovery does not count as the segment's end.
func (h *lockedHome) mergeSource(store *store.Store, m *merge, s recovery.Source, repeat bool) error {
	who := recovery.Name(m.seg.Spec, s.NodeKey)
	if end, ended := s.End(m.seg, h.catalog.VerifyEnd); ended && repeat && end.Recovery != nil {
		m.count = max(m.count, end.Recovery.Count)
	} else if ended {
		m.Ahead = who.AddTo(m.Ahead)
	}
	kind, err := h.catalog.Engine(m.seg.Spec.Engine)
	if err == nil {
		if _, holds := s.Segments[m.seg.Identity]; kind.Import == nil || !holds && m.seg.Spec.Place(ed25519.PublicKey(s.NodeKey)) < 0 {
			return nil
		}
		err = s.Import(kind, store, m.seg)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", who.Name, err)
	}
	m.Read = who.AddTo(m.Read)
	return nil
}

// refuseLateFiles returns an ErrInvalid if a file has slots of a recovered segment, and the recovery
// has gone on without the file's node. A status of the last segment would ignore these slots.
func refuseLateFiles(segments []consensus.Segment, files []recovery.Source) error {
	open := consensus.Recoverable(segments)
	for i, dead := range open[:len(open)-1] {
		for _, f := range files {
			key := ed25519.PublicKey(f.NodeKey)
			if _, holds := f.Segments[dead.Identity]; holds && dead.Spec.Place(key) >= 0 && open[i+1].Spec.Place(key) < 0 {
				return fmt.Errorf("%w: %s has slots of epoch %d, whose recovery has removed it; add --epoch %[3]d to repeat that recovery, or leave the file out",
					consensus.ErrInvalid, recovery.Name(dead.Spec, f.NodeKey).Name, dead.Epoch)
			}
		}
	}
	return nil
}

// dialServers adds the log servers of a merge's segment that answer to the dialled ones, and notes
// the others in the merge. It also dials a server with a file, because the file may be old.
func (h *lockedHome) dialServers(ctx context.Context, store *store.Store, m *merge, files, dialled []recovery.Source) ([]recovery.Source, error) {
	servers := slices.DeleteFunc(slices.Clone(m.seg.Spec.Servers), func(server consensus.Member) bool { return hasSource(dialled, server.NodeKey) })
	if len(servers) == 0 {
		return dialled, nil
	}
	if err := h.callFrom(store.Segments()); err != nil {
		return nil, err
	}
	all, errs := make([]recovery.Source, len(servers)), make([]error, len(servers))
	var dialling sync.WaitGroup
	for i, server := range servers {
		dialling.Go(func() {
			all[i], errs[i] = recovery.Dial(func() (net.Conn, error) { return h.peers.Node.Tunnel(ctx, server, recovery.Tunnel) })
		})
	}
	dialling.Wait()
	for i, server := range servers {
		if errs[i] == nil {
			dialled = append(dialled, all[i])
		} else {
			m.miss(network.HexKey(server.NodeKey), files, fmt.Errorf("%v: %w", server, errs[i]))
		}
	}
	return dialled, ctx.Err()
}

// finish applies the unapplied items of a segment, if the sources prove that they lead to its end.
func (h *lockedHome) finish(ctx context.Context, st *store.Store, seg consensus.Segment, sources []recovery.Source) (bool, error) {
	var sealed []consensus.Digest
	var newest *consensus.SignedRecovery
	for _, s := range sources {
		switch end, ok := s.End(seg, h.catalog.VerifyEnd); {
		case !ok:
		case end.Recovery == nil:
			sealed = append(sealed, end.Seal.Digest)
		case newest == nil || end.Recovery.Count > newest.Count:
			newest = end.Recovery
		}
	}
	if newest != nil {
		return h.finishRecovered(ctx, st, *newest)
	}
	seal, found, err := h.findUnapplied(ctx, st, seg, func(v store.Verdict) bool { return v.Next != nil })
	if err != nil || !found {
		return false, err
	}
	// The members may have been lost before a server learnt of the Seal. A slot of the next segment
	// proves it too, because only a member that has applied the Seal proposes one.
	begun := slices.ContainsFunc(sources, func(s recovery.Source) bool { return s.Segments[seal.Next.Identity] })
	if !slices.Contains(sealed, seal.Entry.Digest) && (len(sealed) > 0 || !begun) {
		return false, nil
	}
	return true, h.salvage(ctx, st, seg)
}

// finishRecovered is finish for a segment that an earlier recovery has ended.
func (h *lockedHome) finishRecovered(ctx context.Context, store *store.Store, r consensus.SignedRecovery) (bool, error) {
	plan, err := store.PlanRecovery(r)
	if err != nil {
		return false, err
	}
	if ok, err := h.salvageable(ctx, store, r.Recovery, plan); err != nil || plan.Cuts() || plan.Pending && !ok {
		return false, err
	}
	if err := store.AcceptRecovery(r); err != nil || !plan.Pending {
		return err == nil, err
	}
	return true, h.salvage(ctx, store, plan.Dead)
}
