package witness

import (
	"context"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"time"

	"ledgerd/apps/kit/access"
)

const (
	queryTimeout = 2 * time.Second
	// After a query has failed, its database gets none for this many times as long as the query took.
	restFactor = 10
	// Beyond half of maxNoteBytes in one command, notes name only their databases. Beyond three
	// quarters, one note stands for any write of any client.
	maxNoteBytes = 1 << 20
	// With more suspects than this, a transaction's notes name each only for the whole database.
	maxSuspects = 4
)

// A Query returns the rows of a statement as texts. It runs as a superuser in a database, or for "" in any.
type Query func(ctx context.Context, database, sql string, args ...string) ([][]string, error)

// A Witness watches one term of a writer. One goroutine calls Read and Notes. The other methods may be called
// concurrently.
type Witness struct {
	major  int
	query  Query
	logger *slog.Logger

	record []byte // the start of the record that Read is in

	// Of Read and Notes.
	open     map[uint32][]change // by transaction or subtransaction
	seen     map[openChange]bool // the content of open
	overflow uint32              // the newest transaction with a forgotten change; 0: none
	ended    []transaction       // since the last Notes

	asking     sync.Mutex // guards the next four fields; locked before mu
	round      time.Time  // when asking was locked
	catalogues map[uint32]*catalogue
	resting    map[uint32]time.Time // by database; see restFactor
	blocked    bool                 // a commit of this round holds a lock on a catalogue

	mu struct {
		sync.Mutex
		sessions map[*session]bool
		left     map[visit]time.Time     // when the last session has ended
		expected map[uint32]access.Claim // by transaction
	}
}

type openChange struct {
	xid uint32
	change
}

type visit struct {
	claim    access.Claim
	database uint32 // 0: unknown
}

type session struct {
	visit
	pid   string
	begun time.Time
}

// New returns the witness of a server with a major version.
func New(major int, query Query, logger *slog.Logger) *Witness {
	w := &Witness{major: major, query: query, logger: logger, open: make(map[uint32][]change), seen: make(map[openChange]bool)}
	w.catalogues, w.resting = make(map[uint32]*catalogue), make(map[uint32]time.Time)
	w.mu.sessions, w.mu.left, w.mu.expected = make(map[*session]bool), make(map[visit]time.Time), make(map[uint32]access.Claim)
	return w
}

// Learn reads the names in the database with an OID, before a new session can drop them.
func (w *Witness) Learn(ctx context.Context, database string) {
	w.asking.Lock()
	defer w.asking.Unlock()
	w.round = time.Now()
	w.load(context.WithoutCancel(ctx), parseID(database), false)
}

// Refresh reads the names that DDL has made, before an asynchronous commit can change them again. The
// caller calls it a moment after it has confirmed WAL, and repeats that while the result is true. The
// query comes with the second call, because the commit needs a moment to become visible.
func (w *Witness) Refresh(ctx context.Context) (again bool) {
	w.asking.Lock()
	defer w.asking.Unlock()
	w.round = time.Now()
	for database, c := range w.catalogues {
		if c.countdown == 1 && !c.invalid {
			w.load(ctx, database, false)
		}
		c.countdown = max(c.countdown-1, 0)
		again = again || c.countdown > 0
	}
	return again
}

// Enter notes a session before its first statement. database is an OID or "", and pid is its process or 0. The
// caller calls leave afterwards, with running if the process has only been told to end.
func (w *Witness) Enter(claim access.Claim, database string, pid int) (leave func(running bool)) {
	s := &session{visit{claim, parseID(database)}, strconv.Itoa(pid), time.Now()}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.sessions[s] = true
	return func(running bool) {
		end := time.Now()
		if running {
			end = end.Add(time.Minute)
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		if delete(w.mu.sessions, s); end.After(w.mu.left[s.visit]) {
			w.mu.left[s.visit] = end
		}
	}
}

// Expect names the client of a transaction that the node itself prepares, until forget is called.
func (w *Witness) Expect(xid uint32, claim access.Claim) (forget func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.expected[xid] = claim
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.mu.expected, xid)
	}
}

