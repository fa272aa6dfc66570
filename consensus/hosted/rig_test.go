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

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/hosted"
	"ledgerd/consensus/hosted/hostedtest"
	"ledgerd/consensus/logtest"
)

// A rig is a logtest.Rig with a backing store in memory. Its time is the time of package synctest.
type rig struct {
	*logtest.Rig[engine.Loglet]
	host  *hostedtest.Memory
	apart map[uint64]*hostedtest.Memory // the backing stores of members that do not reach the rig's host
	ahead [4]atomic.Int64               // the error of each member's clock, by id
	login error                         // of each member's configuration; change it while they are down
	// backedUp is the last LSN in each member's backup.
	backedUp atomic.Uint64

	mu        sync.Mutex
	intercept func(request string, do func() error) error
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
	spec := consensus.Spec{Engine: "memory", Params: map[string]string{"address": "here"}, Quorums: consensus.Quorums{Hosted: true}, Threshold: 1}
	for id := uint64(1); id <= uint64(members); id++ {
		spec.Members = append(spec.Members, consensus.Member{ID: id, Name: fmt.Sprint("node", id), NodeKey: nodeKey(id).Public().(ed25519.PublicKey)})
	}
	spec.Admins = []ed25519.PublicKey{spec.Members[0].NodeKey}
	r := &rig{apart: map[uint64]*hostedtest.Memory{}}
	r.Rig = logtest.NewRig[engine.Loglet](t, spec, r.newEngine)
	r.Options.NetworkID, r.Unadmitted, r.Timeout = consensus.NetworkID{network}, true, time.Minute
	r.host = &hostedtest.Memory{Intercept: func(_ context.Context, request string, do func() error) error {
		r.mu.Lock()
		intercept := r.intercept
		r.mu.Unlock()
		if intercept == nil {
			return do()
		}
		return intercept(request, do)
	}}
	for _, setup := range setups {
		setup(r)
	}
	for _, id := range r.IDs() {
		r.Create(id)
		require.NoError(t, r.Store(id).MarkNew())
		r.Open(id)
	}
	time.Sleep(2 * time.Second) // for the probes, whose puts a test must not intercept
	return r
}

func nodeKey(id uint64) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(fmt.Appendf(nil, "%32d", id))
}

func (r *rig) newEngine(id uint64) engine.Engine {
	engine, err := hosted.New(cmp.Or(r.apart[id], r.host).Driver("memory"), engine.Env{
		Login:    func(string) (engine.Login, error) { return engine.Login{}, r.login },
		BackedUp: func() consensus.LSN { return consensus.LSN(r.backedUp.Load()) },
		NodeKey:  nodeKey(id), Transport: r.Net, Fetcher: r, Now: func() time.Time { return time.Now().Add(time.Duration(r.ahead[id].Load())) },
	})
	require.NoError(r, err)
	return engine
}

func (r *rig) engine(id uint64) *hosted.Engine { return r.Engine(id).(*hosted.Engine) }

// next returns a second segment with the same spec.
func (r *rig) next() consensus.Segment {
	return consensus.Segment{Network: r.Options.NetworkID, Epoch: 2, Identity: consensus.Digest{2}, Spec: r.Spec}
}

// Fetch implements engine.Fetcher.
func (r *rig) Fetch(ctx context.Context, hint uint64, from, end consensus.LSN) ([]consensus.Entry, error) {
	if store := r.Store(hint); store != nil {
		return store.Read(ctx, from, end)
	}
	return nil, consensus.ErrClosed
}

// with lets a function perform all further requests to the backing store. nil: the backing store works.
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

// refuses checks that a member writes nothing, and that its status says why.
func (r *rig) refuses(id uint64, problem string) {
	r.Helper()
	before := r.bounds()
	_, err := r.Try(id, r.Record(), time.Minute)
	require.ErrorIs(r, err, context.DeadlineExceeded)
	require.Equal(r, before.Next, r.bounds().Next)
	require.Contains(r, r.Loglet(id).Status().Problem, problem)
}

// agree checks that all running members have the same log, and that each reports a certain length.
func (r *rig) agree(length int) {
	r.Helper()
	running := r.Running()
	require.NotEmpty(r, running)
	for _, id := range running {
		require.Len(r, r.Agree(id, running[0]), length, "member %d", id)
	}
}
