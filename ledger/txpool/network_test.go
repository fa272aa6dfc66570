package txpool

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"io"
	"math"
	"math/big"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/txpool"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"ledgerd/contracts"
	"ledgerd/ledger/batch"
	"ledgerd/ledger/keyhint"
	"ledgerd/test/testenv"
)

// A town is a network of pools in the fake time of synctest. The first nodes are the members. The
// test acts as the log and the batchers.
type town struct {
	t       *testing.T
	members int
	mayLie  int
	opts    Options
	nodes   []*townNode
	serving sync.WaitGroup
	outage  atomic.Bool
	closed  atomic.Bool // observers may not append
}

func (w *town) quorum() error {
	if w.outage.Load() {
		return errors.New("no quorum")
	}
	return nil
}

// A townNode is one node, which may be down. It implements Network.
type townNode struct {
	*fixture
	town   *town
	key    ed25519.PublicKey
	member bool
	fs     *vfs.MemFS
	state  *fakeChain

	mu      sync.Mutex
	running context.Context // nil: it is down
	stop    func()
}

// readerKey belongs to a node that may only read the log.
var readerKey = ed25519.PublicKey("reader")

func (n *townNode) Roster() Roster {
	r := Roster{Member: n.member, MayLie: n.town.mayLie}
	for _, other := range n.town.nodes[:n.town.members] {
		if other != n {
			r.Members = append(r.Members, other.key)
		}
	}
	return r
}

func (n *townNode) MayAppend(key ed25519.PublicKey) bool {
	return !key.Equal(readerKey) && (!n.town.closed.Load() || int(key[0]) < n.town.members)
}

func (n *townNode) Dial(_ context.Context, key ed25519.PublicKey) (net.Conn, error) {
	return n.town.nodes[key[0]].accept(n.key)
}

// accept returns a connection to the node for the owner of a key.
func (n *townNode) accept(from ed25519.PublicKey) (net.Conn, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.running == nil {
		return nil, errors.New("connection refused")
	}
	near, far := net.Pipe()
	p, ctx := n.Pool, n.running
	n.town.serving.Go(func() { p.ServePeer(ctx, far, from) })
	return near, nil
}

// start starts the node with the journal that kill -9 has left.
func (n *townNode) start() { n.open()() }

// open is start up to the call of Run.
func (n *townNode) open() (run func()) {
	opts := n.town.opts
	opts.Network = n
	f := openFixture(n.town.t, n.state, n.fs, opts)
	ctx, cancel := context.WithCancel(context.Background())
	n.mu.Lock()
	n.fixture, n.running, n.stop = f, ctx, cancel
	n.mu.Unlock()
	return func() { n.town.serving.Go(func() { f.Run(ctx, n.town.quorum) }) }
}

func (n *townNode) kill() {
	n.mu.Lock()
	if n.running != nil {
		n.fs, n.running = killed(n.fs), nil
		n.stop()
	}
	n.mu.Unlock()
	synctest.Wait()
}

// send submits a client's transaction as a node does.
func (n *townNode) send(tx *types.Transaction) error {
	time.Sleep(time.Nanosecond) // calls have different times
	return errors.Join(n.Submit(context.Background(), tx, time.Now()), n.Write())
}

func (n *townNode) accepts(txs ...*types.Transaction) {
	n.town.t.Helper()
	for _, tx := range txs {
		require.NoError(n.town.t, n.send(tx), "nonce %d", tx.Nonce())
	}
}

func (n *townNode) drops(tx *types.Transaction) error {
	dropped, err := n.DropEverywhere(context.Background(), tx.Hash())
	require.Equal(n.town.t, err == nil, dropped, "%v", err)
	return err
}

// hashes returns the node's transactions of a sender, without asking the others.
func (n *townNode) hashes(u user) []common.Hash {
	pending, queued := n.ContentFrom(u.address)
	return hashesOf(slices.Concat(pending, queued))
}

func hashesOf(txs []*types.Transaction) (hashes []common.Hash) {
	for _, tx := range txs {
		hashes = append(hashes, tx.Hash())
	}
	return hashes
}

