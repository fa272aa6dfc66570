package peer

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/peer/peerpb"
	"ledgerd/test/testenv"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var testNetwork = consensus.NetworkID{1, 2, 3}

// testKey makes the key of a number, so that a failure shows the same names each time.
func testKey(n uint64) ed25519.PrivateKey {
	seed := sha256.Sum256(binary.BigEndian.AppendUint64([]byte("key"), n))
	return ed25519.NewKeyFromSeed(seed[:])
}

func publicOf(n uint64) ed25519.PublicKey { return testKey(n).Public().(ed25519.PublicKey) }

func identity(epoch consensus.Epoch) consensus.Digest {
	return consensus.EpochIdentity(testNetwork, epoch, consensus.Digest{}, 0)
}

// A cluster is nodes 1 to n, that are the members of one epoch, on loopback sockets.
type cluster struct {
	directory *Directory
	seg       consensus.Segment
	nodes     map[uint64]*Node
	metrics   map[uint64]*prometheus.Registry
	change    func(*Options)
}

func newCluster(t testing.TB, n int, change func(*Options)) *cluster {
	c := &cluster{
		directory: NewDirectory(), nodes: make(map[uint64]*Node), metrics: make(map[uint64]*prometheus.Registry), change: change,
		seg: consensus.Segment{Network: testNetwork, Epoch: 1, Base: 1, Identity: identity(1)},
	}
	for id := uint64(1); id <= uint64(n); id++ {
		node := c.listen(t, id, "127.0.0.1:0")
		c.seg.Spec.Members = append(c.seg.Spec.Members, consensus.Member{ID: id, NodeKey: publicOf(id), PeerAddress: node.Addr().String()})
	}
	c.directory.Set(View{Segments: []consensus.Segment{c.seg}})
	t.Cleanup(func() {
		for _, node := range c.nodes {
			require.NoError(t, node.Close())
		}
	})
	return c
}

func (c *cluster) listen(t testing.TB, id uint64, address string) *Node {
	t.Helper()
	c.metrics[id] = prometheus.NewRegistry()
	opts := Options{
		Key: testKey(id), Network: testNetwork, Roster: c.directory, Address: address, Registerer: c.metrics[id],
		// A loaded machine must not look dead.
		LinkPingInterval: 50 * time.Millisecond, LinkPingTimeout: testenv.Timeout,
	}
	if c.change != nil {
		c.change(&opts)
	}
	node, err := Listen(opts)
	require.NoError(t, err)
	c.nodes[id] = node
	return node
}

func (c *cluster) target(id uint64) target {
	return target{place: place{publicKey(publicOf(id)), c.nodes[id].Addr().String()}}
}

func (c *cluster) members() []consensus.Member { return c.seg.Spec.Members }

// An inbox holds delivered frames, and never blocks.
type inbox struct {
	sync.Mutex
	frames []string
}

func (i *inbox) deliver(frame []byte) {
	i.Lock()
	defer i.Unlock()
	i.frames = append(i.frames, string(frame))
}

func (i *inbox) all() []string {
	i.Lock()
	defer i.Unlock()
	return append([]string(nil), i.frames...)
}

func (i *inbox) has(frame string) func() bool {
	return func() bool {
		i.Lock()
		defer i.Unlock()
		return slices.Contains(i.frames, frame)
	}
}

func (c *cluster) join(t testing.TB, id uint64, seg consensus.Segment) (engine.Channel, *inbox) {
	t.Helper()
	in := &inbox{}
	m, err := c.nodes[id].Join(seg, id, in.deliver)
	require.NoError(t, err)
	return m, in
}

// reach sends until something arrives: before the first connection, and around a broken one, frames
// may be lost.
func reach(t testing.TB, from engine.Channel, to uint64, in *inbox, text string) {
	t.Helper()
	testenv.Eventually(t, "reach member with "+text, func() bool {
		from.Send(to, []byte(text))
		return in.has(text)()
	})
}

func (c *cluster) dropped(id uint64, reason string) float64 {
	return testutil.ToFloat64(c.nodes[id].metrics.drops.WithLabelValues(reason))
}

