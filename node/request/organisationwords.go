package request

import (
	"cmp"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/node/specs"
)

// DescribeOrganisations has a line for each organisation of a spec, and warns of one that decides alone.
func DescribeOrganisations(s consensus.Spec) (lines []Line) {
	for _, o := range s.Organisations {
		lines = append(lines, Line{"organisation", o.Name + " has " + cmp.Or(holdings(o, consensus.Organisation{}), "nothing but the names of its clients")})
	}
	return append(lines, dominance(s)...)
}

// dominance warns of the organisations that reach the threshold without the others, and of those with
// several members that the engine could not tolerate together.
func dominance(s consensus.Spec) (lines []Line) {
	if len(s.Organisations) < 2 {
		return nil
	}
	var names []string
	for _, o := range s.Organisations {
		if s.Threshold > 0 && len(o.Admins) >= s.Threshold {
			names = append(names, o.Name)
		}
		if n := len(specs.MembersOf(s, o.Name)); s.Faults == consensus.ByzantineFaults && n > 1 && 3*n >= len(s.Members) {
			lines = append(lines, Line{apps.Warning, fmt.Sprintf("%s has %d of the %d members, so the network does not survive it if %[1]s lies", o.Name, n, len(s.Members))})
		}
	}
	if names != nil {
		lines = append(lines, Line{apps.Warning, fmt.Sprintf("with the threshold %d, %s can change the network alone", s.Threshold, strings.Join(names, " or "))})
	}
	return lines
}

// A keyHolder is a node or an administrator of a spec.
type keyHolder struct {
	name, owner string
	key         ed25519.PublicKey
}

func keyHolders(s consensus.Spec) (all []keyHolder) {
	for _, m := range s.All() {
		all = append(all, keyHolder{"the node " + m.String(), s.OrganisationOf(m.Name), m.NodeKey})
	}
	for _, key := range s.Admins {
		all = append(all, keyHolder{"the administrator " + Administrator(s, key), s.OrganisationOfAdmin(s.AdminName(key)), key})
	}
	return all
}

// looseKeys warns of the keys that would outlast their organisation. A proposer need not have used
// Change.Apply, so nothing that it does for a removal is taken for granted.
func looseKeys(last, next consensus.Spec) (lines []Line) {
	warn := func(format string, args ...any) {
		lines = append(lines, Line{apps.Warning, fmt.Sprintf(format, args...)})
	}
	before := keyHolders(last)
	departure := slices.ContainsFunc(next.Organisations, func(o consensus.Organisation) bool { return len(o.Inherits) > 0 })
	for _, is := range keyHolders(next) {
		known := false // as one without an organisation among several
		for _, was := range before {
			if was.key.Equal(is.key) && next.HeirOf(was.owner) != "" {
				warn("%s leaves, but its key stays, as %s", was.owner, is.name)
			}
			known = known || was.key.Equal(is.key) && was.owner == "" && len(last.Organisations) > 1
		}
		if is.owner == "" && (departure || !known && len(next.Organisations) > 1) {
			warn("%s belongs to no organisation, so it stays when its holder leaves; --organisation gives it to one", is.name)
		}
	}
	for _, m := range last.All() {
		if owner := last.OrganisationOf(m.Name); next.HeirOf(owner) != "" && mayReadOn(next, m.NodeKey) {
			warn("%s leaves, but its node %v is not banned, and may go on reading", owner, m)
		}
	}
	return lines
}

// mayReadOn reports whether a spec neither names nor bans a former node.
func mayReadOn(s consensus.Spec, node ed25519.PublicKey) bool {
	_, stays := s.Find(node)
	return !stays && !slices.ContainsFunc(s.Banned, func(key ed25519.PublicKey) bool { return key.Equal(node) })
}

// Leftovers warns of what the segments before a request leave to a leaver or give to a newcomer, and the
// request does not clear: the keys of former machines and members, and allowances. The signed bytes do not
// prove it.
func Leftovers(segments []consensus.Segment, next consensus.Spec) (lines []Line) {
	for _, o := range next.Organisations {
		for _, leaver := range o.Inherits {
			for _, text := range (Organisations{}).keysOf(segments, leaver) {
				if key, _ := hex.DecodeString(text); mayReadOn(next, key) {
					lines = append(lines, Line{apps.Warning, fmt.Sprintf("the node says that %s has had the node key %s, which this request does not ban", leaver, text)})
				}
			}
		}
	}
	if len(segments[len(segments)-1].Spec.Organisations) == 0 && len(next.Organisations) > 0 {
		for _, name := range next.AdminNames {
			_, was := everMember(segments, name)
			if _, is := next.MemberByName(name); was && !is {
				lines = append(lines, Line{apps.Warning, "the node says that the member " + name + " has left, but the administrator of that name stays"})
			}
		}
	}
	for _, param := range staleAllowances(segments, next) {
		lines = append(lines, Line{apps.Warning, "the node says that " + access.App + "." + plain(param) + " stays set, though its holder leaves or changes hands"})
	}
	return lines
}

