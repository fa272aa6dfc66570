package postgres

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/jackc/pgx/v5/pgconn"
	"ledgerd/apps"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// vote returns the refusal of a part, or nil.
func (r *replica) vote(author string, command []byte) (refusal error) {
	origin := map[string]string{"observer": "branch"}[author]
	require.NoError(r.t, r.update(func(c *change) {
		refusal = c.next.vote(apps.Command{Entry: &consensus.Entry{LSN: 9}, Payload: command, Author: author, Origin: origin}, 0)
	}))
	return refusal
}

func (r *replica) serials() (all []uint64) {
	for _, p := range r.status().Pending {
		all = append(all, p.Serial)
	}
	return all
}

// TestVote checks invariant 9.
func TestVote(t *testing.T) {
	r := newReplica(t)
	s := r.establish()
	at := s.end()
	refuses := func(author string, p part, reason string) {
		t.Helper()
		before := r.status().state
		require.ErrorContains(t, r.vote(author, p.encode()), reason)
		require.Equal(t, before, r.status().state)
	}
	first := part{Term: 1, Serial: 1, Xid: 700, At: at}
	refuses("bert", first, "taken over")
	refuses("observer", first, "taken over")
	refuses("anna", part{Term: 1, Serial: 1, At: at + 1}, "needs the WAL")
	refuses("anna", part{Term: 1, Serial: 1, Finished: 1}, "malformed")
	require.ErrorContains(t, r.vote("anna", newCommand(kindResign, 1, nil)), "malformed", "a command as a part")
	r.refuses("anna", first.encode(), "a command of kind")

	unused, _ := r.StateHash()
	require.NoError(t, r.vote("anna", first.encode()))
	used, _ := r.StateHash()
	require.NotEqual(t, unused, used)
	refuses("anna", first, "repeated")
	require.NoError(t, r.vote("anna", part{Term: 1, Serial: 3, Finished: 1}.encode()))
	require.NoError(t, r.vote("anna", part{Term: 1, Serial: 2}.encode()), "records may overtake each other")
	require.Equal(t, []uint64{3, 2}, r.serials())
	require.NoError(t, r.vote("anna", part{Term: 1, Serial: 5, Finished: 3}.encode()))
	require.Equal(t, []uint64{5}, r.serials())
	refuses("anna", first, "repeated")

	for serial := uint64(6); len(r.serials()) < maxPending; serial++ {
		require.NoError(t, r.vote("anna", part{Term: 1, Serial: serial}.encode()))
	}
	refuses("anna", part{Term: 1, Serial: 5000}, "wait behind")
	require.NoError(t, r.vote("anna", part{Term: 1, Serial: 5000, Finished: 5}.encode()))

	r.accepts("bert", newCommand(kindTakeover, 2, nil))
	refuses("anna", part{Term: 1, Serial: 5001, Finished: 5000}, "taken over")
	refuses("bert", part{Term: 2, Serial: 1}, "taken over") // before its first WAL, which may cut the old one
	r.accepts("bert", walCommand(2, 1, at, nil))
	require.Len(t, r.serials(), maxPending, "the new writer needs them")
	require.NoError(t, r.vote("bert", part{Term: 2, Serial: 1}.encode()))
	require.Equal(t, []uint64{1}, r.serials())
	r.accepts("bert", newCommand(kindResign, 2, nil))
	refuses("bert", part{Term: 2, Serial: 2}, "taken over")
}

// TestOutcomesInSnapshot checks invariant 11.
func TestOutcomesInSnapshot(t *testing.T) {
	r, restored := newReplica(t), newReplica(t)
	r.establish()
	require.NoError(t, r.vote("anna", part{Term: 1, Serial: 1}.encode()))
	_, err := r.Capture(t.Context())
	require.Error(t, err, "a snapshot lacks an outcome")

	before, _ := r.StateHash()
	require.NoError(t, r.update(func(c *change) {
		c.next.Pending = []pending{c.next.Pending[0]}
		c.next.Pending[0].Outcome = committed
	}))
	var snapshot bytes.Buffer
	apptest.WriteSnapshot(t, r, &snapshot)
	require.NoError(t, restored.Restore(t.Context(), &snapshot))
	after, _ := restored.StateHash()
	require.Equal(t, before, after)

	var stored status
	require.NoError(t, each(restored.db, []byte{keyHead}, nil, stored.load))
	require.Equal(t, r.status().Pending, stored.Pending)
}

