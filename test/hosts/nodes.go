package hosts

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// Flags returns the flags of `testnet init` and `log reconfigure` that choose the backing store.
func (h *Host) Flags() []string {
	flags := []string{"--engine", h.Driver.Name, "--param", "address=" + h.Address}
	for name, value := range h.Params {
		flags = append(flags, "--param", name+"="+value)
	}
	return flags
}

// Admit adds the backing store's login to the config.toml in a node's home.
func (h *Host) Admit(t testing.TB, home string) {
	t.Helper()
	path := filepath.Join(home, "config.toml")
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	text = fmt.Appendf(text, "\n[[host]]\naddress = %q\nuser = %q\npassword = %q\n", h.Address, h.User, h.Password)
	require.NoError(t, os.WriteFile(path, text, 0o600))
}
