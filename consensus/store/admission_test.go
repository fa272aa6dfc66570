package store

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

// TestAdmissionQuorum: two disks of one member can never both be admitted. It takes so many nodes
// that any two sets of them share a member that does not lie, but no more than there are other
// members.
func TestAdmissionQuorum(t *testing.T) {
	for _, faults := range []consensus.FaultModel{consensus.CrashFaults, consensus.ByzantineFaults} {
		for n := range 32 {
			s := consensus.Spec{Faults: faults, Members: make([]consensus.Member, n)}
			want, others := s.AdmissionQuorum(), n-1
			if n < 2 {
				require.Zero(t, want, "nobody to ask")
				continue
			}
			require.LessOrEqual(t, want, others)
			require.Greater(t, 2*want-others, s.MaxByzantine(), "%v, %d members: two sets of %d", faults, n, want)
			require.LessOrEqual(t, 2*(want-1)-others, s.MaxByzantine(), "%v, %d members: fewer would do", faults, n)
			require.LessOrEqual(t, want, s.Majority(), "%v, %d members: a quorum without the new one is enough", faults, n)
		}
	}
}

// TestAdmit: a store remembers the disks of other members across a crash. A store that has not
// taken part from the beginning gives no answer.
func TestAdmit(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s := openStore(t, fs)
	first, second := Disk{1}, Disk{2}
	require.ErrorIs(t, s.Admit(2, first, true), consensus.ErrNotMember, "nothing says that this disk is new")
	require.NoError(t, s.MarkNew())
	require.NoError(t, s.Admit(2, first, false))
	require.NoError(t, s.Admit(2, second, false), "a question binds nobody")
	require.NoError(t, s.Admit(2, second, true))
	require.NoError(t, s.Admit(3, first, true))
	own, is, err := s.Disk()
	require.NoError(t, err)
	require.Equal(t, DiskNew, is)

	crashed := fs.CrashClone(vfs.CrashCloneCfg{})
	require.NoError(t, s.Close())
	s = openStore(t, crashed)
	defer s.Close()
	require.NoError(t, s.MarkNew())
	again, _, err := s.Disk()
	require.NoError(t, err)
	require.Equal(t, own, again, "the same disk")
	for _, bind := range []bool{false, true} {
		require.ErrorIs(t, s.Admit(2, first, bind), consensus.ErrOtherDisk)
		require.NoError(t, s.Admit(2, second, bind))
	}

	mayVote, err := s.MayVote(1)
	require.NoError(t, err)
	require.False(t, mayVote)
	require.NoError(t, s.SetDiskState(DiskAdmitted))
	mayVote, err = s.MayVote(1)
	require.NoError(t, err)
	require.True(t, mayVote)
	apply(t, replicaOf(t, s), items(1, 3))
	require.NoError(t, s.Admit(4, first, true), "a member goes on answering")
}

// TestAdmitAfterFollowing: a new disk that has followed the log does not know who has ordered
// meanwhile, and is not admitted itself.
func TestAdmitAfterFollowing(t *testing.T) {
	s := openStore(t, vfs.NewMem())
	defer s.Close()
	require.NoError(t, s.MarkNew())
	_, err := replicaOf(t, s).Apply(Batch{Applied: 1, Items: items(1, 1), Observed: true})
	require.NoError(t, err)
	_, is, err := s.Disk()
	require.NoError(t, err)
	require.Equal(t, DiskUnmarked, is)
	require.ErrorIs(t, s.Admit(2, Disk{1}, true), consensus.ErrNotMember)
}
