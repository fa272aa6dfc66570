package process

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/gofrs/flock"
	"github.com/stretchr/testify/require"
)

// Binary returns the path of bin/ledgerd, which all tests share. The first call builds the binary
// unless it is up to date, and makes its sources inputs of the test for Go's test cache.
//
// Call it from a test and not from TestMain, because the cache sees nothing before M.Run.
func Binary(t testing.TB) string {
	t.Helper()
	path, err := binary()
	require.NoError(t, err)
	return path
}

// Byzantine is like [Binary] for a ledgerd that can lie, bin/ledgerd-byzantine.
func Byzantine(t testing.TB) string {
	t.Helper()
	path, err := byzantine()
	require.NoError(t, err)
	return path
}

// Bin returns the absolute path of a file in the folder bin of the repository.
func Bin(t testing.TB, name string) string {
	t.Helper()
	root, err := repository()
	require.NoError(t, err)
	return filepath.Join(root, "bin", name)
}

var (
	binary    = sync.OnceValues(func() (string, error) { return buildNode("ledgerd") })
	byzantine = sync.OnceValues(func() (string, error) { return buildNode("ledgerd-byzantine", "-tags=byzantine") })

	repository = sync.OnceValues(func() (string, error) {
		out, err := goCommand("", "env", "GOMOD")
		return filepath.Dir(strings.TrimSpace(out)), err
	})
)

func buildNode(name string, flags ...string) (string, error) {
	root, err := repository()
	if err != nil {
		return "", err
	}
	path := filepath.Join(root, "bin", name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return "", err
	}
	// The tests of several packages run at once. Only the first one links the binary.
	lock := flock.New(path + ".lock")
	if err := lock.Lock(); err != nil {
		return "", err
	}
	defer lock.Close()
	args := append(flags, "./cmd/ledgerd")
	if _, err := goCommand(root, append([]string{"build", "-o", path}, args...)...); err != nil {
		return "", err
	}
	return path, openSources(root, args)
}

// sources is a template for `go list`. It prints go.mod, and the folders and embedded files of the
// module's own packages.
const sources = `{{if and .Module .Module.Main}}{{println .Module.GoMod}}{{println .Dir}}` +
	`{{range .EmbedFiles}}{{$.Dir}}/{{println .}}{{end}}{{end}}`

// openSources opens the sources of a program. The test cache does not see what the compiler reads.
// It records the files that the test opens, and for a folder the size and time of each file in it.
func openSources(root string, args []string) error {
	out, err := goCommand(root, append([]string{"list", "-deps", "-f", sources}, args...)...)
	if err != nil {
		return err
	}
	for name := range strings.FieldsFuncSeq(out, func(r rune) bool { return r == '\n' }) {
		f, err := os.Open(name)
		if err != nil {
			return err
		}
		_ = f.Close()
	}
	return nil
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
