// Package guide reads the code blocks of the documentation, so that tests run what users copy. A page
// is a path from the repository's root, and the test's package is in a directory of test/.
package guide

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var fenced = regexp.MustCompile("(?s)```[a-z]+\n(.*?)\n```")

// Text returns a whole page.
func Text(t testing.TB, page string) string {
	t.Helper()
	text, err := os.ReadFile("../../" + page)
	require.NoError(t, err)
	return string(text)
}

// Section returns the text between a heading and the next one.
func Section(t testing.TB, page, heading string) string {
	t.Helper()
	_, section, found := strings.Cut(Text(t, page), "# "+heading+"\n")
	require.True(t, found, "%s lacks the heading %q", page, heading)
	section, _, _ = strings.Cut(section, "\n##")
	return section
}

// Blocks returns the fenced blocks under a heading. It fails the test if there is none.
func Blocks(t testing.TB, page, heading string) []string {
	t.Helper()
	all := blocks(Section(t, page, heading))
	require.NotEmpty(t, all, "%s has no block under %q", page, heading)
	return all
}

// Block returns the first fenced block of a page that contains a text.
func Block(t testing.TB, page, text string) string {
	t.Helper()
	all := blocks(Text(t, page))
	i := slices.IndexFunc(all, func(block string) bool { return strings.Contains(block, text) })
	require.NotEqual(t, -1, i, "%s has no block with %q", page, text)
	return all[i]
}

func blocks(text string) (all []string) {
	for _, m := range fenced.FindAllStringSubmatch(text, -1) {
		all = append(all, m[1])
	}
	return all
}
