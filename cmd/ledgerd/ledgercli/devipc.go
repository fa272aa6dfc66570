package ledgercli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"sync"

	"github.com/gorilla/websocket"
)

// listenIPC opens a Unix socket. It replaces the socket of a process that has ended.
func listenIPC(ctx context.Context, path string) (net.Listener, error) {
	if info, err := os.Lstat(path); err == nil && info.Mode()&fs.ModeSocket != 0 {
		if other, err := new(net.Dialer).DialContext(ctx, "unix", path); err == nil {
			return nil, errors.Join(fmt.Errorf("--ipc: another process listens at %s", path), other.Close())
		}
		if err := os.Remove(path); err != nil {
			return nil, fmt.Errorf("--ipc: %w", err)
		}
	}
	l, err := new(net.ListenConfig).Listen(ctx, "unix", path)
	if err != nil {
		return nil, fmt.Errorf("--ipc: %w", err)
	}
	return l, nil
}

// serveIPC serves JSON-RPC on a socket until ctx ends. Each connection becomes a websocket to url, so it
// has the same subscriptions and limits.
func serveIPC(ctx context.Context, l net.Listener, url string, logger *slog.Logger) {
	var running sync.WaitGroup
	defer running.Wait()
	defer context.AfterFunc(ctx, func() { l.Close() })()
	for {
		conn, err := l.Accept()
		if err != nil {
			if ctx.Err() == nil {
				logger.Error("IPC has ended", "err", err)
			}
			return
		}
		running.Go(func() {
			if err := relay(ctx, conn, url); err != nil && ctx.Err() == nil {
				logger.Warn("IPC connection was not served", "err", err)
			}
		})
	}
}

// relay passes JSON values between conn and a new websocket, until one of them closes.
func relay(ctx context.Context, conn net.Conn, url string) error {
	defer conn.Close()
	ws, handshake, err := websocket.DefaultDialer.DialContext(ctx, url, nil)
	if err != nil {
		return err
	}
	defer handshake.Body.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	var answering sync.WaitGroup
	defer answering.Wait()
	defer ws.Close()
	answering.Go(func() {
		defer conn.Close()
		for {
			_, message, err := ws.ReadMessage()
			if err == nil {
				_, err = conn.Write(append(message, '\n'))
			}
			if err != nil {
				return
			}
		}
	})
	for in, message := json.NewDecoder(conn), json.RawMessage(nil); in.Decode(&message) == nil; {
		if err := ws.WriteMessage(websocket.TextMessage, message); err != nil {
			return err
		}
	}
	return nil
}