func TestFramesBothDirections(t *testing.T) {
	c := newCluster(t, 3, nil)
	channels, inboxes := map[uint64]engine.Channel{}, map[uint64]*inbox{}
	for id := uint64(1); id <= 3; id++ {
		channels[id], inboxes[id] = c.join(t, id, c.seg)
	}
	for from := uint64(1); from <= 3; from++ {
		for to := uint64(1); to <= 3; to++ {
			if from != to {
				channels[from].Send(to, fmt.Appendf(nil, "%d to %d", from, to))
				testenv.Eventually(t, "frame sent before the connection stood", inboxes[to].has(fmt.Sprintf("%d to %d", from, to)))
			}
		}
	}
	// In order on a connection that holds, and nothing twice.
	for i := range 5000 {
		channels[1].Send(2, fmt.Append(nil, i))
	}
	testenv.Eventually(t, "last frame", inboxes[2].has("4999"))
	got := inboxes[2].all()[2:]
	require.Len(t, got, 5000)
	for i, frame := range got {
		require.Equal(t, fmt.Sprint(i), frame)
	}
	channels[1].Send(1, []byte("self"))
	channels[1].Send(9, []byte("nobody"))
	for _, l := range c.nodes[1].Links() {
		require.True(t, l.Connected)
		require.Empty(t, l.Err)
		require.Zero(t, l.Dropped)
	}
	require.Equal(t, 2.0, testutil.ToFloat64(c.nodes[1].metrics.connected))
	require.GreaterOrEqual(t, testutil.ToFloat64(c.nodes[2].metrics.receivedFrames), 5000.0)
}

func TestSeveralEpochsShareALink(t *testing.T) {
	c := newCluster(t, 2, nil)
	next := c.seg
	next.Epoch, next.Identity = 2, identity(2)
	c.directory.Set(View{Segments: []consensus.Segment{c.seg}, Prepared: []consensus.Segment{next}})

	old1, _ := c.join(t, 1, c.seg)
	_, oldIn := c.join(t, 2, c.seg)
	new1, _ := c.join(t, 1, next)
	_, newIn := c.join(t, 2, next)
	require.Len(t, c.nodes[1].Links(), 1)
	reach(t, old1, 2, oldIn, "one")
	reach(t, new1, 2, newIn, "two")
	require.NotContains(t, oldIn.all(), "two")
	require.NotContains(t, newIn.all(), "one")

	// The old epoch ends, the link goes on.
	require.NoError(t, old1.Close())
	require.NoError(t, old1.Close())
	reach(t, new1, 2, newIn, "three")
	require.NoError(t, new1.Close())
	require.Empty(t, c.nodes[1].Links())
}

func TestNothingIsDeliveredAfterClose(t *testing.T) {
	c := newCluster(t, 2, nil)
	sender, _ := c.join(t, 1, c.seg)
	var mu sync.Mutex
	closed, late, n := false, false, 0
	receiver, err := c.nodes[2].Join(c.seg, 2, func([]byte) {
		mu.Lock()
		defer mu.Unlock()
		late = late || closed
		n++
	})
	require.NoError(t, err)
	stop := make(chan struct{})
	var wait sync.WaitGroup
	wait.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
				sender.Send(2, []byte("x"))
			}
		}
	})
	testenv.Eventually(t, "frames", func() bool { mu.Lock(); defer mu.Unlock(); return n > 1000 })
	require.NoError(t, receiver.Close())
	mu.Lock()
	closed = true
	mu.Unlock()
	testenv.Eventually(t, "frames after the end of the channel", func() bool { return c.dropped(2, dropEpoch) > 0 })
	close(stop)
	wait.Wait()
	require.False(t, late)

	// The epoch can be joined again.
	_, in := c.join(t, 2, c.seg)
	reach(t, sender, 2, in, "again")
}

