package counter

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/kit/diskstate"
	"ledgerd/consensus"
)

func open(t testing.TB) *Counter {
	c, err := Open(vfs.NewMem(), "counter", nil)
	require.NoError(t, err)
	return c
}

// TestContract runs the suite that every application must pass. The history is long enough for the
// counters to sync on the way.
func TestContract(t *testing.T) {
	apptest.Run(t, apptest.Harness{
		App:     App,
		Records: 300,
		New:     apptest.InMemory(Kind()),
		Parts:   Kind().Parts,
		Payload: func(i int) []byte {
			switch i % 7 {
			case 3:
				return []byte("nonsense")
			case 5:
				return fmt.Appendf(nil, `{"name":"c%d","add":1,"request":"r%d"}`, i%4, i/20)
			}
			return fmt.Appendf(nil, `{"name":"c%d","add":%d}`, i%4, i+1)
		},
		Hostile: func(d apptest.Dice) []byte {
			return fmt.Appendf(nil, `{"name":"c%d%s","add":%d,"if":%s,"request":"%d%s"}`, d.Size(1<<30), d.Text(60), apptest.Pick(d, 1, d.Number()),
				apptest.Pick(d, "null", "null", "0"), d.Size(1<<30), d.Text(apptest.Pick(d, 60, 60, 1<<20)))
		},
	})
}

// TestCommands checks what each command does, among them some that the network interface never
// sends.
func TestCommands(t *testing.T) {
	c := open(t)
	defer c.Close()
	const most = 1<<53 - 1
	for _, step := range []struct {
		command string
		want    Result
	}{
		{`{"name":"a","add":1}`, Result{Value: 1}},
		{`{"name":"a","add":4,"if":1}`, Result{Value: 5}},
		{`{"name":"a","add":4,"if":1}`, Result{Value: 5, Refused: "the last number is 5, not 1"}},
		{`{"name":"b","add":1,"if":0,"request":"x"}`, Result{Value: 1}},
		{`{"name":"b","add":1,"if":0,"request":"x"}`, Result{Value: 1}},
		{`{"name":"b","add":1,"if":0,"request":"y"}`, Result{Value: 1, Refused: "the last number is 1, not 0"}},
		{`{"name":"a","add":9007199254740991}`, Result{Value: 5, Refused: "the numbers end at 9007199254740991"}},
		{`{"name":"c","add":9007199254740991}`, Result{Value: most}},
		{`{"name":"a","add":0}`, Result{Refused: "invalid command"}},
		{`{"name":"a","add":-1}`, Result{Refused: "invalid command"}},
		{`{"name":"a/b","add":1}`, Result{Refused: "invalid command"}},
		{``, Result{Refused: "invalid command"}},
	} {
		require.Equal(t, []any{step.want}, apptest.Apply(t, c, step.command), step.command)
	}
}

// TestRequestsAreForgotten checks that the memory of requests is bounded, and how long it is.
func TestRequestsAreForgotten(t *testing.T) {
	c := open(t)
	defer c.Close()
	first, second := `{"name":"a","add":1,"request":"1"}`, `{"name":"a","add":1,"request":"2"}`
	apptest.Apply(t, c, first, second)
	require.NoError(t, c.Update(apps.Batch{Entries: []consensus.Entry{{LSN: 2}}}, func(tx *diskstate.Tx) {
		tx.Set(requestsKey, bytes8(65536)) // as after so many; the slots between are empty
	}))
	require.Equal(t, []any{Result{Value: 1}}, apptest.Apply(t, c, first), "the oldest of 65,536")
	apptest.Apply(t, c, `{"name":"a","add":1,"request":"3"}`)
	require.Equal(t, []any{Result{Value: 2}, Result{Value: 4}}, apptest.Apply(t, c, second, first), "only the oldest is forgotten")
}

// TestOwnedCounters: only the member after the @ adds to a counter.
func TestOwnedCounters(t *testing.T) {
	c := open(t)
	defer c.Close()
	payload := []byte(`{"name":"invoices@bank-a","add":1}`)
	b := apps.Batch{Entries: []consensus.Entry{{LSN: 1}}}
	for _, author := range []string{"bank-a", "bank-b", "", "bank-a"} {
		b.Commands = append(b.Commands, apps.Command{Entry: &b.Entries[0], Payload: payload, Author: author})
	}
	results, err := c.Apply(t.Context(), b)
	require.NoError(t, err)
	refused := Result{Value: 1, Refused: "only bank-a adds to this counter"}
	require.Equal(t, []any{Result{Value: 1}, refused, refused, Result{Value: 2}}, results)
}
