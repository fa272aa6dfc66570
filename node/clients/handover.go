package clients

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/node/specs"
)

// FirstRights are the rights of an organisation's first client.
const FirstRights = "*:admin"

// A handover is what the start of one segment does to the table. A segment begins without a command of
// this application. So the machine catches up with the handovers before each command, and Read does the
// same with its copy. The JSON form enters the state hash.
type handover struct {
	Epoch consensus.Epoch `json:"epoch"`
	// First names all organisations if the previous segment had none, or did not run this application.
	First []string `json:"first,omitempty"`
	// Moves has the members that take their clients to another organisation, with that organisation.
	Moves map[string]string `json:"moves,omitempty"`
	// Leaves has the nodes that are no members any more. Their clients stay with their organisations.
	Leaves []string `json:"leaves,omitempty"`
	// Heirs has the organisations that leave, each with its heir.
	Heirs map[string]string `json:"heirs,omitempty"`
	// Homes has, by organisation, the member that takes the clients that have none.
	Homes   map[string]string `json:"homes,omitempty"`
	Clients []access.Record   `json:"clients,omitempty"` // of new organisations
}

// ownership is what the machine needs of the segments up to an epoch. It reaches the machine as the
// parameter ownershipParam, because package memstate stores the parameters with each command: a node
// that restores a snapshot does not know the segments yet.
type ownership struct {
	Nodes     map[string]string `json:"nodes"` // the organisation of each member and observer; may be ""
	Handovers []handover        `json:"handovers"`
	// Writers has, by application, the organisations that write and administer it, if only some do.
	Writers map[string][]string `json:"writers,omitempty"`
}

const ownershipParam = "organisations"

// addTo returns params with ownershipParam, unless the network has no organisations.
func (o ownership) addTo(params map[string]string) map[string]string {
	if o.Nodes == nil {
		return params
	}
	text, _ := json.Marshal(o) // all fields can be encoded
	all := map[string]string{}
	maps.Copy(all, params)
	all[ownershipParam] = string(text)
	return all
}

func ownershipAt(segments []consensus.Segment, epoch consensus.Epoch) (o ownership) {
	var last consensus.Spec
	for _, seg := range segments {
		if seg.Epoch > epoch {
			break
		} else if seg.Spec.Rules[access.App] < organisedRules || len(seg.Spec.Organisations) == 0 {
			o, last = ownership{}, consensus.Spec{Members: seg.Spec.Members}
			continue
		}
		h := newHandover(last, seg)
		if len(h.First)+len(h.Moves)+len(h.Leaves)+len(h.Heirs)+len(h.Homes)+len(h.Clients) > 0 {
			o.Handovers = append(o.Handovers, h)
		}
		last = seg.Spec
	}
	if len(last.Organisations) == 0 {
		return o
	}
	o.Nodes = make(map[string]string)
	for _, m := range slices.Concat(last.Members, last.Observers) {
		o.Nodes[m.Name] = last.OrganisationOf(m.Name)
	}
	policies := access.PoliciesOf(segments[:min(int(epoch), len(segments))])
	o.Writers = make(map[string][]string)
	for app := range last.Apps {
		var writers []string
		for _, one := range last.Organisations {
			if policies.HasWriter(one.Name, app) && policies.OfOrganisation(one.Name).Allows(app, access.Admin) {
				writers = append(writers, one.Name)
			}
		}
		if len(writers) > 0 && len(writers) < len(last.Organisations) {
			o.Writers[app] = writers
		}
	}
	return o
}

