package logtest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/store"
	"ledgerd/test/testenv"
)

// A Rig is a test cluster: it runs the nodes of a first segment in one process, each with a disk in
// memory. An engine's own tests use it for the faults that [Run] does not cover. L is the type of
// the engine's loglet. A node is named by its id in the Spec.
//
// An acknowledged append is stored on the member that was asked. Any other member may lack the
// entry for an unbounded time, so a test calls [Rig.AwaitStored] before it relies on that member.
//
// A test that asserts a duration, a term or a leader makes its Rig inside synctest.Test, because a
// busy machine causes elections in real time.
//
// A test may change the fields until it starts the first node. Methods that start or stop nodes,
// change disks, or fail the test belong on the test's goroutine. The others may be called
// concurrently.
type Rig[L engine.Loglet] struct {
	*testing.T
	Spec consensus.Spec
	// Net is the transport for engines that take an engine.Transport.
	Net *Network
	// Options are used for each store. The Rig fills in FS and Genesis. Without an OnFatal, a failed
	// write fails the test.
	Options store.Options
	// StartServer starts a log server. It is needed only if the Spec has servers.
	StartServer func(id uint64, store *store.Store) (engine.LogServer, error)
	// Unadmitted leaves the members' disks as they are. Otherwise each start allows the disk to vote.
	Unadmitted bool
	// UnsyncedPercent is the share of the unsynced data that survives a crash.
	UnsyncedPercent int
	// Timeout limits each append, each wait for entries, and each Context.
	Timeout time.Duration
	// RetryAfter is how long Load waits for one member before it asks the next.
	RetryAfter time.Duration

	newEngine func(id uint64) engine.Engine
	rng       *rand.Rand
	seq       atomic.Uint64

	mu struct {
		sync.Mutex
		nodes map[uint64]*rigNode[L]
		acked map[consensus.RecordID]consensus.Offset
	}
}

type rigNode[L engine.Loglet] struct {
	disk   *vfs.MemFS
	onSync func() error  // nil: fsyncs pass
	engine engine.Engine // of the last start
	store  *store.Store  // nil while the node is down
	loglet L
	open   bool // the loglet is set
	server engine.LogServer
}

// NewRig returns a Rig whose nodes are down and have empty disks. It calls engine at each start of
// a member, and closes the result at the stop if it is an io.Closer. The test's cleanup stops all
// nodes.
func NewRig[L engine.Loglet](t *testing.T, spec consensus.Spec, engine func(id uint64) engine.Engine) *Rig[L] {
	r := &Rig[L]{
		T: t, Spec: spec, Net: NewNetwork(1), Options: store.Options{Dir: "log", NetworkID: consensus.NetworkID{1}},
		Timeout: testenv.Timeout, RetryAfter: testenv.Timeout, newEngine: engine, rng: rand.New(rand.NewPCG(7, 7)),
	}
	r.mu.nodes, r.mu.acked = map[uint64]*rigNode[L]{}, map[consensus.RecordID]consensus.Offset{}
	for _, id := range r.IDs() {
		r.mu.nodes[id] = &rigNode[L]{disk: vfs.NewCrashableMem()}
	}
	t.Cleanup(func() {
		r.Stop(r.IDs()...)
		r.Net.Close()
	})
	return r
}

// Context returns a context that ends after Timeout, or with the test.
func (r *Rig[L]) Context() context.Context {
	ctx, cancel := context.WithTimeout(r.T.Context(), r.Timeout)
	r.Cleanup(cancel)
	return ctx
}

// IDs returns the ids of all members and log servers.
func (r *Rig[L]) IDs() []uint64 { return r.Others() }