func TestJoinRefuses(t *testing.T) {
	c := newCluster(t, 2, nil)
	_, err := c.nodes[1].Join(c.seg, 2, nil)
	require.ErrorIs(t, err, consensus.ErrInvalid, "another member's number")
	_, err = c.nodes[1].Join(c.seg, 7, nil)
	require.ErrorIs(t, err, consensus.ErrInvalid, "no member's number")
	noKey := c.seg
	noKey.Spec.Members = append([]consensus.Member{{ID: 3}}, c.seg.Spec.Members...)
	_, err = c.nodes[1].Join(noKey, 1, nil)
	require.ErrorIs(t, err, consensus.ErrInvalid, "member without a key")
	c.join(t, 1, c.seg)
	_, err = c.nodes[1].Join(c.seg, 1, nil)
	require.ErrorIs(t, err, consensus.ErrInvalid, "joined already")
	require.NoError(t, c.nodes[1].Close())
	_, err = c.nodes[1].Join(c.seg, 1, nil)
	require.ErrorIs(t, err, consensus.ErrClosed)
}

func TestOptions(t *testing.T) {
	_, err := Listen(Options{})
	require.ErrorIs(t, err, consensus.ErrInvalid)
	for _, part := range []string{"Key", "Network", "Roster", "Address"} {
		require.ErrorContains(t, err, part)
	}
	_, err = Listen(Options{Key: testKey(1), Network: testNetwork, Roster: NewDirectory(), Address: "127.0.0.1:0", MaxQueueBytes: 1, PingTimeout: -1})
	require.ErrorContains(t, err, "MaxQueueBytes")
	require.ErrorContains(t, err, "negative")
}

func TestReconnectAfterRestart(t *testing.T) {
	c := newCluster(t, 2, nil)
	sender, back := c.join(t, 1, c.seg)
	_, in := c.join(t, 2, c.seg)
	reach(t, sender, 2, in, "before")

	address := c.nodes[2].Addr().String()
	require.NoError(t, c.nodes[2].Close())
	testenv.Eventually(t, "link notices", func() bool { return !c.nodes[1].Links()[0].Connected })
	c.listen(t, 2, address)
	again, in := c.join(t, 2, c.seg)
	reach(t, sender, 2, in, "after")
	reach(t, again, 1, back, "and back")
}

// TestDeadPeerIsNoticed cuts the wire without a word: neither FIN nor RST.
func TestDeadPeerIsNoticed(t *testing.T) {
	proxies := map[string]*proxy{}
	c := newCluster(t, 2, func(o *Options) {
		o.LinkPingInterval, o.LinkPingTimeout, o.DialTimeout = 50*time.Millisecond, 200*time.Millisecond, time.Second
		o.Resolve = func(m consensus.Member) string { return proxies[m.PeerAddress].address() }
	})
	for _, m := range c.members() {
		proxies[m.PeerAddress] = newProxy(t, m.PeerAddress)
	}
	sender, _ := c.join(t, 1, c.seg)
	_, in := c.join(t, 2, c.seg)
	reach(t, sender, 2, in, "before")
	p := proxies[c.members()[1].PeerAddress]
	p.cut(dropBoth)
	testenv.Eventually(t, "a silent connection is given up", func() bool { return !c.nodes[1].Links()[0].Connected })
	p.cut(0)
	reach(t, sender, 2, in, "after")
}

// TestQueuedFramesAgeOut: a peer that returns does not get old frames.
func TestQueuedFramesAgeOut(t *testing.T) {
	c := newCluster(t, 2, func(o *Options) { o.MaxQueueAge = 100 * time.Millisecond })
	address := c.nodes[2].Addr().String()
	require.NoError(t, c.nodes[2].Close())
	sender, _ := c.join(t, 1, c.seg)
	sender.Send(2, []byte("old"))
	testenv.Eventually(t, "the old frame gives way", func() bool {
		sender.Send(2, []byte("filler"))
		return c.dropped(1, dropAge) > 0
	})
	c.listen(t, 2, address)
	_, in := c.join(t, 2, c.seg)
	reach(t, sender, 2, in, "new")
	require.NotContains(t, in.all(), "old")
}

