package home

import (
	"errors"
	"io/fs"
	"os"
	"runtime"
	"slices"
	"strings"
)

// DirMode returns the mode of the home and of its directories with data (invariant 5).
//
// A node that runs as root starts PostgreSQL as another user, in a directory below the home. On Linux the
// server reaches that directory through an inherited descriptor. On other systems it needs the path, so
// other users must be able to pass through root's directories.
func DirMode() fs.FileMode {
	if runtime.GOOS != "linux" && os.Geteuid() == 0 {
		return 0o711
	}
	return 0o700
}

// Exposed returns the directories of the home that admit other users. Closing the home itself is not
// enough, because a directory in it may be a link to another disk, and because the home may be a shared
// directory or a volume that belongs to another user. A shared home is not among the results, because other
// users depend on its mode.
func (h Home) Exposed() []string {
	dirs := h.dirs()
	if h.SharedFor() == "" {
		dirs = append(dirs, string(h))
	}
	for _, dir := range []string{h.LogDir(), h.AppsDir()} { // unless they are links, DataDir covers them
		if _, err := os.Readlink(dir); err == nil {
			dirs = append(dirs, dir)
		}
	}
	return slices.DeleteFunc(dirs, func(dir string) bool {
		_, wide := tooWide(dir)
		return !wide
	})
}

// dirs returns the directories that ledgerd keeps directly in the home. Among them are earlier data that
// a restore or the operator has renamed, such as data.old.
func (h Home) dirs() []string {
	dirs := []string{h.DataDir(), h.SnapshotsDir(), h.FilesDir(""), h.KeptFilesDir(""), h.LocalDir(""), h.RegistryDir(), h.AuditDir(), string(h.Next())}
	entries, _ := os.ReadDir(string(h))
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), "data.") || strings.HasPrefix(e.Name(), "data-") {
			dirs = append(dirs, h.File(e.Name()))
		}
	}
	return dirs
}

// SharedFor returns the directory for whose sake the home stays open to other users: one that is not
// ledgerd's, as /srv and /var/lib have them. It returns "" if there is none, or if the home is closed.
func (h Home) SharedFor() string {
	if _, wide := tooWide(string(h)); !wide {
		return ""
	}
	own := append(h.dirs(), h.File("lost+found"))
	entries, _ := os.ReadDir(string(h))
	for _, e := range entries {
		path := h.File(e.Name())
		if info, err := os.Stat(path); err == nil && info.IsDir() && !slices.Contains(own, path) {
			return path
		}
	}
	return ""
}

// Protect closes the Exposed directories to other users. It tries all of them. An error means that a
// directory stays open, usually because it belongs to another user; the home still works.
func (h Home) Protect() (err error) {
	for _, dir := range h.Exposed() {
		err = errors.Join(err, ProtectDir(dir))
	}
	return err
}

// ProtectDir removes the permissions beyond DirMode from a directory, if it exists.
func ProtectDir(dir string) error {
	if mode, wide := tooWide(dir); wide {
		return os.Chmod(dir, mode&(DirMode()|fs.ModeSetgid))
	}
	return nil
}

// tooWide returns the mode of a directory, and reports whether it exceeds DirMode. A directory with the
// sticky bit, such as /tmp, does not count, because other users depend on it. Windows has no such modes.
func tooWide(dir string) (fs.FileMode, bool) {
	info, err := os.Stat(dir)
	if err != nil || !info.IsDir() || info.Mode()&fs.ModeSticky != 0 || runtime.GOOS == "windows" {
		return 0, false
	}
	return info.Mode(), info.Mode().Perm()&^DirMode() != 0
}
