//go:build unix

package process

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"syscall"
)

// TryLock locks an open file or directory. Child processes inherit the lock with the file.
func TryLock(f *os.File) (locked bool, err error) {
	if err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); errors.Is(err, syscall.EWOULDBLOCK) {
		return false, nil
	}
	return err == nil, err
}

// RunAs makes cmd run in a process group (0: a new one), and as a user (-1: this process's).
func RunAs(cmd *exec.Cmd, group, uid, gid int) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pgid: group}
	if uid >= 0 {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	}
}

// PromoteSignal makes a postmaster look for the file "promote".
const PromoteSignal = syscall.SIGUSR1

// Resume continues a process that was stopped, so that it sees other signals.
func Resume(p *os.Process) { _ = p.Signal(syscall.SIGCONT) }

// Owner returns the user of a file.
func Owner(info fs.FileInfo) (uid int) { return int(info.Sys().(*syscall.Stat_t).Uid) }

// ReadNow reads from the result of Pipe without waiting. n is 0 at the end, and -1 if the pipe is empty. All n bytes
// come from the process sender, which is 0 if the system does not tell.
func ReadNow(fd uintptr, b []byte) (n, sender int) {
	for {
		switch n, sender, err := receive(int(fd), b); {
		case errors.Is(err, syscall.EAGAIN):
			return -1, 0
		case !errors.Is(err, syscall.EINTR):
			return max(n, 0), sender
		}
	}
}
