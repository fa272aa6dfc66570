package access

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"

	"ledgerd/consensus"
)

const (
	// PolicyParam is the parameter of App with the rights of each organisation's nodes and clients.
	// The parameter PolicyParam.NAME replaces it for one organisation. Without either, an organisation
	// has all rights. ADR 040 has the reasons.
	PolicyParam = "policy"
	// OwnName stands for the organisation's name in the resources of a policy, and for the names of
	// the organisations from which it has inherited.
	OwnName = "{org}"

	// WritersParam is apps.WritersParam.
	WritersParam = "writers"
	// AllMembers stands for all members in a value of WritersParam.
	AllMembers = "*"
)

// WriterNames returns the names in an application's WritersParam.
func WriterNames(params map[string]string) []string {
	return strings.Split(cmp.Or(params[WritersParam], AllMembers), ",")
}

// Policies say what the organisations may do in one segment. They follow from the segments alone, so
// all replicas have the same. The methods may be called concurrently. The nil Policies belong to a
// network without App or without organisations, and allow everything.
type Policies struct {
	segments []consensus.Segment
	spec     consensus.Spec
	params   map[string]string // of App
	inApply  bool              // some parameter bounds the commands of nodes
	computed sync.Map          // the results of OfCommand, by its arguments
}

// PoliciesOf returns the policies in the last of the segments. It parses no rights yet.
func PoliciesOf(segments []consensus.Segment) *Policies {
	last := segments[len(segments)-1]
	if _, enforced := last.Spec.Apps[App]; !enforced || len(last.Spec.Organisations) == 0 {
		return nil
	}
	p := &Policies{segments: segments, spec: last.Spec, params: consensus.Params(segments, App, last.Epoch)}
	for name, value := range p.params {
		name, _, _ = strings.Cut(name, ".")
		p.inApply = p.inApply || value != "" && (name == PolicyParam || name == AllowParam && p.Several())
	}
	return p
}

// Several reports whether the network has more than one organisation.
func (p *Policies) Several() bool { return p != nil && len(p.spec.Organisations) > 1 }

// Has reports whether the administrators have set a policy for an organisation.
func (p *Policies) Has(organisation string) bool { return p.text(organisation) != "" }

func (p *Policies) text(organisation string) string {
	if p == nil {
		return ""
	}
	return cmp.Or(p.params[PolicyParam+"."+organisation], p.params[PolicyParam])
}

func (p *Policies) organisationOf(node string) string {
	if p == nil {
		return ""
	}
	return p.spec.OrganisationOf(node)
}

// OfOrganisation returns an organisation's policy, with its names in place of OwnName. A malformed
// policy allows nothing. The organisation "" stands for the nodes without one, which own no names.
func (p *Policies) OfOrganisation(name string) Rights {
	if !p.Has(name) {
		return NodeRights(nil, "")
	}
	template, _ := ParseRights(p.text(name))
	rights, names := Rights{list: template.list, methods: template.methods}, p.namesOf(name)
	for _, right := range template.resources {
		pattern := right.name
		if !strings.Contains(pattern, OwnName) {
			rights.resources = append(rights.resources, right)
			continue
		}
		for _, own := range names {
			right.name = strings.ReplaceAll(pattern, OwnName, own)
			rights.resources = append(rights.resources, right)
		}
	}
	return rights
}

// namesOf returns the names that an organisation owns, sorted. A name stays with its heir when a
// namesake joins, because the data under that name do.
func (p *Policies) namesOf(organisation string) []string {
	owners := make(map[string]string)
	for _, seg := range p.segments {
		for name, owner := range owners {
			owners[name] = cmp.Or(seg.Spec.HeirOf(owner), owner)
		}
		for _, o := range seg.Spec.Organisations {
			owners[o.Name] = cmp.Or(owners[o.Name], o.Name)
		}
	}
	maps.DeleteFunc(owners, func(_, owner string) bool { return owner != organisation })
	return slices.Sorted(maps.Keys(owners))
}

