package server

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"io"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/kit/port"
	"ledgerd/apps/zookeeper"
	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
	"ledgerd/rpc/listen"
	"ledgerd/rpc/listen/listentest"
	"ledgerd/test/testenv"
)

func newLog() *apptest.Log {
	log := apptest.NewLog(consensus.NetworkID{1})
	log.Now = func() uint64 { return uint64(time.Now().UnixMilli()) }
	return log
}

// node starts a node with a tree of its own on a log, and returns its address.
func node(t *testing.T, log *apptest.Log, o settings) string {
	_, address := start(t, log, o)
	return address
}

func start(t *testing.T, log *apptest.Log, o settings) (app, string) {
	return startOn(t, listentest.Open(t, listen.Options{}), log, o)
}

func startOn(t *testing.T, port port.Port, log *apptest.Log, o settings) (app, string) {
	t.Helper()
	o.fillDefaults()
	lines := new(testenv.Buffer)
	opened, err := Kind().Open(apps.Env{
		NodeKey:  make([]byte, 32), // of apptest.Log.Member
		Settings: &o, FS: vfs.NewMem(), Dir: "zookeeper", Metrics: prometheus.NewRegistry(), Segments: log.Segments, Logger: slog.New(recorder{slog.NewTextHandler(lines, nil), lines}),
		Params: func(e consensus.Epoch) map[string]string { return consensus.Params(log.Segments(), zookeeper.App, e) },
		Status: func() consensus.Status { return consensus.Status{Epoch: 1, Tail: 1} },
	})
	require.NoError(t, err)
	a := opened.(app)
	applier, stopHost := apptest.Start(t, log, zookeeper.App, a, false)
	ctx, stop := context.WithCancel(context.Background())
	served := make(chan error, 1)
	go func() { served <- a.Serve(ctx, port, telling{applier, a.site.Logger, ctx.Done()}) }()
	t.Cleanup(func() {
		stop()
		require.NoError(t, <-served)
		stopHost()
		require.NoError(t, a.Close())
	})
	return a, port.Addr().String()
}

// A telling log writes each refusal into the node's lines. It holds a command with stuckPath until the node stops.
type telling struct {
	apps.Log
	logger  *slog.Logger
	stopped <-chan struct{}
}

const stuckPath = "/stuck"

func (l telling) Propose(ctx context.Context, command []byte) (apps.Outcome, error) {
	if bytes.Contains(command, []byte(stuckPath)) {
		<-l.stopped
	}
	return l.Log.Propose(ctx, command)
}

func (l telling) Refused(_ context.Context, setting string) {
	l.logger.Warn("refused", "setting", setting)
}

// A recorder keeps the lines that a node logs.
type recorder struct {
	slog.Handler
	lines *testenv.Buffer
}

func (a app) logged() string { return a.site.Logger.Handler().(recorder).lines.String() }

// A client speaks the protocol packet by packet.
type client struct {
	t        *testing.T
	conn     net.Conn
	session  int64
	password []byte
	timeout  int32
	xid      int32
	zxid     int64 // the last one seen
}

// connect begins a session, or continues the earlier one.
func connect(t *testing.T, address string, before *client) *client {
	conn, err := net.Dial("tcp", address)
	require.NoError(t, err)
	return greet(t, conn, before)
}

func greet(t *testing.T, conn net.Conn, before *client) *client {
	t.Cleanup(func() { conn.Close() })
	require.NoError(t, conn.SetDeadline(time.Now().Add(time.Minute)))
	c := &client{t: t, conn: conn, password: make([]byte, passwordBytes)}
	if before != nil {
		c.session, c.password, c.zxid, c.xid = before.session, before.password, before.zxid, before.xid
	}
	c.write(func(w *jute.Writer) {
		w.Int(0)
		w.Long(c.zxid)
		w.Int(4000)
		w.Long(c.session)
		w.Buffer(c.password)
		w.Bool(false)
	})
	r := c.read()
	_ = r.Int()
	c.timeout, c.session, c.password = r.Int(), r.Long(), r.Buffer()
	require.NoError(t, r.Err())
	return c
}

func (c *client) write(record func(*jute.Writer)) {
	w := make(jute.Writer, 4)
	record(&w)
	binary.BigEndian.PutUint32(w, uint32(len(w)-4))
	_, err := c.conn.Write(w)
	require.NoError(c.t, err)
}

func (c *client) read() *jute.Reader {
	var length [4]byte
	_, err := io.ReadFull(c.conn, length[:])
	require.NoError(c.t, err)
	frame := make([]byte, binary.BigEndian.Uint32(length[:]))
	_, err = io.ReadFull(c.conn, frame)
	require.NoError(c.t, err)
	return jute.NewReader(frame)
}

// send sends a request without waiting for its answer.
func (c *client) send(op jute.Op, record func(*jute.Writer)) {
	c.xid++
	c.write(func(w *jute.Writer) {
		w.Int(c.xid)
		w.Int(int32(op))
		record(w)
	})
}

// receive returns the next answer or event.
func (c *client) receive() (xid int32, code jute.Code, record *jute.Reader) {
	r := c.read()
	xid, zxid, code := r.Int(), r.Long(), jute.Code(r.Int())
	if zxid > 0 { // as ZooKeeper's clients do
		require.GreaterOrEqual(c.t, zxid, c.zxid, "an older state")
		c.zxid = zxid
	}
	return xid, code, r
}

// call sends a request and returns its answer, which must be the next packet.
func (c *client) call(op jute.Op, record func(*jute.Writer)) (jute.Code, *jute.Reader) {
	c.t.Helper()
	c.send(op, record)
	xid, code, r := c.receive()
	require.Equal(c.t, c.xid, xid)
	return code, r
}

var anyone = []jute.ACL{{Perms: jute.PermAll, ID: jute.ID{Scheme: "world", ID: "anyone"}}}

func creating(path string, mode int32) func(*jute.Writer) {
	return func(w *jute.Writer) {
		w.String(path)
		w.Buffer([]byte("data"))
		w.ACLs(anyone)
		w.Int(mode)
	}
}

func setting(path, data string) func(*jute.Writer) {
	return func(w *jute.Writer) {
		w.String(path)
		w.Buffer([]byte(data))
		w.Int(-1)
	}
}

func getting(path string, watch bool) func(*jute.Writer) {
	return func(w *jute.Writer) {
		w.String(path)
		w.Bool(watch)
	}
}

func naming(path string) func(*jute.Writer) { return func(w *jute.Writer) { w.String(path) } }

// fillDefaults lets a test set only the options that it is about.
func (o *settings) fillDefaults() {
	d := defaultSettings()
	o.MinTimeout = cmp.Or(o.MinTimeout, d.MinTimeout)
	o.MaxTimeout = cmp.Or(o.MaxTimeout, d.MaxTimeout)
	o.MaxRequest = cmp.Or(o.MaxRequest, d.MaxRequest)
	o.MaxEvents = cmp.Or(o.MaxEvents, d.MaxEvents)
	o.MaxSessions = cmp.Or(o.MaxSessions, d.MaxSessions)
}
