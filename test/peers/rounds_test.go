package peers

import (
	"fmt"
	"os"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// rounds returns LEDGERD_ROUNDS, 3 by default.
func rounds(b *testing.B) int {
	b.Helper()
	n, err := strconv.Atoi(env("LEDGERD_ROUNDS", "3"))
	require.NoError(b, err)
	return n
}

// takeTurns measures stores in rounds, and returns their number.
func takeTurns[S any](b *testing.B, stores []S, name func(S) string, measure func(*testing.B, S)) int {
	b.Helper()
	rounds := rounds(b)
	for round := range rounds {
		for i := range stores {
			s := stores[(i+round)%len(stores)] // nobody is always the first
			if matches(b, "LEDGERD_KINDS", name(s)) {
				b.Run(fmt.Sprintf("%d/%s", round+1, name(s)), func(b *testing.B) { measure(b, s) })
			}
		}
	}
	b.ReportMetric(0, "ns/op")
	return rounds
}

func env(name, otherwise string) string {
	if value := os.Getenv(name); value != "" {
		return value
	}
	return otherwise
}

func matches(b *testing.B, name, what string) bool {
	b.Helper()
	expression, err := regexp.Compile(os.Getenv(name))
	require.NoError(b, err, name)
	return expression.MatchString(what)
}

// publish prints the reports of a benchmark, and replaces its tables in the file LEDGERD_REPORT.
func publish(b *testing.B, rounds int, reports ...*report) {
	b.Helper()
	var tables strings.Builder
	fmt.Fprintf(&tables, "%s, %d cores, medians of %d rounds\n", time.Now().UTC().Format(time.DateOnly), runtime.NumCPU(), rounds)
	for _, r := range reports {
		if len(r.rows) > 0 {
			fmt.Fprintln(&tables)
			r.write(&tables)
		}
	}
	fmt.Println("\n" + tables.String())
	file := os.Getenv("LEDGERD_REPORT")
	if file == "" || b.Failed() {
		return
	}
	text, err := os.ReadFile(file)
	require.NoError(b, err)
	begin, end := "<!-- made by "+b.Name()+" -->\n", "<!-- end -->\n"
	before, rest, _ := strings.Cut(string(text), begin)
	_, after, found := strings.Cut(rest, end)
	require.True(b, found, "%s has no place for the table", file)
	require.NoError(b, os.WriteFile(file, []byte(before+begin+tables.String()+end+after), 0o644))
}
