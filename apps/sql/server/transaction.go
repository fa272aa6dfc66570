package server

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/sql/chain"
	"ledgerd/apps/sql/dialect"
	"ledgerd/consensus/wait"
)

// A transaction changes no table. A transaction chooses the snapshot, and can undo changes to the
// session.
type transaction struct {
	block      bool            // between BEGIN and COMMIT
	several    bool            // the statements are from one message, which PostgreSQL treats as a block
	failed     bool            // the block can only be rolled back
	queried    bool            // a query has run, so the isolation level cannot change any more
	now        time.Time       // zero until the first statement
	snapshot   *chain.Snapshot // of all queries; nil: the next query chooses it
	start      state           // what ROLLBACK restores
	savepoints []savepoint
}

// state is the part of a session that a rollback restores. Its maps are replaced and never changed.
type state struct {
	settings map[string]string // in force, by name in lower case
	kept     map[string]string // the settings after COMMIT, so without the effects of SET LOCAL
	channels []string          // of LISTEN; in force after COMMIT
}

// A savepoint is a savepoint.
type savepoint struct {
	name    string
	state   state
	portals int // the number of portals that the session had made
}

// maxSavepoints bounds the savepoints of a transaction.
const maxSavepoints = 10_000

func (c *session) beginBlock(p *portal) error {
	t, tag := p.statement.rest(), "BEGIN"
	if p.statement.verb == "START" {
		if err := t.Expect("transaction"); err != nil {
			return err
		}
		tag = "START TRANSACTION"
	} else {
		t.Accept("work", "transaction")
	}
	modes, err := transactionModes(t)
	if err != nil {
		return err
	}
	if c.block {
		c.warn(activeTransaction, "there is already a transaction in progress")
	}
	c.block = true
	return c.done(tag, c.setAll(modes, "", true))
}

// activeTransaction is the SQLSTATE of a command that comes too late in a transaction.
const activeTransaction = "25001"

// An assignment is a value for a setting.
type assignment struct{ key, value string }

// transactionModes takes the rest of BEGIN or SET TRANSACTION.
func transactionModes(t *dialect.Parser) (modes []assignment, err error) {
	for t.Peek().Kind != dialect.End {
		if len(modes) > 0 {
			t.Accept(",")
		}
		mode := assignment{key: "transaction_isolation"}
		switch {
		case accept(t, "read", "only"):
			mode = assignment{"transaction_read_only", "on"}
		case accept(t, "read", "write"):
			mode = assignment{"transaction_read_only", "off"}
		case accept(t, "deferrable"):
			mode = assignment{"transaction_deferrable", "on"}
		case accept(t, "not", "deferrable"):
			mode = assignment{"transaction_deferrable", "off"}
		case accept(t, "isolation", "level", "serializable"):
			mode.value = "serializable"
		case accept(t, "isolation", "level", "repeatable", "read"):
			mode.value = "repeatable read"
		case accept(t, "isolation", "level", "read", "committed"):
			mode.value = "read committed"
		case accept(t, "isolation", "level", "read", "uncommitted"):
			mode.value = "read uncommitted"
		default:
			return nil, t.Unexpected()
		}
		modes = append(modes, mode)
	}
	return modes, nil
}

// endBlock performs COMMIT, ROLLBACK and their synonyms.
func (c *session) endBlock(p *portal) error {
	t, verb := p.statement.rest(), p.statement.verb
	if t.Accept("prepared") {
		return c.onlyReads()
	}
	t.Accept("work", "transaction")
	if verb == "ROLLBACK" && t.Accept("to") {
		return c.rollbackTo(t)
	}
	if accept(t, "and", "chain") {
		return dialect.Unsupported("chained transactions")
	}
	accept(t, "and", "no", "chain")
	if err := atEnd(t); err != nil {
		return err
	}
	if !c.block {
		c.warn(dialect.NoActiveTransaction, "there is no transaction in progress")
	}
	commits := !c.failed && (verb == "COMMIT" || verb == "END")
	c.endTransaction(commits)
	if commits {
		return c.done("COMMIT", nil)
	}
	return c.done("ROLLBACK", nil)
}

// endsBlock reports whether a statement is allowed after an error in a block.
func endsBlock(s *statement) bool {
	return slices.Contains([]string{"COMMIT", "END", "ROLLBACK", "ABORT"}, s.verb)
}

// checkBlock refuses statements after an error in a block.
func (c *session) checkBlock(s *statement) error {
	if c.failed && !endsBlock(s) {
		return dialect.Errorf(dialect.FailedTransaction, "current transaction is aborted, commands ignored until end of transaction block")
	}
	return nil
}

// endImplicit ends the transaction of statements outside of a block.
func (c *session) endImplicit() {
	if !c.block {
		c.endTransaction(true)
	}
}

func (c *session) endTransaction(commits bool) {
	c.closePortals(0)
	c.dropSnapshot()
	if !commits {
		c.state = c.start
	}
	for _, mode := range []string{"transaction_isolation", "transaction_read_only", "transaction_deferrable"} {
		c.kept = with(c.kept, mode, c.kept["default_"+mode])
	}
	c.settings = c.kept
	c.transaction = transaction{start: c.state, several: c.several}
	c.listenTo(c.channels)
}

