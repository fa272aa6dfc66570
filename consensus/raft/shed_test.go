package raft_test

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestShed: the raft entry of a repeated record keeps its payload, but only as long as the log does.
func TestShed(t *testing.T) {
	c := startCluster(t, 1, nil)
	secret := c.record()
	secret.Payload = []byte("a secret")
	for range 2 {
		_, err := c.loglet(1).Append(c.ctx, secret)
		require.NoError(t, err)
	}
	kept := func() (found bool) {
		c.append(1, 2)
		require.NoError(t, c.store(1).EngineArea(1).Scan([]byte{0}, []byte{0xff}, func(_, v []byte) error {
			found = found || bytes.Contains(v, secret.Payload)
			return nil
		}))
		return found
	}
	require.True(t, kept())
	require.NoError(t, c.store(1).DropPayloads(c.ctx, secret.App, 1))
	require.False(t, kept())
	c.stop(1)
	c.start(1)
	c.append(1, 1)
}
