package streams

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// differences describes how lines, each a cursor and an event, differ from the wanted events. The
// result is empty if every event came once and in order, with a cursor of its own.
func differences(want, lines []string) (found []string) {
	report := func(format string, args ...any) { found = append(found, fmt.Sprintf(format, args...)) }
	index := make(map[string]int)
	for i, event := range want {
		index[event] = i
	}
	came := make([]string, len(want)) // the cursor of each wanted event
	cursors := make(map[string]bool)
	previous := 0
	for _, line := range lines {
		cursor, event, _ := strings.Cut(line, " ")
		i, wanted := index[event]
		switch {
		case !wanted:
			report("unexpected: %q", line)
			continue
		case came[i] != "":
			report("twice: %s, first at cursor %s", line, came[i])
		case cursors[cursor]:
			report("cursor twice: %s", line)
		case i < previous:
			report("out of order: %s, after %s", line, want[previous])
		}
		came[i], cursors[cursor], previous = cursor, true, i
	}
	after := "none"
	for i, cursor := range came {
		if cursor == "" {
			report("missing: event %d, %s, after cursor %s", i, want[i], after)
		} else {
			after = cursor
		}
	}
	return found
}

// requireEvents fails the test with the first differences, if there are any.
func requireEvents(t *testing.T, want, lines []string) {
	t.Helper()
	if found := differences(want, lines); len(found) > 0 {
		t.Fatalf("want %d events, got %d, with %d differences:\n%s",
			len(want), len(lines), len(found), strings.Join(found[:min(len(found), 30)], "\n"))
	}
}

func TestDifferences(t *testing.T) {
	want := []string{"a", "b", "c", "d", "e"}
	require.Empty(t, differences(want, []string{"1 a", "2 b", "3 c", "4 d", "5 e"}))
	require.Equal(t, []string{
		"out of order: 1 a, after b",
		"twice: 3 a, first at cursor 1",
		`unexpected: "4 x"`,
		"cursor twice: 2 e",
		"missing: event 2, c, after cursor 2",
		"missing: event 3, d, after cursor 2",
	}, differences(want, []string{"2 b", "1 a", "3 a", "4 x", "2 e"}))
}
