package release

import (
	"debug/buildinfo"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/test/internal/guide"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// TestReproducible builds the release's commit again, in another directory and another environment.
func TestReproducible(t *testing.T) {
	testenv.Shard(t, "release")
	s := newShell(t).with("TZ=Asia/Tokyo", "LC_ALL=C.UTF-8", "CGO_CFLAGS=-O0", "GOAMD64=v3", "GOFIPS140=latest", "TMPDIR="+t.TempDir())
	if testenv.Full(false, true) { // compiles everything again, twice
		s = s.with("GOCACHE=" + t.TempDir())
	}
	commit := s.run("head -1 " + artifact(t, "BUILDINFO") + " | cut -d' ' -f3")
	s.run(`umask 077; git clone -q "$REPO" clone; cd clone; git checkout -q ` + commit + "; echo package stray > cmd/ledgerd/stray.go\n" + guide.Blocks(t, "docs/install.md", "Build a release")[0])
	require.Equal(t, s.run("cat "+artifact(t, "BUILDINFO")), s.run("cat clone/bin/release/BUILDINFO"), "Debian has changed between the builds")
	require.Equal(t, s.run("cat "+artifact(t, "SHA256SUMS")), s.run("cat clone/bin/release/SHA256SUMS"))
}

// TestArchives: all formats of an architecture have one binary, with cgo and with all licences. The
// binary of the other architecture makes a transaction under QEMU, with the libraries of its image.
func TestArchives(t *testing.T) {
	testenv.Shard(t, "release")
	for arch, qemu := range map[string]string{"amd64": "qemu-x86_64", "arm64": "qemu-aarch64"} {
		t.Run(arch, func(t *testing.T) {
			s := newShell(t, "umoci", "skopeo", qemu)
			s.run("tar -xz --strip-components 1 -f " + artifact(t, "*-linux-"+arch+".tar.gz") + "; dpkg-deb -x " + artifact(t, "*_"+arch+".deb") + " package")
			image := unpack(s, arch)
			for _, root := range []string{"package", image.root} {
				s.run(fmt.Sprintf("cmp ledgerd %s/usr/bin/ledgerd; cmp THIRD-PARTY-LICENSES %[1]s/usr/share/doc/ledgerd/THIRD-PARTY-LICENSES", root))
			}
			binary, licences := filepath.Join(s.dir, "ledgerd"), s.run("cat THIRD-PARTY-LICENSES")
			build, err := buildinfo.ReadFile(binary)
			require.NoError(t, err)
			for _, m := range build.Deps {
				require.True(t, strings.Contains(licences, "== "+m.Path+"@"+m.Version+": "), m.Path)
			}
			require.True(t, strings.Contains(licences, "GNU LESSER GENERAL PUBLIC LICENSE"))

			command := []string{binary}
			if arch != runtime.GOARCH {
				command = []string{qemu, "-L", image.root, binary}
				require.Contains(t, s.run(qemu+" -L "+image.root+" "+image.root+"/usr/lib/postgresql/15/bin/postgres --version"), "(PostgreSQL) 15")
			}
			var v cli.VersionInfo
			require.NoError(t, json.Unmarshal([]byte(s.run(strings.Join(command, " ")+" version --json")), &v))
			require.True(t, v.Cgo)
			require.Equal(t, "linux/"+arch, v.Platform)
			version, _, _ := strings.Cut(v.Version[1:], "-")
			require.Equal(t, "ledgerd "+version+" "+v.Revision, s.run("head -1 "+artifact(t, "BUILDINFO")))
			require.Equal(t, version, s.run("dpkg-deb --field "+artifact(t, "*_"+arch+".deb")+" Version"))

			n := process.Start(t, exec.Command(command[0], append(command[1:], "dev", "--http", "127.0.0.1:0")...))
			const payee = "0x0000000000000000000000000000000000000b0b"
			payers := []string{}
			require.NoError(t, n.Client.Client().Call(&payers, "eth_accounts"))
			require.NoError(t, n.Client.Client().Call(nil, "eth_sendTransaction", map[string]string{"from": payers[0], "to": payee, "value": "0x7"}))
			testenv.Eventually(t, "the transfer", func() bool {
				var balance string
				require.NoError(t, n.Client.Client().Call(&balance, "eth_getBalance", payee, "latest"))
				return balance == "0x7"
			})
			n.Terminate(t)
		})
	}
}

// TestFeedClients installs both clients from a clone, and reads an event with each.
func TestFeedClients(t *testing.T) {
	testenv.Shard(t, "release")
	s := newShell(t, "npm")
	s = s.with("CLONE="+s.dir+"/clone", "URL="+process.Dev(t, process.Binary(t), t.TempDir()).URL)
	s.run(`git clone -q "$REPO" clone; cp -r "$REPO/test/release/testdata/feed" app`)
	s.dir += "/app"
	install := guide.Blocks(t, "docs/feed.md", "Install")
	s.run("go mod init app\n" + install[0])
	require.Equal(t, "block", s.run(`go run . "$URL"`))
	s.run("npm init -y\n" + install[1] + "\ntest -f node_modules/@ledgerd/feed/dist/index.d.ts; test ! -L node_modules/@ledgerd/feed")
	require.Equal(t, "block", s.run(`node main.mjs "$URL"`))
}

// TestTour: the tour passes, and leaves neither files nor processes.
func TestTour(t *testing.T) {
	testenv.Shard(t, "release")
	s := newShell(t)
	s = s.with("LEDGERD_BIN="+process.Binary(t), "TMPDIR="+s.dir, fmt.Sprint("TOUR_PORT=", testenv.FreePorts(t, 60)))
	out := s.run(`"$REPO/testnet/tour.sh"`)
	t.Log(out)
	require.Contains(t, out, "The tour has passed.")
	require.Empty(t, s.run("ls -A"))
	require.Empty(t, s.run(`grep -ls "$TMPDIR/tmp\." /proc/[0-9]*/cmdline || true`))
}

// TestMetricsPage: the page, which comes from the source, describes each metric of a running node.
func TestMetricsPage(t *testing.T) {
	testenv.Shard(t, "release")
	s := newShell(t, "curl")
	network := process.Init(t, process.Binary(t), s.dir+"/net", 2, "--engine", "raft", "--apps", "kv,postgres,zookeeper,topics")
	network.Start()
	page := strings.ReplaceAll(s.run(`cat "$REPO/docs/reference/metrics.md"`), "_ENGINE_", "_raft_")
	scrape := s.run("curl --fail http://" + network.Addresses(testnet.PortMetrics)[0] + "/metrics")
	families := regexp.MustCompile(`# HELP (ledgerd_\w+) (.*)\n# TYPE \w+ (\w+)`).FindAllStringSubmatch(scrape, -1)
	require.Greater(t, len(families), 50)
	for _, f := range families {
		row := regexp.MustCompile("(?m)^\\| `" + f[1] + "` \\| (\\w+) \\| [^|]* \\| (.*) \\|$").FindStringSubmatch(page)
		require.NotNil(t, row, f[1])
		require.Equal(t, []string{f[3], f[2]}, row[1:], f[1])
	}
}
