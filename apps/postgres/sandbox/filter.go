//go:build linux && (amd64 || arm64)

package sandbox

import (
	"fmt"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A rule gives its verdict on a system call whose arguments meet all conditions. The first such rule
// counts.
type rule struct {
	call, verdict uint32
	conditions    []condition
}

// A condition holds if argument&mask == value. It sees the low 32 bits, as does the kernel for all
// arguments that the rules name.
type condition struct{ argument, mask, value uint32 }

func is(argument, value uint32) condition   { return condition{argument, ^uint32(0), value} }
func lacks(argument, bits uint32) condition { return condition{argument, bits, 0} }

func allow(call uint32, conditions ...condition) rule {
	return rule{call, unix.SECCOMP_RET_ALLOW, conditions}
}

// The other verdicts.
const (
	askBroker = unix.SECCOMP_RET_USER_NOTIF
	ignore    = unix.SECCOMP_RET_ERRNO                       // the call succeeds without an effect
	refuse    = unix.SECCOMP_RET_ERRNO | uint32(unix.ENOSYS) // libraries then try an older call
)

const namespaces = unix.CLONE_NEWUSER | unix.CLONE_NEWNS | unix.CLONE_NEWNET | unix.CLONE_NEWPID |
	unix.CLONE_NEWIPC | unix.CLONE_NEWUTS | unix.CLONE_NEWCGROUP

// Requests of ioctl that package unix lacks.
const fionbio, fioclex = 0x5421, 0x5451

var stream = condition{1, ^uint32(unix.SOCK_NONBLOCK | unix.SOCK_CLOEXEC), unix.SOCK_STREAM}

var rules = []rule{
	// TCP Fast Open would connect without the broker.
	allow(unix.SYS_SENDTO, lacks(3, unix.MSG_FASTOPEN)), allow(unix.SYS_SENDMSG, lacks(2, unix.MSG_FASTOPEN)),
	{unix.SYS_CONNECT, askBroker, nil}, {unix.SYS_BIND, askBroker, nil}, {unix.SYS_LISTEN, askBroker, nil},
	allow(unix.SYS_SOCKET, is(0, unix.AF_UNIX), stream), allow(unix.SYS_SOCKETPAIR, is(0, unix.AF_UNIX), stream),
	allow(unix.SYS_SOCKET, is(0, unix.AF_INET), stream, is(2, 0)), allow(unix.SYS_SOCKET, is(0, unix.AF_INET), stream, is(2, unix.IPPROTO_TCP)),
	allow(unix.SYS_SOCKET, is(0, unix.AF_INET6), stream, is(2, 0)), allow(unix.SYS_SOCKET, is(0, unix.AF_INET6), stream, is(2, unix.IPPROTO_TCP)),
	// The options of IP could route packets to other hosts.
	allow(unix.SYS_SETSOCKOPT, is(1, unix.SOL_SOCKET)), allow(unix.SYS_SETSOCKOPT, is(1, unix.IPPROTO_TCP)),
	allow(unix.SYS_IOCTL, is(1, unix.TIOCINQ)), allow(unix.SYS_IOCTL, is(1, fionbio)), allow(unix.SYS_IOCTL, is(1, fioclex)),
	allow(unix.SYS_CLONE, lacks(0, namespaces)),
	allow(unix.SYS_PRLIMIT64, is(0, 0)), // only the caller's own limits
	// Landlock does not cover modes, and PostgreSQL ends if it cannot set the mode of its socket.
	{unix.SYS_FCHMODAT, ignore, nil},
	// A lease would make other processes wait when they open the file.
	{unix.SYS_FCNTL, refuse, []condition{is(1, unix.F_SETLEASE)}},
}

// opening returns the rules of a call that has the flags of open(2) in an argument, and the mode in the next.
// Landlock checks neither the access mode 3, which is for ioctl, nor the set-user-ID bit of a new file.
func opening(call, flags uint32) []rule {
	const creating = unix.O_CREAT | unix.O_TMPFILE&^unix.O_DIRECTORY
	return []rule{
		{call, refuse, []condition{{flags, unix.O_ACCMODE, unix.O_ACCMODE}}},
		allow(call, lacks(flags, creating)), allow(call, lacks(flags+1, setID)),
	}
}

const setID = unix.S_ISUID | unix.S_ISGID

// plainCalls are allowed with any arguments.
var plainCalls = []uint32{
	// Files. Landlock checks the paths.
	unix.SYS_CLOSE, unix.SYS_CLOSE_RANGE, unix.SYS_READ, unix.SYS_READV, unix.SYS_PREAD64, unix.SYS_PREADV,
	unix.SYS_PREADV2, unix.SYS_WRITE, unix.SYS_WRITEV, unix.SYS_PWRITE64, unix.SYS_PWRITEV, unix.SYS_PWRITEV2, unix.SYS_LSEEK,
	unix.SYS_SENDFILE, unix.SYS_COPY_FILE_RANGE, unix.SYS_FSTAT, unix.SYS_NEWFSTATAT, unix.SYS_STATX, unix.SYS_STATFS,
	unix.SYS_FSTATFS, unix.SYS_FACCESSAT, unix.SYS_FACCESSAT2, unix.SYS_READLINKAT, unix.SYS_GETDENTS64, unix.SYS_GETCWD,
	unix.SYS_CHDIR, unix.SYS_FCHDIR, unix.SYS_MKDIRAT, unix.SYS_UNLINKAT, unix.SYS_LINKAT, unix.SYS_RENAMEAT, unix.SYS_RENAMEAT2,
	unix.SYS_TRUNCATE, unix.SYS_FTRUNCATE, unix.SYS_FALLOCATE, unix.SYS_FADVISE64, unix.SYS_FSYNC, unix.SYS_FDATASYNC,
	unix.SYS_SYNCFS, unix.SYS_SYNC_FILE_RANGE, unix.SYS_FCNTL, unix.SYS_DUP, unix.SYS_DUP3, unix.SYS_PIPE2, unix.SYS_UMASK,
	// Memory.
	unix.SYS_BRK, unix.SYS_MMAP, unix.SYS_MUNMAP, unix.SYS_MREMAP, unix.SYS_MPROTECT, unix.SYS_MADVISE, unix.SYS_MSYNC,
	unix.SYS_MINCORE, unix.SYS_MLOCK, unix.SYS_MUNLOCK, unix.SYS_MEMBARRIER, unix.SYS_GET_MEMPOLICY, unix.SYS_SHMGET, unix.SYS_SHMAT,
	unix.SYS_SHMDT, unix.SYS_SHMCTL,
	// Processes, with the calls of exec.Cmd.
	unix.SYS_EXECVE, unix.SYS_EXIT, unix.SYS_EXIT_GROUP, unix.SYS_WAIT4, unix.SYS_WAITID, unix.SYS_PIDFD_OPEN, unix.SYS_PRCTL,
	unix.SYS_SETSID, unix.SYS_SETPGID, unix.SYS_SETUID, unix.SYS_SETGID, unix.SYS_SETGROUPS, unix.SYS_GETPID, unix.SYS_GETPPID,
	unix.SYS_GETTID, unix.SYS_GETPGID, unix.SYS_GETSID, unix.SYS_GETUID, unix.SYS_GETEUID, unix.SYS_GETRESUID, unix.SYS_GETGID,
	unix.SYS_GETEGID, unix.SYS_GETRESGID, unix.SYS_GETGROUPS, unix.SYS_GETRLIMIT, unix.SYS_SETRLIMIT, unix.SYS_GETRUSAGE,
	unix.SYS_GETPRIORITY, unix.SYS_TIMES, unix.SYS_FUTEX, unix.SYS_RSEQ, unix.SYS_SET_TID_ADDRESS, unix.SYS_SET_ROBUST_LIST,
	unix.SYS_SCHED_YIELD, unix.SYS_SCHED_GETAFFINITY, unix.SYS_SCHED_GETPARAM, unix.SYS_SCHED_GETSCHEDULER, unix.SYS_GETCPU,
	unix.SYS_UNAME, unix.SYS_SYSINFO, unix.SYS_GETRANDOM,
	// Signals. Landlock checks the receivers.
	unix.SYS_KILL, unix.SYS_TKILL, unix.SYS_TGKILL, unix.SYS_PIDFD_SEND_SIGNAL, unix.SYS_RT_SIGACTION, unix.SYS_RT_SIGPROCMASK,
	unix.SYS_RT_SIGRETURN, unix.SYS_RT_SIGPENDING, unix.SYS_RT_SIGSUSPEND, unix.SYS_RT_SIGTIMEDWAIT, unix.SYS_SIGALTSTACK,
	unix.SYS_SIGNALFD4, unix.SYS_RESTART_SYSCALL,
	// Time and waiting.
	unix.SYS_CLOCK_GETTIME, unix.SYS_CLOCK_GETRES, unix.SYS_GETTIMEOFDAY, unix.SYS_NANOSLEEP, unix.SYS_CLOCK_NANOSLEEP,
	unix.SYS_GETITIMER, unix.SYS_SETITIMER, unix.SYS_TIMER_CREATE, unix.SYS_TIMER_SETTIME, unix.SYS_TIMER_DELETE,
	unix.SYS_TIMERFD_CREATE, unix.SYS_TIMERFD_SETTIME, unix.SYS_PPOLL, unix.SYS_PSELECT6, unix.SYS_EPOLL_CREATE1, unix.SYS_EPOLL_CTL,
	unix.SYS_EPOLL_PWAIT, unix.SYS_EVENTFD2,
	// Sockets.
	unix.SYS_ACCEPT, unix.SYS_ACCEPT4, unix.SYS_RECVFROM, unix.SYS_RECVMSG, unix.SYS_SHUTDOWN, unix.SYS_GETSOCKNAME,
	unix.SYS_GETPEERNAME, unix.SYS_GETSOCKOPT,
}

// installFilter restricts the calling thread, and returns the file descriptor for the broker.
func installFilter(first []rule) (int, error) {
	all := slices.Concat(first, opening(unix.SYS_OPENAT, 2), rules, legacyRules)
	for _, call := range slices.Concat(plainCalls, legacyCalls) {
		all = append(all, allow(call))
	}
	code := compile(all)
	program := unix.SockFprog{Len: uint16(len(code)), Filter: &code[0]}
	// Without SPEC_ALLOW, Linux before 5.16 slows the program down to protect it from other processes.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return -1, fmt.Errorf("install the seccomp filter: %w", errno)
	}
	return int(fd), nil
}

