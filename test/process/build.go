package process

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gofrs/flock"
	"github.com/stretchr/testify/require"
	"golang.org/x/mod/modfile"
)

// Binary returns the path of bin/ledgerd, which all tests share. The first call builds the binary
// unless it is up to date, and makes its sources inputs of the test for Go's test cache. If the
// variable LEDGERD_BIN is set, Binary returns its value and builds nothing.
//
// Call it from a test and not from TestMain, because the cache sees nothing before M.Run.
func Binary(t testing.TB) string {
	t.Helper()
	if given := os.Getenv("LEDGERD_BIN"); given != "" {
		return given
	}
	return use(t, honest)
}

// Byzantine is like [Binary] for a ledgerd that can lie, bin/ledgerd-byzantine.
func Byzantine(t testing.TB) string {
	t.Helper()
	return use(t, byzantine)
}

// Edited builds a ledgerd whose source differs, such as a later release. edits has pairs of an old and a
// new text, by the path of a file from the repository's root. Each old text must occur once.
func Edited(t testing.TB, edits map[string][]string) string {
	t.Helper()
	root, dir, overlay := filepath.Dir(Bin(t, "")), t.TempDir(), make(map[string]string)
	for path, pairs := range edits {
		text, err := os.ReadFile(filepath.Join(root, path))
		require.NoError(t, err)
		for i := 0; i < len(pairs); i += 2 {
			require.Equal(t, 1, strings.Count(string(text), pairs[i]), "%s: %s", path, pairs[i])
		}
		edited := filepath.Join(dir, strings.ReplaceAll(path, "/", "-"))
		overlay[filepath.Join(root, path)] = edited
		require.NoError(t, os.WriteFile(edited, []byte(strings.NewReplacer(pairs...).Replace(string(text))), 0o600))
	}
	list, binary := filepath.Join(dir, "overlay.json"), filepath.Join(dir, "ledgerd")
	text, err := json.Marshal(map[string]any{"Replace": overlay})
	require.NoError(t, errors.Join(err, os.WriteFile(list, text, 0o600)))
	_, err = goCommand(root, "build", "-overlay", list, "-o", binary, "./cmd/ledgerd")
	require.NoError(t, err)
	return binary
}

// FirstRelease is the commit of release 1.0.0.
const FirstRelease = "c4524cc80577b04ad58f136b5399af70c5cce1d4"

// Release returns the ledgerd of an earlier commit, which it builds once and keeps in bin. It needs git,
// and a clone that has the commit. The go command fetches the version of Go that the commit's go.mod names,
// because the standard library, such as its JSON and TLS, is a part of what two releases must agree on.
func Release(t testing.TB, commit string) string {
	t.Helper()
	root, binary := filepath.Dir(Bin(t, "")), Bin(t, "ledgerd-"+commit)
	require.NoError(t, os.MkdirAll(filepath.Dir(binary), 0o755))
	lock := flock.New(binary + ".lock")
	require.NoError(t, lock.Lock())
	defer lock.Close()
	if _, err := os.Stat(binary); err == nil {
		return binary
	}
	dir := t.TempDir()
	archive := filepath.Join(dir, "source.tar")
	for _, args := range [][]string{{"git", "-C", root, "archive", "-o", archive, commit}, {"tar", "-xf", archive, "-C", dir}} {
		out, err := exec.Command(args[0], args[1:]...).CombinedOutput()
		require.NoError(t, err, "%s(a shallow clone needs `git fetch --unshallow`)", out)
	}
	text, err := os.ReadFile(filepath.Join(dir, "go.mod"))
	require.NoError(t, err)
	module, err := modfile.Parse("go.mod", text, nil)
	require.NoError(t, err)
	toolchain := "go" + module.Go.Version
	if module.Toolchain != nil {
		toolchain = module.Toolchain.Name
	}
	cmd := exec.Command("go", "build", "-trimpath", "-buildvcs=false", "-o", binary+".new", "./cmd/ledgerd") // without its path, the build cache finds it
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOTOOLCHAIN="+toolchain)
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.NoError(t, os.Rename(binary+".new", binary))
	return binary
}

