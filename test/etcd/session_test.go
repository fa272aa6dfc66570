package etcd

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// A session runs commands of etcdctl against one server and records what they print.
type session struct {
	t       testing.TB
	server  *server
	etcdctl string
	steps   []*step
	hidden  []string // addresses and directories, which differ from run to run
}

// A step is a command with its output, in which everything is masked that differs between two
// etcds.
type step struct {
	command, output string
	differs         *difference // nil: ledgerd must print the same as etcd
}

// A difference is allowed: ledgerd's output matches a pattern instead of being equal to etcd's.
type difference struct {
	reason string
	want   *regexp.Regexp
}

// differently allows the last step of ledgerd to print something else.
func (s *session) differently(reason, want string) {
	s.steps[len(s.steps)-1].differs = &difference{reason, regexp.MustCompile(want)}
}

// run runs a command and returns what it printed. Blanks separate the words of the command, and two
// single quotes are an empty word.
func (s *session) run(command string) string { return s.input("", command) }

// input is run with a standard input.
func (s *session) input(stdin, command string) string {
	s.t.Helper()
	cmd := s.command(command)
	cmd.Stdin = strings.NewReader(stdin)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	require.NoError(s.t, cmd.Start())
	timer := time.AfterFunc(testenv.Timeout, func() { _ = cmd.Process.Kill() })
	_ = cmd.Wait() // the code is recorded
	timer.Stop()
	s.record(command, fmt.Sprintf("%s(code %d)", out.String(), cmd.ProcessState.ExitCode()))
	return out.String()
}

func (s *session) command(command string) *exec.Cmd {
	words := strings.Fields(command)
	for i, word := range words {
		if word == "''" {
			words[i] = ""
		}
	}
	cmd := exec.Command(s.etcdctl, words...)
	cmd.Env = append(cmd.Environ(), "ETCDCTL_ENDPOINTS="+s.address(), "ETCDCTL_DIAL_TIMEOUT=30s")
	if !strings.Contains(command, "--command-timeout") { // etcdctl refuses a flag together with its variable
		cmd.Env = append(cmd.Env, "ETCDCTL_COMMAND_TIMEOUT=30s")
	}
	return cmd
}

// address returns the address of the next member, in turns. So each command sees the effects of
// earlier commands at other members.
func (s *session) address() string {
	return s.server.addresses[len(s.steps)%len(s.server.addresses)]
}

func (s *session) record(command, output string) *step {
	st := &step{command: s.mask(command), output: s.mask(output)}
	s.steps = append(s.steps, st)
	return st
}

// masks has what differs between two etcds with the same history, and the client's warnings, which
// hold the code of an error.
var masks = []struct {
	pattern *regexp.Regexp
	with    string
}{
	{regexp.MustCompile(`(?m)^\{"level":"warn".*"error":"(.*?[^\\])".*\}$`), "warning: $1"},
	{regexp.MustCompile(`(?m)^\{"level":".*\}\n`), ""},
	{regexp.MustCompile(`\b[0-9a-f]{12,16}\b`), "ID"}, // of members, clusters and leases
	{regexp.MustCompile(`\b[0-9]{12,20}\b`), "ID"},
	{regexp.MustCompile(`("(?:raft_?[tT]erm|raftIndex|raftAppliedIndex|dbSize|dbSizeInUse|dbSizeQuota|ttl|totalSize|hash)":"?)[0-9]+`), "${1}N"},
	{regexp.MustCompile(`("(?:member_id|ID|leader)":"?|"MemberID" : )[0-9]+`), "${1}ID"},
	{regexp.MustCompile(`("RaftTerm" : |remaining\()[0-9]+`), "${1}N"},
	{regexp.MustCompile(`"TTL":"[0-9]+"(,"grantedTTL")`), `"TTL":"N"$1`}, // the time that remains
	{regexp.MustCompile(`[0-9.]+[nµm]?s\b`), "TIME"},
}

func (s *session) mask(text string) string {
	for _, address := range s.server.addresses {
		text = strings.ReplaceAll(text, address, "ADDRESS")
	}
	for i, hidden := range s.hidden {
		text = strings.ReplaceAll(text, hidden, fmt.Sprintf("HIDDEN-%d", i))
	}
	for _, m := range masks {
		text = m.pattern.ReplaceAllString(text, m.with)
	}
	return text
}

// lease grants a lease and returns its id.
func (s *session) lease(seconds int) string {
	s.t.Helper()
	out := s.run(fmt.Sprintf("lease grant %d", seconds))
	id := regexp.MustCompile(`lease ([0-9a-f]+) granted`).FindStringSubmatch(out)
	require.Len(s.t, id, 2, out)
	return id[1]
}

// post calls the JSON gateway.
func (s *session) post(path, body string) {
	s.t.Helper()
	resp, err := http.Post("http://"+s.address()+path, "application/json", strings.NewReader(body))
	require.NoError(s.t, err)
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	require.NoError(s.t, err)
	var compact bytes.Buffer // protobuf varies the blanks from build to build, so that nobody relies on them
	require.NoError(s.t, json.Compact(&compact, answer), "%s", answer)
	s.record("POST "+path+" "+body, fmt.Sprintf("%s (status %d)", strings.ReplaceAll(compact.String(), "\u00a0", " "), resp.StatusCode))
}

// A stream is a command that runs until it is interrupted.
type stream struct {
	s              *session
	step           *step
	cmd            *exec.Cmd
	in             io.WriteCloser
	testenv.Buffer // its output
}

// start starts a command that does not end by itself.
func (s *session) start(command string) *stream {
	s.t.Helper()
	st := &stream{s: s, step: s.record(command, ""), cmd: s.command(command)}
	st.cmd.Stdout, st.cmd.Stderr = st, st
	var err error
	st.in, err = st.cmd.StdinPipe()
	require.NoError(s.t, err)
	require.NoError(s.t, st.cmd.Start())
	s.t.Cleanup(func() { _ = st.cmd.Process.Kill() })
	return st
}

// until waits until the command has printed a text.
func (st *stream) until(text string) *stream {
	st.s.t.Helper()
	for deadline := time.Now().Add(testenv.Timeout); !strings.Contains(st.String(), text); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			st.s.t.Errorf("etcdctl %s, from %s: no %q after %v:\n%s", st.step.command, st.s.server.name, text, testenv.Timeout, st)
			break
		}
	}
	return st
}

// interrupt ends the command as a user does, and records what it printed.
func (st *stream) interrupt() string {
	st.s.t.Helper()
	_ = st.cmd.Process.Signal(syscall.SIGINT)
	timer := time.AfterFunc(testenv.Timeout, func() { _ = st.cmd.Process.Kill() })
	_ = st.cmd.Wait() // the code is recorded
	timer.Stop()
	st.step.output = st.s.mask(fmt.Sprintf("%s(code %d)", st.String(), st.cmd.ProcessState.ExitCode()))
	return st.String()
}
