package postgres

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// baseBackup writes a tar archive of the running server's data directory, without WAL. The server
// checks the pages' checksums. begin gets the first position of the WAL that the copy needs, before
// the archive; the result is the last.
func (s *server) baseBackup(ctx context.Context, begin func(position) error, archive io.Writer) (end position, err error) {
	conn, err := s.connect(ctx, "")
	if err != nil {
		return 0, err
	}
	defer conn.Close(ctx)
	conn.Frontend().Send(&pgproto3.Query{String: "BASE_BACKUP (CHECKPOINT 'fast', WAIT false)"})
	for err, begun := conn.Frontend().Flush(), false; ; {
		var message pgproto3.BackendMessage
		if err == nil {
			message, err = conn.ReceiveMessage(ctx)
		}
		switch m := message.(type) {
		case *pgproto3.DataRow:
			if len(m.Values) != 2 { // a tablespace, not a position with its timeline
				continue
			}
			if end, err = parsePosition(string(m.Values[0])); err == nil && !begun {
				err, begun = begin(end.segment()), true
			}
		case *pgproto3.CopyData:
			if len(m.Data) > 0 && m.Data[0] == 'd' {
				_, err = archive.Write(m.Data[1:])
			}
		case *pgproto3.ErrorResponse:
			return 0, pgconn.ErrorResponseToPgError(m)
		case *pgproto3.ReadyForQuery:
			return end, nil
		case nil:
			return 0, err
		}
	}
}

// backup writes a compressed copy of the server, and returns the first position that the copy needs.
func (e *endpoint) backup(ctx context.Context, to io.Writer) (begin position, err error) {
	err = e.streamBackup(ctx, func(p position) error { begin = p; return nil }, to)
	return begin, err
}

// streamBackup is baseBackup with compression. It ends the stream of zstd only after the log has the
// WAL that the copy needs (invariant 8), so a reader can tell a usable copy from a broken one.
func (e *endpoint) streamBackup(ctx context.Context, begin func(position) error, to io.Writer) error {
	ctx, cancel := e.context(ctx)
	defer cancel()
	out := compress(to)
	_, err := e.server.baseBackup(ctx, begin, out)
	if err == nil {
		err = e.server.check()
	}
	if err == nil && e.writer != nil {
		err = e.writer.barrier(ctx)
	}
	if err != nil {
		return fmt.Errorf("copy the server: %w", err)
	}
	return out.Close()
}

// copyTimeout is how long either side of a copy waits for the other. A checkpoint comes first.
const copyTimeout = 5 * time.Minute

// A timedConn limits the time of each read and write.
type timedConn struct{ net.Conn }

func (c timedConn) Read(b []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(copyTimeout)) // the read fails too
	return c.Conn.Read(b)
}

func (c timedConn) Write(b []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(copyTimeout))
	return c.Conn.Write(b)
}

// copyWriter passes a compressed copy of the writer's server to read, which must read it to its end.
// It returns the first position that the copy needs, when the store has all WAL that the copy needs.
func (a *App) copyWriter(ctx context.Context, read func(archive io.Reader) error) (begin position, err error) {
	a.pins.Add(1)
	defer a.pins.Add(-1)
	if err := a.awaitWriter(ctx); err != nil {
		return 0, err
	}
	now := a.status()
	ctx, stop := a.watch(ctx, func() error { return a.sameTerm(now.Term) })
	defer stop()
	conn, err := a.call(ctx, now, request{Kind: askBackup})
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err = binary.Read(timedConn{conn}, binary.BigEndian, &begin); err == nil {
		err = read(timedConn{conn})
	}
	if err != nil {
		return 0, errors.Join(fmt.Errorf("copy the server of %s: %w", now.Writer, err), context.Cause(ctx))
	}
	return begin, a.catchUp(ctx)
}
