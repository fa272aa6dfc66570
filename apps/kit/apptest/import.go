package apptest

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/importer"
)

// Import applies the commands that import some items, and returns the application's refusal or nil.
// It calls app before each command, so the test may reopen the application in between.
func Import(t testing.TB, app func() apps.App, items ...[]byte) error {
	spool, err := importer.NewSpool()
	require.NoError(t, err)
	defer spool.Close()
	for _, item := range items {
		require.NoError(t, spool.Add(item))
	}
	_, err = spool.Send(func(command []byte) (importer.Progress, error) {
		result := Apply(t, app(), command)[0].(importer.Result)
		return result.Progress, result.Err
	})
	return err
}
