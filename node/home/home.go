package home

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/gofrs/flock"

	"ledgerd/consensus/disk"
)

var (
	// ErrInUse is returned by Open while another process uses the home.
	ErrInUse = errors.New("is in use by another ledgerd process")
	// ErrExists is returned by Create if the home exists.
	ErrExists = errors.New("already has a node; nothing was overwritten")
	// ErrNotHome is returned by Open for a directory that Create has not completed.
	ErrNotHome = errors.New("is not the home of a node")
	// ErrRestoring means that the home has a RestoreMarker.
	ErrRestoring = errors.New("a restore of this home was interrupted")
	// ErrCannotCreate wraps the reason why a directory or a file could not be made.
	ErrCannotCreate = errors.New("cannot create")
)

// KeptSuffix ends the name of an earlier DataDir that a restore has kept for the operator.
const KeptSuffix = ".before-rejoin"

// CopyMarker is the file in DataDir that makes the node a copy: a restored log to look at. It contains
// CopyNotice.
const CopyMarker, CopyNotice = "COPY", "this node is a copy from a backup, and accepts no writes"

// Home is the path of a home directory. Its methods name the files.
type Home string

// Config is the file with the settings.
func (h Home) Config() string { return filepath.Join(string(h), "config.toml") }

// Genesis is the genesis file.
func (h Home) Genesis() string { return filepath.Join(string(h), "genesis.json") }

// NodeKey is the file with the key that identifies the node.
func (h Home) NodeKey() string { return filepath.Join(string(h), "node.key") }

// ConsensusKey is the file with the key for votes under CometBFT.
func (h Home) ConsensusKey() string { return filepath.Join(string(h), "consensus.key") }

// ServerKey is the file with the key of a log server. It lies in DataDir, because it must be lost
// together with the server's votes.
func (h Home) ServerKey() string { return filepath.Join(h.DataDir(), "server.key") }

// Card is the file with a log server's name, public key and address. Only a log server has it.
func (h Home) Card() string { return filepath.Join(string(h), "card") }

// IsServer reports whether the home belongs to a log server.
func (h Home) IsServer() bool {
	_, err := os.Stat(h.Card())
	return err == nil
}

// DataDir is the directory that a restore replaces.
func (h Home) DataDir() string { return filepath.Join(string(h), "data") }

// RestoreMarker exists from the beginning of a restore until the new data replace DataDir. Without it, a start after a
// crash would begin an empty log.
func (h Home) RestoreMarker() string { return filepath.Join(h.DataDir(), "RESTORING") }

// CheckRestored returns an ErrRestoring if the home has a RestoreMarker.
func (h Home) CheckRestored() error {
	if _, err := os.Stat(h.RestoreMarker()); h != "" && err == nil {
		return fmt.Errorf("%w; run it again, or delete %s to start without its data", ErrRestoring, h.RestoreMarker())
	}
	return nil
}

// ScrubFile returns the file with the progress of the scrub.
func (h Home) ScrubFile() string { return filepath.Join(h.LogDir(), "scrub") }

// LogDir is the store of the log.
func (h Home) LogDir() string { return filepath.Join(h.DataDir(), "log") }

// AppsDir is the directory with the state of the applications.
func (h Home) AppsDir() string { return filepath.Join(h.DataDir(), "apps") }

// SnapshotsDir is the directory of the node's snapshots.
func (h Home) SnapshotsDir() string { return filepath.Join(string(h), "snapshots") }

// FilesDir is the directory of an application's closed files, which its state and the snapshots share.
func (h Home) FilesDir(app string) string { return filepath.Join(string(h), "files", app) }

// KeptFilesDir has the closed files of the earlier DataDirs that the operator has taken away.
func (h Home) KeptFilesDir(app string) string { return filepath.Join(string(h), "files.kept", app) }

// AuditDir returns the directory of the audit trail. It outlives the data, which a snapshot may replace.
func (h Home) AuditDir() string { return filepath.Join(string(h), "audit") }

// Messages is the file with the node's newest messages, without secrets and data (package support).
func (h Home) Messages() string { return filepath.Join(string(h), "messages.jsonl") }

// RegistryDir is the directory with the names and ABIs of contracts.
func (h Home) RegistryDir() string { return filepath.Join(string(h), "registry") }

// LocalDir is the directory for an application's files that no restore replaces.
func (h Home) LocalDir(app string) string { return filepath.Join(string(h), "local", app) }

// EngineDir is the directory for an engine's own files.
func (h Home) EngineDir(engine string) string { return filepath.Join(h.DataDir(), engine) }

// Exists reports whether Create has completed the home. The genesis is the last file that it
// writes.
func (h Home) Exists() bool {
	_, err := os.Stat(h.Genesis())
	return err == nil
}

// Check returns an ErrNotHome with the next step, unless the home Exists.
func (h Home) Check() error {
	if h.Exists() {
		return nil
	}
	if _, err := os.Stat(h.File(MemberCard)); err == nil {
		return fmt.Errorf("%s %w yet; complete it with `ledgerd start --genesis FILE --fingerprint FINGERPRINT`", h, ErrNotHome)
	} else if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%s: %w; run the command as the node's user", h, fs.ErrPermission)
	}
	return fmt.Errorf("%s %w; make it with `ledgerd init`", h, ErrNotHome)
}

