package setup

import (
	"errors"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/guide"
	"ledgerd/test/internal/netns"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// page returns the commands under a heading of the page, each with its prompt.
func page(t *testing.T, heading string) (commands []string) {
	for line := range strings.SplitSeq(guide.Section(t, "docs/first-network.md", heading), "\n") {
		if command, ok := strings.CutPrefix(line, "    "); ok {
			require.Regexp(t, `^[a-e]\$ (ledgerd|etcdctl|curl) [^;&|(]*$`, command, "one command, and no editor")
			commands = append(commands, command)
		}
	}
	require.NotEmpty(t, commands, heading)
	return commands
}

// A world has the hosts a, b, … at 10.0.0.1, 10.0.0.2, …, each with its own directory.
type world struct {
	*netns.Network
	t           *testing.T
	bin         string
	dirs        []string
	nodes       map[byte]*process.Process
	starting    []*process.Process // not yet known to be ready
	fingerprint string
	env         map[string]string // further variables of all commands; DIR in a value stands for the host's directory
}

func newWorld(t *testing.T, hosts int) *world {
	testenv.NotShort(t)
	network, err := netns.New(netip.MustParsePrefix("10.0.0.0/24"), hosts)
	if errors.Is(err, netns.ErrUnavailable) {
		testenv.Missing(t, "%v", err)
	}
	require.NoError(t, err)
	t.Cleanup(func() { network.Close() })
	w := &world{Network: network, t: t, bin: t.TempDir(), nodes: make(map[byte]*process.Process), env: make(map[string]string)}
	for range hosts {
		w.dirs = append(w.dirs, postgres.TempDir(t))
	}
	w.install("ledgerd", process.Binary(t))
	return w
}

func (w *world) install(name, program string) {
	program, err := filepath.Abs(program)
	require.NoError(w.t, errors.Join(err, os.Symlink(program, filepath.Join(w.bin, name))))
}

// file returns the path of a file in a host's home.
func (w *world) file(host byte, name string) string {
	return filepath.Join(w.dirs[host-'a'], "node", name)
}

func (w *world) launch(command string) *process.Process {
	host, cmd := int(command[0]-'a'), exec.Command("/bin/sh", "-c", "exec "+command[3:])
	cmd.Dir, cmd.Env = w.dirs[host], []string{"PATH=" + w.bin, "FINGERPRINT=" + w.fingerprint}
	for name, value := range w.env {
		cmd.Env = append(cmd.Env, name+"="+strings.ReplaceAll(value, "DIR/", cmd.Dir+"/"))
	}
	return process.Launch(w.t, w.Host(host), cmd)
}

// run runs commands that must succeed, and returns the output of the last. Nodes stay in the background.
func (w *world) run(commands ...string) (output string) {
	w.t.Helper()
	for _, command := range commands {
		if !strings.Contains(command, "$ ledgerd start ") {
			output = w.ends(0, command)
			continue
		}
		w.nodes[command[0]] = w.launch(command)
		w.starting = append(w.starting, w.nodes[command[0]])
	}
	return output
}

// ends runs a command that must end with a code, after the started nodes are ready.
func (w *world) ends(code int, command string) string {
	w.t.Helper()
	for _, node := range w.starting {
		w.says(node, "ready http=https://")
	}
	w.starting = nil
	p := w.launch(command)
	require.Equal(w.t, code, p.Wait(w.t, 2*testenv.Timeout), "%s\n%s", command, p.Stderr())
	if found := regexp.MustCompile(`(?m)^fingerprint +(\w+)$`).FindStringSubmatch(p.Stderr()); found != nil {
		w.fingerprint = found[1]
	}
	if found := regexp.MustCompile(`requests sign (\w{64})`).FindStringSubmatch(p.Stderr()); found != nil {
		w.env["REQUEST"] = found[1]
	}
	w.send(w.dirs[command[0]-'a'])
	return p.Stderr()
}

func (w *world) says(p *process.Process, text string) {
	w.t.Helper()
	testenv.Eventually(w.t, "the message "+text, func() bool { return strings.Contains(p.Stderr(), text) })
}

// send copies a host's files to all hosts, except for its home.
func (w *world) send(from string) {
	files, _ := filepath.Glob(filepath.Join(from, "*.*"))
	for _, file := range files {
		if filepath.Ext(file) == ".key" { // of a client
			continue
		}
		text, err := os.ReadFile(file)
		require.NoError(w.t, err)
		require.NotContains(w.t, string(text), "PRIVATE")
		for _, dir := range w.dirs {
			require.NoError(w.t, os.WriteFile(filepath.Join(dir, filepath.Base(file)), text, 0o644))
		}
	}
}

// signed returns the flags with which three administrators sign.
func (w *world) signed() string {
	return " --key " + w.file('a', "admin.key") + " --key " + w.file('b', "admin.key") + " --key " + w.file('c', "admin.key")
}

// until repeats a command until its output matches a pattern.
func (w *world) until(command, pattern string) {
	w.t.Helper()
	testenv.Retry(w.t, command+" prints "+pattern, func() error {
		p := w.launch(command)
		if p.Wait(w.t, testenv.Timeout); !regexp.MustCompile(pattern).MatchString(p.Stderr()) {
			return errors.New(p.Stderr())
		}
		return nil
	})
}

// configure replaces a text in a host's config.toml.
func (w *world) configure(host byte, old, next string) {
	text, err := os.ReadFile(w.file(host, "config.toml"))
	require.NoError(w.t, err)
	require.Contains(w.t, string(text), old)
	require.NoError(w.t, os.WriteFile(w.file(host, "config.toml"), []byte(strings.Replace(string(text), old, next, 1)), 0o644))
}
