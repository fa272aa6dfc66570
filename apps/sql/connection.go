package sql

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/ncruces/go-sqlite3"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
)

// A Connection runs the transactions of one client. It is not safe for concurrent use.
//
//	c, err := app.Connect(ctx, player, setUp)
//	err = c.Begin(ctx, false)
//	statement, rest, err := c.Prepare("UPDATE accounts SET balance = balance - 1 WHERE id = 7")
//	err = statement.Exec()
//	err = c.Commit(ctx)        // or c.Rollback()
//
// Errors that a client should see have a method SQLState() string.
type Connection struct {
	app    *App
	player *view.Player
	db     *database
	tx     *branch // nil between transactions
	// hurried means that the last transaction had a conflict. The next one takes its turn in Begin,
	// before the first read.
	hurried bool
}

// Connect opens a connection to the tables that p plays. setUp is called once with the connection's
// SQLite, to add virtual tables, functions and other databases (ATTACH). A function needs the flag
// INNOCUOUS to be used in a default.
//
// ctx may limit the memory of the connection with sqlite3.WithMaxMemory. If it is used up, SQLite's
// package panics in any method, also in Commit. The connection can only be closed then, and nothing
// of the transaction was changed.
func (a *App) Connect(ctx context.Context, p *view.Player, setUp func(*sqlite3.Conn) error) (*Connection, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	db, err := openDatabase(ctx, a.opts.functions)
	if err != nil {
		return nil, fmt.Errorf("connect: %w", err)
	}
	c := &Connection{app: a, player: p, db: db}
	if setUp != nil {
		err = setUp(db.conn)
	}
	if err == nil {
		err = db.conn.SetAuthorizer(c.authorize)
	}
	if err != nil {
		return nil, fmt.Errorf("connect: %w", errors.Join(err, db.close()))
	}
	db.conn.PreUpdateHook(c.touch)
	return c, nil
}

// SQLite returns the connection's SQLite, which stays the same. The caller may set an interrupt,
// and read what a statement has done (Changes, LastInsertRowID). Statements come from Prepare.
func (c *Connection) SQLite() *sqlite3.Conn { return c.db.conn }

// LSN returns the position in the log of the tables that the transaction sees. It can grow until
// the first read. Between transactions it is the applied LSN.
func (c *Connection) LSN() consensus.LSN {
	if c.tx != nil {
		return c.tx.from.lsn
	}
	return c.app.Applied()
}

// Begin begins a transaction on the tables as this node has applied them. For a linearizable
// transaction, call Player.Sync before.
func (c *Connection) Begin(ctx context.Context, readOnly bool) error {
	if c.tx != nil {
		return &Error{"25001", "there is already a transaction in progress"}
	}
	if err := errors.Join(ctx.Err(), c.player.Err()); err != nil {
		return err
	}
	// A client that has its receipt from this node must see the block.
	if err := c.player.CatchUp(ctx); err != nil {
		return err
	}
	c.app.mu.Lock()
	from, closed := c.app.applied(), c.app.mu.closed
	c.app.mu.Unlock()
	if closed {
		return consensus.ErrClosed
	}
	c.tx = newBranch(from, readOnly)
	err := c.start()
	if err == nil && c.hurried && !readOnly {
		_, err = c.write(ctx)
	}
	if err != nil {
		c.Rollback()
	}
	return err
}

// start loads the tables at the moment where the transaction begins.
func (c *Connection) start() error {
	defer c.uninterrupted()()
	c.tx.internal = true
	defer func() { c.tx.internal = false }()
	if err := c.db.load(c.tx.from.moment.pages, c.tx.from.moment.schema); err != nil {
		return err
	}
	c.db.file.read = nil
	if !c.tx.readOnly {
		if err := c.db.follow(); err != nil {
			return err
		}
	}
	return c.db.conn.Exec("BEGIN")
}

// uninterrupted removes the client's interrupt until restore is called.
func (c *Connection) uninterrupted() (restore func()) {
	old := c.db.conn.SetInterrupt(context.Background())
	return func() { c.db.conn.SetInterrupt(old) }
}

