package apply

import (
	"cmp"
	"slices"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// A Trail is the audit trail of one application on one node. An applier calls Resume, then Record or LeaveGap for
// the entries that only its state has, then Follow, and then Record for each batch.
type Trail interface {
	// Resume returns the LSN up to which the trail has the log, or false if there is no trail yet.
	Resume() (through consensus.LSN, exists bool)
	// Record notes the commands of whole entries, unless the trail has them. results is nil if it is lost.
	// It returns the number of bytes that it has added.
	Record(commands []apps.Command, results []any) (bytes int)
	// LeaveGap notes that the trail lacks everything up to and including an LSN.
	LeaveGap(through consensus.LSN)
	// Follow says that from now on Record has got all commands up to the result of applied.
	Follow(applied func() consensus.LSN)
}

// Aborted reports whether an applied command is a part of an atomic transaction that has not committed. For
// an application that Casts, it is always true, because such a command takes effect later.
func Aborted(c *apps.Command) bool {
	vote, isPart := c.Vote.(*pendingVote)
	return isPart && (vote.refusal != nil || !vote.agreed)
}

// resumeTrail closes the distance between the trail and a state that is ahead of it, as after a crash. So the
// trail needs no write before an answer to a client. The log has these commands, but not their results.
func (p *Applier) resumeTrail() error {
	t := p.opts.Trail
	if t == nil {
		return nil
	}
	last, _ := p.app.LastEntry()
	through, exists := t.Resume()
	lost := min(last, p.dispatcher.log.Trimmed())
	if !exists { // the whole log could take hours
		lost = last
	}
	t.LeaveGap(lost)
	var in limits
	for through = max(through, lost); through < last; {
		groups, err := p.dispatcher.readGroups(p.running, p.name, through+1)
		if p.running.Err() != nil {
			return p.running.Err()
		} else if err != nil {
			p.dispatcher.opts.Logger.Warn("the audit trail gets a gap", "app", p.name, "lsn", uint64(through+1), "err", err)
			t.LeaveGap(last)
			break
		}
		for _, e := range slices.Concat(groups...) {
			switch through = e.LSN; {
			case e.LSN > last || !consensus.Names(e.Record.App, p.name):
			case e.Record.Dropped != nil:
				t.LeaveGap(e.LSN)
			default:
				if in.epoch != e.Epoch {
					in = p.limitsIn(e.Epoch)
				}
				t.Record(p.commandsIn(&e, in.writers), nil)
			}
		}
	}
	t.Follow(p.Applied)
	return nil
}

// commandsIn returns the application's commands in an entry with their clients. A void record has none.
func (p *Applier) commandsIn(e *consensus.Entry, w *apps.Writers) (commands []apps.Command) {
	var payloads [][]byte
	named := e.Record.Payload
	switch {
	case consensus.IsAtomic(e.Record.App):
		parts, _ := PartsOf(e.Record)
		payloads = parts[p.name]
		named, _ = cutField(named)
	case p.opts.Unbatched:
		return []apps.Command{{Entry: e, Payload: e.Record.Payload}}
	default:
		payloads, _, _ = decodeRecord(named)
	}
	if _, _, err := authorOf(w, &e.Record, nil, nil); cmp.Or(err, checkClaims(named, &w.Spec)) != nil {
		return nil
	}
	for _, payload := range payloads {
		commands = append(commands, apps.Command{Entry: e, Payload: payload})
	}
	nameClients(commands, named)
	return commands
}
