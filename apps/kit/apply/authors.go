package apply

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"math"
	"slices"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
)

// restrictedIn says for each node of the last segment whether it lacks the right to administer app.
func restrictedIn(segments []consensus.Segment, app string) map[string]bool {
	last, restricted := segments[len(segments)-1], make(map[string]bool)
	params := consensus.Params(segments, access.App, last.Epoch)
	for _, m := range slices.Concat(last.Spec.Members, last.Spec.Observers) {
		restricted[m.String()] = !access.NodeRights(params, m.String()).Allows(app, access.Admin)
	}
	return restricted
}

// authorOf returns Command.Author and Command.Origin for a record of app with some commands, or for a tick.
// The error is an errMalformed if no member answers for the record, or an ErrNotWriter. The author of
// a forwarded record must be a writer too, because it could name any origin.
func authorOf(w *apps.Writers, r *consensus.Record, app apps.App, commands [][]byte) (author, origin string, err error) {
	if !w.Spec.HasAuthors() && !r.Forwarded() {
		return "", "", nil
	}
	m, signed := w.Spec.MemberByID(r.Author)
	switch tick := r.App == consensus.AppClock; {
	case !signed, tick && r.Forwarded(): // only members tick
		return "", "", fmt.Errorf("%w: no member answers for it", errMalformed)
	case r.Forwarded():
		origin, err = w.Node(r.Origin)
	case tick || resigns(app, commands):
		return m.String(), "", nil
	}
	return m.String(), origin, cmp.Or(err, w.Member(m.String()), w.Forwards(m.String(), origin))
}

func resigns(app apps.App, commands [][]byte) bool {
	r, ok := app.(apps.RoleHolder)
	return ok && len(commands) == 1 && r.Resigns(commands[0])
}

// mayPropose returns the ErrNotWriter for which a record of this node would be void.
func (p *Applier) mayPropose(r *consensus.Record, commands [][]byte) error {
	check := func(w *apps.Writers) (err error) {
		if r.Forwarded() { // it has no author yet
			_, err = w.Node(r.Origin)
		} else if _, _, err = authorOf(w, r, p.app, commands); errors.Is(err, errMalformed) {
			return nil // the record is of another segment
		}
		return err
	}
	if check(p.newest.Load().writers) == nil {
		return nil
	}
	w := p.limitsIn(math.MaxUint64).writers // the applier may not have read the last Seal
	err, self := check(w), r.Origin
	if m, signed := w.Spec.MemberByID(r.Author); signed && !r.Forwarded() {
		self = m.NodeKey
	}
	if err != nil && p.wasWriter(self) {
		return apps.Classify(apps.ErrFormerWriter, err)
	}
	return err
}

// wasWriter reports whether a node could write in an earlier segment. An observer gets that right only
// in a segment that sets a parameter.
func (p *Applier) wasWriter(node ed25519.PublicKey) bool {
	segments := p.dispatcher.log.Segments()
	for i, s := range segments[:len(segments)-1] {
		if _, member := s.Spec.Member(node); (member || len(s.Spec.Apps[p.name]) > 0) && apps.MayWrite(segments[:i+1], p.name, node) == nil {
			return true
		}
	}
	return false
}

// append appends a record that has passed mayPropose. If the members refuse it, they have learnt of
// this node's removal first.
func (h *Dispatcher) append(ctx context.Context, r consensus.Record) (consensus.LSN, error) {
	lsn, err := h.log.Append(ctx, r)
	if r.Forwarded() && errors.Is(err, consensus.ErrRefused) && !errors.Is(err, consensus.ErrUnknownFate) {
		err = apps.Classify(apps.ErrFormerWriter, err)
	}
	return lsn, err
}

// organised reports whether the last segment has organisations. A network never loses them.
func (p *Applier) organised() bool {
	if len(p.newest.Load().writers.Spec.Organisations) > 0 {
		return true
	}
	segments := p.dispatcher.log.Segments() // the applier may not have read the last Seal
	return len(segments[len(segments)-1].Spec.Organisations) > 0
}
