package notary

import (
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/torchwood"
	"github.com/stretchr/testify/require"
	"golang.org/x/mod/sumdb/tlog"

	"ledgerd/apps"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/notary/receipt"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// alone opens the notary without a key, in a network without members and without a chain.
func alone(env apps.Env) (apps.App, error) {
	env.Segments = func() []consensus.Segment {
		return []consensus.Segment{consensus.GenesisSegment(consensus.NetworkID{1}, consensus.Spec{Apps: map[string][]byte{App: nil}})}
	}
	env.Blocks = func(context.Context, consensus.LSN, uint64, int) (uint64, []consensus.Digest, error) {
		return 0, nil, nil
	}
	return open(env)
}

func statements(first, count int) []byte {
	command, err := encodeStatements(hashes(first, count))
	if err != nil {
		panic(err)
	}
	return command
}

func TestContract(t *testing.T) {
	kind := Kind()
	kind.Open = alone
	many := testenv.Size(200, MaxStatements, MaxStatements)
	if many < MaxStatements {
		kind.Files = nil // so few leaves close no file
	}
	apptest.Run(t, apptest.Harness{
		App: App, New: apptest.InMemory(kind), Parts: kind.Parts, Records: 54,
		Payload: func(i int) []byte {
			return [][]byte{statements(i, 1), statements(i, many), {markCommand}, statements(i, many-i), {flagCommand}, statements(i, 1)[:20]}[i%6]
		},
		Part: func(i int) []byte { return [][]byte{statements(i, 100), {markCommand}, statements(i, 1)}[i%3] },
		Hostile: func(d apptest.Dice) []byte {
			size := apptest.Pick(d, 0, 32*d.Size(2*MaxStatements), checkpointHeadBytes+memberLineBytes*d.Size(1000), 8+cosignatureBytes+d.Size(1<<20))
			return append([]byte{apptest.Pick[byte](d, 's', 'm', 'c', 'f', 'w')}, slices.Repeat([]byte{1}, size)...)
		},
	})
}

// files lets torchwood's client read a notary.
type files struct{ *Notary }

func (f files) ReadEndpoint(ctx context.Context, path string) ([]byte, error) {
	return f.File(ctx, path)
}
func (files) SaveTiles([]tlog.Tile, [][]byte) {}

func (f files) ReadTiles(ctx context.Context, tiles []tlog.Tile) (data [][]byte, err error) {
	data = make([][]byte, len(tiles))
	for i := 0; i < len(tiles) && err == nil; i++ {
		data[i], err = f.File(ctx, torchwood.TilePath(tiles[i]))
	}
	return data, err
}

// TestTiles: torchwood's client reads a tree of more than one file, and finds the signed root.
func TestTiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newNetwork(t, nil, nil).members[1]
		const count = 17*MaxStatements + 77
		for some := range slices.Chunk(hashes(1, count), MaxStatements) {
			m.add(some...)
		}
		tree := m.prove(count, 2*time.Second).Signed.Tree
		client, err := torchwood.NewClient(files{m.Notary})
		require.NoError(t, err)
		read := int64(0)
		for index, entry := range client.AllEntries(t.Context(), tree, 1) {
			if read++; index%251 == 0 {
				require.Equal(t, entry, m.prove(index, time.Second).Leaf.Append(nil))
				require.Equal(t, fmt.Sprintf("%064x", index), fmt.Sprintf("%x", entry[receipt.LeafBytes-32:]))
			}
		}
		require.NoError(t, client.Err())
		require.Equal(t, int64(count), read)

		for _, path := range []string{
			"tile/0/272", "tile/0/272.p/79", "tile/entries/273.p/1", "tile/1/001", "tile/2/000.p/2", "tile/3/000.p/1", "tile/9/000.p/1", "tile/63/000",
			"tile/0/x036/x028/x797/x018/x963/968", "tile/0/0", "tile/-1/000", "../checkpoint", "",
		} {
			_, err := m.File(t.Context(), path)
			require.ErrorIs(t, err, ErrNotFound, path)
		}
	})
}

