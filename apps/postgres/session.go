package postgres

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"ledgerd/apps/kit/apply"
	"ledgerd/apps/postgres/backlog"
	"ledgerd/consensus"
)

// A session relays the messages of a client at the writer's node. It turns the COMMIT of a transaction
// with parts into an atomic commit. If it misses a COMMIT, the guard in atomic.sql refuses that.
type session struct {
	link
	pace     backlog.Session
	enqueued atomic.Bool // the transaction may have written to the outbox
	role     string      // of the login; set before the first ReadyForQuery

	// Of the goroutine in requests.
	toServer            *bufio.Writer
	statements, portals map[string]verb // by name, without verbOther
	arrived             bool            // bytes have come since the last awaitVisible
	unsynced, executed  bool            // since the last Sync: any message of the extended protocol; an Execute that may be in a block
	skipping            bool            // up to the next Sync, as the server does after an error
	permitted, warned   bool

	out struct { // taken before mu
		sync.Mutex
		*bufio.Writer
	}
	mu struct {
		sync.Mutex
		due    int       // ReadyForQuery messages that the server owes
		own    *exchange // gets the last of them
		status byte      // of the last one that has come
		marked bool      // the transaction may have parts
	}
}

// An exchange is a request of the node within a session. The client never sees its ReadyForQuery.
type exchange struct {
	hidden bool // nor its results and errors
	done   chan struct{}

	prepared bool
	row      pgproto3.DataRow
	failure  serverError
}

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
	s.mu.due = 1 // for the login
	s.out.Writer = bufio.NewWriterSize(ioFunc(func(b []byte) (int, error) {
		if err := l.writer.hold(ctx); err != nil {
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
func (s *session) answers(from *bufio.Reader) error {
	var own *exchange
	var failed bool
	defer s.wakeOutbox()
	limit := func(kind byte) int {
		s.mu.Lock()
		defer s.mu.Unlock()
		if own = nil; s.mu.due == 1 {
			own = s.mu.own
		}
		if own != nil && own.hidden && (kind == 'D' || kind == 'E') {
			return 8 * maxPartsBytes
		}
		return 128
	}
	for {
		m, rest, err := readStart(from, limit)
		if err != nil {
			return err
		}
		kind, body, hidden := m[0], m[headerBytes:], own != nil && own.hidden
		s.pace.Observe(kind, body)
		s.mu.Lock()
		switch {
		case kind == 'N':
			parts, outbox := bytes.Contains(body, []byte(hintParts)), bytes.Contains(body, []byte(hintOutbox))
			s.mu.marked, hidden = s.mu.marked || parts, parts || outbox
			s.enqueued.CompareAndSwap(false, outbox)
		case kind == 'S' || kind == 'A' || kind == 'E' && bytes.HasPrefix(body, []byte("SFATAL\x00")):
			if name, value := cutName(body); kind == 'S' && string(name) == "session_authorization" && s.role == "" {
				s.role = string(bytes.TrimSuffix(value, []byte{0}))
			}
			hidden = false
		case kind == 'Z' && len(body) == 1:
			s.mu.due, s.mu.status = max(s.mu.due-1, 0), body[0]
			if s.mu.marked = s.mu.marked && body[0] != 'I'; body[0] == 'I' && !hidden {
				s.wakeOutbox()
			}
			if hidden = own != nil; hidden {
				if s.mu.own = nil; failed {
					own.failure = serverError{}
				}
				close(own.done)
			}
			failed = false
		case !hidden:
			failed = failed || kind == 'E'
		case rest > 0 && kind != 'T':
			err = consensus.ErrTooLarge
		case kind == 'E':
			own.failure = bytes.Clone(m)
		case kind == 'D':
			err = own.row.Decode(bytes.Clone(body))
		case kind == 'C':
			own.prepared = own.prepared || string(body) == "PREPARE TRANSACTION\x00"
		}
		s.mu.Unlock()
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
		defer s.writer.backlog.Hold(ctx, &s.pace)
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
	for last := byte(0); err == nil; {
		var m []byte
		var rest int
		if m, rest, err = readStart(from, limit); err != nil {
			break
		}
		if last == 'S' && (m[0] == 'd' || m[0] == 'c' || m[0] == 'f') { // COPY has swallowed that Sync
			s.expect(-1, nil)
		}
		var forward bool
		if last = m[0]; last == 'S' || !s.skipping {
			forward, err = s.request(ctx, m, rest == 0)
		}
		if err == nil && forward {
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
			s.unsynced = true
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
		if delete(s.portals, string(name)); v == verbCommit && s.intercepts() {
			return s.execute(ctx, bytes.Clone(name))
		}
		busy, _, status := s.state()
		s.unsynced, s.executed = true, s.executed || busy || status != 'I' || v == verbControl
		return true, nil
	case 'S', 'F':
		s.expect(1, nil)
		return true, nil
	default:
		return true, nil
	}
	s.unsynced = true
	s.awaitVisible(v)
	return true, nil
}

func note(verbs map[string]verb, name []byte, v verb) {
	if delete(verbs, string(name)); v != verbOther && len(verbs) < maxNames && len(name) < 64 {
		verbs[string(name)] = v
	}
}

func (s *session) awaitVisible(v verb) {
	if v == verbOther && s.arrived {
		s.arrived = false
		s.writer.commits.awaitVisible()
	}
}

// expect notes that the server owes more or fewer ReadyForQuery messages.
func (s *session) expect(more int, own *exchange) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.due, s.mu.own = max(s.mu.due+more, 0), own
	s.unsynced, s.executed, s.skipping = false, false, false
}

// state reports whether the server owes answers, and what its last ones have said.
func (s *session) state() (busy, marked bool, status byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.due > 0, s.mu.marked, s.mu.status
}

// intercepts reports whether a COMMIT might end a transaction with parts.
func (s *session) intercepts() bool {
	busy, marked, _ := s.state()
	return (busy || marked || s.executed) && s.writer.dispatcher().Atomic() == nil
}

func (s *session) send(m pgproto3.FrontendMessage) error {
	b, err := m.Encode(nil)
	if err == nil {
		_, err = s.toServer.Write(b)
	}
	return err
}

// ask sends a Query or a Sync, and waits for all answers. The error may be a serverError.
func (s *session) ask(ctx context.Context, m pgproto3.FrontendMessage, hidden bool) (*exchange, error) {
	e := &exchange{hidden: hidden, done: make(chan struct{})}
	s.expect(1, e)
	if err := errors.Join(s.send(m), s.toServer.Flush()); err != nil {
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

// query handles a simple Query, and reports whether the server should get it.
func (s *session) query(ctx context.Context, text []byte, whole bool) (forward bool, err error) {
	v := classify(text, whole)
	s.awaitVisible(v)
	var before pgproto3.FrontendMessage
	switch head, found := cutCommit(text); {
	case refusals[v] != "":
		s.expect(1, nil)
		return false, s.send(&pgproto3.Query{String: refusals[v]})
	case v == verbCommit && s.intercepts():
		if busy, _, _ := s.state(); busy || s.unsynced {
			before = &pgproto3.Sync{}
		}
	case v == verbOther && whole && found && s.writer.dispatcher().Atomic() == nil:
		before = &pgproto3.Query{String: string(head)}
	default:
		s.expect(1, nil)
		return true, nil
	}
	if before != nil {
		_, err = s.ask(ctx, before, false)
	}
	if s.skipping = err != nil && v == verbCommit; s.skipping {
		return false, ctx.Err()
	} else if err == nil {
		err = s.commit(ctx)
	}
	_, _, status := s.state()
	return false, s.tell(err, &pgproto3.ReadyForQuery{TxStatus: status})
}

// execute handles the Execute of what seems to be a COMMIT, and reports whether the server should get it.
func (s *session) execute(ctx context.Context, portal []byte) (forward bool, err error) {
	_, err = s.ask(ctx, &pgproto3.Sync{}, false)
	_, marked, status := s.state()
	ours := status == 'I' // otherwise the portal has outlived the Sync
	if err == nil && marked && status == 'T' {
		ours, err = s.isCommit(ctx, portal)
	}
	if err == nil && !ours {
		s.unsynced = true
		return true, nil
	} else if err == nil {
		err = s.commit(ctx)
	}
	s.skipping = err != nil
	return false, s.tell(err)
}

// isCommit asks the server whether a portal has a COMMIT. The noted verb is only a hint: a Parse may
// have failed, and SQL can give a name to another statement. A Query would destroy the unnamed portal.
func (s *session) isCommit(ctx context.Context, portal []byte) (bool, error) {
	name := rand.Text()
	if err := errors.Join(
		s.send(&pgproto3.Parse{Name: name, Query: "SELECT statement FROM pg_catalog.pg_cursors WHERE name OPERATOR(pg_catalog.=) $1"}),
		s.send(&pgproto3.Bind{DestinationPortal: name, PreparedStatement: name, Parameters: [][]byte{portal}}),
		s.send(&pgproto3.Execute{Portal: name}),
		s.send(&pgproto3.Close{ObjectType: 'P', Name: name}),
		s.send(&pgproto3.Close{ObjectType: 'S', Name: name}),
	); err != nil {
		return false, err
	}
	e, err := s.ask(ctx, &pgproto3.Sync{}, true)
	return classify(bytes.Join(e.row.Values, nil), true) == verbCommit, err
}

// readParts fires the deferred triggers, which may add parts. It calls nothing that a user could own.
// The nonce shows that the row is the answer to this text.
const readParts = `SET CONSTRAINTS ALL IMMEDIATE; SELECT '%s', pg_catalog.pg_current_xact_id_if_assigned(),
pg_catalog.encode(pg_catalog.convert_to(pg_catalog.current_database(), pg_catalog.getdatabaseencoding()), 'base64'),
pg_catalog.encode(pg_catalog.convert_to(pg_catalog.left(pg_catalog.concat(
	pg_catalog.current_setting('ledgerd.older_parts', true), pg_catalog.current_setting('ledgerd.parts', true)), %d), 'UTF8'), 'base64')`

// commit ends the transaction, after all earlier answers. After success, the client has CommandComplete.
func (s *session) commit(ctx context.Context) error {
	plain := func() error {
		_, err := s.ask(ctx, &pgproto3.Query{String: "COMMIT"}, false)
		return err
	}
	if _, marked, status := s.state(); !marked || status != 'T' {
		return plain()
	}
	nonce := rand.Text()
	e, err := s.ask(ctx, &pgproto3.Query{String: fmt.Sprintf(readParts, nonce, maxPartsBytes+1)}, true)
	var f *flight
	switch row := e.row.Values; {
	case err != nil:
	case len(row) != 4 || string(row[0]) != nonce:
		return errors.Join(errors.New("the client has broken the protocol"), s.Close())
	case row[1] == nil || len(row[3]) == 0: // a savepoint has dropped the parts, or the mark is forged
		return plain()
	default:
		database, _ := base64.StdEncoding.DecodeString(string(row[2])) // the server has encoded both
		lines, _ := base64.StdEncoding.DecodeString(string(row[3]))
		f, err = s.prepare(ctx, string(database), string(row[1]), nonce, lines)
	}
	if err != nil {
		if _, _, status := s.state(); status != 'I' {
			_, _ = s.ask(ctx, &pgproto3.Query{String: "ROLLBACK"}, true) // fails only with the session
		}
		return err
	}
	select {
	case <-f.done:
	case <-time.After(quorumTimeout):
		return &refusal{"40003", "the atomic commit has no outcome yet; all of it or nothing will be applied"}
	case <-ctx.Done():
		return ctx.Err()
	}
	if f.err != nil {
		return f.err
	}
	s.wakeOutbox()
	var messages []pgproto3.BackendMessage
	for app, result := range f.result.Results {
		if r, ok := result.(interface{ Warning() string }); ok && r.Warning() != "" && !s.warned {
			s.warned = true
			messages = append(messages, &pgproto3.NoticeResponse{Severity: "NOTICE", SeverityUnlocalized: "NOTICE", Code: "01000", Message: app + ": " + r.Warning()})
		}
	}
	return s.tell(nil, append(messages, &pgproto3.CommandComplete{CommandTag: []byte("COMMIT")})...)
}

// prepare checks the parts of the session's transaction, and launches its commit.
func (s *session) prepare(ctx context.Context, database, xid, nonce string, lines []byte) (*flight, error) {
	requests, err := mergeParts(lines)
	if err == nil && (!s.permitted || s.writer.enforced()) { // the network may have got clients since
		err = s.endpoint.permitParts(ctx, s.named, s.role)
		s.permitted = err == nil
	}
	var parts apply.Transaction
	if err == nil {
		parts, err = s.writer.makeParts(ctx, s.named, requests)
	}
	if err != nil {
		return nil, err
	}
	return s.writer.launch(s.named, database, xid, nonce, parts, func(text string) (string, error) {
		e, err := s.ask(ctx, &pgproto3.Query{String: text}, true)
		if !e.prepared {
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
USING ERRCODE = '42501', HINT = 'Give the name of any other one as a plain literal, without comments.'; END $$`,
	verbUnread: `DO $$ BEGIN RAISE 'the first words of a query must lie within its first MiB'
USING ERRCODE = '54000', HINT = 'Shorten the comments and white space at its start.'; END $$`,
}

var (
	commitWords  = regexp.MustCompile(`^(commit|end) (work |transaction )?(and no chain )?(; )*$`)
	controlWords = regexp.MustCompile(`^(begin|start|rollback) [a-z ,]*(; )*$`)
	finishWords  = regexp.MustCompile(`^(commit|rollback) prepared `)
	plainFinish  = regexp.MustCompile(`(?i)^\s*(commit|rollback)\s+prepared\s+'[^'\\]*'[\s;]*$`)
	copiesIn     = regexp.MustCompile(`(?is)\bcopy\b.*\bstd(in|out)\b`)
	beginsBody   = regexp.MustCompile(`(?i)\batomic\b[^.]`)
)

// classify returns the verb of a text, or of its start.
func classify(text []byte, whole bool) verb {
	var buffer [128]byte
	words, rest, count := buffer[:0], skipBlanks(text), 0
	for ; len(rest) > 0 && count < 16; rest = skipBlanks(rest) {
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
	case finishWords.Match(words) && (!whole || !plainFinish.Match(text) || bytes.Contains(text, []byte(gidPrefix))):
		return verbForbidden
	case !whole || len(rest) > 0:
	case commitWords.Match(words):
		return verbCommit
	case controlWords.Match(words):
		return verbControl
	}
	return verbOther
}

// skipBlanks removes the white space and comments from the start of a text.
func skipBlanks(text []byte) []byte {
	for depth := 0; len(text) > 0; text = text[1:] {
		switch {
		case bytes.HasPrefix(text, []byte("/*")):
			depth, text = depth+1, text[1:]
		case depth > 0 && bytes.HasPrefix(text, []byte("*/")):
			depth, text = depth-1, text[1:]
		case depth == 0 && bytes.HasPrefix(text, []byte("--")):
			end := bytes.IndexAny(text, "\r\n")
			if end < 0 {
				return nil
			}
			text = text[end:]
		case depth == 0 && text[0] > ' ':
			return text
		}
	}
	return nil
}

// cutCommit returns a text without its last statement, if that is a COMMIT. In a valid text, an end
// without quotes and stars cannot lie in a string or a block comment. A text stays whole if it may need
// the client's rows for COPY, or if its END may belong to BEGIN ATOMIC.
func cutCommit(text []byte) (head []byte, found bool) {
	text = bytes.TrimRight(text, "; \t\r\n")
	for at := len(text) - 1; at >= max(len(text)-256, 0) && strings.IndexByte(`'"$*`, text[at]) < 0; at-- {
		if text[at] != ';' || classify(text[at:], true) != verbCommit {
			continue
		}
		if head = text[:at]; !bytes.Contains(head[bytes.LastIndexByte(head, '\n')+1:], []byte("--")) {
			isEnd := bytes.Contains(bytes.ToLower(text[at:]), []byte("end"))
			return head, !copiesIn.Match(head) && (!isEnd || !beginsBody.Match(head))
		}
	}
	return nil, false
}
