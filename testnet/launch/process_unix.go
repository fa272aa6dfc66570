//go:build unix

package launch

import (
	"os"
	"syscall"
)

// resume continues a paused process. An error means that the process has ended.
func resume(p *os.Process) { _ = p.Signal(syscall.SIGCONT) }
