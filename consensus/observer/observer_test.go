package observer_test

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/local"
	"ledgerd/consensus/logtest"
	"ledgerd/consensus/observer"
	"ledgerd/consensus/peer"
	"ledgerd/consensus/store"
	"ledgerd/consensus/virtual"
	"ledgerd/test/testenv"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var (
	_ observer.Peers = (*peer.Peers)(nil)
	_ peer.Log       = ordering{}
)

const (
	quick = 10 * time.Millisecond // CheckInterval
)

func key(n uint64) ed25519.PrivateKey {
	seed := sha256.Sum256(binary.BigEndian.AppendUint64([]byte("key"), n))
	return ed25519.NewKeyFromSeed(seed[:])
}

func public(n uint64) ed25519.PublicKey { return key(n).Public().(ed25519.PublicKey) }

// A net is nodes that know each other, on loopback sockets.
type net struct {
	network   consensus.NetworkID
	directory *peer.Directory // of the members
	own       *peer.Directory // of the observer
	nodes     map[uint64]*peer.Node
	members   []consensus.Member
}

// newNet makes nodes 0 to n-1, of which 0 is to be the observer, and the others are members.
func newNet(tb logtest.TB, network consensus.NetworkID, n uint64) *net {
	tb.Helper()
	c := &net{network: network, directory: peer.NewDirectory(), own: peer.NewDirectory(), nodes: map[uint64]*peer.Node{}}
	view := peer.View{}
	for id := range n {
		view.Observers = append(view.Observers, public(id))
		c.listen(tb, id, "127.0.0.1:0")
		if id > 0 {
			c.members = append(c.members, consensus.Member{ID: id, NodeKey: public(id), PeerAddress: c.nodes[id].Addr().String()})
		}
	}
	c.directory.Set(view)
	c.own.Set(view)
	tb.Cleanup(func() {
		for id, node := range c.nodes {
			if err := node.Close(); err != nil {
				tb.Errorf("close node %d: %v", id, err)
			}
		}
	})
	return c
}

func (c *net) listen(tb logtest.TB, id uint64, address string) {
	tb.Helper()
	roster := c.directory
	if id == 0 {
		roster = c.own
	}
	node, err := peer.Listen(peer.Options{Key: key(id), Network: c.network, Roster: roster, Address: address})
	require.NoError(tb, err)
	c.nodes[id] = node
}

// peers are the others, seen from the observer.
func (c *net) peers() *peer.Peers { return c.nodes[0].Peers(func() []consensus.Member { return nil }) }

// ordering is a bare loglet of the first segment, served as a virtual.Log serves it.
type ordering struct {
	engine.Loglet
	store *store.Store
}

func (o ordering) Append(ctx context.Context, r consensus.Record) (consensus.LSN, error) {
	offset, err := o.Loglet.Append(ctx, r)
	return 1 + consensus.LSN(offset), unlessSealed(ctx, err)
}

func (o ordering) Tail(ctx context.Context, c consensus.Consistency) (consensus.LSN, error) {
	tail, err := o.Loglet.Tail(ctx, c)
	return 1 + consensus.LSN(tail.Offset), unlessSealed(ctx, err)
}

func (o ordering) Follow(ctx context.Context, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	return o.store.Follow(ctx, from, limit)
}

func (o ordering) Segments() []consensus.Segment { return []consensus.Segment{{Epoch: 1}} }

func (o ordering) Status() consensus.Status {
	s := o.Loglet.Status()
	return consensus.Status{Tail: 1 + consensus.LSN(s.Tail), Loglet: s}
}

// unlessSealed returns err. For ErrSealed, it first waits in vain for a next segment.
func unlessSealed(ctx context.Context, err error) error {
	if errors.Is(err, consensus.ErrSealed) {
		<-ctx.Done()
		return ctx.Err()
	}
	return err
}

// TestLoglet holds the observer to the contract of all loglets: member 0 of the suite, with which
// it does most, is the observer, and member 1 orders.
func TestLoglet(t *testing.T) {
	testenv.NotShort(t)
	logtest.Run(t, logtest.Harness{Members: 2, New: func(tb logtest.TB, env logtest.Env) logtest.Cluster {
		c := newNet(tb, consensus.NetworkID(sha256.Sum256([]byte("logtest"))), 2)
		return logtest.Cluster{
			// Without members, because the suite's Seals name none.
			Spec: consensus.Spec{Engine: local.Name},
			Engine: func(member int) engine.Engine {
				if member == 0 {
					return engine.Func(func(ctx context.Context, store *store.Store, seg consensus.Segment) (engine.Loglet, error) {
						seg.Spec.Members = c.members
						return observer.Engine(observer.Options{Peers: c.peers(), CheckInterval: quick}).Open(ctx, store, seg)
					})
				}
				return engine.Func(func(_ context.Context, store *store.Store, seg consensus.Segment) (engine.Loglet, error) {
					l, err := local.Open(store, seg, local.Options{Now: env.Now})
					if err != nil {
						return nil, err
					}
					c.nodes[1].Serve(ordering{l, store})
					return l, nil
				})
			},
		}
	}})
}

