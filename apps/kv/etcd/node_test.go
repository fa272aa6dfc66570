package etcd

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"ledgerd/apps"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/kv"
	"ledgerd/rpc/listen"
	"ledgerd/rpc/listen/listentest"
	"ledgerd/test/testenv"
)

// A testNode serves a store until the end of a test.
type testNode struct {
	app
	t        *testing.T
	port     listentest.Port
	stop     func() error // ends Serve and returns its result
	stopHost func()
	log      apps.Log
}

func startNode(t *testing.T, log *apptest.Log, o settings, site apps.Env) *testNode {
	return startNodeOn(t, listentest.Open(t, listen.Options{}), log, o, site)
}

// startSecureNode starts a node whose clients need certificates from ca.
func startSecureNode(t *testing.T, ca *testenv.Authority) *testNode {
	cert, key := ca.Issue("server")
	return startNodeOn(t, listentest.Open(t, listen.Options{Cert: cert, Key: key, ClientCA: ca.File}), newLog(), settings{}, nowhere(t))
}

func startNodeOn(t *testing.T, port listentest.Port, log *apptest.Log, o settings, site apps.Env) *testNode {
	t.Helper()
	o.fillDefaults()
	site.Segments, site.Settings = log.Segments, &o
	opened, err := Kind().Open(site)
	require.NoError(t, err)
	n := &testNode{app: opened.(app), t: t, port: port}
	applier, stopHost := apptest.Start(t, log, kv.App, n.app, false)
	ctx, cancel := context.WithCancel(context.Background())
	n.log = applier
	served := make(chan error, 1)
	go func() { served <- n.Serve(ctx, n.port, applier) }()
	n.stop, n.stopHost = sync.OnceValue(func() error { cancel(); return <-served }), stopHost
	t.Cleanup(func() {
		require.NoError(t, n.stop())
		stopHost()
		if !n.Failed() {
			require.NoError(t, n.Close())
		}
	})
	return n
}

func (n *testNode) connect(config clientv3.Config) *clientv3.Client {
	n.t.Helper()
	config.Endpoints, config.DialTimeout, config.Logger = []string{n.port.Addr().String()}, time.Minute, zap.NewNop()
	client, err := clientv3.New(config)
	require.NoError(n.t, err)
	n.t.Cleanup(func() { client.Close() })
	return client
}

// post calls the gateway on a new connection. The header is pairs of a name and a value.
func (n *testNode) post(path string, body io.Reader, header ...string) *http.Response {
	n.t.Helper()
	r, err := http.NewRequestWithContext(testenv.Context(n.t), http.MethodPost, "http://"+n.port.Addr().String()+path, body)
	require.NoError(n.t, err)
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	resp, err := new(http.Transport).RoundTrip(r)
	require.NoError(n.t, err)
	n.t.Cleanup(func() { resp.Body.Close() })
	return resp
}

// stream calls a stream of the gateway, and returns a function that reads the next message.
func (n *testNode) stream(path, body string, header ...string) func(into proto.Message) {
	messages := json.NewDecoder(n.post(path, strings.NewReader(body), header...).Body)
	return func(into proto.Message) {
		n.t.Helper()
		var message struct{ Result, Error json.RawMessage }
		require.NoError(n.t, messages.Decode(&message))
		require.Empty(n.t, string(message.Error))
		require.NoError(n.t, protojson.Unmarshal(message.Result, into))
	}
}

// enableAuth adds the users root and eve, whose passwords are their names. Eve has no rights.
func enableAuth(t *testing.T, c *clientv3.Client) {
	ctx := t.Context()
	for _, err := range []error{
		second(c.UserAdd(ctx, "root", "root")), second(c.UserGrantRole(ctx, "root", "root")),
		second(c.UserAdd(ctx, "eve", "eve")), second(c.AuthEnable(ctx)),
	} {
		require.NoError(t, err)
	}
}

// fillDefaults lets a test set only the options that it is about.
func (o *settings) fillDefaults() {
	d := defaultSettings()
	o.ProgressInterval = cmp.Or(o.ProgressInterval, d.ProgressInterval)
	o.MaxClientStreams = cmp.Or(o.MaxClientStreams, d.MaxClientStreams)
	o.MaxClientWatches = cmp.Or(o.MaxClientWatches, d.MaxClientWatches)
	o.MaxOverlappingWatches = cmp.Or(o.MaxOverlappingWatches, d.MaxOverlappingWatches)
}
