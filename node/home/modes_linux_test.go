package home

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func dirWithMode(t *testing.T, dir string, mode fs.FileMode) string {
	t.Helper()
	require.NoError(t, errors.Join(os.MkdirAll(dir, 0o700), os.Chmod(dir, mode)))
	return dir
}

func requireMode(t *testing.T, want fs.FileMode, dir string) {
	t.Helper()
	info, err := os.Stat(dir)
	require.NoError(t, err)
	require.Equal(t, want|fs.ModeDir, info.Mode(), dir)
}

// TestCreateClosesTheHome: a directory that existed before is closed too, unless it is shared like /tmp.
func TestCreateClosesTheHome(t *testing.T) {
	for before, want := range map[fs.FileMode]fs.FileMode{
		0o755:                 0o700,
		0o770 | fs.ModeSetgid: 0o700 | fs.ModeSetgid,
		0o777 | fs.ModeSticky: 0o777 | fs.ModeSticky,
	} {
		h := Home(dirWithMode(t, t.TempDir(), before))
		require.NoError(t, h.Create(nil, nil, nil))
		require.NoError(t, h.MakeDataDir())
		requireMode(t, want, string(h))
		require.Empty(t, h.Exposed())
	}
}

// TestSharedDirectoryStaysOpen: `--home /srv` must not lock other services out of their files.
func TestSharedDirectoryStaysOpen(t *testing.T) {
	for other, want := range map[string]fs.FileMode{"www": 0o755, "lost+found": 0o700} {
		h := Home(dirWithMode(t, t.TempDir(), 0o755))
		dirWithMode(t, h.File(other), 0o755)
		dirWithMode(t, h.DataDir(), 0o755)
		require.NoError(t, h.Create(nil, nil, nil))
		requireMode(t, want, string(h))
		require.Equal(t, want == 0o755, h.SharedFor() == h.File(other))
		requireMode(t, 0o755, h.File(other))
		requireMode(t, 0o700, h.DataDir())
	}
}

// TestProtect closes a home of version 1.0.0 whose data are on another disk.
func TestProtect(t *testing.T) {
	h, disk := Home(t.TempDir()), dirWithMode(t, t.TempDir(), 0o755)
	require.NoError(t, os.Symlink(disk, h.DataDir()))
	dirs := []string{h.DataDir()}
	for _, name := range []string{".", "data.before-rejoin", "snapshots", "local", "registry", "data.old"} {
		dirs = append(dirs, dirWithMode(t, filepath.Join(string(h), name), 0o755))
	}
	dirWithMode(t, h.AppsDir(), 0o755) // nobody can reach it
	require.NoError(t, os.Symlink(dirWithMode(t, t.TempDir(), 0o755), h.LogDir()))
	dirs = append(dirs, h.LogDir())
	require.ElementsMatch(t, dirs, h.Exposed())
	require.NoError(t, h.Protect())
	for _, dir := range dirs {
		requireMode(t, 0o700, dir)
	}
}