// inTown runs a test on a town whose nodes have connected.
func inTown(t *testing.T, w *town, observers int, body func(t *testing.T, n []*townNode)) {
	synctest.Test(t, func(t *testing.T) {
		w.t = t
		for i := range w.members + observers {
			w.nodes = append(w.nodes, &townNode{town: w, key: []byte{byte(i)}, member: i < w.members, fs: vfs.NewCrashableMem(), state: newChain()})
		}
		defer func() {
			for _, n := range w.nodes {
				n.kill()
			}
			w.serving.Wait()
		}()
		for _, n := range w.nodes {
			n.start()
			synctest.Wait()
		}
		body(t, w.nodes)
		for _, n := range w.nodes {
			checkPool(t, n.Pool)
		}
	})
}

// order executes one entry on every running node.
func (w *town) order(txs ...*types.Transaction) {
	for _, n := range w.nodes {
		if a := n.state.execute(txs); n.running != nil {
			n.Applied(a)
		}
	}
}

// wantEverywhere lets a client ask each running node for the transactions of a sender.
func (w *town) wantEverywhere(u user, txs ...*types.Transaction) {
	w.t.Helper()
	for i, n := range w.nodes {
		if n.running != nil {
			n.Sync(context.Background(), Query{Senders: []common.Address{u.address}})
			require.Equal(w.t, hashesOf(txs), n.hashes(u), "node %d", i)
		}
	}
}

// settle lets the nodes dial again.
func settle() {
	time.Sleep(tendInterval)
	synctest.Wait()
}

func TestRemovedNodeHandsOver(t *testing.T) {
	w := &town{members: 1}
	inTown(t, w, 1, func(t *testing.T, n []*townNode) {
		n[1].accepts(newUser(1).transfers(0, 2)...)
		w.closed.Store(true)
		time.Sleep(absentWait + 4*tendInterval)
		n[0].wantStats(2, 0)
		w.order(n[0].takeAll().txs...)

		time.Sleep(partingTime)
		n[1].add(newUser(2).transfer(0))
		settle()
		n[0].wantStats(0, 0)
	})
}

func TestPlainTransactionsAreNotSent(t *testing.T) {
	w := &town{members: 3}
	inTown(t, w, 1, func(t *testing.T, n []*townNode) {
		u, heard := newUser(1), make(chan []*types.Transaction, 10)
		defer n[3].SubscribeTransactions(heard).Unsubscribe()
		n[0].accepts(u.transfers(0, 3)...)
		time.Sleep(time.Minute)
		for _, other := range n[1:] {
			other.wantStats(0, 0)
		}
		w.order(n[0].takeAll().txs...)
		wantNonces(t, "announced with the block", <-heard, 0, 1, 2)
	})
}

// TestHints: a record has hints if another member can use them. The journal keeps none.
func TestHints(t *testing.T) {
	for members, want := range map[int]int{1: 0, 2: 40} {
		inTown(t, &town{members: members}, 0, func(t *testing.T, n []*townNode) {
			n[0].accepts(newUser(1).transfers(0, 3)...)
			n[0].kill()
			n[0].start()
			settle()
			n[0].accepts(newUser(2).transfers(0, 40)...)
			payload := n[0].takeAll().payload()
			txs := decode(t, payload)
			counts := keyhint.NewScheme(testSigner).Senders(txs, keyhint.Decode(batch.Hints(payload), len(txs)))
			require.Equal(t, keyhint.Counts{Hinted: want, Recovered: 43 - want}, counts)
		})
	}
}

func TestEveryQueryFindsTheTransactionsOfEveryNode(t *testing.T) {
	inTown(t, &town{members: 3}, 2, func(t *testing.T, n []*townNode) {
		users := 0
		for from := range n {
			for at := range n {
				for kind := range 3 {
					users++
					u := newUser(users)
					tx := u.transfer(0)
					n[from].accepts(tx)
					begun := time.Now()
					n[at].Sync(t.Context(), []Query{{Senders: []common.Address{u.address}}, {Hashes: []common.Hash{tx.Hash()}}, {All: true}}[kind])
					require.EqualValues(t, 1, n[at].Nonce(u.address), "from node %d at node %d, query %d", from, at, kind)
					require.Zero(t, time.Since(begun))
				}
			}
		}
	})
}

