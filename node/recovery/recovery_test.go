package recovery

import (
	"bytes"
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/local"
	"ledgerd/consensus/network"
	"ledgerd/consensus/raft"
	"ledgerd/consensus/store"
	"ledgerd/node/request"
	"ledgerd/node/specs"
)

func key(n int) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(bytes.Repeat([]byte{byte(n)}, ed25519.SeedSize))
}

func public(n int) ed25519.PublicKey { return key(n).Public().(ed25519.PublicKey) }

var catalog = specs.Catalog{Engines: []engine.Kind{local.Kind(), raft.Kind()}, Apps: []apps.Kind{{Name: "test"}}}

var networkID = consensus.NetworkID{1}

// spec has five members and an administrator.
func spec() consensus.Spec {
	s := consensus.Spec{Engine: "raft", Admins: []ed25519.PublicKey{public(100)}, Threshold: 1, Apps: map[string][]byte{"test": nil}}
	for id := range 5 {
		s.Members = append(s.Members, consensus.Member{ID: uint64(id + 1), Name: fmt.Sprintf("bank-%d", id+1), NodeKey: public(id + 1), PeerAddress: fmt.Sprintf("n%d:1", id+1)})
	}
	return s
}

// node is a store of a node that holds n entries of a session.
func node(t *testing.T, session, n uint64) *store.Store {
	t.Helper()
	s, err := store.Open(t.Context(), store.Options{NetworkID: networkID, Genesis: spec(), Window: 16})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	require.NoError(t, s.AllowVoting(1))
	fill(t, s, session, 1, n)
	return s
}

// fill appends records to the last segment.
func fill(t *testing.T, s *store.Store, session, from, to uint64) {
	t.Helper()
	r, err := s.Replica(consensus.Epoch(len(s.Segments())))
	require.NoError(t, err)
	defer r.Close()
	b := store.Batch{Applied: to, Sync: true, Started: true}
	for seq := from; seq <= to; seq++ {
		b.Items = append(b.Items, store.Item{UnixMilli: seq, Record: consensus.Record{App: "test", ID: consensus.RecordID{Session: session, Seq: seq}}})
	}
	_, err = r.Apply(b)
	require.NoError(t, err)
}

// status goes through a file.
func status(t *testing.T, s *store.Store, id int, at ...consensus.LSN) Status {
	t.Helper()
	st, err := ReadStatus(s, s.Segments()[len(s.Segments())-1], public(id), at...)
	require.NoError(t, err)
	text, err := json.Marshal(st)
	require.NoError(t, err)
	again, err := DecodeStatus(text)
	require.NoError(t, err)
	require.Equal(t, st, again)
	return again
}

func sign(r consensus.Recovery) consensus.SignedRecovery {
	return consensus.SignedRecovery{Recovery: r, Signatures: []consensus.Signature{r.Sign(key(100))}}
}

