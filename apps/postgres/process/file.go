package process

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
)

// open opens a server's file for reading. It does not wait if a hostile server has replaced the file by a
// pipe, on which ReadAt and Sync then fail.
func open(root *os.Root, name string) (*os.File, error) {
	return root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
}

// ReadFile returns up to limit bytes from the start of a server's file. Its errors are those of package os.
func ReadFile(root *os.Root, name string, limit int) ([]byte, error) {
	f, err := open(root, name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.NewSectionReader(f, 0, int64(limit)))
}

// SyncFile makes a server's file or directory durable.
func SyncFile(root *os.Root, name string) error {
	f, err := open(root, name)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// Title returns the text that ps shows for a process, or "" if the system has no /proc.
func Title(pid int) string {
	title, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	return strings.TrimRight(string(title), " \x00")
}
