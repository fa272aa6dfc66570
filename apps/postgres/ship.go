package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"ledgerd/apps/postgres/witness"
	"ledgerd/consensus/wait"
)

// errShutDown means that the server has shut down, and that the log has all its WAL.
var errShutDown = errors.New("the server was shut down")

// maxSendBytes is the most WAL in one message of a server (MAX_SEND_SIZE in walsender.c).
const maxSendBytes = 16 * pageBytes

// pieceBytes bounds the WAL in a command of this node, and in a message to its standby. A command
// of maxWALBytes would delay the other applications four times as long.
const pieceBytes = 2 * maxSendBytes

// ship appends the server's WAL to the log, from the log's end on, until an error. A former writer
// that has recovered begins with the rest of its old timeline.
func (w *writer) ship(ctx context.Context) error {
	ends, err := w.switchPoints(ctx)
	if err != nil {
		return err
	}
	now := w.status()
	id, at := len(now.Timelines), now.WAL.End
	if id > len(ends)+1 {
		return fmt.Errorf("the server is on timeline %d, and the log on timeline %d", len(ends)+1, id)
	}
	if id == len(ends)+1 { // even if the server has no new WAL, the log must know who holds the lease
		err = w.append(ctx, id, at, nil)
	}
	for ; err == nil && id <= len(ends); id++ {
		if at < ends[id-1] {
			err = w.stream(ctx, id, at, ends[id-1])
		}
		at = ends[id-1]
	}
	if err != nil {
		return err
	}
	for {
		// A superuser may end all sessions, and the node's among them. Its slot is then busy for a moment.
		err = w.stream(ctx, id, at, math.MaxUint64)
		refusal, ok := errors.AsType[*pgconn.PgError](err)
		if !ok || !slices.Contains([]string{"57P01", "57014", "55006"}, refusal.Code) || w.server.ended() != nil || wait.Sleep(ctx, poll/5) != nil {
			return err
		}
		at = max(at, position(w.shipped.Load()))
	}
}

// stream appends the WAL of a timeline in [at, end), as a synchronous standby of the server. One
// command is in flight, and the WAL that arrives meanwhile shares the next one.
func (w *writer) stream(ctx context.Context, id int, at, end position) error {
	conn, err := w.server.connect(ctx, "")
	if err != nil {
		return err
	}
	raw, err := conn.Hijack()
	if err != nil {
		return errors.Join(err, conn.Close(ctx))
	}
	server, pieces, failed := raw.Frontend, make(chan []byte, 2*pieceBytes/maxSendBytes), error(nil)
	go func() { failed = receiveWAL(server, pieces); close(pieces) }()
	defer func() {
		raw.Conn.Close()
		for range pieces { // until the goroutine has ended
		}
	}()
	defer context.AfterFunc(ctx, func() { raw.Conn.Close() })()
	send := func(m pgproto3.FrontendMessage) {
		server.Send(m)
		_ = server.Flush() // receiveWAL fails too
	}
	send(&pgproto3.Query{String: fmt.Sprintf("START_REPLICATION SLOT %s PHYSICAL %v TIMELINE %d", slot, at, id)})
	probes := time.NewTicker(probeEvery)
	defer probes.Stop()
	const refreshPause = 50 * time.Millisecond
	var refresh <-chan time.Time
	for silent := time.Duration(0); at < end; {
		select {
		case wal, open := <-pieces:
			if !open && errors.Is(failed, errShutDown) {
				return failed
			} else if !open {
				return cmp.Or(ctx.Err(), fmt.Errorf("%w its stream of WAL: %w\n%s", errServer, failed, w.server.messages.last()))
			}
			for len(pieces) > 0 && len(wal) <= pieceBytes-maxSendBytes {
				wal = append(wal, <-pieces...)
			}
			if silent = 0; len(wal) > 0 {
				wal = wal[:min(position(len(wal)), end-at)]
				if err := w.append(ctx, id, at, wal); err != nil {
					return err
				}
				at += position(len(wal))
				send(streamMessage('r', []byte{0}, at, at, at))
				if refresh == nil {
					refresh = time.After(refreshPause)
				}
			}
		case <-refresh:
			if refresh = nil; w.witness.Refresh(ctx) {
				refresh = time.After(refreshPause)
			}
		case <-probes.C:
			if silent += probeEvery; silent > hangTimeout {
				return fmt.Errorf("%w, because it sends no WAL and no answer", errServer)
			}
			send(streamMessage('r', []byte{1}, at, at, at))
		}
	}
	return nil
}

