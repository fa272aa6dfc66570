package chain

import (
	"context"
	"errors"
	"fmt"
	"sort"
	"strings"

	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ncruces/go-sqlite3"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
)

// ErrUnknownBlock means that a client asks for a block that this node does not have.
var ErrUnknownBlock = errors.New("unknown block")

// schemas are the schemas of the tables.
var schemas = []string{"chain", "log", "events"}

// A View is the chain as one client sees it. Only one goroutine may use it.
type View struct {
	// GroupMemory bounds the bytes of the rows that tables group in one transaction; see Grouping.
	GroupMemory int64

	chain *Chain
	ctx   context.Context // of the running statement
	// choose returns the block that the tables show. It is called when a table is read for the
	// first time, and at keeps the block.
	choose     func() (*types.Header, error)
	at         *types.Header
	lsn        consensus.LSN               // that was pinned; 0: none
	readers    map[string]view.TableReader // of the applications that the transaction has read
	headers    headerRun
	projection *Projection // whose Step is running
	grouping   bool        // inside of Grouping
	grouped    int64       // bytes, since Release
	failure    error       // of the last search that has failed
}

// View returns a view at the newest block.
func (c *Chain) View() *View {
	v := &View{chain: c, readers: make(map[string]view.TableReader)}
	v.PinNewest(context.Background())
	return v
}

// PinNewest lets the next statements see the newest block. ctx ends the first of them.
func (v *View) PinNewest(ctx context.Context) {
	v.pin(ctx, func() (*types.Header, error) { return v.chain.Ledger.CurrentHeader(), nil })
}

// PinBlock is PinNewest with the number of a block. If it is unknown, statements that read the
// tables return ErrUnknownBlock.
func (v *View) PinBlock(ctx context.Context, number uint64) {
	v.pin(ctx, func() (*types.Header, error) {
		h := v.chain.Ledger.HeaderByNumber(number)
		if h == nil {
			return nil, fmt.Errorf("%w %d; the newest one is %d", ErrUnknownBlock, number, v.chain.Ledger.CurrentHeader().Number)
		}
		return h, nil
	})
}

// PinLSN is PinNewest with the last block that the log up to lsn has made. Statements that read the
// tables wait until the ledger has applied the log up to there.
func (v *View) PinLSN(ctx context.Context, lsn consensus.LSN) {
	v.pin(ctx, func() (*types.Header, error) {
		ledger := v.chain.Ledger
		if err := ledger.Wait(v.ctx, lsn); err != nil {
			return nil, err
		}
		head := ledger.CurrentHeader()
		if at, _, ok := ledger.Position(head); !ok || at <= lsn {
			return head, nil
		}
		later := sort.Search(int(head.Number.Uint64()), func(n int) bool {
			h := ledger.HeaderByNumber(uint64(n) + 1)
			if h == nil {
				return false // before the snapshot that this node began with
			}
			at, _, ok := ledger.Position(h)
			return ok && at > lsn
		})
		return ledger.HeaderByNumber(uint64(later)), nil
	})
	v.lsn = lsn
}

func (v *View) pin(ctx context.Context, choose func() (*types.Header, error)) {
	v.ctx, v.choose, v.at, v.lsn, v.headers = ctx, choose, nil, 0, headerRun{}
}

// Continue lets the next statement see the same block as the last one.
func (v *View) Continue(ctx context.Context) { v.ctx = ctx }

// Cause returns the ErrUnknownBlock or ErrTooManyToGroup behind the error of a statement, or else
// that error. SQLite passes on only the text.
func (v *View) Cause(err error) error {
	cause := v.failure
	if v.failure = nil; err != nil && (errors.Is(cause, ErrUnknownBlock) || errors.Is(cause, ErrTooManyToGroup)) && strings.Contains(err.Error(), cause.Error()) {
		return cause
	}
	return err
}

// header returns the block that the statement sees.
func (v *View) header() (h *types.Header, err error) {
	if v.at == nil {
		v.at, err = v.choose()
	}
	return v.at, err
}

// SetUp adds the tables to a connection.
func (v *View) SetUp(db *sqlite3.Conn) error {
	for _, schema := range schemas {
		if err := db.Exec("ATTACH ':memory:' AS " + schema); err != nil {
			return fmt.Errorf("schema %s: %w", schema, err)
		}
	}
	for _, t := range v.chain.fixed {
		if err := v.create(db, t, 0); err != nil {
			return err
		}
	}
	for _, app := range v.chain.Applications() {
		if err := v.setUpApplication(db, app); err != nil {
			return err
		}
	}
	return nil
}

// Use adds event tables to db. A chain may have thousands, so Use adds only the tables that a
// statement mentions. It also adds the tables of applications that started after SetUp.
func (v *View) Use(db *sqlite3.Conn, mentions func(name string) bool) error {
	for _, app := range v.chain.Applications() {
		if !mentions(app.Name()) {
			continue
		}
		if err := v.setUpApplication(db, app); err != nil {
			return err
		}
	}
	events, version := v.chain.eventTables()
	for _, t := range events {
		if !mentions(t.name) {
			continue
		}
		if err := v.create(db, t, version); err != nil {
			return err
		}
	}
	return nil
}

// create makes a module for one table, and the table, unless the connection has this version.
func (v *View) create(db *sqlite3.Conn, t *table, version uint64) error {
	fail := func(err error) error { return fmt.Errorf("table %s.%s: %w", t.schema, t.name, err) }
	module := fmt.Sprintf("%s_%s_%d", t.schema, t.name, version)
	path := t.schema + "." + sqlite3.QuoteIdentifier(t.name)
	create := fmt.Sprintf("CREATE VIRTUAL TABLE %s USING %s", path, sqlite3.QuoteIdentifier(module))
	if version > 0 {
		known, err := definition(db, t)
		if err != nil {
			return fail(err)
		}
		if strings.HasSuffix(known, sqlite3.QuoteIdentifier(module)) {
			return nil
		}
		create = "DROP TABLE IF EXISTS " + path + ";" + create
	}
	key := t.key
	if key == nil {
		key = t.order
	}
	connect := func(db *sqlite3.Conn, _, _, _ string, _ ...string) (*virtual, error) {
		return &virtual{v, t}, db.DeclareVTab(declaration(t.columns, key))
	}
	if err := sqlite3.CreateModule(db, module, connect, connect); err != nil { //nolint:staticcheck // its successor needs Go 1.27
		return fail(err)
	}
	if err := db.Exec(create); err != nil {
		return fail(err)
	}
	return nil
}

// definition returns the statement that has made a table, "" if there is no such table.
func definition(db *sqlite3.Conn, t *table) (sql string, err error) {
	stmt, _, err := db.Prepare("SELECT sql FROM " + t.schema + ".sqlite_schema WHERE name = ?")
	if err != nil {
		return "", err
	}
	defer stmt.Close()
	if err := stmt.BindText(1, t.name); err != nil {
		return "", err
	}
	if stmt.Step() {
		sql = stmt.ColumnText(0)
	}
	return sql, stmt.Err()
}