var network = consensus.NetworkID{1, 2, 3}

// record returns a record that can be any of the first 1,024 entries, the window of the tests'
// logs.
func record(n uint64) consensus.Record {
	return consensus.Record{App: "test", ID: consensus.RecordID{Session: 1, Seq: n}, NotAfter: 1024, Payload: fmt.Append(nil, "payload ", n)}
}

// A world is a test network: several members with the same log, and an observer.
type world struct {
	testing.TB
	*net
	ctx   context.Context
	spec  consensus.Spec
	log   *virtual.Log // of the members
	disk  *vfs.MemFS   // of the observer
	store *store.Store
	seen  *observer.Loglet
	stuck chan error
}

// oneDisk orders a log on one disk, whichever members serve it.
var oneDisk = engine.Func(func(ctx context.Context, store *store.Store, seg consensus.Segment) (engine.Loglet, error) {
	seg.Spec.Members = nil
	return local.Engine(local.Options{}).Open(ctx, store, seg)
})

func newWorld(t testing.TB, members uint64) *world {
	w := &world{TB: t, net: newNet(t, network, members+1), disk: vfs.NewCrashableMem(), stuck: make(chan error, 16)}
	ctx := testenv.Context(t)
	w.ctx = ctx
	w.spec = consensus.Spec{Engine: local.Name, Members: w.members, Admins: []ed25519.PublicKey{public(90)}, Threshold: 1}
	w.log = w.open(nil, oneDisk)
	for id := uint64(1); id <= members; id++ {
		w.nodes[id].Serve(w.log)
	}
	return w
}

func (w *world) open(disk vfs.FS, eng engine.Engine) *virtual.Log {
	w.Helper()
	opts := virtual.Options{NetworkID: network, Genesis: w.spec, Window: 1024, Engines: map[string]engine.Engine{local.Name: eng}}
	if disk != nil {
		opts.FS, opts.Dir = disk, "log"
	}
	v, err := virtual.Open(w.ctx, opts)
	require.NoError(w, err)
	w.Cleanup(func() { require.NoError(w, v.Close()) })
	return v
}

func (w *world) options() observer.Options {
	return observer.Options{Peers: w.peers(), CheckInterval: quick, OnStuck: func(err error) { w.stuck <- err }}
}

// reason returns why the observer is stuck, when it is.
func (w *world) reason() error {
	w.Helper()
	select {
	case err := <-w.stuck:
		return err
	case <-w.ctx.Done():
		require.FailNow(w, "it is not stuck")
		return nil
	}
}

func (w *world) openStore() {
	w.Helper()
	store, err := store.Open(w.ctx, store.Options{
		FS: w.disk, Dir: "log", NetworkID: network, Genesis: w.spec, Window: 1024, OnFatal: func(err error) { w.Errorf("fatal: %v", err) },
	})
	require.NoError(w, err)
	w.store = store
	w.Cleanup(func() { require.NoError(w, store.Close()) })
}

// observe opens the observer.
func (w *world) observe() {
	w.Helper()
	if w.store == nil {
		w.openStore()
	}
	l, err := observer.Open(w.store, w.store.Segments()[0], w.options())
	require.NoError(w, err)
	w.seen = l
	w.Cleanup(func() { require.NoError(w, l.Close()) })
}

// fill appends records numbered from the tail on, straight to the members' log.
func (w *world) fill(n int) {
	w.Helper()
	for range n {
		tail, err := w.log.Tail(w.ctx, consensus.Fast)
		require.NoError(w, err)
		r := record(uint64(tail))
		r.NotAfter = 0 // the log gives it one
		_, err = w.log.Append(w.ctx, r)
		require.NoError(w, err)
	}
}

// same waits until the observer has what the members have, and compares it.
func (w *world) same() {
	w.Helper()
	tail, err := w.log.Tail(w.ctx, consensus.Consistent)
	require.NoError(w, err)
	want, err := w.log.Read(w.ctx, 1, tail)
	require.NoError(w, err)
	if len(want) > 0 {
		_, err = w.store.Follow(w.ctx, consensus.LSN(len(want)), 1)
		require.NoError(w, err, "%v", w.seen.Status())
	}
	got, err := w.store.Read(w.ctx, 1, tail)
	require.NoError(w, err)
	require.Equal(w, want, got)
}

