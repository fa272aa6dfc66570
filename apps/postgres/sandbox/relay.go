//go:build linux && (amd64 || arm64)

package sandbox

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

const (
	maxRelays   = 1024
	dialTimeout = 5 * time.Second
)

// relay connects to a TCP server, and returns a socket whose bytes pass Policy.Hold on their way there.
// It waits for the handshake, because a program tries its next address only if connect fails.
func (b *broker) relay(ctx context.Context, address string) (fd int, _ error) {
	outside, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, "tcp", address)
	if err != nil {
		errno, _ := errors.AsType[unix.Errno](err)
		return -1, cmp.Or(errno, unix.ETIMEDOUT)
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return -1, errors.Join(err, outside.Close())
	}
	inside := os.NewFile(uintptr(pair[1]), address)
	if !b.relays.TryGo(func() error { b.forward(ctx, inside, outside); return nil }) {
		return -1, errors.Join(unix.EMFILE, outside.Close(), inside.Close(), unix.Close(pair[0]))
	}
	return pair[0], nil
}

// forward passes bytes in both directions until one side or ctx ends, and closes both.
func (b *broker) forward(ctx context.Context, inside, outside io.ReadWriteCloser) {
	ctx, cancel := context.WithCancel(ctx)
	context.AfterFunc(ctx, func() { inside.Close(); outside.Close() })
	received := make(chan struct{})
	go func() { _, _ = io.Copy(inside, outside); cancel(); close(received) }()
	defer func() { cancel(); <-received }()
	for buffer := make([]byte, 32<<10); ; {
		n, err := inside.Read(buffer)
		if err != nil || b.Hold != nil && b.Hold(ctx) != nil {
			return
		}
		if _, err := outside.Write(buffer[:n]); err != nil {
			return
		}
	}
}
