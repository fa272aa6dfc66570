package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

var twoShards = []part{
	{name: "log", folders: words("consensus test/testnet")},
	{name: "raft", folders: words("consensus/raft")},
	{name: "race", after: words("race")},
}

func source(text string) *fstest.MapFile {
	head, body, ok := strings.Cut(text, "\n\n")
	if !ok {
		head, body = "", text
	}
	return &fstest.MapFile{Data: []byte(head + "\n\npackage p\nimport \"testing\"\n" + body)}
}

func repository() fstest.MapFS {
	return fstest.MapFS{
		"consensus/a_test.go":       source("func TestMain(m *testing.M) {}\nfunc TestA(t *testing.T) {}\nfunc FuzzA(f *testing.F) {}\nfunc Testify() {}"),
		"consensus/comet/a_test.go": source("//go:build byzantine\n\nfunc TestByzantineLie(t *testing.T) {}"),
		"consensus/raft/a_test.go":  source(`func TestA(t *testing.T) { t.Run("large", func(t *testing.T) { testenv.ShardOnly(t) }) }`),
		"test/testnet/a_test.go": source(`func TestHome(t *testing.T) {}
			func TestOnly(t *testing.T) { testenv.Shard(t, "raft") }
			func TestBoth(t *testing.T) { testenv.GateAndShard(t, "raft") }`),
	}
}

func TestPlan(t *testing.T) {
	tests, err := scan(repository(), twoShards)
	require.NoError(t, err)
	require.Equal(t, [][]string{
		{"-tags=", "-run=^(TestHome)$", "./test/testnet"},
		{"-tags=", "-run=^(TestA|FuzzA)$", "./consensus"},
		{"-tags=byzantine", "-run=^(TestByzantineLie)$", "./consensus/comet"},
	}, plan(tests, "log"))
	require.Equal(t, [][]string{
		{"-tags=", "-run=^(TestOnly|TestBoth)$", "./test/testnet"},
		{"-tags=", "-run=^(TestA)$", "./consensus/raft"},
	}, plan(tests, "raft"))
}

// TestHiddenTestsAreFound plants each way in which a test could escape all tiers.
func TestHiddenTestsAreFound(t *testing.T) {
	const file = "consensus/b_test.go"
	for name, c := range map[string]struct{ file, text, want string }{
		"unknown shard":       {file, `func TestB(t *testing.T) { testenv.Shard(t, "rafd") }`, "TestB is in no tier"},
		"shard without tests": {file, `func TestB(t *testing.T) { testenv.Shard(t, "race") }`, "TestB is in no tier"},
		"computed shard":      {file, `func TestB(t *testing.T) { testenv.Shard(t, name) }`, "TestB is in no tier"},
		"two shards":          {file, `func TestB(t *testing.T) { testenv.Shard(t, "log"); testenv.Shard(t, "raft") }`, "once"},
		"shard in a helper":   {"consensus/b.go", `func helper(t *testing.T) { testenv.Shard(t, "raft") }`, "of the test function itself"},
		"no name":             {file, `func TestB(t *testing.T) { testenv.ShardOnly(t) }`, "TestB must name its shard"},
		"new directory":       {"test/new/a_test.go", `func TestB(t *testing.T) {}`, "add test/new to a shard"},
		"own skip":            {file, `func (c *cluster) need() { c.t.Skipf("later") }`, "c.t.Skipf can hide"},
		"unknown command":     {file, `func TestB(t *testing.T) { testenv.RunsIn(t, "make never") }`, "testenv.RunsIn can hide"},
		"build tag":           {file, "//go:build slow\n\nfunc TestB(t *testing.T) {}", "no command builds"},
		"other system":        {"consensus/b_windows_test.go", `func TestB(t *testing.T) {}`, "no command builds"},
		"unselected lie":      {"consensus/comet/b_test.go", "//go:build byzantine\n\nfunc TestLie(t *testing.T) {}", "no command builds"},
		"other module":        {"consensus/own/a_test.go", `func TestB(t *testing.T) {}`, "of the module consensus/own"},
		"other receiver":      {file, `func TestB(tt *testing.T) { tt.Skip() }`, "tt.Skip can hide"},
		"benchmark":           {"test/testnet/more/b_test.go", `func BenchmarkB(b *testing.B) {}`, "runs no benchmarks"},
		"JavaScript":          {"web/feed/src/more/a.test.ts", "", "runs such a file"},
	} {
		t.Run(name, func(t *testing.T) {
			files := repository()
			files["consensus/own/go.mod"], files[c.file] = &fstest.MapFile{}, source(c.text)
			_, err := scan(files, twoShards)
			require.ErrorContains(t, err, c.want)
			require.ErrorContains(t, err, c.file)
		})
	}
	_, err := scan(repository(), append(twoShards, part{name: "old", folders: words("moved")}))
	require.ErrorContains(t, err, "the directory moved, which has no tests")
}

