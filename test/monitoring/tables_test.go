package monitoring

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"ledgerd/test/internal/guide"
)

// TestEveryFaultHasASignal: testdata/signals names an existing alert for each row of the guides' tables
// of faults, or says why the row needs none. TestFaults and TestRules fire the alerts.
func TestEveryFaultHasASignal(t *testing.T) {
	rules, table := read(t, rulesFile), regexp.MustCompile(`(?m)^\|---.*\n((?:\|.*\n?)+)`)
	for _, block := range strings.Split(strings.TrimSpace(read(t, "testdata/signals")), "\n\n")[1:] {
		lines := strings.Split(block, "\n")
		var have, want []string
		for _, line := range lines[1:] {
			fault, signal, _ := strings.Cut(line, " => ")
			have = append(have, fault)
			assert.True(t, strings.HasPrefix(signal, "none: ") || strings.Contains(rules, "- alert: "+signal+"\n"), "no such alert: %s", line)
		}
		file, heading, _ := strings.Cut(lines[0], " ")
		_, section, _ := strings.Cut(guide.Text(t, file), "\n"+heading+"\n")
		if rows := table.FindStringSubmatch(section); rows != nil {
			for row := range strings.Lines(rows[1]) {
				want = append(want, strings.TrimSpace(strings.Split(row, "|")[1]))
			}
		}
		assert.ElementsMatch(t, want, have, "%s: list A is the guide, and list B is testdata/signals", lines[0])
	}
}
