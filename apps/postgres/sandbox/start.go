//go:build linux && (amd64 || arm64)

package sandbox

import (
	"cmp"
	"fmt"
	"os/exec"
	"runtime"

	"golang.org/x/sys/unix"
)

// Start is cmd.Start under the policy. cmd.Path must be an ELF file. The caller calls stop after
// cmd.Wait. Descendants that are left then stay confined, and can make no new connection.
func (p Policy) Start(cmd *exec.Cmd) (stop func(), err error) {
	b, err := p.start(cmd, newestABI)
	if err != nil {
		return nil, err
	}
	return b.stop, nil
}

// Try runs a trusted program under the policy to its end. It returns an error if the program fails,
// or if this machine lacks something that confinement needs.
func (p Policy) Try(cmd *exec.Cmd) error {
	// The program need not connect, so the broker tries to read its memory when it exits.
	b, err := p.start(cmd, newestABI, rule{unix.SYS_EXIT_GROUP, askBroker, nil})
	if err != nil {
		return err
	}
	err = cmd.Wait()
	b.stop()
	return cmp.Or(err, b.blind)
}

// start uses Landlock up to the version maxABI. The rules in first precede the usual ones.
func (p Policy) start(cmd *exec.Cmd, maxABI int, first ...rule) (*broker, error) {
	ruleset, err := p.ruleset(cmd.Path, maxABI)
	if err != nil {
		return nil, err
	}
	defer unix.Close(ruleset)
	b := &broker{Policy: p, calls: -1}
	if b.stopped, err = unix.Eventfd(0, unix.EFD_CLOEXEC); err != nil {
		return nil, err
	}
	if cmd.SysProcAttr != nil {
		b.user = cmd.SysProcAttr.Credential
	}
	cmd.Env = append(cmd.Environ(), "RES_OPTIONS=use-vc") // glibc then resolves names over TCP
	err = onDisposableThread(func() (err error) {
		if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
			return fmt.Errorf("set no_new_privs: %w", err)
		}
		if _, _, errno := unix.Syscall(unix.SYS_LANDLOCK_RESTRICT_SELF, uintptr(ruleset), 0, 0); errno != 0 {
			return fmt.Errorf("enforce the rules of Landlock: %w", errno)
		}
		if b.calls, err = installFilter(first); err != nil {
			return err
		}
		return cmd.Start()
	})
	if err != nil {
		unix.Close(b.calls)
		unix.Close(b.stopped)
		return nil, err
	}
	b.serving.Go(b.serve)
	return b, nil
}

// onDisposableThread calls f on a thread that ends afterwards (invariant 6). The runtime ends a
// thread whose goroutine returns while locked, and never clones a locked thread.
func onDisposableThread(f func() error) error {
	result := make(chan error)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() != unix.Getpid() {
			result <- f()
			return
		}
		// The main thread cannot end. While it is locked here, the next goroutine gets another one.
		defer runtime.UnlockOSThread()
		result <- onDisposableThread(f)
	}()
	return <-result
}
