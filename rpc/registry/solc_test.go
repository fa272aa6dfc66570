package registry

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const fakeVersion = "0.8.30+commit.73712a01"

// fakeSolc writes a compiler that runs a shell command, and returns its path.
func fakeSolc(t *testing.T, command string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "solc")
	script := fmt.Sprintf("#!/bin/sh\nif [ \"$1\" = --version ]; then echo 'Version: %s.Linux.g++'; exit; fi\n%s\n", fakeVersion, command)
	require.NoError(t, os.WriteFile(path, []byte(script), 0o700)) //nolint:gosec // a program
	return path
}

// TestCompile: the compiler gets the sources and the settings that decide the code, in an empty
// directory, and nothing else of the client's input.
func TestCompile(t *testing.T) {
	seen := filepath.Join(t.TempDir(), "seen")
	solc := Solc{fakeSolc(t, fmt.Sprintf(`cat > %q; ls -A >> %q; echo '{"errors":[{"severity":"warning","message":"w"}]}'`, seen, seen))}
	input := `{"language":"Solidity","sources":{"a.sol":{"content":"x","urls":["/etc/passwd"]}},"settings":{"optimizer":{"runs":7},"modelChecker":{"engine":"all"},"outputSelection":{"*":{"*":["*"]}}},"auxiliaryInput":{}}`
	out, err := solc.Compile(t.Context(), "v"+fakeVersion, []byte(input))
	require.NoError(t, err)
	require.Contains(t, string(out), "warning")
	got, err := os.ReadFile(seen)
	require.NoError(t, err)
	require.JSONEq(t, `{"language":"Solidity","sources":{"a.sol":{"content":"x"}},"settings":{"optimizer":{"runs":7},"outputSelection":`+outputSelection+`}}`, string(got))
}

func TestCompileFails(t *testing.T) {
	good := `{"language":"Solidity","sources":{}}`
	for name, tc := range map[string]struct {
		solc           Solc
		version, input string
		want           error
		text           string
	}{
		"none":          {nil, fakeVersion, good, ErrNoCompiler, "registry.solc"},
		"other version": {Solc{fakeSolc(t, "")}, "0.8.29+commit.00000000", good, ErrNoCompiler, "it has " + fakeVersion},
		"no version":    {Solc{fakeSolc(t, "")}, "", good, ErrNoCompiler, "it has"},
		"no program":    {Solc{"/nowhere/solc"}, fakeVersion, good, ErrNoCompiler, "/nowhere/solc"},
		"no JSON":       {Solc{fakeSolc(t, "")}, fakeVersion, "{", ErrCompile, ""},
		"Vyper":         {Solc{fakeSolc(t, "")}, fakeVersion, `{"language":"Vyper"}`, ErrCompile, "want Solidity"},
		"by URL":        {Solc{fakeSolc(t, "")}, fakeVersion, `{"language":"Solidity","sources":{"a":{"urls":["/etc/passwd"]}}}`, ErrCompile, "a has no content"},
		"syntax":        {Solc{fakeSolc(t, `cat >&2; echo '{"errors":[{"severity":"error","formattedMessage":"expected ;"}]}'`)}, fakeVersion, good, ErrCompile, "expected ;"},
		"crash":         {Solc{fakeSolc(t, "exit 3")}, fakeVersion, good, ErrCompile, "exit status 3"},
		"no output":     {Solc{fakeSolc(t, "cat >&2")}, fakeVersion, good, ErrCompile, ""},
		"endless":       {Solc{fakeSolc(t, "cat >&2; yes")}, fakeVersion, good, ErrCompile, ""},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := tc.solc.Compile(t.Context(), tc.version, []byte(tc.input))
			require.ErrorIs(t, err, tc.want)
			require.ErrorContains(t, err, tc.text)
		})
	}
	ctx, cancel := context.WithCancel(t.Context())
	time.AfterFunc(50*time.Millisecond, cancel)
	_, err := Solc{fakeSolc(t, "exec sleep 100")}.Compile(ctx, fakeVersion, []byte(good))
	require.ErrorIs(t, err, context.Canceled)
}

// TestSolcOutput parses what the compiler is asked for.
func TestSolcOutput(t *testing.T) {
	var selection map[string]map[string][]string
	require.NoError(t, json.Unmarshal([]byte(outputSelection), &selection))
	contracts, _, err := Parse([]byte(buildDirs()["solc"]))
	require.NoError(t, err)
	fits, exact := contracts[0].Fits(onChain)
	require.True(t, fits && exact)
	fits, exact = contracts[0].Fits(otherHash)
	require.True(t, fits && !exact)
	fits, _ = contracts[0].Fits(onChain[1:])
	require.False(t, fits)
}
