package process

import (
	"cmp"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/rpc/logapi"
)

// Command returns a command of ledgerd that runs in the cluster's directory, so that its arguments may
// be paths such as admin.key or node0. It does not get the cluster's Env and Wrapper.
func (c *Cluster) Command(args ...string) *exec.Cmd {
	cmd := exec.Command(c.Binary, args...)
	if path, err := filepath.Abs(cmd.Path); err == nil {
		cmd.Path = path
	}
	cmd.Dir = c.Dir
	return cmd
}

// Run runs a [Cluster.Command] that ends by itself. If the arguments have --rpc with the URL of a node,
// the command runs on that node's host.
func (c *Cluster) Run(args ...string) (stdout, stderr string, code int) {
	c.T.Helper()
	var host Host
	for _, r := range c.Nodes {
		if i := slices.Index(args, r.HTTP); i > 0 && args[i-1] == "--rpc" {
			host = r.Host
		}
	}
	return run(c.T, host, c.Command(args...))
}

// Must is Run for a command that must succeed. It returns the standard output.
func (c *Cluster) Must(args ...string) string {
	c.T.Helper()
	stdout, stderr, code := c.Run(args...)
	require.Zero(c.T, code, "%v:\n%s%s", args, stdout, stderr)
	return stdout
}

// Refused is Run for a command that must fail. It returns the standard output and error.
func (c *Cluster) Refused(args ...string) string {
	c.T.Helper()
	stdout, stderr, code := c.Run(args...)
	require.NotZero(c.T, code, "%v:\n%s%s", args, stdout, stderr)
	return stdout + stderr
}

// Card returns the node's card, which `log reconfigure --add` takes. The flags are for `ledgerd card`.
func (r *Replica) Card(flags ...string) string {
	r.cluster.T.Helper()
	return strings.TrimSpace(r.cluster.Must(append([]string{"card", "--home", r.Home}, flags...)...))
}

// A State is what `ledgerd verify` has found in one application.
type State struct {
	App    string
	LSN    consensus.LSN // the last that it has applied
	Stored string        // its state hash
	Equal  bool
}

// Verify stops running nodes and replays their logs. Each application must have the state hash of
// the replay, and the same one on all nodes that have stopped at one LSN. It returns the states of each node.
func (c *Cluster) Verify(nodes ...*Replica) (all [][]State) {
	c.T.Helper()
	for _, r := range c.orAll(nodes) {
		r.Terminate(c.T)
	}
	hashes := make(map[State]string)
	for _, r := range c.orAll(nodes) {
		var states []State
		out := c.Must("verify", "--home", r.Home, "--json")
		require.NoError(c.T, json.Unmarshal([]byte(out), &states), out)
		for _, s := range states {
			require.True(c.T, s.Equal, out)
			at := State{App: s.App, LSN: s.LSN}
			hashes[at] = cmp.Or(hashes[at], s.Stored)
			require.Equal(c.T, hashes[at], s.Stored, "%s at lsn %d on %s", s.App, s.LSN, r.Name)
		}
		all = append(all, states)
	}
	return all
}

// A Switch is the result of `ledgerd log reconfigure`.
type Switch struct {
	Epoch, Base        logapi.Quantity
	GapMilliseconds    float64
	Switched, Complete bool
	Ready, CaughtUp    []string // names of members
}

// Reconfigure is [Replica.Reconfigure] at the first node that runs, which must not be paused or cut off.
func (c *Cluster) Reconfigure(flags ...string) Switch {
	c.T.Helper()
	i := slices.IndexFunc(c.Nodes, (*Replica).runs)
	require.NotEqual(c.T, -1, i, "no node runs")
	return c.reconfigure(c.Nodes[i], flags)
}

// Reconfigure asks the node for a new segment, such as one with "--engine", "paxos". The command must
// succeed.
func (r *Replica) Reconfigure(flags ...string) Switch {
	r.cluster.T.Helper()
	return r.cluster.reconfigure(r, flags)
}

func (c *Cluster) reconfigure(at *Replica, flags []string) (s Switch) {
	c.T.Helper()
	stdout := c.Must(append(at.Reconfiguration(flags...), "--json")...)
	require.NoError(c.T, json.Unmarshal([]byte(stdout), &s), stdout)
	return s
}

// Reconfiguration returns the arguments of `ledgerd log reconfigure` at the node, with the
// administrator's key.
func (r *Replica) Reconfiguration(flags ...string) []string {
	return append([]string{"log", "reconfigure", "--rpc", r.HTTP, "--key", r.cluster.Path("admin.key")}, flags...)
}

// RecoveryStatus writes `log recover status` of a stopped node to a file, and returns the flag of
// [Cluster.Propose] that names the file.
func (r *Replica) RecoveryStatus(flags ...string) []string {
	c := r.cluster
	c.T.Helper()
	file, text := c.Path(r.Name+".status"), c.Must(append([]string{"log", "recover", "status", "--json", "--home", r.Home}, flags...)...)
	require.NoError(c.T, os.WriteFile(file, []byte(text), 0o600))
	return []string{"--status", file}
}

// Propose runs `log recover propose` with flags, and signs the recovery. It returns the proposal's text,
// and a function for the arguments of `log recover apply` at a node, with further flags such as --yes.
func (c *Cluster) Propose(flags ...string) (said string, apply func(at *Replica, flags ...string) []string) {
	c.T.Helper()
	file := filepath.Join(c.T.TempDir(), "recovery.json")
	said = c.Must(append([]string{"log", "recover", "propose", "--out", file}, flags...)...)
	c.Must("keys", "sign", file, "--key", "admin.key", "--out", file+".sig")
	return said, func(at *Replica, flags ...string) []string {
		return append([]string{"log", "recover", "apply", "--home", at.Home, file, "--sig", file + ".sig", "--alone"}, flags...)
	}
}