func TestStalledTransactionsAreAnnouncedOnce(t *testing.T) {
	w := &town{members: 2}
	inTown(t, w, 0, func(t *testing.T, n []*townNode) {
		u, heard := newUser(1), make(chan []*types.Transaction, 10)
		defer n[1].SubscribeTransactions(heard).Unsubscribe()
		n[0].accepts(u.transfer(0))
		w.outage.Store(true)
		wantNonces(t, "announced while the log stalls", <-heard, 0)
		w.order(u.transfer(0))
		require.Empty(t, heard)
	})
}

func TestSyncWaitsForTheBlocksOfOthers(t *testing.T) {
	inTown(t, &town{members: 2}, 0, func(t *testing.T, n []*townNode) {
		u := newUser(1)
		lagBy := func(d time.Duration, tx *types.Transaction) {
			n[0].apply(tx)
			time.AfterFunc(d, func() { n[1].apply(tx) })
		}
		lagBy(300*time.Millisecond, u.transfer(0))
		n[1].Sync(t.Context(), Query{})
		n[1].wantNonce(u, 1)

		lagBy(3*time.Second, u.transfer(1))
		n[1].Sync(t.Context(), Query{})
		n[1].wantNonce(u, 1)
		require.NoError(t, n[1].Current(t.Context(), Query{}))
		n[1].wantNonce(u, 2)

		n[0].apply(u.transfer(2))
		n[1].Sync(t.Context(), Query{})
		require.EqualError(t, n[1].Current(t.Context(), Query{}), "this node is catching up: it has block 2, the network has block 3")
	})
}

// TestStartingNodeGivesNoOldNonce: the ledger calls Run only after it has executed its open block again.
func TestStartingNodeGivesNoOldNonce(t *testing.T) {
	inTown(t, &town{members: 2}, 0, func(t *testing.T, n []*townNode) {
		u := newUser(1)
		q := Query{Senders: []common.Address{u.address}}
		n[1].kill()
		n[0].accepts(u.transfer(0))
		run := n[1].open()
		n[1].Sync(t.Context(), Query{}) // other reads give up their wait
		require.ErrorContains(t, n[1].Current(t.Context(), q), "this node is starting")
		time.AfterFunc(3*time.Second, run)
		require.NoError(t, n[1].Current(t.Context(), q))
		n[1].wantNonce(u, 1)
	})
}

func TestSenderFundedInABlockOfAnotherNode(t *testing.T) {
	inTown(t, &town{members: 2}, 0, func(t *testing.T, n []*townNode) {
		rich, u := newUser(1), newUser(2)
		gift := rich.transfer(0, to(u), value(5))
		n[0].state.fund(rich, 5)
		n[1].state.fund(rich, 5)
		n[0].apply(gift)
		time.AfterFunc(10*time.Millisecond, func() { n[1].apply(gift) })
		require.ErrorIs(t, n[1].Add(u.transfer(0, value(5))), core.ErrInsufficientFunds)
		n[1].accepts(u.transfer(0, value(5)))
	})
}

func TestNoncesOfDifferentNodesShareOneBatch(t *testing.T) {
	w := &town{members: 3}
	inTown(t, w, 1, func(t *testing.T, n []*townNode) {
		u := newUser(1)
		for _, nonce := range rand.Perm(20) {
			n[nonce%4].accepts(u.transfer(uint64(nonce)))
		}
		synctest.Wait()
		for _, other := range n[1:] {
			require.Nil(t, other.takeAll(), "only the node with the first nonce appends")
		}
		require.Len(t, n[0].takeAll().txs, 20)
	})
}

func TestOthersTakeOverFromALostNode(t *testing.T) {
	w := &town{members: 3}
	inTown(t, w, 0, func(t *testing.T, n []*townNode) {
		u := newUser(1)
		n[0].accepts(u.transfer(1))
		synctest.Wait()
		n[0].kill()
		n[1].kill()
		n[1].start() // gets the copy from node 2
		n[1].accepts(u.transfer(0))
		w.order(u.transfer(0))
		require.Nil(t, n[2].takeAll())
		time.Sleep(absentWait)
		settle()
		wantNonces(t, "batch", n[2].takeAll().txs, 1)
		require.Nil(t, n[1].takeAll(), "the owner of a relayed copy may be there")
		time.Sleep(presentWait)
		wantNonces(t, "batch", n[1].takeAll().txs, 1)
	})
}

