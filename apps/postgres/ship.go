package postgres

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net"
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

// pieceBytes bounds the WAL in a command of this node. Two such commands fit into one record. A command
// of maxWALBytes would delay the other applications four times as long.
const pieceBytes = maxEarlyWAL - pageBytes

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
		limited, cancel := context.WithTimeout(ctx, quorumTimeout)
		err = w.append(limited, id, at, walCommand(w.term, id, at, nil))
		cancel()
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

// stream appends the WAL of a timeline in [at, end), as a synchronous standby of the server.
func (w *writer) stream(ctx context.Context, id int, at, end position) error {
	conn, err := w.server.connect(ctx, "")
	if err != nil {
		return err
	}
	raw, err := conn.Hijack()
	if err != nil {
		return errors.Join(err, conn.Close(ctx))
	}
	p := &pipeline{writer: w, timeline: id, conn: raw.Conn, begin: at, records: w.status().WAL, arrived: make(chan []byte, 4), appended: make(chan struct{}, 1)}
	if p.records.End != at { // a new timeline
		p.records = scannerAt(at)
	}
	ctx, p.fail = context.WithCancelCause(ctx)
	defer p.background.Wait()
	defer p.fail(nil)
	context.AfterFunc(ctx, func() { raw.Conn.Close() })
	p.background.Go(func() { p.lost = p.receive(ctx, raw.Frontend, end); close(p.arrived) })
	p.tell(&pgproto3.Query{String: fmt.Sprintf("START_REPLICATION SLOT %s PHYSICAL %v TIMELINE %d", slot, at, id)})
	return p.run(ctx, end)
}

// A pipeline cuts a stream of WAL into pieces, and keeps up to maxEarly of them in flight. As in Minshall's
// variant of Nagle's algorithm, only one of them is short. So the commits that arrive meanwhile share the
// next piece, and each waits for two appends at most.
type pipeline struct {
	*writer
	timeline   int
	conn       net.Conn
	begin      position
	background sync.WaitGroup
	fail       context.CancelCauseFunc
	confirming sync.Mutex // keeps the confirmations in order

	arrived  chan []byte   // the WAL of each message; nothing for a keepalive
	lost     error         // why arrived is closed
	appended chan struct{} // has a token when the log has answered

	// Of run.
	records scanner // at the start of unsent
	unsent  []byte
	padding position   // where the dropped padding before unsent begins; 0: there is none
	flying  []position // the ends of the unconfirmed pieces
	short   position   // the end of the last short piece
}