// Others returns the ids of all nodes except the given ones.
func (r *Rig[L]) Others(but ...uint64) (ids []uint64) {
	for _, m := range r.Spec.Nodes() {
		if !slices.Contains(but, m.ID) {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// Running returns the ids of the members whose loglets are open.
func (r *Rig[L]) Running() []uint64 {
	return slices.DeleteFunc(r.IDs(), func(id uint64) bool { return !r.node(id).open })
}

// Loglet returns a member's loglet, or the zero L while the member is down.
func (r *Rig[L]) Loglet(id uint64) L { return r.node(id).loglet }

// Server returns a log server, or nil while it is down.
func (r *Rig[L]) Server(id uint64) engine.LogServer { return r.node(id).server }

// Store returns a node's store, or nil while the node is down.
func (r *Rig[L]) Store(id uint64) *store.Store { return r.node(id).store }

// Engine returns the engine of a member's last start.
func (r *Rig[L]) Engine(id uint64) engine.Engine { return r.node(id).engine }

// Disk returns a node's disk.
func (r *Rig[L]) Disk(id uint64) *vfs.MemFS { return r.node(id).disk }

// SetDisk gives a node the disk for its next start.
func (r *Rig[L]) SetDisk(id uint64, disk *vfs.MemFS) {
	r.change(id, func(n *rigNode[L]) { n.disk = disk })
}

// Start starts nodes. It is Create and then Open for each of them.
func (r *Rig[L]) Start(ids ...uint64) {
	r.Helper()
	for _, id := range ids {
		r.Create(id)
		r.Open(id)
	}
}

// Create is the first half of a start. It opens a node's store, and makes a member's engine.
func (r *Rig[L]) Create(id uint64) {
	r.Helper()
	store := r.OpenStore(id)
	r.change(id, func(n *rigNode[L]) { n.store = store })
	if _, member := r.Spec.MemberByID(id); !member {
		return
	}
	if !r.Unadmitted {
		require.NoError(r, store.AllowVoting(1))
	}
	engine := r.newEngine(id)
	r.change(id, func(n *rigNode[L]) { n.engine = engine })
}

// Open is the second half of a start. It opens a member's loglet, or starts a log server.
func (r *Rig[L]) Open(id uint64) {
	r.Helper()
	store := r.Store(id)
	if _, member := r.Spec.MemberByID(id); !member {
		server, err := r.StartServer(id, store)
		require.NoError(r, err, "node %d", id)
		r.change(id, func(n *rigNode[L]) { n.server = server })
		return
	}
	loglet, err := r.Engine(id).Open(r.Context(), store, store.Segments()[0])
	require.NoError(r, err, "node %d", id)
	r.change(id, func(n *rigNode[L]) { n.loglet, n.open = loglet.(L), true })
}

// OpenStore opens the store of a node that is down. The caller closes it.
func (r *Rig[L]) OpenStore(id uint64) *store.Store {
	r.Helper()
	opts := r.Options
	opts.Genesis = r.Spec
	opts.FS = errorfs.Wrap(r.Disk(id), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData || op.Kind == errorfs.OpFileSyncTo {
			if onSync := r.node(id).onSync; onSync != nil {
				return onSync()
			}
		}
		return nil
	}))
	if opts.OnFatal == nil {
		opts.OnFatal = func(err error) { r.Errorf("node %d: %v", id, err) }
	}
	store, err := store.Open(r.Context(), opts)
	require.NoError(r, err, "node %d", id)
	return store
}

// Stop stops nodes cleanly, so that their stores keep all entries. It skips nodes that are down.
func (r *Rig[L]) Stop(ids ...uint64) {
	r.Helper()
	for _, id := range ids {
		was := r.node(id)
		if was.store == nil {
			continue
		}
		r.change(id, func(n *rigNode[L]) { *n = rigNode[L]{disk: n.disk, onSync: n.onSync, engine: n.engine} })
		var err error
		if was.open {
			err = was.loglet.Close()
		} else if was.server != nil {
			err = was.server.Close()
		}
		if engine, ok := was.engine.(io.Closer); ok {
			err = errors.Join(err, engine.Close())
		}
		if err = errors.Join(err, was.store.Close()); err != nil {
			r.Errorf("stop node %d: %v", id, err)
		}
	}
}

// Crash stops nodes as if their power had failed. Net carries none of their further frames, and
// their disks keep only UnsyncedPercent of the unsynced data.
func (r *Rig[L]) Crash(ids ...uint64) {
	r.Helper()
	for _, id := range ids {
		r.Net.Silence(id)
		disk := r.Disk(id).CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: r.UnsyncedPercent, RNG: r.rng})
		r.Stop(id)
		r.SetDisk(id, disk)
	}
}

