package main

import (
	"bytes"
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Invariant 5, second half: the committed bindings match the committed artifacts.
func TestBindingsAreFresh(t *testing.T) {
	const dir = "../.."
	for _, contract := range bound {
		want, err := generate(dir, contract)
		require.NoError(t, err)
		have, err := os.ReadFile(bindingFile(dir, contract))
		require.NoError(t, err)
		assert.True(t, bytes.Equal(want, have), "%s is stale: run `go generate ./contracts/...`", bindingFile("contracts", contract))
	}
}
