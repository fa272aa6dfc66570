package mutants

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// A mutant is a planted bug that breaks an invariant.
type mutant struct {
	id       string // package and number of the invariant in its doc.go, and a letter if it has several
	bug      string // in words
	file     string
	old, new string // old is in the file once, inside a function
	test     string // the test that must fail
	in       string // directory of the test; empty: that of the file
}

func (m mutant) folder() string { return cmp.Or(m.in, filepath.Dir(m.file)) }

// invariant returns the invariant's id: that of the mutant without its letter.
func (m mutant) invariant() string { return strings.TrimRight(m.id, "abcdefghijklmnop") }

// timeout is the time limit of one test. A test that hangs with a planted bug has not caught it,
// because the machine may be slow.
const timeout = testenv.Timeout + time.Minute

func repository(t *testing.T) string {
	t.Helper()
	root, err := filepath.Abs("../..")
	require.NoError(t, err)
	_, err = os.Stat(filepath.Join(root, "go.mod"))
	require.NoError(t, err)
	return root
}

// TestTable checks that the table fits the sources: each text to replace is found once, each test
// exists, and each invariant of the packages has a mutant.
func TestTable(t *testing.T) {
	root := repository(t)
	for path, list := range byFile(table) {
		src, err := os.ReadFile(filepath.Join(root, path))
		require.NoError(t, err)
		if _, err := plant(string(src), list); err != nil {
			t.Errorf("%s: %v", path, err)
		}
	}
	ids := map[string]bool{}
	for _, m := range table {
		if ids[m.id] {
			t.Errorf("two mutants have the id %s", m.id)
		}
		ids[m.id] = true
		if !hasTest(t, filepath.Join(root, m.folder()), m.test) {
			t.Errorf("%s: %s has no test %s", m.id, m.folder(), m.test)
		}
	}
	known := map[string]bool{}
	for _, folder := range slices.Concat(packages, partly) {
		for _, id := range invariants(t, root, folder) {
			known[id] = true
			caught := slices.ContainsFunc(table, func(m mutant) bool { return m.invariant() == id })
			switch reason := without[id]; {
			case caught && reason != "":
				t.Errorf("%s has a mutant, and a reason why it has none", id)
			case !caught && reason == "" && !slices.Contains(partly, folder):
				t.Errorf("%s/doc.go has an invariant without a mutant: %s", folder, id)
			case reason != "":
				t.Logf("%s has no mutant: %s", id, reason)
			}
		}
	}
	for _, m := range table {
		if !known[m.invariant()] {
			t.Errorf("%s: no doc.go of %v has that invariant", m.id, packages)
		}
	}
	for id := range without {
		if !known[id] {
			t.Errorf("%s: no doc.go of %v has that invariant", id, packages)
		}
	}
}

var invariantLine = regexp.MustCompile(`(?m)^// {1,2}(\d+)\. `)

// invariants returns the ids of the numbered invariants in a package's doc.go.
func invariants(t *testing.T, root, folder string) (ids []string) {
	t.Helper()
	doc, err := os.ReadFile(filepath.Join(root, folder, "doc.go"))
	require.NoError(t, err)
	for i, match := range invariantLine.FindAllSubmatch(doc, -1) {
		require.Equal(t, fmt.Sprint(i+1), string(match[1]), "%s/doc.go: invariants are numbered from 1 without a gap", folder)
		ids = append(ids, fmt.Sprintf("%s-%s", filepath.Base(folder), match[1]))
	}
	require.NotEmpty(t, ids)
	return ids
}

func hasTest(t *testing.T, folder, name string) bool {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(folder, "*_test.go"))
	require.NoError(t, err)
	return slices.ContainsFunc(files, func(path string) bool {
		src, err := os.ReadFile(path)
		require.NoError(t, err)
		return strings.Contains(string(src), "\nfunc "+name+"(")
	})
}

// TestMutants plants the bugs. LEDGERD_MUTANTS has the ids of some, with commas between them, or is
// empty for all. Each test has to pass without a bug, and to fail with its own.
func TestMutants(t *testing.T) {
	testenv.Shard(t, "mutants")
	chosen := chosenMutants(t)
	root, dir := repository(t), t.TempDir()
	overlay := writeOverlay(t, root, dir, chosen)
	folders := map[string][]mutant{}
	for _, m := range chosen {
		folders[m.folder()] = append(folders[m.folder()], m)
	}
	for _, folder := range slices.Sorted(maps.Keys(folders)) {
		t.Run(filepath.Base(folder), func(t *testing.T) {
			binary := filepath.Join(dir, filepath.Base(folder)+".test")
			build := exec.CommandContext(t.Context(), "go", "test", "-c", "-tags=byzantine", "-vet=off", "-ldflags=-s -w", "-overlay", overlay, "-o", binary, "./"+folder)
			build.Dir = root
			out, err := build.CombinedOutput()
			require.NoError(t, err, "%s", out)
			if strings.HasPrefix(folder, "test/") { // its tests run the program
				t.Setenv("LEDGERD_BIN", filepath.Join(dir, "ledgerd"))
				build := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s -w", "-overlay", overlay, "-o", os.Getenv("LEDGERD_BIN"), "./cmd/ledgerd")
				build.Dir = root
				out, err := build.CombinedOutput()
				require.NoError(t, err, "%s", out)
			}
			passes := map[string]bool{}
			for _, m := range folders[folder] {
				t.Run(m.id, func(t *testing.T) {
					if !passes[m.test] {
						out, err := runTest(t, binary, filepath.Join(root, folder), m.test, "none")
						require.NoError(t, err, "%s fails without a planted bug:\n%s", m.test, out)
						require.Contains(t, out, "--- PASS: "+m.test+" ", "%s was skipped", m.test)
						passes[m.test] = true
					}
					out, err := runTest(t, binary, filepath.Join(root, folder), m.test, m.id)
					require.Error(t, err, "%s passes though %s", m.test, m.bug)
					require.NotContains(t, out, "panic: test timed out", "%s hangs; it must fail", m.test)
					require.Regexp(t, `(?m)^\s*--- FAIL: |^panic: |^fatal error: `, out, "%s did not fail by itself: %v", m.test, err)
					t.Logf("%s: caught by %s", m.bug, m.test)
				})
			}
		})
	}
}

func chosenMutants(t *testing.T) []mutant {
	t.Helper()
	names := os.Getenv("LEDGERD_MUTANTS")
	if names == "" {
		return table
	}
	var chosen []mutant
	for name := range strings.SplitSeq(names, ",") {
		i := slices.IndexFunc(table, func(m mutant) bool { return m.id == name })
		require.GreaterOrEqual(t, i, 0, "LEDGERD_MUTANTS: no mutant has the id %s", name)
		chosen = append(chosen, table[i])
	}
	return chosen
}

// runTest runs one test of a binary with one bug.
func runTest(t *testing.T, binary, folder, test, bug string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout+30*time.Second)
	defer cancel()
	run := exec.CommandContext(ctx, binary, "-test.v", "-test.failfast", "-test.timeout="+timeout.String(), "-test.run=^"+test+"$")
	run.Dir = folder
	run.Env = append(os.Environ(), bugVariable+"="+bug, "LEDGERD_SCALE=") // the gate must catch the bug
	began := time.Now()
	out, err := run.CombinedOutput()
	t.Logf("%s with the bug %s: %v after %v", test, bug, err, time.Since(began).Round(time.Millisecond))
	return string(out), err
}
