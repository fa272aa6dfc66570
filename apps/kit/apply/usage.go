package apply

import (
	"ledgerd/apps"
	"ledgerd/apps/kit/apply/votes"
	"ledgerd/consensus"
	"ledgerd/consensus/usage"
)

// account gives an applied batch to the audit trail, charges its authors for the work and the stored bytes, and marks
// the entries that have changed nothing. No author pays for Batch.Meter, because any entry may meet an expiry.
func (p *Applier) account(b *apps.Batch, results []any) error {
	before := p.size.Load()
	p.noteSize()
	stored := growthBy(b.Commands, p.size.Load()-before)
	if p.opts.Trail != nil {
		stored += int64(p.opts.Trail.Record(b.Commands, results))
	}
	if p.opts.Unbatched { // its entries have several authors
		stored = 0
	}
	for i := range b.Entries {
		e := &b.Entries[i]
		var cost apps.Cost
		if p.opts.Unbatched {
			cost = b.Costs[i]
		} else {
			for _, c := range b.Commands {
				cost.Work += c.Meter.Work()
				if param := c.Meter.RefusedBy(); param != "" && c.Awaited {
					p.noteRefusal(c.Client, param)
				}
			}
		}
		p.dispatcher.opts.Usage.Applied(p.name, e, cost.Work, stored)
		// The first batch may be the rest of a group, whose beginning an entry has influenced.
		ineffective := cost.Ineffective && p.Commands() > 0 || e.Record.Dropped != nil
		if mark := p.dispatcher.opts.Ineffective; mark != nil && ineffective && p.doesWithout(e) {
			if err := mark(*e); err != nil {
				return err
			}
		}
	}
	return nil
}

// growthBy returns the part of a batch's growth, in bytes, that its commands can have caused. An expiry grows a
// state too, by its tombstones.
func growthBy(commands []apps.Command, growth int64) (charged int64) {
	for _, c := range commands {
		charged += int64(c.Meter.Used())
	}
	return max(min(growth, charged), 0)
}

// doesWithout reports whether the application takes an entry without a payload for one that has changed nothing
// (invariant 8). A segment without organisations may have nodes of ledgerd 1.0, which would stop there.
func (p *Applier) doesWithout(e *consensus.Entry) bool {
	if !p.opts.Essential || !p.opts.Unbatched {
		return false
	}
	if p.limits.epoch != e.Epoch {
		p.limits = p.limitsIn(e.Epoch)
	}
	return len(p.limits.writers.Spec.Organisations) > 0
}

// abstain passes an atomic entry without a payload. The application cannot repeat its votes, so the other
// participants must take them from the log, as after a snapshot.
func (p *Applier) abstain(lsn consensus.LSN) error {
	if p.dispatcher.verifies() {
		return nil
	}
	if err := p.dispatcher.opts.Votes.Restored(p.name, lsn); err != nil {
		return err
	}
	p.dispatcher.opts.Votes.Pass(p.name, lsn, votes.MaxTransactions)
	return nil
}

// MaxInFlight returns how many records of the application the log now takes from this node at a time, or 0
// for any number. Further ones wait.
func (p *Applier) MaxInFlight() int {
	if p.newest.Load().writers.Spec.Budgeted() {
		return usage.MaxInFlight
	}
	return 0
}
