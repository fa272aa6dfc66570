package logserver

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestServerClosesDirectories: Init makes a closed home, and a start closes an open one of version 1.0.0.
func TestServerClosesDirectories(t *testing.T) {
	opts := newHome(t)
	require.Empty(t, opts.Home.Exposed())
	require.NoError(t, os.Chmod(string(opts.Home), 0o755))
	require.NoError(t, os.Chmod(opts.Home.DataDir(), 0o755))
	run(t, opts, func(*Server) { require.Empty(t, opts.Home.Exposed()) })
}
