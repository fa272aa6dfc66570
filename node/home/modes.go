package home

import (
	"errors"
	"io/fs"
	"os"
	"runtime"
	"slices"
)

// FolderMode returns the mode of the home and of its folders with data (invariant 5).
//
// A node that runs as root starts PostgreSQL as another user, in a folder below the home. On Linux the
// server reaches that folder through an inherited descriptor. On other systems it needs the path, so
// other users must be able to pass through root's folders.
func FolderMode() fs.FileMode {
	if runtime.GOOS != "linux" && os.Geteuid() == 0 {
		return 0o711
	}
	return 0o700
}

// Exposed returns the folders of the home that admit other users. Closing the home itself is not
// enough, because a folder in it may be a link to another disk, and because the home may be a shared
// folder or a volume that belongs to another user. A shared home is not among the results, because other
// users depend on its mode.
func (h Home) Exposed() []string {
	var exposed []string
	for _, dir := range append(h.folders(), string(h), h.LogDir(), h.AppsDir()) {
		if _, wide := tooWide(dir); wide && (dir != string(h) || !h.shared()) {
			exposed = append(exposed, dir)
		}
	}
	return exposed
}

// folders returns the folders that ledgerd keeps directly in the home.
func (h Home) folders() []string {
	return []string{h.DataDir(), h.DataDir() + KeptSuffix, h.SnapshotsDir(), h.LocalDir(""), h.RegistryDir(), string(h.Next())}
}

// shared reports whether the home has folders that are not ledgerd's, as /srv and /var/lib have.
func (h Home) shared() bool {
	entries, _ := os.ReadDir(string(h))
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		return e.IsDir() && e.Name() != "lost+found" && !slices.Contains(h.folders(), h.File(e.Name()))
	})
}

// Protect closes the Exposed folders to other users. It tries all of them. An error means that a
// folder stays open, usually because it belongs to another user; the home still works.
func (h Home) Protect() (err error) {
	for _, dir := range h.Exposed() {
		err = errors.Join(err, ProtectFolder(dir))
	}
	return err
}

// ProtectFolder removes the permissions beyond FolderMode from a folder, if it exists.
func ProtectFolder(dir string) error {
	if mode, wide := tooWide(dir); wide {
		return os.Chmod(dir, mode&(FolderMode()|fs.ModeSetgid))
	}
	return nil
}

// tooWide returns the mode of a folder, and reports whether it exceeds FolderMode. A folder with the
// sticky bit, such as /tmp, does not count, because other users depend on it. Windows has no such modes.
func tooWide(dir string) (fs.FileMode, bool) {
	info, err := os.Stat(dir)
	if err != nil || !info.IsDir() || info.Mode()&fs.ModeSticky != 0 || runtime.GOOS == "windows" {
		return 0, false
	}
	return info.Mode(), info.Mode().Perm()&^FolderMode() != 0
}