// Notes returns the notes on the transactions that have ended in the WAL since the last call, in at most
// 1 MiB. The server must not have got a confirmation of that WAL yet.
func (w *Witness) Notes(ctx context.Context) (notes []byte) {
	if len(w.ended) == 0 {
		return nil
	}
	w.asking.Lock()
	defer w.asking.Unlock()
	w.round = time.Now()
	w.blocked = slices.ContainsFunc(w.ended, func(t transaction) bool {
		return slices.ContainsFunc(t.changes, func(c change) bool { return c.verb == alter && c.id < firstUserOID })
	})
	processes, noted := sync.OnceValue(func() processes { return w.processes(ctx) }), make(map[note]bool)
	add := func(n note) {
		if len(notes) > maxNoteBytes/2 {
			n.relation = ""
		}
		if len(notes) > maxNoteBytes*3/4 {
			n = note{flags: flagUncertain}
		}
		if !noted[n] {
			noted[n], notes = true, n.appendTo(notes)
		}
	}
	for _, t := range w.ended {
		deeds, defines := w.deeds(ctx, &t)
		if len(deeds) == 0 {
			continue
		}
		suspects := w.suspects(&t, nil)
		if len(suspects) != 1 || defines || t.replicated { // the node and subscriptions write without a session
			suspects = w.suspects(&t, processes())
		}
		var flags byte
		if t.prepared {
			flags |= flagPrepared
		}
		if len(suspects) != 1 {
			flags |= flagUncertain
		}
		if len(suspects) == 0 || len(suspects) > maxSuspects {
			for _, claim := range suspects {
				add(note{deed{write, deeds[0].database, ""}, claim, flags})
			}
			suspects = []access.Claim{{}}
		}
		for _, claim := range suspects {
			for _, d := range deeds {
				add(note{d, claim, flags})
			}
		}
	}
	w.ended, w.blocked = nil, false
	return notes
}

// ask returns the rows of a query in a database, or none (invariant 3). The caller holds asking.
func (w *Witness) ask(ctx context.Context, database uint32, sql string, args ...string) [][]string {
	begun, timeout := time.Now(), queryTimeout
	c := w.catalogue(database)
	if c.failed = begun.Before(w.resting[database]); c.failed {
		c.changed = begun // so it is still due
		return nil
	} else if w.blocked { // as during VACUUM FULL; the query may not need that catalogue
		timeout /= 20
	}
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	rows, err := w.query(limited, c.name, sql, args...)
	if err == nil {
		return rows
	}
	c.failed, c.changed = true, time.Now()
	if !w.blocked {
		w.resting[database] = time.Now().Add(restFactor * time.Since(begun))
	}
	w.logger.Debug("the notes for the audit trail lack a name", "err", err)
	return nil
}

// processes has the server's processes by their ids.
type processes map[string]process

type process struct {
	xid       uint32    // stays while its commit waits for the node
	own       bool      // it works for the node or for the server
	idleSince time.Time // zero: it is not idle
}

func (w *Witness) processes(ctx context.Context) processes {
	all := make(processes)
	for _, row := range w.ask(ctx, 0, `SELECT pid, backend_xid, usesysid = 10 OR backend_type NOT IN ('client backend', 'walsender'),
		CASE state WHEN 'idle' THEN (extract(epoch FROM state_change) * 1000000)::bigint END FROM pg_stat_get_activity(NULL)`) {
		p := process{xid: parseID(row[1]), own: row[2] == "t"}
		if micros, err := strconv.ParseInt(row[3], 10, 64); err == nil {
			p.idleSince = time.UnixMicro(micros)
		}
		all[row[0]] = p
	}
	return all
}

// suspects returns the clients that may have ended a transaction (invariant 2). The zero Claim is the node.
func (w *Witness) suspects(t *transaction, running processes) (all []access.Claim) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if claim, known := w.mu.expected[t.xid]; known {
		return []access.Claim{claim}
	}
	for _, p := range running {
		if p.xid == t.xid && p.own {
			return []access.Claim{{}}
		}
	}
	add := func(v visit) {
		if (v.database == t.database || v.database == 0 || t.database == 0) && !slices.Contains(all, v.claim) {
			all = append(all, v.claim)
		}
	}
	if t.replicated { // a subscription does not wait for the node
		add(visit{})
	}
	for s := range w.mu.sessions {
		if p := running[s.pid]; p.xid == t.xid {
			return []access.Claim{s.claim}
		} else if t.at.IsZero() || !s.begun.After(t.at) && (p.idleSince.IsZero() || !p.idleSince.Before(t.at)) {
			add(s.visit)
		}
	}
	for v, end := range w.mu.left {
		if end.Before(t.at) { // so all its commits are earlier in the WAL
			delete(w.mu.left, v)
		} else {
			add(v)
		}
	}
	return all
}