// Prepare compiles the first statement in text and returns the rest of text. Run the statement
// before the next call of Prepare. It is closed at the end of the transaction at the latest,
// because SQLite reports the tables of a statement only when it compiles the statement.
//
// SAVEPOINT, RELEASE and ROLLBACK TO are statements. For BEGIN, COMMIT and ROLLBACK, use the
// methods. After a failed statement, go back to a savepoint or call Rollback.
//
// The first change in a transaction waits for other writing transactions of this node, for at most
// a second or until the interrupt. It returns a *ConflictError if they have changed what this
// transaction has read.
func (c *Connection) Prepare(text string) (s *sqlite3.Stmt, rest string, err error) {
	if c.tx == nil {
		return nil, "", ErrNoTransaction
	}
	for {
		s, rest, err = c.prepare(text)
		if err != nil || s == nil || !c.tx.access.writes || c.tx.writing {
			break
		}
		moved, err := c.write(c.db.conn.GetInterrupt())
		if err != nil {
			return nil, "", errors.Join(err, s.Close())
		}
		if !moved {
			break
		}
	}
	if err != nil {
		return nil, "", err
	}
	maps.Copy(c.tx.read, c.tx.access.read)
	c.tx.follow(c.tx.access)
	if c.tx.access.defines {
		err = c.define(text[:len(text)-len(rest)])
	}
	return s, rest, err
}

func (c *Connection) prepare(text string) (s *sqlite3.Stmt, rest string, err error) {
	if c.db.conn.GetAutocommit() {
		return nil, "", errRolledBack
	}
	if err := c.refreshSchema(); err != nil {
		return nil, "", err
	}
	c.tx.access = access{prepared: true, read: make(map[string]bool)}
	s, rest, err = c.db.conn.Prepare(text)
	refused := c.tx.access.refused
	c.tx.access.prepared = false
	if err != nil && refused != nil {
		err = refused
	}
	return s, rest, err
}

// maxTurn limits how long a writing transaction holds up the others of this node. Afterwards they
// may overtake it, and it may have a conflict.
const maxTurn = time.Second

// write waits for this transaction's turn to write. If the transaction has read nothing yet, it
// begins again with the changes of the pending transactions, and moved is true.
func (c *Connection) write(ctx context.Context) (moved bool, err error) {
	select {
	case c.app.turn <- struct{}{}:
	case <-ctx.Done():
		return false, ctx.Err()
	}
	c.tx.endTurn = turnOf(c.app.turn)
	c.tx.writing = true
	if !c.tx.fresh() {
		return false, c.expectConflict()
	}
	if c.tx.from, err = c.app.newest(ctx); err != nil {
		return false, err
	}
	c.closeStatements()
	if err := c.end("COMMIT"); err != nil { // keeps what the caller has made in other databases
		return false, err
	}
	return true, c.start()
}

// expectConflict returns a conflict that the transaction will have with pending ones of this node,
// so that it ends before it does more in vain.
func (c *Connection) expectConflict() error {
	newest, unknown := c.app.tryNewest()
	if unknown != nil {
		return nil
	}
	conflict := newest.moment.conflict(transaction{schema: c.tx.from.moment.schemaVersion, tables: c.seen()})
	if conflict == nil {
		return nil
	}
	c.hurried = true
	return conflict
}

// turnOf returns a function that ends a turn. The turn ends by itself after maxTurn.
func turnOf(turn chan struct{}) (end func()) {
	release := sync.OnceFunc(func() { <-turn })
	timer := time.AfterFunc(maxTurn, release)
	return func() {
		timer.Stop()
		release()
	}
}

