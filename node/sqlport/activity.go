package sqlport

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/postgres"
	"ledgerd/apps/sql/dialect"
)

// An activity is the answer of sql_activity. The caller's own session in PostgreSQL reads it, so it has nothing
// that psql would not show to the caller. The writer has chosen its content, and may belong to another organisation.
type activity struct {
	Server  json.RawMessage `json:"server"`  // see readServer
	Indexes json.RawMessage `json:"indexes"` // the rows of chain.indexes(); null if the database lacks that function
	// IndexesProblem says why the indexes could not be read, as behind a lock. The sessions then show who has the lock.
	IndexesProblem string `json:"indexesProblem,omitempty"`
}

// readServer lists at most 200 of each kind. The role ledgerd is the node's own. A statement has the encoding of its own
// database, so no function may look at its characters.
const readServer = `WITH sessions AS (SELECT * FROM pg_stat_activity WHERE datname IS NOT NULL AND usesysid IS NOT NULL AND usename IS DISTINCT FROM 'ledgerd' AND pid <> pg_backend_pid())
SELECT json_build_object('role', session_user, 'standby', pg_is_in_recovery(), 'sessionCount', (SELECT count(*) FROM sessions),
	'databases', ARRAY(SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate AND datname <> 'ledger' AND has_database_privilege(oid, 'CONNECT') ORDER BY 1 LIMIT 200),
	'sessions', ARRAY(SELECT to_json(s) FROM (SELECT pid, usename AS role, datname AS database, application_name AS application, state,
		CASE WHEN wait_event_type = 'Lock' THEN wait_event END AS "waitsFor", extract(epoch FROM now() - coalesce(xact_start, state_change)) AS seconds,
		CASE WHEN state IS NOT NULL THEN query END AS query FROM sessions ORDER BY xact_start, pid LIMIT 200) AS s),
	'slots', ARRAY(SELECT to_json(s) FROM (SELECT slot_name AS name, database, plugin, active, wal_status AS status,
		CASE WHEN NOT pg_is_in_recovery() THEN pg_current_wal_lsn() - coalesce(confirmed_flush_lsn, restart_lsn) END AS lag
		FROM pg_replication_slots WHERE NOT starts_with(slot_name, 'ledgerd') OR database IS NOT NULL ORDER BY 1 LIMIT 200) AS s))`

// findIndexes returns a row if atomic.list_indexes is the node's function, and this transaction has locked the node's table
// atomic.indexes. The owner of a database could otherwise put its own function there, also between this check and the call,
// and a superuser who looks at the page would run it. The node never gives the schema atomic to a user.
const findIndexes = `SELECT true FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace JOIN pg_class c ON relnamespace = n.oid JOIN pg_locks l ON l.relation = c.oid
WHERE nspname = 'atomic' AND proname = 'list_indexes' AND pronargs = 0 AND relname = 'indexes' AND l.pid = pg_backend_pid()
	AND proowner = to_regrole('ledgerd') AND nspowner = proowner AND relowner = proowner AND has_function_privilege(p.oid, 'EXECUTE')`

// readIndexes lists the failing indexes first.
const readIndexes = `SELECT to_json(ARRAY(SELECT to_json(i) FROM (SELECT name, owner, state, block, head, failed_block AS "failedBlock", left(error, 500) AS error
FROM atomic.list_indexes() ORDER BY state IN ('following', 'not followed'), name LIMIT 200) AS i))`

// activity logs the caller in to a database, as the role of its name or in an open network as postgres. The
// session is the writer's, unless the client may only read. A refusal is a *dialect.Error.
func (s *service) activity(ctx context.Context, from, database string) (a activity, err error) {
	client := access.ClientOf(ctx)
	if err := client.Check(postgres.Name, access.Read); err != nil {
		return a, dialect.Errorf(dialect.InsufficientRights, "%v", err)
	} else if database == "" || database == "ledger" || len(database) > 63 || strings.ContainsRune(database, 0) {
		return a, dialect.Errorf("3D000", "PostgreSQL has no database %.64q", database)
	} else if _, _, err := s.node.AwaitApp(ctx, postgres.Name); err != nil {
		return a, err
	} else if d := s.others(); d != nil && !d.TrustsLogin(new(pgproto3.StartupMessage)) {
		return a, dialect.Errorf(dialect.NotSupported, "this node cannot log clients in for the writer; use a member in postgres.writers")
	}
	role := "postgres"
	if s.gate.Enforced() {
		role = client.Name()
	}
	var sessions sync.WaitGroup
	defer sessions.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// These settings override those of the database's owner.
	conn, err := postgres.ConnectAs(ctx, role, database, map[string]string{
		"application_name": "ledgerd explorer", "search_path": "pg_catalog", "role": "none", "client_encoding": "SQL_ASCII", "jit": "off",
		"statement_timeout": "5s", "lock_timeout": "1s", "default_transaction_read_only": "on", "default_transaction_isolation": "read committed",
		"row_security": "on", "idle_session_timeout": "0", "idle_in_transaction_session_timeout": "0",
	}, func(context.Context) (net.Conn, error) {
		if err := ctx.Err(); err != nil { // pgconn dials again to cancel a statement
			return nil, err
		}
		return s.server.Connect(ctx, s.gate, from, &sessions), nil
	})
	if err == nil {
		a, err = readActivity(ctx, conn)
		_ = conn.Close(ctx) // the result is known
		cancel()
		<-conn.CleanupDone()
	}
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok {
		return a, dialect.Errorf(refusal.Code, "%.500s", refusal.Message)
	}
	return a, err
}

func readActivity(ctx context.Context, conn *pgconn.PgConn) (a activity, err error) {
	if a.Server, err = firstValue(ctx, conn, readServer); err != nil {
		return a, err
	}
	a.Indexes, err = listIndexes(ctx, conn)
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok {
		a.Indexes, a.IndexesProblem, err = nil, fmt.Sprintf("%.500s", refusal.Message), nil
	}
	return a, err
}

func listIndexes(ctx context.Context, conn *pgconn.PgConn) ([]byte, error) {
	if _, err := firstValue(ctx, conn, "BEGIN"); err != nil {
		return nil, err
	}
	// Parsing locks the table, although the role may not read it.
	if _, err := conn.Prepare(ctx, "", "SELECT FROM atomic.indexes", nil); err != nil {
		if refusal, ok := errors.AsType[*pgconn.PgError](err); ok && (refusal.Code == "42P01" || refusal.Code == dialect.InsufficientRights) {
			return nil, nil // the table is missing, or its schema is a user's
		}
		return nil, err
	}
	if found, err := firstValue(ctx, conn, findIndexes); err != nil || found == nil {
		return nil, err
	}
	return firstValue(ctx, conn, readIndexes)
}

// firstValue returns the first value of a statement's answer as UTF-8, or nil. It keeps no other, however many a server sends.
func firstValue(ctx context.Context, conn *pgconn.PgConn, sql string) (value []byte, _ error) {
	result := conn.ExecParams(ctx, sql, nil, nil, nil, nil)
	if result.NextRow() && len(result.Values()) > 0 {
		value = bytes.ToValidUTF8(result.Values()[0], []byte("\uFFFD"))
	}
	_, err := result.Close()
	return value, cmp.Or(err, ctx.Err())
}