// TestPropose: the proposal has the longest log, can be applied to every survivor, and has all
// warnings.
func TestPropose(t *testing.T) {
	long, short := node(t, 1, 1000), node(t, 1, 990)
	p, err := Propose(catalog, []Status{status(t, short, 2), status(t, long, 4)}, request.Change{})
	require.NoError(t, err)
	require.Equal(t, []any{consensus.Epoch(2), uint64(1), consensus.LSN(1001)}, []any{p.Epoch, p.Count, p.Base})
	require.Equal(t, []uint64{2, 4}, []uint64{p.Spec.Members[0].ID, p.Spec.Members[1].ID})
	said := strings.Join(p.Warnings, "\n")
	require.Contains(t, said, "2 of the 5 members of epoch 1 survive: acknowledged entries after lsn 1000 may be lost")
	for _, id := range []string{"bank-1 ", "bank-3 ", "bank-5 "} {
		require.Contains(t, said, "fence "+id)
	}
	require.Len(t, p.Warnings, 4)
	for _, s := range []*store.Store{long, short} {
		_, err := s.Recover(sign(p.Recovery))
		require.NoError(t, err)
	}

	p, err = Propose(catalog, []Status{status(t, node(t, 1, 5), 1), status(t, node(t, 1, 5), 2), status(t, node(t, 1, 5), 3)}, request.Change{})
	require.NoError(t, err)
	require.Contains(t, p.Warnings[0], "start them, and nothing is lost")

	// A survivor that was not a member needs --members and --vouch.
	observer := node(t, 1, 5)
	_, err = Propose(catalog, []Status{status(t, observer, 9)}, request.Change{})
	require.ErrorContains(t, err, "set --members or --add")
	st := status(t, observer, 9)
	st.MayVote = false
	p, err = Propose(catalog, []Status{st}, request.Change{Names: []string{"bank-1"}, Add: []network.Member{{Name: "bank-9", NodeKey: network.HexKey(public(9)), PeerAddress: "n9:1"}}})
	require.NoError(t, err)
	require.Equal(t, uint64(6), p.Spec.Members[1].ID)
	require.Contains(t, strings.Join(p.Warnings, "\n"), "bank-9 does not vote unless you apply the recovery there with --vouch")
}

// TestProposeContradiction: if no log is a prefix of the other, there is no proposal. If the
// digests cannot show it, there is a warning.
func TestProposeContradiction(t *testing.T) {
	_, err := Propose(catalog, []Status{status(t, node(t, 1, 300), 1), status(t, node(t, 2, 290), 2)}, request.Change{})
	require.ErrorIs(t, err, errContradiction)

	long, short := node(t, 1, 5000), node(t, 1, 1101)
	p, err := Propose(catalog, []Status{status(t, long, 1), status(t, short, 2)}, request.Change{})
	require.NoError(t, err)
	require.Contains(t, p.Warnings[0], "was compared only up to lsn")
	require.Contains(t, p.Warnings[0], "--at 1101")
	p, err = Propose(catalog, []Status{status(t, long, 1, 1101), status(t, short, 2)}, request.Change{})
	require.NoError(t, err)
	require.NotContains(t, p.Warnings[0], "compared")

	other := status(t, short, 2)
	other.Network[5]++
	_, err = Propose(catalog, []Status{status(t, long, 1), other}, request.Change{})
	require.Error(t, err)
	_, err = Propose(catalog, nil, request.Change{})
	require.Error(t, err)
}

// TestProposeAgain: after a recovery, a longer log turns up. The new recovery has a higher count.
func TestProposeAgain(t *testing.T) {
	long, short := node(t, 1, 50), node(t, 1, 20)
	p, err := Propose(catalog, []Status{status(t, short, 2)}, request.Change{})
	require.NoError(t, err)
	_, err = short.Recover(sign(p.Recovery))
	require.NoError(t, err)
	fill(t, short, 3, 1, 5)
	p, err = Propose(catalog, []Status{status(t, short, 2), status(t, long, 4)}, request.Change{})
	require.NoError(t, err)
	require.Equal(t, []any{consensus.Epoch(2), uint64(2), consensus.LSN(51)}, []any{p.Epoch, p.Count, p.Base})
	plan, err := short.Recover(sign(p.Recovery))
	require.NoError(t, err)
	require.True(t, plan.Pending)
	require.Equal(t, consensus.LSN(21), plan.Cut)
	p, err = Propose(catalog, []Status{status(t, short, 2), status(t, long, 4)}, request.Change{})
	require.NoError(t, err)
	require.Equal(t, uint64(3), p.Count, "the second is pending at a survivor")
}

