package kept

import (
	"archive/tar"
	"bytes"
	"cmp"
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// expected is the content of expected.json.
type expected struct {
	Rules   map[string]uint32      `json:"rules"`
	Engines []string               `json:"engines"`
	Homes   map[string][]stateHash `json:"homes"` // by the engine of the last segment
}

// A stateHash is a line of `ledgerd verify`.
type stateHash struct {
	App      string `json:"app"`
	LSN      uint64 `json:"lsn"`
	Replayed string `json:"replayed"`
}

const (
	// host is the address of the network's only member. The log has it, so it cannot be a free one.
	host         = "127.38.0.1"
	snapshotName = "snapshot"
	window       = 128 << 20 // of the compression; the homes repeat each other
)

// run runs a command that must succeed, and returns its output.
func run(t *testing.T, args ...string) string {
	t.Helper()
	out, messages, code := process.Run(t, process.Binary(t), args...)
	require.Zero(t, code, "%v:\n%s%s", args, out, messages)
	return out
}

// verify replays the log of a home, which must give the stored states.
func verify(t *testing.T, home string) (all []stateHash) {
	t.Helper()
	require.NoError(t, json.Unmarshal([]byte(run(t, "verify", "--json", "--home", home)), &all))
	return all
}

// writeKeys gives a home the keys of the network.
func writeKeys(t *testing.T, home string) {
	require.NoError(t, os.MkdirAll(home, 0o755))
	for _, name := range []string{"node.key", "consensus.key", "admin.key"} {
		seed := sha256.Sum256([]byte(name))
		der, err := x509.MarshalPKCS8PrivateKey(ed25519.NewKeyFromSeed(seed[:]))
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(filepath.Join(home, name), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), 0o600))
	}
}

// A node is the running member, with the addresses of its ports.
type node struct {
	*process.Node
	ports map[string]string // by the sections of config.toml
}

func start(t *testing.T, home string, flags ...string) node {
	t.Helper()
	n := node{ports: make(map[string]string)}
	cmd := exec.Command(process.Binary(t), append([]string{"start", "--home", home}, flags...)...)
	cmd.Env = append(os.Environ(), "LEDGERD_POSTGRES_SAME_USER=true", "LEDGERD_SQL_TRUST_LOCAL=true")
	for _, section := range []string{"rpc", "metrics", "apps", "kv", "sql", "topics", "zookeeper"} {
		n.ports[section] = testenv.FreeAddress(t)
		cmd.Env = append(cmd.Env, "LEDGERD_"+strings.ToUpper(section)+"_LISTEN="+n.ports[section])
	}
	n.Node = process.Start(t, cmd)
	return n
}

func (n node) reconfigure(t *testing.T, home string, changes ...string) string {
	t.Helper()
	return run(t, append([]string{"log", "reconfigure", "--rpc", n.URL, "--home", home, "--key", filepath.Join(home, "admin.key")}, changes...)...)
}

// An archive collects the files of a release.
type archive struct {
	packed bytes.Buffer
	zstd   *zstd.Encoder
	tar    *tar.Writer
}

func newArchive(t *testing.T) *archive {
	a, err := new(archive), error(nil)
	a.zstd, err = zstd.NewWriter(&a.packed, zstd.WithWindowSize(window), zstd.WithEncoderLevel(zstd.SpeedBestCompression))
	require.NoError(t, err)
	a.tar = tar.NewWriter(a.zstd)
	return a
}

// add adds a file or a directory under a name. It leaves out PostgreSQL's own files, which the snapshot has.
func (a *archive) add(t *testing.T, name, from string) {
	require.NoError(t, filepath.WalkDir(from, func(path string, entry fs.DirEntry, err error) error {
		header := tar.Header{Name: name + strings.TrimPrefix(path, from), Typeflag: tar.TypeDir, Mode: 0o755}
		var content []byte
		switch {
		case err != nil:
			return err
		case entry.Name() == "state.server":
			return fs.SkipDir
		case !entry.IsDir():
			content, err = os.ReadFile(path)
			header.Typeflag, header.Mode, header.Size = tar.TypeReg, 0o600, int64(len(content))
		}
		if err = cmp.Or(err, a.tar.WriteHeader(&header)); err == nil {
			_, err = a.tar.Write(content)
		}
		return err
	}))
}

func (a *archive) write(t *testing.T, path string) {
	require.NoError(t, errors.Join(a.tar.Close(), a.zstd.Close()))
	require.NoError(t, os.WriteFile(path, a.packed.Bytes(), 0o644))
}

// unpack writes the homes and the snapshot of a release to dir, and gives each home its keys.
func unpack(t *testing.T, release, dir string) expected {
	want := expectedOf(t, release)
	extract(t, filepath.Join(release, "data.tar.zst"), dir)
	for home := range want.Homes {
		writeKeys(t, filepath.Join(dir, home))
	}
	return want
}

func extract(t *testing.T, archive, dir string) {
	file, err := os.Open(archive)
	require.NoError(t, err)
	defer file.Close()
	packed, err := zstd.NewReader(file, zstd.WithDecoderMaxWindow(window))
	require.NoError(t, err)
	defer packed.Close()
	for files := tar.NewReader(packed); ; {
		header, err := files.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		require.NoError(t, err)
		path := filepath.Join(dir, header.Name)
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
		if header.Typeflag == tar.TypeDir {
			require.NoError(t, os.MkdirAll(path, 0o755))
			continue
		}
		content, err := io.ReadAll(files)
		require.NoError(t, cmp.Or(err, os.WriteFile(path, content, 0o600)))
	}
}

func expectedOf(t *testing.T, release string) (want expected) {
	text, err := os.ReadFile(filepath.Join(release, "expected.json"))
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(text, &want))
	return want
}

// releases returns the directories of testdata.
func releases(t *testing.T) []string {
	all, err := filepath.Glob("testdata/v*")
	require.NoError(t, err)
	require.NotEmpty(t, all)
	return slices.Sorted(slices.Values(all))
}