func TestOthersLeaveTimeToABusyNode(t *testing.T) {
	w := &town{members: 2}
	inTown(t, w, 0, func(t *testing.T, n []*townNode) {
		u := newUser(1)
		n[0].accepts(u.transfers(0, 2)...)
		n[1].accepts(u.transfer(2))
		time.Sleep(presentWait - time.Second)
		w.order(u.transfer(0))
		time.Sleep(presentWait - time.Second)
		require.Nil(t, n[1].takeAll())
		time.Sleep(2 * time.Second) // but it cannot block a promise of another node
		wantNonces(t, "batch", n[1].takeAll().txs, 1, 2)
	})
}

func TestHandOver(t *testing.T) {
	w := &town{members: 2}
	inTown(t, w, 0, func(t *testing.T, n []*townNode) {
		u, begun := newUser(1), time.Now()
		n[0].accepts(u.transfer(0))
		time.AfterFunc(100*time.Millisecond, func() { n[0].apply(u.transfer(0)) })
		time.AfterFunc(200*time.Millisecond, func() { n[1].apply(u.transfer(0)) })
		n[0].HandOver(t.Context(), true)
		require.Equal(t, 200*time.Millisecond, time.Since(begun).Round(time.Millisecond), "waits for the block, here and there")

		n[0].accepts(u.transfer(1))
		n[0].HandOver(t.Context(), false)
		n[0].kill()
		n[1].wantNonce(u, 2)
	})
}

func TestKnownCopyBecomesAPromise(t *testing.T) {
	inTown(t, &town{members: 2}, 0, func(t *testing.T, n []*townNode) {
		tx := newUser(1).transfer(1)
		n[0].accepts(tx)
		require.ErrorIs(t, n[1].send(tx), txpool.ErrAlreadyKnown)
		n[0].kill()
		n[1].kill()
		n[1].start()
		n[1].wantStats(0, 1)
	})
}

func TestReplacementsAgree(t *testing.T) {
	w := &town{members: 3}
	inTown(t, w, 2, func(t *testing.T, n []*townNode) {
		u := newUser(1)
		version := func(i int) *types.Transaction { return u.transfer(1, gas(30_000+uint64(i))) }
		for i := range 12 { // the last one wins, whatever its hash
			n[i%5].accepts(version(i))
			w.wantEverywhere(u, version(i))
		}
		require.ErrorIs(t, n[0].send(version(10)), txpool.ErrReplaceUnderpriced, "an outsider replays a replaced one")
		n[2].wantStatus(version(3), StateDropped, "replaced by "+version(4).Hash().Hex())

		var clients sync.WaitGroup
		for i, at := range n {
			clients.Go(func() { assert.NoError(t, at.send(version(100+i))) })
		}
		clients.Wait()
		synctest.Wait()
		winner := n[0].Get(n[0].hashes(u)[0])
		require.GreaterOrEqual(t, winner.Gas(), uint64(30_100))
		w.wantEverywhere(u, winner)

		// A node that was down does not bring an old version back.
		n[0].accepts(version(200))
		n[0].kill()
		n[1].accepts(version(201))
		n[0].start()
		settle()
		w.wantEverywhere(u, version(201))

		for _, at := range n {
			at.state.fund(u, 1e9)
		}
		n[3].accepts(u.transfer(1, fee(5, 5)))
		require.ErrorIs(t, n[4].send(version(300)), txpool.ErrReplaceUnderpriced)

		// Any node may be appending an executable transaction.
		n[1].accepts(u.transfer(0))
		synctest.Wait()
		for _, at := range n {
			require.ErrorIs(t, at.send(u.transfer(1, fee(9, 9))), errReplaceInFlight)
		}
		require.ErrorIs(t, n[2].drops(u.transfer(0)), errDropInFlight)
	})
}

func TestDropHoldsEverywhereAndAcrossRestarts(t *testing.T) {
	w := &town{members: 3}
	inTown(t, w, 1, func(t *testing.T, n []*townNode) {
		u := newUser(1)
		n[0].accepts(u.transfer(1), u.transfer(2))
		n[3].accepts(u.transfer(3))
		require.ErrorIs(t, n[3].drops(u.transfer(3)), errDropObserver)
		require.NoError(t, n[1].drops(u.transfer(3)))
		w.wantEverywhere(u, u.transfer(1), u.transfer(2))

		// The accepting node is down, and hears of the drop from a third node, after that one's restart.
		n[0].kill()
		require.NoError(t, n[1].drops(u.transfer(1)))
		for _, at := range n {
			at.kill()
		}
		for _, i := range []int{0, 2, 3} {
			n[i].start()
		}
		settle()
		w.wantEverywhere(u, u.transfer(2))
		n[0].wantStatus(u.transfer(1), StateDropped, "removed on request")

		n[3].accepts(u.transfer(1))
		n[1].start()
		settle()
		w.wantEverywhere(u, u.transfer(1), u.transfer(2))
	})
}

