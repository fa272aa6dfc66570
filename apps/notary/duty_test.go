package notary

import (
	"bytes"
	"crypto/ed25519"
	"encoding/binary"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/mod/sumdb/tlog"

	"ledgerd/apps"
	"ledgerd/apps/notary/receipt"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// TestRounds: under load, each statement and each block has its receipt after about a second, for two entries a
// second. Afterwards an idle hour appends nothing (invariant 5).
func TestRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, nil, nil)
		before, began := n.tail(), time.Now()
		for i := range 10 {
			m := n.members[i%4]
			number, ended := n.endBlock()
			n.endBlock()
			proven := m.prove(m.add(hashes(i, 1)...), 1300*time.Millisecond)
			require.Equal(t, hashes(i, 1)[0], proven.Leaf.Hash.String())
			require.Equal(t, m.id, proven.Leaf.Author)
			require.Equal(t, "4 of 4 members", proven.Signed.Signers())
			digest, _ := n.log.DigestAt(t.Context(), proven.Leaf.LSN)
			require.Equal(t, digest, proven.Leaf.Digest)
			m.proveBlock(number, ended, 1300*time.Millisecond)
		}
		require.LessOrEqual(t, int(n.tail()-before)-30, 2*int(time.Since(began)/time.Second+1))

		n.put("kv")
		time.Sleep(5 * time.Second)
		s := n.members[1].now()
		require.Equal(t, n.tail()-2, s.Marked.LSN, "another application's entry causes a mark")
		require.Equal(t, s.size(), s.Latest.Size)

		n.put(consensus.AppLog)
		last := n.put(consensus.AppClock)
		time.Sleep(time.Hour)
		require.Equal(t, last+1, n.tail())
		require.Empty(t, n.members[1].Notice())
	})
}

// TestManyBlocks: each block gets one mark, also if one command cannot hold them all.
func TestManyBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, nil, nil)
		for range 2*maxMarks + 10 {
			n.endBlock()
		}
		number, ended := n.endBlock()
		n.members[2].proveBlock(number, ended, 2*time.Second)
		m := n.members[2]
		require.Equal(t, int64(number+1), m.now().size())
		require.NoError(t, m.read(m.now()).scan(t.Context(), 0, func(index int64, leaf receipt.Leaf) bool {
			require.Equal(t, blockHash(uint64(index)), leaf.Hash)
			return true
		}))
	})
}

func TestStandIn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, nil, nil)
		n.members[0].stop()
		m := n.members[3]
		number, ended := n.endBlock()
		m.proveBlock(number, ended, standInAfter+300*time.Millisecond)
		time.Sleep(time.Second)
		require.Equal(t, "3 of 4 members", m.prove(m.add(hashes(0, 1)...), 300*time.Millisecond).Signed.Signers(), "the stand-in stays on duty")

		n.members[2].mute.Store(true)
		n.members[2].stop()
		leaf := m.add(hashes(1, 1)...)
		tail := n.tail()
		_, err := m.tryProve(leaf, 0, time.Minute)
		require.ErrorIs(t, err, ErrPending)
		require.ErrorContains(t, err, "3 of 4 members; these do not sign: bank-0, bank-2")
		require.Contains(t, m.Notice(), "new receipts have waited 1m0s for the signatures")
		require.Greater(t, testenv.Metrics(t, m.metrics)["ledgerd_notary_unsigned_seconds"], 59.0)
		require.Equal(t, tail, n.tail(), "failed attempts append nothing")
		m.prove(leaf-1, time.Millisecond)
	})
}

// TestLiarOnDuty: the member on duty does as little as keeps the others from standing in, and never signs for them.
func TestLiarOnDuty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, nil, nil, 0)
		liar, honest := n.members[0], n.members[3]
		liar.mute.Store(true)
		honest.add(hashes(0, 1000)...)
		done := make(chan struct{})
		go func() { // each of its checkpoints has one more leaf, and its marks come late
			defer close(done)
			for i := range 200 {
				if command, err := liar.collect(t.Context(), liar.signers(), min(liar.now().Latest.Size+1, liar.now().size())); err == nil {
					_ = liar.send(command)
				}
				if time.Sleep(100 * time.Millisecond); i%12 == 0 {
					_ = liar.send([]byte{markCommand})
				}
			}
		}()
		var longest time.Duration
		for range 8 {
			began := time.Now()
			honest.add(hashes(0, 100)...)
			number, ended := n.endBlock()
			honest.proveBlock(number, ended, 3*time.Second)
			longest = max(longest, time.Since(began))
		}
		require.Greater(t, longest, standInAfter, "the liar has never been on duty")
		<-done
	})
}

