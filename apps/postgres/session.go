package postgres

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgproto3"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/postgres/wire"
	"ledgerd/consensus"
)

// A session relays the messages of a client at the writer's node. It turns the COMMIT of a transaction
// with parts into an atomic commit. If it misses a COMMIT, the guard in atomic.sql refuses that.
// Otherwise the client gets the answers of a plain server.
type session struct {
	link
	copying  atomic.Bool // from CopyInResponse to ReadyForQuery
	enqueued atomic.Bool // the transaction may have written to the outbox
	escapes  atomic.Bool // a backslash is special in all strings
	role     string      // of the login; set before the first ReadyForQuery

	subscribed bool // of guardSubscription

	// Of the goroutine in requests.
	toServer            *bufio.Writer
	statements, portals map[string]verb // by name, without verbOther
	arrived             bool            // bytes have come since the last awaitVisible
	skipping            bool            // up to the next Sync, as the server does after an error
	permitted, warned   bool

	out struct { // taken before mu
		sync.Mutex
		*bufio.Writer
	}
	mu struct {
		sync.Mutex
		wire.Tracker
		own    *exchange // ends when the tracker is settled
		marked bool      // the transaction may have parts
	}
}

// An exchange is a time in which the node waits for the server's answers.
type exchange struct {
	hides hiding
	done  chan struct{}

	prepared bool
	row      pgproto3.DataRow
	failure  serverError
}

// hiding says which answers of an exchange the client does not get.
type hiding int

const (
	hideNothing hiding = iota // the requests are the client's
	hideReady                 // the last ReadyForQuery
	hideAll                   // also the results and errors
)

// A serverError is an ErrorResponse. It is empty if the client has got the message already.
type serverError []byte

func (serverError) Error() string { return "the server has refused a statement" }

// The SQLSTATEs of the notices in atomic.sql. They are only hints, so a forged one does no harm.
const hintParts, hintOutbox = "\x00CLD001\x00", "\x00CLD002\x00"

const (
	headerBytes  = 1 + 4   // of a message: its type and length
	maxTextBytes = 1 << 20 // the node reads this much of a statement
	maxNames     = 256     // of statements or portals with a verb
)

type ioFunc func([]byte) (int, error)

func (f ioFunc) Read(b []byte) (int, error)  { return f(b) }
func (f ioFunc) Write(b []byte) (int, error) { return f(b) }

func (l link) newSession(ctx context.Context, client io.Writer) *session {
	s := &session{link: l, toServer: bufio.NewWriterSize(l.Conn, 32<<10), statements: make(map[string]verb), portals: make(map[string]verb)}
	s.mu.Sent('S') // for the login
	s.out.Writer = bufio.NewWriterSize(ioFunc(func(b []byte) (int, error) {
		if err := l.writer.hold(ctx, s); err != nil {
			return 0, err
		}
		return client.Write(b)
	}), 32<<10)
	return s
}

// readStart reads the header of a message, and as much of its body as limit allows for its type. The
// bytes are valid until the next read. rest is the number of bytes that follow.
func readStart(from *bufio.Reader, limit func(kind byte) int) (m []byte, rest int, err error) {
	if m, err = from.Peek(headerBytes); err != nil {
		return nil, 0, err
	}
	if rest = int(int32(binary.BigEndian.Uint32(m[1:]))) - 4; rest < 0 {
		return nil, 0, errors.New("a message with an invalid length")
	}
	n := min(rest, limit(m[0]))
	if headerBytes+n > from.Size() {
		m = make([]byte, headerBytes+n)
		_, err = io.ReadFull(from, m)
	} else if m, err = from.Peek(headerBytes + n); err == nil {
		_, err = from.Discard(len(m))
	}
	return m, rest - n, err
}

// pass writes the start of a message, and copies its rest.
func pass(to io.Writer, m []byte, from *bufio.Reader, rest int) (err error) {
	for _, err = to.Write(m); rest > 0 && err == nil; rest -= len(m) {
		if m, err = from.Peek(min(rest, max(from.Buffered(), 1))); err == nil {
			_, _ = from.Discard(len(m))
			_, err = to.Write(m)
		}
	}
	return err
}

