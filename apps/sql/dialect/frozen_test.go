package dialect

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/sql/functions"
)

// TestFrozen: the dialect has the functions and types of release 1.0, and gets no others (package sql).
func TestFrozen(t *testing.T) {
	require.Equal(t, 1290, len(functions.All()), "functions, operators and casts, with all their signatures")
	require.Equal(t, 45, len(functions.Types), "types")
}
