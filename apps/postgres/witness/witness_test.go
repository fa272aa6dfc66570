package witness

import (
	"context"
	"errors"
	"log/slog"
	"strings"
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
		{Kind: "delete", End: "\x00", Client: alice, Uncertain: true},
		{Kind: "delete", End: "\x00", Client: bob, Uncertain: true},
	}, got)

	tx.at = tx.at.Add(time.Hour)
	require.Equal(t, []access.Claim{alice}, w.suspects(&tx, nil))
}

// serving returns a witness whose server has the database shop, with one table.
func serving(table, xmin *string) *Witness {
	return New(15, func(_ context.Context, database, sql string, _ ...string) ([][]string, error) {
		switch {
		case strings.Contains(sql, "pg_database"):
			return [][]string{{"5", "shop"}}, nil
		case database == "":
			return nil, nil
		case *table == "":
			return nil, errors.New("no connections")
		}
		return [][]string{{"16384", "16384", "s." + *table, classTable, "1", "s", *xmin}}, nil
	}, slog.New(slog.DiscardHandler))
}

// commit ends a transaction with further changes, and returns the notes.
func commit(t *testing.T, w *Witness, xid uint32, changes ...change) string {
	for _, c := range changes {
		w.add(xid, c)
	}
	w.end(transaction{xid: xid}, opCommit, nil)
	w.ended[len(w.ended)-1].at = time.Now()
	var lines []string
	Actions(w.Notes(t.Context()), func(a apps.Action) { lines = append(lines, a.Kind+" "+a.Resource) })
	return strings.Join(lines, ", ")
}

func TestRenames(t *testing.T) {
	table, xmin := "a", "600"
	w, deletion := serving(&table, &xmin), change{remove, 5, firstUserOID}
	rename := []change{{alter, 5, firstUserOID}, {update, 5, 1259}}
	w.Learn(t.Context(), "5")
	table, xmin = "b", "700" // the commit has not waited
	require.Equal(t, "delete shop.s.b, delete shop.s.a, alter shop.s.b, alter shop.s.a, ddl shop., write shop.", commit(t, w, 700, append(rename, deletion)...))
	require.Equal(t, "delete shop.s.b", commit(t, w, 701, deletion))

	require.Equal(t, "alter shop.s.b, ddl shop.", commit(t, w, 702, rename...))
	w.catalogue(5).changed = time.Time{} // as if it had been prepared long ago
	table, xmin = "c", "702"
	w.Read([]byte{0: 24 + 22, 16: 0x80 | opCommitPrepared, 17: managerTransaction, 23: 0}, 0, []byte{0: 255, 1: 20, 10: 1 | 1<<3, 14: 5, 21: 0})
	require.Equal(t, "delete shop.s.c", commit(t, w, 703, deletion))

	commit(t, w, 704, rename...)
	table, xmin = "d", "704" // no commit or login follows under this name
	require.True(t, w.Refresh(t.Context()))
	require.False(t, w.Refresh(t.Context()))
	table, xmin = "e", "705"
	require.Contains(t, commit(t, w, 705, rename...), "alter shop.s.d")
}

func TestRenamedDatabase(t *testing.T) {
	w, deletion := serving(new("a"), new("600")), change{remove, 5, firstUserOID}
	w.Learn(t.Context(), "5")
	w.catalogue(5).name, w.catalogue(0).changed = "former", time.Now()
	require.Equal(t, "delete shop.s.a, write ", commit(t, w, 700, deletion))
	require.Equal(t, "delete shop.s.a", commit(t, w, 701, deletion))
}

func TestHugeTransaction(t *testing.T) {
	w, deletion := serving(new("a"), new("600")), change{remove, 5, firstUserOID}
	w.add(700, deletion)
	for child := range uint32(maxChanges + 1000) {
		w.add(701+child, change{insert, 6, firstUserOID})
	}
	require.LessOrEqual(t, len(w.seen), maxChanges)
	require.Equal(t, "delete shop.s.a", commit(t, w, 2*maxChanges, deletion))
	require.Equal(t, "write ", commit(t, w, 700))
}

func TestDatabaseWithoutConnections(t *testing.T) {
	require.Equal(t, "ddl shop., write shop.", commit(t, serving(new(""), nil), 700, change{remove, 5, 1259}))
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
