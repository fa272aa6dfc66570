package etcd

import (
	"bufio"
	"cmp"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/process"
)

// targets are what is compared with etcd, or used in its place:
//
//	dev          ledgerd dev
//	raft, comet  three members with this engine; each command goes to another member
//	etcd         a second etcd: a judge that refuses it is wrong
var targets = strings.Fields(cmp.Or(os.Getenv("LEDGERD_ETCD_TARGETS"), "dev"))

// A server answers etcd's clients.
type server struct {
	name      string
	addresses []string // host:port of each member
}

// startReference starts an etcd with an empty store, or with the store in dir.
func startReference(t testing.TB, dir string) *server {
	t.Helper()
	m := newCluster(t, 1)[0]
	m.dir = cmp.Or(dir, m.dir)
	m.start()
	m.ready()
	return &server{"etcd", []string{m.address}}
}

// start starts a target.
func start(t testing.TB, target string) *server {
	t.Helper()
	switch target {
	case "etcd":
		return startReference(t, "")
	case "dev":
		s := &server{"ledgerd", []string{process.FreeAddress(t)}}
		process.Dev(t, process.Binary(t), t.TempDir(), "--kv", s.addresses[0])
		return s
	}
	return startNetwork(t, target)
}

// startNetwork starts three members with an engine.
func startNetwork(t testing.TB, engine string) *server {
	t.Helper()
	cmd := exec.Command(process.Binary(t), "testnet", "up", "--dir", filepath.Join(t.TempDir(), "net"), "--nodes", "3", "--engine", engine, "--base-port", strconv.Itoa(process.FreePorts(t, 30)))
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Signal(os.Interrupt) // it ends its members
		_, _ = io.Copy(io.Discard, stdout)
		_ = cmd.Wait()
	})
	s := &server{name: "ledgerd with " + engine}
	for lines := bufio.NewScanner(stdout); len(s.addresses) < 3 && lines.Scan(); {
		if _, address, found := strings.Cut(lines.Text(), "kv=http://"); found {
			s.addresses = append(s.addresses, strings.Fields(address)[0])
		}
	}
	require.Len(t, s.addresses, 3, "the network ended before it was ready")
	return s
}
