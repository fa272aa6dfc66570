//go:build linux && (amd64 || arm64)

package sandbox

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

const (
	maxConnects   = 16 // that the broker handles at once; the others wait in the kernel
	lookupTimeout = 5 * time.Second
)

// A broker answers the system calls that the filter passes to it. See seccomp_unotify(2).
type broker struct {
	Policy                      // Listeners counts down
	user    *syscall.Credential // of the program; nil: this process's
	calls   int                 // the filter's file descriptor
	stopped int                 // an eventfd that stop makes readable
	serving sync.WaitGroup
	relays  errgroup.Group
	blind   error // for Try: why the broker cannot read the program's memory
}

// The kernel's seccomp_notif, seccomp_notif_resp and seccomp_notif_addfd.
type (
	notification struct {
		id        uint64
		pid, _    uint32
		call, _   uint32
		_         uint64
		arguments [6]uint64
	}
	response struct {
		id, _ uint64
		errno int32 // negated
		flags uint32
	}
	replacement struct {
		id                                 uint64
		flags, source, target, targetFlags uint32
	}
)

func (b *broker) stop() {
	_, _ = unix.Write(b.stopped, binary.NativeEndian.AppendUint64(nil, 1)) // an empty eventfd has room
	b.serving.Wait()
	unix.Close(b.stopped)
}

// serve answers calls until stop, or until all confined processes have ended.
func (b *broker) serve() {
	defer unix.Close(b.calls)
	b.relays.SetLimit(maxRelays)
	defer b.relays.Wait() //nolint:errcheck // they have no errors
	var connects errgroup.Group
	connects.SetLimit(maxConnects)
	defer connects.Wait() //nolint:errcheck // an answer fails only if its caller no longer waits
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	for {
		events := []unix.PollFd{{Fd: int32(b.calls), Events: unix.POLLIN}, {Fd: int32(b.stopped), Events: unix.POLLIN}}
		_, _ = unix.Poll(events, -1) // an interrupted call reports no events
		var n notification
		switch {
		case events[1].Revents != 0 || events[0].Revents&unix.POLLHUP != 0:
			return
		case events[0].Revents&unix.POLLIN == 0 || b.ioctl(unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&n)) != nil:
			// A signal has interrupted the broker or the caller.
		case n.call == unix.SYS_CONNECT:
			connects.Go(func() error { return b.answer(n, b.connect(ctx, n)) })
		case n.call == unix.SYS_EXIT_GROUP:
			b.blind = b.inspect(n, func(*os.File) error { return nil })
			b.pass(n)
		case b.Listeners == 0:
			_ = b.answer(n, unix.EACCES)
		default:
			if b.pass(n) && n.call == unix.SYS_LISTEN {
				b.Listeners--
			}
		}
	}
}

// pass lets the kernel run a call. It reports whether the caller was still waiting.
func (b *broker) pass(n notification) bool {
	return b.ioctl(unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&response{id: n.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE})) == nil
}

// answer ends a call with a result.
func (b *broker) answer(n notification, result error) error {
	errno, known := errors.AsType[unix.Errno](result)
	if result != nil && !known {
		errno = unix.EINVAL
	}
	return b.ioctl(unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&response{id: n.id, errno: -int32(errno)}))
}

func (b *broker) ioctl(request uintptr, argument unsafe.Pointer) error {
	for {
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(b.calls), request, uintptr(argument)); errno == 0 {
			return nil
		} else if errno != unix.EINTR {
			return errno
		}
	}
}

// inspect calls read with the caller's memory, and as the caller's user, because root may lack
// CAP_SYS_PTRACE. If the caller has ended and its id is in use again, nobody gets the result.
func (b *broker) inspect(n notification, read func(memory *os.File) error) error {
	open := func() error {
		memory, err := os.Open(fmt.Sprintf("/proc/%d/mem", n.pid))
		if err != nil {
			return fmt.Errorf("read the memory of a child process (kernel.yama.ptrace_scope must be below 2): %w", errors.Unwrap(err))
		}
		defer memory.Close()
		return read(memory)
	}
	if b.user == nil {
		return open()
	}
	return onDisposableThread(func() error {
		return cmp.Or(unix.Setfsgid(int(b.user.Gid)), unix.Setfsuid(int(b.user.Uid)), open())
	})
}

