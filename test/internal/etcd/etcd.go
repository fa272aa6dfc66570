// Package etcd runs programs of etcd for tests: the server, its commands and its robustness test.
package etcd

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/process"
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
	cmd   *exec.Cmd
	stdin io.Closer
	said  bytes.Buffer
	ended chan error
}

// verdict is how long the validation may take after the traffic has ended.
const verdict = 6 * time.Minute

// StartRobustness starts the test and returns when requests are under way. The package
// robustness explains the settings.
func StartRobustness(t testing.TB, settings ...string) *Robustness {
	t.Helper()
	r := &Robustness{t: t, cmd: exec.Command(Program(t, "robustness"), "-test.run", "TestRobustness"), ended: make(chan error, 1)}
	r.cmd.Env = append(os.Environ(), settings...)
	r.cmd.Dir = t.TempDir()
	var err error
	r.stdin, err = r.cmd.StdinPipe()
	require.NoError(t, err)
	out, err := r.cmd.StdoutPipe()
	require.NoError(t, err)
	r.cmd.Stderr = r.cmd.Stdout
	require.NoError(t, r.cmd.Start())
	t.Cleanup(func() { _ = r.cmd.Process.Kill() })
	recording := make(chan struct{})
	go func() {
		lines := bufio.NewScanner(out)
		lines.Buffer(nil, 64<<20)
		for lines.Scan() {
			if lines.Text() == "recording" {
				close(recording)
			}
			fmt.Fprintln(&r.said, lines.Text())
		}
		r.ended <- r.cmd.Wait()
	}()
	select {
	case <-recording:
	case err := <-r.ended:
		t.Fatalf("etcd's robustness test ended before it began: %v\n%s", err, &r.said)
	}
	return r
}

// Finish ends the traffic and returns the verdict: an error if the cluster broke a promise of etcd.
// It also returns an error if the search for an order of the requests took too long.
func (r *Robustness) Finish() error {
	r.t.Helper()
	_ = r.stdin.Close() // closed already if the test has ended by itself
	select {
	case err := <-r.ended:
		if err != nil {
			return fmt.Errorf("%w:\n%s", err, tail(r.said.String()))
		}
		if said := r.said.String(); strings.Contains(said, "\nno verdict after ") {
			return errors.New(tail(said))
		}
		r.t.Log(tail(r.said.String()))
		return nil
	case <-time.After(verdict):
		_ = r.cmd.Process.Kill()
		return fmt.Errorf("no verdict after %v: %w:\n%s", verdict, <-r.ended, tail(r.said.String()))
	}
}

// tail returns the last part of a text.
func tail(text string) string {
	const most = 6000
	return text[max(0, len(text)-most):]
}
