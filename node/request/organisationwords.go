package request

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/stewards"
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

// dominance warns of the organisations that reach the threshold without the others.
func dominance(s consensus.Spec) []Line {
	var names []string
	for _, o := range s.Organisations {
		if len(s.Organisations) > 1 && s.Threshold > 0 && len(o.Admins) >= s.Threshold {
			names = append(names, o.Name)
		}
	}
	if names == nil {
		return nil
	}
	return []Line{{apps.Warning, fmt.Sprintf("with the threshold %d, %s can change the network alone", s.Threshold, strings.Join(names, " or "))}}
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
	if !slices.Equal(dominance(last), dominance(next)) {
		lines = append(lines, dominance(next)...)
	}
	return lines
}

func hasChain(catalog specs.Catalog, s consensus.Spec) bool {
	return slices.ContainsFunc(catalog.Apps, func(k apps.Kind) bool { return k.Essential && s.Runs(k.Name) })
}

// compareChain lists what the change of the organisations does to the chain's permissions.
func compareChain(catalog specs.Catalog, last, next consensus.Spec) (lines []Line) {
	if !hasChain(catalog, next) {
		return nil
	}
	add := func(about, format string, args ...any) {
		lines = append(lines, Line{about, fmt.Sprintf(format, args...)})
	}
	step := stewards.Between(last, next)
	was, _ := stewards.Of(last) // the chain ignores invalid accounts too
	divides := step.Leavers != nil || was == nil && step.Appointed != nil && !step.Sole
	switch {
	case step.Sole && len(last.Organisations) == 0:
		add("chain", "the organisation changes no account's rights")
	case step.DismissAll:
		add("chain", "all accounts that administer the whole chain so far lose that right")
	case divides:
		add(apps.Warning, "the administrators of the whole chain stay, whoever holds their keys; --chain-admins replaces them")
	}
	for _, s := range step.Dismissed {
		if !slices.Contains(step.Leavers, s.Organisation) {
			add("chain", "%#x of %s loses the right to administer, and keeps its other rights", s.Account, s.Organisation)
		}
	}
	if step.Founder != "" {
		add("chain", "%s gets all accounts that have no organisation so far", step.Founder)
	} else if divides {
		add("chain", "accounts without an organisation keep their rights to send and deploy, whoever has permitted them; --chain-rights assigns or revokes them")
	}
	for _, name := range step.Leavers {
		add("chain", "all accounts of %s lose their rights; %s may permit them again", name, cmp.Or(next.HeirOf(name), "any organisation"))
	}
	for _, s := range step.Appointed {
		scope := "only the accounts of " + s.Organisation
		if step.Sole {
			scope = "the whole chain"
		}
		add("chain", "%#x may send, deploy, and administer %s, whatever rights and organisation it had", s.Account, scope)
	}
	if !slices.Equal(WithoutAccounts(last), WithoutAccounts(next)) {
		lines = append(lines, WithoutAccounts(next)...)
	}
	return lines
}

// WithoutAccounts warns of the organisations that cannot permit accounts, on a chain with several.
func WithoutAccounts(s consensus.Spec) []Line {
	var names []string
	for _, o := range s.Organisations {
		if len(o.Accounts) == 0 {
			names = append(names, o.Name)
		}
	}
	if names == nil || len(s.Organisations) == 1 {
		return nil
	}
	text := "no account administers for " + strings.Join(names, ", ")
	if len(names) >= len(s.Organisations)-1 {
		text += ", and an administrator of the whole chain, if there is one, can alone lock out all organisations"
	}
	return []Line{{apps.Warning, text + "; `ledgerd log reconfigure --accounts NAME=ADDRESS` gives an organisation its account"}}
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
