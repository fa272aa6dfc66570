package apply

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
)

func TestDescribeRecord(t *testing.T) {
	upper := func(command []byte) string { return strings.ToUpper(string(command)) }
	several := encodeCommands([][]byte{[]byte("a"), []byte("b"), []byte("c")}, 0)
	for name, tc := range map[string]struct {
		kind     apps.Kind
		payload  []byte
		lines    []string
		commands int
	}{
		"several":        {apps.Kind{Describe: upper}, several, []string{"A", "B"}, 3},
		"no description": {apps.Kind{}, several, []string{"1 bytes", "1 bytes"}, 3},
		"with a reading": {apps.Kind{Describe: upper}, encodeCommands([][]byte{[]byte("a")}, 7), []string{"A"}, 1},
		"half a reading": {apps.Kind{}, []byte{kindTimed, 0}, []string{"void: malformed record: its reading is cut off"}, 0},
		"void":           {apps.Kind{Describe: upper}, []byte{9}, []string{"void: malformed record: kind 0x9"}, 0},
		"whole":          {apps.Kind{Describe: upper, Unbatched: true}, []byte("abc"), []string{"ABC"}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			lines, commands := DescribeRecord(tc.kind, tc.payload, 2)
			require.Equal(t, tc.lines, lines)
			require.Equal(t, tc.commands, commands)
		})
	}
}

func TestDescribeTick(t *testing.T) {
	tick := appendReading(appendReading(nil, "kv", 1), "zookeeper", 2)
	require.Equal(t, "tick of the clock for kv, zookeeper", DescribeTick(tick))
	require.Equal(t, "tick of the clock for kv", DescribeTick(tick[:len(tick)-1]))
}

func TestEqualCommandsHaveDifferentPayloads(t *testing.T) {
	pin := [][]byte{[]byte("7351")}
	require.NotEqual(t, encodeCommands(pin, 0), encodeCommands(pin, 0))
}
