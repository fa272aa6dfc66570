package children

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/kit/outcome"
	"ledgerd/consensus"
)

const second, minute = 1000, 60_000

// withoutTables hides the table, which only an atomic commit with a known timeline fills. test/children reads it.
type withoutTables struct {
	*Outcomes
	Tables struct{}
}

func TestContract(t *testing.T) {
	kind := Kind()
	kind.Open = func(env apps.Env) (apps.App, error) {
		app, err := open(env)
		require.NoError(t, err)
		return withoutTables{Outcomes: app.(*Outcomes)}, nil
	}
	apptest.Run(t, apptest.Harness{
		App: App, New: apptest.InMemory(kind),
		Payload: func(i int) []byte {
			return encode(outcome.Part{ID: outcome.ID{Time: uint64(i), Apps: "a", Terms: outcome.Terms{Sender: "/"}}})
		},
	})
}

func encode(p outcome.Part) []byte {
	text, _ := json.Marshal(p)
	return text
}

// A network applies commands at a time that the test sets. Each member is an organisation.
type network struct {
	*Outcomes
	t        *testing.T
	now      uint64
	segments []consensus.Segment
	params   map[string]string
	ids      uint64
}

func newNetwork(t *testing.T) *network {
	n := &network{t: t, now: 1_700_000_000_000, params: make(map[string]string)}
	n.extend(consensus.Segment{})
	app, err := open(apps.Env{
		FS: vfs.NewMem(), Dir: App, Fatal: func(err error) { t.Error(err) },
		Segments: func() []consensus.Segment { return n.segments }, Params: func(consensus.Epoch) map[string]string { return n.params },
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, app.Close()) })
	n.Outcomes = app.(*Outcomes)
	n.tick()
	return n
}

func (n *network) extend(seg consensus.Segment) {
	seg.Epoch, seg.Identity = consensus.Epoch(len(n.segments)+1), consensus.Digest{byte(len(n.segments) + 1)}
	seg.Spec.Organisations = []consensus.Organisation{{Name: "a", Nodes: []string{"a"}}, {Name: "b", Nodes: []string{"b"}}}
	if seg.Spec.Apps == nil {
		seg.Spec.Apps = map[string][]byte{App: nil}
	}
	n.segments = append(n.segments, seg)
}

// A vote has no other participant that could refuse.
type vote struct{ apps.Vote }

func (vote) Index() int                         { return 0 }
func (vote) Decide(refusal error) (bool, error) { return refusal == nil, nil }

func (n *network) apply(c apps.Command, r consensus.Record) error {
	lsn := n.Applied() + 1
	b := apps.Batch{Entries: []consensus.Entry{{LSN: lsn, Epoch: consensus.Epoch(len(n.segments)), UnixMilli: n.now, Record: r, Digest: sha256.Sum256(fmt.Append(nil, lsn))}}}
	c.Entry = &b.Entries[0]
	b.Commands = []apps.Command{c}
	b.SetMeters(apps.NoQuota)
	results, err := n.Apply(n.t.Context(), b)
	require.NoError(n.t, err)
	refusal, _ := results[0].(error)
	return refusal
}

func (n *network) tick() {
	require.NoError(n.t, n.apply(apps.Command{Payload: []byte(tick)}, consensus.Record{}))
}

var payment = []byte("a signed transaction")

// newID returns the id of a payment that the client "books" sends through a member.
func (n *network) newID(member string) outcome.ID {
	now, _ := read[clock](n.getter(new(error)), clockKey)
	n.ids++
	return outcome.ID{
		Child: consensus.NetworkID{1}, Time: n.ids, Apps: "children+ledger", Transaction: outcome.TransactionHash(payment),
		Terms: outcome.Terms{Sender: outcome.SenderOf(member, "books"), Timeline: now.Timeline, Deadline: n.now + 10*second},
	}
}

func (n *network) commitAs(c apps.Command, p outcome.Part, others map[string][][]byte) error {
	c.Payload, c.Vote, others[App] = encode(p), vote{}, [][]byte{encode(p)}
	app, payload := apply.EncodeParts(others)
	return n.apply(c, consensus.Record{App: app, Payload: payload})
}

func paying() map[string][][]byte { return map[string][][]byte{ledgerApp: {payment}} }

func (n *network) commit(id outcome.ID, settled uint64) error {
	return n.commitAs(apps.Command{Author: id.Sender[:1], Client: "books"}, outcome.Part{ID: id, Settled: settled}, paying())
}

func (n *network) abort(member string, id outcome.ID) outcome.State {
	require.NoError(n.t, n.apply(apps.Command{Author: member, Client: "books", Payload: encode(outcome.Part{ID: id})}, consensus.Record{}))
	return n.state(id)
}

func (n *network) state(id outcome.ID) outcome.State {
	return stateOf(n.getter(new(error)), n.segments, id)
}

// TestWrittenOnce checks invariant 1.
func TestWrittenOnce(t *testing.T) {
	n := newNetwork(t)
	paid, withdrawn, late := n.newID("a"), n.newID("a"), n.newID("a")
	require.Equal(t, outcome.Open, n.state(paid))
	require.NoError(t, n.commit(paid, 0))
	require.ErrorIs(t, n.commit(paid, 0), apps.ErrExists)
	require.Equal(t, outcome.Committed, n.abort("a", paid))
	require.Equal(t, outcome.Aborted, n.abort("a", withdrawn))
	require.ErrorIs(t, n.commit(withdrawn, 0), apps.ErrExists)

	n.now = late.Deadline
	require.Equal(t, outcome.Open, n.abort("b", late))
	n.now++
	require.ErrorIs(t, n.commit(late, 0), apps.ErrConflict)
	require.Equal(t, outcome.Aborted, n.abort("b", late))
	require.Equal(t, outcome.Committed, n.abort("b", paid))
}