func TestDropCoversReplacedTransactions(t *testing.T) {
	w := &town{members: 3}
	inTown(t, w, 0, func(t *testing.T, n []*townNode) {
		u := newUser(1)
		replacement := u.transfer(1, gas(30_000))
		n[0].accepts(u.transfer(1))
		synctest.Wait()
		n[0].kill()
		n[1].accepts(replacement)
		require.NoError(t, n[2].drops(replacement))
		n[0].start()
		settle()
		w.wantEverywhere(u)
	})
}

func TestDropOfARelayedCopyNeedsVotesToo(t *testing.T) {
	inTown(t, &town{members: 4, mayLie: 1}, 0, func(t *testing.T, n []*townNode) {
		tx := newUser(1).transfer(1)
		n[0].accepts(tx)
		synctest.Wait()
		n[0].kill()
		n[1].kill()
		n[1].start()
		require.ErrorContains(t, n[1].drops(tx), "1 more")
		require.NoError(t, n[2].drops(tx))
	})
}

func TestEveryNodeDropsWhatHasBecomeInvalid(t *testing.T) {
	w := &town{members: 2}
	inTown(t, w, 0, func(t *testing.T, n []*townNode) {
		u := newUser(1)
		n[0].accepts(u.transfer(1, gas(100_000)))
		synctest.Wait()
		for _, at := range n {
			a := at.state.execute([]*types.Transaction{u.transfer(0)})
			a.Header = types.CopyHeader(a.Header)
			a.Header.GasLimit = 50_000
			at.Applied(a)
			require.Nil(t, at.takeAll())
		}
		w.wantEverywhere(u)
	})
}

func TestObserverPromisesOnlyWhatAMemberTakes(t *testing.T) {
	w := &town{members: 1}
	inTown(t, w, 1, func(t *testing.T, n []*townNode) {
		u := newUser(1)
		w.closed.Store(true)
		settle()
		require.ErrorIs(t, n[1].send(u.transfer(0)), ErrNoMember)
		w.closed.Store(false)
		settle()
		n[1].accepts(u.transfer(0))
		n[0].kill()
		require.ErrorIs(t, n[1].send(u.transfer(1)), ErrNoMember)
	})
}

func TestCopiesExpireWithTheOriginal(t *testing.T) {
	w := &town{members: 2, opts: Options{QueueTTL: time.Minute}}
	inTown(t, w, 0, func(t *testing.T, n []*townNode) {
		u := newUser(1)
		n[0].accepts(u.transfer(1))
		n[1].kill()
		time.Sleep(50 * time.Second)
		n[1].start()
		w.wantEverywhere(u, u.transfer(1))
		time.Sleep(11 * time.Second)
		n[1].tidy()
		n[1].wantStatus(u.transfer(1), StateDropped, "queued for too long")
	})
}

// A byzantine speaks to one node with the key of another.
type byzantine struct {
	t    *testing.T
	conn net.Conn
	// ended is closed when the node has ended the link.
	ended chan struct{}
}

// lie connects a Byzantine member, which answers each question with a head, or not at all for 0.
func lie(t *testing.T, to *townNode, key ed25519.PublicKey, head uint64) *byzantine {
	conn, err := to.accept(key)
	require.NoError(t, err)
	l := &byzantine{t, conn, make(chan struct{})}
	go func() {
		defer close(l.ended)
		for {
			m, err := readMessage(conn)
			if err != nil {
				return
			}
			if m.Question != nil && head > 0 {
				_ = writeMessage(conn, message{Answers: true, Head: head})
			}
		}
	}()
	return l
}

func (l *byzantine) say(m message) {
	require.NoError(l.t, writeMessage(l.conn, m))
	synctest.Wait()
}

func now() uint64 { return uint64(time.Now().UnixNano()) }

