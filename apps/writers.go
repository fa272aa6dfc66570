package apps

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
)

// WritersParam is a parameter that every application has, unless it is Unbatched. It names the members
// and observers that may propose commands, with commas between them. "*" stands for all members, and
// is the default.
//
// The node that accepts a command decides who its client is, so a writer can act for any client. An
// Unbatched application does not trust that node, because its commands carry signatures.
const WritersParam = access.WritersParam

// ErrNotWriter means that a node is not among the writers of an application (WritersParam). The
// command has no effect.
var ErrNotWriter = errors.New("the node only reads")

// ErrFormerWriter is the ErrNotWriter of a node that could write in an earlier segment. Its clients have
// made no mistake, so they must get their protocol's answer for "ask another node", and no final error.
var ErrFormerWriter = fmt.Errorf("%w now", ErrNotWriter)

// FormerMember reports whether a node is a member in one of the segments, but not in the last one.
func FormerMember(segments []consensus.Segment, node ed25519.PublicKey) bool {
	in := func(s consensus.Segment) bool { _, member := s.Spec.Member(node); return member }
	return len(node) > 0 && !in(segments[len(segments)-1]) && slices.ContainsFunc(segments, in)
}

// Removed reports whether a node is a FormerMember that the last segment does not name as an observer.
func Removed(segments []consensus.Segment, node ed25519.PublicKey) bool {
	_, observes := segments[len(segments)-1].Spec.Observer(node)
	return !observes && FormerMember(segments, node)
}

// A RoleHolder is an App that gives a role to one of its writers. A member that the administrators have
// removed from the writers may still give up that role.
type RoleHolder interface {
	// Resigns reports whether a command only gives up a role. It depends on nothing but the command.
	Resigns(command []byte) bool
}

func hasMember(names []string, member string) bool {
	return slices.Contains(names, access.AllMembers) || slices.Contains(names, member)
}

// CheckWriters returns a consensus.ErrInvalid unless an application's writers in a spec include a
// member, and are all members or observers. So a removed node leaves no right to a later namesake.
func CheckWriters(spec consensus.Spec, app string, params map[string]string) error {
	value := params[WritersParam]
	if value == "" {
		return nil
	}
	if !slices.ContainsFunc(spec.Members, func(m consensus.Member) bool { return hasMember(access.WriterNames(params), m.String()) }) {
		return fmt.Errorf("%w: %s.%s names no member: %s", consensus.ErrInvalid, app, WritersParam, value)
	}
	nodes := slices.Concat(spec.Members, spec.Observers)
	for _, name := range access.WriterNames(params) {
		if name != access.AllMembers && !slices.ContainsFunc(nodes, func(m consensus.Member) bool { return m.String() == name }) {
			return fmt.Errorf("%w: %s.%s=%s: %q would be neither a member nor an observer; set the parameter without it", consensus.ErrInvalid, app, WritersParam, value, name)
		}
	}
	return nil
}

// MayWrite returns an ErrNotWriter unless a node may propose to an application in the last of the
// segments. The application is not Unbatched.
func MayWrite(segments []consensus.Segment, app string, node ed25519.PublicKey) error {
	_, err := WritersOf(segments, app).Node(node)
	return err
}

// Writers are the nodes that may write to an application in one segment. WritersParam names
// them, and their policies must let them.
type Writers struct {
	app      string
	Spec     consensus.Spec
	Policies *access.Policies
	names    []string
	// AnyOrigin admits all named observers. It is for the parts of an Unbatched application, which has no
	// WritersParam.
	AnyOrigin bool
}

// WritersOf returns the writers of an application in the last of the segments.
func WritersOf(segments []consensus.Segment, app string) *Writers {
	last := segments[len(segments)-1]
	return &Writers{app: app, Spec: last.Spec, Policies: access.PoliciesOf(segments), names: access.WriterNames(consensus.Params(segments, app, last.Epoch))}
}

// Node returns the name of a writer, or an ErrNotWriter.
func (w *Writers) Node(key ed25519.PublicKey) (string, error) {
	if m, member := w.Spec.Member(key); member {
		return m.String(), w.Member(m.String())
	}
	m, named := w.Spec.Observer(key)
	switch {
	case !named:
		return "", fmt.Errorf("%w: this node is a restored copy, or an observer without a name in the log; write at another node", ErrNotWriter)
	case !slices.Contains(w.names, m.String()) && !w.AnyOrigin:
		return "", w.refuse("the observer " + m.String())
	}
	return m.String(), w.Forwards(m.String(), "")
}

// Member returns an ErrNotWriter unless the member with this name may write.
func (w *Writers) Member(name string) error {
	if hasMember(w.names, name) {
		return w.Forwards(name, "")
	}
	return w.refuse(name)
}

// Members returns the names of the members that may write.
func (w *Writers) Members() (names []string) {
	for _, m := range w.Spec.Members {
		if w.Member(m.String()) == nil {
			names = append(names, m.String())
		}
	}
	return names
}

// Forwards returns an ErrNotWriter unless the policies let a node sign the commands of an observer, or
// its own if observer is "".
func (w *Writers) Forwards(node, observer string) error {
	switch {
	case w.Policies.OfCommand(w.app, node, observer).Proposes():
		return nil
	case observer != "":
		return fmt.Errorf("%w: under a policy, %s writes to %s only through the members of its organisation", ErrNotWriter, observer, w.app)
	}
	return fmt.Errorf("%w: the policy or the allowance of %s has no right to write to %s", ErrNotWriter, node, w.app)
}

// PolicyOf returns the Command.Policy of a node's own commands to an application, in the last of the
// segments.
func PolicyOf(segments []consensus.Segment, app string, node ed25519.PublicKey) *access.Policy {
	m, _ := segments[len(segments)-1].Spec.Find(node)
	return access.PoliciesOf(segments).OfCommand(app, m.Name, "")
}

func (w *Writers) refuse(node string) error {
	return fmt.Errorf("%w: %s is not among %s.%s; write at another node, or let the administrators add it", ErrNotWriter, node, w.app, WritersParam)
}
