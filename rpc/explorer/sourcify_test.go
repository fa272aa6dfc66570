package explorer

import (
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/stretchr/testify/require"
)

// TestVerifyJobs: the table forgets the oldest jobs, and refuses too many waiting ones.
func TestVerifyJobs(t *testing.T) {
	var v verifyJobs
	first, ok := v.begin(sourcifyMatch{Address: common.Address{1}})
	require.True(t, ok)
	for range maxWaitingJobs - 1 {
		_, ok := v.begin(sourcifyMatch{})
		require.True(t, ok)
	}
	_, ok = v.begin(sourcifyMatch{})
	require.False(t, ok)
	v.end(first)
	found, ok := v.find(first.ID)
	require.True(t, ok && found.Done)
	for range maxJobs {
		job, ok := v.begin(sourcifyMatch{})
		require.True(t, ok)
		v.end(job)
	}
	_, ok = v.find(first.ID)
	require.False(t, ok)
	require.Len(t, v.jobs, maxJobs)
}
