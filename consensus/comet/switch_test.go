package comet

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/store"
	"ledgerd/consensus/virtual"
	"ledgerd/consensus/wait"
	"ledgerd/test/testenv"
)

// A household is a town whose members have whole logs, and call each other without a network. Only
// CometBFT has one.
type household struct {
	*town
	mu   sync.Mutex
	logs []*virtual.Log // only grows, while it is opened
}

// openHousehold opens the members' logs. change may change a member's options.
func openHousehold(ctx context.Context, t *testing.T, members int, change func(o *virtual.Options)) *household {
	h := &household{town: newTown(t, members)}
	t.Cleanup(func() {
		for _, log := range h.logs {
			require.NoError(t, log.Close())
		}
	})
	for i := range members {
		disk := vfs.NewMem()
		store := newStore(t, disk, h.spec())
		require.NoError(t, store.AllowVoting(1))
		opts := store.Options()
		require.NoError(t, store.Close())
		eng, err := New(h.options(i))
		require.NoError(t, err)
		h.engines = append(h.engines, eng)
		o := virtual.Options{
			FS: disk, Dir: opts.Dir, NetworkID: opts.NetworkID, Genesis: h.spec(), Self: key("node", i), Peers: resident{h, i},
			Engines:      map[string]engine.Engine{Name: eng},
			Attempt:      virtual.AttemptOptions{Connect: 2 * time.Second},
			BeginTimeout: 500 * time.Millisecond,
			RecoveryHint: "Give it up",
		}
		if change != nil {
			change(&o)
		}
		log, err := virtual.Open(ctx, o)
		require.NoError(t, err)
		h.mu.Lock()
		h.logs = append(h.logs, log)
		h.mu.Unlock()
	}
	return h
}

// A resident is one member of a household, as the others' peer.
type resident struct {
	*household
	member int
}

// of returns the log of a member, once it is open.
func (h *household) of(m consensus.Member) (*virtual.Log, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if int(m.ID) > len(h.logs) {
		return nil, errors.New("it is not open yet")
	}
	return h.logs[m.ID-1], nil
}

// SegmentEnds implements virtual.Peers. Nobody is away here.
func (resident) SegmentEnds(context.Context, consensus.Segment) ([]consensus.SegmentEnd, error) {
	return nil, errors.New("nobody is asked")
}

// StartAttestation is virtual.Peers'.
func (r resident) StartAttestation(ctx context.Context, m consensus.Member, seg consensus.Segment) (consensus.StartAttestation, error) {
	log, err := r.of(m)
	if err != nil {
		return consensus.StartAttestation{}, err
	}
	return log.StartAttestation(ctx, seg.Epoch)
}

// Prepare is virtual.Peers'.
func (r resident) Prepare(ctx context.Context, m consensus.Member, p consensus.Prepare) (consensus.Ready, error) {
	log, err := r.of(m)
	if err != nil {
		return consensus.Ready{}, err
	}
	return log.Prepare(ctx, p)
}

// Admit is virtual.Peers'.
func (r resident) Admit(ctx context.Context, m consensus.Member, a store.Admission) error {
	log, err := r.of(m)
	if err != nil {
		return err
	}
	return log.Admit(ctx, publicKey(key("node", r.member)), a)
}

// Status is virtual.Peers'.
func (r resident) Status(_ context.Context, m consensus.Member) (consensus.Status, error) {
	log, err := r.of(m)
	if err != nil {
		return consensus.Status{}, err
	}
	return log.Status(), nil
}

// request is for the second epoch, which uses the even ports.
func (h *household) request() (consensus.Request, []consensus.Signature) {
	q := consensus.Request{NetworkID: h.logs[0].NetworkID(), Epoch: 2, Spec: h.spec(), NotAfter: 1 << 30}
	return q, []consensus.Signature{q.Sign(key("administrator"))}
}

