//go:build unix && !linux

package process

import "syscall"

func receive(fd int, b []byte) (n, sender int, err error) {
	n, err = syscall.Read(fd, b)
	return n, 0, err
}
