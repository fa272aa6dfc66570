package indexer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/jackc/pgx/v5/pgconn"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/port"
	"ledgerd/consensus/wait"
)

const (
	// lazyCursor is how long blocks without rows may be missing in a cursor. An idle session ends sooner, after
	// keepSession, so an index without events takes no connection, and does not hold up DROP DATABASE.
	lazyCursor, keepSession = 3 * time.Second, time.Second
	// Batches grow while they take less than half of batchTime. One with several blocks ends after hangTime.
	batchTime, hangTime = time.Second, 15 * time.Second
	maxBatchRows        = 1 << 14
	minCopyRows         = 64
	rowsPerDeferral     = 100
	// outboxPause follows a commit with messages or keys, so that the outbox keeps up with a key that each block writes.
	outboxPause = 20 * time.Millisecond
	maxPause    = 5 * time.Second // between two attempts
	warnEvery   = 10 * time.Minute
)

// A fill keeps one version of an index current (invariant 3).
type fill struct {
	*term
	entry
	trouble
	dismissed chan struct{}
	// The reservations for the batch and for the source (invariant 6). They never wait for a client, so nothing evicts them.
	memory, lasting *port.Reservation

	session           *session // nil: none is open
	source            *source  // nil: it must be loaded, with the cursors
	cursors           []cursor // by ascending generation
	committed, warned time.Time

	limits  map[int]int // the rows of the next batch, by generation; 0: one block
	suspect uint64      // this block has failed among others, and gets a batch of its own
	strikes int         // how often the block struck has failed alone
	struck  uint64
}

// trouble is the rest of a row of atomic.indexes.
type trouble struct {
	Skips   []skip
	Failed  bool // the row has an error, which the next commit removes
	Stopped bool
}

// A cursor is a row of an index's table _cursors (invariant 4).
type cursor struct {
	generation       int
	stored, next     uint64      // the blocks in between have no rows
	storedLast, last common.Hash // of the blocks before them
}

// run fills the index until ctx ends, the fill is dismissed, or the index has stopped.
func (f *fill) run(ctx context.Context) {
	ctx, cancel := wait.Until(ctx, f.dismissed)
	defer cancel()
	defer f.hangUp(ctx)
	f.limits = make(map[int]int)
	f.memory, f.lasting = f.Memory.Open("index of "+f.Owner, io.NopCloser(nil)), f.sources.Open(f.Owner, io.NopCloser(nil))
	defer f.lasting.Close()
	for pause := time.Duration(0); ctx.Err() == nil; {
		more, changed, err := f.step(ctx)
		if err == nil {
			if pause = 0; !more {
				f.rest(ctx, changed)
			}
			continue
		}
		f.hangUp(ctx)
		f.source = nil // the commit may have succeeded
		f.lasting.Release(f.lasting.Size())
		again, atOnce := f.judge(ctx, err)
		if !again {
			return
		} else if !atOnce {
			pause = min(2*pause+50*time.Millisecond, maxPause)
			_ = wait.Sleep(ctx, pause) // the loop notices
		}
	}
}

// rest returns at the next block, or when something is due.
func (f *fill) rest(ctx context.Context, changed <-chan struct{}) {
	var due <-chan time.Time
	if f.session != nil && time.Since(f.committed) > keepSession {
		f.hangUp(ctx)
	}
	if f.session != nil || f.cursors[0].stored < f.cursors[0].next {
		due = time.After(keepSession / 2)
	}
	select {
	case <-changed:
	case <-due:
	case <-ctx.Done():
	}
}

func (f *fill) hangUp(ctx context.Context) {
	if f.session != nil {
		ctx, cancel := context.WithTimeout(ctx, keepSession)
		defer cancel()
		_ = f.session.conn.Close(ctx) // also ends its transaction
		f.session = nil
	}
}

// authorize returns the owner's client, or nil in an open network.
func (f *fill) authorize(ctx context.Context) (*access.Client, error) {
	if !f.Gate.Enforced() {
		return nil, nil
	}
	client, err := f.Gate.ActFor(ctx, f.Owner)
	if f.session != nil && (f.session.client == nil || f.session.client.Err() != nil) {
		f.hangUp(ctx)
	}
	return client, err
}

func (f *fill) logIn(ctx context.Context, client *access.Client) error {
	if f.session != nil {
		return nil
	}
	conn, err := f.host.LogIn(ctx, f.database, f.Owner, client)
	if err != nil {
		return err
	}
	f.session = &session{entry: f.entry, conn: conn, client: client, prepared: make(map[string]string), inserts: make(map[*table]string)}
	return conn.Exec(ctx, setLimits).Close()
}