func openAlone(t *testing.T, dir string, fatal func(error)) *Notary {
	app, err := alone(apps.Env{Dir: dir, Fatal: fatal, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, app.Close()) })
	return app.(*Notary)
}

// applyAt applies a command at a second of the log's time.
func applyAt(t *testing.T, n *Notary, second int, command []byte) {
	b := apps.Batch{Entries: []consensus.Entry{{LSN: n.Applied() + 1, Epoch: 1, UnixMilli: uint64(second) * 1000}}}
	b.Commands = []apps.Command{{Entry: &b.Entries[0], Payload: command}}
	_, err := n.Apply(t.Context(), b)
	require.NoError(t, err)
}

func TestFindStatement(t *testing.T) {
	n := openAlone(t, filepath.Join(t.TempDir(), App), func(err error) { t.Error(err) })
	find := func(statement, after int) (int64, error) {
		hash, _ := ParseHash("0x" + hashes(statement, 1)[0])
		if after == 0 {
			return n.FindStatement(t.Context(), hash, time.Time{})
		}
		return n.FindStatement(t.Context(), hash, time.Unix(int64(after), 0))
	}
	applyAt(t, n, 1, []byte{markCommand})
	applyAt(t, n, 2, statements(1, 300))
	applyAt(t, n, 3, statements(1, 300))
	for after, want := range []int64{7, 7, 7, 307} {
		leaf, err := find(7, after)
		require.NoError(t, err)
		require.Equal(t, want, leaf)
	}
	_, err := find(7, 4)
	require.ErrorIs(t, err, ErrNotFound)
	_, err = find(0, 0)
	require.ErrorIs(t, err, ErrNotFound, "a mark is no statement")

}

// TestSearchIsBounded: an old statement needs a time, and the error says so.
func TestSearchIsBounded(t *testing.T) {
	testenv.NotShort(t)
	n := openAlone(t, filepath.Join(t.TempDir(), App), func(err error) { t.Error(err) })
	applyAt(t, n, 3, statements(1, 300))
	for filler := statements(1000, MaxStatements); n.now().size() < maxScan+1000; {
		applyAt(t, n, 10, filler)
	}
	_, err := n.FindStatement(t.Context(), consensus.Digest{31: 7}, time.Time{})
	require.ErrorContains(t, err, "from 1970-01-01T00:00:10Z to 1970-01-01T00:00:10Z lack the statement")
	leaf, err := n.FindStatement(t.Context(), consensus.Digest{31: 7}, time.Unix(3, 0))
	require.NoError(t, err)
	require.Equal(t, int64(6), leaf)
}

// TestDamagedFile: one changed bit is never served, and makes the node repair the application.
func TestDamagedFile(t *testing.T) {
	dir, fatal := filepath.Join(t.TempDir(), App), make(chan error, 2)
	n := openAlone(t, dir, func(err error) { fatal <- err })
	applyAt(t, n, 1, statements(0, 600))
	path := filepath.Join(dir+".files", "000000000001")
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	data[bundleBytes+70] ^= 1
	require.NoError(t, os.WriteFile(path, data, fs.ModePerm))

	_, err = n.File(t.Context(), "tile/entries/000")
	require.NoError(t, err)
	_, err = n.File(t.Context(), "tile/entries/001")
	require.ErrorIs(t, err, consensus.ErrCorrupt)
	require.ErrorIs(t, <-fatal, consensus.ErrCorrupt)
	require.ErrorIs(t, n.Checks()[0].Run(func(int) error { return nil }), consensus.ErrCorrupt)
}

