package server

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/zookeeper/jute"
	"ledgerd/test/testenv"
)

// TestOrder: a client sends many requests at once. They take effect in their order, and so do the
// answers come; each read sees all writes before it.
func TestOrder(t *testing.T) {
	c := connect(t, node(t, newLog(), settings{}), nil)
	code, _ := c.call(jute.OpCreate, creating("/n", jute.Persistent))
	require.Equal(t, jute.OK, code)
	const rounds = 300
	go func() {
		for i := range rounds {
			c.send(jute.OpSetData, setting("/n", fmt.Sprint(i)))
			if i%3 == 0 {
				c.send(jute.OpGetData, getting("/n", false))
			}
		}
	}()
	want := int32(1)
	for i := range rounds {
		want++
		xid, code, _ := c.receive()
		require.Equal(t, want, xid)
		require.Equal(t, jute.OK, code)
		if i%3 != 0 {
			continue
		}
		want++
		xid, _, r := c.receive()
		require.Equal(t, want, xid)
		require.Equal(t, fmt.Sprint(i), r.String())
	}
}

// TestEventComesFirst: a client learns of a change by its watch before any answer shows the change,
// whichever node made it.
func TestEventComesFirst(t *testing.T) {
	log := newLog()
	a, b := connect(t, node(t, log, settings{}), nil), connect(t, node(t, log, settings{}), nil)
	a.call(jute.OpCreate, creating("/n", jute.Persistent))
	for i := range 50 {
		code, _ := b.call(jute.OpSync, naming("/"))
		require.Equal(t, jute.OK, code)
		code, _ = b.call(jute.OpGetData, getting("/n", true))
		require.Equal(t, jute.OK, code)
		a.send(jute.OpSetData, setting("/n", fmt.Sprint(i)))
		told := false
		for {
			b.send(jute.OpGetData, getting("/n", false))
			xid, _, r := b.receive()
			if xid == xidEvent {
				told = true
				xid, _, r = b.receive()
			}
			require.Equal(t, b.xid, xid)
			if r.String() == fmt.Sprint(i) {
				require.True(t, told, "the answer came before the event")
				break
			}
			if told {
				require.Fail(t, "an event, and then the old state")
			}
		}
		a.receive()
	}
}

// TestSessionMoves: a client continues its session at another node. The old connection ends, and
// its last writes are refused.
func TestSessionMoves(t *testing.T) {
	log := newLog()
	first, second := node(t, log, settings{}), node(t, log, settings{})
	a := connect(t, first, nil)
	code, _ := a.call(jute.OpCreate, creating("/mine", jute.Ephemeral))
	require.Equal(t, jute.OK, code)

	b := connect(t, second, a)
	require.Equal(t, a.session, b.session)
	_, err := a.conn.Read(make([]byte, 1))
	require.ErrorIs(t, err, io.EOF)
	code, _ = b.call(jute.OpExists, getting("/mine", false))
	require.Equal(t, jute.OK, code)

	wrong := &client{session: b.session, password: make([]byte, passwordBytes)}
	c := connect(t, first, wrong)
	require.Zero(t, c.session, "a session without its password")
	require.Zero(t, c.timeout)

	code, _ = b.call(jute.OpCloseSession, func(*jute.Writer) {})
	require.Equal(t, jute.OK, code)
	d := connect(t, second, nil)
	code, _ = d.call(jute.OpExists, getting("/mine", false))
	require.Equal(t, jute.NoNode, code, "the session has left its node behind")
}

