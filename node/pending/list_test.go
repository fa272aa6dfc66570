package pending

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/virtual"
	"ledgerd/node/home"
	"ledgerd/node/specs"
	"ledgerd/rpc/logapi"
)

func key(i int) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(bytes.Repeat([]byte{byte(i)}, ed25519.SeedSize))
}

func public(i int) ed25519.PublicKey { return key(i).Public().(ed25519.PublicKey) }

// A network has four members on one Log. Number i has key(i) as a node and as an administrator. The first
// two are one organisation, and three must sign.
type network struct {
	t        *testing.T
	lists    [4]*List
	segments atomic.Pointer[[]consensus.Segment]
	cut      atomic.Bool // no dial succeeds
	unready  atomic.Bool // no reconfiguration succeeds
	dials    atomic.Int64
	made     int
}

func (n *network) Segments() []consensus.Segment { return *n.segments.Load() }
func (n *network) Status() consensus.Status      { return consensus.Status{Tail: 1} }
func (n *network) last() consensus.Segment       { return n.Segments()[len(n.Segments())-1] }

func (n *network) Check(q consensus.Request) error { return q.Check(n.last(), 0, time.Now()) }

func (n *network) Reconfigure(_ context.Context, q consensus.Request, signatures []consensus.Signature, _ func(virtual.Progress)) (p virtual.Progress, err error) {
	if n.unready.Load() {
		return p, errors.New("a member is not ready")
	} else if err = q.Authorised(n.last(), signatures); err == nil {
		n.segments.Store(new(append(n.Segments()[:q.Epoch-1:q.Epoch-1], q.Segment())))
	}
	return p, err
}

func inNetwork(t *testing.T, test func(*testing.T, *network)) {
	synctest.Test(t, func(t *testing.T) {
		n, spec := &network{t: t}, consensus.Spec{Engine: "test", Threshold: 3}
		for i, owner := range []string{"a", "a", "c", "d"} {
			name, o := fmt.Sprint("n", i), specs.EnsureOrganisation(&spec.Organisations, owner)
			spec.Members = append(spec.Members, consensus.Member{ID: uint64(i + 1), Name: name, NodeKey: public(i)})
			spec.Admins, spec.AdminNames, o.Nodes, o.Admins = append(spec.Admins, public(i)), append(spec.AdminNames, name), append(o.Nodes, name), append(o.Admins, name)
		}
		n.segments.Store(&[]consensus.Segment{consensus.GenesisSegment(consensus.NetworkID{1}, spec)})
		for i := range n.lists {
			n.lists[i] = n.open(Options{Home: home.Home(t.TempDir()), NodeKey: public(i), Dial: func(_ context.Context, to consensus.Member) (net.Conn, error) {
				return n.dial(i, int(to.ID-1))
			}})
		}
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		for _, l := range n.lists {
			running.Go(func() { l.Run(t.Context()) })
		}
		test(t, n)
	})
}

func (n *network) open(opts Options) *List {
	l, err := Open(n, specs.Catalog{}, opts)
	require.NoError(n.t, err)
	return l
}

func (n *network) dial(from, to int) (net.Conn, error) {
	if n.dials.Add(1); n.cut.Load() {
		return nil, errors.New("cut")
	}
	near, far := net.Pipe()
	go func() { n.lists[to].Serve(public(from), far); far.Close() }()
	return near, nil
}

// request returns a new request that expires in an hour.
func (n *network) request() consensus.Request {
	n.made++
	last := n.last()
	return consensus.Request{NetworkID: last.Network, Epoch: last.Epoch + 1, Spec: last.Spec, Before: last.Spec.Hash(), Expires: uint64(time.Now().Add(time.Hour).UnixMilli()) + uint64(n.made)}
}

func answer(i int, message []byte) []logapi.Signature {
	return []logapi.Signature{{Key: logapi.Bytes(public(i)), Signature: ed25519.Sign(key(i), message)}}
}

func signed(i int, q consensus.Request) logapi.Submission {
	return logapi.Submission{Request: q.Encode(), Signatures: answer(i, q.SigningMessage())}
}

func declined(i int, q consensus.Request) logapi.Submission {
	return logapi.Submission{Request: q.Encode(), Declines: answer(i, DeclineMessage(q))}
}

// submit requires a state, or a part of a refusal.
func (n *network) submit(at int, s logapi.Submission, want string) {
	n.t.Helper()
	r, err := n.lists[at].Submit(n.t.Context(), s)
	if err != nil {
		require.ErrorIs(n.t, err, consensus.ErrInvalid)
		require.ErrorContains(n.t, err, want)
	} else {
		require.EqualValues(n.t, want, r.State)
	}
}

