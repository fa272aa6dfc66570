package retention

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

func TestFailingChoreWarns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, results := &Keeper{opts: Options{Logger: slog.New(slog.DiscardHandler)}}, make(chan error)
		go k.repeat(t.Context(), "reclaim", func(context.Context) error { return <-results })
		results <- fmt.Errorf("a secret: %w", consensus.ErrCorrupt)
		synctest.Wait()
		require.Equal(t, []string{"it cannot free disk space, because the task `reclaim` meets corrupt data (its messages have the error)"}, k.Warnings())
		results <- nil
		synctest.Wait()
		require.Empty(t, k.Warnings())
	})
}
