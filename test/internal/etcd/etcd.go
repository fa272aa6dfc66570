// Package etcd runs programs of etcd for tests: the server, its commands and its robustness test.
package etcd

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// Program returns the path of a program of test/etcd/programs. `make etcd-programs` builds them.
func Program(t testing.TB, name string) string {
	t.Helper()
	path := process.Bin(t, "etcd/"+name)
	if _, err := os.Stat(path); err != nil {
		testenv.Missing(t, "bin/etcd/%s, which `make etcd-programs` builds", name)
	}
	return path
}

// A Robustness is a running robustness test of etcd. It sends requests to a cluster and records the
// answers, while the caller applies faults.
type Robustness struct {
	t     testing.TB
	test  *process.Process
	stdin io.Closer
}

// verdict is how long the validation may take after the traffic has ended.
const verdict = 6 * time.Minute

// StartRobustness starts the test and returns when requests are under way. The package
// robustness explains the settings.
func StartRobustness(t testing.TB, settings ...string) *Robustness {
	t.Helper()
	cmd := exec.Command(Program(t, "robustness"), "-test.run", "TestComplete|TestRobustness")
	cmd.Env, cmd.Dir = append(os.Environ(), settings...), t.TempDir()
	stdin, err := cmd.StdinPipe()
	require.NoError(t, err)
	test := process.Launch(t, nil, cmd)
	testenv.Eventually(t, "etcd's robustness test records", func() bool { return strings.Contains("\n"+test.Stderr(), "\nrecording\n") })
	return &Robustness{t, test, stdin}
}

// Outage calls a function during which the cluster cannot answer. The traffic pauses after the first
// seconds, because the search for an order would not end with more unanswered requests.
func (r *Robustness) Outage(during func()) {
	paused := make(chan error, 1)
	pause := time.AfterFunc(3*time.Second, func() { paused <- r.test.Cmd.Process.Signal(syscall.SIGSTOP) })
	defer func() {
		if !pause.Stop() {
			require.NoError(r.t, errors.Join(<-paused, r.test.Cmd.Process.Signal(syscall.SIGCONT)))
		}
	}()
	during()
}

// Finish ends the traffic and returns the verdict: an error if the cluster broke a promise of etcd.
// It also returns an error if the search for an order of the requests took too long.
func (r *Robustness) Finish() error {
	r.t.Helper()
	_ = r.stdin.Close() // closed already if the test has ended by itself
	code, said := r.test.Wait(r.t, verdict), r.test.Stderr()
	if code != 0 {
		return fmt.Errorf("exit code %d:\n%s", code, tail(said))
	}
	r.t.Log(tail(said))
	return nil
}

// tail returns the last part of a text.
func tail(text string) string {
	const most = 6000
	return text[max(0, len(text)-most):]
}
