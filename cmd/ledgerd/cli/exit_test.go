package cli

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/node/home"
)

func TestExitCodes(t *testing.T) {
	seen := map[ExitCode]bool{}
	for _, row := range exitCodes {
		require.False(t, seen[row.code], "code %d is there twice", row.code)
		seen[row.code] = true
	}
	require.Equal(t, ExitOK, CodeOf(nil))
	require.Equal(t, ExitError, CodeOf(context.Canceled))
	require.Equal(t, ExitUsage, CodeOf(fmt.Errorf("a: %w", Usagef("b"))))
	require.Equal(t, ExitInUse, CodeOf(fmt.Errorf("a: %w", home.ErrInUse)))
}

// TestUnitKnowsExitCodes: systemd restarts a node only after the codes that a restart may cure.
func TestUnitKnowsExitCodes(t *testing.T) {
	curable := []ExitCode{ExitOK, ExitError, ExitUnavailable, ExitUnchanged, ExitInUse, ExitEngine, ExitKilled, ExitNotNow, ExitNever, ExitLostHalf}
	var want []string
	for _, row := range exitCodes {
		if !slices.Contains(curable, row.code) {
			want = append(want, fmt.Sprint(row.code))
		}
	}
	unit, err := os.ReadFile("../../../deploy/systemd/ledgerd.service")
	require.NoError(t, err)
	have := regexp.MustCompile(`(?m)^RestartPreventExitStatus=(.*)$`).FindSubmatch(unit)
	require.ElementsMatch(t, want, strings.Fields(string(have[1])))
}

func TestExplainUnknownNode(t *testing.T) {
	err := explainUnknownNode(fmt.Errorf("%w: n5: unavailable: remote error: tls: bad certificate", errNotReconfigured))
	require.ErrorContains(t, err, "peer.bootstrap")
	require.Equal(t, ExitUnchanged, CodeOf(err))
}

func TestFrozenNodeIsUnavailable(t *testing.T) {
	timeout := &url.Error{Op: "Post", URL: "http://127.0.0.1:8545", Err: os.ErrDeadlineExceeded}
	require.Equal(t, ExitUnavailable, CodeOf(fmt.Errorf("ask the node: %w", timeout)))
}