// holdings lists what o has and other lacks: "the nodes a, b; the administrator a". It may be "".
func holdings(o, other consensus.Organisation) string {
	var parts []string
	add := func(what string, has, common []string) {
		var names []string
		for _, name := range has {
			if !slices.Contains(common, name) {
				names = append(names, plain(name))
			}
		}
		if len(names) > 1 {
			what += "s"
		}
		if len(names) > 0 {
			parts = append(parts, "the "+what+" "+strings.Join(names, ", "))
		}
	}
	add("node", o.Nodes, other.Nodes)
	add("administrator", o.Admins, other.Admins)
	add("account", o.Accounts, other.Accounts)
	return strings.Join(parts, "; ")
}

// compareOrganisations lists the organisations that join, leave or change, and what that strands.
func compareOrganisations(last, next consensus.Spec) (lines []Line) {
	add := func(about, format string, args ...any) {
		lines = append(lines, Line{about, fmt.Sprintf(format, args...)})
	}
	if len(last.Organisations) == 0 && len(next.Organisations) > 0 {
		add("organisations", "the network gets its first ones; older programs cannot run its nodes or log servers afterwards, and there is no way back")
		if len(next.Organisations) == 1 && len(next.Members) > 1 {
			add(apps.Warning, "all members become one organisation, so each can manage the clients of all; if they have several owners, add --organisation")
		}
	}
	for _, was := range last.Organisations {
		if _, stays := next.Organisation(was.Name); !stays {
			add("organisation leaves", "%s; its clients lose all rights", was.Name)
			add("heir", "%s gets the names of %s's clients, with their roles, ACLs and data, and can give them new credentials", cmp.Or(next.HeirOf(was.Name), "nobody"), was.Name)
		}
	}
	for _, o := range next.Organisations {
		was, stays := last.Organisation(o.Name)
		gets, loses := holdings(o, was), holdings(was, o)
		if len(last.Organisations) == 1 && len(next.Organisations) == 1 && stays && slices.Equal(o.Accounts, was.Accounts) && ownsAll(next) {
			gets, loses = "", "" // the lines about nodes and administrators say all
		}
		if !stays {
			add("organisation joins", "%s, with %s", o.Name, cmp.Or(gets, "nothing but the names of its clients"))
		} else if gets != "" {
			add("organisation", "%s gets %s", o.Name, gets)
		}
		if loses != "" {
			add("organisation", "%s loses %s", o.Name, loses)
		}
		for _, name := range slices.Sorted(maps.Keys(o.Clients)) {
			add("client", "%s of %s may administer all applications, and replaces any client of this name; its certificate file has the SHA-256 %x", plain(name), o.Name, sha256.Sum256([]byte(o.Clients[name])))
		}
		lines = append(lines, leftBehind(last, next, o)...)
	}
	lines = append(lines, looseKeys(last, next)...)
	if !slices.Equal(dominance(last), dominance(next)) {
		lines = append(lines, dominance(next)...)
	}
	return lines
}

// ownsAll reports whether the first organisation has all nodes and administrators.
func ownsAll(s consensus.Spec) bool {
	return len(s.Organisations[0].Nodes) == len(s.All()) && len(s.Organisations[0].Admins) == len(s.Admins)
}

// leftBehind says what stays of an organisation that loses members.
func leftBehind(last, next consensus.Spec, o consensus.Organisation) (lines []Line) {
	if strands(last, next, o.Name) {
		return []Line{{apps.Warning, fmt.Sprintf("%s has no member afterwards, so its clients cannot log in, and their names are stranded. It keeps %s. "+
			"To take all its powers and hand the names on, use --remove-organisation %[1]s --heir NAME", o.Name, cmp.Or(holdings(o, consensus.Organisation{}), "nothing else"))}}
	}
	for _, name := range specs.MembersOf(last, o.Name) {
		if _, stays := next.MemberByName(name); !stays && next.Runs(access.App) {
			lines = append(lines, Line{"clients", fmt.Sprintf("the clients that %s has added stay valid, and the other members of %s manage them", name, o.Name)})
		}
	}
	return lines
}

// strands reports whether a change leaves an organisation of next without a member.
func strands(last, next consensus.Spec, name string) bool {
	had := len(specs.MembersOf(last, name)) > 0 || len(last.Organisations) == 0
	return had && len(specs.MembersOf(next, name)) == 0
}

// Fates says whose clients' names a change leaves "handed over" or "stranded", by organisation. In a network
// without organisations it does so by member.
func Fates(last, next consensus.Spec) map[string]string {
	fates := make(map[string]string)
	for _, o := range next.Organisations {
		if strands(last, next, o.Name) {
			fates[o.Name] = "stranded"
		}
		for _, name := range o.Inherits {
			fates[name] = "handed over"
		}
	}
	for _, m := range last.Members {
		if _, stays := next.MemberByName(m.Name); !stays && len(next.Organisations) == 0 {
			fates[m.Name] = "stranded"
		}
	}
	return fates
}