func TestChoices(t *testing.T) {
	require.Empty(t, choices([]string{"GOFLAGS=-buildvcs=false -trimpath", "GOTESTFLAGS=-count=1 ", "LEDGERD_CONDA=/opt", "LEDGERD_SEED=", "HOME=/"}))
	env := exec.CommandContext(t.Context(), "bash", "-c", `. .ci/env && printf 'GOFLAGS=%s' "$GOFLAGS"`)
	env.Dir, env.Env = "../../..", append(os.Environ(), "GOFLAGS=-buildvcs=false", "LEDGERD_ETHEREUM_TESTS=none")
	ours, err := env.Output()
	require.NoError(t, err)
	require.Empty(t, choices([]string{string(ours)}), "no run of a shard would be recorded with %s", ours)
	for _, variable := range []string{"GOFLAGS=-trimpath -skip=/raft", "GOTESTFLAGS=-count=1 -short", "GNUMAKEFLAGS=-n", "POSTGRES_BIN=/opt", "LEDGERD_SEED=1"} {
		require.Len(t, choices([]string{variable}), 1, variable)
	}
}

func TestEveryTestMustRun(t *testing.T) {
	reports := fstest.MapFS{"go-1.json": {Data: []byte(strings.ReplaceAll(`
		{"Action":"pass","Package":"M/a","Test":"TestPassed"}
		{"Action":"skip","Package":"M/a","Test":"TestSkipped"}
		{"Action":"skip","Package":"M/a","Test":"TestExcused"}
		{"Action":"pass","Package":"M/b"}`, "M/", module+"/"))}}
	err := checkAllRan(reports, []test{
		{folder: "a", name: "TestPassed", shard: "log"},
		{folder: "a", name: "TestSkipped", shard: "log"},
		{folder: "a", name: "TestExcused", shard: "log", maySkip: true},
		{folder: "a", name: "TestElsewhere", shard: "raft"},
		{folder: "b", name: "TestPassed", shard: "log", maySkip: true},
	}, "log")
	require.EqualError(t, err, "a TestSkipped has not run\nb TestPassed has not run")
}

// TestRunsAreRecorded runs shards in a repository whose `go` only notes its arguments.
func TestRunsAreRecorded(t *testing.T) {
	testenv.Need(t, "git")
	dir, tools := t.TempDir(), t.TempDir()
	t.Chdir(dir)
	t.Setenv("PATH", tools+":"+os.Getenv("PATH"))
	require.NoError(t, os.WriteFile(filepath.Join(tools, "go"), []byte("#!/bin/sh\necho \"$LEDGERD_SCALE $SHARD: $*\"; test $SHARD != raft"), 0o755))
	for _, name := range choices(os.Environ()) {
		t.Setenv(name, "")
	}
	require.NoError(t, os.Mkdir(".ci", 0o755))
	require.NoError(t, os.WriteFile(".ci/install", []byte("#!/bin/sh\n"), 0o755))
	require.NoError(t, exec.Command("sh", "-c", "git init && git add . && git -c user.name=test -c user.email= commit -m test").Run())
	shards := tier{command: ".ci/shard", scale: "shard", limit: time.Hour, parts: twoShards}
	run := func(name string) (string, error) {
		var out strings.Builder
		err := shards.run(t.Context(), &out, name)
		return out.String(), err
	}

	require.NoError(t, addToRecord(recordFile, record{"log": {commit: "old", ended: time.Now().Add(-time.Hour), passed: true}}))
	out, err := run("")
	require.ErrorContains(t, err, ".ci/shard raft has failed", "a shard that has never run has waited longest")
	require.Contains(t, out, "shard raft: run ./test/internal/steps make --no-print-directory shard-tests\n")
	require.NoError(t, os.WriteFile("edited", nil, 0o644))
	out, err = run("race")
	require.NoError(t, err)
	require.Contains(t, out, "--no-print-directory race\n")

	out, err = run("--list")
	require.NoError(t, err)
	require.Regexp(t, `^log +old .* passed *\nraft +\w{8} .* FAILED *\nrace +\w{8}\+changes .* passed`, out)
	t.Setenv("LEDGERD_TARGETS", "dev")
	out, err = run("")
	require.NoError(t, err)
	require.Regexp(t, `(?s)shard log:.*not recorded, because LEDGERD_TARGETS`, out)

	require.NoError(t, addToRecord("other", record{"raft": {commit: "older", ended: time.Now().Add(-time.Hour), passed: true}, "race": {commit: "newer", ended: time.Now().Add(time.Hour)}}))
	require.NoError(t, mergeRecord("other"))
	require.ErrorContains(t, mergeRecord("missing"), "no results")
	out, err = run("--list")
	require.NoError(t, err)
	require.Regexp(t, `^log +old .* passed *\nraft +\w{8} .* FAILED *\nrace +newer .* FAILED`, out)
	_, err = run("rafd")
	require.ErrorContains(t, err, `no part "rafd"`)
}

// A step that the Makefile lacks would otherwise show only when its shard runs.
func TestStepsAreInTheMakefile(t *testing.T) {
	makefile, err := os.ReadFile("../../../Makefile")
	require.NoError(t, err)
	for _, p := range slices.Concat(shardTier.parts, soakTier.parts) {
		for _, step := range p.steps() {
			rule := regexp.MustCompile(`(?m)^([^\s:#]+ )*` + regexp.QuoteMeta(step) + `( [^\s:]+)*:`)
			require.True(t, rule.Match(makefile), "the Makefile has no rule for %q, a step of %s", step, p.name)
		}
	}
}
