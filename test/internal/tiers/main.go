// Tiers runs the shards and the parts of the soak, and checks that every test belongs to a tier
// (docs/testing.md). It must run in the root of the repository.
//
//	tiers check           report the tests that no command runs; `make check` calls it
//	tiers shard [NAME]    run a shard and record its result; .ci/shard calls it
//	tiers soak [NAME]     the same for a part of the soak; .ci/soak calls it
//	tiers tests NAME      run only the Go tests of a shard, at the scale of LEDGERD_SCALE
//
// Without a name, shard and soak take the one that has waited longest. With --list in place of the
// name, they print all names with their last results, and with --merge FILE they take the newer results
// from the record of another checkout. The exit code is 1 after a failure.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"path"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"golang.org/x/sync/errgroup"

	"ledgerd/test/testenv"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err := run(ctx, os.Stdout, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, out io.Writer, args []string) error {
	if len(args) == 3 && args[1] == "--merge" {
		return mergeRecord(args[2])
	}
	if len(args) == 1 || len(args) == 2 {
		switch name := strings.Join(args[1:], ""); args[0] {
		case "check":
			_, err := scan(os.DirFS("."), shards)
			return err
		case "shard":
			return shardTier.run(ctx, out, name)
		case "soak":
			return soakTier.run(ctx, out, name)
		case "tests":
			return runTests(ctx, out, name)
		}
	}
	return errors.New("usage: tiers check | shard|soak [NAME | --list | --merge FILE] | tests NAME")
}

// run runs the named part, or the one that has waited longest, and records the result. It records
// nothing if ctx ends before.
func (t tier) run(ctx context.Context, out io.Writer, name string) error {
	before, err := readRecord(recordFile)
	if err != nil {
		return err
	}
	switch name {
	case "--list":
		return t.list(out, before)
	case "":
		name = t.longestWaiting(before)
	}
	i := slices.IndexFunc(t.parts, func(p part) bool { return p.name == name })
	if i < 0 {
		return fmt.Errorf("%[1]s has no part %[2]q; `%[1]s --list` prints the names", t.command, name)
	}
	commit, err := describeCommit(ctx)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "== %s %s at %s: %s\n", t.command, name, commit, t.parts[i].about)
	if err := command(ctx, out, nil, ".ci/install", "--long").Run(); err != nil {
		return fmt.Errorf(".ci/install --long: %w", err)
	}

	// A test that hangs prints its stacks after TEST_TIMEOUT. A slow machine must not fail a part.
	env := []string{"LEDGERD_SCALE=" + t.scale, "SHARD=" + name, "TEST_TIMEOUT=" + (5 * t.limit / 2).String()}
	steps := append([]string{"go", "run", "./test/internal/steps", "make --no-print-directory"}, t.parts[i].steps()...)
	began := time.Now()
	failure := command(ctx, out, env, steps...).Run()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	r := result{commit: commit, ended: time.Now(), took: time.Since(began), passed: failure == nil}
	if r.took > t.limit {
		fmt.Fprintf(out, "%s took more than %v. If the build cache was warm and the machine idle, split it or make its tests cheaper.\n", name, t.limit)
	}
	if failure != nil {
		failure = fmt.Errorf("%s %s has failed", t.command, name)
	}
	if set := choices(os.Environ()); len(set) > 0 {
		fmt.Fprintf(out, "This run is not recorded, because %s may have changed its tests.\n", strings.Join(set, " and "))
		return failure
	}
	return errors.Join(failure, addToRecord(recordFile, record{t.prefix + name: r}))
}

// choices returns the names of the variables that may select tests, seeds, servers or programs.
func choices(environ []string) (names []string) {
	for _, variable := range environ {
		if name, value, _ := strings.Cut(variable, "="); value != "" && choice.MatchString(name) && !harmless.MatchString(variable) {
			names = append(names, name)
		}
	}
	return names
}

