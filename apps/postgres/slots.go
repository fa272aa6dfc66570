package postgres

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/time/rate"

	"ledgerd/apps/postgres/process"
	"ledgerd/apps/postgres/replication"
	"ledgerd/consensus/wait"
)

// This file lets logical replication follow the writer. It cites the invariants of package replication.

// decodingBegins is in the server's message when a session begins to read from a logical slot
// (replication/logical/logical.c). The session then sees commits that still wait for the log.
// The message covers the calls within functions, which replication.Gate cannot see.
const decodingBegins = "starting logical decoding"

// ownSlots are the node's replication slots.
var ownSlots = []string{slot, replication.GuardSlot}

// followers is what a writer keeps for its standbys and for the consumers of its changes.
type followers struct {
	standbys *replication.Standbys
	guard    *replication.Guard
	horizon  *replication.Horizon // of the guard; nil: unknown. Only keepSlots uses it
	asked    chan chan<- error    // each gets the result of the next recordSlots

	synchronising sync.Mutex // held during synchroniseSubscriptions
}

func newFollowers(s *server) followers {
	guard := &replication.Guard{Query: s.ask, Connect: func(ctx context.Context) (*pgconn.PgConn, error) { return s.connect(ctx, "") }}
	return followers{standbys: replication.NewStandbys(), guard: guard, asked: make(chan chan<- error, 64)}
}

