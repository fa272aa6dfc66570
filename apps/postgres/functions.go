package postgres

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	_ "embed" // for atomic.sql
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"golang.org/x/crypto/sha3"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
)

// This file is the node's side of the functions in atomic.sql.

//go:embed atomic.sql
var functions string

const (
	atomicSchema = "atomic"
	ledgerApp    = "ledger"
	notaryApp    = "notary"
	parentApp    = "parent"
	// maxPartsBytes bounds the JSON of a transaction's parts, whose bytes are in base64.
	maxPartsBytes = 2 * consensus.MaxRecordBytes
)

var functionName = regexp.MustCompile(`(?m)^CREATE OR REPLACE FUNCTION (\w+)\.(\w+)`)

// planFunctions writes the statements that install the functions, unless the database has them. It
// leaves out a function whose schema or name belongs to a user.
func (have *inventory) planFunctions(script *strings.Builder, o offer) {
	free := func(schema string) bool {
		if _, exists := have.schemas[schema]; !exists && !have.roles[schema] {
			text := makeSchema
			if schema == atomicSchema { // pg_dump would show a later REVOKE
				text = strings.Replace(text, grantCreate, "", 1)
			}
			fmt.Fprintf(script, text, quoteName(schema))
			have.schemas[schema] = true
		}
		return have.schemas[schema] && (schema == atomicSchema || !have.roles[schema])
	}
	if !free(atomicSchema) {
		return
	}
	var paragraphs []string
	for paragraph := range strings.SplitSeq(strings.Replace(functions, "{{indexes}}", o.indexes, 1), "\n\n") {
		if m := functionName.FindStringSubmatch(paragraph); m != nil && m[1] != atomicSchema {
			schema := have.names.of(m[1])
			if schema == "" || !o.hasFunctions(m[1]) || !free(schema) || have.taken[pathOf(schema, m[2])+"()"] {
				continue
			}
			paragraph = strings.ReplaceAll(paragraph, "FUNCTION "+m[1]+".", "FUNCTION "+quoteName(schema)+".")
		}
		paragraphs = append(paragraphs, paragraph)
	}
	text := fragments.Replace(strings.Join(paragraphs, "\n"))
	if version := fmt.Sprintf("%.12x", sha256.Sum256([]byte(text))); version != have.version {
		fmt.Fprintf(script, "%sCOMMENT ON SCHEMA %s IS '%s';\n", text, atomicSchema, version)
	}
}

// mergeParts returns a request for each application. Each line of a transaction's parts is an array of
// application, slot and request. Of the lines with the same slot, the last one counts.
func mergeParts(lines []byte) (requests map[string]json.RawMessage, err error) {
	if len(lines) > maxPartsBytes {
		return nil, fmt.Errorf("%w: the parts of this transaction", consensus.ErrTooLarge)
	}
	var all [][3]any
	last, merged, d := make(map[string]int), make(map[string]any), json.NewDecoder(bytes.NewReader(lines))
	for d.UseNumber(); d.More(); {
		var line [3]any
		if err := d.Decode(&line); err != nil {
			return nil, fmt.Errorf("%w: the setting ledgerd.parts: %w", consensus.ErrInvalid, err)
		}
		last[fmt.Sprintf("%#v", line[:2])], all = len(all), append(all, line)
	}
	for i, line := range all {
		if app := fmt.Sprint(line[0]); line[1] == nil || last[fmt.Sprintf("%#v", line[:2])] == i {
			if merged[app], err = merge(merged[app], line[2]); err != nil {
				return nil, &apply.PartError{App: app, Err: err}
			}
		}
	}
	requests = make(map[string]json.RawMessage)
	for app, request := range merged {
		requests[app], _ = json.Marshal(request) // it has come from JSON
	}
	return requests, nil
}

// merge concatenates arrays and merges objects.
func merge(old, more any) (_ any, err error) {
	switch old := old.(type) {
	case nil:
		return more, nil
	case []any:
		if more, ok := more.([]any); ok {
			return append(old, more...), nil
		}
	case map[string]any:
		if more, ok := more.(map[string]any); ok {
			for name := range more {
				if old[name], err = merge(old[name], more[name]); err != nil {
					return nil, fmt.Errorf("%.64s: %w", name, err)
				}
			}
			return old, nil
		}
	}
	return nil, fmt.Errorf("%w: a transaction may have at most one such request", consensus.ErrInvalid)
}

const mayCommit = `SELECT FROM pg_roles login WHERE rolname = $1::name
	AND (rolsuper OR (SELECT pg_has_role(login.oid, r.oid, 'MEMBER') FROM pg_roles r WHERE r.rolname = 'ledgerd_commit'))`

