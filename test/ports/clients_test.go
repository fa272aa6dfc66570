package ports

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// A port is one protocol on one of a node's ports.
type port struct {
	section, protocol string
	offset            int
	path              string // that answers a GET; "": the protocol is not HTTP
}

var ports = []port{
	{"rpc", "http", 0, "/healthz"},
	{"metrics", "http", testnet.PortMetrics, "/healthz"},
	{"apps", "http", testnet.PortApps, "/commands/ruok"},
	{"kv", "http", process.PortKV, "/version"},
	{"kv", "grpc", process.PortKV, ""},
	{"sql", "postgres", process.PortSQL, ""},
	{"zookeeper", "zookeeper", process.PortZooKeeper, ""},
}

func eachPort(t *testing.T, test func(*testing.T, port)) {
	for _, p := range ports {
		t.Run(p.section+"-"+p.protocol, func(t *testing.T) { test(t, p) })
	}
}

// A node is the first member of a network with all applications.
type node struct{ *process.Replica }

// A setup describes a network.
type setup struct {
	engine   string            // "": one member under Raft; otherwise two members
	access   bool              // anonymous clients of other machines may read and write
	files    int               // RLIMIT_NOFILE; 0: as in this process
	settings map[string]string // for the sections of all ports
}

func start(t *testing.T, s setup) *node {
	members := 2
	if s.engine == "" {
		s.engine, members = "raft", 1
	}
	apps := "kv,zookeeper"
	if s.access {
		apps += ",access"
	}
	network := process.NewCluster(t, members, "--engine", s.engine, "--apps", apps)
	// A test network opens the SQL port only for the application postgres.
	path := filepath.Join(network.Nodes[0].Home, "config.toml")
	settings, err := os.ReadFile(path)
	require.NoError(t, err)
	section := fmt.Sprintf("\n[sql]\nlisten = %q\n", network.Addresses(process.PortSQL)[0])
	require.NoError(t, os.WriteFile(path, []byte(strings.Replace(string(settings), "\n[sql]\n", section, 1)), 0o600))
	network.Env = []string{"LEDGERD_SQL_TRUST_LOCAL=true"}
	for key, value := range s.settings {
		for _, p := range ports {
			if p.path != "" || key != "hosts" && key != "cors" {
				network.Env = append(network.Env, strings.ToUpper("ledgerd_"+p.section+"_"+key)+"="+value)
			}
		}
	}
	if s.files > 0 {
		network.Wrapper = []string{"prlimit", fmt.Sprint("--nofile=", s.files)}
	}
	network.Start()
	if s.access {
		network.Must("clients", "add", "anonymous", "*:write", "--home", network.Nodes[0].Home)
	}
	return &node{network.Nodes[0]}
}

// await waits until every port serves a client, because applications start after the ready line.
func (n *node) await(t *testing.T, config *tls.Config) {
	for _, p := range ports {
		require.Eventually(t, func() bool {
			c := n.connect(t, p, config, nil)
			defer c.Close()
			return c.ping() == nil
		}, testenv.Timeout, 20*time.Millisecond, p.section)
	}
}

// dial opens a TCP connection until the test ends. from may be nil.
func (n *node) dial(t *testing.T, offset int, from net.Addr) net.Conn {
	conn, err := (&net.Dialer{LocalAddr: from}).Dial("tcp", n.Address(offset))
	require.NoError(t, err)
	t.Cleanup(func() { conn.Close() })
	require.NoError(t, conn.SetDeadline(time.Now().Add(testenv.Timeout)))
	return conn
}

// A client has one connection, and never opens another.
type client struct {
	net.Conn
	ping func() error // returns the error of the login, or of one request
}

// connect logs in, with TLS unless config is nil.
func (n *node) connect(t *testing.T, p port, config *tls.Config, from net.Addr) client {
	conn := n.dial(t, p.offset, from)
	if config != nil {
		if p.protocol == "postgres" {
			io.WriteString(conn, sslRequest)
			conn.Read(make([]byte, 1))
		}
		if config = config.Clone(); p.protocol == "grpc" {
			config.NextProtos = []string{"h2"}
		}
		conn = tls.Client(conn, config)
	}
	ping, err := n.login(t, p, conn)
	if err != nil {
		ping = func() error { return err }
	}
	return client{conn, ping}
}

// sslRequest asks a PostgreSQL server for TLS.
const sslRequest = "\x00\x00\x00\x08\x04\xd2\x16\x2f"

func (n *node) login(t *testing.T, p port, conn net.Conn) (ping func() error, err error) {
	switch p.protocol {
	case "http":
		ping = func() error {
			resp, _, err := get(conn, p.path, "Host: localhost")
			if err == nil && resp.StatusCode != http.StatusOK {
				err = errors.New(resp.Status)
			}
			return err
		}
	case "grpc":
		c, err := grpc.NewClient("passthrough:///", grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return conn, nil }))
		require.NoError(t, err)
		t.Cleanup(func() { c.Close() })
		ping = func() error {
			_, err := grpc_health_v1.NewHealthClient(c).Check(t.Context(), nil)
			return err
		}
	case "postgres":
		config, err := pgconn.ParseConfig("postgres://anonymous@127.0.0.1/ledger?sslmode=disable")
		require.NoError(t, err)
		config.DialFunc = func(context.Context, string, string) (net.Conn, error) { return conn, nil }
		c, err := pgconn.ConnectConfig(t.Context(), config)
		return func() error { return c.Ping(t.Context()) }, err
	case "zookeeper":
		hello := make([]byte, 28) // a new session, which goes through the log
		binary.BigEndian.PutUint32(hello[12:], 40_000)
		return func() error { return exchange(conn, []byte{0xff, 0xff, 0xff, 0xfe, 0, 0, 0, 11}) }, exchange(conn, hello)
	}
	return ping, ping()
}

func get(conn net.Conn, path string, header ...string) (*http.Response, string, error) {
	fmt.Fprintf(conn, "GET %s HTTP/1.1\r\n%s\r\n\r\n", path, strings.Join(header, "\r\n"))
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return nil, "", err
	}
	body, err := io.ReadAll(resp.Body)
	return resp, string(body), err
}

// exchange sends a frame of ZooKeeper, and reads one.
func exchange(conn net.Conn, frame []byte) error {
	conn.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(frame))), frame...))
	var length uint32
	if err := binary.Read(conn, binary.BigEndian, &length); err != nil {
		return err
	}
	_, err := io.CopyN(io.Discard, conn, int64(length))
	return err
}