func (w *world) eventually(condition func(consensus.LogletStatus) bool, what string) {
	w.Helper()
	testenv.Eventually(w, what, func() bool { return condition(w.seen.Status()) })
}

// source returns the id of the member that is followed.
func (w *world) source() uint64 {
	from := w.seen.Status().Detail["from"]
	for id := range w.nodes {
		if (consensus.Member{ID: id}).String() == from {
			return id
		}
	}
	require.FailNow(w, "it follows no member", from)
	return 0
}

// TestFailover kills whoever is being followed, again and again.
func TestFailover(t *testing.T) {
	w := newWorld(t, 3)
	w.observe()
	for range 8 {
		w.fill(50)
		w.same()
		_, err := w.seen.Append(w.ctx, record(1_000_000+uint64(w.seen.Status().Tail)))
		require.NoError(t, err)
		w.same()
		source := w.source()
		address := w.nodes[source].Addr().String()
		require.NoError(t, w.nodes[source].Close())
		w.fill(10)
		w.same()
		w.listen(t, source, address)
		w.nodes[source].Serve(w.log)
	}
	require.Empty(t, w.stuck)
}

// without is a log without the payloads of app test.
type without struct{ peer.Log }

func (l without) Follow(ctx context.Context, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	entries, err := l.Log.Follow(ctx, from, limit)
	for i := range entries {
		r := &entries[i].Record
		hash := sha256.Sum256(r.Payload)
		r.Payload, r.Dropped = nil, &hash
	}
	return entries, err
}

// TestDroppedPayloads: the observer gets a payload from any node that still has it. If no node has
// the payload, the observer continues without it, unless a local application needs it.
func TestDroppedPayloads(t *testing.T) {
	w := newWorld(t, 3)
	w.fill(2000)
	w.nodes[1].Serve(without{w.log})
	w.nodes[2].Serve(without{w.log})
	w.observe()
	w.same()

	for _, id := range []uint64{1, 2, 3} {
		w.nodes[id].Serve(w.log)
	}
	require.NoError(t, w.seen.Close())
	require.NoError(t, w.store.Close())
	w.store, w.disk = nil, vfs.NewCrashableMem()
	require.NoError(t, w.log.DropPayloads(w.ctx, "test", 1500))
	w.observe()
	w.same()

	require.NoError(t, w.seen.Close())
	require.NoError(t, w.store.Close())
	w.store, w.disk = nil, vfs.NewCrashableMem()
	w.openStore()
	opts := w.options()
	opts.Needs = []string{"test"}
	l, err := observer.Open(w.store, w.store.Segments()[0], opts)
	require.NoError(t, err)
	defer l.Close()
	w.seen = l
	w.eventually(func(s consensus.LogletStatus) bool { return strings.Contains(s.Problem, "payload was dropped") }, "it does without")
	require.Equal(t, consensus.LSN(1), w.store.Next())
}

// TestIneffectivePayloads: one member's word is not enough to do without a needed payload, but two members' is.
func TestIneffectivePayloads(t *testing.T) {
	w := newWorld(t, 4)
	for i, name := range []string{"a", "b", "c", "d"} {
		w.spec.Members[i].Name = name
		w.spec.Organisations = append(w.spec.Organisations, consensus.Organisation{Name: name, Nodes: []string{name}})
		w.nodes[uint64(i+1)].Serve(nil)
	}
	w.spec.Faults = consensus.ByzantineFaults
	w.log = w.open(nil, oneDisk)
	r := record(1)
	r.NotAfter = 0
	_, err := w.log.Append(w.ctx, w.log.Segments()[0].Accept(key(1), w.log.Stamp(r)))
	require.NoError(t, err)
	w.nodes[1].Serve(without{w.log})
	w.openStore()
	opts := w.options()
	opts.Needs = []string{"test"}
	w.seen, err = observer.Open(w.store, w.store.Segments()[0], opts)
	require.NoError(t, err)
	defer w.seen.Close()
	var asked atomic.Int64
	w.nodes[1].Serve(forger{without{w.log}, func(entries []consensus.Entry) []consensus.Entry { asked.Add(1); return entries }})
	testenv.Eventually(t, "several rounds", func() bool { return asked.Load() > 6 || w.store.Next() > 1 })
	require.Equal(t, consensus.LSN(1), w.store.Next())
	w.nodes[3].Serve(trimmed{w.log})
	w.nodes[4].Serve(trimmed{w.log})
	w.eventually(func(s consensus.LogletStatus) bool { return s.State == consensus.StateTrimmed }, "only a snapshot can help")
	w.nodes[2].Serve(without{w.log})
	entries, err := w.store.Follow(w.ctx, 1, 1)
	require.NoError(t, err)
	require.NotNil(t, entries[0].Record.Dropped)
	w.eventually(func(s consensus.LogletStatus) bool { return s.State == consensus.StateTrimmed }, "two members claim to be ahead")
	w.nodes[4].Serve(w.log)
	w.eventually(func(s consensus.LogletStatus) bool { return s.State == consensus.StateFollowing }, "a quorum outweighs one member's claim")
}

