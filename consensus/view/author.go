package view

import (
	"fmt"

	"ledgerd/consensus"
)

// authors names the members that answer for entries.
type authors struct {
	seg       consensus.Segment // of the last entry
	observers bool              // they may write there
}

// of returns the name of the member that answers for an entry; "" in a segment without authors. The
// error is an errMalformed if no member does, or an ErrObserver. Entries are app's own or ticks, and
// come in the order of the log.
func (a *authors) of(log Log, app string, e consensus.Entry) (string, error) {
	if a.seg.Epoch != e.Epoch {
		chain := log.Segments()[:e.Epoch]
		a.seg, a.observers = chain[e.Epoch-1], ObserversWrite(chain, app) == nil
	}
	if e.Record.Forwarded && (!a.observers || e.Record.App != app) { // only members tick
		return "", ErrObserver
	}
	if !a.seg.Spec.HasAuthors() {
		return "", nil
	}
	m, ok := a.seg.Spec.MemberByID(e.Record.Author)
	if !ok {
		return "", fmt.Errorf("%w: no member answers for it", errMalformed)
	}
	return m.String(), nil
}
