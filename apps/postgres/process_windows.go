package postgres

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
)

// tryLock precedes all other work with a server, so the other functions are never called.
func tryLock(*os.File) (bool, error) {
	return false, errors.New("a node on Windows cannot supervise PostgreSQL; use WSL")
}

var promoteSignal os.Signal

func runAs(*exec.Cmd, int, int, int) {}
func resume(*os.Process)             {}
func owner(fs.FileInfo) int          { return -1 }
func readNow(uintptr, []byte) int    { return 0 }