// trimmed is a log that claims to be far ahead, and to have no old entries.
type trimmed struct{ peer.Log }

func (trimmed) Follow(context.Context, consensus.LSN, int) ([]consensus.Entry, error) {
	return nil, consensus.ErrTrimmed
}

func (l trimmed) Status() consensus.Status {
	s := l.Log.Status()
	s.Trimmed, s.Tail = 100, 200
	return s
}

// slow is a log that delays the first entries.
type slow struct {
	peer.Log
	delay time.Duration
}

func (l slow) Follow(ctx context.Context, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	if from == 1 {
		select {
		case <-time.After(l.delay):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return l.Log.Follow(ctx, from, limit)
}

// TestSearchForPayloads: the observer waits for a slow node that has the payloads. It does not
// wait for a node that is behind, and not for ever for a node that sends nothing.
func TestSearchForPayloads(t *testing.T) {
	for _, c := range []struct {
		name           string
		delay, timeout time.Duration
		found          bool
	}{
		{"slow", 50 * quick, time.Hour, true},
		{"silent", time.Hour, 10 * quick, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t, 3)
			w.fill(10)
			w.nodes[1].Serve(without{w.log})
			w.nodes[2].Serve(w.open(nil, oneDisk)) // an empty log
			w.nodes[3].Serve(slow{w.log, c.delay})
			w.openStore()
			opts := w.options()
			opts.PayloadTimeout = c.timeout
			l, err := observer.Open(w.store, w.store.Segments()[0], opts)
			require.NoError(t, err)
			defer l.Close()
			entries, err := w.store.Follow(w.ctx, 1, 1)
			require.NoError(t, err)
			require.Equal(t, c.found, entries[0].Record.Dropped == nil)
		})
	}
}

// TestNobodyServes: without other nodes, a call waits until its context ends. Calls succeed when
// the others return.
func TestNobodyServes(t *testing.T) {
	w := newWorld(t, 2)
	w.fill(3)
	for id := uint64(1); id <= 2; id++ {
		w.nodes[id].Serve(nil)
	}
	w.observe()
	w.eventually(func(s consensus.LogletStatus) bool { return s.Problem != "" }, "it says what is missing")
	ctx, cancel := context.WithTimeout(w.ctx, 50*time.Millisecond)
	defer cancel()
	// A call that has timed out may still reach a member later. This record is then a duplicate, and
	// so does not move the tail.
	entries, err := w.log.Read(w.ctx, 1, 2)
	require.NoError(t, err)
	_, err = w.seen.Append(ctx, entries[0].Record)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	_, err = w.seen.Tail(ctx, consensus.Consistent)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	done := make(chan error, 1)
	go func() {
		tail, err := w.seen.Tail(w.ctx, consensus.Consistent)
		if err == nil && tail.Offset != 3 {
			err = fmt.Errorf("tail is %d", tail.Offset)
		}
		done <- err
	}()
	w.nodes[2].Serve(w.log)
	require.NoError(t, <-done)
	w.same()
	w.eventually(func(s consensus.LogletStatus) bool {
		return s.State == consensus.StateFollowing && s.Problem == ""
	}, "it is over")
}

// A forger is a peer that serves altered entries.
type forger struct {
	peer.Log
	forge func([]consensus.Entry) []consensus.Entry
}

func (f forger) Follow(ctx context.Context, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	entries, err := f.Log.Follow(ctx, from, limit)
	if err != nil {
		return nil, err
	}
	return f.forge(entries), nil
}

// at changes the entry at one LSN.
func at(lsn consensus.LSN, change func(*consensus.Entry)) func([]consensus.Entry) []consensus.Entry {
	return func(entries []consensus.Entry) []consensus.Entry {
		for i := range entries {
			if entries[i].LSN == lsn {
				change(&entries[i])
			}
		}
		return entries
	}
}

