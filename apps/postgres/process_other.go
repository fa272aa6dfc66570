//go:build !linux

package postgres

import (
	"errors"
	"net"
)

// inheritedHome is empty, because only Linux has paths through a file descriptor.
const inheritedHome = ""

func checkListener(*net.UnixConn, int) error { return nil }

func peerProcess(*net.UnixConn) (int, error) { return 0, errors.ErrUnsupported }