// TestOrigin: whatever may remove leaves changes the origin, and only the members change the policy otherwise.
func TestOrigin(t *testing.T) {
	members := []consensus.Member{{ID: 1, Name: "a", NodeKey: publicOf(0)}, {ID: 2, NodeKey: publicOf(1)}, {ID: 3, Name: "c", NodeKey: publicOf(2)}}
	runs := func(params map[string]string) consensus.Spec {
		return consensus.Spec{Members: members, Apps: map[string][]byte{App: consensus.EncodeParams(params)}}
	}
	segments := []consensus.Segment{consensus.GenesisSegment(consensus.NetworkID{1}, runs(nil))}
	origin := originAt(segments, &consensus.Entry{}, "")
	require.NotEqual(t, origin, originAt(segments, &consensus.Entry{Digest: consensus.Digest{1}}, ""), "the same segments were used twice")
	next := func(spec consensus.Spec, recovery uint64) (sameOrigin, samePolicy bool) {
		before, epoch := signersOf(segments, origin, nil), len(segments)+1
		old, _ := Policy(segments, receipt.LogKey(origin, publicOf(0)), 0)
		segments = append(segments, consensus.Segment{
			Network: consensus.NetworkID{1}, Epoch: consensus.Epoch(epoch), Base: consensus.LSN(10 * epoch), Identity: consensus.Digest{byte(epoch)}, Recovery: recovery, Spec: spec,
		})
		begun := signersOf(segments, origin, nil).begun()
		origin = originAt(segments, &consensus.Entry{Digest: consensus.Digest{byte(epoch)}}, origin)
		require.Equal(t, begun, origin == before.origin)
		policy, _ := Policy(segments, receipt.LogKey(origin, publicOf(0)), 0)
		if old != "" && policy != "" {
			require.Equal(t, old == policy, before.id == signersOf(segments, origin, nil).id)
		}
		return begun, old == policy
	}
	both := func(a, b bool) [2]bool { return [2]bool{a, b} }
	byzantine, fewer := runs(nil), runs(nil)
	byzantine.Faults, fewer.Members = consensus.ByzantineFaults, members[:2]
	require.Equal(t, both(true, true), both(next(byzantine, 0)))
	require.Equal(t, both(true, false), both(next(fewer, 0)))
	require.Equal(t, both(false, false), both(next(runs(nil), 1)))
	require.Equal(t, both(true, true), both(next(runs(nil), 0)))
	require.Equal(t, both(false, false), both(next(runs(map[string]string{apps.SkipParam: "7"}), 0)))
	before := origin
	next(consensus.Spec{Members: members}, 0)
	next(runs(nil), 0)
	require.NotEqual(t, before, origin, "the notary was removed and added again")
}

// TestPayer: a guest uses neither its host's quota nor the one of its own members, and a liar invents no further ones.
func TestPayer(t *testing.T) {
	c := change{segments: []consensus.Segment{{Spec: consensus.Spec{Organisations: []consensus.Organisation{
		{Name: "a", Nodes: []string{"a1", "a-observer"}}, {Name: "b", Nodes: []string{"b1"}},
	}}}}}
	for _, want := range []struct {
		payer string
		apps.Command
	}{
		{"a", apps.Command{Author: "a1"}},
		{"a", apps.Command{Author: "a1", Origin: "a-observer"}},
		{"a", apps.Command{Author: "a1", ClientOrganisation: "nobody"}},
		{"b at a", apps.Command{Author: "a1", ClientOrganisation: "b"}},
		{"a at b", apps.Command{Author: "b1", Origin: "a-observer", ClientOrganisation: "nobody"}},
		{"b at a at b", apps.Command{Author: "b1", Origin: "a-observer", ClientOrganisation: "b"}},
		{"the observer x at b", apps.Command{Author: "b1", Origin: "x"}},
		{"a at the observer x at b", apps.Command{Author: "b1", Origin: "x", ClientOrganisation: "a"}},
		{"a at b", apps.Command{Author: "b1", Origin: "a-observer"}},
	} {
		require.Equal(t, want.payer, c.payer(want.Command))
	}
}