// forgeries of an entry, each with the digest that would make it fit.
func forgeries(v *virtual.Log, lsn consensus.LSN) map[string]func([]consensus.Entry) []consensus.Entry {
	fitting := func(change func(*consensus.Entry)) func([]consensus.Entry) []consensus.Entry {
		return at(lsn, func(e *consensus.Entry) {
			change(e)
			prev, err := v.DigestAt(context.Background(), lsn-1)
			if err == nil {
				e.Digest = consensus.NextDigest(prev, *e)
			}
		})
	}
	return map[string]func([]consensus.Entry) []consensus.Entry{
		"payload":   at(lsn, func(e *consensus.Entry) { e.Record.Payload = []byte("forged") }),
		"digest":    at(lsn, func(e *consensus.Entry) { e.Digest[0]++ }),
		"epoch":     fitting(func(e *consensus.Entry) { e.Epoch-- }),
		"time back": fitting(func(e *consensus.Entry) { e.UnixMilli = 1 }),
		"an unsigned Seal": fitting(func(e *consensus.Entry) {
			e.Record.App, e.Record.NotAfter = consensus.AppLog, 0
			e.Record.Payload = consensus.Seal{}.Encode()
		}),
		"a repeated record": fitting(func(e *consensus.Entry) {
			if earlier, err := v.Read(context.Background(), 2, 3); err == nil {
				e.Record = earlier[0].Record
			}
		}),
		"an unsigned report": fitting(func(e *consensus.Entry) {
			e.Record = consensus.StateReport{Member: 1, Epoch: 1, At: 1}.Record()
		}),
		"a SegmentStart": fitting(func(e *consensus.Entry) {
			e.Record.App, e.Record.NotAfter = consensus.AppLog, 0
			e.Record.Payload = []byte{2, 1}
		}),
		"of a forged prefix": at(lsn, func(e *consensus.Entry) { e.Digest = consensus.NextDigest(consensus.Digest{7}, *e) }),
	}
}

// TestOneByzantineMember: one member out of three serves false entries. The observer applies only entries that
// fit, and follows the others.
func TestOneByzantineMember(t *testing.T) {
	for name := range forgeries(nil, 0) {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 3)
			w.fill(20)
			forge := forgeries(w.log, 10)[name]
			w.nodes[1].Serve(forger{w.log, forge})
			w.observe()
			w.same()
			w.fill(20)
			w.same()
			require.Equal(t, consensus.StateFollowing, w.seen.Status().State)
			require.Empty(t, w.stuck)
		})
	}
}

// TestLaterEpoch: all members have a later segment where this node's has no end. It may have been
// recovered, which is no entry. So the observer does not stop, and goes on as soon as it can.
func TestLaterEpoch(t *testing.T) {
	w := newWorld(t, 3)
	w.fill(20)
	later := at(10, func(e *consensus.Entry) { e.Epoch++ })
	for _, n := range w.nodes {
		n.Serve(forger{w.log, later})
	}
	w.observe()
	w.eventually(func(s consensus.LogletStatus) bool {
		return s.State == consensus.StateOutdated && strings.Contains(s.Problem, "ended elsewhere")
	}, "it says what it waits for")
	for _, n := range w.nodes {
		n.Serve(w.log)
	}
	w.same()
	require.Empty(t, w.stuck)
}

// TestDiverged: if a majority of the members contradict this node's log, the node stops.
func TestDiverged(t *testing.T) {
	for name := range forgeries(nil, 0) {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 3)
			w.fill(20)
			forge := forgeries(w.log, 10)[name]
			w.nodes[3].Serve(nil)
			w.nodes[1].Serve(forger{w.log, forge})
			w.observe()
			w.nodes[2].Serve(forger{w.log, forge})
			err := w.reason()
			require.ErrorIs(t, err, consensus.ErrDiverged)
			require.Contains(t, err.Error(), "2 of 3")
			tail, err := w.seen.Tail(w.ctx, consensus.Fast)
			require.NoError(t, err)
			require.Equal(t, consensus.Offset(9), tail.Offset, "up to the entry in question")
			w.eventually(func(s consensus.LogletStatus) bool { return s.State == consensus.StateFailed }, "failed")
			_, err = w.seen.Append(w.ctx, record(77))
			require.ErrorIs(t, err, consensus.ErrDiverged)
			_, err = w.seen.Tail(w.ctx, consensus.Consistent)
			require.ErrorIs(t, err, consensus.ErrDiverged)
		})
	}
}