func TestSlowReceiver(t *testing.T) {
	const queue = 1 << 20
	c := newCluster(t, 2, func(o *Options) { o.MaxFrameBytes, o.MaxQueueBytes, o.MaxQueueAge = 64<<10, queue, time.Hour })
	sender, _ := c.join(t, 1, c.seg)
	gate := make(chan struct{})
	open := sync.OnceFunc(func() { close(gate) })
	defer open() // or a test that has failed would not end
	in := &inbox{}
	_, err := c.nodes[2].Join(c.seg, 2, func(frame []byte) {
		<-gate
		in.deliver(frame[:min(len(frame), 8)])
	})
	require.NoError(t, err)
	frame := make([]byte, 64<<10)
	testenv.Eventually(t, "the queue is full", func() bool {
		sender.Send(2, frame)
		return c.dropped(1, dropQueue) >= 100
	})
	link := c.nodes[1].Links()[0]
	require.LessOrEqual(t, link.QueuedBytes, queue)
	require.GreaterOrEqual(t, link.Dropped, uint64(100))
	open()
	reach(t, sender, 2, in, "through")
	testenv.Eventually(t, "the queue drains", func() bool { return c.nodes[1].Links()[0].QueuedBytes == 0 })
}

func TestOversizeFrames(t *testing.T) {
	c := newCluster(t, 2, func(o *Options) { o.MaxFrameBytes = 1 << 20 })
	sender, _ := c.join(t, 1, c.seg)
	_, in := c.join(t, 2, c.seg)
	sender.Send(2, make([]byte, 1<<20+1))
	require.Equal(t, 1.0, c.dropped(1, dropOversize), "not even sent")
	largest := strings.Repeat("x", 1<<20)
	reach(t, sender, 2, in, largest)

	// From a peer that ignores the bounds, a too large frame is dropped, and a too large message
	// ends the stream before it is decoded.
	raw := c.raw(t, 1, 2)
	raw.send(t, &peerpb.Frames{Frames: []*peerpb.Frame{raw.frame(1, 2, make([]byte, 1<<20+1)), raw.frame(1, 2, []byte("small"))}})
	testenv.Eventually(t, "the frame after it", in.has("small"))
	require.Equal(t, 1.0, c.dropped(2, dropOversize))
	many := &peerpb.Frames{}
	for range 4 {
		many.Frames = append(many.Frames, raw.frame(1, 2, []byte(largest)))
	}
	var sending sync.WaitGroup
	sending.Go(func() { _ = raw.stream.send(many) }) // the receiver may close the stream before the end
	require.ErrorIs(t, raw.end(t), consensus.ErrTooLarge)
	sending.Wait()
	reach(t, sender, 2, in, "others are unhurt")
}

// raw is a member that sends arbitrary messages over a stream.
type raw struct {
	seg    consensus.Segment
	stream *stream
}

// raw opens a stream to a node with the key of another.
func (c *cluster) raw(t *testing.T, from, to uint64) raw {
	t.Helper()
	s, err := c.nodes[from].openStream(t.Context(), c.target(to))
	require.NoError(t, err)
	t.Cleanup(func() { _ = s.NetConn().Close() })
	return raw{c.seg, s}
}

func (r raw) frame(from, to uint64, frame []byte) *peerpb.Frame {
	return &peerpb.Frame{Epoch: r.seg.Identity[:], From: from, To: to, Frame: frame}
}

func (r raw) send(t *testing.T, frames *peerpb.Frames) {
	t.Helper()
	require.NoError(t, r.stream.send(frames))
}

func (r raw) end(t *testing.T) error {
	t.Helper()
	require.NoError(t, r.stream.SetReadDeadline(time.Now().Add(testenv.Timeout)))
	for {
		if err := r.stream.await(); err != nil {
			return err
		}
	}
}