func newHandover(last consensus.Spec, seg consensus.Segment) handover {
	next := seg.Spec
	h := handover{Epoch: seg.Epoch, Moves: map[string]string{}, Heirs: map[string]string{}, Homes: map[string]string{}}
	for _, was := range last.Members {
		switch is, stays := next.MemberByName(was.Name); {
		case stays && next.OrganisationOf(is.Name) == last.OrganisationOf(is.Name):
		case stays && (is.NodeKey.Equal(was.NodeKey) || is.ID == was.ID && len(last.Organisations) == 0):
			h.Moves[is.Name] = next.OrganisationOf(is.Name)
		default: // a namesake in another organisation is another node
			h.Leaves = append(h.Leaves, was.Name)
		}
	}
	for _, o := range next.Organisations {
		members := specs.MembersOf(next, o.Name)
		if len(last.Organisations) == 0 {
			h.First = append(h.First, o.Name)
		}
		if len(last.Members) == 0 { // the clients of the genesis
			for _, member := range members {
				h.Moves[member] = o.Name
			}
		}
		for _, name := range o.Inherits {
			h.Heirs[name] = o.Name
		}
		if len(members) > 0 && (len(o.Clients) > 0 || !slices.Equal(members, specs.MembersOf(last, o.Name))) {
			h.Homes[o.Name] = members[0]
		}
		h.Clients = append(h.Clients, firstClients(o)...)
	}
	return h
}

// firstClients returns the records of Organisation.Clients, without a member.
func firstClients(o consensus.Organisation) (all []access.Record) {
	rights, _ := access.ParseRights(FirstRights) // a constant
	for _, name := range slices.Sorted(maps.Keys(o.Clients)) {
		all = append(all, access.Record{Name: name, Organisation: o.Name, Rights: rights, Credentials: []access.Credential{{Certificate: o.Clients[name]}}})
	}
	return all
}

// follow applies the handovers after an epoch to a table, and returns the epoch of the last handover.
func (o ownership) follow(table access.Table, after consensus.Epoch) consensus.Epoch {
	for _, h := range o.Handovers {
		if h.Epoch <= after {
			continue
		}
		for _, r := range h.Clients { // the administrators overrule an organisation that has taken the name
			table[r.Name] = r
		}
		for name, r := range table {
			table[name] = h.apply(r)
		}
		after = h.Epoch
	}
	for node, owner := range o.Nodes {
		if name := access.AnonymousAt(node); owner != "" && table[name].Organisation != owner {
			delete(table, name) // from before the node had this owner
		}
	}
	return after
}

// checkAnonymous refuses a change to the anonymous client of another organisation's node.
func (o ownership) checkAnonymous(name, member string) error {
	if node, anonymous := strings.CutPrefix(name, access.AnonymousAt("")); anonymous && o.Nodes[node] != "" && o.Nodes[node] != o.Nodes[member] {
		return fmt.Errorf("%w: the node %s belongs to the organisation %s", access.ErrDenied, node, o.Nodes[node])
	}
	return nil
}

// claim takes the name of an application from an organisation that cannot administer it, if one that can
// adds that name. PostgreSQL's superuser has such a name, and its holder would otherwise lock all out.
func (o ownership) claim(table access.Table, c access.Change, member string) {
	old, taken := table[c.Name]
	if writers := o.Writers[c.Name]; taken && c.Op == access.Add && slices.Contains(writers, o.Nodes[member]) && !slices.Contains(writers, old.Organisation) {
		delete(table, c.Name)
	}
}

// apply returns a record after the handover.
func (h handover) apply(r access.Record) access.Record {
	// A revoked name has no member, so that it takes none of the room that its heir's members have.
	revoked := func(owner string) access.Record {
		return access.Record{Name: r.Name, Organisation: owner, Revoked: true}
	}
	switch {
	case h.Moves[r.Member] != "":
		r.Organisation = h.Moves[r.Member]
	case r.Organisation == "" && slices.Contains(h.First, r.Member): // the member left before there were organisations
		return revoked(r.Member)
	case r.Organisation == "" && len(h.First) > 0:
		return revoked(h.First[0])
	case h.Heirs[r.Organisation] != "":
		return revoked(h.Heirs[r.Organisation])
	case slices.Contains(h.Leaves, r.Member) && (r.Revoked || r.Name == access.AnonymousAt(r.Member)):
		return revoked(r.Organisation)
	case slices.Contains(h.Leaves, r.Member), r.Member == "" && !r.Revoked:
		r.Member = h.Homes[r.Organisation]
	}
	return r
}
