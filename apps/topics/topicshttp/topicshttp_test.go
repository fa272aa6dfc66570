package topicshttp

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/access/accesstest"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/topics"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

type server struct {
	*testing.T
	url     string
	clients *accesstest.Clients
}

func start(t *testing.T) server {
	kind := apps.Kind{Name: topics.App, Open: func(env apps.Env) (apps.App, error) {
		env.Offline = true
		return topics.Open(env, "")
	}}
	store, clients := apptest.InMemory(kind)(t).Open(t).(*topics.Store), accesstest.New(t)
	p, stop := apptest.Start(t, apptest.NewLog(consensus.NetworkID{1}), topics.App, store, false)
	web := httptest.NewServer(clients.Gate(access.GateOptions{}).ProtectSome(topics.App, New(store, p, Options{true, 1})))
	t.Cleanup(func() { stop(); web.Close(); store.Close() })
	return server{t, web.URL + Path, clients}
}

var times = regexp.MustCompile(`"time":[0-9]+,`)

func (s server) open(method, path, body string, headers ...string) *http.Response {
	r, err := http.NewRequestWithContext(testenv.Context(s), method, s.url+path, strings.NewReader(body))
	require.NoError(s, err)
	if headers != nil {
		r.Header.Set(headers[0], headers[1])
	}
	answer, err := http.DefaultClient.Do(r)
	require.NoError(s, err)
	s.Cleanup(func() { answer.Body.Close() })
	return answer
}

// call returns the status and the body without times.
func (s server) call(method, path, body string, headers ...string) string {
	answer := s.open(method, path, body, headers...)
	text, err := io.ReadAll(answer.Body)
	require.NoError(s, err)
	return fmt.Sprint(answer.StatusCode, " ", times.ReplaceAllString(strings.TrimSpace(string(text)), ""))
}

func TestAppendAndRead(t *testing.T) {
	s := start(t)
	for _, c := range [][4]string{
		{"GET", "a", "", "404"},
		{"PUT", "two?cleanup.policy=keep", "", "400"},
		{"PUT", "two?partitions=2&cleanup.policy=compact", "", `201 {"name":"two","partitions":2}`},
		{"PUT", "two", "", "409"},
		{"POST", "a?expect=0", "one", `200 {"next":1,"offset":0}`},
		{"POST", "a?expect=0", "late", `409 {"error":"the next offset is 1, not 0","next":1}`},
		{"POST", "a?key=k&header=h:1&header=%ff:2", "\xff", `200 {"next":2,"offset":1}`},
		{"POST", "a?key=k&tombstone=true", "", `200`},
		{"GET", "a?limit=1", "", `200 {"messages":[{"offset":0,"key":null,"value":"one"}],"next":1,"start":0,"end":3}`},
		{"GET", "a?from=1", "", `200 {"messages":[{"offset":1,"key":"k","value":{"base64":"/w=="},"headers":[["h","1"],[{"base64":"/w=="},"2"]]},{"offset":2,"key":"k","value":null}],"next":3,`},
		{"GET", "a?from=end", "", `200 {"messages":[],"next":3,`},
		{"GET", "a?from=4", "", "416"},
		{"GET", "", "", `200 {"topics":[{"name":"a","partitions":1},{"name":"two","partitions":2}]}`},

		{"POST", "a?expcet=0", "x", "400"},
		{"POST", "a?expect=", "x", "400"},
		{"POST", "a?expect=-1", "x", "400"},
		{"POST", "a?expect=3&expect=4", "x", "400"},
		{"POST", "a?expect=0;x", "x", "400"},
		{"POST", "a?tombstone=true", "x", "400"},
		{"POST", "a", strings.Repeat("x", 3<<20), "413"},
		{"POST", "a%20b", "x", "400"},
		{"POST", "a?partition=1", "x", "404"},
		{"POST", "two?key=k", "x", `400 {"error":"the topic has 2 partitions`},
		{"POST", "two?partition=1", "x", `400 {"error":"a compacted topic`},
		{"GET", "a?from=end", "", `200 {"messages":[],"next":3,`},
	} {
		got := s.call(c[0], c[1], c[2])
		require.True(t, strings.HasPrefix(got, c[3]), "%s %s: %s", c[0], c[1], got)
	}
}

func TestOneConditionalAppendWins(t *testing.T) {
	s := start(t)
	answers := make([]string, 20)
	var racing sync.WaitGroup
	for i := range answers {
		racing.Go(func() { answers[i] = s.call("POST", "a?expect=0", "x")[:3] })
	}
	racing.Wait()
	all := strings.Join(answers, " ")
	require.Equal(t, []int{1, 19}, []int{strings.Count(all, "200"), strings.Count(all, "409")})
}

func TestFollow(t *testing.T) {
	s := start(t)
	s.call("POST", "a", "seen")
	s.call("POST", "a", "two\nlines")
	lines := bufio.NewScanner(s.open("GET", "a/events?from=0", "", "Last-Event-ID", "0").Body)
	event := func() (text string) {
		for lines.Scan() && lines.Text() != "" {
			text += times.ReplaceAllString(lines.Text(), "") + "|"
		}
		return text
	}
	require.Equal(t, `id: 1|data: {"offset":1,"key":null,"value":"two\nlines"}|`, event())
	s.call("POST", "a", "live")
	require.Equal(t, `id: 2|data: {"offset":2,"key":null,"value":"live"}|`, event())
}

func TestRights(t *testing.T) {
	s := start(t)
	s.call("POST", "secret", "x")
	token := "Bearer " + s.clients.Token("app", "topics:write:topic/own.*,topics:read:topic/shared")
	for _, c := range [][3]string{
		{"POST", "own.a", "200"}, {"GET", "own.a", "200"}, {"POST", "shared", "403"}, {"PUT", "own.b", "403"}, {"GET", "secret", "403"}, {"GET", "secret/events", "403"},
		{"GET", "", `200 {"topics":[{"name":"own.a","partitions":1}]}`},
	} {
		got := s.call(c[0], c[1], "", "Authorization", token)
		require.True(t, strings.HasPrefix(got, c[2]), "%s %s: %s", c[0], c[1], got)
	}
	require.Equal(t, "401", s.call("GET", "own.a", "")[:3])
}

// TestJSONIsPaidFor: no byte makes an answer larger than its reservation.
func TestJSONIsPaidFor(t *testing.T) {
	values := []string{"\u2028", "é"}
	for c := range 256 {
		values = append(values, string([]byte{byte(c)}))
	}
	for _, value := range values {
		b := []byte(strings.Repeat(value, 1000))
		text, err := json.Marshal(showBytes(b))
		require.NoError(t, err)
		require.LessOrEqual(t, len(text), jsonBytes(b), "%q", value)
	}
}