// TestCancelledPrepare: no part is applied before the log has the PREPARE, also after a cancel.
// Otherwise a takeover would keep the part and lose the row.
func TestCancelledPrepare(t *testing.T) {
	testenv.NotShort(t)
	s := startSingle(t)
	c := s.client(t)
	require.NoError(t, importTables(t.Context(), c, offer{atomic: true}))
	testenv.Receive(t, send(t, c, "CREATE TABLE public.t (n int)"))
	require.Empty(t, testenv.Receive(t, send(t, c, `BEGIN; INSERT INTO public.t VALUES (1); SELECT atomic.add('counter', '{"name": "n", "add": 1}')`)))
	before := s.counted(t)

	s.log.wal.Store(true)
	defer s.log.wal.Store(false)
	answer := send(t, c, "COMMIT")
	testenv.Eventually(t, "the transaction is prepared", func() bool {
		return s.direct(t, "SELECT EXISTS (TABLE pg_prepared_xacts) OR EXISTS (TABLE public.t)") == "t"
	})
	s.direct(t, "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE query LIKE 'SET LOCAL%PREPARE TRANSACTION%'")
	time.Sleep(300 * time.Millisecond) // a commit takes a few
	meanwhile := s.counted(t)
	require.Equal(t, before, meanwhile, "the part is applied, but the log lacks the row")

	s.log.wal.Store(false)
	require.Empty(t, testenv.Receive(t, answer))
	after := s.counted(t)
	require.NotEqual(t, before, after)
	require.Equal(t, "1", s.direct(t, "SELECT count(*) FROM public.t"))
}

// TestUndecided: a commit that the log lacks holds up other statements only briefly, and survives a
// foreign ROLLBACK PREPARED and the loss of its client.
func TestUndecided(t *testing.T) {
	testenv.NotShort(t)
	s := startSingle(t)
	c, other := s.client(t), s.client(t)
	require.NoError(t, importTables(t.Context(), c, offer{atomic: true}))
	testenv.Receive(t, send(t, c, "CREATE TABLE public.t (n int)"))
	before := s.counted(t)

	s.log.parts.Store(true)
	defer s.log.parts.Store(false)
	answer := send(t, c, `BEGIN; INSERT INTO public.t VALUES (1); SELECT atomic.add('counter', '{"name": "n", "add": 1}'); COMMIT`)
	w := s.endpoint.Load().writer
	testenv.Eventually(t, "the commit is proposed", func() bool { return len(w.commits.unfinished()) == 1 })
	f := w.commits.unfinished()[0]
	require.Equal(t, "2", testenv.Receive(t, send(t, other, "INSERT INTO public.t VALUES (2) RETURNING n")))
	require.False(t, time.Now().Before(f.proposed.Add(slowCommit)), "the statement has not waited")
	require.Contains(t, testenv.Receive(t, send(t, other, "ROLLBACK PREPARED "+quoteText(f.gid))), "only the node")
	require.NoError(t, c.Conn().Close())
	require.NotEmpty(t, testenv.Receive(t, answer))
	require.NoError(t, w.sweep(t.Context()))

	s.log.parts.Store(false)
	testenv.Eventually(t, "the node commits the row", func() bool { return s.direct(t, "SELECT count(*) FROM public.t") == "2" })
	after := s.counted(t)
	require.NotEqual(t, before, after)
}

// TestUnfinished: while a part is applied and its rows are not committed, statements in that database
// wait, and later fail.
func TestUnfinished(t *testing.T) {
	testenv.NotShort(t)
	s := startSingle(t)
	c, reader := s.client(t), s.client(t)
	require.NoError(t, importTables(t.Context(), c, offer{atomic: true}))
	testenv.Receive(t, send(t, c, "CREATE TABLE public.t (n int)"))
	w := s.endpoint.Load().writer
	for range cap(w.commits.pool.slots) { // no connection is left for COMMIT PREPARED
		w.commits.pool.slots <- struct{}{}
	}
	answer := send(t, c, `BEGIN; INSERT INTO public.t VALUES (1); SELECT atomic.add('counter', '{}'); COMMIT`)
	testenv.Eventually(t, "the part is applied", func() bool { return s.counted(t) == 1 })

	f := w.commits.unfinished()[0]
	f.proposed = time.Now().Add(-quorumTimeout)
	require.True(t, w.awaitVisible(t.Context(), "another"))
	require.Contains(t, testenv.Receive(t, send(t, reader, "TABLE public.t")), "57P03")
	require.Empty(t, testenv.Receive(t, send(t, reader, "BEGIN")))
	_, err := rows(t.Context(), reader, "SELECT FROM public.t WHERE n = $1", "1")
	require.Equal(t, "57P03", stateOf(err))
	require.EqualValues(t, 'E', reader.TxStatus())
	require.Empty(t, testenv.Receive(t, send(t, reader, "ROLLBACK")))

	f.proposed = time.Now().Add(-slowCommit)
	read := send(t, reader, "TABLE public.t")
	for range cap(w.commits.pool.slots) {
		<-w.commits.pool.slots
	}
	require.Equal(t, "1", testenv.Receive(t, read))
	require.Empty(t, testenv.Receive(t, answer))
}

