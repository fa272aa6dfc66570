package hosted_test

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/hosted"
	"ledgerd/consensus/hosted/hostedtest"
	"ledgerd/consensus/logtest"
)

// A rig has members, their network and a host in memory. Its time is the time of package synctest.
type rig struct {
	*testing.T
	host    *hostedtest.Memory
	network *logtest.Network
	id      consensus.NetworkID
	spec    consensus.Spec
	members []*member
	seq     atomic.Uint64
	login   error // of each member's configuration; change it while they are down

	mu        sync.Mutex
	intercept func(request string, do func() error) error
}

type member struct {
	key    ed25519.PrivateKey
	disk   *vfs.MemFS
	ahead  atomic.Int64 // its clock's error
	store  atomic.Pointer[consensus.Store]
	host   *hostedtest.Memory // that it reaches; nil: the rig's
	engine *hosted.Engine
	loglet consensus.Loglet // nil while the member is down
}

// run runs a subtest with members that have started for the first time.
func run(t *testing.T, name string, members int, test func(*rig)) {
	t.Run(name, func(t *testing.T) { bubble(t, members, test) })
}

// bubble is run without a subtest. The setups change the rig before its members start.
func bubble(t *testing.T, members int, test func(*rig), setups ...func(*rig)) {
	synctest.Test(t, func(t *testing.T) { test(newRig(t, members, 1, setups...)) })
}

func newRig(t *testing.T, members int, network byte, setups ...func(*rig)) *rig {
	r := &rig{T: t, network: logtest.NewNetwork(1), id: consensus.NetworkID{network}}
	t.Cleanup(r.network.Close)
	r.host = &hostedtest.Memory{Intercept: func(_ context.Context, request string, do func() error) error {
		r.mu.Lock()
		intercept := r.intercept
		r.mu.Unlock()
		if intercept == nil {
			return do()
		}
		return intercept(request, do)
	}}
	r.spec = consensus.Spec{Engine: "memory", Params: map[string]string{"address": "here"}, Quorums: consensus.Quorums{Hosted: true}, Threshold: 1}
	for i := range members {
		m := &member{key: ed25519.NewKeyFromSeed(fmt.Appendf(nil, "%32d", i)), disk: vfs.NewCrashableMem()}
		r.members = append(r.members, m)
		r.spec.Members = append(r.spec.Members, consensus.Member{ID: uint64(i + 1), Name: fmt.Sprint("node", i), NodeKey: m.key.Public().(ed25519.PublicKey)})
	}
	r.spec.Admins = []ed25519.PublicKey{r.spec.Members[0].NodeKey}
	for _, setup := range setups {
		setup(r)
	}
	for i := range members {
		store := r.open(i)
		require.NoError(t, store.MarkNew())
		require.NoError(t, store.Close())
		r.start(i)
		t.Cleanup(func() { r.stop(i) })
	}
	time.Sleep(2 * time.Second) // for the probes, whose puts a test must not intercept
	return r
}

func (r *rig) open(i int) *consensus.Store {
	store, err := consensus.OpenStore(r.Context(), consensus.StoreOptions{
		FS: r.members[i].disk, Dir: "log", NetworkID: r.id, Genesis: r.spec, OnFatal: func(err error) { r.Errorf("node%d: %v", i, err) },
	})
	require.NoError(r, err)
	return store
}

func (r *rig) start(i int) {
	m, store := r.members[i], r.open(i)
	var err error
	m.engine, err = hosted.New(cmp.Or(m.host, r.host).Driver("memory"), consensus.EngineEnv{
		Login:   func(string) (consensus.Login, error) { return consensus.Login{}, r.login },
		NodeKey: m.key, Transport: r.network, Fetcher: r, Now: func() time.Time { return time.Now().Add(time.Duration(m.ahead.Load())) },
	})
	require.NoError(r, err)
	m.store.Store(store)
	m.loglet, err = m.engine.Open(r.Context(), store, store.Segments()[0])
	require.NoError(r, err)
}

func (r *rig) stop(i int) {
	if m := r.members[i]; m.loglet != nil {
		require.NoError(r, m.loglet.Close())
		require.NoError(r, m.store.Load().Close())
		m.loglet = nil
	}
}

// crash stops a member, and keeps only the synced data.
func (r *rig) crash(i int) {
	synced := r.members[i].disk.CrashClone(vfs.CrashCloneCfg{})
	r.stop(i)
	r.members[i].disk = synced
}

func (r *rig) wipe(i int) {
	r.stop(i)
	r.members[i].disk = vfs.NewCrashableMem()
}

// Fetch implements consensus.Fetcher.
func (r *rig) Fetch(ctx context.Context, hint uint64, from, end consensus.LSN) ([]consensus.Entry, error) {
	return r.members[hint-1].store.Load().Read(ctx, from, end)
}

// with lets a function perform all further requests to the host. nil: the host works.
func (r *rig) with(intercept func(request string, do func() error) error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.intercept = intercept
}

// edit changes the segment's sequence, and breaks no connection.
func (r *rig) edit(change func(*hostedtest.Stored)) {
	r.host.Edit(func(all map[string]*hostedtest.Stored) {
		for name, s := range all {
			if !strings.Contains(name, "probe") {
				change(s)
			}
		}
	})
}

func (r *rig) bounds() (b hosted.Bounds) {
	r.edit(func(s *hostedtest.Stored) { b = hosted.Bounds{First: s.First, Next: uint64(len(s.Frames))} })
	return b
}

// try appends a new record, and gives up after a minute.
func (r *rig) try(i, size int) (consensus.Record, consensus.Offset, error) {
	ctx, cancel := context.WithTimeout(r.Context(), time.Minute)
	defer cancel()
	record := consensus.Record{App: "test", ID: consensus.RecordID{Session: 1, Seq: r.seq.Add(1)}, Payload: make([]byte, size)}
	offset, err := r.members[i].loglet.Append(ctx, record)
	return record, offset, err
}

// write appends some records, each in a frame of its own.
func (r *rig) write(i, count int) {
	r.Helper()
	for range count {
		_, _, err := r.try(i, 10)
		require.NoError(r, err)
	}
}

// refuses checks that a member writes nothing, and that its status says why.
func (r *rig) refuses(i int, problem string) {
	r.Helper()
	before := r.bounds()
	_, _, err := r.try(i, 10)
	require.ErrorIs(r, err, context.DeadlineExceeded)
	require.Equal(r, before.Next, r.bounds().Next)
	require.Contains(r, r.members[i].loglet.Status().Problem, problem)
}

// entries returns a member's log, without asking the host.
func (r *rig) entries(i int) []consensus.Entry {
	r.Helper()
	var all []consensus.Entry
	for store := r.members[i].store.Load(); consensus.LSN(len(all)+1) < store.Next(); {
		more, err := store.Follow(r.Context(), consensus.LSN(len(all)+1), 0)
		require.NoError(r, err)
		all = append(all, more...)
	}
	return all
}

// agree checks that all running members have the same log of a certain length.
func (r *rig) agree(length int) {
	r.Helper()
	ctx, cancel := context.WithTimeout(r.Context(), time.Minute)
	defer cancel()
	digests := make(map[consensus.Digest]bool)
	for i, m := range r.members {
		if m.loglet != nil {
			tail, err := m.loglet.Tail(ctx, consensus.Consistent)
			require.NoError(r, err, "node%d: %s", i, m.loglet.Status().Problem)
			require.EqualValues(r, length, tail.Offset, "node%d", i)
			digests[r.entries(i)[length-1].Digest] = true
		}
	}
	require.Len(r, digests, 1)
}