// TestExpiry: the nodes of a client that is gone disappear after the session's timeout, and not
// before. Those of a silent client with a connection do so, too. A client that sends pings stays.
func TestExpiry(t *testing.T) {
	log := newLog()
	address := node(t, log, settings{})
	gone, silent, alive := connect(t, address, nil), connect(t, address, nil), connect(t, address, nil)
	gone.call(jute.OpCreate, creating("/gone", jute.Ephemeral))
	silent.call(jute.OpCreate, creating("/silent", jute.Ephemeral))
	alive.call(jute.OpCreate, creating("/alive", jute.Ephemeral))
	gone.conn.Close()
	begin := time.Now()
	for _, path := range []string{"/gone", "/silent"} {
		for {
			code, _ := alive.call(jute.OpExists, getting(path, false))
			if code == jute.NoNode {
				break
			}
			require.Less(t, time.Since(begin), time.Minute)
			time.Sleep(20 * time.Millisecond)
		}
		require.Greater(t, time.Since(begin), 3500*time.Millisecond)
	}
	code, _ := alive.call(jute.OpExists, getting("/alive", false))
	require.Equal(t, jute.OK, code)
	_, err := io.Copy(io.Discard, silent.conn)
	require.NoError(t, err, "the connection of an expired session stays")
	require.Zero(t, connect(t, address, silent).session)
}

// TestMalformed: bytes that are no request end the connection, and are counted.
func TestMalformed(t *testing.T) {
	address := node(t, newLog(), settings{})
	for _, bad := range []string{"\xff\xff\xff\xff", "\x00\x00\x00\x00", "\x00\x00\x00\x01x", "GET / HTTP/1.1\r\n\r\n", "\x00\x00\x00\x10" + strings.Repeat("\xff", 16)} {
		conn, err := net.Dial("tcp", address)
		require.NoError(t, err)
		_, err = io.WriteString(conn, bad)
		require.NoError(t, err)
		_, _ = io.Copy(io.Discard, conn)
		conn.Close()
	}
	c := connect(t, address, nil)
	c.write(func(w *jute.Writer) { w.Int(1) })
	_, _ = io.Copy(io.Discard, c.conn)
	require.Contains(t, ask(t, address, "mntr"), "zk_malformed_requests\t6\n")
	code, _ := connect(t, address, nil).call(jute.OpCreate, naming("/cut"))
	require.Equal(t, jute.MarshallingError, code)
}

func ask(t *testing.T, address, word string) string {
	conn, err := net.Dial("tcp", address)
	require.NoError(t, err)
	defer conn.Close()
	_, err = io.WriteString(conn, word)
	require.NoError(t, err)
	answer, err := io.ReadAll(conn)
	require.NoError(t, err)
	return string(answer)
}

// TestWords: monitoring reads these answers.
func TestWords(t *testing.T) {
	address := node(t, newLog(), settings{})
	c := connect(t, address, nil)
	c.call(jute.OpCreate, creating("/n", jute.Ephemeral))
	c.call(jute.OpGetData, getting("/n", true))
	require.Equal(t, "imok", ask(t, address, "ruok"))
	require.Equal(t, "rw", ask(t, address, "isro"))
	require.Regexp(t, `^Zookeeper version: 3\.9\.6-\S+, built on .*\nLatency min/avg/max: \d+/[\d.]+/\d+\nReceived: \d+\nSent: \d+\nConnections: 1\nOutstanding: 0\nZxid: 0x2\nMode: standalone\nNode count: 5\n$`, ask(t, address, "srvr"))
	require.Regexp(t, `\nClients:\n /127\.0\.0\.1:\d+\[1\]\(queued=0,recved=\d+,sent=\d+\)\n\n`, ask(t, address, "stat"))
	require.Regexp(t, `^ /127\.0\.0\.1:\d+\[1\]\(queued=0,recved=\d+,sent=\d+,sid=0x[0-9a-f]+,lop=GETD,est=\d+,to=4000,lcxid=0x2,lzxid=0x2\)\n\n$`, ask(t, address, "cons"))
	numbers := ask(t, address, "mntr")
	for _, line := range []string{"zk_server_state\tstandalone", "zk_znode_count\t5", "zk_watch_count\t1", "zk_ephemerals_count\t1", "zk_outstanding_requests\t0"} {
		require.Contains(t, numbers, line+"\n")
	}
	require.Contains(t, ask(t, address, "conf"), "clientPort="+strings.TrimPrefix(address, "127.0.0.1:")+"\n")
	require.Contains(t, ask(t, address, "envi"), "zookeeper.version=3.9.6-")
	require.Equal(t, "1 connections watching 1 paths\nTotal watches:1\n", ask(t, address, "wchs"))

	c.call(jute.OpCreate, creating("/closed", jute.Persistent))
	c.call(jute.OpCreate, creating("/closed/secret", jute.Ephemeral))
	c.call(jute.OpGetData, getting("/closed/secret", true))
	c.call(jute.OpSetACL, func(w *jute.Writer) {
		w.String("/closed")
		w.ACLs([]jute.ACL{{Perms: jute.PermAll, ID: jute.ID{Scheme: "sasl", ID: "kafka"}}})
		w.Int(-1)
	})
	id := fmt.Sprintf("%#x", c.session)
	require.Equal(t, id+"\n\t/n\n\n", ask(t, address, "wchc"))
	require.Equal(t, "/n\n\t"+id+"\n\n", ask(t, address, "wchp"))
	require.Contains(t, ask(t, address, "dump"), id+"\t4000ms\nephemeral nodes dump:\nSessions with Ephemerals (1):\n"+id+":\n\t/n\nConnections dump:\n")
	require.Regexp(t, `^datadir_size: [1-9]\d*\nlogdir_size: 0\n$`, ask(t, address, "dirs"))
	require.Equal(t, "Connection stats reset.\n", ask(t, address, "crst"))
	require.Contains(t, ask(t, address, "cons"), "recved=0,")
}