// TestForeignFrames: frames for other engines, or with a false sender, do not reach the engine.
func TestForeignFrames(t *testing.T) {
	c := newCluster(t, 3, nil)
	old := c.seg
	old.Epoch, old.Identity = 7, identity(7)
	_, in := c.join(t, 2, c.seg)
	r := c.raw(t, 1, 2)
	with := func(change func(*peerpb.Frame)) *peerpb.Frame {
		f := r.frame(1, 2, []byte("forged"))
		change(f)
		return f
	}
	for _, test := range []struct {
		name, reason string
		frame        *peerpb.Frame
	}{
		{"another epoch", dropEpoch, with(func(f *peerpb.Frame) { f.Epoch = old.Identity[:] })},
		{"the same epoch of another network", dropEpoch, with(func(f *peerpb.Frame) {
			other := consensus.EpochIdentity(consensus.NetworkID{9}, 1, consensus.Digest{}, 0)
			f.Epoch = other[:]
		})},
		{"the same epoch after a recovery", dropEpoch, with(func(f *peerpb.Frame) {
			other := consensus.EpochIdentity(testNetwork, 1, consensus.Digest{}, 1)
			f.Epoch = other[:]
		})},
		{"in another member's name", dropSender, with(func(f *peerpb.Frame) { f.From = 3 })},
		{"in the receiver's name", dropSender, with(func(f *peerpb.Frame) { f.From = 2 })},
		{"in nobody's name", dropSender, with(func(f *peerpb.Frame) { f.From = 0 })},
		{"for another member", dropReceiver, with(func(f *peerpb.Frame) { f.To = 3 })},
	} {
		t.Run(test.name, func(t *testing.T) {
			before := c.dropped(2, test.reason)
			mark := fmt.Sprint("honest after ", test.name)
			r.send(t, &peerpb.Frames{Frames: []*peerpb.Frame{test.frame, r.frame(1, 2, []byte(mark))}})
			testenv.Eventually(t, "honest frame in the same message", in.has(mark))
			require.Equal(t, before+1, c.dropped(2, test.reason))
		})
	}
	require.NotContains(t, in.all(), "forged")

	// A member with the right to order in another epoch only.
	c.directory.Set(View{Prepared: []consensus.Segment{old}})
	before := c.dropped(2, dropRight)
	testenv.Eventually(t, "no right in this epoch", func() bool { // the change reaches a session a moment later
		r.send(t, &peerpb.Frames{Frames: []*peerpb.Frame{r.frame(1, 2, []byte("late"))}})
		return c.dropped(2, dropRight) > before
	})
	before = c.dropped(2, dropRight)
	r.send(t, &peerpb.Frames{Frames: []*peerpb.Frame{r.frame(1, 2, []byte("forged"))}})
	testenv.Eventually(t, "no right in this epoch", func() bool { return c.dropped(2, dropRight) > before })
	require.NotContains(t, in.all(), "forged")

	// No epoch at all: no honest node sends that.
	r.send(t, &peerpb.Frames{Frames: []*peerpb.Frame{{Epoch: []byte("short"), From: 1, To: 2}}})
	require.ErrorIs(t, r.end(t), consensus.ErrInvalid)
}

// TestMesh: the members of an epoch that may come are connected before anybody joins it, and go on
// over the same connections then.
func TestMesh(t *testing.T) {
	c := newCluster(t, 2, nil)
	next := c.seg
	next.Epoch, next.Identity = 2, identity(2)
	c.directory.Set(View{Segments: []consensus.Segment{c.seg}, Prepared: []consensus.Segment{next}})
	links := func(id uint64) (links, users, meshes int) {
		n := c.nodes[id]
		n.mu.RLock()
		defer n.mu.RUnlock()
		for _, l := range n.mu.links {
			users += l.users
		}
		return len(n.mu.links), users, len(n.mu.meshes)
	}
	for id := range c.nodes {
		require.NoError(t, c.nodes[id].Mesh(next))
		require.NoError(t, c.nodes[id].Mesh(next), "twice is fine")
	}
	linked := func() bool {
		return testutil.ToFloat64(c.nodes[1].metrics.connected) == 1 && testutil.ToFloat64(c.nodes[2].metrics.connected) == 1
	}
	testenv.Eventually(t, "both are connected", linked)
	a, _ := c.join(t, 1, next)
	_, in := c.join(t, 2, next)
	a.Send(2, []byte("the first frame is not lost"))
	testenv.Eventually(t, "over the connection that is there", in.has("the first frame is not lost"))
	l, users, meshes := links(1)
	require.Equal(t, [3]int{1, 1, 0}, [3]int{l, users, meshes}, "the channel has the link")
	require.NoError(t, a.Close())
	l, _, _ = links(1)
	require.Zero(t, l)

	for epoch := consensus.Epoch(3); epoch < 3+2*maxMeshes; epoch++ { // abandoned requests
		next.Epoch, next.Identity = epoch, identity(epoch)
		require.NoError(t, c.nodes[1].Mesh(next))
	}
	l, users, meshes = links(1)
	require.Equal(t, [3]int{1, maxMeshes, maxMeshes}, [3]int{l, users, meshes})
	require.NoError(t, c.nodes[1].Close())
	l, _, _ = links(1)
	require.Zero(t, l)
	require.ErrorIs(t, c.nodes[1].Mesh(next), consensus.ErrClosed)
}

