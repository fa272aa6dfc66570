package usage

import (
	"bytes"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

// A node has the accounts of a network with the members m1 to m4, and the observers o5 and o6.
type node struct {
	*Accounts
	seg  consensus.Segment
	last consensus.LSN
}

func keyOf(id uint64) []byte { return bytes.Repeat([]byte{byte(id)}, 32) }

func newNode(opts Options) *node {
	spec := consensus.Spec{Faults: consensus.ByzantineFaults, Organisations: []consensus.Organisation{{Name: "all"}}}
	for id := uint64(1); id <= 4; id++ {
		spec.Members = append(spec.Members, consensus.Member{ID: id, Name: fmt.Sprint("m", id), NodeKey: keyOf(id)})
	}
	spec.Observers = []consensus.Member{{ID: 5, Name: "o5", NodeKey: keyOf(5)}, {ID: 6, Name: "o6", NodeKey: keyOf(6)}}
	opts.Control = []string{"access"}
	return &node{Accounts: New(opts), seg: consensus.Segment{Epoch: 1, Spec: spec}}
}

func record(app string, author uint64, size int) consensus.Record {
	return consensus.Record{App: app, Author: author, Payload: make([]byte, size)}
}

func from(observer uint64, r consensus.Record) consensus.Record {
	r.Origin = keyOf(observer)
	return r
}

func (n *node) orderAt(at time.Time, r consensus.Record) *consensus.Entry {
	n.last++
	e := consensus.Entry{LSN: n.last, Epoch: n.seg.Epoch, UnixMilli: uint64(at.UnixMilli()), Record: r}
	n.Ordered(n.seg, []consensus.Entry{e})
	return &e
}

func (n *node) judge(records ...consensus.Record) error { return n.Judge(n.seg, records) }

// flood proposes a record every 10 ms for 100 s, and returns how often the node has voted for it.
func (n *node) flood(r consensus.Record, work time.Duration) (ordered int) {
	for range 10_000 {
		if time.Sleep(10 * time.Millisecond); n.judge(r) == nil {
			ordered++
			n.Applied(consensus.AppsOf(r.App)[0], n.orderAt(time.Now(), r), work, 0)
		}
	}
	return ordered
}

// TestFloods: an author gets its rate and one burst, and uses up no other account (invariants 2 and 3).
func TestFloods(t *testing.T) {
	const mib = 1<<20 - recordBytes
	for name, tt := range map[string]struct {
		r    consensus.Record
		work time.Duration
		want int
	}{
		"bytes":                 {record("kv", 4, mib), 0, 4 * 110},
		"bytes of commits":      {record("kv+ledger", 4, mib), 0, 4 * 110},
		"work":                  {record("kv", 4, 0), 50*time.Millisecond - recordWork, 5 * 102},
		"bytes of an observer":  {from(5, record("kv", 1, mib)), 0, 110},
		"work of an observer":   {from(5, record("kv", 1, 0)), time.Second/16 - recordWork, 102},
		"a control application": {record("atomic", 4, mib), 0, 110 / 8},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNode(Options{})
				require.InDelta(t, tt.want, n.flood(tt.r, tt.work), 1)
				require.False(t, n.Proposal(n.seg)(tt.r))
				require.Len(t, n.Uses(), 1)
				require.True(t, n.Uses()[0].Limited)
				require.NoError(t, n.judge(record("kv", 1, mib), from(6, record("kv", 1, mib)), record("access", 4, 0), consensus.Seal{}.Record()))
			})
		})
	}
}

// TestStoredBytes: a small record that copies a large value counts like a large one.
func TestStoredBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, r, copies := newNode(Options{}), record("kv", 4, 100), 0
		for ; n.judge(r) == nil && copies < 100; copies++ {
			n.Applied("kv", n.orderAt(time.Now(), r), 0, 1<<20)
		}
		require.Equal(t, 40, copies)
	})
}