// TestAdminServer: the commands over HTTP and the metrics have the numbers of `mntr`.
func TestAdminServer(t *testing.T) {
	a, address := start(t, newLog(), settings{})
	connect(t, address, nil).call(jute.OpCreate, creating("/n", jute.Ephemeral))
	get := func(command string) (status int, answer map[string]any) {
		w := httptest.NewRecorder()
		a.Handler(nil).ServeHTTP(w, httptest.NewRequest("GET", "/commands/"+command, nil))
		if w.Code == http.StatusOK {
			require.NoError(t, json.Unmarshal(w.Body.Bytes(), &answer))
		}
		return w.Code, answer
	}
	for _, name := range []string{"monitor", "mntr"} {
		_, answer := get(name)
		require.Equal(t, "monitor", answer["command"])
		require.EqualValues(t, 5, answer["znode_count"])
		require.EqualValues(t, 1, answer["num_alive_connections"])
	}
	_, answer := get("srvr")
	require.EqualValues(t, 2, answer["server_stats"].(map[string]any)["last_processed_zxid"])
	_, answer = get("ruok")
	require.Equal(t, map[string]any{"command": "ruok", "error": nil}, answer)
	status, _ := get("shutdown")
	require.Equal(t, http.StatusNotFound, status)

	require.EqualValues(t, 1, testenv.Metrics(t, a.site.Metrics.(*prometheus.Registry))["ephemerals_count"])
}

// TestChanges: a renewal has each client that has become quiet, that was heard of again meanwhile,
// or that is back. The other clients cost nothing.
func TestChanges(t *testing.T) {
	a, _ := start(t, newLog(), settings{})
	s := newServer(a, nil, nil)
	s.begin = time.Now().Add(-time.Minute)
	c := &conn{server: s, id: 2, session: 1, timeout: 4 * time.Second, attached: true, reported: reportedHeard}
	s.mu.conns[c] = struct{}{}
	report := func() []time.Duration {
		changes, _, shortest := s.changes()
		require.Equal(t, c.timeout, shortest)
		var all []time.Duration
		for _, one := range changes {
			require.EqualValues(t, 1, one.Session)
			all = append(all, one.Ago.Round(time.Second))
		}
		return all
	}
	c.hear()
	require.Empty(t, report())
	for _, ago := range []time.Duration{10 * time.Second, 5 * time.Second} {
		c.heard.Store(int64(s.clock() - ago))
		require.Equal(t, []time.Duration{ago}, report())
		require.Empty(t, report())
	}
	c.hear()
	require.Len(t, report(), 1)
	require.Empty(t, report())
}
