package postgres

import (
	"context"
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestConnectIgnoresVariables: the node may be started from a shell that is set up for a client.
func TestConnectIgnoresVariables(t *testing.T) {
	t.Setenv("PGHOST", "a,b,c")
	t.Setenv("PGPORT", "1,2,3")
	t.Setenv("PGSSLMODE", "verify-full")
	t.Setenv("PGSSLROOTCERT", "missing.crt")
	_, err := ConnectAs(t.Context(), nodeRole, "postgres", nil, func(context.Context) (net.Conn, error) { return nil, net.ErrClosed })
	require.ErrorIs(t, err, net.ErrClosed)
}
