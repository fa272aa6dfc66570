package hosted_test

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestFullHostGetsFewPuts: a full host passes every survey, and refuses only the puts.
func TestFullHostGetsFewPuts(t *testing.T) {
	bubble(t, 1, func(r *rig) {
		r.Append(1, 1)
		var puts atomic.Int64
		r.with(func(request string, do func() error) error {
			if request == "Put" && puts.Add(1) < 100 {
				return errors.New("no space")
			}
			return do()
		})
		r.refuses(1, "no space")
		r.with(nil)
		r.Append(1, 1)
		require.Empty(r, r.Loglet(1).Status().Problem)
	})
}