// TestReach: a member of the next epoch is reached if both sides have a connection to the other, at
// its address in that epoch.
func TestReach(t *testing.T) {
	c := newCluster(t, 2, nil)
	next := c.seg
	next.Epoch, next.Identity = 2, identity(2)
	c.directory.Set(View{Segments: []consensus.Segment{c.seg}, Prepared: []consensus.Segment{next}})
	first := func(seg consensus.Segment) engine.Link { return c.nodes[1].Reach(seg)[1] }
	require.Equal(t, "it was not dialled", first(next).Err)
	require.NoError(t, c.nodes[1].Mesh(next))
	testenv.Eventually(t, "one direction is not enough", func() bool { return first(next).Err == "it has no connection to this node" })
	require.False(t, first(next).Up)
	require.NoError(t, c.nodes[2].Mesh(next))
	testenv.Eventually(t, "both have dialled", func() bool { return first(next).Up })
	require.True(t, c.nodes[1].Reach(next)[0].Up, "itself")

	// A connection in one epoch does not prove that a new address in the next epoch works.
	moved := next
	moved.Epoch, moved.Identity = 3, identity(3)
	moved.Spec.Members = slices.Clone(next.Spec.Members)
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	moved.Spec.Members[1].PeerAddress = closed.Addr().String()
	require.NoError(t, closed.Close())
	for _, n := range c.nodes {
		require.NoError(t, n.Mesh(moved))
	}
	testenv.Eventually(t, "it is dialled there", func() bool { return strings.Contains(first(moved).Err, "refused") })
	require.False(t, first(moved).Up)
	require.Equal(t, moved.Spec.Members[1].PeerAddress, first(moved).Address)
	require.True(t, first(next).Up)
}

// serve turns the last n members into log servers.
func (c *cluster) serve(n int) {
	spec := &c.seg.Spec
	spec.Members, spec.Servers = spec.Members[:len(spec.Members)-n], spec.Members[len(spec.Members)-n:]
	c.directory.Set(View{Segments: []consensus.Segment{c.seg}})
}

func TestLogServersConnectOnlyToMembers(t *testing.T) {
	c := newCluster(t, 3, nil)
	c.serve(2)
	member, toMember := c.join(t, 1, c.seg)
	server, toServer := c.join(t, 2, c.seg)
	c.join(t, 3, c.seg)
	reach(t, member, 2, toServer, "accept")
	reach(t, server, 1, toMember, "accepted")
	require.Len(t, c.nodes[2].Links(), 1)
	testenv.Eventually(t, "the member reaches all", func() bool {
		links := c.nodes[1].Reach(c.seg)
		return len(links) == 3 && links[1].Up && links[2].Up
	})
	require.Equal(t, "log servers do not connect to each other", c.nodes[2].Reach(c.seg)[2].Err)
}

func TestConcurrentClose(t *testing.T) {
	for range 10 {
		c := newCluster(t, 3, nil)
		var wait sync.WaitGroup
		for id := uint64(1); id <= 3; id++ {
			m, _ := c.join(t, id, c.seg)
			client := c.nodes[id].LogClient(c.members)
			wait.Go(func() {
				for i := range 500 {
					m.Send(uint64(i%3+1), []byte("x"))
				}
			})
			wait.Go(func() { require.NoError(t, m.Close()) })
			wait.Go(func() { // whichever error: it returns
				require.Error(t, c.nodes[id].Peers(c.members).Follow(context.Background(), c.members()[id%3], 1, nil))
			})
			wait.Go(func() { _, err := client.append(context.Background(), record(1)); require.Error(t, err) })
			for range 2 {
				wait.Go(func() { require.NoError(t, c.nodes[id].Close()) })
			}
		}
		wait.Wait()
	}
}
