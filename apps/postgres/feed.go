package postgres

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"ledgerd/apps/postgres/replication"
	"ledgerd/consensus/wait"
)

// The messages within the CopyData of streaming replication (PostgreSQL's manual, "Streaming
// Replication Protocol"). Numbers are big-endian, and clocks count microseconds since 2000.
//
//	primary   'w' | position 8 | end of the WAL 8 | clock 8 | WAL
//	          'k' | end of the WAL 8 | clock 8 | reply 1
//	standby   'r' | written 8 | flushed 8 | replayed 8 | clock 8 | reply 1
//	          'h' | clock 8 | xmin 4 | its epoch 4 | catalog_xmin 4 | its epoch 4
const (
	dataHeaderBytes = 1 + 3*8
	replayedOffset  = 1 + 2*8
	xminOffset      = 1 + 8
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
	shownAt  position                  // clients wait until the standby has replayed this; set before it starts
	replayed atomic.Uint64             // the position of the standby's last report
	heard    atomic.Pointer[time.Time] // the time of that report
	awaited  atomic.Bool               // the standby is about to be promoted
	trimmed  atomic.Bool               // the standby needs WAL that the store lacks
	follows  atomic.Bool               // the standby has caught up or advanced within stallNotice
	xmin     atomic.Uint64             // of the standby's last feedback, with its epoch
	resent   atomic.Pointer[walPlace]  // the furthest WAL that the standby has got again, before it can replay more
	reported chan struct{}             // has a token after a message of the standby
}

// A walPlace is a position on a timeline.
type walPlace struct {
	timeline int
	at       position
}

// noteSent notes that the standby has got the WAL from a place on. After a start and on a new timeline, it asks for its
// segment from the beginning. That can take long if the log has it in many small pieces, and is progress, but only once
// until it replays something.
func (f *feed) noteSent(p walPlace) {
	last := f.resent.Load()
	needed := cmp.Or(position(f.replayed.Load()), f.shownAt) // it reports 0 until it has its checkpoint, as after a rewind
	if p.at < needed && (last == nil || cmp.Or(cmp.Compare(p.timeline, last.timeline), cmp.Compare(p.at, last.at)) > 0) {
		f.resent.Store(new(p))
	}
}

func newFeed(s *store) *feed { return &feed{store: s, reported: make(chan struct{}, 1)} }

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
func serveQueries(conn net.Conn, maxBytes int, handle func(b *pgproto3.Backend, application, query string) bool) {
	b := pgproto3.NewBackend(conn, conn)
	b.SetMaxBodyLen(maxBytes)
	first, _ := b.ReceiveStartupMessage()
	startup, ok := first.(*pgproto3.StartupMessage)
	if !ok {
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
		if query, ok := message.(*pgproto3.Query); !ok || !handle(b, startup.Parameters["application_name"], query.String) {
			return
		}
	}
}

// serve answers the commands of a WAL receiver. After any error, the receiver connects again.
func (f *feed) serve(ctx context.Context, conn net.Conn) {
	serveQueries(conn, 1<<10, func(b *pgproto3.Backend, _, query string) bool {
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
			} else if len(report.Data) >= xminOffset+8 && report.Data[0] == 'h' {
				xmin := bits.RotateLeft64(binary.BigEndian.Uint64(report.Data[xminOffset:]), 32)
				if uint32(xmin) == 0 { // no transaction, whatever the epoch
					xmin = 0
				}
				f.xmin.Store(xmin)
			}
			wait.Notify(f.reported)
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
			f.noteSent(walPlace{id, at})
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

// replayWaits is true while a query holds up the replay.
const replayWaits = `EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'startup'
	AND (wait_event LIKE 'RecoveryConflict%' OR wait_event_type IN ('Lock', 'BufferPin')))`

// yieldsToQuery reports whether the standby waits for a query, and max_standby_streaming_delay still allows
// that. During a takeover, it ends the queries.
func (t *attempt) yieldsToQuery(ctx context.Context, waited time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, stallNotice)
	defer cancel()
	sql := fmt.Sprintf("SELECT 1 FROM pg_settings WHERE CASE name WHEN 'max_standby_streaming_delay' THEN setting::int NOT BETWEEN 0 AND %d END AND ", waited.Milliseconds())
	if t.feed.awaited.Load() {
		sql = terminate + "usename IS DISTINCT FROM current_user AND "
	}
	found, _ := t.server.query(ctx, sql+replayWaits) // a server that does not answer has stalled
	return len(found) > 0
}

// keepReporting passes the standby's reports on to each writer that needs them, until ctx ends.
func (t *attempt) keepReporting(ctx context.Context) {
	warning := rate.Sometimes{Interval: 10 * time.Minute}
	for failures := 0; wait.Sleep(ctx, poll<<min(failures, 3)) == nil; {
		feedback := t.feed.xmin.Load() != 0
		if t.env.Copy || !t.feed.alive() || !feedback && !t.mayWrite() {
			continue
		}
		const lasting = 20 // failures: longer than a takeover
		if err := t.report(ctx); err == nil {
			failures = 0
		} else if failures++; feedback && failures > lasting {
			warning.Do(func() { t.env.Logger.Warn("hot_standby_feedback has no effect", "err", err) })
		}
	}
}

// report sends reports until the term or the tunnel ends. It fails if the writer accepts none.
func (t *attempt) report(ctx context.Context) error {
	now, ended := t.term()
	ctx, cancel := wait.Until(ctx, ended)
	defer cancel()
	dialing, stop := context.WithTimeout(ctx, suspicion)
	defer stop()
	conn, err := t.call(dialing, now, request{Kind: askReports})
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { conn.Close() })
	for ctx.Err() == nil && binary.Write(conn, binary.BigEndian, replication.Report{Replayed: t.feed.replayed.Load(), Xmin: t.feed.xmin.Load()}) == nil {
		select {
		case <-t.feed.reported:
		case <-ctx.Done():
		}
	}
	return nil
}

// expectStandbys lets remote_apply wait for the standbys that have not yet found the new writer.
func (w *writer) expectStandbys() {
	for _, m := range w.writers().Spec.Members {
		if _, may := w.writerWith(m.NodeKey); may && !m.NodeKey.Equal(w.env.NodeKey) {
			w.standbys.Note(string(m.NodeKey), replication.Report{})
		}
	}
}

// hearStandby takes the reports of a node. Unless that node may write, it cannot delay commits, and
// holds VACUUM back only with the consent of this node's operator.
func (e *endpoint) hearStandby(ctx context.Context, conn net.Conn, from ed25519.PublicKey, answer func(error) bool) {
	w := e.writer
	consent, _ := parseBool(settingOf(w.serverSettings(), "hot_standby_feedback"))
	if _, may := w.writerWith(from); !may && !consent {
		answer(errors.New("it takes the feedback of a node outside postgres.writers only if its own postgres.settings have hot_standby_feedback=on"))
		return
	}
	ctx, cancel := e.context(ctx)
	defer cancel()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	var r replication.Report
	for ok := answer(nil); ok && binary.Read(timedConn{conn}, binary.BigEndian, &r) == nil; {
		if _, may := w.writerWith(from); !may {
			r.Replayed, ok = replication.Unawaited, consent && wait.Sleep(ctx, time.Millisecond) == nil // bounds its work
		}
		w.standbys.Note(string(from), r)
	}
}

// replayed returns how much of the WAL before a position the standbys show, for remote_apply.
func (w *writer) replayed(logged position) position {
	return min(logged, position(w.standbys.Slowest().Replayed))
}