// TestInventedOrigins: a member gains one account by all the observers that it makes up.
func TestInventedOrigins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(Options{})
		n.flood(from(100, record("kv", 4, 1<<20)), 0)
		require.ErrorContains(t, n.judge(from(101, record("kv", 4, 1<<20)), from(102, record("access", 4, 0))), "(unnamed) at m4 has used up its bytes")
	})
}

// TestClocks: old entries leave no debt (invariant 1), and a log whose clock is ahead leaves no lasting one.
func TestClocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, r := newNode(Options{}), record("kv", 4, 1<<20)
		for age := time.Hour; age > 0; age -= time.Second {
			n.Applied("kv", n.orderAt(time.Now().Add(-age), r), 200*time.Millisecond, 0)
		}
		require.NoError(t, n.judge(r))
		n.Applied("kv", n.orderAt(time.Now().Add(time.Hour), r), time.Second, 0)
		require.ErrorContains(t, n.judge(r), "m4 has used up its work")
		time.Sleep(3 * time.Second)
		require.NoError(t, n.judge(r))
	})
}

// TestBacklog: an author cannot order much before its work is known, unless the application has stopped
// or hangs here (invariant 4).
func TestBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, r := newNode(Options{}), record("access", 4, 0)
		stop := n.Follow("access")
		require.Error(t, n.judge(r, r, r, r, r))
		require.NoError(t, n.judge(r, r, r, r))
		require.Error(t, n.judge(from(5, r), from(5, r), from(5, r)))
		first := n.orderAt(time.Now(), r)
		for range 3 {
			n.orderAt(time.Now(), r)
		}
		require.ErrorContains(t, n.judge(r), "not applied yet")
		require.NoError(t, n.judge(record("access", 1, 0)))
		time.Sleep(hangsAfter)
		require.NoError(t, n.judge(r, r))
		n.Applied("access", first, 0, 0)
		require.NoError(t, n.judge(r))
		require.Error(t, n.judge(r, r))
		stop()
		require.NoError(t, n.judge(r, r))
	})
}

// TestHeavyRecords: fewer records fit if they may take long, and their time is no hang.
func TestHeavyRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, r := newNode(Options{MaxWork: func(string, consensus.Record) time.Duration { return time.Hour }}), record("ledger", 4, 0)
		defer n.Follow("ledger")()
		require.NoError(t, n.judge(r, r, r, r))
		require.Error(t, n.judge(r, r, r, r, r))
		first := n.orderAt(time.Now(), r)
		for range 3 {
			n.orderAt(time.Now(), r)
		}
		time.Sleep(2 * hangsAfter)
		require.ErrorContains(t, n.judge(r), "not applied yet")
		n.Applied("ledger", first, 0, 0)
		require.NoError(t, n.judge(r))
		require.Error(t, n.judge(r, r))
		time.Sleep(slowHangsAfter)
		require.NoError(t, n.judge(r, r))
	})
}

// TestManyObservers: twenty observers get the window of one member, and the work of two observers (invariant 2).
func TestManyObservers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(Options{MaxWork: func(string, consensus.Record) time.Duration { return time.Hour }})
		defer n.Follow("ledger")()
		var all []consensus.Record
		for id := uint64(10); id < 30; id++ {
			n.seg.Spec.Observers = append(n.seg.Spec.Observers, consensus.Member{ID: id, Name: fmt.Sprint("o", id), NodeKey: keyOf(id)})
			all = append(all, from(id, record("ledger", 1, 0)))
		}
		require.NoError(t, n.judge(all[:4]...))
		n.orderAt(time.Now(), from(5, record("ledger", 2, 0)))
		require.ErrorContains(t, n.judge(all[:4]...), "the observers have too many")
		require.NoError(t, n.judge(all[0], all[1], all[2], record("ledger", 1, 0)))
		var work time.Duration
		for i := range 10_000 {
			if time.Sleep(10 * time.Millisecond); n.judge(all[i%len(all)]) == nil {
				n.Applied("ledger", n.orderAt(time.Now(), all[i%len(all)]), 10*time.Millisecond, 0)
				work += 10 * time.Millisecond
			}
		}
		require.InEpsilon(t, 2*100*time.Second/16, work, 0.05)
	})
}

