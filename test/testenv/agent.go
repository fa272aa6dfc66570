package testenv

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// SSHAgent runs OpenSSH's agent without keys until the test ends, and returns the value for SSH_AUTH_SOCK.
func SSHAgent(t testing.TB) string {
	program := Need(t, "ssh-agent")
	dir, err := os.MkdirTemp("", "agent") // the path of a socket must be short
	require.NoError(t, err)
	socket := filepath.Join(dir, "socket")
	agent := exec.Command(program, "-D", "-a", socket)
	says, err := agent.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, agent.Start())
	t.Cleanup(func() { _, _, _ = agent.Process.Kill(), agent.Wait(), os.RemoveAll(dir) })
	_, err = says.Read(make([]byte, 1)) // it speaks once it listens
	require.NoError(t, err)
	return socket
}
