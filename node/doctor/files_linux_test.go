package doctor

import (
	"errors"
	"os"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/node"
	"ledgerd/node/config"
	"ledgerd/node/home"
)

func TestDirectories(t *testing.T) {
	opts := node.Options{Home: home.Home(t.TempDir()), Config: config.ForServer()}
	finding := func() Finding {
		report := Examine(t.Context(), opts, errors.New("check only the files"), nil)
		i := slices.IndexFunc(report, func(f Finding) bool { return f.Check == "folders" })
		require.NotEqual(t, -1, i, report)
		return report[i]
	}
	require.NoError(t, os.Chmod(string(opts.Home), 0o755))
	require.Equal(t, problem, finding().Level)
	require.Contains(t, finding().Advice, "chmod 700 "+string(opts.Home))
	require.NoError(t, os.Chmod(string(opts.Home), 0o700))
	require.Equal(t, fine, finding().Level)
}
