package process

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"

	"ledgerd/apps/postgres/sandbox"
)

// InheritedHome is the path of the directory that a child has as its file descriptor 3. It works for a
// user who may not enter the directories above it, such as /root.
const InheritedHome = "/proc/self/fd/3"

// CheckListener returns an error unless the user uid listens at the other end of conn. A hostile
// server could replace its socket by a link to a socket of root.
func CheckListener(conn *net.UnixConn, uid int) error {
	peer, err := peerOf(conn)
	if err == nil && int(peer.Uid) != uid {
		err = fmt.Errorf("the server's socket belongs to user %d", peer.Uid)
	}
	return err
}

// Pipe is os.Pipe for ReadNow. It is a pair of sockets, so that the kernel keeps the bytes of each process apart.
func Pipe() (r, w *os.File, err error) {
	ends, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, err
	}
	err = cmp.Or(syscall.SetsockoptInt(ends[0], syscall.SOL_SOCKET, syscall.SO_PASSCRED, 1), syscall.SetNonblock(ends[0], true))
	r, w = os.NewFile(uintptr(ends[0]), "pipe"), os.NewFile(uintptr(ends[1]), "pipe")
	if err != nil {
		return nil, nil, errors.Join(err, r.Close(), w.Close())
	}
	return r, w, nil
}

func receive(fd int, b []byte) (n, sender int, err error) {
	control := make([]byte, syscall.CmsgSpace(syscall.SizeofUcred)) // no room for the files that a hostile server might send
	n, length, _, _, err := syscall.Recvmsg(fd, b, control, 0)
	if messages, _ := syscall.ParseSocketControlMessage(control[:length]); len(messages) > 0 {
		if from, err := syscall.ParseUnixCredentials(&messages[0]); err == nil {
			sender = int(from.Pid)
		}
	}
	return n, sender, err
}

// Peer returns the id of the process at the other end of conn.
func Peer(conn *net.UnixConn) (int, error) {
	peer, err := peerOf(conn)
	if err != nil {
		return 0, err
	}
	if int(peer.Pid) == os.Getpid() { // the node connects on behalf of a confined server
		return sandbox.Caller(conn)
	}
	return int(peer.Pid), nil
}

func peerOf(conn *net.UnixConn) (peer *syscall.Ucred, _ error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return nil, err
	}
	failed := raw.Control(func(fd uintptr) {
		peer, err = syscall.GetsockoptUcred(int(fd), syscall.SOL_SOCKET, syscall.SO_PEERCRED)
	})
	return peer, cmp.Or(failed, err)
}

// TerminateChild sends SIGTERM to a process if it is a child of parent, and reports whether it has.
func TerminateChild(parent, pid int) bool {
	child, err := os.FindProcess(pid) // its pidfd guards against a reuse of the number
	if err != nil {
		return false
	}
	defer child.Release() //nolint:errcheck // it only closes the pidfd
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	return bytes.Contains(status, fmt.Appendf(nil, "\nPPid:\t%d\n", parent)) && child.Signal(syscall.SIGTERM) == nil
}
