package request

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/node/specs"
)

// Organisations is the part of a Change that concerns whole organisations.
type Organisations struct {
	Add    []Applicant
	Remove []string
	Heir   string // of the removed organisations; may be "" if only one stays
	// Assign has nodes and administrators by name, each with its next organisation, which may be new.
	Assign map[string]string
	// Claims has new nodes by name, each with the organisation that its card names.
	Claims map[string]string
	// Accounts replaces consensus.Organisation.Accounts, by organisation.
	Accounts map[string][]string
	// Founders has the accounts in the cards of the genesis, by member. They go to the members'
	// organisations when a network gets its first ones.
	Founders map[string]string
}

// An Applicant is what one card brings to a new organisation.
type Applicant struct {
	Organisation string
	Member       network.Member
	Admin        network.HexKey // gets the member's name
	Account      string         // "": none
	Client       string         // the name of its first client
	Certificate  string         // of that client, in PEM
}

// expand returns the change with all that follows from the organisations that join and leave: nodes,
// bans and administrators.
func (c Change) expand(segments []consensus.Segment) (Change, error) {
	o, last := c.Organisations, segments[len(segments)-1].Spec
	switch unorganised := len(last.Organisations) == 0; {
	case unorganised && (len(o.Add)+len(o.Remove) > 0 || len(o.Assign)+len(o.Accounts) > 0 && !c.Upgrade):
		return c, errors.New("the network has no organisations yet; it gets them by a request with --upgrade")
	case o.Heir != "" && len(o.Remove) == 0:
		return c, errors.New("--heir needs --remove-organisation")
	case len(o.Add)+len(o.Remove) == 0:
		return c, nil
	case len(c.Admins) == 0:
		c.Admins = network.Administrators(last)
	}
	c.Admins, c.Add, c.Remove, c.Ban = slices.Clone(c.Admins), slices.Clone(c.Add), slices.Clone(c.Remove), slices.Clone(c.Ban)
	for _, name := range o.Remove {
		leaver, known := last.Organisation(name)
		if !known {
			return c, unknownOrganisation(last, name)
		}
		for _, node := range leaver.Nodes {
			if o.Assign[node] == "" && !slices.Contains(c.Remove, node) {
				c.Remove = append(c.Remove, node)
			}
		}
		c.Admins = slices.DeleteFunc(c.Admins, func(a network.Administrator) bool {
			return slices.Contains(leaver.Admins, a.Name) && o.Assign[a.Name] == ""
		})
		c.Ban = append(c.Ban, o.keysOf(segments, name)...)
	}
	for _, a := range o.Add {
		if _, known := last.Organisation(a.Organisation); known {
			return c, fmt.Errorf("the network has an organisation %s already; --add gives it another member", a.Organisation)
		}
		c.Add, c.Admins = append(c.Add, a.Member), append(c.Admins, network.Administrator{Name: a.Member.Name, Key: a.Admin})
	}
	if len(c.Admins) == 0 {
		return c, errors.New("no administrators are left; name new ones with --admin")
	}
	return c, nil
}

func unknownOrganisation(s consensus.Spec, name string) error {
	var known []string
	for _, o := range s.Organisations {
		known = append(known, o.Name)
	}
	return fmt.Errorf("%q is not an organisation; the organisations are %s", name, strings.Join(known, ", "))
}

// keysOf returns the node keys that an organisation was the last to have, in hexadecimal. That includes
// its former machines, because a former member may read the log until it is banned.
func (o Organisations) keysOf(segments []consensus.Segment, organisation string) (keys []string) {
	seen := make(map[string]bool)
	var organised consensus.Spec // for segments without organisations, the first one with them
	for i, seg := range slices.Backward(segments) {
		if len(seg.Spec.Organisations) > 0 {
			organised = seg.Spec
		}
		for _, m := range seg.Spec.All() {
			key, owner := hex.EncodeToString(m.NodeKey), organised.OrganisationOf(m.Name)
			if len(seg.Spec.Organisations) == 0 && len(organised.Organisations) == 1 {
				owner = organised.Organisations[0].Name
			} else if len(seg.Spec.Organisations) == 0 {
				owner = cmp.Or(owner, m.Name) // see first
			}
			if moves := i == len(segments)-1 && o.Assign[m.Name] != ""; owner == organisation && !seen[key] && !moves {
				keys = append(keys, key)
			}
			seen[key] = true
		}
	}
	return keys
}