var (
	choice   = regexp.MustCompile(`^(LEDGERD_.*|POSTGRES_BIN|(GO|GOTEST|MAKE|GNUMAKE)FLAGS)$`)
	harmless = regexp.MustCompile(`^(LEDGERD_(CONDA|ETHEREUM_TESTS|SCALE)=.*|GO(TEST)?FLAGS=( |-count=1|-trimpath|-modcacherw|-gcflags=all=-dwarf=false|-ldflags=-w|'-toolexec=env GOGC=\d+'|-(buildvcs|mod|p)=\w+)*)$`)
)

// longestWaiting returns the first part that has never run, or else the part with the oldest result.
func (t tier) longestWaiting(r record) string {
	return slices.MinFunc(t.parts, func(a, b part) int { return r[t.prefix+a.name].ended.Compare(r[t.prefix+b.name].ended) }).name
}

func (t tier) list(out io.Writer, r record) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, p := range t.parts {
		last := "never run\t\t\t"
		if result, ok := r[t.prefix+p.name]; ok {
			last = result.columns()
		}
		fmt.Fprintf(w, "%s\t%s\t%s\n", p.name, last, p.about)
	}
	return w.Flush()
}

// describeCommit returns the short hash of HEAD, with "+changes" if the checkout differs from it.
func describeCommit(ctx context.Context) (string, error) {
	hash, err := exec.CommandContext(ctx, "git", "rev-parse", "--short=8", "HEAD").Output()
	if err != nil {
		return "", fmt.Errorf("git rev-parse: %w", err)
	}
	changes, err := exec.CommandContext(ctx, "git", "status", "--porcelain", "--", ".", ":!"+recordFile).Output()
	if err != nil {
		return "", fmt.Errorf("git status: %w", err)
	}
	commit := strings.TrimSpace(string(hash))
	if len(changes) > 0 {
		commit += "+changes"
	}
	return commit, nil
}

// runTests runs the Go tests of a shard, also after a failure. Two packages run at a time, because
// tests wait much of their time. At full size each package runs alone, because its tests measure.
func runTests(ctx context.Context, out io.Writer, shard string) error {
	tests, err := scan(os.DirFS("."), shards)
	if err != nil {
		return err
	}
	if os.Getenv("REPORTS") == "" {
		return errors.New("the variable REPORTS names no directory; use .ci/shard")
	}
	commands := plan(tests, shard)
	if len(commands) == 0 {
		return fmt.Errorf("no Go test is in the shard %q", shard)
	}
	var group errgroup.Group
	group.SetLimit(testenv.Full(2, 1))
	for _, args := range commands {
		group.Go(command(ctx, out, nil, append([]string{".ci/gotest", "-count=1"}, args...)...).Run)
	}
	if err := group.Wait(); err != nil {
		return err
	}
	return checkAllRan(os.DirFS(os.Getenv("REPORTS")), tests, shard)
}

// checkAllRan returns an error for each test of a shard that has not passed, given the directory with the
// events of `go test -json`. `go test` itself also succeeds after a TestMain that runs nothing.
func checkAllRan(reports fs.FS, tests []test, shard string) error {
	files, err := fs.Glob(reports, "go-*.json")
	if err != nil {
		return err
	}
	last := map[string]string{} // the last action of each test, by directory and name
	for _, file := range files {
		text, err := fs.ReadFile(reports, file)
		if err != nil {
			return err
		}
		for line := range bytes.Lines(text) {
			var event struct{ Action, Package, Test string }
			if json.Unmarshal(line, &event) == nil && event.Action != "output" {
				last[strings.TrimPrefix(event.Package, module+"/")+" "+event.Test] = event.Action
			}
		}
	}
	for _, t := range tests {
		name := t.folder + " " + t.name
		if t.shard == shard && last[name] != "pass" && (last[name] != "skip" || !t.maySkip) {
			err = errors.Join(err, fmt.Errorf("%s has not run", name))
		}
	}
	return err
}

// module is the path of our module. `make module` replaces only the paths of packages.
var module = path.Dir("ledgerd/test")

func command(ctx context.Context, out io.Writer, env []string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	// Neither `go run` nor make passes an interrupt on, so the whole group gets it.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGINT) }
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), env...), out, out
	return cmd
}
