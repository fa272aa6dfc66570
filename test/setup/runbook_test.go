package setup

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/guide"
	"ledgerd/test/testenv"
)

// A runbook follows a guide on the first network under CometBFT. The test fails
// unless it has run each block of commands.
type runbook struct {
	*world
	blocks  map[string][][]string // by heading
	unread  map[string]bool       // the blocks that have not run, by heading and index
	places  map[byte]string       // each host's /mnt/backup
	safe    string                // the directory of the prompt safe$
	lsn, id string                // $LSN and $ID
	moved   byte                  // 4 once the members a to d are on the hosts e to h
}

func openRunbook(t *testing.T, page string, hosts int) *runbook {
	r := readRunbook(t, page)
	r.world = found(t, "comet", hosts)
	return r
}

// readRunbook returns a runbook that still needs its world.
func readRunbook(t *testing.T, page string) *runbook {
	r := &runbook{blocks: map[string][][]string{}, unread: map[string]bool{}, places: map[byte]string{}, safe: t.TempDir()}
	text, heading := strings.ReplaceAll(guide.Text(t, page), "\\\n", ""), ""
	require.Equal(t, 2*(strings.Count(text, "```toml")+strings.Count(text, "```text")), strings.Count(text, "```"), "a fenced block would not run")
	require.NotRegexp(t, "`ledgerd [^`\n]*--home", text, "a command within a sentence would not run")
	for paragraph := range strings.SplitSeq(text, "\n\n") {
		var block []string
		for line := range strings.Lines(paragraph) {
			if strings.HasPrefix(line, "#") {
				heading = strings.Trim(line, "# \n")
			} else if strings.HasPrefix(line, "    ") {
				require.Regexp(t, `^ +([a-f]|all|safe)\$ [^;|(]*$`, line)
				block = append(block, strings.TrimSpace(line))
			}
		}
		if block != nil {
			r.unread[fmt.Sprint(heading, len(r.blocks[heading]))] = true
			r.blocks[heading] = append(r.blocks[heading], block)
		}
	}
	for _, host := range []byte("abcd") {
		r.places[host] = t.TempDir()
	}
	t.Cleanup(func() {
		require.True(t, t.Failed() || t.Skipped() || len(r.unread) == 0, "commands of %s have not run: %v", page, r.unread)
	})
	return r
}

// block returns commands that the caller must run.
func (r *runbook) block(heading string, i int) []string {
	require.Less(r.t, i, len(r.blocks[heading]), heading)
	delete(r.unread, fmt.Sprint(heading, i))
	return r.blocks[heading][i]
}

// follow runs blocks under a heading, and returns the output of the last command.
func (r *runbook) follow(heading string, blocks ...int) (output string) {
	for _, i := range blocks {
		output = r.do(r.block(heading, i)...)
	}
	return output
}

// expand returns a command for each host of its prompt. The safe is a directory on the host a.
func (r *runbook) expand(command string) (all []string) {
	hosts, command, _ := strings.Cut(command, "$ ")
	for _, host := range []byte(strings.NewReplacer("all", "abcd", "safe", "a").Replace(hosts)) {
		values := strings.NewReplacer("/mnt/backup", r.places[host], "$LSN", r.lsn, "$ID", r.id, "offline.key", r.safe+"/offline.key")
		all = append(all, fmt.Sprintf("%c$ %s", host+r.moved, values.Replace(command)))
	}
	return all
}

func (r *runbook) do(commands ...string) (output string) {
	for _, command := range commands {
		r.t.Log(command)
		output = r.run(r.expand(command)...)
		if id := regexp.MustCompile(`--recovery (\w+)`).FindStringSubmatch(output); id != nil {
			r.id = id[1]
		}
	}
	return output
}

func (r *runbook) await(command, pattern string) {
	for _, command := range r.expand(command) {
		r.until(command, pattern)
	}
}

func (r *runbook) halt(hosts string) {
	for _, host := range []byte(hosts) {
		r.nodes[host+r.moved].Terminate(r.t)
	}
}

// erase removes files from the directories of hosts.
func (r *runbook) erase(hosts string, patterns ...string) {
	for _, host := range []byte(hosts) {
		for _, pattern := range patterns {
			files, _ := filepath.Glob(filepath.Join(r.dirs[host-'a'], pattern))
			for _, file := range files {
				require.NoError(r.t, os.RemoveAll(file))
			}
		}
	}
}

func (r *runbook) loseDisks(hosts string) {
	for _, host := range []byte(hosts) {
		r.nodes[host+r.moved].Kill()
	}
	r.erase(hosts, "node/data", "node/local", "node/snapshots")
}

// backUp restarts members that have a backup.key with the settings of docs/backup.md.
func (r *runbook) backUp(hosts string) {
	r.halt(hosts)
	for _, host := range []byte(hosts) {
		r.configure(host, "[backup]", strings.ReplaceAll(guide.Block(r.t, "docs/backup.md", "[backup]"), "/mnt/backup", r.places[host]))
	}
	r.do(hosts + "$ ledgerd start --home node")
}

// write adds a client, and waits until the backups of hosts have it.
func (r *runbook) write(client, hosts string) {
	r.await("a$ ledgerd log status --home node", "this node orders")
	r.do("a$ ledgerd clients add " + client + " kv:read --home node --timeout 1m")
	tail, err := strconv.Atoi(regexp.MustCompile(`\d+`).FindString(r.do("a$ ledgerd log tail --home node")))
	require.NoError(r.t, err)
	for _, host := range []byte(hosts) {
		testenv.Eventually(r.t, "the backup has "+client, func() bool { return r.backupEnd(host) >= tail-1 })
	}
	r.lsn = strconv.Itoa(tail - 1)
}

// backupEnd returns the last LSN of a host's backup, or 0 unless it is sound.
func (r *runbook) backupEnd(host byte) int {
	p := r.launch(string(host+r.moved) + "$ ledgerd backup verify --home node --json 2>/dev/null")
	if p.Wait(r.t, testenv.Timeout) != 0 {
		return 0
	}
	var report struct {
		Timelines []struct{ To struct{ LSN int } }
	}
	require.NoError(r.t, json.Unmarshal([]byte(p.Stderr()), &report))
	return report.Timelines[len(report.Timelines)-1].To.LSN
}

// serves checks that hosts vote and have a client, and returns the clients of the last one.
func (r *runbook) serves(hosts, client string) string {
	r.await(hosts+"$ ledgerd log status --home node", "this node orders")
	r.await(hosts+"$ ledgerd clients list --home node", client)
	return r.do(hosts[len(hosts)-1:] + "$ ledgerd clients list --home node")
}
