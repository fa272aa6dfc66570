package sqlport

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all turns
		take := func(client string) (func(), error) {
			ctx, cancel := context.WithTimeout(t.Context(), queryTime)
			defer cancel()
			return all.take(ctx, client)
		}
		release, err := take("greedy")
		require.NoError(t, err)
		_, err = take("greedy")
		require.ErrorContains(t, err, "still run")
		_, err = take("other")
		require.NoError(t, err)
		time.AfterFunc(time.Second, release)
		_, err = take("greedy")
		require.NoError(t, err)
	})
}
