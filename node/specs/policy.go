package specs

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/consensus/network"
)

// The words that ExpandPolicies replaces in a policy.
const (
	DefaultPolicy = "default"
	OpenPolicy    = "all"
)

// sharedName is the name of the part that the applications' default policies give to all.
const sharedName = "shared"

// Distrustful reports whether a spec has several organisations, and an engine that expects some to lie.
func Distrustful(s consensus.Spec) bool {
	return s.Faults == consensus.ByzantineFaults && len(s.Organisations) > 1
}

// policyParams returns the names of the policies among the parameters of access.App, sorted.
func policyParams(params map[string]string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(params)), func(name string) bool {
		kind, _, _ := strings.Cut(name, ".")
		return kind != access.PolicyParam
	})
}

// ExpandPolicies returns parameters of access.App with rights in place of the words DefaultPolicy and
// OpenPolicy. So the administrators sign the rights themselves, and no later program can change them.
// The default covers all applications of the catalog, because a network may add them later.
func (c Catalog) ExpandPolicies(params map[string]string) map[string]string {
	usual := []string{"*:raw", access.Log + ":admin", access.Metrics + ":admin"}
	for _, name := range c.AppNames() {
		kind, _ := c.App(name)
		usual = append(usual, cmp.Or(kind.DefaultPolicy, name+":read"))
	}
	meanings := map[string]string{DefaultPolicy: strings.Join(usual, ","), OpenPolicy: access.NodeRights(nil, "").String()}
	params = maps.Clone(params)
	for _, name := range policyParams(params) {
		words := strings.Split(params[name], ",")
		for i, word := range words {
			words[i] = cmp.Or(meanings[word], word)
		}
		params[name] = strings.Join(words, ",")
	}
	return params
}

// CompletePolicies gives a new network the default policy if it is Distrustful and has no other.
func (c Catalog) CompletePolicies(n *network.Config) {
	if _, enforced := n.Applications[access.App]; !enforced {
		return
	}
	n.Add(access.App) // its parameters may be nil
	if params := n.Applications[access.App]; Distrustful(n.Spec()) {
		params[access.PolicyParam] = cmp.Or(params[access.PolicyParam], DefaultPolicy)
	}
	n.Applications[access.App] = c.ExpandPolicies(n.Applications[access.App])
}

// CheckResources returns an error if rights name resources that their application would ignore.
func CheckResources(app apps.Kind, rights access.Rights) error {
	for _, kind := range rights.Kinds(app.Name) {
		if all := slices.Concat(app.Resources, app.WriteResources); !slices.Contains(all, kind) {
			return fmt.Errorf("%s has no resources of the kind %s; its kinds: %s", app.Name, kind, cmp.Or(strings.Join(all, ", "), "none"))
		}
	}
	if len(app.WriteResources) > 0 && !rights.NarrowsOnlyWrites(app.Name) {
		return fmt.Errorf("only writes to %s can be narrowed; name %[1]s:read beside %[1]s:write:%s/NAME", app.Name, app.WriteResources[0])
	}
	return nil
}

// CheckPolicies returns a consensus.ErrInvalid if a policy that the last segment sets would not have its
// effect, or if a writer could exceed its policy.
func (c Catalog) CheckPolicies(segments []consensus.Segment) error {
	spec := segments[len(segments)-1].Spec
	params, _ := consensus.DecodeParams(spec.Apps[access.App]) // Validate reports the errors
	for _, name := range policyParams(params) {
		rights, _ := access.ParseRights(params[name])
		if err := c.checkPolicy(rights); err != nil {
			return fmt.Errorf("%w: %s.%s: %w", consensus.ErrInvalid, access.App, name, err)
		}
	}
	policies := access.PoliciesOf(segments)
	for _, o := range spec.Organisations {
		if _, unknown := c.App(o.Name); policies.Has(o.Name) && (o.Name == sharedName || unknown == nil) {
			return fmt.Errorf("%w: an organisation with a policy cannot have the name %s, which is that of an application or of the shared part", consensus.ErrInvalid, o.Name)
		}
	}
	for _, kind := range c.Apps {
		if err := checkAdded(segments, kind); err != nil {
			return err
		}
		if !kind.TrustsWriters || !spec.Runs(kind.Name) {
			continue
		}
		writers := apps.WritersOf(segments, kind.Name)
		if len(spec.Members) > 0 && len(writers.Members()) == 0 {
			return fmt.Errorf("%w: the policies and allowances let none of %s.writers write", consensus.ErrInvalid, kind.Name)
		}
		for _, member := range writers.Members() {
			if owner := spec.OrganisationOf(member); !policies.OfOrganisation(owner).Allows(kind.Name, access.Admin) {
				return fmt.Errorf("%w: a writer can administer %s, but the policy of %s lacks %[2]s:admin; leave %[4]s out of %[2]s.writers", consensus.ErrInvalid, kind.Name, owner, member)
			}
		}
	}
	return nil
}

// checkAdded refuses a new application to which the policies let no member write. The default policy has
// only the applications of the program that has expanded it.
func checkAdded(segments []consensus.Segment, kind apps.Kind) error {
	n := len(segments)
	if n < 2 || segments[n-2].Spec.Runs(kind.Name) || !segments[n-1].Spec.Runs(kind.Name) || kind.DefaultPolicy == "" || kind.Name == access.App {
		return nil
	}
	writers := apps.WritersOf(segments, kind.Name)
	if members := writers.Spec.Members; len(members) == 0 || slices.ContainsFunc(members, func(m consensus.Member) bool { return writers.Forwards(m.String(), "") == nil }) {
		return nil
	}
	return fmt.Errorf("%w: the policies and allowances let no member write to %s; add %s to them in the same request, or renew the default policy with --app-param %s.%s=%s",
		consensus.ErrInvalid, kind.Name, kind.DefaultPolicy, access.App, access.PolicyParam, DefaultPolicy)
}

func (c Catalog) checkPolicy(rights access.Rights) error {
	scopes, _ := rights.Names()
	for _, scope := range scopes {
		if scope == access.Log || scope == access.Metrics {
			continue
		}
		kind, err := c.App(scope)
		if err = cmp.Or(err, CheckResources(kind, rights)); err != nil {
			return err
		}
		if len(rights.Kinds(scope)) > 0 && kind.DefaultPolicy == "" {
			return fmt.Errorf("the replicas of %s do not keep a node to some resources", scope)
		}
	}
	return nil
}

// CheckTrust returns a consensus.ErrInvalid if a Distrustful genesis does not list the writers of an
// application that must trust them.
func (c Catalog) CheckTrust(n network.Config) error {
	for _, kind := range c.Apps {
		if params, runs := n.Applications[kind.Name]; runs && kind.TrustsWriters && Distrustful(n.Spec()) && params[apps.WritersParam] == "" {
			return fmt.Errorf("%w: each writer of %s can falsify, stop and fill it; name the members that all trust, with --app-param %[2]s.writers=NAME,NAME", consensus.ErrInvalid, kind.Name)
		}
	}
	return nil
}
