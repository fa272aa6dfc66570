//go:build unix

package postgres

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"syscall"
)

// tryLock locks an open file or directory. Child processes inherit the lock with the file.
func tryLock(f *os.File) (locked bool, err error) {
	if err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); errors.Is(err, syscall.EWOULDBLOCK) {
		return false, nil
	}
	return err == nil, err
}

// runAs makes cmd run in a process group (0: a new one), and as a user (-1: this process's).
func runAs(cmd *exec.Cmd, group, uid, gid int) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pgid: group}
	if uid >= 0 {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	}
}

// promoteSignal makes a postmaster look for the file "promote".
const promoteSignal = syscall.SIGUSR1

// resume continues a process that was stopped, so that it sees other signals.
func resume(p *os.Process) { _ = p.Signal(syscall.SIGCONT) }

func owner(info fs.FileInfo) (uid int) { return int(info.Sys().(*syscall.Stat_t).Uid) }

// readNow reads from a pipe without waiting. It returns 0 at the end, and -1 if the pipe is empty.
func readNow(fd uintptr, b []byte) int {
	for {
		switch n, err := syscall.Read(int(fd), b); {
		case errors.Is(err, syscall.EAGAIN):
			return -1
		case !errors.Is(err, syscall.EINTR):
			return max(n, 0)
		}
	}
}