func copiesOf(relayed bool, txs ...*types.Transaction) (m message) {
	for _, tx := range txs {
		m.Copies = append(m.Copies, txCopy{Raw: encodingOf(tx), Stamp: now(), Relayed: relayed})
	}
	return m
}

func TestFloodOfAMemberDisplacesNothing(t *testing.T) {
	w := &town{members: 4, mayLie: 1, opts: Options{MaxTransactions: 120, MaxBytes: 120_000, MaxBytesPerSender: 120_000}}
	inTown(t, w, 0, func(t *testing.T, n []*townNode) {
		n[3].kill()
		u := newUser(1)
		n[0].accepts(u.transfers(1, 10)...)
		l := lie(t, n[0], n[3].key, 1)
		for i := range 100 {
			l.say(copiesOf(false, newUser(100+i).transfers(uint64(i%2), 3)...))
			l.say(copiesOf(true, newUser(200+i).transfer(1, data(4000), gas(100_000))))
			if i%10 == 0 {
				l = lie(t, n[0], n[3].key, 1) // a new link gets no new room
			}
			var votes message
			for k := range chunkItems {
				votes.Votes = append(votes.Votes, vote{common.BigToHash(big.NewInt(int64(i*chunkItems + k))), now()})
			}
			l.say(votes)
		}
		pending, queued := n[0].Stats()
		require.Equal(t, 10+120/3+2, pending+queued, "own, its third, and a quarter of that in bytes")
		require.Equal(t, maxVotes, n[0].Pool.mu.votes[nodeID(n[3].key)].Len())
		require.Empty(t, n[0].ownVotes())
		_, queued = n[1].Stats()
		require.Equal(t, 10, queued, "a flood is not passed on")

		n[1].accepts(u.transfers(11, 10)...)
		w.wantEverywhere(u, u.transfers(1, 20)...)
		for i := range 110 {
			n[0].fill(newUser(1000 + i).transfer(0))
		}
	})
}

// TestTakeoversAreBounded: a member cannot spend the budgets of the others by leaving its transactions to them.
func TestTakeoversAreBounded(t *testing.T) {
	w := &town{members: 4, mayLie: 1}
	inTown(t, w, 0, func(t *testing.T, n []*townNode) {
		n[3].kill()
		l := lie(t, n[0], n[3].key, 1)
		for i := range 200 {
			l.say(copiesOf(false, newUser(100+i).transfer(0, data(5000), gas(960_000)))) // counts as 20,000 bytes
		}
		l.conn.Close()
		taken := 0
		takeFor := func(seconds int) int {
			for range seconds {
				time.Sleep(time.Second)
				for b := n[0].takeAll(); b != nil; b = n[0].takeAll() {
					taken += len(b.txs)
				}
			}
			return taken
		}
		require.InDelta(t, 72, takeFor(3), 8)
		n[0].accepts(newUser(1).transfer(0))
		require.NotNil(t, n[0].takeAll(), "own transactions do not wait")
		require.InDelta(t, 115, takeFor(10), 8)
		require.InDelta(t, 200, takeFor(30), 1)
	})
}

func TestTakeoversPayForComputation(t *testing.T) {
	inTown(t, &town{members: 4, mayLie: 1}, 0, func(t *testing.T, n []*townNode) {
		n[3].kill()
		l, tx := lie(t, n[0], n[3].key, 1), newUser(1).transfer(0)
		l.say(copiesOf(false, tx))
		l.conn.Close()
		time.Sleep(3 * time.Second)
		b := n[0].takeAll()
		n[0].Computed(tx.Hash(), 16_000_000)
		n[0].release(b, nil)
		time.Sleep(5 * time.Second)
		require.Nil(t, n[0].takeAll())
		time.Sleep(10 * time.Second)
		require.NotNil(t, n[0].takeAll())
	})
}

// TestHeavySendersTakeTurns: the ledger may defer all that follows a heavy transaction, and no sender starves.
func TestHeavySendersTakeTurns(t *testing.T) {
	f := newFixture(t, Options{})
	f.setRoster(Roster{MayLie: 1})
	f.chain.header.GasLimit = 10 * heavyGas
	a, b, light := newUser(1).transfers(0, 2, gas(2*heavyGas)), newUser(2).transfer(0, gas(2*heavyGas)), newUser(3).transfers(0, 2)
	f.add(a[0], a[1], b, light[0], light[1])
	first := f.takeAll()
	require.Equal(t, []*types.Transaction{light[0], light[1], a[0], b, a[1]}, first.txs)
	f.apply(first.txs[:3]...)
	f.release(first, nil)
	require.Equal(t, []*types.Transaction{b, a[1]}, f.takeAll().txs)
}