// promised returns the status of a node with further entries in its raft log that it has not
// applied.
func promised(t *testing.T, s *store.Store, id int, session, to, term uint64) Status {
	t.Helper()
	st := status(t, s, id)
	r, err := s.Replica(1)
	require.NoError(t, err)
	defer r.Close()
	var items []store.Item
	for seq := uint64(st.Tail); seq <= to; seq++ {
		items = append(items, store.Item{UnixMilli: seq, Record: consensus.Record{App: "test", ID: consensus.RecordID{Session: session, Seq: seq}}})
	}
	verdicts, err := r.Judge(store.Batch{Items: items})
	require.NoError(t, err)
	st.GoOn(verdicts, term, to)
	text, err := json.Marshal(st)
	require.NoError(t, err)
	again, err := DecodeStatus(text)
	require.NoError(t, err)
	require.Equal(t, st, again)
	return again
}

// TestProposeRepeated: the log has grown beyond a late member's, after a recovery without that member.
func TestProposeRepeated(t *testing.T) {
	first, late := node(t, 1, 10), node(t, 1, 15)
	p, err := Propose(catalog, []Status{status(t, first, 1)}, request.Change{Add: []network.Member{{Name: "bank-9", NodeKey: network.HexKey(public(9)), PeerAddress: "n9:1"}}})
	require.NoError(t, err)
	_, err = first.Recover(sign(p.Recovery))
	require.NoError(t, err)
	fill(t, first, 2, 11, 100)
	repeating := func(s *store.Store, id int) Status {
		st, err := ReadStatus(s, p.Dead, public(id))
		require.NoError(t, err)
		st.Repeats = 1
		return st
	}
	for _, other := range []Status{status(t, late, 2), repeating(late, 2)} {
		_, err = Propose(catalog, []Status{status(t, first, 1), other}, request.Change{})
		require.ErrorContains(t, err, "make every status with --epoch")
	}

	again, err := Propose(catalog, []Status{repeating(first, 1), repeating(late, 2)}, request.Change{})
	require.NoError(t, err)
	require.Equal(t, []any{consensus.Epoch(2), uint64(2), consensus.LSN(16)}, []any{again.Epoch, again.Count, again.Base})
	require.Contains(t, strings.Join(again.Warnings, "\n"), "fence bank-9")
	again, err = Propose(catalog, []Status{repeating(first, 1)}, request.Change{})
	require.NoError(t, err)
	require.Contains(t, strings.Join(again.Warnings, "\n"), "brings back no entry")

	require.NoError(t, first.Trim(50))
	_, err = ReadStatus(first, p.Dead, public(1))
	require.ErrorIs(t, err, consensus.ErrTrimmed)
}

// TestProposeSalvage: the proposal appends the unapplied raft entries of the survivor that would
// win an election.
func TestProposeSalvage(t *testing.T) {
	long, short := node(t, 1, 100), node(t, 1, 90)
	propose := func(all ...Status) Proposal {
		t.Helper()
		p, err := Propose(catalog, all, request.Change{})
		require.NoError(t, err)
		return p
	}
	p := propose(promised(t, short, 2, 1, 105, 1), promised(t, long, 4, 1, 103, 1))
	require.Equal(t, consensus.LSN(106), p.Base, "it is not the one that has applied most")
	require.Equal(t, []byte(public(2)), []byte(p.From.NodeKey))
	require.Contains(t, strings.Join(p.Warnings, "\n"), "lsn 101 to 105 are only among the unapplied entries of bank-2")
	whole := node(t, 1, 105)
	require.Equal(t, status(t, whole, 1).Digest, p.Digest)

	p = propose(promised(t, short, 2, 1, 105, 1), promised(t, long, 4, 3, 102, 2))
	require.Equal(t, consensus.LSN(103), p.Base, "a later term goes before a longer log")

	other := promised(t, short, 2, 7, 120, 9) // of a leader that was not followed
	p = propose(other, status(t, long, 4))
	require.Equal(t, consensus.LSN(101), p.Base)
	require.Contains(t, strings.Join(p.Warnings, "\n"), "do not continue the longest log")
	require.Nil(t, promised(t, short, 2, 1, 90, 1).Unapplied)
}