// run returns when the log has the WAL before end. If the stream breaks, the pieces in flight land first.
func (p *pipeline) run(ctx context.Context, end position) error {
	probes := time.NewTicker(probeEvery)
	defer probes.Stop()
	const refreshPause = 50 * time.Millisecond
	var refresh <-chan time.Time
	var silent, stuck time.Duration // the server and the log
	for open, stale := true, false; ; {
		for len(p.flying) > 0 && p.flying[0] <= p.confirmed() {
			if p.flying, stuck = p.flying[1:], 0; refresh == nil {
				refresh = time.After(refreshPause)
			}
		}
		switch {
		case len(p.flying) > 0:
		case p.confirmed() >= end:
			return nil
		case !open && errors.Is(p.lost, errShutDown):
			return p.lost
		case !open:
			return cmp.Or(context.Cause(ctx), fmt.Errorf("%w its stream of WAL: %w\n%s", errServer, p.lost, p.server.messages.Last()))
		case stale:
			if stale, refresh = false, nil; p.witness.Refresh(ctx) {
				refresh = time.After(refreshPause)
			}
		}
		arrived := p.arrived
		if !open || len(p.unsent) >= pieceBytes {
			arrived, silent = nil, 0
		}
		if len(arrived) == 0 && open && p.maySend() {
			if err := p.send(ctx); err != nil {
				return err
			}
			continue
		}
		var wal []byte
		select {
		case wal, open = <-arrived:
			p.unsent, silent = append(p.unsent, wal...), 0
		case <-p.appended:
		case <-p.standbys.Advanced:
			p.confirm(0)
		case <-refresh:
			stale = true
		case <-probes.C:
			if len(p.flying) > 0 {
				stuck += probeEvery
			}
			if silent += probeEvery; silent > hangTimeout {
				return fmt.Errorf("%w, because it sends no WAL and no answer", errServer)
			} else if stuck > quorumTimeout {
				return fmt.Errorf("append the WAL at %v: %w", p.confirmed(), cmp.Or(p.applier.Load().Quorum(), context.DeadlineExceeded))
			}
			p.confirm(1)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// receive passes on the server's WAL before end.
func (p *pipeline) receive(ctx context.Context, server *pgproto3.Frontend, end position) error {
	server.SetMaxBodyLen(dataHeaderBytes + maxSendBytes)
	for at := p.begin; ; {
		message, err := server.Receive()
		switch m := message.(type) {
		case *pgproto3.CopyData:
			var wal []byte
			if len(m.Data) > dataHeaderBytes && m.Data[0] == 'w' {
				wal = m.Data[dataHeaderBytes:]
				wal = slices.Clone(wal[:min(position(len(wal)), end-at)])
				p.backlog.Flushed(binary.BigEndian.Uint64(m.Data[1+8:]))
			}
			select {
			case p.arrived <- wal:
				at += position(len(wal))
			case <-ctx.Done():
				return ctx.Err()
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

func (p *pipeline) confirmed() position { return max(p.begin, position(p.shipped.Load())) }

func (p *pipeline) pipelined() bool { return p.writers().Spec.Rules[Name] >= pipelinedRules }

// maySend reports whether the next piece is due. The first piece goes alone, because it may begin a timeline.
func (p *pipeline) maySend() bool {
	if len(p.unsent) == 0 || len(p.flying) == 0 {
		return len(p.unsent) > 0
	}
	confirmed := p.confirmed()
	return (len(p.unsent) >= pieceBytes || p.short <= confirmed || p.records.inPadding()) && len(p.flying) < maxEarly && confirmed > p.begin && p.pipelined()
}

// send starts the append of the next piece.
func (p *pipeline) send(ctx context.Context) error {
	command, err := p.cut(ctx)
	if command == nil {
		return err
	}
	end, sent := p.records.End, time.Now()
	ahead := end - p.confirmed()
	p.flying = append(p.flying, end)
	p.background.Go(func() {
		if err := p.append(ctx, p.timeline, end, command); err != nil {
			p.fail(err)
			return
		}
		p.confirm(0)
		wait.Notify(p.appended)
		p.backlog.Shipped(p.shipped.Load(), uint64(ahead), time.Since(sent))
	})
	return nil
}

// cut removes the next piece from unsent, and returns its command. Padding gets one command, at its end.
func (p *pipeline) cut(ctx context.Context) (command []byte, _ error) {
	at, pipelined, n := p.records.End, p.pipelined(), 0
	defer func() { p.unsent = slices.Delete(p.unsent, 0, n) }()
	if pipelined && p.records.inPadding() {
		n, p.padding = min(len(p.unsent), int(segmentBytes-at%segmentBytes)), cmp.Or(p.padding, at)
		if err := p.records.scan(p.unsent[:n]); err != nil || p.records.inPadding() {
			return nil, err
		}
		command, p.padding = commandAt(kindPadding, p.term, p.timeline, p.padding), 0
		return command, nil
	}
	var visit func([]byte, int, []byte)
	if p.noted() {
		visit = p.witness.Read
	}
	for page := range slices.Chunk(p.unsent[:min(len(p.unsent), pieceBytes)], pageBytes) {
		if err := p.records.read(page, visit); err != nil {
			return nil, err
		}
		if n += len(page); pipelined && p.records.inPadding() {
			break
		}
		p.backlog.Sample(p.records.xid())
	}
	if n == len(p.unsent) {
		p.short = p.records.End
	}
	if command = walCommand(p.term, p.timeline, at, p.unsent[:n]); visit != nil {
		command = withNotes(command, p.witness.Notes(ctx))
	}
	return command, nil
}

// confirm tells the server how far the log has its WAL. With reply 1, the server answers.
func (p *pipeline) confirm(reply byte) {
	p.confirming.Lock()
	defer p.confirming.Unlock()
	at := p.confirmed()
	p.tell(streamMessage('r', []byte{reply}, at, at, p.replayed(at)))
}

func (p *pipeline) tell(m pgproto3.FrontendMessage) {
	b, _ := m.Encode(nil)  // fails only beyond a gigabyte
	_, _ = p.conn.Write(b) // receive fails too
}

// limitBacklog finds the sessions that the relay holds back, until ctx ends.
func (w *writer) limitBacklog(ctx context.Context) {
	own := &pool{slots: make(chan struct{}, 1)}
	w.backlog.Run(ctx, func(ctx context.Context, sql string) (found [][]string) {
		_ = own.use(ctx, w.server, "", func(conn *pgconn.PgConn) (err error) { // the next round asks again
			found, err = rows(ctx, conn, sql)
			return err
		})
		return found
	})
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

// append returns when the log has accepted the command of a piece that ends at a position. It repeats a
// command of unknown fate, which does no harm, because Apply accepts WAL only once.
func (w *writer) append(ctx context.Context, id int, end position, command []byte) error {
	for {
		asked := time.Now()
		err := w.propose(ctx, command)
		if err == nil {
			w.extendLease(asked)
		}
		if now := w.status(); now.Wrote == w.term && len(now.Timelines) == id && now.WAL.End >= end {
			for old := w.shipped.Load(); old < uint64(now.WAL.End); old = w.shipped.Load() {
				w.shipped.CompareAndSwap(old, uint64(now.WAL.End))
			}
			close(*w.shipping.Swap(new(make(chan struct{}))))
			return nil
		} else if err == nil { // the piece waits for earlier ones
			return w.sameTerm(w.term)
		}
		if errors.As(err, new(refusedError)) && !errors.Is(err, errEarly) || wait.Sleep(ctx, poll) != nil {
			return fmt.Errorf("append the WAL before %v: %w", end, err)
		}
	}
}
