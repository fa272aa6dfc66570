package replication

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"time"
)

const (
	maxBatchBytes = 4 << 20 // that share one wait
	maxGathering  = 100 * time.Millisecond
	overlapBytes  = 32 // more than any text that consumes looks for
)

// Gate returns a client's connection to a server. Once the client has logged in for replication, or
// has named a function for slots, each answer is read only after a call of await (invariant 1).
// The context of await ends with the connection.
//
// The positions in the stream would not do: the rows of a transaction come with positions before its
// commit, and a consumer may pass them on at once.
func Gate(server net.Conn, await func(context.Context) error) net.Conn {
	ctx, cancel := context.WithCancel(context.Background())
	return &gate{Conn: server, await: func() error { return await(ctx) }, cancel: cancel}
}

type gate struct {
	net.Conn
	await    func() error
	cancel   func()
	consumer atomic.Bool

	tail []byte // the last bytes of Write

	// Of Read.
	cleared bytes.Buffer
	waited  time.Duration // in the last await
	failed  error         // of await
}

// consumes looks at any bytes of a client. A false alarm only slows the client down.
func consumes(b []byte) bool {
	count := func(text string) int { return bytes.Count(b, []byte(text)) }
	if count("replication\x00database\x00") > 0 {
		return true
	} else if count("_slot")+count("_SLOT") == 0 {
		return false
	}
	b = bytes.ToLower(b)
	return count("pg_logical_slot_") > 0 || count("_replication_slot") > count("_replication_slots")
}

func (g *gate) Write(b []byte) (int, error) {
	if !g.consumer.Load() {
		g.tail = append(g.tail, b...)
		if consumes(g.tail) {
			// A new writer may still lack the files of its slots. Only Read fails, so that a client can
			// still drop a slot that causes the failure.
			_ = g.await()
			g.consumer.Store(true)
		}
		g.tail = append(g.tail[:0], g.tail[max(len(g.tail)-overlapBytes, 0):]...)
	}
	return g.Conn.Write(b)
}

func (g *gate) Read(b []byte) (int, error) {
	if g.cleared.Len() == 0 && g.failed == nil {
		n, err := g.Conn.Read(b)
		if n == 0 || !g.consumer.Load() {
			return n, err
		}
		// Gathering for as long as a wait takes keeps half of the server's speed on a slow log.
		g.cleared.Write(b[:n])
		_ = g.SetReadDeadline(time.Now().Add(min(g.waited, maxGathering))) // the next read has the errors
		_, _ = g.cleared.ReadFrom(io.LimitReader(g.Conn, maxBatchBytes))
		_ = g.SetReadDeadline(time.Time{})
		begun := time.Now()
		g.failed = g.await()
		g.waited = time.Since(begun)
	}
	if g.failed != nil {
		return 0, g.failed
	}
	return g.cleared.Read(b)
}

func (g *gate) CloseWrite() error {
	if half, ok := g.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

func (g *gate) Close() error {
	g.cancel()
	return g.Conn.Close()
}
