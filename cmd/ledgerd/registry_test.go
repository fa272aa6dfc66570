package main

import (
	"encoding/json"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestRegistryAdd adds the artifacts of this repository to the registry of a node, twice.
func TestRegistryAdd(t *testing.T) {
	p := spawn(t, nil, "dev", "--http", "127.0.0.1:0", "--kv", "")
	add := func(dir string) (answer struct{ Added, Known []string }, err error) {
		out, err := exec.CommandContext(t.Context(), os.Args[0], "registry", "add", dir, "--rpc", p.URL+"/?query=stays", "--json").Output()
		if err == nil {
			require.NoError(t, json.Unmarshal(out, &answer))
		}
		return answer, err
	}
	answer, err := add("../../contracts/artifacts")
	require.NoError(t, err)
	require.ElementsMatch(t, []string{"src/Box.sol:Box", "src/Factory.sol:Factory", "src/Token.sol:Token"}, answer.Added)
	require.ElementsMatch(t, []string{"src/Permissions.sol:Permissions", "src/Registry.sol:Registry"}, answer.Known, "the node knows its genesis")
	answer, err = add("../../contracts/artifacts")
	require.NoError(t, err)
	require.Empty(t, answer.Added)
	_, err = add("../../docs")
	require.Error(t, err, "no compiled contracts")
	require.Zero(t, p.signal(syscall.SIGTERM))
}
