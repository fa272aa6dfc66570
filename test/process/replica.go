package process

import (
	"cmp"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// A Replica is a member or an observer of a [Cluster], running or not. The test may change Binary,
// Env and Args between two starts.
type Replica struct {
	// Node is the newest process, which may have ended. It is nil before the first start. A goroutine
	// that runs during a start must call [Replica.Running] instead.
	*Node

	Index int    // in Cluster.Nodes
	Name  string // node0, node1, ...
	Home  string
	HTTP  string // the URL of JSON-RPC, the same across restarts
	Host  Host   // nil: this machine

	Binary string   // empty: the cluster's
	Env    []string // NAME=VALUE, beside the cluster's
	Args   []string // of the binary; at first "start --home HOME"

	cluster *Cluster
	mu      sync.Mutex // guards the write of Node
}

// Address returns host:port of the node's port with an offset, such as [PortKV].
func (r *Replica) Address(offset int) string {
	first := netip.MustParseAddrPort(strings.TrimPrefix(r.HTTP, "http://"))
	return fmt.Sprintf("%v:%d", first.Addr(), int(first.Port())+offset)
}

// Start starts the node and returns when it serves. more holds for this start only, and reads like a
// line of the shell: variables first, and then flags, as in Start("A=1", "--without", "kv").
func (r *Replica) Start(more ...string) {
	r.cluster.T.Helper()
	require.NoError(r.cluster.T, r.TryStart(more...))
}

// TryStart is Start for a node that may end before it is ready. The error is then an *Ended.
func (r *Replica) TryStart(more ...string) error {
	n, err := TryStartOn(r.cluster.T, r.Host, r.command(more), cmp.Or(r.cluster.Timeout, testenv.Timeout))
	if err == nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.Node = n
	}
	return err
}

// Launch is Start for a node that may never be ready. It returns at once, and does not change Node.
func (r *Replica) Launch(more ...string) *Process {
	return Launch(r.cluster.T, r.Host, r.command(more))
}

func (r *Replica) command(more []string) *exec.Cmd {
	flags := slices.IndexFunc(more, func(s string) bool { return strings.HasPrefix(s, "-") })
	if flags < 0 {
		flags = len(more)
	}
	return r.cluster.serve(cmp.Or(r.Binary, r.cluster.Binary), slices.Concat(r.Env, more[:flags]), slices.Concat(r.Args, more[flags:]))
}

// Running returns Node. It may be called concurrently with a start.
func (r *Replica) Running() *Node {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.Node
}

func (r *Replica) runs() bool { return r.Node != nil && r.alive() }

// LoseDisk kills the node and deletes its data. The home keeps its keys, settings and snapshots.
func (r *Replica) LoseDisk() {
	r.cluster.Kill(r)
	require.NoError(r.cluster.T, os.RemoveAll(filepath.Join(r.Home, "data")))
	require.NoError(r.cluster.T, os.RemoveAll(filepath.Join(r.Home, "files")))
}

// A Server is a log server of a [Cluster], running or not.
type Server struct {
	*Process `json:"-"` // the newest, which may have ended; nil before the first start

	Name, Home, Card string
	Metrics          string // the URL of /metrics
	Host             Host   `json:"-"` // nil: this machine

	cluster *Cluster
}

// AddServer adds a log server whose home the test has made, and does not start it.
func (c *Cluster) AddServer(s *Server) {
	s.cluster, c.Servers = c, append(c.Servers, s)
}

// Start starts the server with further variables, and returns after its ready line.
func (s *Server) Start(env ...string) {
	s.cluster.T.Helper()
	require.NoError(s.cluster.T, s.TryStart(env...))
}

// TryStart is Start for a server that may end before it is ready. The error is then an *Ended.
func (s *Server) TryStart(env ...string) error {
	c := s.cluster
	n, err := Spawn(c.T, s.Host, c.serve(c.Binary, env, []string{"logserver", "start", "--home", s.Home}), testenv.Timeout)
	if err == nil {
		s.Process = n.Process
	}
	return err
}
