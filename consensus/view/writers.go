package view

import (
	"cmp"
	"crypto/ed25519"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"ledgerd/consensus"
	"ledgerd/consensus/access"
)

// WritersParam is a parameter that every application has, unless it is Unbatched. It names the members
// and observers that may propose commands, with commas between them. "*" stands for all members, and
// is the default.
//
// The node that accepts a command decides who its client is, so a writer can act for any client. An
// Unbatched application does not trust that node, because its commands carry signatures.
const WritersParam = "writers"

const allMembers = "*"

// ErrNotWriter means that a node is not among the writers of an application (WritersParam). The
// command has no effect.
var ErrNotWriter = errors.New("the node only reads")

// A Resigner is an App that gives a role to one of its writers. A member that the administrators have
// removed from the writers may still give up that role.
type Resigner interface {
	// Resigns reports whether a command only gives up a role. It depends on nothing but the command.
	Resigns(command []byte) bool
}

func writerNames(params map[string]string) []string {
	return strings.Split(cmp.Or(params[WritersParam], allMembers), ",")
}

func hasMember(names []string, member string) bool {
	return slices.Contains(names, allMembers) || slices.Contains(names, member)
}

// MemberWrites reports whether an application's parameters let a member write. The only node of a
// network without members has the name "", and writes.
func MemberWrites(params map[string]string, member string) bool {
	return member == "" || hasMember(writerNames(params), member)
}

// CheckWriters returns a consensus.ErrInvalid unless an application's writers in a spec include a
// member, and are all members or observers. So a removed node leaves no right to a later namesake.
func CheckWriters(spec consensus.Spec, app string, params map[string]string) error {
	value := params[WritersParam]
	if value == "" {
		return nil
	}
	if !slices.ContainsFunc(spec.Members, func(m consensus.Member) bool { return MemberWrites(params, m.String()) }) {
		return fmt.Errorf("%w: %s.%s names no member: %s", consensus.ErrInvalid, app, WritersParam, value)
	}
	nodes := slices.Concat(spec.Members, spec.Observers)
	for _, name := range writerNames(params) {
		if name != allMembers && !slices.ContainsFunc(nodes, func(m consensus.Member) bool { return m.String() == name }) {
			return fmt.Errorf("%w: %s.%s=%s: %q would be neither a member nor an observer; set the parameter without it", consensus.ErrInvalid, app, WritersParam, value, name)
		}
	}
	return nil
}

// MayWrite returns an ErrNotWriter unless a node may propose to an application in the last segment of
// chain. The application is not Unbatched.
func MayWrite(chain []consensus.Segment, app string, node ed25519.PublicKey) error {
	_, err := writersOf(chain, app).node(node)
	return err
}

// writers are the nodes that may write to an application in one segment.
type writers struct {
	app   string
	spec  consensus.Spec
	names []string
	// anyOrigin admits all named observers. It is for the parts of an Unbatched application, which has no
	// WritersParam.
	anyOrigin bool
}

func writersOf(chain []consensus.Segment, app string) *writers {
	last := chain[len(chain)-1]
	return &writers{app: app, spec: last.Spec, names: writerNames(Params(chain, app, last.Epoch))}
}

// restrictedIn says for each node of the last segment whether it lacks the right to administer app.
func restrictedIn(chain []consensus.Segment, app string) map[string]bool {
	last, restricted := chain[len(chain)-1], make(map[string]bool)
	params := Params(chain, access.App, last.Epoch)
	for _, m := range slices.Concat(last.Spec.Members, last.Spec.Observers) {
		restricted[m.String()] = !access.Allowance(params, m.String()).Allows(app, access.Admin)
	}
	return restricted
}

// node returns the name of a writer, or an ErrNotWriter.
func (w *writers) node(key ed25519.PublicKey) (string, error) {
	if m, member := w.spec.Member(key); member {
		return m.String(), w.member(m.String())
	}
	m, named := w.spec.Observer(key)
	switch {
	case !named:
		return "", w.refuse("an observer without a name in the log")
	case !slices.Contains(w.names, m.String()) && !w.anyOrigin:
		return "", w.refuse("the observer " + m.String())
	}
	return m.String(), nil
}

func (w *writers) member(name string) error {
	if hasMember(w.names, name) {
		return nil
	}
	return w.refuse(name)
}

func (w *writers) refuse(node string) error {
	return fmt.Errorf("%w: %s is not among %s.%s; write at another node, or let the administrators add it", ErrNotWriter, node, w.app, WritersParam)
}

// of returns Command.Author and Command.Origin for a record of app with some commands, or for a tick.
// The error is an errMalformed if no member answers for the record, or an ErrNotWriter. The author of
// a forwarded record must be a writer too, because it could name any origin.
func (w *writers) of(r *consensus.Record, app App, commands [][]byte) (author, origin string, err error) {
	if !w.spec.HasAuthors() && !r.Forwarded() {
		return "", "", nil
	}
	m, signed := w.spec.MemberByID(r.Author)
	switch tick := r.App == consensus.AppClock; {
	case !signed, tick && r.Forwarded(): // only members tick
		return "", "", fmt.Errorf("%w: no member answers for it", errMalformed)
	case r.Forwarded():
		origin, err = w.node(r.Origin)
	case tick || resigns(app, commands):
		return m.String(), "", nil
	}
	return m.String(), origin, cmp.Or(err, w.member(m.String()))
}

func resigns(app App, commands [][]byte) bool {
	r, ok := app.(Resigner)
	return ok && len(commands) == 1 && r.Resigns(commands[0])
}

// mayPropose returns the ErrNotWriter for which a record of this node would be void.
func (p *Player) mayPropose(r *consensus.Record, commands [][]byte) error {
	check := func(w *writers) (err error) {
		if r.Forwarded() { // it has no author yet
			_, err = w.node(r.Origin)
		} else if _, _, err = w.of(r, p.app, commands); errors.Is(err, errMalformed) {
			return nil // the record is of another segment
		}
		return err
	}
	if check(p.newest.Load().writers) == nil {
		return nil
	}
	return check(p.shareIn(math.MaxUint64).writers) // the player may not have read the last Seal
}