// apply gives next its organisations. It has its nodes, administrators and applications already.
func (o Organisations) apply(catalog specs.Catalog, segments []consensus.Segment, next *consensus.Spec) error {
	last := segments[len(segments)-1].Spec
	if len(last.Organisations) == 0 {
		last = o.first(segments, *next)
	}
	all := &next.Organisations
	for _, was := range last.Organisations {
		if !slices.Contains(o.Remove, was.Name) {
			*all = append(*all, consensus.Organisation{Name: was.Name, Accounts: slices.Clone(was.Accounts)})
		}
	}
	if err := o.distribute(segments, last, next); err != nil {
		return err
	}
	chain := hasChain(catalog, *next)
	for _, a := range o.Add {
		joins := specs.EnsureOrganisation(all, a.Organisation)
		if chain && a.Account != "" {
			joins.Accounts = append(joins.Accounts, a.Account)
		}
		if next.Runs(access.App) {
			joins.Clients = with(joins.Clients, a.Client, a.Certificate)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(o.Accounts)) {
		if _, known := next.Organisation(name); !known {
			return unknownOrganisation(*next, name)
		} else if !chain {
			return errors.New("the network has no chain, so its organisations have no accounts")
		}
		specs.EnsureOrganisation(all, name).Accounts = o.Accounts[name]
	}
	if err := o.bequeath(segments, next); err != nil {
		return err
	}
	for _, param := range staleAllowances(segments, *next) {
		set, _ := consensus.DecodeParams(next.Apps[access.App]) // Change.applications has encoded them
		next.Apps[access.App] = consensus.EncodeParams(with(set, param, ""))
	}
	return nil
}

// staleAllowances returns the parameters access.allow.NODE that next does not set, although the node's
// organisation leaves, or another organisation's node takes the name. It also returns the policy of an
// organisation that leaves.
func staleAllowances(segments []consensus.Segment, next consensus.Spec) (stale []string) {
	set, _ := consensus.DecodeParams(next.Apps[access.App]) // invalid ones set nothing
	params := consensus.Params(segments, access.App, segments[len(segments)-1].Epoch)
	for _, param := range slices.Sorted(maps.Keys(params)) {
		kind, name, own := strings.Cut(param, ".")
		if _, given := set[param]; given || !own || params[param] == "" || !next.Runs(access.App) {
			continue
		}
		if kind == access.PolicyParam {
			if next.HeirOf(name) != "" {
				stale = append(stale, param)
			}
			continue
		}
		is, stays := consensus.Spec{Members: next.All()}.MemberByName(name)
		for _, seg := range slices.Backward(segments) {
			if was, known := (consensus.Spec{Members: seg.Spec.All()}).MemberByName(name); known {
				owner := seg.Spec.OrganisationOf(name)
				if !is.NodeKey.Equal(was.NodeKey) && (next.HeirOf(owner) != "" || stays && next.OrganisationOf(name) != owner) {
					stale = append(stale, param)
				}
				break
			}
		}
	}
	return stale
}

func with(m map[string]string, key, value string) map[string]string {
	all := map[string]string{}
	maps.Copy(all, m)
	all[key] = value
	return all
}

// first returns next with the first organisations of a network. With Assign, each member that it omits
// is an organisation of its own. Among several organisations, so is each former member: its clients'
// names and its administrator then have an owner that a later request can remove.
func (o Organisations) first(segments []consensus.Segment, next consensus.Spec) consensus.Spec {
	all := &next.Organisations
	if *all = specs.DefaultOrganisations(next); len(o.Assign) > 0 || len(*all) > 1 {
		*all = nil
		for _, m := range next.Members {
			owner := specs.EnsureOrganisation(all, cmp.Or(o.Assign[m.Name], m.Name))
			owner.Nodes = append(owner.Nodes, m.Name)
		}
	}
	for _, seg := range segments {
		for _, m := range seg.Spec.Members {
			if len(*all) > 1 && next.OrganisationOf(m.Name) == "" {
				specs.EnsureOrganisation(all, m.Name).Nodes = append(specs.EnsureOrganisation(all, m.Name).Nodes, m.Name)
			}
		}
	}
	for _, name := range next.AdminNames {
		if owner := next.OrganisationOf(name); owner != "" {
			specs.EnsureOrganisation(all, owner).Admins = append(specs.EnsureOrganisation(all, owner).Admins, name)
		}
	}
	for _, m := range next.Members {
		if account := o.Founders[m.Name]; account != "" {
			owner := specs.EnsureOrganisation(all, next.OrganisationOf(m.Name))
			owner.Accounts = append(owner.Accounts, account)
		}
	}
	return next
}

// distribute gives the nodes and the administrators of next to their organisations.
func (o Organisations) distribute(segments []consensus.Segment, last consensus.Spec, next *consensus.Spec) error {
	assigned := o.Assign
	for _, a := range o.Add {
		assigned = with(assigned, a.Member.Name, a.Organisation)
	}
	for _, name := range slices.Sorted(maps.Keys(assigned)) {
		if _, err := find(next.All(), name); err != nil && !slices.Contains(next.AdminNames, name) {
			return fmt.Errorf("%q cannot belong to %s: it would be neither a node nor an administrator", name, assigned[name])
		}
	}
	sole := "" // takes every new node and administrator
	if len(last.Organisations) == 1 && len(o.Remove) == 0 {
		sole = last.Organisations[0].Name
	}
	for i, m := range next.All() {
		owner := cmp.Or(assigned[m.Name], o.ownerOf(segments, last, m))
		if claim := o.Claims[m.Name]; claim != "" && claim != owner && assigned[m.Name] == "" {
			return fmt.Errorf("the card of %v names the organisation %s, but that node belongs to %s; say which is right with --organisation", m, claim, owner)
		}
		if _, known := last.Find(m.NodeKey); !known || i < len(next.Members) {
			owner = cmp.Or(owner, sole)
		}
		if i < len(next.Members) {
			owner = cmp.Or(owner, m.Name)
		}
		if owner != "" {
			to := specs.EnsureOrganisation(&next.Organisations, owner)
			to.Nodes = append(to.Nodes, m.Name)
		}
	}
	for i, name := range next.AdminNames {
		owner := cmp.Or(assigned[name], last.OrganisationOfAdmin(last.AdminName(next.Admins[i])), last.OrganisationOfAdmin(name))
		if namesake, _ := next.Organisation(name); !slices.Contains(last.AdminNames, name) {
			owner = cmp.Or(owner, next.OrganisationOf(name), namesake.Name, sole)
		}
		if name != "" && owner != "" {
			to := specs.EnsureOrganisation(&next.Organisations, owner)
			to.Admins = append(to.Admins, name)
		}
	}
	return nil
}

// ownerOf returns the organisation that a node has, claims or had, unless that organisation has left.
func (o Organisations) ownerOf(segments []consensus.Segment, last consensus.Spec, m consensus.Member) string {
	if owner := last.OrganisationOf(m.Name); owner != "" && !slices.Contains(o.Remove, owner) {
		return owner
	} else if o.Claims[m.Name] != "" {
		return o.Claims[m.Name]
	}
	for _, seg := range slices.Backward(segments) {
		if was, known := seg.Spec.Find(m.NodeKey); known {
			owner, _ := last.Organisation(seg.Spec.OrganisationOf(was.Name))
			return owner.Name
		}
	}
	return ""
}

// bequeath makes the heir inherit from the organisations that leave.
func (o Organisations) bequeath(segments []consensus.Segment, next *consensus.Spec) error {
	if len(o.Remove) == 0 {
		return nil
	}
	if len(next.Organisations) == 1 {
		o.Heir = cmp.Or(o.Heir, next.Organisations[0].Name)
	}
	heirs := specs.MembersOf(*next, o.Heir)
	if o.Heir == "" {
		return fmt.Errorf("--heir is missing: the organisation that gets the names and the data of %s", strings.Join(o.Remove, " and "))
	} else if len(heirs) == 0 {
		return fmt.Errorf("the heir %q would not be an organisation with a member", o.Heir)
	}
	specs.EnsureOrganisation(&next.Organisations, o.Heir).Inherits = slices.Compact(slices.Sorted(slices.Values(o.Remove)))
	last := segments[len(segments)-1]
	leaves := func(node string) bool {
		return slices.Contains(o.Remove, last.Spec.OrganisationOf(node)) && o.Assign[node] == ""
	}
	for app, raw := range next.Apps {
		// Parameters must not name a node that has left. If the last writing member leaves, the heir writes.
		set, _ := consensus.DecodeParams(raw) // Change.applications has encoded them
		writers := strings.Split(consensus.Params(segments, app, last.Epoch)[apps.WritersParam], ",")
		if _, given := set[apps.WritersParam]; given || !slices.ContainsFunc(writers, leaves) {
			continue
		}
		writers = slices.DeleteFunc(writers, leaves)
		set[apps.WritersParam] = strings.Join(writers, ",")
		if len(writers) == 0 || apps.CheckWriters(*next, app, set) != nil {
			set[apps.WritersParam] = strings.Join(append(writers, heirs...), ",")
		}
		next.Apps[app] = consensus.EncodeParams(set)
	}
	return nil
}

// threshold returns the threshold of next after organisations have joined or left. The default stays the
// default, and all administrators stay all. Another number stays as it is.
func (o Organisations) threshold(last, next consensus.Spec) int {
	switch {
	case len(o.Add)+len(o.Remove) == 0:
	case last.Threshold == specs.DefaultThreshold(last):
		return specs.DefaultThreshold(next)
	case last.Threshold == len(last.Admins):
		return len(next.Admins)
	}
	return last.Threshold
}
