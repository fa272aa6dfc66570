package logapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/port"
	"ledgerd/consensus"
	"ledgerd/rpc/jsonrpc"
)

// fakeAtomic commits at LSN 7, unless it has an error. Each part's result is its request.
type fakeAtomic struct {
	off, err error
	verdicts []apply.Verdict
}

func (a fakeAtomic) Atomic() error                              { return a.off }
func (a fakeAtomic) Verdicts() Verdicts                         { return a }
func (fakeAtomic) DescribePart(_ string, command []byte) string { return string(command) }

func (a fakeAtomic) Of(_ context.Context, _ consensus.Entry, transactions int) ([]apply.Verdict, error) {
	return a.verdicts[:transactions], nil
}

func (fakeAtomic) Explain(_ context.Context, _ apply.Transaction, err error) error { return err }

func (fakeAtomic) MakeParts(_ context.Context, requests map[string]json.RawMessage) (apply.Transaction, error) {
	tx := make(apply.Transaction)
	for app, request := range requests {
		tx[app] = request
	}
	return tx, nil
}

func (a fakeAtomic) Commit(ctx context.Context, tx apply.Transaction) (apply.Committed, error) {
	if errors.Is(a.err, consensus.ErrUnknownFate) {
		<-ctx.Done()
	}
	done := apply.Committed{LSN: 7, Results: make(map[string]any)}
	for app, command := range tx {
		done.Results[app] = json.RawMessage(command)
	}
	return done, a.err
}

var twoParts = map[string]any{"kv": 1, "ledger": "0x01"}

func TestCommit(t *testing.T) {
	_, c := newService(t, "kv", Options{Atomic: fakeAtomic{}})
	done, err := c.Commit(t.Context(), twoParts)
	require.NoError(t, err)
	require.Equal(t, Committed{7, map[string]json.RawMessage{"kv": []byte("1"), "ledger": []byte(`"0x01"`)}}, done)
	for parts, want := range map[string]string{
		`null`:                                "missing value",
		`"junk"`:                              "want an object",
		`[{"a":1,"b":1}]`:                     "want an object",
		`{}`:                                  "at least two applications",
		`{"a":1}`:                             "at least two applications",
		`{"a":1,"b":null}`:                    "b: .*the part is empty",
		`{"a":1,"b":[ ]}`:                     "b: .*the part is empty",
		`{"a":{},"b":1}`:                      "a: .*the part is empty",
		`{"a":"","b":1}`:                      "a: .*the part is empty",
		`{"a":1,"b":1,"\u0061":2}`:            `duplicate .* "a"`,
		`{"a":1,"b":[{"c":1},{"d":1,"d":1}]}`: `duplicate .* "d"`,
		`{"a":1,"b":"\ud800"}`:                "surrogate",
		`{"a":1,"b":"` + "\xff" + `"}`:        "invalid UTF-8",
	} {
		err := c.Call(t.Context(), nil, "log_commit", json.RawMessage(parts))
		require.Regexp(t, want, err, parts)
		require.True(t, Refused(err), parts)
		require.False(t, UnknownFate(err), parts)
	}
	require.NoError(t, c.Call(t.Context(), nil, "log_commit", json.RawMessage(`{"a":[{"a":1e999},{"a":"a"}],"b":0}`)))
}

// busyFor is a refusal that says when to repeat the commit.
type busyFor time.Duration

func (busyFor) Error() string               { return "no gas is left" }
func (busyFor) Unwrap() error               { return apps.ErrBusy }
func (b busyFor) RetryAfter() time.Duration { return time.Duration(b) }

func TestRefusals(t *testing.T) {
	for _, tc := range []struct {
		atomic fakeAtomic
		want   Refusal
	}{
		{fakeAtomic{err: &apply.PartError{App: "kv", LSN: 9, Err: apps.ErrConflict}}, Refusal{App: "kv", LSN: new(Quantity(9)), Class: "conflict"}},
		{fakeAtomic{err: &apply.PartError{App: "kv", Err: access.ErrDenied}}, Refusal{App: "kv", Class: "denied"}},
		{fakeAtomic{err: &apply.PartError{App: "ledger", LSN: 9, Err: errors.New("reverted")}}, Refusal{App: "ledger", LSN: new(Quantity(9)), Class: "refused"}},
		{fakeAtomic{err: apps.ErrBusy}, Refusal{Class: "busy"}},
		{fakeAtomic{err: &apply.PartError{App: "ledger", Err: busyFor(412 * time.Millisecond)}}, Refusal{App: "ledger", Class: "busy", RetryAfter: 412}},
		{fakeAtomic{off: consensus.ErrInvalid}, Refusal{Class: "invalid"}},
	} {
		_, c := newService(t, "kv", Options{Atomic: tc.atomic})
		_, err := c.Commit(t.Context(), twoParts)
		refusal, ofPart := RefusalOf(err)
		require.Equal(t, tc.want, refusal)
		require.Equal(t, tc.want.App != "", ofPart, err)
		require.False(t, UnknownFate(err), err)
	}
}

