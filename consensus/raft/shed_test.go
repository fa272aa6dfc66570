package raft_test

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestShed: the raft entry of a repeated record keeps its payload, but only as long as the log does.
func TestShed(t *testing.T) {
	c := startCluster(t, 1, nil)
	secret := c.Record()
	secret.Payload = []byte("a secret")
	for range 2 {
		_, err := c.Loglet(1).Append(c.Context(), secret)
		require.NoError(t, err)
	}
	kept := func() (found bool) {
		c.Append(1, 2)
		require.NoError(t, c.Store(1).EngineArea(1).Scan([]byte{0}, []byte{0xff}, func(_, v []byte) error {
			found = found || bytes.Contains(v, secret.Payload)
			return nil
		}))
		return found
	}
	require.True(t, kept())
	require.NoError(t, c.Store(1).DropPayloads(c.Context(), secret.App, 1))
	require.False(t, kept())
	c.Stop(1)
	c.Start(1)
	c.Append(1, 1)
}
