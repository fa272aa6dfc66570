package server

import (
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
)

// BenchmarkStatement measures the fixed cost of a statement.
func BenchmarkStatement(b *testing.B) {
	c, err := pgconn.Connect(b.Context(), serve(b, nil))
	require.NoError(b, err)
	defer c.Close(b.Context())
	for b.Loop() {
		_, err := c.Exec(b.Context(), "SELECT hash FROM chain.blocks WHERE number = 0").ReadAll()
		require.NoError(b, err)
	}
}