// Create makes the home. It makes a node key and a consensus key unless they exist. If the home is
// complete, it returns ErrExists. Files of an interrupted Create are kept and used. If prepare is
// not nil, Create calls it before it writes the genesis, its last file, and returns its error. A
// repeated Create calls prepare again.
func (h Home) Create(config, genesis []byte, prepare func() error) error {
	if h.Exists() {
		return fmt.Errorf("directory %s %w", h, ErrExists)
	}
	lock, err := h.Make()
	if err != nil {
		return err
	}
	defer lock.Close()
	if h.Exists() || h.IsServer() { // another process made it between the first check and the lock
		return fmt.Errorf("directory %s %w", h, ErrExists)
	}
	if _, err := os.Stat(h.Config()); errors.Is(err, fs.ErrNotExist) {
		if err := WriteFile(h.Config(), config, 0o600); err != nil { // it may get the passwords of backing stores
			return err
		}
	}
	for _, key := range []string{h.NodeKey(), h.ConsensusKey()} {
		if _, err := os.Stat(key); errors.Is(err, fs.ErrNotExist) {
			if _, err := NewKey(key); err != nil {
				return err
			}
		}
	}
	if prepare != nil {
		if err := prepare(); err != nil {
			return err
		}
	}
	return WriteFile(h.Genesis(), genesis, 0o644)
}

// Make makes the directory unless it exists, locks it like Open, and closes it to other users.
func (h Home) Make() (*Lock, error) {
	if err := os.MkdirAll(string(h), 0o755); err != nil {
		return nil, fmt.Errorf("%w %s: %w", ErrCannotCreate, h, unwrapPath(err))
	}
	lock, err := h.lock()
	if err == nil {
		_ = h.Protect() // the start of the node tries again, and logs the error
	}
	return lock, err
}

// MakeDataDir makes the directory of the data, unless it exists. The directory itself is durable
// when MakeDataDir returns, so a power failure cannot take synced files in it.
func (h Home) MakeDataDir() error {
	err := os.MkdirAll(h.DataDir(), DirMode())
	if err == nil {
		err = disk.SyncDir(vfs.Default, string(h))
	}
	if err != nil {
		return fmt.Errorf("%w %s: %w", ErrCannotCreate, h.DataDir(), unwrapPath(err))
	}
	return nil
}

// A Lock is an open home.
type Lock struct {
	file *flock.Flock
}

// Open locks the home for this process until Close. Errors: ErrInUse, ErrNotHome.
func (h Home) Open() (*Lock, error) {
	if err := h.Check(); err != nil {
		return nil, err
	}
	return h.lock()
}

// lock is Open without the check that the home is complete.
func (h Home) lock() (*Lock, error) {
	path := filepath.Join(string(h), "LOCK")
	file := flock.New(path)
	switch taken, err := file.TryLock(); {
	case err != nil:
		return nil, fmt.Errorf("%w %s: %w", ErrCannotCreate, path, unwrapPath(err))
	case !taken:
		return nil, fmt.Errorf("data directory %s %w%s", h, ErrInUse, holder(path))
	}
	// The id helps people to find the process. The lock works without it.
	_ = os.WriteFile(path, []byte(strconv.Itoa(os.Getpid())+"\n"), 0o644)
	return &Lock{file}, nil
}

// Close releases the home. It may be called twice.
func (l *Lock) Close() error { return l.file.Close() }

// holder returns the process that has the lock, if the file contains its id.
func holder(path string) string {
	text, err := os.ReadFile(path)
	pid, convErr := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || convErr != nil {
		return ""
	}
	return fmt.Sprintf(" (process %d)", pid)
}

// WriteFile makes or replaces a file. Readers see the complete old or new content, also after a
// power failure (invariant 2).
func WriteFile(path string, data []byte, mode fs.FileMode) error {
	return WriteFileWith(path, mode, func(w io.Writer) error {
		if _, err := w.Write(data); err != nil {
			return fmt.Errorf("%w %s: %w", ErrCannotCreate, path, unwrapPath(err))
		}
		return nil
	})
}

// WriteLocal is WriteFile for a private file in a Home.LocalDir, which it makes if necessary.
func WriteLocal(path string, data []byte) error {
	dir := filepath.Dir(path)
	local := filepath.Dir(dir)
	return cmp.Or(os.MkdirAll(dir, DirMode()), disk.SyncDir(vfs.Default, filepath.Dir(local)), disk.SyncDir(vfs.Default, local), WriteFile(path, data, 0o600))
}

// WriteFileWith is WriteFile for the content that write produces. It returns an error of write as it is.
func WriteFileWith(path string, mode fs.FileMode, write func(io.Writer) error) (err error) {
	var unwritten error
	defer func() {
		if err != nil && unwritten == nil {
			err = fmt.Errorf("%w %s: %w", ErrCannotCreate, path, unwrapPath(err))
		}
	}()
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".new-*") // mode 0600 until it is complete
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			_ = os.Remove(f.Name())
		}
	}()
	unwritten = write(f)
	if err = unwritten; err == nil {
		err = f.Chmod(mode)
	}
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err = os.Rename(f.Name(), path); err != nil {
		return err
	}
	return disk.SyncDir(vfs.Default, filepath.Dir(path))
}

// unwrapPath removes the path from an *fs.PathError, because the messages here already contain it.
func unwrapPath(err error) error {
	if path, ok := errors.AsType[*fs.PathError](err); ok {
		return path.Err
	}
	return err
}
