package architecture

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var (
	fenced       = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	heading      = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor  = regexp.MustCompile(`\]\([^)]*\)|[^\pL\pN _-]`)
	markdownLink = regexp.MustCompile(`\]\(([^)\s:]+)\)`)
	guideInCode  = regexp.MustCompile(`\b(docs/[\w/-]+\.md(?:#[\w-]+)?)`)
)

// hasAnchor reports whether a page has a heading with an anchor, as GitHub makes them.
func hasAnchor(page []byte, anchor string) bool {
	for _, h := range heading.FindAllSubmatch(fenced.ReplaceAll(page, nil), -1) {
		if strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(string(h[1])), ""), " ", "-") == anchor {
			return true
		}
	}
	return false
}

// TestLinks: each link of a page, and each guide that a program or an alert names, leads to a file and a heading.
func TestLinks(t *testing.T) {
	const root = "../.."
	checked := 0
	require.NoError(t, filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		links, base := guideInCode, root
		switch name := entry.Name(); {
		case err != nil:
			return err
		case entry.IsDir() && (name == ".git" || name == "bin" || name == "dist" || name == "node_modules" || name == "testdata"):
			return fs.SkipDir
		case strings.HasSuffix(name, ".md"):
			links, base = markdownLink, filepath.Dir(path)
		case !slices.Contains([]string{".go", ".ts", ".tsx", ".yml"}, filepath.Ext(name)):
			return nil
		}
		text, err := os.ReadFile(path)
		for _, link := range links.FindAllSubmatch(fenced.ReplaceAll(text, nil), -1) {
			target, anchor, _ := strings.Cut(string(link[1]), "#")
			file := filepath.Join(base, target)
			if checked++; target == "" {
				file = path
			}
			if _, err := os.Stat(file); assert.NoError(t, err, "%s links to %s", path, link[1]) && anchor != "" {
				page, _ := os.ReadFile(file) // a directory has no headings
				assert.True(t, hasAnchor(page, anchor), "%s links to %s, which has no such heading", path, link[1])
			}
		}
		return err
	}))
	require.Greater(t, checked, 1000)
}

// TestTablesOfBenchmarks: a benchmark of test/peers fails at its end if docs/performance.md has no place
// for its table, and a table without a benchmark is never measured again.
func TestTablesOfBenchmarks(t *testing.T) {
	names := func(files, pattern string) (found []string) {
		paths, err := filepath.Glob(files)
		require.NoError(t, err)
		for _, path := range paths {
			text, err := os.ReadFile(path)
			require.NoError(t, err)
			for _, match := range regexp.MustCompile(pattern).FindAllSubmatch(text, -1) {
				found = append(found, string(match[1]))
			}
		}
		require.NotEmpty(t, found, files)
		return found
	}
	assert.ElementsMatch(t, names("../peers/*_test.go", `(?m)^func (Benchmark\w+)`), names("../../docs/performance.md", `<!-- made by (\w+) -->`))
}
