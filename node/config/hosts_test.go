package config

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

func loadHosts(t *testing.T, text string) (*Config, error) {
	c, dir := Default(), t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "secret"), []byte("hunter2\n"), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "config.toml"), []byte(text), 0o600))
	return c, c.Load(filepath.Join(dir, "config.toml"), nil)
}

func TestLoginIsBoundToItsAddress(t *testing.T) {
	c := Default()
	next, err := loadHosts(t, string(c.TOML())+"[[host]]\naddress = 'a:1/db'\nuser = 'u'\npassword_file = 'secret'\ntls = true")
	require.NoError(t, err)
	applied, _ := c.Reload(next)
	require.Equal(t, []string{"host"}, applied)
	login, err := c.Login("a:1/db")
	require.NoError(t, err)
	require.Equal(t, "hunter2", login.Password)
	require.NotNil(t, login.TLS)
	login, err = c.Login("a:1/other")
	require.ErrorIs(t, err, consensus.ErrNoLogin)
	require.Zero(t, login)
}

func TestBadHostsHideThePassword(t *testing.T) {
	for text, want := range map[string]string{
		"[host]\npassword = 'hunter2'":                        "two brackets",
		"[[host]]\npassword = hunter2":                        "not TOML",
		"[[host]]\naddress = 'u:hunter2@a:1'":                 "host[1].address",
		"[[host]]\naddress = 'a'\npasword = 'hunter2'":        "did you mean password?",
		"[[host]]\naddress = 'a'\npassword = ['hunter2']":     "want a string",
		"[[host]]\naddress = 'a'\npassword = 'hunter2'":       "needs a user",
		"[[host]]\ncredentials = 'hunter2'":                   `or "role"`,
		"[[host]]\naddress = 'a'\ncredentials = 'role'":       "only for a bucket",
		"[[host]]\naddress = 'a'\ncert = 'c'":                 "both cert and key",
		"[[host]]\naddress = 'a'\n[[host]]\naddress = 'a'\n#": "host[2].address",
	} {
		_, err := loadHosts(t, text)
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), "hunter")
	}
}