// TestRulesDiffer: entries that fit, and are none by this node's rules, of all members that there
// are.
func TestRulesDiffer(t *testing.T) {
	w := newWorld(t, 1)
	w.fill(3)
	prev := consensus.Digest(network)
	w.nodes[1].Serve(forger{w.log, func(entries []consensus.Entry) []consensus.Entry {
		for i := range entries {
			entries[i].Record = record(5) // the same one
			entries[i].Digest = consensus.NextDigest(prev, entries[i])
			prev = entries[i].Digest
		}
		return entries
	}})
	w.observe()
	err := w.reason()
	require.ErrorIs(t, err, consensus.ErrDiverged)
	require.ErrorContains(t, err, "lsn 2 contradicts")
}

// frozen is the log of a node that is cut off from the others: it serves what it had.
type frozen struct {
	peer.Log
	tail consensus.LSN
}

func (f frozen) Status() consensus.Status {
	s := f.Log.Status()
	s.Tail = f.tail
	return s
}

func (f frozen) Follow(ctx context.Context, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	if from >= f.tail {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return f.Log.Follow(ctx, from, int(min(f.tail-from, consensus.DefaultFollowLimit)))
}

// TestCutOffSource: the observer leaves a node without new entries for a node that has more.
func TestCutOffSource(t *testing.T) {
	w := newWorld(t, 2)
	w.fill(10)
	w.nodes[2].Serve(nil)
	w.nodes[1].Serve(frozen{w.log, 6})
	w.observe()
	w.eventually(func(s consensus.LogletStatus) bool { return s.Tail == 5 && s.Detail["from"] == "member 1" }, "as far as that one is")
	w.nodes[2].Serve(w.log)
	w.same()
	require.EqualValues(t, 2, w.source())
	require.Equal(t, "0", w.seen.Status().Detail["behind"])
}

// TestBehind: the status tells how much is missing.
func TestBehind(t *testing.T) {
	w := newWorld(t, 1)
	w.fill(10)
	hold := make(chan struct{})
	w.nodes[1].Serve(forger{w.log, func(entries []consensus.Entry) []consensus.Entry { <-hold; return entries }})
	w.observe()
	w.eventually(func(s consensus.LogletStatus) bool { return s.Detail["behind"] == "10" }, "nothing yet")
	close(hold)
	w.same()
	w.eventually(func(s consensus.LogletStatus) bool { return s.Detail["behind"] == "0" }, "all")
}

// TestTrimmed: all other nodes have trimmed the next entry. The observer reports this, and
// continues when a node returns that still has the entry.
func TestTrimmed(t *testing.T) {
	w := newWorld(t, 2)
	w.fill(10)
	// The copy of another observer.
	kept := w.open(nil, observer.Engine(observer.Options{Peers: w.peers(), CheckInterval: quick}))
	_, err := kept.Follow(w.ctx, 10, 1)
	require.NoError(t, err)
	require.NoError(t, w.log.Trim(w.ctx, 4))
	w.observe()
	require.ErrorIs(t, w.reason(), observer.ErrNeedsSnapshot)
	w.eventually(func(s consensus.LogletStatus) bool { return s.State == consensus.StateTrimmed }, "trimmed")
	ctx, cancel := context.WithTimeout(w.ctx, 20*time.Millisecond)
	defer cancel()
	_, err = w.seen.Tail(ctx, consensus.Consistent)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.NotErrorIs(t, err, consensus.ErrTrimmed, "it is not this log that is")
	w.nodes[2].Serve(kept)
	_, err = w.store.Follow(w.ctx, 10, 1)
	require.NoError(t, err)
	w.eventually(func(s consensus.LogletStatus) bool { return s.State == consensus.StateFollowing }, "it is over")
	got, err := w.store.Read(w.ctx, 1, 11)
	require.NoError(t, err)
	want, err := kept.Read(w.ctx, 1, 11)
	require.NoError(t, err)
	require.Equal(t, want, got)
}

// TestCrash: power fails while the observer catches up. What a reader has seen is there, and it
// goes on from there.
func TestCrash(t *testing.T) {
	w := newWorld(t, 2)
	w.fill(3000)
	for round := range consensus.LSN(6) {
		w.observe()
		_, err := w.store.Follow(w.ctx, 1+round*500, 1)
		require.NoError(t, err)
		tail, err := w.seen.Tail(w.ctx, consensus.Fast)
		require.NoError(t, err)
		disk := w.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rand.New(rand.NewPCG(1, uint64(round)))})
		require.NoError(t, w.seen.Close())
		require.NoError(t, w.store.Close())
		w.disk = disk
		w.openStore()
		require.GreaterOrEqual(t, w.store.Next(), 1+consensus.LSN(tail.Offset))
		w.fill(10)
	}
	w.observe()
	w.same()
}

