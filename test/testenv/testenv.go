// Package testenv has the helpers that all tests share: polling, ports, certificates and metrics.
// It also tells a test how much to do, and what the machine offers.
//
// There are four tiers (docs/testing.md):
//
//	make test   go test -short
//	the gate    go test                       .ci/run
//	a shard     LEDGERD_SCALE=shard go test   .ci/shard
//	the soak    LEDGERD_SCALE=full go test    .ci/soak
//
// A test skips only through this package. [NotShort], [Shard] and [ShardOnly] leave a test to a later
// tier. [Missing] reports that the machine lacks something, and fails the test if the variable CI is
// "true".
package testenv

import (
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
)

// Number returns the decimal number in an environment variable, or fallback if the variable is
// empty. Any other text fails the test.
func Number[T int | uint64](t testing.TB, variable string, fallback T) T {
	t.Helper()
	text := os.Getenv(variable)
	if text == "" {
		return fallback
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("%s: %v", variable, err)
	}
	return T(n)
}

// Missing ends a test that cannot run on this machine. It skips the test, or fails it if the
// variable CI is "true". The arguments describe the missing thing, as for [fmt.Sprintf].
func Missing(t testing.TB, format string, args ...any) {
	t.Helper()
	what := fmt.Sprintf(format, args...)
	if os.Getenv("CI") == "true" {
		t.Fatalf("missing: %s (with CI=true, a skip is a failure)", what)
	}
	t.Skipf("missing: %s", what)
}

// Need returns the path of a program on PATH, or of a file with an absolute name. If there is none,
// it calls [Missing]. .ci/install must list the Debian package of everything that tests need.
func Need(t testing.TB, name string) string {
	t.Helper()
	BeyondGo(t)
	if _, err := os.Stat(name); err == nil && strings.HasPrefix(name, "/") {
		return name
	}
	path, err := exec.LookPath(name)
	if err != nil {
		Missing(t, "%s", name)
	}
	return path
}

// Postgres is [Need] for a program of PostgreSQL. On Debian, such a program is a wrapper that may
// exist without its target.
func Postgres(t testing.TB, name string) string {
	t.Helper()
	path := Need(t, name)
	if exec.CommandContext(t.Context(), path, "--version").Run() != nil {
		Missing(t, "%s", name)
	}
	return path
}

// Python returns the path of the system's Python, which has Debian's packages. If it cannot import
// one of the modules, Python calls [Missing].
func Python(t testing.TB, modules ...string) string {
	t.Helper()
	python, list := Need(t, "/usr/bin/python3"), strings.Join(modules, ", ")
	if exec.CommandContext(t.Context(), python, "-c", "import "+list).Run() != nil {
		Missing(t, "one of the Python modules %s", list)
	}
	return python
}