// Wipe stops a node, and gives it an empty disk.
func (r *Rig[L]) Wipe(id uint64) {
	r.Helper()
	r.Stop(id)
	r.SetDisk(id, vfs.NewCrashableMem())
}

// OnSync makes a node call f before each fsync, in place of the previous function. An error of f
// fails the fsync. nil lets the fsyncs pass.
func (r *Rig[L]) OnSync(id uint64, f func() error) {
	r.change(id, func(n *rigNode[L]) { n.onSync = f })
}

// Hang blocks the fsyncs of nodes until release is called, or the test ends.
func (r *Rig[L]) Hang(ids ...uint64) (release func()) {
	released := make(chan struct{})
	for _, id := range ids {
		r.OnSync(id, func() error { <-released; return nil })
	}
	release = sync.OnceFunc(func() { close(released) })
	r.Cleanup(release)
	return release
}

// Cut cuts the lines of Net between the given nodes and all others, in both directions.
func (r *Rig[L]) Cut(ids ...uint64) { r.Net.Split(ids, r.Others(ids...)) }

// Heal restores all lines of Net.
func (r *Rig[L]) Heal() { r.Net.Mend() }

// Record returns a small record with a new id.
func (r *Rig[L]) Record() consensus.Record {
	n := r.seq.Add(1)
	return consensus.Record{App: "test", ID: consensus.RecordID{Session: 1, Seq: n}, Payload: fmt.Appendf(nil, "payload %d", n)}
}

// Try appends a record through a member, and gives up after timeout. It notes an acknowledgement
// for Agree. It returns consensus.ErrClosed if the member is down.
func (r *Rig[L]) Try(id uint64, record consensus.Record, timeout time.Duration) (consensus.Offset, error) {
	return r.try(r.T.Context(), id, record, timeout)
}

func (r *Rig[L]) try(ctx context.Context, id uint64, record consensus.Record, timeout time.Duration) (consensus.Offset, error) {
	n := r.node(id)
	if !n.open {
		return 0, fmt.Errorf("member %d is down: %w", id, consensus.ErrClosed)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	offset, err := n.loglet.Append(ctx, record)
	if err == nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.mu.acked[record.ID] = offset
	}
	return offset, err
}

// Append appends n new records through a member, one after the other.
func (r *Rig[L]) Append(id uint64, n int) {
	r.Helper()
	for range n {
		_, err := r.Try(id, r.Record(), r.Timeout)
		r.check(err, "append", id)
	}
}

// Load appends from several goroutines through the given members, or through all members if none
// is given. After an error, an appender repeats its record at the next member. stop ends the load,
// and returns the number of acknowledged records.
func (r *Rig[L]) Load(appenders int, ids ...uint64) (stop func() int) {
	if len(ids) == 0 {
		ids = r.IDs()[:len(r.Spec.Members)]
	}
	ctx, cancel := context.WithCancel(r.T.Context())
	var wait sync.WaitGroup
	var acked atomic.Int64
	for a := range appenders {
		wait.Go(func() {
			for record, turn := r.Record(), a; ctx.Err() == nil; turn++ {
				if _, err := r.try(ctx, ids[turn%len(ids)], record, r.RetryAfter); err == nil {
					acked.Add(1)
					record, turn = r.Record(), a-1
				}
			}
		})
	}
	r.Cleanup(wait.Wait)
	return func() int {
		cancel()
		wait.Wait()
		return int(acked.Load())
	}
}

// AwaitStored waits until each of the given members has stored the log up to and including an LSN.
// The member can then read, trim and drop these entries. Unlike a Stop, a Crash may still take them
// from its store, until its engine applies them again.
func (r *Rig[L]) AwaitStored(lsn consensus.LSN, ids ...uint64) {
	r.Helper()
	for _, id := range ids {
		if store := r.Store(id); store.Next() <= lsn {
			_, err := store.Follow(r.Context(), lsn, 1)
			r.check(err, "wait for entries", id)
		}
	}
}

