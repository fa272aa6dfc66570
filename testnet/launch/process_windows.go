package launch

import (
	"os"
	"syscall"
)

// childAttributes puts a node into a process group of its own, so that a Ctrl-C does not reach it.
func childAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{CreationFlags: syscall.CREATE_NEW_PROCESS_GROUP}
}

// resume does nothing, because Windows has no paused processes.
func resume(*os.Process) {}