// connect replaces the caller's socket by a connected one (invariant 3). Using the caller's own
// socket would need pidfd_getfd, which containers forbid.
func (b *broker) connect(ctx context.Context, n notification) error {
	var address [unix.SizeofSockaddrUnix]byte
	target, flags := uint32(n.arguments[0]), uint32(0)
	err := b.inspect(n, func(memory *os.File) error {
		if _, err := memory.ReadAt(address[:min(uint32(n.arguments[2]), unix.SizeofSockaddrUnix)], int64(n.arguments[1])); err != nil {
			return unix.EFAULT
		}
		info, err := os.Open(fmt.Sprintf("/proc/%d/fdinfo/%d", n.pid, target))
		if err != nil {
			return err
		}
		defer info.Close()
		_, err = fmt.Fscanf(info, "pos: %d\nflags: %o", new(int64), &flags)
		return err
	})
	if err != nil {
		return err
	}
	fd, err := b.dial(ctx, n.pid, address[:])
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	if flags&unix.O_NONBLOCK == 0 {
		err = unix.SetNonblock(fd, false)
	}
	r := replacement{n.id, unix.SECCOMP_ADDFD_FLAG_SETFD, uint32(fd), target, flags & unix.O_CLOEXEC}
	return cmp.Or(b.ioctl(unix.SECCOMP_IOCTL_NOTIF_ADDFD, unsafe.Pointer(&r)), err)
}

// dial returns a socket that is connected to a struct sockaddr, padded with zeros, if the policy lists it.
func (b *broker) dial(ctx context.Context, caller uint32, address []byte) (fd int, err error) {
	var ip netip.Addr
	switch binary.NativeEndian.Uint16(address) {
	case unix.AF_UNIX:
		if path := unix.ByteSliceToString(address[2:]); slices.Contains(b.Sockets, path) { // "" for an abstract socket
			return dialUnix(caller, path)
		}
	case unix.AF_INET:
		ip = netip.AddrFrom4([4]byte(address[4:]))
	case unix.AF_INET6:
		ip = netip.AddrFrom16([16]byte(address[8:]))
	}
	if port := binary.BigEndian.Uint16(address[2:]); ip.IsValid() && b.lists(ctx, ip, int(port)) {
		return b.relay(ctx, netip.AddrPortFrom(ip, port).String())
	}
	return -1, unix.EACCES
}

func dialUnix(caller uint32, path string) (fd int, err error) {
	if fd, err = unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0); err != nil {
		return -1, err
	}
	if err = unix.Bind(fd, &unix.SockaddrUnix{Name: fmt.Sprintf(callerFormat, caller, rand.Text())}); err == nil {
		err = unix.Connect(fd, &unix.SockaddrUnix{Name: path})
	}
	if err != nil {
		unix.Close(fd)
	}
	return fd, err
}

func (p *Policy) lists(ctx context.Context, ip netip.Addr, port int) bool {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	hasIP := func(host string) bool {
		found, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host) // an unknown host has no address
		return slices.ContainsFunc(found, func(a netip.Addr) bool { return a.Unmap() == ip.Unmap() })
	}
	return slices.ContainsFunc(p.Addresses, func(address string) bool {
		host, listed, _ := net.SplitHostPort(address)
		return listed == strconv.Itoa(port) && hasIP(host) ||
			port == dnsPort && net.ParseIP(host) == nil && slices.ContainsFunc(nameServers(), hasIP)
	})
}

const dnsPort = 53

var nameServerLine = regexp.MustCompile(`(?m)^nameserver\s+(\S+)`)

func nameServers() (hosts []string) {
	conf, _ := os.ReadFile("/etc/resolv.conf") // without the file, none is admitted
	for _, m := range nameServerLine.FindAllSubmatch(conf, -1) {
		hosts = append(hosts, string(m[1]))
	}
	return hosts
}
