package rpc

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/rpc/registry"
	"ledgerd/test/testenv"
)

// TestSourcify makes the requests of `forge verify-contract`. A script stands for the compiler; the
// acceptance test with forge uses a real one.
func TestSourcify(t *testing.T) {
	const base, version = "/sourcify/v2/", "0.8.30+commit.73712a01"
	dir := t.TempDir()
	output := fmt.Sprintf(`{"contracts":{"src/E.sol":{"Emitter":{"abi":[],"evm":{"deployedBytecode":{"object":"%x"}}},"Other":{"abi":[],"evm":{"deployedBytecode":{"object":"01"}}}}}}`, emitterCode)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "out.json"), []byte(output), 0o600))
	script := fmt.Sprintf("#!/bin/sh\nif [ \"$1\" = --version ]; then echo %s; exit; fi\ncat > /dev/null\ncat %s\n", version, filepath.Join(dir, "out.json"))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "solc"), []byte(script), 0o700)) //nolint:gosec // a program
	contracts, err := registry.Open(vfs.NewMem(), "registry", registry.Options{Solc: []string{filepath.Join(dir, "solc")}})
	require.NoError(t, err)
	n := startNode(t, Options{}, contracts)

	at := fmt.Sprintf("%d/%v", testChainID, emitter)
	body := func(version, contract string) string {
		return fmt.Sprintf(`{"stdJsonInput":{"language":"Solidity","sources":{"src/E.sol":{"content":"contract Emitter {}"}}},"compilerVersion":%q,"contractIdentifier":%q}`, version, contract)
	}
	type result struct {
		Done     bool `json:"isJobCompleted"`
		Contract struct{ RuntimeMatch *string }
		Error    *struct {
			Code string `json:"customCode"`
		}
	}
	verify := func(version, contract string) (job result) {
		t.Helper()
		status, _, answer := n.do(t, exchange{"POST", base + "verify/" + at, body(version, contract), nil})
		require.Equal(t, 202, status, answer)
		var begun struct{ VerificationID string }
		require.NoError(t, json.Unmarshal([]byte(answer), &begun))
		require.Eventually(t, func() bool {
			status, _, answer = n.do(t, exchange{"GET", base + "verify/" + begun.VerificationID, "", nil})
			require.Equal(t, 200, status)
			require.NoError(t, json.Unmarshal([]byte(answer), &job))
			return job.Done
		}, testenv.Timeout, 10*time.Millisecond)
		return job
	}
	status, _, answer := n.do(t, exchange{"GET", base + "contract/" + at, "", nil})
	require.Equal(t, 404, status)
	require.Contains(t, answer, `"match":null`)
	require.Equal(t, "unsupported_compiler_version", verify("0.8.29+commit.00000000", "src/E.sol:Emitter").Error.Code)
	require.Equal(t, "no_match", verify(version, "src/E.sol:Other").Error.Code)
	require.Equal(t, "no_match", verify(version, "src/E.sol:Missing").Error.Code)

	job := verify(version, "src/E.sol:Emitter")
	require.Nil(t, job.Error)
	require.Equal(t, "exact_match", *job.Contract.RuntimeMatch)
	status, _, answer = n.do(t, exchange{"GET", base + "contract/" + at, "", nil})
	require.Equal(t, 200, status)
	require.Contains(t, answer, `"runtimeMatch":"exact_match"`)
	status, _, answer = n.do(t, exchange{"POST", base + "verify/" + at, body(version, "src/E.sol:Emitter"), nil})
	require.Equal(t, 409, status, answer)
	var info struct{ Match string }
	require.NoError(t, n.dial(t, "http").Call(&info, "ledger_contract", emitter))
	require.Equal(t, "source recompiled", info.Match)

	for _, tc := range []struct {
		name   string
		in     exchange
		status int
	}{
		{"other chain", exchange{"GET", base + "contract/1/" + emitter.Hex(), "", nil}, 400},
		{"no address", exchange{"GET", base + fmt.Sprintf("contract/%d/0x1", testChainID), "", nil}, 400},
		{"no code", exchange{"POST", base + fmt.Sprintf("verify/%d/%v", testChainID, alice.address), body(version, "a:A"), nil}, 400},
		{"no JSON", exchange{"POST", base + "verify/" + at, "{", nil}, 400},
		{"other page", exchange{"POST", base + "verify/" + at, body(version, "a:A"), map[string]string{"Origin": "https://evil.example"}}, 403},
		{"unknown job", exchange{"GET", base + "verify/x", "", nil}, 404},
		{"unknown route", exchange{"GET", base + "files/x/y", "", nil}, 404},
		{"reading by POST", exchange{"POST", base + "contract/" + at, "{}", nil}, 404},
		{"long", exchange{"POST", base + "verify/" + at, strings.Repeat(" ", 16<<20+1), nil}, 400},
	} {
		status, _, answer := n.do(t, tc.in)
		require.Equal(t, tc.status, status, "%s: %s", tc.name, answer)
	}

	without := startNode(t, Options{})
	status, _, answer = without.do(t, exchange{"POST", base + "verify/" + at, body(version, "src/E.sol:Emitter"), nil})
	require.Equal(t, 501, status)
	require.Contains(t, answer, "registry.solc")
}
