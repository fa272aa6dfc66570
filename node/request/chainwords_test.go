package request

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

func TestChainInWords(t *testing.T) {
	// "a=1 b<c": a lists the account 1; b lists none, and inherits from c.
	spec := func(text string) consensus.Spec {
		s := segments()[1].Spec
		for word := range strings.FieldsSeq(text) {
			word, leaver, _ := strings.Cut(word, "<")
			name, account, lists := strings.Cut(word, "=")
			o := consensus.Organisation{Name: name, Inherits: strings.Fields(leaver)}
			if lists {
				o.Accounts = []string{"0x" + strings.Repeat(account, 40)}
			}
			s.Organisations = append(s.Organisations, o)
		}
		return s
	}
	const dismissal, unowned = "whole chain so far lose", "without an organisation keep"
	for _, test := range [][]string{
		{"a=1 b=2", "a=1 b=2"},
		{"", "a=1", "changes no account's rights"},
		{"", "a b", "warning: no account administers for a, b, and .* lock out"},
		{"", "a=1 b=2", dismissal, unowned, "0x1{40} may .* only the accounts of a", "0x2{40}"},
		{"a=1", "a=2", "0x1{40} of a loses", "0x2{40} .* the whole chain"},
		{"a=1", "a=1 b=2", dismissal, "a gets all accounts", "only the accounts of a", "only the accounts of b"},
		{"a", "a b=2", "warning: .* whole chain stay", "a gets all accounts", "only the accounts of b", "warning: no account administers for a,"},
		{"a=1 b=2", "a=1 b=2 c=3", "only the accounts of c"},
		{"a=1 b=2", "b=2<a", dismissal, unowned, "of a lose their rights; b may", "0x2{40} .* the whole chain"},
		{"a b", "b<a", "warning: .* whole chain stay", unowned, "of a lose their rights"},
	} {
		last, next := spec(test[0]), spec(test[1])
		lines := compareChain(catalog, last, next)
		require.Len(t, lines, len(test[2:]), test)
		for i, want := range test[2:] {
			require.Regexp(t, want, fmt.Sprint(lines[i]))
		}
		next.Apps = map[string][]byte{"counter": nil}
		require.Empty(t, compareChain(catalog, last, next))
	}
}
