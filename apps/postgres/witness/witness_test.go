package witness

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
)

// The tests with the WAL of a real server are in test/access.

func unanswered() *Witness {
	fail := func(context.Context, string, string, ...string) ([][]string, error) { return nil, errors.New("no") }
	return New(15, fail, slog.New(slog.DiscardHandler))
}

// TestSuspects checks invariants 2 and 3.
func TestSuspects(t *testing.T) {
	w, alice, bob := unanswered(), access.Claim{Client: "alice"}, access.Claim{Client: "bob"}
	w.Enter(alice, "5", 1)
	w.Enter(access.Claim{Client: "elsewhere"}, "6", 3)
	leave := w.Enter(bob, "5", 2)
	tx := transaction{xid: 700, database: 5, at: time.Now(), changes: []change{{remove, 5, firstUserOID}}}
	require.Equal(t, []access.Claim{bob}, w.suspects(&tx, processes{"2": {xid: 700}}))
	require.Equal(t, []access.Claim{{}}, w.suspects(&tx, processes{"9": {xid: 700, own: true}}))
	require.Equal(t, []access.Claim{bob}, w.suspects(&tx, processes{"1": {idleSince: tx.at.Add(-1)}}))

	leave(false) // after a commit that has not waited, so that alice would get the blame
	w.ended = []transaction{tx}
	var got []apps.Action
	Actions(w.Notes(t.Context()), func(a apps.Action) { got = append(got, a) })
	require.Equal(t, []apps.Action{
		{Kind: "delete", Resource: "#5.", End: "#5/", Client: alice, Uncertain: true},
		{Kind: "delete", Resource: "#5.", End: "#5/", Client: bob, Uncertain: true},
	}, got)

	tx.at = tx.at.Add(time.Hour)
	require.Equal(t, []access.Claim{alice}, w.suspects(&tx, nil))
}

func FuzzDecode(f *testing.F) {
	f.Add(byte(0x80), byte(managerTransaction), note{deed{drop, "shop", "public.t"}, access.Claim{Client: "alice"}, 0}.appendTo(nil))
	f.Fuzz(func(t *testing.T, info, manager byte, b []byte) {
		Actions(b, func(apps.Action) {})
		w := unanswered()
		w.Read([]byte{0: byte(24 + len(b)), 4: 1, 16: info, 17: manager, 23: 0}, 0, b)
		w.Notes(t.Context())
	})
}
