package raft

import (
	"cmp"
	"slices"

	"go.etcd.io/raft/v3"

	"ledgerd/consensus/leader"
)

// A leader hands the lead over, and a member does not campaign, in these cases:
//
//   - Its disk hangs: a write has been in progress for long. A leader proposes nothing until the
//     write ends, but its heartbeats keep the others from electing another leader.
//   - Its application lags, or it is installing a snapshot.

// fitness hands the lead over if another member is fitter. During a transfer, raft takes no
// proposals, and gives up after an election timeout. The next attempt comes several election
// timeouts later, so that repeated failures do not stop the log.
func (d *driver) fitness() {
	if d.role != raft.StateLeader {
		return
	}
	if d.node.Ticks < d.transfers {
		return
	}
	if to := d.fitter(); to != 0 {
		d.logger.Warn("raft lead is handed over", "segment", d.seg.Epoch, "from", d.self, "to", to, "lag", d.lag(), "hangs", d.hangs())
		d.transfers = d.node.Ticks + 4*uint64(d.opts.ElectionTicks)
		d.rn.TransferLeader(to)
		d.observe()
	}
}

// hangs reports whether a write of this node has been in progress for more than an election
// timeout. Frames tell the other members.
func (d *driver) hangs() bool {
	return d.writing != nil && d.node.Ticks-d.begun > uint64(d.opts.ElectionTicks)
}

func (d *driver) lags() bool { return d.reportedLag() > d.opts.MaxLag }

// reportedLag is the lag in this node's frames. During an install it is too large for a leader.
func (d *driver) reportedLag() uint64 {
	if d.install != nil {
		return leader.LagInstalling
	}
	return d.lag()
}

func (d *driver) lag() uint64 {
	unapplied := uint64(0)
	if d.commit > d.log.position.Applied {
		unapplied = d.commit - d.log.position.Applied
	}
	return d.appLag + unapplied
}

// fitter returns a member that should lead in this leader's place, or 0. Among the fit members that
// were heard of recently, it chooses the one that holds most of the log.
//
// A leader whose disk hangs stays unless a quorum of the members has working disks, because
// otherwise nobody could order. The others have one more election timeout to report that their
// disks hang too, since one cause may block all disks.
func (d *driver) fitter() uint64 {
	stuck := d.hangs() && d.node.Ticks-d.begun > 2*uint64(d.opts.ElectionTicks)
	if !stuck && !d.lags() {
		return 0
	}
	var able, current []uint64 // current: the able ones without lag
	for _, id := range d.voters {
		if p := d.peers[id]; p != nil && d.node.Heard(p.Peer, 2*d.opts.ElectionTicks) && !p.Hangs {
			if able = append(able, id); p.Lag <= d.opts.MaxLag {
				current = append(current, id)
			}
		}
	}
	if stuck && len(able) <= len(d.voters)/2 {
		return 0
	}
	if stuck && len(current) == 0 {
		current = slices.DeleteFunc(able, func(id uint64) bool { return d.peers[id].Lag == leader.LagInstalling })
	}
	if len(current) == 0 {
		return 0
	}
	progress := d.rn.Status().Progress
	return slices.MaxFunc(current, func(a, b uint64) int { return cmp.Compare(progress[a].Match, progress[b].Match) })
}

// maxSkipped is how many campaigns in a row a lagging node leaves to others.
const maxSkipped = 3

// fit reports whether this node may campaign.
//
// A node whose application lags leaves campaigns to others, but not for ever: all applications may
// lag, or only this node's raft log may have certain entries. The node then leads until it can hand
// over, which first brings the next leader up to date. A node whose disk hangs never campaigns,
// because it could not store its own vote. Nor does a node with a fence. A node that is installing a
// snapshot counts as lagging once its raft log has reached the snapshot; before that it cannot win.
func (d *driver) fit() bool {
	if i := d.install; i != nil && !d.log.has(i.entryID) || d.hangs() || d.log.fence != nil || d.log.unplaced() {
		return false
	}
	if len(d.voters) == 1 || !d.lags() || d.refused >= maxSkipped {
		return true
	}
	d.refused++
	d.logger.Warn("raft campaign is left to others", "segment", d.seg.Epoch, "member", d.node.Name(d.self), "lag", d.lag())
	return false
}
