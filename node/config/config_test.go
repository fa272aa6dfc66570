package config

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

var nodeKey = strings.Repeat("ab", 32)

// sample has a setting of each kind.
type sample struct {
	Name  string        `setting:"name" range:"a|b\"\a"`
	File  string        `setting:"file,file"`
	On    bool          `setting:"on"`
	Size  int           `setting:"size,bytes" range:"0B..1GiB"`
	Pause time.Duration `setting:"pause"`
	Inner struct {
		Count uint64   `setting:"count"`
		List  []string `setting:"list"`
	} `section:"inner"`
}

func withSample(s *sample) *Config {
	c := Default()
	c.Add("sample", "A sample.", s)
	return c
}

// TestRoundTrip: Load reads what TOML has written, and puts the directory before a file.
func TestRoundTrip(t *testing.T) {
	written, read := &sample{Name: "a"}, &sample{Name: "a"}
	c := withSample(written)
	for key, text := range map[string]string{
		"sample.name": "b\"\a", "sample.file": "f", "sample.on": "true", "sample.size": "3KiB", "sample.pause": "90m", "inner.count": "7", "inner.list": "x, y",
	} {
		require.NoError(t, c.Set(key, text))
	}
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "config.toml"), c.TOML(), 0o600))
	require.NoError(t, withSample(read).Load(filepath.Join(dir, "config.toml"), nil))
	written.File = filepath.Join(dir, "f")
	require.Equal(t, written, read)
	require.Equal(t, 3<<10, read.Size)
	require.PanicsWithValue(t, "config: setting sample.name: it is declared twice", func() { c.Add("sample", "", read) })
}

func TestPeers(t *testing.T) {
	c, err := parse([]byte("[peer]\nobservers = [\"" + nodeKey + "\"]\nbootstrap = [\"0x" + nodeKey + "@[::1]:9000\"]"))
	require.NoError(t, err)
	key := ed25519.PublicKey(bytes.Repeat([]byte{0xab}, 32))
	require.Equal(t, []ed25519.PublicKey{key}, c.Peer.ObserverKeys())
	require.Equal(t, []consensus.Member{{NodeKey: key, PeerAddress: "[::1]:9000"}}, c.Peer.BootstrapNodes())
	require.Equal(t, nodeKey+"@[::1]:9000", PeerAddress{key, "[::1]:9000"}.String())
}

func TestByteSize(t *testing.T) {
	for text, want := range map[string]consensus.ByteSize{"0B": 0, "1B": 1, "1023B": 1023, "1KiB": 1024, "5 MiB": 5 << 20, "3GiB": 3 << 30} {
		got, err := consensus.ParseByteSize(text)
		require.NoError(t, err, text)
		require.Equal(t, want, got)
		again, err := consensus.ParseByteSize(got.String())
		require.NoError(t, err)
		require.Equal(t, want, again)
	}
	for _, text := range []string{"", "5", "MiB", "-1MiB", "1.5MiB", "5mib", "5 MB", "9223372036854775807KiB"} {
		_, err := consensus.ParseByteSize(text)
		require.Error(t, err, text)
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte("[rpc]\nlisten = \"127.0.0.1:1\""))
	f.Add(Default().TOML())
	f.Add([]byte("[node]\nname = \"a\\u0007\\u0022\\u005c\""))
	f.Add([]byte("rpc = { listen = [[1]] }\n[[pool]]\nx = 1979-05-27"))
	f.Fuzz(func(t *testing.T, data []byte) {
		c, err := parse(data)
		if err != nil {
			return
		}
		back, err := parse(c.TOML())
		if err != nil {
			t.Fatalf("what was accepted is not accepted when written again: %v\n%s", err, c.TOML())
		}
		if string(back.TOML()) != string(c.TOML()) {
			t.Fatalf("writing is not stable:\n%s\n%s", c.TOML(), back.TOML())
		}
	})
}

// parse is like Load, but reads the file from memory and ignores the environment.
func parse(data []byte) (*Config, error) {
	c := withSample(&sample{Name: "a"})
	return c, errors.Join(c.parse(data), c.Validate())
}
