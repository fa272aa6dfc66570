package etcd

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/etcd"
	"ledgerd/test/internal/process"
)

// A member is an etcd that can be stopped and started again.
type member struct {
	t       testing.TB
	program string // "": the server in etcd.Programs
	name    string
	dir     string
	address string // for clients
	peers   string // URL
	cluster string // the names and URLs of all members
	cmd     *exec.Cmd
	log     *os.File
}

// newCluster returns n members that have not started yet.
func newCluster(t testing.TB, n int) []*member {
	t.Helper()
	members, all := make([]*member, n), make([]string, n)
	for i := range members {
		m := &member{t: t, name: fmt.Sprintf("m%d", i), dir: t.TempDir(), address: process.FreeAddress(t), peers: "http://" + process.FreeAddress(t)}
		log, err := os.Create(filepath.Join(t.TempDir(), "log"))
		require.NoError(t, err)
		m.log = log
		members[i], all[i] = m, m.name+"="+m.peers
	}
	for _, m := range members {
		m.cluster = strings.Join(all, ",")
	}
	return members
}

func (m *member) start() {
	m.t.Helper()
	if m.program == "" {
		m.program = etcd.Program(m.t, "server")
	}
	m.cmd = exec.Command(m.program, "--name", m.name, "--data-dir", m.dir, "--log-level", "warn",
		"--listen-client-urls", "http://"+m.address, "--advertise-client-urls", "http://"+m.address,
		"--listen-peer-urls", m.peers, "--initial-advertise-peer-urls", m.peers, "--initial-cluster", m.cluster)
	m.cmd.Stderr = m.log
	require.NoError(m.t, m.cmd.Start())
	m.t.Cleanup(m.kill)
}

// ready waits until the member serves.
func (m *member) ready() {
	m.t.Helper()
	healthy := func() bool {
		resp, err := http.Get("http://" + m.address + "/health")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	}
	for deadline := time.Now().Add(process.Patience); !healthy(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			said, _ := os.ReadFile(m.log.Name())
			m.t.Fatalf("etcd is not ready after %v:\n%s", process.Patience, said)
		}
	}
}

func (m *member) signal(s syscall.Signal) {
	m.t.Helper()
	require.NoError(m.t, m.cmd.Process.Signal(s))
}

// kill ends the member with SIGKILL, if it still runs.
func (m *member) kill() {
	_ = m.cmd.Process.Kill()
	_ = m.cmd.Wait()
}