// permitParts returns why a session may have no parts, or nil. The applications check a named client.
func (e *endpoint) permitParts(ctx context.Context, client *access.Client, role string) error {
	if client != nil {
		return nil
	} else if e.writer.enforced() {
		return &refusal{"42501", "permission denied: only a named client may write to other applications; connect again"}
	}
	found, err := e.ask(ctx, mayCommit, role)
	if err == nil && len(found) == 0 {
		return &refusal{"42501", "permission denied: only superusers and members of the role ledgerd_commit may write to other applications"}
	}
	return err
}

// permitCall checks the topics and keys of requests, and reports whether the client may write all others too. Unlike
// makeParts, it creates no topic.
func permitCall(client *access.Client, requests map[string]json.RawMessage) (whole bool, err error) {
	all, _ := deferralsOf(requests)
	for _, d := range all {
		app, kind, name := topicsApp, "topic", d.topic
		if d.topic == keysTopic {
			app, kind, name = kvApp, "key", string(d.key)
		} else if name == "" { // COMMIT says what is wrong
			continue
		}
		if err := client.CheckResource(app, access.Write, kind, name); err != nil {
			return false, &apply.PartError{App: app, Err: err}
		}
		whole = client.Check(app, access.Write) == nil
	}
	return whole, nil
}

// makeParts returns the parts of a client, if they fit into a record.
func (a *App) makeParts(ctx context.Context, client *access.Client, requests map[string]json.RawMessage) (apply.Transaction, error) {
	parts, err := a.dispatcher().MakeParts(access.WithClient(ctx, client.Within(a.writers().shared)), requests)
	size := 256 // for the lengths and this application's part
	for app, command := range parts {
		if size += len(command); size > apps.MaxCommandBytes {
			return nil, &apply.PartError{App: app, Err: consensus.ErrTooLarge}
		}
	}
	return parts, err
}

var states = []struct {
	class error
	code  string
}{
	{apps.ErrFormerWriter, "40001"},
	{apps.ErrConflict, "40001"}, {access.ErrDenied, "42501"}, {access.ErrLogin, "42501"}, {apps.ErrNotWriter, "42501"},
	{apps.ErrExists, "23505"}, {apps.ErrQuota, "53100"}, {consensus.ErrNoSpace, "53100"}, {apps.ErrBusy, "53000"},
	{apps.ErrBudget, "54000"}, {consensus.ErrTooLarge, "54000"}, {consensus.ErrInvalid, "22023"}, {apps.ErrStopped, "57P03"},
}

// reasons has the SQLSTATE for each apps.Reason.Class of the ledger (docs/atomic.md).
var reasons = map[string]string{"reverted": "LD101", "repeated": "LD102", "nonceTooHigh": "LD103", "insufficientFunds": "LD104"}

func errorResponse(err error) *pgproto3.ErrorResponse {
	m := &pgproto3.ErrorResponse{Severity: "ERROR", SeverityUnlocalized: "ERROR", Code: "P0001", Message: strings.ReplaceAll(err.Error(), "\x00", "")}
	for _, s := range slices.Backward(states) {
		if errors.Is(err, s.class) {
			m.Code = s.code
		}
	}
	facts := make(map[string]any)
	if r, ok := errors.AsType[*refusal](err); ok {
		m.Code = r.code
	} else if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		m.Code, m.Message, m.Hint = e.Code, strings.ReplaceAll(e.Message, "\x00", ""), e.Hint
	} else if p, ok := errors.AsType[*apply.PartError](err); ok && p.LSN != 0 {
		m.Detail, facts["lsn"] = fmt.Sprintf("The refused commit is at LSN %d of the log.", p.LSN), p.LSN
	}
	if r, ok := errors.AsType[*apps.Reason](err); ok {
		maps.Copy(facts, r.Facts)
		detail, _ := json.Marshal(facts) // as Reason demands
		m.Code, m.Hint, m.Detail = cmp.Or(reasons[r.Class], m.Code), r.Hint, string(detail)
	}
	return m
}

// hashOf returns the hash of a signed transaction.
func hashOf(signed []byte) string {
	h := sha3.NewLegacyKeccak256()
	h.Write(signed)
	return fmt.Sprintf("%#x", h.Sum(nil))
}

// A question is the argument of atomic.ask. It has Hash, Permit, Messages, Parts, Query, Lookup, Indexer, Prove or Inventory.
type question struct {
	Hash     []byte                     // a signed transaction
	Permit   map[string]json.RawMessage // the request of one call, by its application
	Messages json.RawMessage            // to check for the topics
	Database []byte                     // with Parts
	Parts    string                     // the lines of atomic.defer
	Role     *string                    // of the session that writes; nil: check only the size of Messages
	Xid      string                     // of its transaction
	Query    string                     // for the embedded database; each row becomes an object of texts
	Lookup   string                     // names one of lookups, which replaces Query, or is parentLookup
	Args     [][]byte
	Indexer  json.RawMessage

	Key, Prove string // of atomic.ask_often: the application_name of its connection, and a nonce

	Inventory [][]string      // of a database in which ledgerd_install runs
	Schemas   json.RawMessage // the argument of that call
}