// dropSnapshot lets the next query choose a snapshot. The old one must have no open portals.
func (c *session) dropSnapshot() {
	if c.snapshot != nil {
		c.snapshot.Release()
		c.snapshot = nil
	}
}

func (c *session) savepoint(p *portal) error {
	name, err := lastName(p.statement.rest())
	switch {
	case err != nil:
		return err
	case !c.block:
		return dialect.Errorf(dialect.NoActiveTransaction, "SAVEPOINT can only be used in transaction blocks")
	case len(c.savepoints) == maxSavepoints:
		return dialect.Errorf(dialect.LimitExceeded, "too many savepoints")
	}
	c.savepoints = append(c.savepoints, savepoint{name, c.state, c.made})
	return c.done("SAVEPOINT", nil)
}

func (c *session) release(p *portal) error {
	at, err := c.findSavepoint(p.statement.rest(), "RELEASE")
	if err == nil {
		c.savepoints = c.savepoints[:at]
	}
	return c.done("RELEASE", err)
}

// rollbackTo performs ROLLBACK TO, after which a failed block can go on.
func (c *session) rollbackTo(t *dialect.Parser) error {
	at, err := c.findSavepoint(t, "ROLLBACK TO")
	if err != nil {
		return err
	}
	c.savepoints = c.savepoints[:at+1]
	c.state, c.failed = c.savepoints[at].state, false
	c.closePortals(c.savepoints[at].portals)
	return c.done("ROLLBACK", nil)
}

// findSavepoint takes the name of a savepoint, and returns the index of the newest one with that name.
func (c *session) findSavepoint(t *dialect.Parser, command string) (int, error) {
	t.Accept("savepoint")
	name, err := lastName(t)
	if err != nil {
		return 0, err
	}
	if !c.block {
		return 0, dialect.Errorf(dialect.NoActiveTransaction, "%s SAVEPOINT can only be used in transaction blocks", command)
	}
	for at, m := range slices.Backward(c.savepoints) {
		if m.name == name {
			return at, nil
		}
	}
	return 0, dialect.Errorf("3B001", "savepoint %q does not exist", name)
}

// pin chooses what a query sees. Under REPEATABLE READ and SERIALIZABLE, the first query chooses for
// the transaction. A query at an earlier block or under READ COMMITTED has its own snapshot.
func (c *session) pin(ctx context.Context, p *portal) (err error) {
	c.queried = true
	level, applications := c.settings["transaction_isolation"], p.statement.applications
	switch number, notEarlier := strconv.ParseUint(c.settings["ledger.at"], 10, 64); {
	case notEarlier == nil && len(applications) > 0:
		return dialect.Errorf(dialect.NotSupported, "the tables of other applications have no history; use SET ledger.at = latest")
	case notEarlier == nil:
		if err := c.catchUp(ctx); err != nil {
			return err
		}
		p.own, err = c.server.opts.Chain.AtBlock(ctx, number)
	case level == "read committed" || level == "read uncommitted":
		p.own, err = c.newSnapshot(ctx, applications)
	case c.snapshot == nil:
		c.snapshot, err = c.newSnapshot(ctx, applications)
	default:
		err = c.readApplications(ctx, c.snapshot, applications)
	}
	p.pinned = err == nil
	return err
}

// catchUp waits for the writes that other nodes have acknowledged, if the client has asked for that.
func (c *session) catchUp(ctx context.Context) error {
	if c.settings["ledger.read"] != "linearizable" {
		return nil
	}
	return c.server.opts.Sync(ctx)
}

// newSnapshot returns a snapshot in which the tables of some applications are open.
func (c *session) newSnapshot(ctx context.Context, applications []string) (*chain.Snapshot, error) {
	if err := c.catchUp(ctx); err != nil {
		return nil, err
	}
	take := c.server.opts.Chain.Received
	if len(applications) == 0 && c.settings["ledger.read"] == "local" {
		take = c.server.opts.Chain.Published
	}
	for {
		s, err := take(ctx)
		if err != nil {
			return nil, err
		}
		if err = c.readApplications(ctx, s, applications); err == nil {
			return s, nil
		}
		if s.Release(); !errors.Is(err, apps.ErrPassed) {
			return nil, err
		}
		if err := wait.Sleep(ctx, retryPause); err != nil {
			return nil, err
		}
	}
}

// retryPause is the time between two snapshots, if an application has passed the first one.
const retryPause = time.Millisecond

// readApplications opens tables in a snapshot. postgres_fdw sends a statement for each table of a
// query, so 40001 would fail a query that its client has no reason to repeat.
func (c *session) readApplications(ctx context.Context, s *chain.Snapshot, names []string) error {
	if c.role == foreignRole {
		return s.ReadNewestApplications(ctx, names)
	}
	return s.ReadApplications(ctx, names)
}