// TestFalseCheckpoints: Apply stores nothing that one member has made up, or that would spoil a receipt.
func TestFalseCheckpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, map[string]string{apps.WritersParam: "bank-0"}, nil, 0) // so that nobody stands in
		liar := n.members[0]
		require.NoError(t, liar.send([]byte{markCommand}))
		liar.add(hashes(0, 5)...)
		s := liar.signers()
		good, err := liar.collect(t.Context(), s, liar.now().size())
		require.NoError(t, err)
		head, lines := good[:1+checkpointHeadBytes], slices.Collect(slices.Chunk(good[1+checkpointHeadBytes:], memberLineBytes))
		c := checkpoint{Origin: s.origin, Size: liar.now().size(), Root: tlog.Hash(good[9:])}
		line := func(key int, c checkpoint, unix uint64) []byte {
			return slices.Concat(publicOf(key), cosignature(keyOf(key), c.text(), unix))
		}
		forged := checkpoint{Origin: s.origin, Size: c.Size, Root: tlog.Hash{1}}
		forgedHead := slices.Concat(good[:9], forged.Root[:], publicOf(0), ed25519.Sign(keyOf(0), forged.text()))
		for name, command := range map[string][]byte{
			"too few":            slices.Concat(head, lines[0], lines[1]),
			"a member twice":     slices.Concat(head, lines[0], lines[1], lines[1]),
			"a stranger":         slices.Concat(head, lines[0], lines[1], line(9, c, 1)),
			"one bad line":       slices.Concat(head, line(0, forged, 1), lines[1], lines[2], lines[3]),
			"an impossible time": slices.Concat(head, line(0, c, 1<<63), lines[1], lines[2], lines[3]),
			"another root":       slices.Concat(forgedHead, line(0, forged, 1), lines[1], lines[2]),
			"a false log line":   slices.Concat(head[:len(head)-1], []byte{^head[len(head)-1]}, bytes.Join(lines, nil)),
			"a stranger's log":   slices.Concat(good[:41], publicOf(9), ed25519.Sign(keyOf(9), c.text()), bytes.Join(lines, nil)),
			"a cut line":         good[:len(good)-1],
		} {
			require.ErrorIs(t, liar.send(command), consensus.ErrInvalid, name)
		}
		require.NoError(t, liar.send(slices.Concat(head, line(0, c, 1), lines[1], lines[2])))
		require.ErrorIs(t, liar.send(good), errOvertaken)

		for _, size := range []int64{-1, 0, c.Size - 1, c.Size + 1} { // invariant 2
			require.Nil(t, liar.ask(t.Context(), s.members[1].member, size), size)
		}
	})
}

func cosignature(key ed25519.PrivateKey, text []byte, unix uint64) []byte {
	return append(binary.BigEndian.AppendUint64(nil, unix), ed25519.Sign(key, fmt.Appendf(nil, "cosignature/v1\ntime %d\n%s", unix, text))...)
}

// TestDivergence: a replica with another block stops, also if it is on duty, and the others go on (invariant 3).
func TestDivergence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, nil, nil)
		n.members[0].forks.Store(true)
		number, ended := n.endBlock()
		n.members[1].proveBlock(number, ended, 3*time.Second)
		require.ErrorIs(t, testenv.Receive(t, stopped(n.members[0])), consensus.ErrDiverged)
		_, err := n.members[0].tryProve(0, 0, time.Second)
		require.ErrorIs(t, err, consensus.ErrDiverged)
	})
}

// TestReplacedState: the state from before a skip runs on for a moment. It neither signs, nor stops as diverged.
func TestReplacedState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, nil, nil)
		old, m := n.members[0], n.members[1]
		old.replaced.Store(true)
		require.Equal(t, "3 of 4 members", m.prove(m.add(hashes(0, 1)...), 3*time.Second).Signed.Signers())
		old.forks.Store(true)
		number, ended := n.endBlock()
		m.proveBlock(number, ended, 3*time.Second)
		time.Sleep(time.Second)
		require.NoError(t, old.applier.Err())
	})
}

func stopped(m *member) <-chan error {
	c := make(chan error, 1)
	go func() { <-m.applier.Done(); c <- m.applier.Err() }()
	return c
}

// TestQuota: an organisation that has filled its quota stops neither the others nor the marks (invariant 7).
func TestQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, map[string]string{apps.QuotaParam: "9000B"}, nil)
		full, other := n.members[0], n.members[1]
		full.add(hashes(0, 98)...)
		_, _, err := Add(t.Context(), full.applier, hashes(0, 3))
		require.ErrorIs(t, err, apps.ErrQuota)
		for range 3 { // the first one is free
			require.NoError(t, full.send([]byte{markCommand}))
		}
		require.ErrorIs(t, full.send([]byte{markCommand}), apps.ErrQuota)
		require.Equal(t, int64(9000), full.Size())

		other.prove(other.add(hashes(0, 100)...), 2*time.Second)
		number, ended := n.endBlock()
		other.proveBlock(number, ended, 1300*time.Millisecond)
	})
}

// TestWriters: the duty stays among the members that may write.
func TestWriters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, map[string]string{apps.WritersParam: "bank-3"}, nil)
		number, ended := n.endBlock()
		n.members[0].proveBlock(number, ended, 300*time.Millisecond)
	})
}
