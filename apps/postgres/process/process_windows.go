package process

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
)

// TryLock precedes all other work with a server, so the other functions are never called.
func TryLock(*os.File) (bool, error) {
	return false, errors.New("a node on Windows cannot supervise PostgreSQL; use WSL")
}

// PromoteSignal is nil.
var PromoteSignal os.Signal

// RunAs does nothing.
func RunAs(*exec.Cmd, int, int, int) {}

// Resume does nothing.
func Resume(*os.Process) {}

// Owner returns no user.
func Owner(fs.FileInfo) int { return -1 }

// ReadNow reads nothing.
func ReadNow(uintptr, []byte) (n, sender int) { return 0, 0 }