// parentLookup is like the lookup "account", in the parent network.
const parentLookup = "parent account"

// questionTimeout bounds an answer, because a cancel does not interrupt dblink.
const questionTimeout = 30 * time.Second

// serveQuestions serves a connection of atomic.ask.
func (a *App) serveQuestions(ctx context.Context, conn net.Conn) {
	client := a.clientOf(conn)
	serveQueries(conn, 2*maxPartsBytes, func(b *pgproto3.Backend, key, text string) bool {
		var q question
		var err error
		b.Send(&pgproto3.RowDescription{Fields: make([]pgproto3.FieldDescription, 1)})
		yield := func(value any) error {
			row, _ := json.Marshal(value) // never fails for texts
			b.Send(&pgproto3.DataRow{Values: [][]byte{row}})
			if lookups[q.Lookup] != "" || q.Query == "" && q.Parts == "" { // the only row
				return nil
			}
			return b.Flush()
		}
		switch {
		case json.Unmarshal([]byte(text), &q) != nil: // dblink also sets the encoding
		case q.Prove != "":
			err = yield(fmt.Sprintf("%x", sha256.Sum256([]byte(q.Prove+key))))
		case strings.HasPrefix(key, "key:") && subtle.ConstantTimeCompare([]byte(q.Key), []byte(key)) == 0:
			err = &refusal{"42501", "permission denied: this connection is for the node's functions"}
		default:
			err = a.answer(ctx, client, q, yield)
		}
		if err != nil {
			b.Send(errorResponse(err))
		} else {
			b.Send(&pgproto3.CommandComplete{CommandTag: []byte("SELECT")})
		}
		return true
	})
}

// answer answers a question. serving ends with the server.
func (a *App) answer(serving context.Context, client *access.Client, q question, yield func(any) error) (err error) {
	ctx, cancel := context.WithTimeout(serving, questionTimeout)
	defer cancel()
	embedded, has := a.embedded()
	e := a.endpoint.Load()
	switch writes := q.Permit != nil || q.Messages != nil || q.Parts != ""; {
	case q.Hash != nil:
		return yield(hashOf(q.Hash))
	case q.Indexer != nil && has:
		if client == nil && a.enforced() {
			return &refusal{"42501", "permission denied: only a named client may use indexes; connect again"}
		}
		answer, err := embedded.Indexer().Answer(ctx, client, q.Indexer)
		if err != nil {
			return err
		}
		return yield(answer)
	case q.Lookup == parentLookup && len(q.Args) == 1 && has:
		if client == nil && a.enforced() {
			return &refusal{"42501", "permission denied: only a named client may read the parent network; connect again"}
		} else if err := client.Check(parentApp, access.Read); err != nil {
			return err
		}
		nonce, err := embedded.ParentNonce(ctx, string(q.Args[0]))
		if err != nil {
			return err
		}
		return yield(map[string]uint64{"nonce": nonce})
	case q.Inventory != nil && has:
		script, err := newInventory(q.Inventory).planInstall(a.offer(embedded), q.Schemas)
		if err != nil {
			return err
		}
		return yield(script)
	case writes && e != nil && e.writer != nil:
		if q.Role == nil {
			client = nil
		} else if err := e.permitParts(ctx, client, *q.Role); err != nil {
			return err
		} else if q.Permit != nil {
			whole, err := permitCall(client.Within(a.writers().shared), q.Permit)
			if err != nil {
				return err
			}
			return yield(whole)
		} else if q.Parts != "" {
			return e.deferParts(ctx, client, q, yield)
		}
		if _, err := a.makeParts(ctx, client, map[string]json.RawMessage{topicsApp: q.Messages}); err != nil {
			return err
		}
		if err := e.tally(client, q.Xid, topicsApp, len(q.Messages)); err != nil {
			return err
		}
		return yield(deferral{}.rowOf(client))
	case writes:
		return &refusal{"25006", "a standby cannot write to topics"}
	case cmp.Or(q.Query, lookups[q.Lookup]) == "" || !has:
		return fmt.Errorf("%w: nothing to read", consensus.ErrInvalid)
	case e == nil:
		return &refusal{"57P03", "the server admits no clients now"}
	}
	return e.readEmbedded(ctx, serving, embedded, client, q, yield)
}
