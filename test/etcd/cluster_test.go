package etcd

import (
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"ledgerd/test/internal/etcd"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A member is an etcd that can be stopped and started again.
type member struct {
	*process.Process
	t       testing.TB
	program string // "": the server in etcd.Programs
	name    string
	dir     string
	address string // for clients
	peers   string // URL
	cluster string // the names and URLs of all members
}

// newCluster returns n members that have not started yet.
func newCluster(t testing.TB, n int) []*member {
	t.Helper()
	members, all := make([]*member, n), make([]string, n)
	for i := range members {
		m := &member{t: t, name: fmt.Sprintf("m%d", i), dir: t.TempDir(), address: testenv.FreeAddress(t), peers: "http://" + testenv.FreeAddress(t)}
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
	cmd := exec.Command(m.program, "--name", m.name, "--data-dir", m.dir, "--log-level", "warn",
		"--listen-client-urls", "http://"+m.address, "--advertise-client-urls", "http://"+m.address,
		"--listen-peer-urls", m.peers, "--initial-advertise-peer-urls", m.peers, "--initial-cluster", m.cluster)
	m.Process = process.Launch(m.t, nil, cmd)
}

// ready waits until the member serves.
func (m *member) ready() {
	m.t.Helper()
	testenv.Eventually(m.t, "etcd is ready", func() bool {
		resp, err := http.Get("http://" + m.address + "/health")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	})
}