// answers passes the server's messages on, until an error.
func (s *session) answers(ctx context.Context, from *bufio.Reader) error {
	defer s.wakeOutbox()
	limit := func(kind byte) int {
		s.mu.Lock()
		defer s.mu.Unlock()
		if own := s.mu.own; own != nil && own.hides == hideAll && (kind == 'D' || kind == 'E') {
			return 8 * maxPartsBytes
		}
		return 128
	}
	for {
		m, rest, err := readStart(from, limit)
		if err != nil {
			return err
		}
		kind, body := m[0], m[headerBytes:]
		if kind == 'G' || kind == 'Z' {
			s.copying.Store(kind == 'G')
		}
		if err := s.guardSubscription(ctx, kind, body); err != nil {
			return err
		}
		hidden, err := s.answer(kind, body, rest == 0)
		s.out.Lock()
		if err == nil && hidden {
			_, err = from.Discard(rest)
		} else if err == nil {
			err = pass(s.out.Writer, m, from, rest)
		}
		if err == nil && !hasMessage(from) {
			err = s.out.Flush()
		}
		s.out.Unlock()
		if err != nil {
			return err
		}
	}
}

// guardSubscription holds up the end of a transaction that has made or changed a subscription of an
// unconfined server, until the subscription waits for the log.
func (s *session) guardSubscription(ctx context.Context, kind byte, body []byte) error {
	if kind == 'C' && bytes.HasSuffix(body, []byte(" SUBSCRIPTION\x00")) {
		s.subscribed = s.writer.server.unconfined != nil
	} else if kind == 'Z' && s.subscribed && string(body) == string(wire.Idle) {
		s.subscribed = false
		return s.writer.synchroniseSubscriptions(ctx)
	}
	return nil
}

// answer looks at the start of a server's message, and reports whether it is only for the node.
func (s *session) answer(kind byte, body []byte, whole bool) (hidden bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.Received(kind, body)
	own, hides := s.mu.own, hideNothing
	if own != nil {
		if hides = own.hides; s.mu.Settled() {
			s.mu.own = nil
			defer close(own.done)
		}
	}
	switch {
	case kind == 'N':
		parts, outbox := bytes.Contains(body, []byte(hintParts)), bytes.Contains(body, []byte(hintOutbox))
		s.mu.marked = s.mu.marked || parts
		if outbox {
			s.enqueued.Store(true)
			s.writer.commits.enqueues.Store(s.oid, true)
		}
		return parts || outbox, nil
	case kind == 'S' || kind == 'A' || kind == 'E' && bytes.HasPrefix(body, []byte("SFATAL\x00")):
		if name, value := cutName(body); kind == 'S' && string(name) == "session_authorization" && s.role == "" {
			s.role = string(bytes.TrimSuffix(value, []byte{0}))
		} else if kind == 'S' && string(name) == "standard_conforming_strings" {
			s.escapes.Store(string(value) == "off\x00")
		}
		return false, nil
	case kind == 'Z':
		idle := len(body) == 1 && body[0] == wire.Idle
		if s.mu.marked = s.mu.marked && !idle; idle && hides != hideAll {
			s.wakeOutbox()
		}
		return hides != hideNothing && s.mu.own == nil, nil
	case kind == 'E' && hides == hideReady:
		own.failure = serverError{}
	case hides != hideAll:
	case !whole && kind != 'T':
		err = consensus.ErrTooLarge
	case kind == 'E':
		own.failure = append(binary.BigEndian.AppendUint32([]byte{kind}, uint32(4+len(body))), body...)
	case kind == 'D':
		err = own.row.Decode(bytes.Clone(body))
	case kind == 'C':
		own.prepared = own.prepared || string(body) == "PREPARE TRANSACTION\x00"
	}
	return hides == hideAll, err
}

func (s *session) wakeOutbox() {
	if s.enqueued.Swap(false) {
		s.writer.wake(queue{database: s.database})
	}
}

// hasMessage reports whether a whole message is buffered.
func hasMessage(r *bufio.Reader) bool {
	b, _ := r.Peek(r.Buffered())
	return len(b) >= headerBytes && len(b) > int(binary.BigEndian.Uint32(b[1:]))
}

func cutName(body []byte) (name, rest []byte) {
	name, rest, _ = bytes.Cut(body, []byte{0})
	return name, rest
}