func TestByzantineMemberCannotDrop(t *testing.T) {
	w := &town{members: 4, mayLie: 1}
	inTown(t, w, 1, func(t *testing.T, n []*townNode) {
		n[3].kill()
		u := newUser(1)
		n[0].accepts(u.transfers(1, 3)...)
		synctest.Wait()
		for _, at := range n[:3] {
			for _, key := range []ed25519.PublicKey{n[3].key, []byte("observer"), readerKey} {
				l := lie(t, at, key, 0)
				l.say(message{Votes: []vote{{u.transfer(1).Hash(), now() + 1e9}}})
				l.conn.Close()
			}
		}
		w.wantEverywhere(u, u.transfers(1, 3)...)

		require.NoError(t, n[0].drops(u.transfer(3)), "the accepting node decides alone")
		require.ErrorContains(t, n[1].drops(u.transfer(2)), "needs the same call on 1 more of them")
		w.wantEverywhere(u, u.transfers(1, 2)...)
		require.NoError(t, n[2].drops(u.transfer(2)))
		w.wantEverywhere(u, u.transfer(1))

		n[2].accepts(u.transfer(4))
		require.ErrorIs(t, n[1].send(u.transfer(4)), txpool.ErrAlreadyKnown)
		synctest.Wait()
		require.ErrorContains(t, n[2].drops(u.transfer(4)), "1 more", "two nodes have promised it")
		w.wantEverywhere(u, u.transfer(1), u.transfer(4))
	})
}

// A Byzantine member has another transaction that the sender once signed for the nonce.
func TestByzantineMemberCannotEmptyANonce(t *testing.T) {
	inTown(t, &town{members: 4, mayLie: 1}, 0, func(t *testing.T, n []*townNode) {
		n[3].kill()
		u := newUser(1)
		promised, other := u.transfer(1), u.transfer(1, gas(30_000))
		n[0].state.restrict(contracts.RestrictDeploy)
		n[0].accepts(promised)
		l := lie(t, n[0], n[3].key, 1)
		time.Sleep(time.Second)
		l.say(copiesOf(false, u.transfer(1, value(1)), u.transfer(1, creates())))
		forever := copiesOf(false, other)
		forever.Copies[0].Stamp = math.MaxUint64
		l.say(forever)
		lie(t, n[0], readerKey, 0).say(copiesOf(false, other, u.transfer(2)))
		require.Equal(t, []common.Hash{promised.Hash()}, n[0].hashes(u))

		l.say(copiesOf(false, other))
		l.say(message{Votes: []vote{{other.Hash(), now()}}})
		require.Equal(t, []common.Hash{other.Hash()}, n[0].hashes(u))
	})
}

func TestSilentOrBoastingNodeDelaysOneRead(t *testing.T) {
	for _, head := range []uint64{0, 1 << 40} {
		inTown(t, &town{members: 4, mayLie: 1}, 0, func(t *testing.T, n []*townNode) {
			n[3].kill()
			lie(t, n[0], n[3].key, head)
			synctest.Wait()
			for i, want := range []time.Duration{patience, 0, 0} {
				u := newUser(i)
				n[1].accepts(u.transfer(0))
				begun := time.Now()
				n[0].Sync(t.Context(), Query{Senders: []common.Address{u.address}})
				require.NoError(t, n[0].Current(t.Context(), Query{}))
				require.Equal(t, want, time.Since(begun))
				n[0].wantNonce(u, 1)
			}
		})
	}
}

func TestNodeThatDoesNotReadLosesItsLink(t *testing.T) {
	inTown(t, &town{members: 1, opts: Options{MaxTransactions: 8}}, 0, func(t *testing.T, n []*townNode) {
		conn, err := n[0].accept(readerKey)
		require.NoError(t, err)
		for i := range uint64(40) {
			n[0].accepts(newUser(1).transfer(1, gas(30_000+i)))
		}
		synctest.Wait()
		_, err = conn.Read(make([]byte, 1))
		require.ErrorIs(t, err, io.EOF)
	})
}