// step gives each cursor a batch, the late ones first. It reports whether more blocks wait, and when others may.
func (f *fill) step(ctx context.Context) (more bool, changed <-chan struct{}, err error) {
	client, err := f.authorize(ctx)
	if err == nil && f.source == nil {
		if err = f.logIn(ctx, client); err == nil {
			err = f.load(ctx)
		}
	}
	if err == nil {
		changed, err = f.source.network.changed(), permit(client, f.source.Network)
	}
	for i := len(f.cursors) - 1; i >= 0 && err == nil && f.source != nil; i-- {
		var behind bool
		behind, err = f.advance(ctx, client, i)
		more = more || behind
	}
	return more, changed, err
}

// load reads the definition, the cursors and the children.
func (f *fill) load(ctx context.Context) error {
	s := f.session
	if _, err := s.begin(ctx, map[*table]bool{children: true}); err != nil {
		return err
	}
	results, err := s.run(ctx,
		callOf(fmt.Sprintf("SELECT left(definition::text, %d), first_block FROM %s WHERE first_block >= 0 LIMIT 1", maxStoredBytes, s.path("_definition"))),
		callOf(fmt.Sprintf("SELECT generation, next_block, left(last_hash, 66) FROM %s ORDER BY 1 LIMIT %d", s.path("_cursors"), maxTables)))
	if err != nil {
		return err
	} else if len(results[0].Rows) == 0 || len(results[1].Rows) == 0 {
		return refuse("55000", "the index has lost its definition or its cursor")
	}
	var loaded *source
	err = f.inTurn(func() error {
		d, err := parseDefinition([]byte(first(results[0], 0)))
		n, absent := f.open(d.Network)
		loaded = newSource(d, n, numberOf(first(results[0], 1)), f.Skips)
		loaded.bytes = len(first(results[0], 0)) * definitionGrowth
		return cmp.Or(err, absent, f.lasting.Resize(loaded.memory()))
	})
	if err != nil {
		return err
	}
	f.cursors = nil
	for _, row := range results[1].Rows {
		next, last := numberOf(field(row, 1)), common.HexToHash(field(row, 2))
		f.cursors = append(f.cursors, cursor{int(numberOf(field(row, 0))), next, next, last, last})
	}
	if loaded.Factory != nil {
		reader := s.conn.ExecParams(ctx, fmt.Sprintf("SELECT left(address, 42), block_number FROM %s LIMIT %d", s.path(childrenTable), maxChildren+1), nil, nil, nil, nil)
		for err == nil && reader.NextRow() {
			loaded.children[common.HexToAddress(field(reader.Values(), 0))] = numberOf(field(reader.Values(), 1))
			err = f.lasting.Resize(loaded.memory())
		}
		if _, ended := reader.Close(); cmp.Or(err, ended) != nil {
			return cmp.Or(err, ended)
		}
	}
	if err := cmp.Or(s.conn.Exec(ctx, "COMMIT").Close(), loaded.network.sync(ctx)); err != nil {
		return err
	}
	f.source, f.committed = loaded, time.Time{}
	return nil
}

const maxChildren = 1_000_000

// inTurn calls a function that reads, and then reserves for what it has read (invariant 6).
func (f *fill) inTurn(read func() error) error {
	turn, _ := f.turns.LoadOrStore(f.Owner, new(sync.Mutex))
	turn.(*sync.Mutex).Lock()
	defer turn.(*sync.Mutex).Unlock()
	return read()
}

func numberOf(text string) uint64 {
	n, _ := strconv.ParseUint(text, 10, 63) // nonsense matches no row, and no block
	return n
}

// advance reads one batch for a cursor, and commits it if that is due. It reports whether the cursor is still behind.
func (f *fill) advance(ctx context.Context, client *access.Client, i int) (behind bool, err error) {
	c, n := &f.cursors[i], f.source.network
	head, err := n.head(ctx)
	if err != nil {
		return false, err
	} else if found, err := c.onChain(ctx, n, head); err != nil {
		return false, err
	} else if !found {
		err = f.explainLoss(ctx, c, head)
		f.source = nil
		return true, err
	} else if len(f.source.children) > maxChildren {
		return false, refuse("54000", "the factory has more than %d children; index its events for all addresses", maxChildren)
	}
	end := head.Number + 1
	b := &batch{from: c.next, generations: [2]int{c.generation, math.MaxInt}}
	if i > 0 {
		end = f.cursors[i-1].stored
	}
	if i+1 < len(f.cursors) {
		b.generations[1] = f.cursors[i+1].generation
	}
	if b.beyond = max(end, b.from); b.from <= f.suspect && f.suspect > 0 {
		b.beyond = min(b.beyond, max(f.suspect, b.from+1))
	}
	if b.from < b.beyond {
		err := f.inTurn(func() error {
			if err := f.source.read(ctx, b, max(f.limits[c.generation], 1)); err != nil {
				return err
			} else if err := f.lasting.Resize(f.source.memory()); err != nil {
				return err
			}
			return f.memory.Reserve(b.memory())
		})
		if err != nil {
			f.limits[c.generation] /= 4
			return false, err
		}
		defer f.memory.Release(b.memory())
		if c.next, c.last = b.beyond, head.Hash; b.beyond <= head.Number {
			c.last, err = n.hash(ctx, b.beyond-1)
		}
		if kept, unknown := has(ctx, n, head); !kept || err != nil { // invariant 7
			f.source = nil
			return true, cmp.Or(err, unknown)
		}
	}
	arrived := i > 0 && c.next == end
	if len(b.rows) > 0 || arrived || f.Failed || c.stored < c.next && time.Since(f.committed) > lazyCursor {
		if err = f.logIn(ctx, client); err == nil {
			err = f.commit(ctx, i, b, arrived)
		}
	}
	return c.next < end || arrived, err
}

