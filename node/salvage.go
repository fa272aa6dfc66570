package node

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"

	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/node/home"
	"ledgerd/node/recovery"
)

// This file finds the entries of a recovery that a stopped node has not applied: in its engine's
// promises, and in the slots of log servers and other members.

// ExportSlots writes what a stopped member has accepted and not applied, for the recovery on another
// node (recovery.Source.WriteFile). ErrInvalid if the last segment's engine needs no such file.
func ExportSlots(ctx context.Context, opts Options, to io.Writer) error {
	return withStore(ctx, opts, func(n *Node, store *consensus.Store, self ed25519.PublicKey) error {
		seg := lastOf(store)
		kind, err := n.catalog.Engine(seg.Spec.Engine)
		if err != nil {
			return err
		}
		if kind.Export == nil {
			return fmt.Errorf("%w: engine %s has no slots to merge; the status of this node is enough", consensus.ErrInvalid, kind.Name)
		}
		source := recovery.Source{Inventory: recovery.NewInventory(seg.Network, network.HexKey(self))}
		source.Segments[seg.Identity] = false
		source.Copy = func(_ consensus.Digest, to io.Writer) error {
			return kind.Export(store.EngineArea(seg.Epoch), seg, 0, to)
		}
		return source.WriteFile(to)
	})
}

// withStore calls use with the log and the public key of a stopped node.
func withStore(ctx context.Context, opts Options, use func(*Node, *consensus.Store, ed25519.PublicKey) error) (err error) {
	defer guard(&err)
	n := newNode(opts)
	defer func() { err = errors.Join(err, n.Close()) }()
	key, err := home.ReadKey(opts.Home.NodeKey())
	if err != nil {
		return err
	}
	store, err := n.openStore(ctx)
	if err != nil {
		return err
	}
	return use(n, store, key.Public().(ed25519.PublicKey))
}

func lastOf(store *consensus.Store) consensus.Segment {
	chain := store.Segments()
	return chain[len(chain)-1]
}

// mergeSlots merges the slots of the sources, and of the log servers that answer, into a stopped
// node's store. If they complete a segment that has ended, it applies them, and continues with the
// next segment. The result is about the store's last segment.
func (n *Node) mergeSlots(ctx context.Context, store *consensus.Store, sources []recovery.Source) (merged recovery.Merged, err error) {
	files := len(sources)
	for {
		seg := lastOf(store)
		kind, err := n.catalog.Engine(seg.Spec.Engine)
		if err != nil {
			return merged, err
		}
		dialled, unread, err := n.dialServers(ctx, store, sources)
		if err != nil {
			return merged, err
		}
		sources, merged = append(sources, dialled...), recovery.Merged{Unread: unread}
		for i, s := range sources {
			who := recovery.Name(seg.Spec, s.NodeKey)
			if _, ended := s.End(seg, n.catalog.VerifyEnd); ended {
				merged.Ahead = append(merged.Ahead, who)
			}
			_, holds := s.Segments[seg.Identity]
			if kind.Import == nil || !holds && seg.Spec.Place(ed25519.PublicKey(s.NodeKey)) < 0 {
				continue
			}
			switch err := s.Import(kind, store, seg); {
			case err == nil:
				merged.Read = append(merged.Read, who)
			case i < files || storageFailed(err) || ctx.Err() != nil:
				return merged, fmt.Errorf("slots of %s: %w", who.Name, err)
			default:
				merged.Unread = append(merged.Unread, fmt.Sprintf("%s: %v", who.Name, err))
			}
		}
		if len(merged.Read) == 0 {
			return merged, nil
		}
		if finished, err := n.finish(store, seg, sources); err != nil || !finished {
			return merged, err
		}
	}
}

// dialServers returns the log servers of the last segment that answer and are not among the sources.
// unread says why each other server is missing.
func (n *Node) dialServers(ctx context.Context, store *consensus.Store, sources []recovery.Source) (dialled []recovery.Source, unread []string, err error) {
	servers := slices.DeleteFunc(slices.Clone(lastOf(store).Spec.Servers), func(m consensus.Member) bool {
		return slices.ContainsFunc(sources, func(s recovery.Source) bool { return m.NodeKey.Equal(ed25519.PublicKey(s.NodeKey)) })
	})
	if len(servers) == 0 {
		return nil, nil, nil
	}
	if err := n.callFrom(store); err != nil {
		return nil, nil, err
	}
	all, errs := make([]recovery.Source, len(servers)), make([]error, len(servers))
	var dialling sync.WaitGroup
	for i, m := range servers {
		dialling.Go(func() {
			all[i], errs[i] = recovery.Dial(func() (net.Conn, error) { return n.peers.node.Tunnel(ctx, m, recovery.Tunnel) })
		})
	}
	dialling.Wait()
	for i, m := range servers {
		if errs[i] == nil {
			dialled = append(dialled, all[i])
		} else {
			unread = append(unread, fmt.Sprintf("%v: %v", m, errs[i]))
		}
	}
	return dialled, unread, ctx.Err()
}

