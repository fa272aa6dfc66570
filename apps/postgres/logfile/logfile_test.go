package logfile

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRotation(t *testing.T) {
	f := New(filepath.Join(t.TempDir(), "log"), 4, slog.Default())
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for _, b := range []byte("abcde") {
		f.add([]byte{b})
		f.Run(ended)
	}
	for suffix, want := range map[string]string{"": "e", ".1": "cd"} {
		text, err := os.ReadFile(f.name + suffix)
		require.NoError(t, err)
		require.Equal(t, want, string(text))
	}
}

func TestHungDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var warnings strings.Builder
		f, begun := New("log", 4, slog.New(slog.NewTextHandler(&warnings, nil))), time.Now()
		for range 1000 {
			f.add(nil)
		}
		require.Equal(t, patience, time.Since(begun))
		require.Contains(t, warnings.String(), "losing messages")
	})
}