func TestClassify(t *testing.T) {
	for want, texts := range map[verb][]string{
		verbCommit:  {"COMMIT", "end;", " ;; Commit Work ; ", "/* a /* b */ */ COMMIT -- c", "commit transaction and no chain"},
		verbControl: {"BEGIN", "start transaction isolation level serializable, read write;", "ROLLBACK"},
		verbOther: {
			"", "SELECT 'COMMIT'", "COMMIT AND CHAIN", "COMMIT; SELECT 1", "BEGIN; SELECT 1", "-- COMMIT", "committed", "/* COMMIT",
			"COMMIT PREPARED 'mine';", "COMMIT /* open", "COMMIT\x01",
		},
		verbForbidden: {
			"COMMIT PREPARED 'ledgerd:1:x'", "rollback prepared'ledgerd:1:x'", `ROLLBACK PREPARED E'\154edgerd:1:x'`, "ROLLBACK PREPARED 'led'\n'gerd:1:x'",
			"; /**/ ROLLBACK--\rPREPARED $$x$$", strings.Repeat(";", 100) + "COMMIT\fPREPARED U&'x'", "COMMIT PREPARED 'mine'; COMMIT",
		},
	} {
		for _, text := range texts {
			require.Equal(t, want, classify([]byte(text), true), text)
		}
	}
	const long = "/* x */ ROLLBACK /* y */ PREPARED 'mine'"
	for n := range len(long) + 1 {
		require.NotEmpty(t, refusals[classify([]byte(long[:n]), false)], "a text that begins with %q", long[:n])
	}
	require.Equal(t, verbOther, classify([]byte("INSERT INTO t VALUES ("), false))

	for text, want := range map[string]string{
		"BEGIN; SELECT 1;\ncommit ;\n": "BEGIN; SELECT 1", "SELECT 1 -- a\n; COMMIT": "SELECT 1 -- a\n",
		"SELECT 1 -- ; COMMIT": "", "SELECT 1 AS commit": "", "COMMIT": "",
		"SELECT 1; END": "SELECT 1", "SELECT 1; COMMIT WORK": "SELECT 1", "SELECT 1; COMMIT; -- c; end": "SELECT 1", "SELECT 'a; COMMIT; -- c'": "",
		"SELECT 1 /* ; END -- */": "", "DO $$ BEGIN NULL; END -- $$": "", "SELECT 1; COMMIT AND CHAIN": "",
	} {
		head, found := cutCommit([]byte(text))
		require.Equal(t, want != "", found, text)
		require.True(t, !found || string(head) == want+";", text)
	}
}

func TestMergeParts(t *testing.T) {
	requests, err := mergeParts([]byte(`["kv", "a", {"success": [1]}] ["kv", null, {"compare": [9007199254740993]}] ["kv", "b", {"success": [2]}]
		["topics", "<nil>", [4]] ["kv", "a", {"success": [3]}] ["topics", null, [5]] ["ledger", null, "0x01"]`))
	require.NoError(t, err)
	require.Equal(t, `{"compare":[9007199254740993],"success":[2,3]}`, string(requests["kv"]))
	require.Equal(t, `[4,5]`, string(requests["topics"]))
	require.Equal(t, `"0x01"`, string(requests["ledger"]))
	for _, lines := range []string{`["ledger", null, "0x01"] ["ledger", null, "0x02"]`, `["kv", null, {"a": []}] ["kv", null, {"a": {}}]`, `junk`} {
		_, err := mergeParts([]byte(lines))
		require.ErrorIs(t, err, consensus.ErrInvalid, lines)
	}
}

func TestDoubtNamesTransactions(t *testing.T) {
	own, parents, request := hashOf([]byte{1}), hashOf([]byte{2}), []byte(`{"kv": {}, "ledger": "0x02"}`)
	require.JSONEq(t, `{}`, errorResponse(doubtOf(nil, []byte(`{"kv": {}}`))).Detail)
	require.JSONEq(t, `{"transactionHash": "`+parents+`"}`, errorResponse(doubtOf(nil, request)).Detail)
	require.JSONEq(t, `{"transactionHash": "`+own+`", "parentTransactionHash": "`+parents+`"}`, errorResponse(doubtOf([]byte{1}, request)).Detail)
}

// TestPoolIsBounded: idle connections to many databases must not take the places of the clients.
func TestPoolIsBounded(t *testing.T) {
	testenv.NotShort(t)
	s := startSingle(t)
	s.client(t)
	p := &pool{slots: make(chan struct{}, 1)}
	for _, database := range []string{"postgres", "template1"} {
		require.NoError(t, p.use(t.Context(), s.endpoint.Load().server, database, func(*pgconn.PgConn) error { return nil }))
	}
	require.Nil(t, p.take(func(one pooled) bool { return one.key == "postgres" }))
}