// TestUnknownFate: the node's wait is bounded. A lost answer leaves the fate unknown too, and a
// refused connection does not.
func TestUnknownFate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, c := newService(t, "kv", Options{Atomic: fakeAtomic{err: fmt.Errorf("%w: %w", consensus.ErrUnknownFate, context.DeadlineExceeded)}})
		_, err := c.Commit(t.Context(), twoParts)
		require.ErrorContains(t, err, "the fate of the commit is unknown")
		require.True(t, UnknownFate(err))
	})
	node := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	c := NewClient(node.URL, jsonrpc.ClientOptions{})
	_, err := c.Commit(t.Context(), twoParts)
	require.True(t, UnknownFate(err), err)
	node.Close()
	_, err = c.Commit(t.Context(), twoParts)
	require.Error(t, err)
	require.False(t, UnknownFate(err), err)
	require.False(t, UnknownFate(nil))
}

// TestWhoMayCommit: in an open network, neither a public port nor rpc.cors opens other applications.
func TestWhoMayCommit(t *testing.T) {
	s, c := newService(t, "kv", Options{Atomic: fakeAtomic{}})
	s.SetChain(fakeChain{})
	_, err := c.Commit(from(t, "192.0.2.1:1"), twoParts)
	require.ErrorContains(t, err, "kv:admin")
	for origin, want := range map[string]string{"": `"result"`, "http://node": `"result"`, "http://elsewhere": "another origin", "null": "another origin"} {
		r := httptest.NewRequest(http.MethodPost, "http://node/", strings.NewReader(`{"jsonrpc":"2.0","id":1,"method":"log_commit","params":[{"a":1,"b":1}]}`))
		r.RemoteAddr, r.Header = "127.0.0.1:1", http.Header{"Content-Type": {"application/json"}, "Origin": {origin}}
		w := httptest.NewRecorder()
		s.api.server.ServeHTTP(w, r)
		require.Contains(t, w.Body.String(), want, origin)
	}
}

// recordLog has the same record at each LSN.
type recordLog struct {
	fakeLog
	record consensus.Record
}

func (l recordLog) Read(_ context.Context, lo, hi consensus.LSN) (entries []consensus.Entry, _ error) {
	for lsn := lo; lsn < hi; lsn++ {
		entries = append(entries, consensus.Entry{LSN: lsn, Epoch: 1, Record: l.record})
	}
	return entries, nil
}

// TestAtomicEntries: each part has its application's visibility, and the payload needs them all.
func TestAtomicEntries(t *testing.T) {
	s, c := newService(t, "", Options{Atomic: fakeAtomic{verdicts: []apply.Verdict{{Decided: true}, {Decided: true, Refusers: []string{"kv"}}, {}}}})
	s.SetChain(fakeChain{})
	show := func(remote, app string, payload []byte) (Entry, EntrySummary) {
		s.api.log = recordLog{record: consensus.Record{App: app, Payload: payload}}
		entries, err := c.Read(from(t, remote), 3, 4)
		require.NoError(t, err)
		summaries, err := c.Entries(from(t, remote), 3, 4)
		require.NoError(t, err)
		return entries[0], summaries[0]
	}
	commands := [][]byte{[]byte("a"), []byte("b"), []byte("c")}
	for _, tc := range []struct {
		remote, other string // the participant beside the ledger; only kv is exposed
		shown         bool
	}{{"127.0.0.1:1", "kv", true}, {"192.0.2.1:1", "kv", false}, {"127.0.0.1:1", "counter", false}} {
		app, payload := apply.EncodeParts(map[string][][]byte{"ledger": commands, tc.other: commands})
		entry, summary := show(tc.remote, app, payload)
		require.Equal(t, tc.shown, entry.Payload != nil, tc)
		require.Empty(t, summary.Summary)
		want := []AtomicTransaction{{Outcome: "committed"}, {Outcome: "refused", RefusedBy: []string{"kv"}}, {Outcome: "undecided"}}
		for i, command := range commands {
			want[i].Parts = []AtomicPart{{App: tc.other}, {"ledger", new(string(command))}}
			if tc.shown {
				want[i].Parts[0].Summary = new(string(command))
			}
		}
		require.Equal(t, &AtomicSummary{Transactions: want}, summary.Atomic, tc)
	}
	_, summary := show("192.0.2.1:1", "kv+ledger", []byte("junk"))
	require.NotEmpty(t, summary.Atomic.Void)
	entry, _ := show("192.0.2.1:1", consensus.AppAtomic, []byte("decisions"))
	require.NotNil(t, entry.Payload)
}

// TestCommitReservesMemory: a short request with many elements is large once it is decoded.
func TestCommitReservesMemory(t *testing.T) {
	s, _ := newService(t, "kv", Options{Atomic: fakeAtomic{}})
	commit := func(request string) error {
		reservation := port.NewMemory(64<<20).Open("client", nil)
		defer reservation.Close()
		_, err := s.api.Commit(port.WithReservation(from(t, "127.0.0.1:1"), reservation), Parts{"kv": []byte("1"), "topics": []byte(request)})
		return err
	}
	require.NoError(t, commit(`"`+strings.Repeat("abc", 1<<20)+`"`))
	refusal, _ := RefusalOf(commit("[" + strings.Repeat("{},", 1<<20) + "1]"))
	require.Equal(t, "busy", refusal.Class)
}
