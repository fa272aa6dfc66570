package postgres

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"golang.org/x/sync/errgroup"
)

// The messages within the CopyData of streaming replication (PostgreSQL's manual, "Streaming
// Replication Protocol"). Numbers are big-endian, and clocks count microseconds since 2000.
//
//	primary   'w' | position 8 | end of the WAL 8 | clock 8 | WAL
//	          'k' | end of the WAL 8 | clock 8 | reply 1
//	standby   'r' | written 8 | flushed 8 | replayed 8 | clock 8 | reply 1
const (
	dataHeaderBytes = 1 + 3*8
	replayedOffset  = 1 + 2*8
)

// streamMessage returns a message with positions and the clock, and then the rest.
func streamMessage(kind byte, rest []byte, positions ...position) *pgproto3.CopyData {
	b := []byte{kind}
	for _, p := range positions {
		b = binary.BigEndian.AppendUint64(b, uint64(p))
	}
	clock := time.Since(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)).Microseconds()
	return &pgproto3.CopyData{Data: append(binary.BigEndian.AppendUint64(b, uint64(clock)), rest...)}
}

// The intervals at which a standby is asked how far it is: while it takes over, and otherwise.
const (
	takeoverPoll = 10 * time.Millisecond
	heartbeat    = 500 * time.Millisecond
)

// A feed answers this node's standby as a primary would, from the store.
type feed struct {
	store    *store
	replayed atomic.Uint64             // the position of the standby's last report
	heard    atomic.Pointer[time.Time] // the time of that report
	awaited  atomic.Bool               // the standby is about to be promoted
	trimmed  atomic.Bool               // the standby needs WAL that the store lacks
	follows  atomic.Bool               // the standby has caught up or advanced within stallNotice
}

// alive reports whether the standby has just reported.
func (f *feed) alive() bool {
	heard := f.heard.Load()
	return heard != nil && time.Since(*heard) < 4*heartbeat
}

// lag returns the bytes of whole records that the standby has not replayed.
func (f *feed) lag() position {
	whole := f.store.status().WAL.Whole
	return whole - min(position(f.replayed.Load()), whole)
}

// serveQueries accepts a login without a password, and answers simple queries until handle returns false.
func serveQueries(conn net.Conn, maxBytes int, handle func(b *pgproto3.Backend, query string) bool) {
	b := pgproto3.NewBackend(conn, conn)
	b.SetMaxBodyLen(maxBytes)
	if _, err := b.ReceiveStartupMessage(); err != nil {
		return
	}
	b.Send(&pgproto3.AuthenticationOk{})
	b.Send(&pgproto3.ParameterStatus{Name: "client_encoding", Value: "UTF8"})
	for {
		b.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
		if b.Flush() != nil {
			return
		}
		message, _ := b.Receive()
		if query, ok := message.(*pgproto3.Query); !ok || !handle(b, query.String) {
			return
		}
	}
}

// serve answers the commands of a WAL receiver. After any error, the receiver connects again.
func (f *feed) serve(ctx context.Context, conn net.Conn) {
	serveQueries(conn, 1<<10, func(b *pgproto3.Backend, query string) bool {
		now, _ := f.store.synced()
		var at string
		var id int
		scan := func(format string, args ...any) bool {
			_, err := fmt.Sscanf(query, format, args...)
			return err == nil && id >= 1 && id <= len(now.Timelines)
		}
		switch {
		case strings.HasPrefix(query, "IDENTIFY_SYSTEM"):
			sendRow(b, strconv.FormatUint(now.Cluster.System, 10), strconv.Itoa(len(now.Timelines)), now.WAL.Whole.String(), "")
		case scan("TIMELINE_HISTORY %d", &id):
			sendRow(b, historyFile(id), now.history(id))
		case scan("START_REPLICATION %s TIMELINE %d", &at, &id):
			if from, err := parsePosition(at); err == nil && errors.Is(f.stream(ctx, conn, b, id, from), errTrimmed) {
				f.trimmed.Store(true)
			}
			return false
		default:
			return false
		}
		return true
	})
}

func sendRow(b *pgproto3.Backend, values ...string) {
	const text = 25 // the type's OID
	fields, row := make([]pgproto3.FieldDescription, len(values)), make([][]byte, len(values))
	for i, v := range values {
		fields[i], row[i] = pgproto3.FieldDescription{DataTypeOID: text}, []byte(v)
	}
	b.Send(&pgproto3.RowDescription{Fields: fields})
	b.Send(&pgproto3.DataRow{Values: row})
	b.Send(&pgproto3.CommandComplete{CommandTag: []byte("SELECT 1")})
}

// stream sends the WAL of a timeline up to its end. The standby then connects again, and finds the
// next timeline.
func (f *feed) stream(ctx context.Context, conn net.Conn, b *pgproto3.Backend, id int, at position) error {
	g, ctx := errgroup.WithContext(ctx)
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	g.Go(func() error {
		for {
			message, err := b.Receive()
			report, ok := message.(*pgproto3.CopyData)
			if !ok {
				return errors.Join(errors.New("the standby has ended the stream"), err)
			}
			if len(report.Data) >= replayedOffset+8 && report.Data[0] == 'r' {
				f.replayed.Store(binary.BigEndian.Uint64(report.Data[replayedOffset:]))
				f.heard.Store(new(time.Now()))
			}
		}
	})
	g.Go(func() error { return f.send(ctx, b, id, at) })
	return g.Wait()
}

func (f *feed) send(ctx context.Context, b *pgproto3.Backend, id int, at position) error {
	b.Send(&pgproto3.CopyBothResponse{})
	for {
		if err := b.Flush(); err != nil {
			return err
		}
		now, changed := f.store.synced()
		end := now.WAL.Whole
		if id < len(now.Timelines) {
			if end = now.Timelines[id].Begin; at >= end {
				return errors.New("the timeline has ended")
			}
		}
		if at < end {
			wal, err := f.store.readWAL(ctx, at, min(end, at+maxWALBytes))
			if err != nil {
				return err
			}
			b.Send(streamMessage('w', wal, at, end))
			at += position(len(wal))
			continue
		}
		pause := heartbeat
		if position(f.replayed.Load()) < end && f.awaited.Load() {
			pause = takeoverPoll
		}
		select {
		case <-changed:
		case <-time.After(pause):
			b.Send(streamMessage('k', []byte{1}, end))
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