// onChain reports whether the chain with a head has the last block of a cursor.
func (c *cursor) onChain(ctx context.Context, n network, head blockID) (bool, error) {
	last := blockID{c.next - 1, c.last}
	switch {
	case c.next <= n.oldest():
		return true, nil
	case last.Number >= head.Number:
		return last == head, nil
	}
	return has(ctx, n, last)
}

// explainLoss returns the error for a cursor that is not on the chain, or nil if another attempt may succeed.
func (f *fill) explainLoss(ctx context.Context, c *cursor, head blockID) error {
	if kept, err := has(ctx, f.source.network, head); !kept || c.stored < c.next { // the chain may have lost only blocks without rows
		return err
	} else if f.source.Network == parentNetwork && head.Number < c.next-1 {
		return fmt.Errorf("the parent's node does not have the block %d of the index; the node lags, or the parent has been restored", c.next-1)
	}
	return refuse("55000", "this chain does not have the block %d of the index; drop the index's schema, and make it again", c.next-1)
}

// A failure is the error of a transaction with rows.
type failure struct {
	error
	batch   *batch
	culprit *row // may be nil
}

func (f *failure) Unwrap() error { return f.error }

// commit stores a batch and its cursor (invariant 1). If the cursor has arrived at the one before, it deletes it.
func (f *fill) commit(ctx context.Context, i int, b *batch, arrived bool) error {
	s, c, begun, tables := f.session, &f.cursors[i], time.Now(), make(map[*table]bool)
	for _, r := range b.rows {
		tables[r.table] = true
	}
	ordered, err := s.begin(ctx, tables)
	if err != nil {
		return err
	}
	const which = " WHERE generation = $1 AND next_block = $2"
	move := callOf("UPDATE "+s.path("_cursors")+" SET next_block = $3, last_hash = $4"+which, c.generation, c.stored, c.next, c.last.Hex())
	if arrived {
		move = callOf("DELETE FROM "+s.path("_cursors")+which, c.generation, c.stored)
	}
	if results, err := s.run(ctx, move, callOf("SET LOCAL search_path TO DEFAULT")); err != nil {
		return err
	} else if results[0].CommandTag.RowsAffected() != 1 {
		return errors.New("another session has moved the cursor")
	}
	deferred, culprit, err := f.write(ctx, b, ordered)
	if err != nil {
		return &failure{err, b, culprit}
	}
	c.stored, c.storedLast = c.next, c.last
	least := slices.MinFunc(f.cursors, func(a, b cursor) int { return cmp.Compare(a.stored, b.stored) })
	if _, err := s.run(ctx, callOf("SELECT atomic.advance($1, $2, $3, $4, $5, $6)", f.Schema, f.Version, b.from, b.beyond, least.stored, least.storedLast.Hex())); err != nil {
		return err
	} else if err := s.conn.Exec(ctx, "COMMIT").Close(); err != nil {
		return &failure{err, b, nil}
	}
	f.Skips = slices.DeleteFunc(slices.Clone(f.Skips), func(s skip) bool { return s.Block >= b.from && s.Block < b.beyond })
	f.source.skips, f.committed, f.Failed = f.Skips, time.Now(), false
	if took := time.Since(begun); took > batchTime {
		f.limits[c.generation] = len(b.rows) / 2
	} else if took < batchTime/2 {
		f.limits[c.generation] = min(max(f.limits[c.generation], 2*len(b.rows)), maxBatchRows)
	}
	if arrived {
		f.source = nil
	} else if deferred {
		return wait.Sleep(ctx, outboxPause)
	}
	return nil
}

func (b *batch) single() bool { return b.rows[0].block == b.rows[len(b.rows)-1].block }

