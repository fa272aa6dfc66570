package request

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/node/specs"
)

// Powers says in words what an organisation can change in the last of the segments, if its nodes lie.
// It leaves out the ledger, where the accounts decide, and the organisation's own clients.
func Powers(catalog specs.Catalog, segments []consensus.Segment, o consensus.Organisation) string {
	var all []string
	for _, app := range slices.Sorted(maps.Keys(segments[len(segments)-1].Spec.Apps)) {
		if kind, _ := catalog.App(app); !kind.Unbatched && app != access.App && app != consensus.AppAtomic {
			all = append(all, powersIn(kind, apps.WritersOf(segments, app), o)...)
		}
	}
	return o.Name + " can read all data, and can change " + cmp.Or(strings.Join(all, "; "), "only what its accounts may")
}

func powersIn(kind apps.Kind, writers *apps.Writers, o consensus.Organisation) []string {
	var parts []string
	for _, m := range slices.Concat(writers.Spec.Members, writers.Spec.Observers) {
		if !slices.Contains(o.Nodes, m.Name) {
			continue
		}
		_, reads := writers.Node(m.NodeKey)
		rights := writers.Policies.OfNodes(m.Name)
		whole := rights.Allows(kind.Name, access.Write)
		switch {
		case reads == nil && kind.TrustsWriters:
			return []string{"all of " + kind.Name + ", which it can also stop and fill, and in whose servers it can run code"}
		case whole && (reads == nil || writers.Policies.OfClients(o.Name).Allows(kind.Name, access.Write)):
			return []string{"all that a client can in " + kind.Name}
		case reads == nil:
			parts = append(parts, rights.Resources(kind.Name, access.Write)...)
		}
	}
	if slices.Sort(parts); len(parts) == 0 {
		return nil
	}
	return []string{"in " + kind.Name + " " + strings.Join(slices.Compact(parts), ", ")}
}

// Unbounded says what leaves organisations unbounded although the engine expects some to lie, and how the
// administrators change that. Both are "" if nothing does.
func Unbounded(segments []consensus.Segment) (what, cure string) {
	const setPolicy = "--app-param " + access.App + "." + access.PolicyParam + "=" + specs.DefaultPolicy
	spec, policies := segments[len(segments)-1].Spec, access.PoliciesOf(segments)
	var open []string
	for _, o := range spec.Organisations {
		if !policies.Has(o.Name) {
			open = append(open, o.Name)
		}
	}
	switch {
	case spec.Faults != consensus.ByzantineFaults || len(spec.Members) < 2 || len(spec.Organisations) == 1:
	case !spec.Runs(access.App):
		return "the network has no named clients, and so no policies", "--apps +" + access.App + " " + setPolicy
	case len(spec.Organisations) == 0:
		return "under the rules of 1.0, a member's clients can write what the member cannot, tokens and superusers work at all nodes, any node can fill the disks, and one member can stop the log", "--upgrade " + setPolicy
	case len(open) > 0:
		return "no policy bounds " + strings.Join(open, ", "), setPolicy
	}
	return "", ""
}

// DescribePolicies lists the parameters of a genesis, and what each of several organisations can change.
func DescribePolicies(catalog specs.Catalog, genesis consensus.Spec) (lines []Line) {
	for _, name := range slices.Sorted(maps.Keys(genesis.Params)) {
		lines = append(lines, Line{"parameter", parameter(name, genesis.Params[name])})
	}
	lines = append(lines, appLines(catalog, genesis.Apps)...)
	for _, o := range genesis.Organisations {
		if len(genesis.Organisations) > 1 {
			lines = append(lines, Line{"policy", Powers(catalog, specs.Extended(nil, genesis), o)})
		}
	}
	return lines
}

// ComparePolicies lists the organisations whose Powers change with the next spec, and warns of what
// changes for clients. Parameters are changes, so this needs all segments and not only the signed bytes.
func ComparePolicies(catalog specs.Catalog, segments []consensus.Segment, next consensus.Spec) (lines []Line) {
	last, after := segments[len(segments)-1].Spec, specs.Extended(segments, next)
	if !access.PoliciesOf(after).Several() {
		return nil
	}
	for _, o := range next.Organisations {
		was, _ := last.Organisation(o.Name)
		if powers := Powers(catalog, after, o); powers != Powers(catalog, segments, was) {
			lines = append(lines, Line{"policy", "by the node's log, " + powers})
		}
	}
	if last.Runs(access.App) && len(last.Organisations) < 2 {
		lines = append(lines, Line{apps.Warning, "tokens and passwords will work only at the nodes of their client's organisation, " +
			"those from before the upgrade from 1.0 will not work for ZooKeeper's SASL, and clients will only read an application whose writers include none of these nodes"})
	}
	before, _ := Unbounded(segments)
	if what, cure := Unbounded(after); what != "" && what != before {
		lines = append(lines, Line{apps.Warning, fmt.Sprintf("%s; add %s to keep each to its own keys, znodes and topics", what, cure)})
	}
	return lines
}