// finish applies the unapplied items of a segment, if the sources prove that they lead to its end.
func (n *Node) finish(store *consensus.Store, seg consensus.Segment, sources []recovery.Source) (bool, error) {
	var sealed []consensus.Digest
	var newest *consensus.SignedRecovery
	for _, s := range sources {
		switch end, ok := s.End(seg, n.catalog.VerifyEnd); {
		case !ok:
		case end.Recovery == nil:
			sealed = append(sealed, end.Seal.Digest)
		case newest == nil || end.Recovery.Count > newest.Count:
			newest = end.Recovery
		}
	}
	if newest != nil {
		return n.finishRecovered(store, *newest)
	}
	seal, found, err := n.findUnapplied(store, seg, func(v consensus.Verdict) bool { return v.Next != nil })
	if err != nil || !found {
		return false, err
	}
	// The members may have been lost before a server learnt of the Seal. A slot of the next segment
	// proves it too, because only a member that has applied the Seal proposes one.
	begun := slices.ContainsFunc(sources, func(s recovery.Source) bool { return s.Segments[seal.Next.Identity] })
	if !slices.Contains(sealed, seal.Entry.Digest) && (len(sealed) > 0 || !begun) {
		return false, nil
	}
	return true, n.salvage(store, seg)
}

// finishRecovered is finish for a segment that an earlier recovery has ended.
func (n *Node) finishRecovered(store *consensus.Store, r consensus.SignedRecovery) (bool, error) {
	plan, err := store.PlanRecovery(r)
	if err != nil {
		return false, err
	}
	if ok, err := n.salvageable(store, r.Recovery, plan); err != nil || plan.Cuts() || plan.Pending && !ok {
		return false, err
	}
	if err := store.AcceptRecovery(r); err != nil || !plan.Pending {
		return err == nil, err
	}
	return true, n.salvage(store, plan.Dead)
}

// eachUnapplied calls visit with the pages of what a stopped member's engine has promised but not
// applied, while visit returns true.
func (n *Node) eachUnapplied(store *consensus.Store, seg consensus.Segment, visit func(*consensus.Replica, consensus.Unapplied) (bool, error)) error {
	kind, err := n.catalog.Engine(seg.Spec.Engine)
	if err != nil || kind.Unapplied == nil {
		return err
	}
	replica, err := store.Replica(seg.Epoch)
	if err != nil {
		return err
	}
	defer replica.Close()
	page, err := kind.Unapplied(store, seg)
	for ; err == nil; page, err = page.Rest() {
		if more, err := visit(replica, page); err != nil || !more || page.Rest == nil {
			return err
		}
	}
	return err
}

// rehearse is eachUnapplied with the sequencer's verdicts on each page. It applies nothing.
func (n *Node) rehearse(store *consensus.Store, seg consensus.Segment, visit func(consensus.Unapplied, []consensus.Verdict) bool) error {
	var judge func([]consensus.Item) []consensus.Verdict
	return n.eachUnapplied(store, seg, func(replica *consensus.Replica, page consensus.Unapplied) (bool, error) {
		if judge == nil {
			judge = replica.Rehearse()
		}
		return visit(page, judge(page.Items)), nil
	})
}

// findUnapplied returns the first verdict on an unapplied item that satisfies a condition.
func (n *Node) findUnapplied(store *consensus.Store, seg consensus.Segment, is func(consensus.Verdict) bool) (v consensus.Verdict, found bool, err error) {
	err = n.rehearse(store, seg, func(_ consensus.Unapplied, verdicts []consensus.Verdict) bool {
		if i := slices.IndexFunc(verdicts, is); i >= 0 {
			v, found = verdicts[i], true
		}
		return !found
	})
	return v, found, err
}

// salvageable reports whether a stopped member needs its unapplied items to reach the base of a
// recovery, and whether they lead to the recovered log.
func (n *Node) salvageable(store *consensus.Store, r consensus.Recovery, plan consensus.RecoveryPlan) (bool, error) {
	if !plan.Pending || plan.Cuts() {
		return false, nil
	}
	v, found, err := n.findUnapplied(store, plan.Dead, func(v consensus.Verdict) bool { return v.Kind == consensus.Data && v.LSN+1 == r.Base })
	return found && v.Next == nil && v.Entry.Digest == r.Digest && v.Entry.UnixMilli == r.UnixMilli, err
}

// salvage applies the unapplied items until the segment ends, by its Seal or at the base of the
// store's pending recovery. The segment's engine never runs again.
func (n *Node) salvage(store *consensus.Store, seg consensus.Segment) error {
	return n.eachUnapplied(store, seg, func(replica *consensus.Replica, page consensus.Unapplied) (bool, error) {
		if len(page.Items) == 0 {
			return true, nil
		}
		b := page.Batch(len(page.Items) - 1)
		b.Applied = max(b.Applied, replica.Applied()) // a restored log has no position of the engine
		_, err := replica.Apply(b)
		return lastOf(store).Epoch == seg.Epoch, err
	})
}