// Bin returns the absolute path of a file in the directory bin of the repository.
func Bin(t testing.TB, name string) string {
	t.Helper()
	root, err := repository()
	require.NoError(t, err)
	return filepath.Join(root, "bin", name)
}

// A program is a binary that was built from this repository.
type program struct {
	path    string
	sources map[string]time.Time // the modification time of each file, read before the build
}

var (
	honest    = sync.OnceValues(func() (program, error) { return build("ledgerd") })
	byzantine = sync.OnceValues(func() (program, error) { return build("ledgerd-byzantine", "-tags=byzantine") })

	repository = sync.OnceValues(func() (string, error) {
		out, err := goCommand("", "env", "GOMOD")
		return filepath.Dir(strings.TrimSpace(out)), err
	})
)

func use(t testing.TB, built func() (program, error)) string {
	t.Helper()
	p, err := built()
	require.NoError(t, err)
	// The go command sets this flag if it will cache the result. It reads the inputs after the test,
	// and so would store the pass of an old binary for sources that were saved meanwhile.
	if flag.Lookup("test.testlogfile").Value.String() != "" {
		t.Cleanup(func() {
			for name, modified := range p.sources {
				if info, err := os.Stat(name); err != nil || !info.ModTime().Equal(modified) {
					t.Errorf("%s has changed since %s was built; run the test again, or use -count=1", name, p.path)
				}
			}
		})
	}
	return p.path
}

func build(name string, flags ...string) (p program, err error) {
	root, err := repository()
	if err != nil {
		return p, err
	}
	args := append(flags, "./cmd/ledgerd")
	if p.sources, err = readSources(root, args); err != nil {
		return p, err
	}
	p.path = filepath.Join(root, "bin", name)
	if err := os.MkdirAll(filepath.Dir(p.path), 0o755); err != nil {
		return p, err
	}
	// The tests of several packages run at once. Only the first one links the binary.
	lock := flock.New(p.path + ".lock")
	if err := lock.Lock(); err != nil {
		return p, err
	}
	defer lock.Close()
	_, err = goCommand(root, append([]string{"build", "-o", p.path}, args...)...)
	return p, err
}

// listSources is a template for `go list`. It prints go.mod and the files of the module's own
// packages.
const listSources = `{{if and .Module .Module.Main}}{{println .Module.GoMod}}` +
	`{{range .GoFiles}}{{$.Dir}}/{{println .}}{{end}}{{range .EmbedFiles}}{{$.Dir}}/{{println .}}{{end}}{{end}}`

// readSources returns the modification times of a program's sources. The test cache does not see
// what the compiler reads, but it records these calls of the test. Reading each directory makes it
// notice a new file too.
func readSources(root string, args []string) (map[string]time.Time, error) {
	out, err := goCommand(root, append([]string{"list", "-deps", "-f", listSources}, args...)...)
	if err != nil {
		return nil, err
	}
	sources, folders := map[string]time.Time{}, map[string]bool{root: true} // the root has no Go files
	for name := range strings.FieldsFuncSeq(out, func(r rune) bool { return r == '\n' }) {
		info, err := os.Stat(name)
		if err != nil {
			return nil, err
		}
		sources[name] = info.ModTime()
		if folder := filepath.Dir(name); !folders[folder] {
			folders[folder] = true
			if _, err := os.ReadDir(folder); err != nil {
				return nil, err
			}
		}
	}
	return sources, nil
}

func goCommand(dir string, args ...string) (string, error) {
	cmd := exec.Command("go", args...)
	cmd.Dir = dir
	out, err := cmd.Output()
	if failed, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("go %s: %w\n%s", args[0], err, failed.Stderr)
	}
	return string(out), err
}