// requests passes the client's messages on, until its end or an error.
func (s *session) requests(ctx context.Context, client io.Reader) error {
	from := bufio.NewReaderSize(ioFunc(func(b []byte) (int, error) {
		if err := s.toServer.Flush(); err != nil {
			return 0, err
		}
		s.arrived = true
		defer func() { s.writer.backlog.Hold(ctx, s.backend.PID(), s.copying.Load()) }()
		return client.Read(b)
	}), 32<<10)
	var err error
	if s.login == nil { // another node sends the first message too, which has no type
		const version3, cancelRequest = "\x00\x03", "\x04\xd2\x16\x2e"
		m, _ := from.Peek(8)
		if len(m) < 8 || string(m[4:6]) != version3 && string(m[4:]) != cancelRequest {
			return errors.New("no startup message")
		}
		err = pass(s.toServer, nil, from, int(binary.BigEndian.Uint32(m)))
	}
	limit := func(kind byte) int {
		if kind == 'Q' || kind == 'P' {
			return maxTextBytes
		}
		return 256 // for two names
	}
	for err == nil {
		var m []byte
		var rest int
		if m, rest, err = readStart(from, limit); err != nil {
			break
		}
		var forward bool
		if s.skipping = s.skipping && m[0] != 'S' && m[0] != 'X'; !s.skipping {
			forward, err = s.request(ctx, m, rest == 0)
		}
		if err == nil && forward {
			s.expect(m[0])
			err = pass(s.toServer, m, from, rest)
		} else if err == nil {
			_, err = from.Discard(rest)
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// request looks at the start of a message, and reports whether the server should get the message.
func (s *session) request(ctx context.Context, m []byte, whole bool) (forward bool, err error) {
	name, rest := cutName(m[headerBytes:])
	second, _ := cutName(rest)
	var v verb
	switch m[0] {
	case 'Q':
		return s.query(ctx, name, whole)
	case 'P':
		v = classify(second, whole || len(second) < len(rest))
		if note(s.statements, name, v); refusals[v] != "" {
			return false, s.send(&pgproto3.Parse{Name: string(name), Query: refusals[v]})
		}
	case 'B':
		v = s.statements[string(second)]
		note(s.portals, name, v)
	case 'C':
		if bytes.HasPrefix(name, []byte{'S'}) {
			delete(s.statements, string(name[1:]))
		}
		return true, nil
	case 'E':
		v = s.portals[string(name)]
		if delete(s.portals, string(name)); v == verbCommit {
			return s.intercept(ctx, 'E', name)
		}
	case 'F':
	default:
		return true, nil
	}
	return s.awaitVisible(ctx, m[0], v)
}

func note(verbs map[string]verb, name []byte, v verb) {
	if delete(verbs, string(name)); v != verbOther && len(verbs) < maxNames && len(name) < 64 {
		verbs[string(name)] = v
	}
}

// refuseStale makes the server fail, so that the transaction fails too.
const refuseStale = `DO $$ BEGIN RAISE 'an atomic commit in this database is unfinished, so this statement might miss its rows'
USING ERRCODE = '57P03', HINT = 'Try again later. "ledgerd log status" shows whether an application has stopped.';
END $$`

// awaitVisible holds a message up until the server shows the rows of all atomic commits that the client
// may know of, or answers it with an error. It reports whether the server should get the message.
func (s *session) awaitVisible(ctx context.Context, kind byte, v verb) (forward bool, err error) {
	if v != verbOther || !s.arrived {
		return true, nil
	} else if s.writer.awaitVisible(ctx, s.database) {
		s.arrived = false
		return true, nil
	} else if status, _ := s.settle(ctx); status == 0 { // the server will not run it
		return true, ctx.Err()
	}
	_, err = s.run(ctx, kind, refuseStale)
	return false, s.conclude(kind, err)
}

// expect notes a message before the server gets it.
func (s *session) expect(kind byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.Sent(kind)
}

// state returns the tracker's status, and whether the transaction may have parts or be about to get some.
func (s *session) state() (status byte, marked bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.Status(), s.mu.marked || s.mu.Running()
}

// send sends a message in place of the client's.
func (s *session) send(m pgproto3.FrontendMessage) error {
	b, err := m.Encode(nil)
	if err == nil {
		s.expect(b[0])
		_, err = s.toServer.Write(b)
	}
	return err
}

// ask sends messages, of which the last one makes the server flush, and waits for all answers. To hide
// answers, the caller must settle first. The error may be a serverError.
func (s *session) ask(ctx context.Context, hides hiding, messages ...pgproto3.FrontendMessage) (*exchange, error) {
	e := &exchange{hides: hides, done: make(chan struct{})}
	var b []byte
	s.mu.Lock()
	for _, m := range messages {
		start := len(b)
		b, _ = m.Encode(b) // fails only beyond a gigabyte
		s.mu.Sent(b[start])
	}
	if s.mu.Settled() {
		s.mu.Unlock()
		return e, nil
	}
	s.mu.own = e
	s.mu.Unlock()
	_, _ = s.toServer.Write(b) // Flush has the error
	if err := s.toServer.Flush(); err != nil {
		return new(exchange), err
	}
	select {
	case <-e.done:
	case <-ctx.Done():
		return new(exchange), ctx.Err()
	}
	if e.failure != nil {
		return e, e.failure
	}
	return e, nil
}

// settle is state, after the server has dealt with the client's requests. The status is 0 if the session
// has ended.
func (s *session) settle(ctx context.Context) (status byte, marked bool) {
	if _, err := s.ask(ctx, hideNothing, &pgproto3.Flush{}); err != nil {
		return 0, false
	}
	return s.state()
}

// run runs statements of the node, which "; " separates, in place of a client's message. A Query would
// destroy the unnamed statement and portal, so it takes the place only of another Query.
func (s *session) run(ctx context.Context, replaced byte, text string) (*exchange, error) {
	if replaced == 'Q' {
		return s.ask(ctx, hideAll, &pgproto3.Query{String: text})
	}
	var messages []pgproto3.FrontendMessage
	for statement := range strings.SplitSeq(text, "; ") {
		messages = append(messages, execution(statement)...)
	}
	return s.ask(ctx, hideAll, append(messages, &pgproto3.Sync{})...)
}

// execution returns the messages that run a statement under a name of its own.
func execution(text string, args ...[]byte) []pgproto3.FrontendMessage {
	name := rand.Text()
	return []pgproto3.FrontendMessage{
		&pgproto3.Parse{Name: name, Query: text}, &pgproto3.Bind{DestinationPortal: name, PreparedStatement: name, Parameters: args},
		&pgproto3.Close{ObjectType: 'S', Name: name}, // first, because an error skips the rest
		&pgproto3.Execute{Portal: name}, &pgproto3.Close{ObjectType: 'P', Name: name},
	}
}

// tell sends the client the node's own messages, after an error if there is one.
func (s *session) tell(failure error, messages ...pgproto3.BackendMessage) error {
	b, known := errors.AsType[serverError](failure)
	if failure != nil && !known {
		b, _ = errorResponse(failure).Encode(nil)
	}
	for _, m := range messages {
		b, _ = m.Encode(b) // fails only beyond a gigabyte
	}
	s.out.Lock()
	defer s.out.Unlock()
	_, _ = s.out.Write(b) // Flush has the error
	return s.out.Flush()
}

// conclude ends the answer to a message that the node has handled, as the server would.
func (s *session) conclude(replaced byte, failure error) error {
	if replaced == 'Q' || replaced == 'F' {
		status, _ := s.state()
		if status == 0 {
			return errors.Join(errProtocol, failure)
		}
		return s.tell(failure, &pgproto3.ReadyForQuery{TxStatus: status})
	}
	s.skipping = failure != nil
	return s.tell(failure)
}

var errProtocol = errors.New("the client has broken the protocol")

// query handles a simple Query, and reports whether the server should get it.
func (s *session) query(ctx context.Context, text []byte, whole bool) (forward bool, err error) {
	v := classify(text, whole)
	if forward, err = s.awaitVisible(ctx, 'Q', v); !forward {
		return false, err
	} else if refusals[v] != "" {
		return false, s.send(&pgproto3.Query{String: refusals[v]})
	} else if v == verbCommit {
		return s.intercept(ctx, 'Q', nil)
	}
	// The statements before a COMMIT may add parts, so they become a query of their own.
	head, found := cutCommit(text)
	if !found || !whole || s.writer.dispatcher().Atomic() != nil {
		return true, nil
	} else if status, marked := s.settle(ctx); status == 0 || !wire.EndsInBlock(head, status != wire.Idle && (status != wire.Unsure || marked)) {
		return true, nil
	} else if s.escapes.Load() && bytes.Contains(head, []byte(`\'`)) { // EndsInBlock has misread it
		return true, nil
	} else if _, err = s.ask(ctx, hideReady, &pgproto3.Query{String: string(head)}); err != nil {
		return false, s.conclude('Q', err)
	}
	if forward, err = s.intercept(ctx, 'Q', nil); forward {
		err = s.send(&pgproto3.Query{String: "COMMIT"})
	}
	return false, err
}

// intercept handles what seems to be a COMMIT: a Query, or the Execute of a portal. It reports whether
// the server should get the message, which is so unless the transaction has parts.
func (s *session) intercept(ctx context.Context, kind byte, portal []byte) (forward bool, err error) {
	if _, marked := s.state(); !marked || s.writer.dispatcher().Atomic() != nil {
		return true, nil
	}
	status, marked := s.settle(ctx)
	if !marked || status != wire.InBlock && status != wire.Unsure {
		return true, nil
	}
	if kind == 'E' || status == wire.Unsure {
		err = s.confirm(ctx, portal)
	}
	if err == nil {
		err = s.commit(ctx, kind)
	}
	if errors.Is(err, errOrdinary) {
		return true, nil
	}
	return false, s.conclude(kind, err)
}

var errOrdinary = errors.New("this is no atomic commit")

const readPortal = `SELECT pg_catalog.current_setting('ledgerd.token', true),
(SELECT statement FROM pg_catalog.pg_cursors WHERE name OPERATOR(pg_catalog.=) $1)`

// confirm returns errOrdinary unless the server says that the transaction has parts, and that the portal, if any,
// has a COMMIT. The mark may be of an earlier transaction in the pipeline. The noted verb is only a hint
// too: a Parse may have failed, and SQL can give a name to another statement.
func (s *session) confirm(ctx context.Context, portal []byte) error {
	e, err := s.ask(ctx, hideAll, append(execution(readPortal, portal), &pgproto3.Flush{})...)
	if row := e.row.Values; err != nil {
		_, _ = s.ask(ctx, hideAll, &pgproto3.Sync{}) // fails only with the session
	} else if len(row) != 2 || len(row[0]) == 0 || portal != nil && classify(row[1], true) != verbCommit {
		return errOrdinary
	}
	return err
}

// readParts fires the deferred triggers, which may add parts. It calls nothing that a user could own.
// The nonce shows that the row is the answer to this text.
const readParts = `SET CONSTRAINTS ALL IMMEDIATE; SELECT '%s', pg_catalog.pg_current_xact_id_if_assigned(),
pg_catalog.encode(pg_catalog.convert_to(pg_catalog.current_database(), pg_catalog.getdatabaseencoding()), 'base64'),
pg_catalog.encode(pg_catalog.convert_to(pg_catalog.left(pg_catalog.concat(
	pg_catalog.current_setting('ledgerd.older_parts', true), pg_catalog.current_setting('ledgerd.parts', true)), %d), 'UTF8'), 'base64'),
pg_catalog.pg_backend_pid(), pg_catalog.to_regproc('atomic.divert')`

// commit ends a transaction with parts, or returns errOrdinary. After success, the client has CommandComplete.
func (s *session) commit(ctx context.Context, replaced byte) error {
	nonce := rand.Text()
	e, err := s.run(ctx, replaced, fmt.Sprintf(readParts, nonce, maxPartsBytes+1))
	var f *flight
	var requests map[string]json.RawMessage
	switch row := e.row.Values; {
	case err != nil:
	case len(row) != 6 || string(row[0]) != nonce:
		return errors.Join(errProtocol, s.Close())
	case row[1] == nil || len(row[3]) == 0: // a savepoint has dropped the parts, or the mark is forged
		return errOrdinary
	default:
		database, _ := base64.StdEncoding.DecodeString(string(row[2])) // the server has encoded both
		lines, _ := base64.StdEncoding.DecodeString(string(row[3]))
		if requests, err = mergeParts(lines); err == nil && row[5] != nil {
			err = s.divert(ctx, replaced, string(row[4]), requests)
		}
		if err == nil {
			f, err = s.prepare(ctx, replaced, string(database), string(row[1]), nonce, requests)
		}
	}
	if err != nil {
		if status, _ := s.state(); status != wire.Idle && !errors.Is(err, errOrdinary) {
			_, _ = s.run(ctx, replaced, "ROLLBACK") // fails only with the session
		}
		return err
	}
	select {
	case <-f.done:
	case <-time.After(quorumTimeout):
		return doubtOf(f.ledger, requests[parentApp])
	case <-ctx.Done():
		return ctx.Err()
	}
	if f.err != nil {
		ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
		defer cancel()
		return s.writer.dispatcher().Explain(ctx, f.parts, f.err)
	}
	s.wakeOutbox()
	var messages []pgproto3.BackendMessage
	for app, result := range f.result.Results {
		if r, ok := result.(interface{ Warning() string }); ok && r.Warning() != "" && !s.warned {
			s.warned = true
			messages = append(messages, notice(app+": "+r.Warning()))
		}
	}
	return s.tell(nil, append(messages, &pgproto3.CommandComplete{CommandTag: []byte("COMMIT")})...)
}

// doubtOf returns the error for a commit without an outcome, whose part for the ledger and request for the parent
// network may be nil. If both have a transaction, the parent's hash gets a name of its own.
func doubtOf(signed []byte, forParent json.RawMessage) error {
	doubt := &apps.Reason{
		Err:  &refusal{"40003", "the atomic commit has no outcome yet; all of it or nothing will be applied"},
		Hint: "Its rows stay locked until then. Repeat it only if a unique key of yours would refuse the repetition.",
	}
	facts, name := make(map[string]any), "transactionHash"
	if signed != nil {
		facts[name], name = hashOf(signed), "parentTransactionHash"
	}
	var parent struct{ Ledger string }
	_ = json.Unmarshal(forParent, &parent) // makeParts has checked it
	if signed, _ = hex.DecodeString(strings.TrimPrefix(parent.Ledger, "0x")); len(signed) > 0 {
		facts[name] = hashOf(signed)
	}
	if len(facts) > 0 {
		doubt.Facts = facts
	}
	return doubt
}

// divert moves the parts into the outbox and returns errOrdinary, if they fit there and PREPARE would fail. It cannot
// try PREPARE first, because a failure ends the transaction. No function shows a pending NOTIFY, so the server's messages do.
func (s *session) divert(ctx context.Context, replaced byte, pid string, requests map[string]json.RawMessage) error {
	if _, others := deferralsOf(requests); others != nil || !s.writer.noted() {
		return nil
	}
	_, reading := s.writer.foreignReads.Load(pid)
	e, err := s.run(ctx, replaced, fmt.Sprintf("SELECT atomic.divert('%s', %t)", s.writer.server.messages.Notifier(pid), reading))
	if err != nil || len(e.row.Values) != 1 || e.row.Values[0] == nil {
		return err
	}
	text := fmt.Sprintf("the transaction has used %s, so it commits alone; its messages and keys follow through the outbox", e.row.Values[0])
	return cmp.Or(s.tell(nil, notice(text)), errOrdinary)
}

func notice(text string) *pgproto3.NoticeResponse {
	return &pgproto3.NoticeResponse{Severity: "NOTICE", SeverityUnlocalized: "NOTICE", Code: "01000", Message: text}
}

// prepare checks the parts of the session's transaction, and launches its commit.
func (s *session) prepare(ctx context.Context, replaced byte, database, xid, nonce string, requests map[string]json.RawMessage) (_ *flight, err error) {
	if !s.permitted || s.writer.enforced() { // the network may have got clients since
		err = s.endpoint.permitParts(ctx, s.named, s.role)
		s.permitted = err == nil
	}
	var parts apply.Transaction
	if err == nil {
		parts, err = s.writer.makeParts(ctx, s.named, requests)
	}
	if err == nil {
		err = s.writer.awaitOutbox(ctx, database, s.oid, requests)
	}
	if err != nil {
		return nil, err
	}
	return s.writer.launch(s.named, database, xid, nonce, parts, func(text string) (string, error) {
		e, err := s.run(ctx, replaced, text)
		var m pgproto3.ErrorResponse
		if len(e.failure) > headerBytes && m.Decode(e.failure[headerBytes:]) == nil && m.Code == "0A000" {
			m.Hint = cureForParts
			if _, others := deferralsOf(requests); others == nil && s.writer.noted() {
				m.Hint = cureForUnseen
			}
			b, _ := m.Encode(nil) // it has just been decoded
			return "", serverError(b)
		} else if !e.prepared {
			return "", cmp.Or(err, errors.New("the transaction is not prepared"))
		}
		return string(bytes.Join(e.row.Values, nil)), nil
	})
}

// A verb is what the node must know of a statement.
type verb int

const (
	verbOther     verb = iota
	verbControl        // BEGIN or ROLLBACK, which read no rows
	verbCommit         // without AND CHAIN
	verbForbidden      // it might finish one of the node's prepared transactions, as their roles could
	verbUnread         // the start of the text does not tell whether it is forbidden
)

// refusals has the texts that the server gets in place of a statement.
var refusals = map[verb]string{
	verbForbidden: `DO $$ BEGIN RAISE 'only the node may finish a prepared transaction whose name begins with "` + gidPrefix + `"'
USING ERRCODE = '42501', HINT = 'Give the name of any other one as a plain literal.'; END $$`,
	verbUnread: `DO $$ BEGIN RAISE 'the first words of a query must lie within its first MiB'
USING ERRCODE = '54000', HINT = 'Shorten the comments and white space at its start.'; END $$`,
}

var (
	commitWords  = regexp.MustCompile(`^(commit|end) (work |transaction )?(and no chain )?(; )*$`)
	controlWords = regexp.MustCompile(`^(begin|start|rollback) [a-z ,]*(; )*$`)
	finishWords  = regexp.MustCompile(`^(commit|rollback) prepared `)
	plainFinish  = regexp.MustCompile(`(?i)^(?:commit|rollback)\s+prepared\s+'((?:[^'\\]|'')*)'[\s;]*`)
)

// finishesOwn reports whether a text plainly finishes a prepared transaction that is not the node's.
func finishesOwn(text []byte) bool {
	text, _ = wire.SkipBlanks(text)
	m := plainFinish.FindSubmatch(text)
	if m == nil {
		return false
	}
	rest, _ := wire.SkipBlanks(text[len(m[0]):]) // another literal would continue the name
	return len(bytes.Trim(rest, "; \t\r\n")) == 0 && !bytes.HasPrefix(m[1], []byte(gidPrefix))
}

// classify returns the verb of a text, or of its start.
func classify(text []byte, whole bool) verb {
	var buffer [128]byte
	words, count := buffer[:0], 0
	rest, closed := wire.SkipBlanks(text)
	for ; len(rest) > 0 && count < 16; rest, closed = wire.SkipBlanks(rest) {
		n := 0
		for ; n < min(len(rest), 16) && 'a' <= rest[n]|0x20 && rest[n]|0x20 <= 'z'; n++ {
			words = append(words, rest[n]|0x20)
		}
		if n == 0 && count == 0 && rest[0] == ';' {
			rest = rest[1:]
			continue
		} else if n == 0 {
			words, n = append(words, rest[0]), 1
		}
		words, rest, count = append(words, ' '), rest[n:], count+1
		if first := string(words); count == 1 && len(rest) > 0 && first != "commit " && first != "end " && first != "rollback " && first != "begin " && first != "start " {
			return verbOther
		}
	}
	switch {
	case !whole && len(rest) == 0 && count <= 3:
		return verbUnread
	case finishWords.Match(words) && (!whole || !finishesOwn(text)):
		return verbForbidden
	case !whole || !closed || len(rest) > 0:
	case commitWords.Match(words):
		return verbCommit
	case controlWords.Match(words):
		return verbControl
	}
	return verbOther
}

// cutCommit returns a text without its last statement, if that looks like a COMMIT. In a valid text, an end
// without quotes and stars cannot lie in a string or a block comment.
func cutCommit(text []byte) (head []byte, found bool) {
	text = bytes.TrimRight(text, "; \t\r\n")
	for at := len(text) - 1; at >= max(len(text)-256, 0) && strings.IndexByte(`'"$*`, text[at]) < 0; at-- {
		if text[at] != ';' || classify(text[at:], true) != verbCommit || !utf8.Valid(text[at:]) {
			continue
		}
		if head = text[:at+1]; !bytes.Contains(head[bytes.LastIndexByte(head, '\n')+1:], []byte("--")) {
			return head, true
		}
	}
	return nil, false
}
