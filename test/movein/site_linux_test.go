package movein

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A site is an operator's shell, beside a network of three members. Their addresses on loopback
// replace 10.0.0.1 to 10.0.0.3 in each command. The first member has the home ./node.
type site struct {
	*testing.T
	dir, prefix string
	env         []string
	nodes       []*process.Process
}

// newSite needs some programs in LEDGERD_CONDA, or where .ci/install puts them.
func newSite(t *testing.T, programs ...string) *site {
	conda := filepath.Join(cmp.Or(os.Getenv("LEDGERD_CONDA"), process.Bin(t, "conda")), "bin")
	for _, name := range programs {
		testenv.Need(t, filepath.Join(conda, name))
	}
	s := &site{T: t, dir: t.TempDir(), prefix: fmt.Sprintf("127.%d.%d.", 1+rand.N(250), rand.N(250))}
	s.env = []string{"HOME=" + s.dir, "PATH=" + filepath.Dir(process.Binary(t)) + ":" + conda + ":" + os.Getenv("PATH")}
	return s
}

// found starts the network with the ledger and an application.
func (s *site) found(app string) {
	homes := []string{"node", "node2", "node3"}
	for i, home := range homes {
		s.run(fmt.Sprintf("ledgerd card --home %s --name %[1]s --host 10.0.0.%d > %[1]s.card", home, i+1))
	}
	out := strings.Fields(s.run("ledgerd genesis *.card --apps " + app))
	for _, home := range homes {
		s.nodes = append(s.nodes, s.start("env LEDGERD_KV_PROGRESS_INTERVAL=5s ledgerd start --genesis genesis.json --fingerprint "+out[len(out)-1]+" --home "+home))
	}
	for _, home := range homes {
		s.await("ledgerd clients list --home " + home)
	}
}

func (s *site) command(script string) *exec.Cmd {
	cmd := exec.Command("bash", "-euo", "pipefail", "-c", strings.ReplaceAll(script, "10.0.0.", s.prefix))
	cmd.Dir, cmd.Env = s.dir, s.env
	return cmd
}

// try returns the output of a script. The error has its messages.
func (s *site) try(script string) (string, error) {
	out, err := s.command(script).Output()
	if exit, ok := err.(*exec.ExitError); ok {
		err = fmt.Errorf("%s: %w: %s%s", script, err, out, exit.Stderr)
	}
	return strings.TrimSpace(string(out)), err
}

func (s *site) run(script string) string {
	s.Helper()
	out, err := s.try(script)
	require.NoError(s, err)
	return out
}

func (s *site) refuses(script, reason string) {
	s.Helper()
	_, err := s.try(script)
	require.ErrorContains(s, err, reason)
}

// await repeats a script until it succeeds.
func (s *site) await(script string) (out string) {
	s.Helper()
	testenv.Retry(s, script, func() (err error) { out, err = s.try(script); return err })
	return out
}

func (s *site) start(program string) *process.Process {
	return process.Launch(s, nil, s.command("exec "+program))
}