// TestClosedPorts: nothing is sealed while the members cannot reach each other at their addresses
// of the next epoch. The error names the addresses, and the log continues. The same request
// succeeds once the ports are open.
func TestClosedPorts(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	h := openHousehold(ctx, t, 4, nil)
	_, err := h.logs[0].Append(ctx, record(1))
	require.NoError(t, err)
	h.closePorts(0, true)
	q, signatures := h.request()
	_, err = h.logs[0].Reconfigure(ctx, q, signatures, nil)
	require.ErrorIs(t, err, consensus.ErrUnreachable)
	for from := range 4 {
		for to := range 4 {
			if from != to {
				require.ErrorContains(t, err, fmt.Sprintf("member %d at %s", to+1, h.lines[way{from, to, 0}].address()))
			}
		}
	}
	for _, log := range h.logs {
		require.Len(t, log.Segments(), 1)
		_, err = log.Append(ctx, record(uint64(log.Status().Tail)+1))
		require.NoError(t, err)
	}
	h.closePorts(0, false)
	// A slow machine may take longer to connect.
	for err = consensus.ErrUnreachable; errors.Is(err, consensus.ErrUnreachable); {
		_, err = h.logs[1].Reconfigure(ctx, q, signatures, nil)
	}
	require.NoError(t, err)
	_, err = h.logs[2].Append(ctx, record(100))
	require.NoError(t, err)
}

// A lateEngine does something before it opens the second epoch.
type lateEngine struct {
	engine.Engine
	before func()
}

func (e lateEngine) Open(ctx context.Context, s *store.Store, seg consensus.Segment) (engine.Loglet, error) {
	if seg.Epoch == 2 {
		e.before()
	}
	return e.Engine.Open(ctx, s, seg)
}

// TestSealedAndClosed: the ports are closed after the members were ready, so the next epoch is
// sealed but does not begin. Every member reports this, with the addresses and the way out, until
// the ports are open again.
func TestSealedAndClosed(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	var h *household
	closed := sync.OnceFunc(func() { h.closePorts(0, true) })
	h = openHousehold(ctx, t, 4, func(o *virtual.Options) { o.Engines[Name] = lateEngine{o.Engines[Name], closed} })
	_, err := h.logs[0].Append(ctx, record(1))
	require.NoError(t, err)
	q, signatures := h.request()
	switched := make(chan error, 1)
	go func() {
		for {
			if _, err := h.logs[0].Reconfigure(ctx, q, signatures, nil); !errors.Is(err, consensus.ErrUnreachable) {
				switched <- err
				return
			}
		}
	}()
	for i, log := range h.logs {
		for log.Status().Problem == "" {
			require.NoError(t, wait.Sleep(ctx, 5*time.Millisecond), "member %d says nothing: %+v", i+1, log.Status())
		}
		problem := log.Status().Problem
		require.Contains(t, problem, "epoch 2 was sealed with lsn 2")
		require.Contains(t, problem, h.lines[way{i, (i + 1) % 4, 0}].address())
		require.Contains(t, problem, "Give it up")
	}
	h.closePorts(0, false)
	require.NoError(t, <-switched)
	for i, log := range h.logs {
		_, err = log.Append(ctx, record(uint64(i)+10))
		require.NoError(t, err)
		for log.Status().Problem != "" {
			require.NoError(t, wait.Sleep(ctx, 5*time.Millisecond), "member %d: %+v", i+1, log.Status())
		}
	}
}

// TestLingeringEpochStopsBeforeItsFilesGo: if other engines have ordered the epochs 2 and 3, epoch 4 does
// not need the port of epoch 1, which may still linger.
func TestLingeringEpochStopsBeforeItsFilesGo(t *testing.T) {
	e := openHousehold(t.Context(), t, 1, nil).engines[0]
	var first *loglet
	testenv.Eventually(t, "the first epoch begins", func() bool {
		e.mu.Lock()
		defer e.mu.Unlock()
		first = e.mu.last[parity(1)]
		return first != nil
	})
	e.forgetWALs(2)
	require.DirExists(t, first.wal)
	require.True(t, first.runs())
	e.forgetWALs(4)
	require.NoDirExists(t, first.wal)
	require.False(t, first.runs())
}