// TestAcquire: a record that has waited at its author passes every proposer. Small records of another
// application do not wait for a bulk load, and nothing waits after the Seal.
func TestAcquire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, large := newNode(Options{}), record("kv", 1, 1<<20-recordBytes)
		send := func(r consensus.Record) (waited time.Duration) {
			begun := time.Now()
			release, err := n.Acquire(t.Context(), nil, n.seg, r)
			require.NoError(t, err)
			defer release()
			require.True(t, n.Proposal(n.seg)(r))
			n.orderAt(time.Now(), r)
			return time.Since(begun)
		}
		for range 17 {
			require.Zero(t, send(large))
		}
		for range 100 {
			require.Equal(t, 250*time.Millisecond, send(large))
		}
		require.Zero(t, send(record("ledger", 1, 1000)))
		closed := make(chan struct{})
		close(closed)
		_, err := n.Acquire(t.Context(), closed, n.seg, large)
		require.ErrorIs(t, err, consensus.ErrClosed)
		n.orderAt(time.Now(), consensus.Seal{}.Record())
		require.Zero(t, send(large))
	})
}

// TestScarceDisk: only a trickle of deletions and revocations passes, and leaves no debt for later.
func TestScarceDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		scarce := true
		n := newNode(Options{Scarce: func() bool { return scarce }, Urgent: func(r consensus.Record) bool { return len(r.Payload) == 0 }})
		require.ErrorContains(t, n.judge(record("kv", 4, 1)), "disk is almost full")
		for range 1000 { // which the members with room have ordered
			n.orderAt(time.Now(), record("kv", 1, 1<<20))
			n.orderAt(time.Now(), record("kv", 2, 0))
		}
		time.Sleep(time.Second)
		require.NoError(t, n.judge(record("kv", 1, 0), record("kv", 2, 0)))
		require.InDelta(t, 2*110, n.flood(record("kv", 4, 0), 0), 1)
		require.NoError(t, n.judge(record("access", 4, 1)))
		scarce = false
		require.True(t, n.Proposal(n.seg)(record("kv", 4, 1)))
	})
}

func TestBudgetOf(t *testing.T) {
	n := newNode(Options{})
	spec := &n.seg.Spec
	for _, bad := range []map[string]string{{RateParam: "4MB"}, {RateParam: "1KiB"}, {WorkParam: "0s"}, {WorkParam: "much"}} {
		spec.Params = bad
		_, err := BudgetOf(*spec)
		require.ErrorIs(t, err, consensus.ErrInvalid, bad)
	}
	spec.Params = map[string]string{RateParam: "1GiB", WorkParam: "2s"}
	b, err := BudgetOf(*spec)
	require.NoError(t, err)
	require.Equal(t, Budget{1 << 30, 2 * time.Second}, b)

	spec.Organisations = nil // as in version 1.0: the use is counted, and not bounded
	_, err = BudgetOf(*spec)
	require.ErrorContains(t, err, "--upgrade")
	r := record("kv", 4, 1000)
	n.Applied("kv", n.orderAt(time.Now(), r), time.Hour, 0)
	require.NoError(t, n.judge(r))
	require.Equal(t, []Use{{Member: "m4", Records: 1, Bytes: uint64(r.Size()), Work: time.Hour + recordWork}}, n.Uses())
}

// TestLargeRecords: a large record's work delays only its author's next large record (invariant 5).
func TestLargeRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(Options{Large: func(r consensus.Record) bool { return len(r.Payload) == 2 }})
		small, large := record("kv", 1, 1), record("kv", 1, 2)
		n.Applied("kv", n.orderAt(time.Now(), large), time.Second, 0)
		require.ErrorIs(t, n.judge(large), consensus.ErrRefused)
		require.NoError(t, n.judge(small, record("kv", 2, 2)))
		require.InDelta(t, 25, n.flood(large, time.Second), 1, "a quarter of 100 s")
	})
}
