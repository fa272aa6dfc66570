package zookeeper

import (
	"io"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/testenv"
)

// TestCommandLines gives the same commands to ZooKeeper's two command lines, once with a ZooKeeper
// and once with each target, and compares what they print.
func TestCommandLines(t *testing.T) {
	for _, c := range []struct {
		name, commands string
		last           string // printed with the last answer; "": the program waits for each answer
		program        func(t *testing.T, address string) *exec.Cmd
	}{
		{"zkCli", javaCommands, "", func(t *testing.T, address string) *exec.Cmd {
			return exec.CommandContext(t.Context(), zookeeper.Java(t), "-cp", zookeeper.Jar, "org.apache.zookeeper.ZooKeeperMain", "-waitforconnection", "-server", address)
		}},
		{"cli_mt", cCommands, "/tests/end: rc = ", func(t *testing.T, address string) *exec.Cmd {
			program := testenv.Need(t, "/usr/lib/zookeeper/bin/cli_mt")
			return exec.CommandContext(t.Context(), program, "-h", address)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.name == "zkCli" { // three Java machines
				testenv.ShardOnly(t)
			}
			run := func(address string) string {
				return sortedLines(strings.ReplaceAll(command(t, c.program(t, address), c.commands, c.last), address, "ADDRESS"))
			}
			want := run(zookeeper.Start(t, 1)[0].Address)
			require.Contains(t, want, "/tests")
			for _, target := range targets {
				t.Run(target, func(t *testing.T) {
					require.Equal(t, want, run(connectString(start(t, target))))
				})
			}
		})
	}
}

// mainThread matches the lines of cli_mt's main thread. Its other thread prints a line in several
// pieces, so these may land in the middle of one.
var mainThread = regexp.MustCompile(`(Creating \[|Error -\d+ for |session Id = |Quitting\.\.\.).*\n`)

// sortedLines returns a program's masked output in a form that does not depend on the turns of its threads.
func sortedLines(printed string) string {
	printed = strings.Join(mainThread.FindAllString(printed, -1), "") + mainThread.ReplaceAllString(printed, "")
	return strings.Join(slices.Sorted(strings.SplitSeq(mask(printed), "\n")), "\n")
}

func TestSortedLines(t *testing.T) {
	const event, failure = "Watcher SESSION_EVENT state = CONNECTED_STATE", "Error -101 for /tests/later\n"
	require.Equal(t, failure+event, strings.TrimSpace(sortedLines(event+failure+"\n")))
}

// command gives commands to a program, and returns what it prints. The program has to quit only after
// it has printed last, since it drops the answers that are still missing then.
func command(t *testing.T, program *exec.Cmd, commands, last string) string {
	t.Helper()
	in, err := program.StdinPipe()
	require.NoError(t, err)
	var out testenv.Buffer
	program.Stdout, program.Stderr = &out, &out
	require.NoError(t, program.Start())
	_, err = io.WriteString(in, commands)
	require.NoError(t, err)
	require.Eventually(t, func() bool { return strings.Contains(out.String(), last) }, time.Minute, time.Millisecond, "%q is printed", last)
	_, err = io.WriteString(in, "quit\n")
	require.NoError(t, err)
	require.NoError(t, program.Wait(), "%v", &out)
	return out.String()
}

// masks has what differs between two ZooKeepers: ids, times and the sizes of zxids.
var masks = []struct {
	pattern *regexp.Regexp
	with    string
}{
	{regexp.MustCompile(`(?m)^SLF4J: .*\n`), ""},
	{regexp.MustCompile(`\nWATCHER::\n\nWatchedEvent state:Closed type:None path:null\n`), ""}, // if the program has not ended before
	{regexp.MustCompile(`(?i)\b([cmp]Zxid ?= ?)(0x)?[0-9a-f]+`), "${1}ZXID"},
	{regexp.MustCompile(`(?m)([cm]time ?= ?).*`), "${1}TIME"},
	{regexp.MustCompile(`time = [0-9]+ msec\n`), ""},
	{regexp.MustCompile(`(?i)(ephemeralOwner = |session id: |session Id = )(0x)?[1-9a-f][0-9a-f]+`), "${1}SESSION"},
}

func mask(text string) string {
	for _, p := range masks {
		text = p.pattern.ReplaceAllString(text, p.with)
	}
	return text
}

const javaCommands = `create /tests "of the command line"
create -e /tests/ephemeral a
create -s /tests/sequential- b
create -e -s /tests/both- c
create -c /tests/container d
create -t 3600000 /tests/ttl e
create /tests f
create /missing/child g
create /tests/ephemeral/child h
ls /
ls -s /tests
ls -R /tests
get /tests
get -s /tests/container
get -s /tests/ttl
set /tests changed
set -s -v 1 /tests again
set -v 7 /tests refused
stat /tests
stat /missing
getAcl /tests
getAcl -s /tests
whoami
addauth digest anna:secret
create /tests/private i auth::r
create /tests/protected j digest:bert:Wap/fLaD11BLJBT+7fkDcVxaT7c=:cdrwa
getAcl /tests/private
get /tests/private
set /tests/private refused
get /tests/protected
setAcl /tests/private auth:anna:cdrwa
setAcl -R /tests/container world:anyone:cdrw
getAcl /tests/container
set /tests/private allowed
getEphemerals
getEphemerals /tests
getAllChildrenNumber /tests
get -w /tests/container
set /tests/container seen
addWatch /tests/ttl
set /tests/ttl seen
removewatches /tests/ttl
sync /tests
setquota -n 5 /tests
listquota /tests
delquota /tests
delete /tests
delete -v 3 /tests/ttl
delete /tests/ttl
deleteall /tests
ls /
version
`

// The client prints a value without a newline, so get comes last: the commands after it would print
// on the same line.
const cCommands = `create /tests
create +e /tests/ephemeral
create +s /tests/sequential
create2 /tests/second
ls /tests
ls2 /tests
set /tests value
wexists /tests/later
create /tests/later
myid
delete /tests/later
exists /tests/later
sync /tests
delete /tests
addauth digest anna:secret
rm /tests/second
ls /tests
get /tests
ls /tests/end
`