// A billedConn is a budget.Conn that notes its charges.
type billedConn struct {
	net.Conn
	work  time.Duration
	fault error
}

func (c *billedConn) Spend(work time.Duration) { c.work += work }
func (c *billedConn) Blame(err error)          { c.fault = err }

func TestLinkIsChargedAndBlamed(t *testing.T) {
	inTown(t, &town{members: 1}, 0, func(t *testing.T, n []*townNode) {
		near, far := net.Pipe()
		conn := &billedConn{Conn: near}
		go writeMessage(far, message{Copies: make([]txCopy, 1000)})
		n[0].ServePeer(t.Context(), conn, []byte("observer"))
		require.Greater(t, conn.work, 50*time.Millisecond)
		require.ErrorIs(t, conn.fault, errProtocol)
	})
}

func TestInvalidMessagesEndTheLink(t *testing.T) {
	encoded := func(messages ...message) []byte {
		var b bytes.Buffer
		for _, m := range messages {
			require.NoError(t, writeMessage(&b, m))
		}
		return b.Bytes()
	}
	waits := message{Question: &question{Reach: 9}}
	for name, raw := range map[string][]byte{
		"too long":       {0, 0x10, 0, 1},
		"no RLP":         {0, 0, 0, 1, 0xff},
		"no transaction": encoded(message{Copies: []txCopy{{Raw: []byte{1, 2}}}}),
		"too many":       encoded(message{Votes: make([]vote, chunkItems+1)}),
		"unasked answer": encoded(message{Answers: true}),
		"two questions":  encoded(waits, waits),
	} {
		inTown(t, &town{members: 1}, 0, func(t *testing.T, n []*townNode) {
			l := lie(t, n[0], []byte("observer"), 0)
			_, _ = l.conn.Write(raw)
			synctest.Wait()
			select {
			case <-l.ended:
			default:
				t.Errorf("%s: the link is open", name)
			}
		})
	}
}

func FuzzMessage(f *testing.F) {
	var b bytes.Buffer
	m := copiesOf(true, newUser(1).transfer(0))
	m.Question = &question{Query: Query{Hashes: []common.Hash{{1}}}}
	require.NoError(f, writeMessage(&b, m))
	f.Add(b.Bytes())
	f.Fuzz(func(t *testing.T, raw []byte) {
		m, err := readMessage(bytes.NewReader(raw))
		if err != nil {
			return
		}
		p := newFixture(t, Options{})
		l := &link{pool: p.Pool, node: "other", running: t.Context(), member: true, gives: true}
		_ = l.take(m)
		checkPool(t, p.Pool)
	})
}

// TestNetworkModel sends, replaces, drops, orders, kills and restarts at random. Whenever all nodes
// run they have the same pool. Each nonce that a node has promised stays there until it is included
// or dropped.
func TestNetworkModel(t *testing.T) {
	for seed := range testenv.Size[uint64](2, 8, 8) {
		w := &town{members: 3, opts: Options{MaxTransactions: 1000}}
		inTown(t, w, 1, func(t *testing.T, n []*townNode) {
			rnd, u := rand.New(rand.NewPCG(seed, 2)), newUser(1)
			promised := make(map[uint64]*types.Transaction)
			for step := range uint64(80) {
				at, nonce := n[rnd.IntN(4)], n[0].state.nonces[u.address]+rnd.Uint64N(6)
				away := n[rnd.IntN(4)]
				if away != at && rnd.IntN(3) == 0 {
					away.kill()
				}
				switch tx, k := u.transfer(nonce, gas(21_000+step)), rnd.IntN(10); {
				case k < 7:
					if err := at.send(tx); err == nil {
						promised[nonce] = tx
					} else {
						require.ErrorIs(t, err, txpool.ErrReplaceUnderpriced, "seed %d", seed)
					}
				case k < 8:
					if tx := promised[nonce]; tx != nil && at.drops(tx) == nil {
						delete(promised, nonce)
					}
				default:
					if b := at.takeAll(); b != nil {
						w.order(b.txs...)
						at.release(b, nil)
					}
				}
				if away.running == nil {
					away.start()
					settle()
				}
				var want []*types.Transaction
				for next := range uint64(6) {
					if tx := promised[n[0].state.nonces[u.address]+next]; tx != nil {
						want = append(want, tx)
					}
				}
				w.wantEverywhere(u, want...)
			}
		})
	}
}