// TestLyingAnswer: an append is acknowledged for what is here, not for what a member says.
func TestLyingAnswer(t *testing.T) {
	w := newWorld(t, 1)
	w.fill(3)
	w.observe()
	w.nodes[1].Serve(answering{w.log, func(context.Context, consensus.Record) (consensus.LSN, error) { return 2, nil }})
	_, err := w.seen.Append(w.ctx, record(9))
	require.ErrorIs(t, err, consensus.ErrUnknownFate)
	// answered gives an append up soon after it has reached a member with a fixed answer.
	answered := func(lsn consensus.LSN, answer error) error {
		ctx, cancel := context.WithCancel(w.ctx)
		defer cancel()
		w.nodes[1].Serve(answering{w.log, func(context.Context, consensus.Record) (consensus.LSN, error) {
			time.AfterFunc(50*time.Millisecond, cancel)
			return lsn, answer
		}})
		_, err := w.seen.Append(ctx, record(9))
		return err
	}
	err = answered(0, consensus.ErrCorrupt)
	require.ErrorIs(t, err, consensus.ErrUnknownFate)
	require.NotErrorIs(t, err, consensus.ErrCorrupt, "that is another's log")
	require.ErrorIs(t, answered(100, nil), consensus.ErrUnknownFate, "it does not come")
}

// answering is a log that answers appends otherwise.
type answering struct {
	peer.Log
	append func(context.Context, consensus.Record) (consensus.LSN, error)
}

func (a answering) Append(ctx context.Context, r consensus.Record) (consensus.LSN, error) {
	return a.append(ctx, r)
}

// TestFarBehind: a record that an observer forwards while it is more than W entries behind, across
// a switch, is in the log once.
func TestFarBehind(t *testing.T) {
	w := newWorld(t, 2)
	w.fill(10)
	gate := make(chan struct{})
	for id := uint64(1); id <= 2; id++ {
		w.nodes[id].Serve(gated{w.log, 11, gate})
	}
	v := w.open(nil, observer.Engine(w.options()))
	_, err := v.Follow(w.ctx, 10, 1)
	require.NoError(t, err)
	seal, err := w.log.Append(w.ctx, w.seal(2))
	require.NoError(t, err)
	r := record(1 << 20)
	r.NotAfter = 0 // the log gives it one
	type answer struct {
		lsn consensus.LSN
		err error
	}
	answers := make(chan answer, 1)
	go func() {
		lsn, err := v.Append(w.ctx, r)
		answers <- answer{lsn, err}
	}()
	testenv.Eventually(t, "the log grows after the Seal", func() bool {
		tail, err := w.log.Tail(w.ctx, consensus.Fast)
		return err == nil && tail > seal+1
	})
	w.fill(1500) // W is 1,024
	close(gate)
	got := <-answers
	require.NoError(t, got.err)
	require.Equal(t, seal+1, got.lsn)
	last := record(1<<20 + 1)
	last.NotAfter = 0
	_, err = v.Append(w.ctx, last) // after whatever else the observer may have handed on
	require.NoError(t, err)
	tail, err := v.Tail(w.ctx, consensus.Consistent)
	require.NoError(t, err)
	all, err := v.Read(w.ctx, 1, tail)
	require.NoError(t, err)
	var found []consensus.LSN
	for _, e := range all {
		if e.Record.ID == r.ID {
			found = append(found, e.LSN)
		}
	}
	require.Equal(t, []consensus.LSN{got.lsn}, found)
}

// gated is a log whose entries from an LSN on are not given before a gate is open.
type gated struct {
	peer.Log
	from consensus.LSN
	open chan struct{}
}

