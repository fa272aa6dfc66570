package zookeeper

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
	"ledgerd/consensus/view"
	"ledgerd/consensus/view/viewtest"
)

// instance keeps a Store on a file system that loses what was not synced.
type instance struct {
	fs    *vfs.MemFS
	store *Store
	rng   *rand.Rand
}

func (i *instance) Open(t testing.TB) view.App {
	i.store = open(t, i.fs)
	return i.store
}

func (i *instance) Crash(t testing.TB) {
	left := i.fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: i.rng})
	require.NoError(t, i.store.Close())
	i.fs = left
}

func open(t testing.TB, fs vfs.FS) *Store {
	s, err := Open(fs, "zookeeper", nil)
	require.NoError(t, err)
	return s
}

// record returns the record of a request that changes a node.
func record(c jute.Change) []byte {
	var w jute.Writer
	w.String(c.Path)
	switch c.Op {
	case jute.OpCreate, jute.OpCreate2, jute.OpCreateContainer, jute.OpCreateTTL:
		w.Buffer(c.Data)
		w.ACLs(c.ACL)
		w.Int(c.Mode)
		if c.Op == jute.OpCreateTTL {
			w.Long(c.TTL)
		}
	case jute.OpSetData:
		w.Buffer(c.Data)
		w.Int(c.Version)
	case jute.OpSetACL:
		w.ACLs(c.ACL)
		w.Int(c.Version)
	case jute.OpDelete, jute.OpCheck:
		w.Int(c.Version)
	}
	return w
}

func request(session int64, all ...jute.Change) []byte {
	b := NewBatch(session, 1, nil)
	for _, c := range all {
		b.Add(c.Op, record(c))
	}
	return b.Command()
}

// TestContract runs the suite that every application must pass. The history has all kinds of
// commands, and sessions that expire on the way.
func TestContract(t *testing.T) {
	viewtest.Run(t, viewtest.Harness{
		App:     App,
		Records: 400,
		New: func(testing.TB) viewtest.Instance {
			return &instance{fs: vfs.NewCrashableMem(), rng: rand.New(rand.NewPCG(1, 2))}
		},
		Payload: func(i int) []byte {
			session := int64(i/40 + 1) // a new session every 40 commands; it expires within 24
			create := func(op jute.Op, mode int32, ttl int64) []byte {
				return request(session, jute.Change{Op: op, Path: fmt.Sprint("/n-", i), ACL: openACL, Mode: mode, TTL: ttl})
			}
			switch i % 20 {
			case 0:
				return OpenSession(session, 4*time.Second, Secret{1}, uint64(i), 1)
			case 1:
				return create(jute.OpCreate, jute.EphemeralSequential, -1)
			case 2:
				return create(jute.OpCreateTTL, jute.PersistentTTL, 3000)
			case 3:
				return create(jute.OpCreateContainer, jute.Container, -1)
			case 4:
				return request(session, jute.Change{Op: jute.OpCreate, Path: fmt.Sprintf("/n-%d/child", i-1), ACL: openACL})
			case 5:
				return request(session, jute.Change{Op: jute.OpDelete, Path: fmt.Sprintf("/n-%d/child", i-2), Version: -1})
			case 6:
				return Renew(uint64(i/20*20), []Heard{{session, 1, time.Second}})
			case 7:
				return AttachSession(session, Secret{1}, uint64(i/20*20), 1)
			case 8:
				return []byte("nonsense")
			}
			return request(session,
				jute.Change{Op: jute.OpCreate, Path: "/counter", ACL: openACL},
				jute.Change{Op: jute.OpSetData, Path: "/counter", Data: []byte(fmt.Sprint(i)), Version: -1},
			)
		},
	})
}

// TestQuota: a quota counts the nodes and bytes of its part of the tree.
func TestQuota(t *testing.T) {
	s, lsn := open(t, vfs.NewMem()), consensus.LSN(0)
	defer s.Close()
	apply := func(command []byte) any {
		lsn++
		b := view.Batch{Entries: []consensus.Entry{{LSN: lsn}}}
		b.Commands = []view.Command{{Entry: &b.Entries[0], Payload: command}}
		results, err := s.Apply(t.Context(), b)
		require.NoError(t, err)
		return results[0]
	}
	require.Equal(t, true, apply(OpenSession(1, time.Minute, Secret{}, 1, 1)))
	change := func(op jute.Op, path, data string) {
		r := apply(request(1, jute.Change{Op: op, Path: path, Data: []byte(data), ACL: openACL, Version: -1}))
		require.Equal(t, jute.OK, r.([]Result)[0].Err, path)
	}
	use := func() string {
		return string(s.mu.nodes["/zookeeper/quota/a/zookeeper_stats"].data)
	}
	change(jute.OpCreate, "/a", "12345")
	change(jute.OpCreate, "/ab", "123")
	change(jute.OpCreate, "/zookeeper/quota/a", "")
	change(jute.OpCreate, "/zookeeper/quota/a/zookeeper_limits", "count=5,bytes=-1")
	change(jute.OpCreate, "/zookeeper/quota/a/zookeeper_stats", "count=0,bytes=0")
	require.Equal(t, "count=1,bytes=5", use())
	change(jute.OpCreate, "/a/b", "1")
	change(jute.OpSetData, "/a/b", "1234")
	require.Equal(t, "count=2,bytes=9", use())
	change(jute.OpDelete, "/a/b", "")
	change(jute.OpSetData, "/ab", "")
	require.Equal(t, "count=1,bytes=5", use())
	change(jute.OpDelete, "/zookeeper/quota/a/zookeeper_limits", "")
	change(jute.OpSetData, "/a", "")
	require.Equal(t, "count=1,bytes=5", use())
}

// TestDiskFails: the tree stops, and can be closed. The process and the log go on.
func TestDiskFails(t *testing.T) {
	broken := errorfs.Toggle{Injector: errorfs.ErrInjected}
	s := open(t, errorfs.Wrap(vfs.NewMem(), &broken))
	p, stop := viewtest.Play(t, viewtest.NewLog(consensus.NetworkID{1}), App, s, false)
	defer stop()
	for range syncEvery - 1 { // the next write syncs
		_, err := p.Propose(t.Context(), Renew(1, nil))
		require.NoError(t, err)
	}
	broken.On()
	var err error
	for err == nil {
		_, err = p.Propose(t.Context(), Renew(1, nil))
	}
	require.ErrorIs(t, err, consensus.ErrUnknownFate, "other nodes may have applied it")
	<-p.Done()
	_, err = s.Capture(t.Context())
	require.ErrorIs(t, err, consensus.ErrFailed)
	stop()
	require.ErrorIs(t, s.Close(), consensus.ErrFailed)
	require.ErrorIs(t, s.Close(), consensus.ErrClosed)
}

// TestDigestHasClock: sessions expire by the clock, so a snapshot with a forged clock must have
// another digest.
func TestDigestHasClock(t *testing.T) {
	var digests [2]consensus.Digest
	for i := range digests {
		s := open(t, vfs.NewMem())
		b := view.Batch{Entries: []consensus.Entry{{LSN: 1}}}
		clock := [view.ClockBytes]byte{7: byte(i)}
		require.NoError(t, b.Clock.UnmarshalBinary(clock[:]))
		_, err := s.Apply(t.Context(), b)
		require.NoError(t, err)
		digests[i], err = s.Digest()
		require.NoError(t, err)
		require.NoError(t, s.Close())
	}
	require.NotEqual(t, digests[0], digests[1])
}
