package testenv

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// scale returns LEDGERD_SCALE: "", "shard" or "full".
func scale() string {
	switch s := os.Getenv("LEDGERD_SCALE"); s {
	case "", "shard", "full":
		return s
	default:
		panic(fmt.Sprintf(`LEDGERD_SCALE is %q; it must be "shard", "full" or empty`, s))
	}
}

// Long reports whether the test runs in a shard or in the soak.
func Long() bool { return scale() != "" }

// Size returns short in `make test`, gate in the gate, and long in a shard and in the soak.
func Size[T any](short, gate, long T) T {
	switch {
	case Long():
		return long
	case testing.Short():
		return short
	}
	return gate
}

// Full returns full in the soak, and small in all other tiers. It is for a figure that would not
// fit into a shard: Size(1, 3, Full(10, 200)).
func Full[T any](small, full T) T {
	if scale() == "full" {
		return full
	}
	return small
}

// Targets returns the servers that the programs of a protocol judge: `ledgerd dev` in the gate, and
// the given ones in a shard and in the soak. The words of LEDGERD_TARGETS replace both.
func Targets(long ...string) []string {
	if chosen := strings.Fields(os.Getenv("LEDGERD_TARGETS")); len(chosen) > 0 {
		return chosen
	}
	if Long() {
		return long
	}
	return []string{"dev"}
}

// RunsIn skips a test that another command runs. The summary of a run recognises the words "runs
// in", and does not count such a skip as a failure. Package test/internal/tiers lists the few tests
// that may call it directly.
func RunsIn(t testing.TB, command string) {
	t.Helper()
	t.Skipf("runs in %s", command)
}

// NotShort leaves a test to the gate. Neither `make test` nor `make race` runs it.
func NotShort(t testing.TB) {
	t.Helper()
	if Size(true, false, false) {
		RunsIn(t, ".ci/run")
	}
}

// BeyondGo leaves a test to the gate because it needs root, or a program other than Go and a C
// compiler. So `make test` runs the same tests on every machine. Unlike [NotShort], it lets `make
// race` run the test.
func BeyondGo(t testing.TB) {
	t.Helper()
	if !Race {
		NotShort(t)
	}
}

// Shard leaves a test to the named shard. The call is a statement of the test function itself, and
// the name is a literal, because .ci/shard and `make check` find it in the source.
func Shard(t *testing.T, name string) {
	t.Helper()
	if !Long() {
		RunsIn(t, ".ci/shard "+name)
	}
}

// GateAndShard is like [Shard] for a test that the gate runs too, at its smaller size. A test needs
// the call only if its shard differs from the shard of its package.
func GateAndShard(t *testing.T, _ string) {
	t.Helper()
	NotShort(t)
}

// ShardOnly leaves a subtest to the shard of its test.
func ShardOnly(t testing.TB) {
	t.Helper()
	if !Long() {
		RunsIn(t, ".ci/shard")
	}
}