// OfClients returns the bound of an organisation's clients at all nodes. It is the policy, but among
// several organisations the clients only read an application whose writers include none of their nodes.
// The administrators make an exception by naming APP:write in the organisation's own policy.
func (p *Policies) OfClients(organisation string) Rights {
	rights := p.OfOrganisation(organisation)
	if !p.Several() {
		return rights
	}
	own, _ := ParseRights(p.params[PolicyParam+"."+organisation])
	most, lowered := Rights{list: []Right{{anyScope, Read}, {anyScope, Raw}, {Log, Admin}, {Metrics, Admin}}}, false
	for _, app := range slices.Sorted(maps.Keys(p.spec.Apps)) {
		if p.HasWriter(organisation, app) {
			most.list = append(most.list, Right{app, Admin})
		} else if lowered = true; slices.Contains(own.list, Right{app, Write}) {
			most.list = append(most.list, Right{app, Write})
		}
	}
	if !lowered {
		return rights
	}
	return rights.intersect(most)
}

// HasWriter reports whether an application's WritersParam names all members, or a node of an organisation.
func (p *Policies) HasWriter(organisation, app string) bool {
	if p == nil {
		return true
	}
	params := consensus.Params(p.segments, app, p.segments[len(p.segments)-1].Epoch)
	return slices.ContainsFunc(WriterNames(params), func(node string) bool {
		return node == AllMembers || organisation != "" && p.organisationOf(node) == organisation
	})
}

// OfNodes returns the rights that all of some nodes have in Apply: their organisations' policies and
// their allowances.
func (p *Policies) OfNodes(nodes ...string) Rights {
	rights := NodeRights(nil, "")
	if p == nil || !p.inApply {
		return rights
	}
	for _, node := range nodes {
		rights = rights.intersect(p.OfOrganisation(p.organisationOf(node))).intersect(NodeRights(p.params, node))
	}
	return rights
}

// OfCommand returns the policy of an application's commands that a member signs. origin is the
// observer that has sent them, or "". The result is nil if no organisation is bounded. It is also nil
// for App and for the votes on atomic commits, because every member must be able to revoke and to vote.
func (p *Policies) OfCommand(app, author, origin string) *Policy {
	if p == nil || !p.inApply || app == App || app == consensus.AppAtomic {
		return nil
	}
	key := [3]string{app, author, origin}
	if known, ok := p.computed.Load(key); ok {
		return known.(*Policy)
	}
	sender := cmp.Or(origin, author)
	policy := NewPolicy(app, p.organisationOf(sender), p.OfNodes(author, sender))
	if !policy.Whole() && policy.owner != p.organisationOf(author) { // the member could name any origin
		policy.rights = Rights{}
	}
	for _, o := range p.spec.Organisations {
		if NewPolicy(app, o.Name, p.OfOrganisation(o.Name)).Proposes() && p.HasWriter(o.Name, app) {
			policy.writers = append(policy.writers, o.Name)
		}
	}
	p.computed.Store(key, policy)
	return policy
}

// A Policy says what the sender of a command may change in one application. It is immutable. The nil
// Policy allows everything.
type Policy struct {
	app, owner string
	rights     Rights
	writers    []string
}

// NewPolicy returns the policy of a sender that belongs to an organisation and has some rights. writers
// is the result of Writers.
func NewPolicy(app, organisation string, rights Rights, writers ...string) *Policy {
	return &Policy{app, organisation, rights, writers}
}

// Writers returns the organisations that may write to the application, which divide its limits. The
// policy must not be nil, and the caller must not change the result.
func (p *Policy) Writers() []string { return p.writers }

// Whole reports whether the sender may write the whole application.
func (p *Policy) Whole() bool { return p == nil || p.rights.Allows(p.app, Write) }

// Proposes reports whether the sender's commands count at all. A right to read some resources is
// enough, because reading may change them, as it changes a consumer group.
func (p *Policy) Proposes() bool {
	return p.Whole() || slices.ContainsFunc(p.rights.resources, func(r resourceRight) bool { return r.Scope == p.app })
}

// Allows reports whether the sender has a level for a resource. The kind "" stands for the whole
// application.
func (p *Policy) Allows(level Level, kind, name string) bool {
	return p == nil || p.rights.covers(resourceRight{Right{p.app, level}, kind, name, false})
}

// AllowsPrefix is Allows for all resources whose names have a prefix.
func (p *Policy) AllowsPrefix(level Level, kind, prefix string) bool {
	return p == nil || p.rights.covers(resourceRight{Right{p.app, level}, kind, prefix, true})
}

// Owner returns the sender's organisation, or "". An application stores it with the objects that no
// right can name, such as leases and sessions.
func (p *Policy) Owner() string {
	if p == nil {
		return ""
	}
	return p.owner
}

// Owns reports whether the sender may use an object with an Owner.
func (p *Policy) Owns(owner string) bool { return p.Whole() || owner != "" && owner == p.owner }
