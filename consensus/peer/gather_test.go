package peer

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

// A recorder is a connection that keeps each write, and fails after it was closed.
type recorder struct {
	net.Conn
	writes []string
	closed bool
}

func (r *recorder) Write(p []byte) (int, error) {
	if r.closed {
		return 0, net.ErrClosed
	}
	r.writes = append(r.writes, string(p))
	return len(p), nil
}

func TestGather(t *testing.T) {
	r := &recorder{}
	c := &conn{Conn: r}
	twice := func() error {
		_, _ = c.Write([]byte("a"))
		_, err := c.Write([]byte("b"))
		return err
	}
	require.NoError(t, c.gather(twice))
	require.NoError(t, twice())
	require.Equal(t, []string{"ab", "a", "b"}, r.writes)
	r.closed = true
	require.ErrorIs(t, c.gather(twice), net.ErrClosed)
}