func TestTakesEffectAtTheThreshold(t *testing.T) {
	inNetwork(t, func(t *testing.T, n *network) {
		q, other := n.request(), n.request()
		n.submit(3, signed(3, other), "waiting")
		n.cut.Store(true)
		for i := range 3 { // no node sees the threshold
			n.submit(i, signed(i, q), "waiting")
		}
		n.unready.Store(true)
		n.cut.Store(false)
		time.Sleep(time.Minute)
		require.Equal(t, "a member is not ready", n.lists[3].All(t.Context())[1].Problem)
		n.unready.Store(false)
		time.Sleep(time.Minute)
		require.Equal(t, q.Segment().Identity, n.last().Identity)
		n.submit(3, signed(3, q), "taken effect already")
		n.submit(0, signed(0, other), "outdated")

		before := n.dials.Load()
		time.Sleep(time.Hour)
		require.Equal(t, before, n.dials.Load(), "invariant 5")
	})
}

func TestDeclines(t *testing.T) {
	inNetwork(t, func(t *testing.T, n *network) {
		q, withdrawn := n.request(), n.request()
		n.submit(0, signed(0, withdrawn), "waiting")
		n.submit(1, declined(0, withdrawn), "declined")
		n.submit(2, signed(0, withdrawn), "was declined")

		n.unready.Store(true)
		for i, want := range []string{"waiting", "waiting", "approved"} {
			n.submit(i, signed(i, q), want)
		}
		time.Sleep(time.Minute)
		n.submit(1, declined(1, q), "waiting")
		n.submit(3, signed(1, q), "which is final")
		n.unready.Store(false)
		time.Sleep(30 * time.Minute)
		require.Len(t, n.Segments(), 1)
		n.submit(3, declined(3, q), "declined")
	})
}

func TestBadRequestsChangeNothing(t *testing.T) {
	inNetwork(t, func(t *testing.T, n *network) {
		q := n.request()
		edited := func(edit func(*consensus.Request)) logapi.Submission { q := q; edit(&q); return signed(0, q) }
		for reason, s := range map[string]logapi.Submission{
			"bytes wanted":        {Request: q.Encode()[:50]},
			"needs the signature": declined(0, q),
			"does not count":      signed(9, q),
			"is forged":           {Request: q.Encode(), Signatures: signed(0, n.request()).Signatures},
			"another request":     {Request: q.Encode(), Signatures: signed(0, q).Signatures, Declines: signed(0, q).Signatures},
			"expired at":          edited(func(q *consensus.Request) { q.Expires = 1 }),
			"within a year":       edited(func(q *consensus.Request) { q.Expires = 1<<64 - 1 }),
			"must expire":         edited(func(q *consensus.Request) { q.Expires = 0 }),
			"asks for epoch":      edited(func(q *consensus.Request) { q.Epoch = 1 << 63 }),
			"is for network":      edited(func(q *consensus.Request) { q.NetworkID[0]++ }),
			"does not have":       edited(func(q *consensus.Request) { q.Before[0]++ }),
		} {
			n.submit(0, s, reason)
			conn, _ := n.dial(3, 0) // the same from a lying member
			_ = exchange(conn, func(to stream) error { return errors.Join(to.receive(new(any)), to.Encode(s), to.Encode(nil)) }, func(stream) error { return nil })
			conn.Close()
			synctest.Wait()
			require.Empty(t, n.lists[0].entries(), reason)
		}
		stranger, _ := n.dial(9, 0)
		said, _ := io.ReadAll(stranger)
		require.Empty(t, said)
	})
}

func TestNoOrganisationFillsTheList(t *testing.T) {
	inNetwork(t, func(t *testing.T, n *network) {
		for i := range maxRequests {
			q := n.request()
			n.submit(i%4, signed(i%2, q), "waiting")
			n.submit(i%4, declined(i%2, q), "declined")
		}
		n.submit(2, signed(1, n.request()), "a may have 16 requests")
		for _, want := range []string{"waiting", "waiting", "c may have"} {
			large := n.request()
			large.Spec.Apps = map[string][]byte{"app": make([]byte, 200<<10)}
			n.submit(0, signed(2, large), want)
		}
		n.submit(0, signed(3, n.request()), "waiting")
		n.cut.Store(true)
		time.Sleep(61 * time.Minute)
		n.submit(0, signed(0, n.request()), "waiting")
		require.Len(t, n.lists[0].entries(), 4)
	})
}

func TestRequestsSurviveARestart(t *testing.T) {
	inNetwork(t, func(t *testing.T, n *network) {
		n.submit(0, signed(0, n.request()), "waiting")
		l := n.lists[2]
		require.Len(t, l.entries(), 1)
		require.Equal(t, l.entries(), n.open(l.opts).entries())

		require.NoError(t, os.WriteFile(l.file(), []byte("[{"), 0o600))
		require.Equal(t, l.All(t.Context()), n.open(l.opts).All(t.Context()), "the other members have it")

		restored := n.last()
		restored.Identity[0]++
		n.segments.Store(&[]consensus.Segment{restored})
		require.Equal(t, logapi.Outdated, n.open(l.opts).All(t.Context())[0].State)
	})
}