func (g gated) Follow(ctx context.Context, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	if from >= g.from {
		select {
		case <-g.open:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return g.Log.Follow(ctx, from, limit)
}

// TestSwitches: an observer follows through several segments while records are appended at
// it and at a member.
func TestSwitches(t *testing.T) {
	w := newWorld(t, 2)
	v := w.open(nil, observer.Engine(w.options()))
	ctx, cancel := context.WithCancel(w.ctx)
	var wait sync.WaitGroup
	acked := make([]map[consensus.LSN]consensus.RecordID, 4)
	counts := make([]atomic.Int64, len(acked))
	for a := range acked {
		acked[a] = map[consensus.LSN]consensus.RecordID{}
		wait.Go(func() {
			log := []*virtual.Log{v, w.log}[a%2]
			for n := uint64(1); ctx.Err() == nil; n++ {
				r := consensus.Record{App: "test", ID: consensus.RecordID{Session: 100 + uint64(a), Seq: n}, Payload: []byte{1}}
				lsn, err := log.Append(ctx, r)
				if err == nil {
					acked[a][lsn] = r.ID
					counts[a].Add(1)
				} else if ctx.Err() == nil {
					t.Errorf("append: %v", err)
				}
			}
		})
	}
	for epoch := consensus.Epoch(2); epoch <= 5; epoch++ {
		for a := range counts { // each of them gets something into each segment
			before := counts[a].Load()
			testenv.Eventually(t, "the appender continues", func() bool { return counts[a].Load() > before+1 })
		}
		// The two logs take turns at sealing.
		log := []*virtual.Log{v, w.log}[epoch%2]
		_, err := log.Append(w.ctx, w.seal(epoch))
		require.NoError(t, err)
		testenv.Eventually(t, "the observer has the segment", func() bool { return len(v.Segments()) == int(epoch) })
	}
	cancel()
	wait.Wait()
	tail, err := v.Tail(w.ctx, consensus.Consistent)
	require.NoError(t, err)
	got, err := v.Read(w.ctx, 1, tail)
	require.NoError(t, err)
	want, err := w.log.Read(w.ctx, 1, tail)
	require.NoError(t, err)
	require.Equal(t, want, got)
	require.Equal(t, w.log.Segments(), v.Segments())
	for _, acked := range acked {
		for lsn, id := range acked {
			require.Equal(t, id, got[lsn-1].Record.ID)
		}
	}
	require.Empty(t, w.stuck)
}

// seal is one for the same members again, who are all ready.
func (w *world) seal(epoch consensus.Epoch) consensus.Record {
	q := consensus.Request{NetworkID: network, Epoch: epoch, Spec: w.spec, NotAfter: 1 << 40}
	s := consensus.Seal{Request: q, Signatures: []consensus.Signature{q.Sign(key(90))}}
	for _, m := range w.members {
		s.Ready = append(s.Ready, consensus.SignReady(key(m.ID), q.Hash(), 0, consensus.Digest{}, consensus.Digest{}, consensus.Everyone()))
	}
	return s.Record()
}

// TestBootstrap: all members in this node's segment list are gone, and the present members are
// unknown nodes to it. The node continues with the help of a node in its configuration.
func TestBootstrap(t *testing.T) {
	w := newWorld(t, 3)
	w.fill(20)
	w.openStore()
	first := w.store.Segments()
	first[0].Spec.Members = w.members[:2]
	today := w.members[2:]
	w.own.Set(peer.View{Segments: first})
	for id := uint64(1); id <= 2; id++ {
		require.NoError(t, w.nodes[id].Close())
	}
	opts := w.options()
	opts.Peers = w.nodes[0].Peers(func() []consensus.Member { return today })
	l, err := observer.Open(w.store, first[0], opts)
	require.NoError(t, err)
	w.seen = l
	defer func() { require.NoError(t, l.Close()) }()
	w.eventually(func(s consensus.LogletStatus) bool {
		return strings.Contains(s.Problem, consensus.ErrUnknownNode.Error())
	}, "a stranger is not dialled")
	w.own.Set(peer.View{Segments: first, Bootstrap: today})
	w.same()
}

// TestForwardedOnce: an observer repeats an append without an answer after more than W other
// entries, none of which it holds. The log still has the record once.
func TestForwardedOnce(t *testing.T) {
	w := newWorld(t, 1)
	w.observe()
	log := &forgetful{Log: w.log, lost: make(chan struct{}), proceed: make(chan struct{})}
	w.nodes[1].Serve(log)
	type answer struct {
		o   consensus.Offset
		err error
	}
	answers := make(chan answer, 1)
	go func() {
		o, err := w.seen.Append(w.ctx, record(1))
		answers <- answer{o, err}
	}()
	<-log.lost
	for n := range uint64(1100) { // the window is 1,024
		_, err := w.log.Append(w.ctx, consensus.Record{App: "test", ID: consensus.RecordID{Session: 2, Seq: n + 1}})
		require.NoError(t, err)
	}
	close(log.proceed)
	got := <-answers
	require.NoError(t, got.err)
	require.Equal(t, consensus.Offset(0), got.o)
	require.Equal(t, consensus.LSN(1102), w.log.Status().Tail)
}

// forgetful loses the answer to the first append, and takes no other one until it may.
type forgetful struct {
	*virtual.Log
	once          sync.Once
	lost, proceed chan struct{}
}

func (f *forgetful) Append(ctx context.Context, r consensus.Record) (lsn consensus.LSN, err error) {
	f.once.Do(func() {
		_, err = f.Log.Append(ctx, r)
		err = errors.Join(err, fmt.Errorf("%w: the connection is gone", consensus.ErrUnknownFate))
		close(f.lost)
	})
	if err != nil {
		return 0, err
	}
	<-f.proceed
	return f.Log.Append(ctx, r)
}