// write sends the rows of a batch, and has the results of session.insert.
func (f *fill) write(ctx context.Context, b *batch, ordered bool) (deferred bool, culprit *row, err error) {
	rows, each := b.rows, rowsPerDeferral
	if len(rows) == 0 {
		return false, nil, nil
	} else if !b.single() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, hangTime)
		defer cancel()
	} else {
		block, ended := rows[0].block, make(chan struct{})
		watch := time.AfterFunc(hangTime, func() { // a trigger can catch the end of its statement_timeout
			defer close(ended)
			f.report(ctx, false, &block, nil, fmt.Errorf("the rows of this block are not stored after %v; a trigger may hang", hangTime))
		})
		defer func() {
			if !watch.Stop() {
				<-ended
			}
		}()
	}
	if f.strikes > 0 && f.struck == rows[0].block { // so that the error names its row
		each = 1
	}
	for len(rows) > 0 && err == nil {
		var piece []row
		if piece, rows = f.source.cut(rows); each > 1 && !ordered && len(piece) >= minCopyRows {
			if piece, err = f.session.copy(ctx, piece); err != nil {
				break
			}
		}
		var enqueued bool
		enqueued, culprit, err = f.session.insert(ctx, piece, each, len(rows) == 0)
		deferred = deferred || enqueued
	}
	return deferred, culprit, err
}

// judge notes an error. It reports whether the fill goes on, and whether it needs no pause.
func (f *fill) judge(ctx context.Context, err error) (again, atOnce bool) {
	refused, _ := errors.AsType[*pgconn.PgError](err)
	code := cmp.Or(refused, new(pgconn.PgError)).Code
	loggingIn := errors.As(err, new(*pgconn.ConnectError))
	passing := refused == nil || loggingIn || slices.ContainsFunc(passingStates, func(prefix string) bool { return strings.HasPrefix(code, prefix) })
	failed, _ := errors.AsType[*failure](err)
	var block *uint64
	var log *uint
	switch {
	case ctx.Err() != nil, loggingIn && code == "3D000":
		return false, false // a review starts the fill under the database's new name, if it has one
	case code == "LD003": // a review follows if the owner commits
		return true, false
	case failed == nil || len(failed.batch.rows) == 0 || errors.As(err, new(*blameless)):
	case !failed.batch.single():
		if f.limits[failed.batch.generations[0]] = 0; failed.culprit != nil {
			f.suspect = failed.culprit.block
		}
		return true, true
	default:
		if block = &failed.batch.rows[0].block; f.struck != *block {
			f.struck, f.strikes = *block, 0
		}
		if failed.culprit != nil {
			log = failed.culprit.log
		}
		if !passing { // the first failure may be a pause of the machine, or too many messages at once
			f.strikes++
			passing = f.strikes < 2
		}
	}
	f.Failed = true
	return !f.report(ctx, !passing, block, log, err) || passing, false
}

// passingStates begin the SQLSTATEs of the errors that may end by themselves.
var passingStates = []string{"08", "40", "53", "55006", "55P03", "57P", "58"}

// report shows an error in chain.indexes, and reports whether that has worked.
func (f *fill) report(ctx context.Context, stopped bool, block *uint64, log *uint, cause error) bool {
	text := cause.Error()
	if refused, ok := errors.AsType[*pgconn.PgError](cause); ok {
		text = strings.TrimSpace(fmt.Sprintf("%s (SQLSTATE %s)\n%s", refused.Message, refused.Code, refused.Where))
	}
	args := callOf("", f.Schema, f.Version, stopped, strings.ToValidUTF8(fmt.Sprintf("%.2000s", text), "?"), "", "").args
	if block != nil {
		args[4] = decimal(*block)
	}
	if log != nil {
		args[5] = decimal(uint64(*log))
	}
	changed := false
	err := f.host.Administer(ctx, f.database, func(conn *pgconn.PgConn) error {
		tag, err := conn.ExecParams(ctx, `UPDATE atomic.indexes SET (stopped, error, failed_block, failed_log) = (s, e, b, l)
			FROM (SELECT $3::boolean, $4::text, nullif($5, '')::bigint, nullif($6, '')::bigint) AS t(s, e, b, l)
			WHERE schema = $1 AND version = $2 AND (stopped, error, failed_block, failed_log) IS DISTINCT FROM (s, e, b, l)`, args, nil, nil, nil).Close()
		changed = tag.RowsAffected() > 0
		return err
	})
	if changed && (stopped || time.Since(f.warned) > warnEvery) { // the error may quote the owner's data
		f.Logger.Warn("an index fails; chain.indexes() shows the error to its owner", "database", f.database, "index", f.Name, "stopped", stopped)
		f.warned = time.Now()
	}
	return err == nil
}