// Eventually polls a condition that no event announces. If the condition stays false, the test
// fails and logs the members' status.
func (r *Rig[L]) Eventually(what string, ok func() bool) {
	r.Helper()
	defer func() {
		if r.Failed() {
			r.logStatus()
		}
	}()
	testenv.Eventually(r, what, ok)
}

// Entries returns the entries that a member has stored by now, and has not trimmed.
func (r *Rig[L]) Entries(id uint64) []consensus.Entry {
	r.Helper()
	store := r.Store(id)
	entries, err := store.Read(r.Context(), store.Trimmed()+1, store.Next())
	r.check(err, "read", id)
	return entries
}

// Agree checks that the given members have the same log, up to the consistent tail of the first of
// them. If none is given, it checks all running members. It waits for members that lag. The log
// must have a sound chain of digests, no record twice, and each acknowledged record at its offset.
// Agree returns the entries of the first member. It skips entries that a member has trimmed.
func (r *Rig[L]) Agree(ids ...uint64) (first []consensus.Entry) {
	r.Helper()
	if len(ids) == 0 {
		ids = r.Running()
	}
	require.NotEmpty(r, ids, "no member is running")
	r.mu.Lock()
	acked := maps.Clone(r.mu.acked)
	r.mu.Unlock()
	tail, err := r.Loglet(ids[0]).Tail(r.Context(), consensus.Consistent)
	r.check(err, "consistent tail", ids[0])
	last := consensus.LSN(tail.Offset) // the first segment begins at LSN 1
	r.AwaitStored(last, ids...)

	var want consensus.Digest
	for i, id := range ids {
		entries, digest := r.verified(id, last, acked)
		if i == 0 {
			first, want = entries, digest
		}
		if both := min(len(first), len(entries)); both > 0 {
			require.Equal(r, first[len(first)-both:], entries[len(entries)-both:], "member %d", id)
		}
		require.Equal(r, want, digest, "member %d", id)
	}
	return first
}

// verified checks one member's log up to an LSN. It returns the entries and the last digest.
func (r *Rig[L]) verified(id uint64, last consensus.LSN, acked map[consensus.RecordID]consensus.Offset) ([]consensus.Entry, consensus.Digest) {
	r.Helper()
	store := r.Store(id)
	trimmed := store.Trimmed()
	digest, err := store.DigestAt(trimmed)
	r.check(err, "digest", id)
	entries, err := store.Read(r.Context(), trimmed+1, last+1)
	r.check(err, "read", id)
	require.Len(r, entries, int(last-trimmed), "member %d", id)
	at := map[consensus.RecordID]consensus.LSN{}
	for i, e := range entries {
		require.Equal(r, trimmed+1+consensus.LSN(i), e.LSN, "member %d", id)
		require.NoError(r, e.Verify(digest), "member %d", id)
		require.Zero(r, at[e.Record.ID], "member %d has %v twice", id, e.Record.ID)
		digest, at[e.Record.ID] = e.Digest, e.LSN
	}
	for record, offset := range acked {
		if lsn := 1 + consensus.LSN(offset); lsn > trimmed {
			require.Equal(r, lsn, at[record], "member %d: lsn of the acknowledged %v", id, record)
		}
	}
	return entries, digest
}

// check fails the test if a member has returned an error, and logs the members' status.
func (r *Rig[L]) check(err error, what string, id uint64) {
	r.Helper()
	if err != nil {
		r.logStatus()
		r.Fatalf("member %d: %s: %v", id, what, err)
	}
}

func (r *Rig[L]) logStatus() {
	for _, id := range r.Running() {
		r.Logf("member %d: %+v", id, r.Loglet(id).Status())
	}
}

// node returns a copy of a node's state.
func (r *Rig[L]) node(id uint64) rigNode[L] {
	r.mu.Lock()
	defer r.mu.Unlock()
	return *r.mu.nodes[id]
}

func (r *Rig[L]) change(id uint64, f func(*rigNode[L])) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f(r.mu.nodes[id])
}
