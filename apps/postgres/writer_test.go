package postgres

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/kit/memstate"
	"ledgerd/apps/kit/port"
	"ledgerd/apps/postgres/sums"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// A stallingLog is a log whose appends, or whose consistent reads, a test can hold up.
type stallingLog struct {
	*apptest.Log
	appends, reads atomic.Bool // they wait
	wal, parts     atomic.Bool // the appends of this application alone wait; the appends of atomic records
}

func (l *stallingLog) Append(ctx context.Context, r consensus.Record) (consensus.LSN, error) {
	if err := until(ctx, time.Millisecond, func() bool {
		return !l.appends.Load() && (r.App != Name || !l.wal.Load()) && (!consensus.IsAtomic(r.App) || !l.parts.Load())
	}); err != nil {
		return 0, err
	}
	return l.Log.Append(ctx, r)
}

func (l *stallingLog) Tail(ctx context.Context, c consensus.Consistency) (consensus.LSN, error) {
	if err := until(ctx, time.Millisecond, func() bool { return !l.reads.Load() }); err != nil {
		return 0, err
	}
	return l.Log.Tail(ctx, c)
}

// A single is the only node of a network, with a real server.
type single struct {
	*App
	log      *stallingLog
	counters apps.App
}

// A count is a participant in atomic commits. It counts its parts.
type count struct{ N int }

func (c *count) Apply(apps.Command) any { c.N++; return c.N }
func (c *count) Save(w io.Writer) error { return json.NewEncoder(w).Encode(c) }
func (c *count) Load(r io.Reader) error { return json.NewDecoder(r).Decode(c) }

func (s single) counted(t *testing.T) (n int) {
	require.NoError(t, memstate.Read(s.counters, func(c *count) { n = c.N }))
	return n
}

func startSingle(t *testing.T) single {
	testenv.BeyondGo(t)
	if _, err := findPrograms(t.Context(), "", 0); err != nil {
		testenv.Missing(t, "%v", err)
	}
	log := &stallingLog{Log: apptest.NewLog(consensus.NetworkID{1})}
	log.Apps = map[string][]byte{Name: nil, "counter": nil, consensus.AppAtomic: nil}
	app, err := Kind("").Open(apps.Env{
		FS: vfs.NewMem(), Dir: t.TempDir() + "/state", Settings: Kind("").Settings(), Segments: log.Segments, Service: func(string) any { return nil },
		Params: func(consensus.Epoch) map[string]string { return nil }, Metrics: prometheus.NewRegistry(), Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
	})
	require.NoError(t, err)
	counters, err := memstate.Open(apps.Env{FS: vfs.NewMem(), Dir: "counters"}, func(apps.Env) *count { return new(count) })
	require.NoError(t, err)
	dispatcher, err := apply.NewDispatcher(log, apply.Options{})
	require.NoError(t, err)
	_, err = dispatcher.Add(Name, app, apply.OptionsOf(Kind("")))
	require.NoError(t, err)
	_, err = dispatcher.Add("counter", counters, apply.AppOptions{Parts: &apps.PartKind{
		Make: func(_ context.Context, _ apps.App, _ apps.Log, request []byte) ([]byte, error) {
			return request, nil
		},
	}})
	require.NoError(t, err)
	ended := make(chan error, 1)
	go func() { ended <- dispatcher.Run(t.Context()) }()
	t.Cleanup(func() { require.NoError(t, errors.Join(<-ended, app.Close(), counters.Close())) })
	return single{app.(*App), log, counters}
}

// client returns a connection whose answers the writer holds.
func (s single) client(t *testing.T) *pgconn.PgConn {
	var relaying sync.WaitGroup
	t.Cleanup(relaying.Wait)
	conn, err := connect(t.Context(), "postgres", func(ctx context.Context) (net.Conn, error) {
		l, err := s.awaitLink(ctx, request{Login: authenticated}, false, testenv.Timeout)
		near, far := net.Pipe()
		if err == nil {
			relaying.Go(func() { l.relay(t.Context(), far) })
		}
		return near, err
	})
	require.NoError(t, err)
	return conn
}

