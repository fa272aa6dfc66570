package counter

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/kit/httpapi"
	"ledgerd/consensus"
)

// node starts a node with counters of its own, and returns its network interface.
func node(t *testing.T, log apply.SharedLog) (handler http.Handler, stop func()) {
	c := open(t)
	p, stopHost := apptest.Start(t, log, App, c, false)
	stop = sync.OnceFunc(func() {
		stopHost()
		require.NoError(t, c.Close())
	})
	t.Cleanup(stop)
	return c.Handler(p), stop
}

func newLog() *apptest.Log { return apptest.NewLog(consensus.NetworkID{1}) }

// ask sends a request to a handler, and returns the status and the body of the answer.
func ask(handler http.Handler, method, target, body string) (status int, answer string) {
	w := httptest.NewRecorder()
	handler.ServeHTTP(w, httptest.NewRequest(method, target, strings.NewReader(body)))
	return w.Code, strings.TrimSpace(w.Body.String())
}

// TestUniqueNumbers has many clients draw numbers from two nodes. Nobody gets a number twice, and
// each client reads at least what it has drawn, also from the other node.
func TestUniqueNumbers(t *testing.T) {
	log := newLog()
	var urls [2]string
	for i := range urls {
		handler, _ := node(t, log)
		server := httptest.NewServer(handler)
		t.Cleanup(server.Close)
		urls[i] = server.URL + "/counters/orders"
	}
	value := func(response *http.Response, err error) uint64 {
		if err != nil {
			t.Error(err)
			return 0
		}
		defer response.Body.Close()
		var result Result
		if err := json.NewDecoder(response.Body).Decode(&result); err != nil || response.StatusCode != http.StatusOK {
			t.Errorf("status %d, %v, %v", response.StatusCode, result, err)
		}
		return result.Value
	}
	const clients, each = 8, 25
	var drawn sync.Map
	var wg sync.WaitGroup
	for i := range clients {
		wg.Go(func() {
			for range each {
				n := value(http.Post(urls[i%2], "application/json", nil))
				if _, twice := drawn.LoadOrStore(n, true); twice {
					t.Errorf("%d was handed out twice", n)
				}
				if read := value(http.Get(urls[(i+1)%2])); read < n {
					t.Errorf("read %d after %d was handed out", read, n)
				}
			}
		})
	}
	wg.Wait()
	for n := uint64(1); n <= clients*each; n++ {
		_, ok := drawn.Load(n)
		require.True(t, ok, "%d was not handed out", n)
	}
}

// TestAnswers is the contract with clients: each request, its status and its answer.
func TestAnswers(t *testing.T) {
	handler, stop := node(t, newLog())
	long := strings.Repeat("x", 65)
	for _, step := range []struct {
		method, target, body string
		status               int
		answer               string // a part of it
	}{
		{"GET", "/counters/a", "", 404, "no such counter"},
		{"POST", "/counters/a", "", 200, `{"value":1}`},
		{"POST", "/counters/a", `{"add":100}`, 200, `{"value":101}`},
		{"POST", "/counters/a", `{"if":101}`, 200, `{"value":102}`},
		{"POST", "/counters/a", `{"if":101}`, 409, `{"value":102,"error":"the last number is 102, not 101"}`},
		{"POST", "/counters/a", `{"request":"r"}`, 200, `{"value":103}`},
		{"POST", "/counters/a", `{"request":"r"}`, 200, `{"value":103}`},
		{"GET", "/counters/a", "", 200, `{"value":103}`},
		{"GET", "/counters/a?local=true", "", 200, `{"value":103}`},

		{"POST", "/counters/a", `{"iff":101}`, 400, "unknown field"},
		{"POST", "/counters/a", `{"add":0}`, 400, "add must be"},
		{"POST", "/counters/a", `{"add":-1}`, 400, "cannot unmarshal"},
		{"POST", "/counters/a", `{"add":1}{"add":1}`, 400, "more than one"},
		{"POST", "/counters/a", `{"name":"b"}`, 400, "another counter"},
		{"POST", "/counters/a", `{"request":"` + long + `"}`, 400, "at most 64 bytes"},
		{"POST", "/counters/" + long, "", 400, "1 to 64 letters"},
		{"POST", "/counters/a", strings.Repeat(" ", 2000), 413, "too large"},
		{"DELETE", "/counters/a", "", 405, ""},
		{"GET", "/counters/a", "", 200, `{"value":103}`},
	} {
		status, answer := ask(handler, step.method, step.target, step.body)
		require.Equal(t, step.status, status, "%s %s %s: %s", step.method, step.target, step.body, answer)
		require.Contains(t, answer, step.answer)
	}

	stop()
	for _, target := range []string{"/counters/a", "/counters/a?local=true"} {
		status, _ := ask(handler, "GET", target, "")
		require.Equal(t, 503, status, "a node that has stopped may be behind the others")
	}
	status, _ := ask(handler, "POST", "/counters/a", "")
	require.Equal(t, 503, status)
}

// refusingLog takes no records.
type refusingLog struct {
	*apptest.Log
	err error
}

func (l refusingLog) Append(context.Context, consensus.Record) (consensus.LSN, error) {
	return 0, l.err
}

func TestLogRefuses(t *testing.T) {
	for err, want := range map[error]int{
		apps.ErrBusy:             429,
		apps.ErrFormerWriter:     503,
		consensus.ErrNoSpace:     503,
		consensus.ErrRefused:     503,
		consensus.ErrUnknownFate: 504,
	} {
		handler, _ := node(t, refusingLog{newLog(), err})
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, httptest.NewRequest("POST", "/counters/a", nil))
		require.Equal(t, want, w.Code, "%v", err)
		require.Equal(t, want != 504, w.Header().Get("Retry-After") != "", "%v", err)
	}
}

// TestUnknownFate loses the quorum during an add. The client gets status 504. It sends the same
// request again later, and the add was applied once.
func TestUnknownFate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := newLog()
		log.Hang = make(chan struct{})
		handler, stop := node(t, log)
		defer stop()
		begin := time.Now()
		status, answer := ask(handler, "POST", "/counters/a", `{"request":"8d1f0c52"}`)
		require.Equal(t, 504, status)
		require.Contains(t, answer, "may have been applied")
		require.Equal(t, httpapi.Timeout, time.Since(begin))

		close(log.Hang)
		for range 2 {
			status, answer = ask(handler, "POST", "/counters/a", `{"request":"8d1f0c52"}`)
			require.Equal(t, 200, status)
			require.Equal(t, `{"value":1}`, answer)
		}
	})
}
