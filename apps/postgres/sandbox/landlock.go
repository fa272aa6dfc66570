//go:build linux && (amd64 || arm64)

package sandbox

import (
	"cmp"
	"debug/elf"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The versions of Landlock's ABI that add something that this package uses.
const (
	referABI    = 2 // Linux 5.19; before it, no file can move to another directory
	truncateABI = 3 // Linux 6.2
	signalABI   = 6 // Linux 6.12
	newestABI   = signalABI
)

// Sets of Landlock's rights.
const (
	mayExecute = unix.LANDLOCK_ACCESS_FS_EXECUTE | unix.LANDLOCK_ACCESS_FS_READ_FILE
	mayRead    = unix.LANDLOCK_ACCESS_FS_READ_FILE | unix.LANDLOCK_ACCESS_FS_READ_DIR
	mayChange  = unix.LANDLOCK_ACCESS_FS_WRITE_FILE | unix.LANDLOCK_ACCESS_FS_TRUNCATE
	mayWrite   = mayRead | mayChange | unix.LANDLOCK_ACCESS_FS_REFER |
		unix.LANDLOCK_ACCESS_FS_MAKE_REG | unix.LANDLOCK_ACCESS_FS_MAKE_DIR | unix.LANDLOCK_ACCESS_FS_MAKE_SOCK |
		unix.LANDLOCK_ACCESS_FS_REMOVE_FILE | unix.LANDLOCK_ACCESS_FS_REMOVE_DIR

	fileRights  = mayExecute | mayChange            // the others apply only to directories
	firstRights = unix.LANDLOCK_ACCESS_FS_REFER - 1 // all rights of the first ABI
)

// Gaps returns what this kernel cannot forbid a confined program. Each text completes "it can".
func Gaps() (gaps []string) {
	abi, _ := kernelABI() // without Landlock, Start fails
	if abi < truncateABI {
		gaps = append(gaps, "truncate other files of its user")
	}
	if abi < signalABI {
		gaps = append(gaps, "signal other processes of its user")
	}
	return gaps
}

func kernelABI() (int, error) {
	abi, _, errno := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET, 0, 0, unix.LANDLOCK_CREATE_RULESET_VERSION)
	if errno != 0 {
		return 0, fmt.Errorf("the kernel, the container or the service's unit does not offer Landlock: %w", errno)
	}
	return int(abi), nil
}

// ruleset returns the file descriptor of Landlock's rules for a program.
func (p Policy) ruleset(program string, maxABI int) (int, error) {
	abi, err := kernelABI()
	if err != nil {
		return -1, err
	}
	executables, err := withLoader(program)
	if err != nil {
		return -1, fmt.Errorf("read %s: %w", program, err)
	}
	attr := unix.LandlockRulesetAttr{Handled_access_fs: firstRights}
	if abi = min(abi, maxABI); abi >= referABI {
		attr.Handled_access_fs |= unix.LANDLOCK_ACCESS_FS_REFER
	}
	if abi >= truncateABI {
		attr.Handled_access_fs |= unix.LANDLOCK_ACCESS_FS_TRUNCATE
	}
	if abi >= signalABI {
		attr.Scoped = unix.LANDLOCK_SCOPE_SIGNAL
	}
	fd, _, errno := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET, uintptr(unsafe.Pointer(&attr)), unsafe.Sizeof(attr), 0)
	if errno != 0 {
		return -1, fmt.Errorf("create the rules of Landlock: %w", errno)
	}
	// exec.Cmd opens the null device on the restricted thread.
	for rights, paths := range map[uint64][]string{mayExecute: executables, mayRead: p.Read, mayWrite: append([]string{os.DevNull}, p.Write...)} {
		for _, path := range paths {
			err = cmp.Or(err, grant(fd, path, rights&attr.Handled_access_fs))
		}
	}
	if err != nil {
		return -1, errors.Join(err, unix.Close(int(fd)))
	}
	return int(fd), nil
}

func grant(ruleset uintptr, path string, rights uint64) error {
	f, err := os.OpenFile(path, unix.O_PATH, 0)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		return nil // the program gets the same error
	} else if err != nil {
		return err
	}
	defer f.Close()
	if info, err := f.Stat(); err != nil {
		return err
	} else if !info.IsDir() {
		rights &= fileRights
	}
	beneath := unix.LandlockPathBeneathAttr{Allowed_access: rights, Parent_fd: int32(f.Fd())}
	if _, _, errno := unix.Syscall6(unix.SYS_LANDLOCK_ADD_RULE, ruleset, unix.LANDLOCK_RULE_PATH_BENEATH, uintptr(unsafe.Pointer(&beneath)), 0, 0, 0); errno != 0 {
		return fmt.Errorf("grant access to %s: %w", path, errno)
	}
	return nil
}

// withLoader returns the files that the kernel executes to start a program.
func withLoader(program string) ([]string, error) {
	f, err := elf.Open(program)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	for _, segment := range f.Progs {
		if segment.Type == elf.PT_INTERP {
			loader, err := io.ReadAll(segment.Open())
			return []string{program, unix.ByteSliceToString(loader)}, err
		}
	}
	return []string{program}, nil
}