// direct returns the first value of a query that goes past the node.
func (s single) direct(t *testing.T, sql string) string {
	found, err := s.endpoint.Load().server.query(t.Context(), sql)
	require.NoError(t, err)
	return field(found, 0)
}

// send runs a statement in the background. The channel gets its first value, or its error.
func send(t *testing.T, conn *pgconn.PgConn, sql string) <-chan string {
	answer := make(chan string, 1)
	go func() {
		found, err := rows(t.Context(), conn, sql)
		if err != nil {
			found = [][]string{{err.Error()}}
		}
		answer <- field(found, 0)
	}()
	return answer
}

// TestHold checks invariant 5.
func TestHold(t *testing.T) {
	testenv.NotShort(t)
	s := startSingle(t)
	reader := s.client(t)
	testenv.Receive(t, send(t, reader, "CREATE TABLE public.t (name text)"))
	const patience = 300 * time.Millisecond // an answer that is not held takes a millisecond

	for _, end := range []string{"pg_cancel_backend", "pg_terminate_backend"} {
		t.Run(end, func(t *testing.T) {
			writer, count := s.client(t), "SELECT count(*) FROM public.t WHERE name = '"+end+"'"
			testenv.Receive(t, send(t, writer, "SET client_min_messages = error")) // hides the warning from the client
			s.log.appends.Store(true)
			defer s.log.appends.Store(false)
			inserted := send(t, writer, "INSERT INTO public.t VALUES ('"+end+"')")
			testenv.Eventually(t, "the commit waits for the log", func() bool {
				return s.direct(t, "SELECT "+end+"(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'") == "t"
			})
			testenv.Eventually(t, "PostgreSQL shows the row", func() bool { return s.direct(t, count) == "1" })
			read := send(t, reader, count)
			time.Sleep(patience)
			require.Empty(t, read, "a client sees a row that the log lacks")
			require.True(t, len(inserted) == 0 || end == "pg_terminate_backend", "a client is told of a commit that the log lacks")
			s.log.appends.Store(false)
			require.Equal(t, "1", testenv.Receive(t, read))
			testenv.Receive(t, inserted)
		})
	}

	t.Run("all sessions end", func(t *testing.T) {
		before := s.status().Term
		testenv.Receive(t, send(t, reader, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename IS NOT NULL AND pid <> pg_backend_pid()"))
		require.Equal(t, "last", testenv.Receive(t, send(t, reader, "INSERT INTO public.t VALUES ('last') RETURNING name")))
		require.Equal(t, before, s.status().Term)
	})

	t.Run("lease", func(t *testing.T) {
		s.log.reads.Store(true)
		s.log.appends.Store(true)
		testenv.Eventually(t, "the lease ends", func() bool { return s.endpoint.Load().writer.leaseLeft() < 0 })
		read := send(t, reader, "SELECT 1")
		time.Sleep(patience)
		require.Empty(t, read, "a writer without a quorum answers")
		s.log.reads.Store(false)
		s.log.appends.Store(false)
		require.Equal(t, "1", testenv.Receive(t, read))
	})

	t.Run("the postmaster dies", func(t *testing.T) {
		server := s.endpoint.Load().server
		seen := send(t, reader, `DO $$ BEGIN WHILE NOT EXISTS (SELECT FROM public.t WHERE name = 'lost') LOOP END LOOP; END $$`)
		writer := s.client(t)
		s.log.appends.Store(true)
		defer s.log.appends.Store(false)
		inserted := send(t, writer, "INSERT INTO public.t VALUES ('lost')")
		testenv.Eventually(t, "the commit waits for the log", func() bool {
			return s.direct(t, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'") != "0"
		})
		require.NoError(t, server.process.Kill())
		require.NotEmpty(t, testenv.Receive(t, seen), "want an error: the client has seen a row that the log lacks")
		require.NotEmpty(t, testenv.Receive(t, inserted))
	})
}

// TestStrangeRequests: a node that may not write gets no session without a password.
func TestStrangeRequests(t *testing.T) {
	r := newReplica(t)
	members := []consensus.Member{{ID: 1, Name: "anna", NodeKey: []byte("anna")}, {ID: 2, Name: "bert", NodeKey: []byte("bert")}}
	r.env.Segments = func() []consensus.Segment {
		return []consensus.Segment{{Epoch: 1, Spec: consensus.Spec{Members: members, Apps: map[string][]byte{Name: consensus.EncodeParams(r.params)}}}}
	}
	r.params[apps.WritersParam] = "anna"
	r.leading.Store(4)
	r.endpoint.Store(&endpoint{writer: &writer{term: 4}})
	for _, c := range []struct {
		from string
		ask  request
		want error
	}{
		{"bert", request{Kind: askSession, Term: 4, Login: authenticated}, consensus.ErrRefused},
		{"bert", request{Kind: askSession, Term: 4, Credential: "password"}, consensus.ErrRefused},
		{"observer", request{Kind: askSession, Term: 4, Login: local}, consensus.ErrRefused},
		{"bert", request{Kind: askRelease, Term: 4}, consensus.ErrRefused},
		{"bert", request{Kind: askSucceed, Term: 4}, consensus.ErrRefused},
		{"anna", request{Kind: "unknown", Term: 4}, consensus.ErrRefused},
		{"anna", request{Kind: askSession, Term: 3}, errNotWriter},
	} {
		require.Equal(t, c.want.Error(), answerOf(t, r.App, c.from, c.ask), c)
	}
}

func TestFit(t *testing.T) {
	version := func(text string) string {
		dir := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(dir, "postgres"), []byte("#!/bin/sh\necho 'postgres (PostgreSQL) "+text+"'\n"), 0o700))
		return dir
	}
	old, same, newer, none := version("14.9"), version("15.2 (Debian 15.2-1)"), version("18beta1"), t.TempDir()
	unused, used := newReplica(t), newReplica(t)
	used.establish()
	used.mu.now.Cluster.Arch = runtime.GOARCH
	for _, c := range []struct {
		bin    string
		app    apps.App
		params string
		want   string // "": no error
	}{
		{same, used.App, "", ""},
		{newer, used.App, "", "version 15, which the network has (found version 18)"},
		{none, used.App, "", "install it with"},
		{newer, used.App, `{"version":"18"}`, "needs a dump and a restore"},
		{newer, nil, "", ""},
		{newer, nil, `{"version":"15"}`, "found version 18"},
		{old, nil, "", "version 15 or newer"},
		{none, nil, "", "install it with"},
		{none, unused.App, "", ""},
	} {
		spec := consensus.Spec{Members: []consensus.Member{{Name: "anna"}}, Apps: map[string][]byte{Name: nil}}
		next := spec
		next.Apps = map[string][]byte{Name: []byte(c.params)}
		err := fit(t.Context(), []consensus.Segment{{Epoch: 1, Spec: spec}, {Epoch: 2, Spec: next}}, &options{Bin: c.bin}, c.app)
		if c.want == "" {
			require.NoError(t, err)
		} else {
			require.ErrorContains(t, err, c.want)
		}
	}

	lying := []consensus.Segment{{Spec: consensus.Spec{Engine: "comet", Faults: consensus.ByzantineFaults}}}
	require.ErrorContains(t, installation{uid: -1}.isolated(options{}, lying, nil), "postgres.same_user")
	require.NoError(t, installation{uid: -1}.isolated(options{SameUser: true}, lying, nil))
	require.NoError(t, installation{uid: 70}.isolated(options{}, lying, nil))
	require.NoError(t, installation{uid: -1}.isolated(options{}, []consensus.Segment{{}}, nil))
	_, _, err := findUser("root")
	require.ErrorContains(t, err, "must not run as root")
}

type scriptedClient struct {
	port.Conn
	from io.Reader
}

func (c scriptedClient) Read(p []byte) (int, error) { return c.from.Read(p) }

// TestNoPasswordReachesTheServer: requests pass in any pieces, and the answer to a lying server does not.
func TestNoPasswordReachesTheServer(t *testing.T) {
	const requests, password = "Q\x00\x00\x00\x08ppp\x00S\x00\x00\x00\x04", "p\x00\x00\x00\x0bsecret\x00"
	for _, cut := range []func(io.Reader) io.Reader{iotest.OneByteReader, iotest.HalfReader} {
		read := func(text string) ([]byte, error) {
			return io.ReadAll(&loggedIn{Conn: scriptedClient{from: cut(strings.NewReader(text))}})
		}
		passed, err := read(requests)
		require.NoError(t, err)
		require.Equal(t, requests, string(passed))
		for _, text := range []string{password, requests + password} {
			passed, err = read(text)
			require.ErrorIs(t, err, errPassword)
			require.True(t, strings.HasPrefix(requests, string(passed)))
		}
	}
}

// TestCopySlots: no node of another organisation can keep a member or its observer from its copy.
func TestCopySlots(t *testing.T) {
	node := func(name string) consensus.Member { return consensus.Member{Name: name, NodeKey: []byte(name)} }
	spec := consensus.Spec{Members: []consensus.Member{node("a1"), node("a2"), node("b1")}, Observers: []consensus.Member{node("b2"), node("c1")}}
	slots := func() (all []string) {
		for name := range strings.FieldsSeq("a1 a2 b1 b2 c1 former") {
			all = append(all, copySlot(spec, []byte(name)))
		}
		return all
	}
	require.Equal(t, []string{"a1", "a2", "b1", "", "", ""}, slots())
	spec.Organisations = []consensus.Organisation{{Name: "a", Nodes: []string{"a1", "a2"}}, {Name: "b", Nodes: []string{"b1", "b2"}}, {Name: "c", Nodes: []string{"c1"}}}
	require.Equal(t, []string{"a1", "a1", "b1", "b1", "", ""}, slots())
}

func TestLowSettingsAreRaised(t *testing.T) {
	s := &server{settings: []string{"max_connections = 20", "superuser_reserved_connections=3", "max_wal_senders=7"}}
	s.size(nil)
	lines := strings.Split(s.conf(s.settings), "\n")
	for name, want := range map[string]string{"max_connections": "30", "superuser_reserved_connections": "15", "max_wal_senders": "7"} {
		require.Equal(t, want, settingOf(lines, name))
	}
}

// TestDamagedSource: pg_rewind copies files without checksums, so its result counts only if the writer's
// files still pass their check.
func TestDamagedSource(t *testing.T) {
	r := newReplica(t)
	anna := consensus.Member{ID: 1, Name: "anna", NodeKey: []byte("anna")}
	r.env.Segments = func() []consensus.Segment {
		return []consensus.Segment{{Epoch: 1, Spec: consensus.Spec{Members: []consensus.Member{anna}, Apps: map[string][]byte{Name: nil}}}}
	}
	home, err := os.OpenRoot(t.TempDir())
	require.NoError(t, err)
	defer home.Close()
	require.NoError(t, errors.Join(home.Mkdir(dataDir, 0o700), home.WriteFile(dataDir+"/"+sums.File, []byte("damaged"), 0o600)))
	r.leading.Store(4)
	r.endpoint.Store(&endpoint{server: &server{home: home}, writer: &writer{term: 4}})
	require.Equal(t, sums.ErrDamaged.Error(), answerOf(t, r.App, "anna", request{Kind: askBarrier, Term: 4}))
}

func answerOf(t *testing.T, a *App, from string, r request) (answer string) {
	near, far := net.Pipe()
	go func() { a.ServePeer(t.Context(), far, []byte(from)); far.Close() }()
	require.NoError(t, writeMessage(near, r))
	require.NoError(t, readMessage(near, &answer))
	return answer
}