// awaitSlots returns when the log has the WAL and the slots that the server had at the call.
func (w *writer) awaitSlots(ctx context.Context) error {
	if err := w.barrier(ctx); err != nil {
		return err
	}
	for asked, result := w.asked, make(chan error, 1); ; asked = nil {
		select {
		case asked <- result:
		case err := <-result:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// keepSlots keeps the log's slots and the guard up to date, until the term ends.
func (w *writer) keepSlots(ctx context.Context) error {
	warning := rate.Sometimes{Interval: time.Minute}
	warn := func(err error) {
		if err != nil && ctx.Err() == nil && !w.finished() {
			warning.Do(func() { w.env.Logger.Warn("cannot keep the replication slots up to date", "err", err) })
		}
	}
	// Only consumers wait for this, because a neglected slot can need gigabytes.
	if until(ctx, poll/5, func() bool { return w.endpoint.Load() != nil }) == nil {
		warn(w.restoreWAL(ctx)) // a consumer gets an error for a missing file
	}
	for ticks := time.Tick(probeEvery); ; {
		var waiting []chan<- error
		select {
		case first := <-w.asked:
			for waiting = append(waiting, first); len(w.asked) > 0; {
				waiting = append(waiting, <-w.asked)
			}
		case <-ticks:
			warn(w.boundSlots(ctx))
		case <-ctx.Done():
			return nil
		}
		err := w.recordSlots(ctx)
		if errors.Is(err, errSlotsInDoubt) {
			return err
		}
		warn(err)
		for _, result := range waiting {
			result <- err
		}
	}
}

func (s *server) slots() (replication.Set, error) {
	return replication.Read(s.home, dataDir, ownSlots...)
}

// recordSlots moves the guard, and appends the server's slots if they differ from the log's.
func (w *writer) recordSlots(ctx context.Context) error {
	if !w.noted() { // version 1.0 may return, and would never move the guard again
		return nil
	}
	logged := w.status().Slots
	set, err := w.server.slots()
	for err == nil {
		if err := w.keepRows(ctx, logged, set); err != nil || set.Same(logged) {
			return err
		}
		// The server saves a slot before it frees the slot's rows. So they were still there for the
		// guard if the slot has not moved.
		guarded := set
		if set, err = w.server.slots(); err == nil && set.Same(guarded) {
			if err = w.barrier(ctx); err == nil { // invariant 2
				return w.appendSlots(ctx, set)
			}
		}
	}
	return err
}

// keepRows makes the guard keep the rows that some slots and the standbys need (invariant 3).
func (w *writer) keepRows(ctx context.Context, sets ...replication.Set) (err error) {
	if !exists(w.server.home, path.Join(dataDir, "pg_replslot", replication.GuardSlot)) { // not yet, or a user has dropped it
		w.horizon = new(replication.Horizon)
	}
	want := replication.Horizon{Xmin: uint32(w.standbys.Slowest().Xmin), CatalogXmin: replication.CatalogXmin(sets...)}
	if w.horizon == nil || *w.horizon != want {
		if w.horizon, err = &want, w.guard.Hold(ctx, want); err != nil {
			w.horizon = nil
		}
	}
	return err
}

// errSlotsInDoubt ends a term, because the guard cannot know which slots to protect.
var errSlotsInDoubt = errors.New("the log does not confirm the replication slots")

func (w *writer) appendSlots(ctx context.Context, set replication.Set) error {
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	for set.Serial = w.status().Slots.Serial + 1; ; {
		err := w.propose(ctx, newCommand(kindSlots, w.term, set.Encode()))
		if now := w.status(); now.Term == w.term && now.Slots.Serial == set.Serial {
			return nil
		} else if errors.As(err, new(refusedError)) || wait.Sleep(ctx, poll) != nil {
			return errors.Join(errSlotsInDoubt, err)
		}
	}
}

// boundSlots gives up the slots that need more than postgres.max_wal (invariant 4). The server's
// max_slot_wal_keep_size would also remove the WAL that the log still lacks.
func (t *attempt) boundSlots(ctx context.Context) error {
	whole := t.status().WAL.Whole
	bound := whole - min(whole, position(t.settings.MaxWAL))
	if set, err := t.server.slots(); err == nil && (set.Keep == 0 || position(set.Keep) >= bound) {
		return nil
	}
	lost, err := t.server.query(ctx, fmt.Sprintf(`SELECT slot_name, pg_terminate_backend(active_pid, 5000),
		CASE WHEN NOT temporary THEN pg_drop_replication_slot(slot_name) END,
		CASE WHEN NOT temporary THEN pg_create_physical_replication_slot(slot_name) END
		FROM pg_replication_slots WHERE restart_lsn < '%v' AND slot_name <> '%s' LIMIT 1`, bound, slot))
	if len(lost) > 0 {
		t.lostSlots([]string{field(lost, 0)}, errors.New("the consumer is more than postgres.max_wal behind"))
	}
	return err
}

func (a *App) lostSlots(names []string, reason error) {
	a.env.Logger.Warn("replication slots are lost; drop them, and let their consumers copy the tables again", "slots", names, "err", reason)
}

// slotsBegin returns the first position that the store should keep for the slots.
func (s *status) slotsBegin() position {
	return max(s.Begin, position(cmp.Or(s.Slots.Keep, math.MaxUint64)).segment())
}

// guardSlots prepares a standby for the log's slots. It gives up those that the server cannot have,
// because commits matter more.
func (w *writer) guardSlots(ctx context.Context) error {
	defer w.guard.Close(ctx)
	now, reason := w.status(), errTrimmed
	set, lost := now.Slots.From(uint64(now.Begin))
	if set.Keep != 0 {
		if err := w.holdAtStandby(ctx, set); ctx.Err() != nil {
			return context.Cause(ctx)
		} else if err != nil {
			reason = err
			set, lost = now.Slots.From(math.MaxUint64)
		}
	}
	if lost == nil {
		return nil
	}
	w.lostSlots(lost, reason)
	return w.appendSlots(ctx, set)
}

func (w *writer) holdAtStandby(ctx context.Context, set replication.Set) error {
	ctx, cancel := context.WithTimeout(ctx, stallTimeout) // the former writer may have locked a shared catalogue
	defer cancel()
	for count := len(set.Slots) + len(ownSlots); ; {
		fits, err := w.server.query(ctx, fmt.Sprint("SELECT current_setting('wal_level') = 'logical' AND current_setting('max_replication_slots')::int >= ", count))
		if field(fits, 0) == "f" {
			return fmt.Errorf("this node's postgres.settings need wal_level=logical and max_replication_slots=%d", count)
		} else if err == nil {
			err = w.guard.Hold(ctx, replication.Horizon{CatalogXmin: replication.CatalogXmin(set)})
		}
		if err == nil || wait.Sleep(ctx, poll) != nil {
			return err
		}
	}
}

// installSlots gives the log's slots to a server that has just been promoted. A server reads slots
// only when it starts. Restarting the standby instead would replay all WAL since its last checkpoint.
func (w *writer) installSlots(ctx context.Context) (err error) {
	s, set := w.server, w.status().Slots
	if files := set.Files(); len(files) > 0 {
		err = w.whileStopped(ctx, func() error {
			err := replication.Remove(s.home, dataDir, ownSlots...)
			for name, content := range files {
				err = errors.Join(err, s.replaceFile(name, content))
			}
			return err
		})
	}
	for _, lost := range set.Slots {
		if len(lost.State) == 0 && err == nil { // invariant 4
			err = s.reserveSlot(ctx, lost.Name)
		}
	}
	return err
}

// reserveSlot makes a physical slot without WAL, unless the name is taken or the server has no room.
func (s *server) reserveSlot(ctx context.Context, name string) error {
	_, err := s.query(ctx, fmt.Sprintf(`SELECT pg_create_physical_replication_slot('%s') FROM pg_replication_slots
		HAVING every(slot_name <> '%[1]s') AND count(*) < current_setting('max_replication_slots')::int`, name))
	return err
}

// restoreWAL gives the server the files of WAL and of mappings that the slots need. It has deleted
// them as a standby, or has never had them.
func (w *writer) restoreWAL(ctx context.Context) error {
	s, now := w.server, w.status()
	set, _ := now.Slots.From(uint64(now.Begin))
	if set.Keep == 0 {
		return nil
	}
	failed := w.sync() // for readWAL
	records, mappings := scannerAt(position(set.Keep)), replication.Mappings(func(name string, offset int64, data []byte) {
		f, err := s.home.OpenFile(path.Join(dataDir, name), os.O_RDWR|os.O_CREATE, 0o600)
		if err == nil {
			_, err = f.WriteAt(data, offset)
			err = errors.Join(err, f.Chown(s.uid, s.gid), f.Close())
		}
		failed = cmp.Or(failed, err)
	})
	for records.End < now.WAL.Whole && failed == nil {
		at := records.End.segment()
		wal, err := w.readWAL(ctx, at, min(at+segmentBytes, now.WAL.Whole))
		if err = cmp.Or(err, ctx.Err()); err == nil {
			err = records.read(wal[records.End-at:], mappings)
		}
		if err != nil || len(wal) < segmentBytes { // the server writes to the last segment
			return cmp.Or(err, failed)
		}
		// The server reads a segment from the last timeline that has a part of it.
		id, _ := slices.BinarySearchFunc(now.Timelines, records.End, func(t timeline, end position) int { return cmp.Compare(t.Begin, end) })
		name := fmt.Sprintf("pg_wal/%08X%08X%08X", id, uint32(at>>32), uint32(at)/segmentBytes)
		if own, _ := process.ReadFile(s.home, path.Join(dataDir, name), segmentBytes); !bytes.Equal(own, wal) {
			failed = cmp.Or(failed, s.replaceFile(name, wal))
		}
	}
	return failed
}

// holdOutgoing returns when another server may get what this node's server has sent up to now. A
// subscription confirms the rows on its own disk, and its publisher then forgets them.
func (a *App) holdOutgoing(ctx context.Context) error {
	var e *endpoint
	if err := until(ctx, poll, func() bool { e = a.endpoint.Load(); return e != nil }); err != nil || e.writer == nil {
		return err
	}
	return e.writer.barrier(ctx)
}

// synchroniseSubscriptions makes the subscriptions wait for the log at each commit. It replaces
// holdOutgoing for an unconfined server, whose connections bypass the node.
func (w *writer) synchroniseSubscriptions(ctx context.Context) error {
	w.synchronising.Lock()
	defer w.synchronising.Unlock()
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	found, failed := w.server.ask(ctx, `SELECT datname, format('ALTER SUBSCRIPTION %I SET (synchronous_commit = on)', subname)
		FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE datallowconn AND subsynccommit !~* '^(on|remote)'`)
	for ; len(found) > 0; found = found[1:] {
		conn, err := w.server.connect(ctx, field(found, 0))
		if err == nil {
			err = errors.Join(conn.Exec(ctx, field(found, 1)).Close(), conn.Close(ctx))
		}
		w.env.Logger.Info("making a subscription wait for the log", "database", field(found, 0), "statement", field(found, 1), "err", err)
		failed = cmp.Or(failed, err)
	}
	return failed
}