// compile returns classic BPF that applies the rules, and refuses all other calls.
func compile(all []rule) []unix.SockFilter {
	const (
		load  = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
		and   = unix.BPF_ALU | unix.BPF_AND | unix.BPF_K
		equal = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K // skips Jt instructions if true, and else Jf
		ret   = unix.BPF_RET | unix.BPF_K

		callAt, archAt, argumentsAt = 0, 4, 16 // in struct seccomp_data
	)
	// A program can also make the calls of a 32-bit architecture, which have other numbers.
	code := []unix.SockFilter{{Code: load, K: archAt}, {Code: equal, K: arch, Jt: 1}, {Code: ret, K: refuse}}
	for _, r := range all {
		rest := uint8(3*len(r.conditions) + 1) // instructions until the next rule
		code = append(code, []unix.SockFilter{{Code: load, K: callAt}, {Code: equal, K: r.call, Jf: rest}}...)
		for _, c := range r.conditions {
			rest -= 3
			code = append(code, []unix.SockFilter{{Code: load, K: argumentsAt + 8*c.argument}, {Code: and, K: c.mask}, {Code: equal, K: c.value, Jf: rest}}...)
		}
		code = append(code, unix.SockFilter{Code: ret, K: r.verdict})
	}
	return append(code, unix.SockFilter{Code: ret, K: refuse})
}