// TestStrangers checks invariant 3, for a member that has seen an id on its way into the log.
func TestStrangers(t *testing.T) {
	n := newNetwork(t)
	id, sender := n.newID("a"), apps.Command{Author: "a", Client: "books"}
	for _, c := range []apps.Command{{Author: "b", Client: "books"}, {Author: "a", Client: "guest"}, {Author: "b", Origin: "a", Client: "books"}, {Author: "a", Origin: "x", Client: "books"}} {
		require.ErrorIs(t, n.commitAs(c, outcome.Part{ID: id}, paying()), access.ErrDenied, c)
	}
	for _, others := range []map[string][][]byte{{ledgerApp: {[]byte("another")}}, {"kv": {payment}}, {"kv": {payment}, ledgerApp: {payment}}} {
		require.ErrorIs(t, n.commitAs(sender, outcome.Part{ID: id}, others), consensus.ErrInvalid)
	}
	stolen := id
	stolen.Sender = "b/books"
	require.NoError(t, n.commit(stolen, 1<<40))
	require.Equal(t, outcome.Open, n.abort("b", id))
	require.NoError(t, n.commit(id, 0))

	far := n.newID("a")
	far.Deadline += 2 * minute
	require.ErrorIs(t, n.commit(far, 0), consensus.ErrInvalid)
	require.Equal(t, outcome.Open, n.abort("a", far), "the abort would stay until the deadline")
}

// TestTimelines checks invariant 2: after a recovery or a skip, each earlier id is committed or forgotten.
func TestTimelines(t *testing.T) {
	skip := consensus.Spec{Apps: map[string][]byte{App: consensus.EncodeParams(map[string]string{apps.SkipParam: "1,force"})}}
	for _, seg := range []consensus.Segment{{Recovery: 1}, {Spec: skip}} {
		n := newNetwork(t)
		paid, withdrawn, missing := n.newID("a"), n.newID("a"), n.newID("a")
		require.NoError(t, n.commit(paid, 0))
		n.extend(consensus.Segment{}) // an ordinary switch
		require.Equal(t, outcome.Aborted, n.abort("a", withdrawn))
		n.extend(seg)
		check := func() {
			require.Equal(t, []outcome.State{outcome.Committed, outcome.Forgotten, outcome.Forgotten}, []outcome.State{n.state(paid), n.state(withdrawn), n.state(missing)})
		}
		check()
		require.ErrorIs(t, n.commit(missing, 0), apps.ErrConflict)
		n.abort("a", missing)
		check()
		n.now += minute
		n.tick()
		check()
		require.NoError(t, n.commit(n.newID("a"), 0))
	}
}

// TestFullOfUnsettled: the commit that calls the earlier ones settled gets their room, whatever has been aborted.
func TestFullOfUnsettled(t *testing.T) {
	n := newNetwork(t)
	n.params["max_outcomes"] = "16"
	for range 16 {
		require.Equal(t, outcome.Aborted, n.abort("a", n.newID("a")))
		require.NoError(t, n.commit(n.newID("a"), 0))
	}
	n.now += 11 * minute
	require.ErrorIs(t, n.commit(n.newID("a"), 0), apps.ErrQuota)
	require.NoError(t, n.commit(n.newID("a"), n.ids))
}

// TestSweep checks invariants 4 and 5.
func TestSweep(t *testing.T) {
	n := newNetwork(t)
	n.params["max_outcomes"] = "16"
	idle := n.newID("a")
	idle.Child[0]++
	require.NoError(t, n.commit(idle, 0))
	first, unsent := n.newID("a"), n.newID("a")
	unsent.Time = 1 << 40
	for id := first; n.commit(id, id.Time) == nil; {
		id = n.newID("a")
	}
	require.ErrorIs(t, n.commit(n.newID("a"), n.ids), apps.ErrQuota)
	require.NoError(t, n.commit(n.newID("b"), 0), "another organisation")
	require.Equal(t, outcome.Committed, n.state(first))

	size := n.Size()
	for range 200 {
		n.now += uint64(minAge / time.Millisecond)
		require.NoError(t, n.commit(n.newID("a"), n.ids))
	}
	require.LessOrEqual(t, n.Size(), size*11/10)
	require.Equal(t, []outcome.State{outcome.Forgotten, outcome.Committed, outcome.Aborted}, []outcome.State{n.state(first), n.state(idle), n.state(unsent)})
	require.ErrorIs(t, n.commit(first, 0), apps.ErrConflict)

	n.params["retention"] = "15m"
	for range 5 {
		n.now += 20 * minute
		require.NoError(t, n.commit(n.newID("a"), n.ids))
	}
	kept, err := n.Commits(t.Context(), first.Child, outcome.Key{})
	require.NoError(t, err)
	require.LessOrEqual(t, len(kept), 4)
	accounts, err := n.Accounts(t.Context(), first.Child, "a/books")
	require.NoError(t, err)
	require.Equal(t, []string{"b/books", "a/books"}, []string{accounts[0].Sender, accounts[1].Sender})
}
