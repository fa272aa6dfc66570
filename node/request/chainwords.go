package request

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"ledgerd/apps"
	"ledgerd/apps/kit/stewards"
	"ledgerd/consensus"
	"ledgerd/node/specs"
)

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
			add("chain", "%#x of %s loses the right to administer, and keeps the other rights that this request does not revoke", s.Account, s.Organisation)
		}
	}
	if step.Leavers != nil {
		lines = append(lines, looseAccounts(step, was, appLines(catalog, next.Apps))...)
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

var accountPattern = regexp.MustCompile(`0x[0-9a-f]{40}`)

// looseAccounts warns of the accounts by which a leaver could keep power over the chain. was are the stewards
// so far. params are the words for the applications' parameters, which can give rights to any account.
func looseAccounts(step stewards.Step, was []stewards.Steward, params []Line) (lines []Line) {
	warn := func(format string, args ...any) {
		lines = append(lines, Line{apps.Warning, fmt.Sprintf(format, args...)})
	}
	params = slices.DeleteFunc(params, func(l Line) bool { return strings.HasSuffix(l.Text, "rights: none") })
	named := accountPattern.FindAllString(strings.ToLower(fmt.Sprint(params)), -1)
	for _, s := range step.Appointed {
		named = append(named, fmt.Sprintf("%#x", s.Account))
	}
	for _, s := range was {
		account := fmt.Sprintf("%#x", s.Account)
		if slices.Contains(step.Leavers, s.Organisation) && slices.Contains(named, account) {
			warn("%s leaves, but its key stays, as the account %s", s.Organisation, account)
		}
		named = slices.DeleteFunc(named, func(other string) bool { return other == account })
	}
	if slices.Sort(named); len(named) > 0 {
		warn("the request names %s, which no organisation has listed so far; make sure that %s does not control it",
			strings.Join(slices.Compact(named), ", "), strings.Join(step.Leavers, " or "))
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
