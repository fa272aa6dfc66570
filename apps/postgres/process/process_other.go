//go:build !linux

package process

import (
	"errors"
	"net"
	"os"
)

// InheritedHome is empty, because only Linux has paths through a file descriptor.
const InheritedHome = ""

// CheckListener accepts every listener.
func CheckListener(*net.UnixConn, int) error { return nil }

// Pipe is os.Pipe, in which the long writes of several processes may mix.
func Pipe() (r, w *os.File, err error) { return os.Pipe() }

// Peer returns errors.ErrUnsupported.
func Peer(*net.UnixConn) (int, error) { return 0, errors.ErrUnsupported }

// TerminateChild reports false, because only Linux shows the parent of a process.
func TerminateChild(_, _ int) bool { return false }