// Commit ends the transaction. Changes go through the log. If they are applied, the next
// transaction on this node sees them. Errors:
//
//   - *ConflictError: nothing was changed, and the transaction may be repeated;
//   - *Error, as ErrTooLarge and ErrFull: nothing was changed;
//   - an error of SQLite, for example because a deferred foreign key is violated: the same;
//   - a consensus.ErrUnknownFate: the changes may have been applied, or may be applied later;
//   - other errors of Player.Propose: nothing was changed.
func (c *Connection) Commit(ctx context.Context) error {
	if c.tx == nil {
		return ErrNoTransaction
	}
	err := c.commit(ctx)
	c.Rollback()
	c.hurried = errors.As(err, new(*ConflictError))
	return err
}

func (c *Connection) commit(ctx context.Context) error {
	if c.db.conn.GetAutocommit() {
		return errRolledBack
	}
	submitted, err := c.submit()
	if err != nil || submitted == nil {
		return err
	}
	if c.tx.endTurn != nil {
		c.tx.endTurn()
	}
	select {
	case <-submitted.done:
		return submitted.err
	case <-ctx.Done():
		if c.app.withdraw(submitted) {
			return ctx.Err()
		}
		return errors.Join(consensus.ErrUnknownFate, ctx.Err())
	}
}

// submit sends the changes to the log. It returns nil if there are none, and no verdict is needed.
func (c *Connection) submit() (*submission, error) {
	defer c.uninterrupted()()
	steps, err := c.changes()
	if err != nil {
		return nil, err
	}
	from := c.tx.from
	if len(steps) == 0 && from.applied {
		return nil, c.end("COMMIT")
	}
	tx := transaction{schema: from.moment.schemaVersion, tables: c.seen(), steps: steps}
	if conflict := c.app.conflict(tx); conflict != nil {
		return nil, conflict
	}
	raw := tx.encode()
	if len(raw) > view.MaxCommandBytes-maxLength {
		return nil, ErrTooLarge
	}
	if err := c.end("COMMIT"); err != nil {
		return nil, err
	}
	next := from.moment.after(versionOf(raw), tx, c.db.schema)
	next.pages = c.db.file.pages.snapshot()
	return c.app.submit(c.player, raw, tx, from, &next)
}

// conflict finds conflicts that this node already knows, without the log.
func (a *App) conflict(tx transaction) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.mu.pending.order) > 0 { // tx may depend on them
		return nil
	}
	if conflict := a.mu.moment.conflict(tx); conflict != nil {
		return conflict
	}
	return nil
}

// Rollback ends the transaction without changes. It does nothing between transactions.
func (c *Connection) Rollback() {
	if c.tx == nil {
		return
	}
	defer c.uninterrupted()()
	c.closeStatements()
	if !c.db.conn.GetAutocommit() {
		_ = c.end("ROLLBACK") // the next Begin replaces the tables anyway
	}
	if c.tx.endTurn != nil {
		c.tx.endTurn()
	}
	c.tx = nil
}

// end runs COMMIT or ROLLBACK.
func (c *Connection) end(statement string) error {
	c.tx.internal = true
	defer func() { c.tx.internal = false }()
	return c.db.conn.Exec(statement)
}

// closeStatements closes the statements from Prepare.
func (c *Connection) closeStatements() {
	own := make(map[*sqlite3.Stmt]bool, len(c.db.statements))
	for _, s := range c.db.statements {
		own[s] = true
	}
	var others []*sqlite3.Stmt
	for s := range c.db.conn.Stmts() {
		if !own[s] {
			others = append(others, s)
		}
	}
	for _, s := range others {
		_ = s.Close() // repeats the last error of the statement
	}
}

// Run runs f in a transaction of its own, and again after each conflict until ctx ends. So f must
// not send rows to a client before Run returns.
func (c *Connection) Run(ctx context.Context, readOnly bool, f func() error) error {
	for {
		if err := c.Begin(ctx, readOnly); err != nil {
			return err
		}
		err := f()
		if err == nil {
			err = c.Commit(ctx)
		} else {
			c.Rollback()
		}
		if !errors.As(err, new(*ConflictError)) || ctx.Err() != nil {
			return err
		}
	}
}

// Close rolls back the transaction, if there is one, and closes the connection.
func (c *Connection) Close() error {
	c.Rollback()
	return c.db.close()
}
