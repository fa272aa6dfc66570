//go:build unix && !linux

package launch

import "syscall"

// childAttributes puts a node into its own process group. So a Ctrl-C at the terminal reaches it
// only once, through Up.
func childAttributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