// receiveWAL passes on the WAL of each message, and nothing for a keepalive.
func receiveWAL(server *pgproto3.Frontend, pieces chan<- []byte) error {
	server.SetMaxBodyLen(dataHeaderBytes + maxSendBytes)
	for {
		message, err := server.Receive()
		switch m := message.(type) {
		case *pgproto3.CopyData:
			if len(m.Data) > dataHeaderBytes && m.Data[0] == 'w' {
				pieces <- slices.Clone(m.Data[dataHeaderBytes:])
			} else {
				pieces <- nil
			}
		case *pgproto3.CommandComplete: // after the node has confirmed the last checkpoint
			return errShutDown
		case *pgproto3.ErrorResponse:
			return pgconn.ErrorResponseToPgError(m)
		case nil:
			return err
		}
	}
}

// notes returns who has ended which transactions in the next piece of WAL, if the network's rules have notes.
func (w *writer) notes(ctx context.Context, at position, wal []byte) []byte {
	if !w.noted() {
		return nil
	}
	records := w.status().WAL
	if records.End != at { // a new timeline
		records = scannerAt(at)
	}
	_ = records.read(wal, w.witness.Read) // Apply fails too
	return w.witness.Notes(ctx)
}

func (w *writer) noted() bool { return w.writers().Spec.Rules[Name] >= notedRules }

// newWitness returns a witness with its own connections, because the node's other ones may wait for a commit.
func (w *writer) newWitness() *witness.Witness {
	own := &pool{slots: make(chan struct{}, 1)}
	locked := make(map[string]bool) // by database; the witness runs one query at a time
	return witness.New(w.server.major, func(ctx context.Context, database, sql string, args ...string) (found [][]string, err error) {
		if locked[database] && w.catalogueLocked(ctx, database) { // each abandoned login keeps a process until the lock ends
			return nil, errors.New("a catalogue is locked")
		}
		delete(locked, database)
		// All commits wait for this query. A login waits for pg_class too, and ignores lock_timeout.
		ctx, cancel := context.WithCancel(ctx)
		var watch sync.WaitGroup
		defer watch.Wait()
		defer cancel()
		watch.Go(func() {
			for wait.Sleep(ctx, lockPatience) == nil {
				if w.catalogueLocked(ctx, database) {
					locked[database] = true
					cancel()
				}
			}
		})
		for range 2 { // a superuser may have ended the idle connection
			if err = own.use(ctx, w.server, database, func(conn *pgconn.PgConn) error {
				if database != "" { // its owner could not end this connection for DROP DATABASE … WITH (FORCE)
					defer conn.Close(ctx)
				}
				found, err = rows(ctx, conn, sql, args...)
				return err
			}); err == nil {
				break
			}
		}
		return found, err
	}, w.env.Logger)
}

// lockPatience is how long a query of the witness runs before the node looks for a lock in its way.
const lockPatience = 100 * time.Millisecond

// catalogueLocked reports whether a session has or awaits an exclusive lock on a database or one of its
// catalogues. It asks in template1, where only superusers can take such locks.
func (w *writer) catalogueLocked(ctx context.Context, database string) bool {
	conn, err := w.server.connect(ctx, "template1")
	if err != nil {
		return false
	}
	defer conn.Close(ctx)
	found, err := rows(ctx, conn, `SELECT 1 FROM pg_locks JOIN pg_database d ON d.oid = database AND relation < 16384 OR d.oid = objid AND classid = d.tableoid
		WHERE datname = $1::name AND mode = 'AccessExclusiveLock'`, cmp.Or(database, "postgres"))
	return err == nil && len(found) > 0
}

// append returns when the log has a piece of WAL. It repeats a command of unknown fate, which does no
// harm, because Apply accepts WAL only at the end.
func (w *writer) append(ctx context.Context, id int, at position, wal []byte) error {
	command, end := withNotes(walCommand(w.term, id, at, wal), w.notes(ctx, at, wal)), at+position(len(wal))
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	for {
		asked := time.Now()
		err := w.propose(ctx, command)
		if err == nil {
			w.extendLease(asked)
		}
		if now := w.status(); now.Wrote == w.term && len(now.Timelines) == id && now.WAL.End == end {
			w.shipped.Store(uint64(end))
			close(*w.shipping.Swap(new(make(chan struct{}))))
			return nil
		}
		if errors.As(err, new(refusedError)) || wait.Sleep(ctx, poll) != nil {
			return fmt.Errorf("append the WAL at %v: %w", at, cmp.Or(err, errDeposed))
		}
	}
}