// TestLoss checks what a proposal promises, for two members and three log servers with two copies.
func TestLoss(t *testing.T) {
	dead := spec()
	dead.Members, dead.Servers, dead.Quorums.Copies = dead.Members[:2], dead.Members[2:], 2
	lone := dead
	lone.Members = dead.Members[:1]
	named := func(ids ...int) (all []Named) {
		for _, id := range ids {
			all = append(all, Name(dead, network.HexKey(public(id))))
		}
		return all
	}
	for _, c := range []struct {
		spec    consensus.Spec
		mayVote bool
		merged  Merged
		want    string
	}{
		{dead, true, Merged{Read: named(3, 4, 5)}, "they can order: start them"},
		{dead, true, Merged{Read: named(3, 4)}, "1 of the 2 members and 2 of the 3 log servers of epoch 1 survive: acknowledged entries after lsn 9 may be lost"},
		{dead, false, Merged{Read: named(3, 4, 5)}, "may be lost"}, // the servers have dropped what both members held
		{lone, false, Merged{Read: named(3, 4, 5)}, "the log servers hold every acknowledged entry"},
		{lone, false, Merged{Read: named(3, 4)}, "may be lost"},
		{lone, false, Merged{Read: named(3, 4, 5), Unplaced: true}, "may be lost"},
		{lone, false, Merged{Read: named(3, 4, 5), Ahead: named(4)}, "(bank-4): all entries after lsn 9 are lost"},
	} {
		from := Status{NodeKey: network.HexKey(public(1)), MayVote: c.mayVote, Merged: c.merged}
		p := Proposal{Recovery: consensus.Recovery{Base: 10}, Dead: consensus.Segment{Epoch: 1, Spec: c.spec}, From: from}
		require.Contains(t, p.loss([]Status{from}), c.want)
	}
}

// TestDamagedFileOfSlots: no changed byte gives other slots, or another inventory.
func TestDamagedFileOfSlots(t *testing.T) {
	seg := consensus.Segment{Identity: consensus.Digest{7}}
	source := Source{NewInventory(networkID, network.HexKey(public(1))), func(_ consensus.Digest, to io.Writer) error {
		_, err := io.WriteString(to, "slots")
		return err
	}}
	source.Segments[seg.Identity] = true
	var file bytes.Buffer
	require.NoError(t, source.WriteFile(&file))
	refused := 0
	for i := range file.Len() {
		damaged, got := bytes.Clone(file.Bytes()), make([]byte, len("slots"))
		damaged[i] ^= 1
		read, err := ReadFile(bytes.NewReader(damaged), int64(len(damaged)))
		if err == nil {
			err = read.Import(engine.Kind{Import: func(_ *store.Store, _ consensus.Segment, from io.Reader) error {
				_, err := io.ReadFull(from, got)
				return err
			}}, nil, seg)
		}
		if err != nil {
			refused++
			continue
		}
		require.Equal(t, source.Inventory, read.Inventory, "byte %d", i)
		require.Equal(t, "slots", string(got), "byte %d", i)
	}
	require.Less(t, refused, file.Len(), "some bytes of an archive have no meaning")
}

// TestProposeChanges: the flags of a reconfiguration also work for members that are lost.
func TestProposeChanges(t *testing.T) {
	p, err := Propose(catalog, []Status{status(t, node(t, 1, 5), 1)}, request.Change{
		Update: []network.Member{{Name: "bank-1", PeerAddress: "moved:1"}}, Replace: []network.Member{{Name: "bank-2"}}, Remove: []string{"bank-3"},
	})
	require.NoError(t, err)
	want := spec().Members[:2]
	want[0].PeerAddress, want[1].ID = "moved:1", 6
	require.Equal(t, want, p.Spec.Members)
	require.Contains(t, p.Loss, "acknowledged entries after lsn 5 may be lost")
}
