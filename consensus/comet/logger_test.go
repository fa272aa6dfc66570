package comet

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// TestLogger: messages have the values of their logger, and a panic of the consensus is reported.
func TestLogger(t *testing.T) {
	var out bytes.Buffer
	var reason string
	handler := slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelInfo, ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}})
	parent := newLogger(slog.New(handler), func(r string) { reason = r }).With("module", "consensus")
	first, second := parent.With("height", 7), parent.With("height", 8)
	first.Info("routine")
	first.Error("lost a peer", "peer", []int{1, 2})
	second.Error(consensusFailure, "err", "a bug")
	require.Equal(t, `level=INFO msg="comet: lost a peer" module=consensus height=7 peer="[1 2]"
level=ERROR msg="comet: CONSENSUS FAILURE!!!" module=consensus height=8 err="a bug"
`, out.String())
	require.Equal(t, "a bug", reason)
}

// TestLoggerBoundsErrors: a flood of errors is cut off, and does not hide a failure of the consensus.
func TestLoggerBoundsErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		l := newLogger(slog.New(slog.NewTextHandler(&out, nil)), func(string) {})
		for i := range 3 * errorBurst {
			l.With("height", i).Error("invalid vote")
		}
		l.Error(consensusFailure)
		require.Equal(t, errorBurst, strings.Count(out.String(), "invalid vote"))
		require.Contains(t, out.String(), consensusFailure)
	})
}
