package kv

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"ledgerd/apps"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// A chain is a log with records of the store and of a ledger. In each group, the ledger's records
// make one block, which changes the Registry contract.
type chain struct {
	*apptest.Log
	evmFrom consensus.LSN // base of the segment that sets the parameter evm
	entries []consensus.Entry
	blocks  []apps.RegistryBlock
}

// newChain returns a log of random groups. Its clients write to the store, also below /evm/.
func newChain(t *testing.T, evmFrom consensus.LSN) chain {
	clients := apptest.NewLog(consensus.NetworkID{1})
	author := open(t, t.TempDir())
	p, stop := apptest.Start(t, clients, App, author, false)
	log, rng := apptest.NewLog(consensus.NetworkID{1}), rand.New(rand.NewPCG(1, 2))
	for i := range 100 {
		r := new(etcdserverpb.InternalRaftRequest)
		switch i % 5 {
		case 0:
			r.Put = &etcdserverpb.PutRequest{Key: []byte("/evm/forged"), Value: []byte("x")}
		case 1:
			r.DeleteRange = &etcdserverpb.DeleteRangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}
		default:
			r.Put = &etcdserverpb.PutRequest{Key: []byte("k"), Value: fmt.Append(nil, "client ", i)}
		}
		_, err := p.Propose(t.Context(), encode(t, r))
		require.NoError(t, err)
	}
	stop()
	require.NoError(t, author.Close())
	for i := 0; i < 100; {
		var group []consensus.Record
		for range 1 + rng.IntN(5) {
			if rng.IntN(2) == 0 || i == 100 {
				group = append(group, consensus.Record{App: "ledger", ID: consensus.RecordID{Session: 2, Seq: rng.Uint64()}})
				continue
			}
			next, err := clients.Follow(t.Context(), consensus.LSN(i+1), 1)
			require.NoError(t, err)
			group, i = append(group, next[0].Record), i+1
		}
		log.Put(group...)
	}
	entries, err := log.Follow(t.Context(), 1, 10_000)
	require.NoError(t, err)
	return chain{log, evmFrom, entries, blocksOf(entries)}
}

func (c chain) Segments() []consensus.Segment {
	first := c.Log.Segments()[0]
	first.Spec.Apps = map[string][]byte{App: nil}
	next := first
	next.Epoch, next.Base, next.Spec.Apps = 2, c.evmFrom, map[string][]byte{App: []byte(`{"evm":"true"}`)}
	return []consensus.Segment{first, next}
}

// blocksOf returns the blocks of a log. Each changes two entries, one of them twice.
func blocksOf(entries []consensus.Entry) (blocks []apps.RegistryBlock) {
	for i, e := range entries {
		if e.Record.App == App || moreOfBlock(entries[i:]) {
			continue
		}
		owner := [20]byte{0xAB, byte(e.LSN % 3)}
		blocks = append(blocks, apps.RegistryBlock{LSN: e.LSN, Digest: e.Digest, Changes: []apps.RegistryChange{
			{Owner: owner, Key: []byte("lsn"), Value: []byte("replaced in the same block")},
			{Owner: owner, Key: fmt.Append(nil, e.LSN%7), Value: []byte{1}[:e.LSN%2]},
			{Owner: owner, Key: []byte("lsn"), Value: fmt.Append(nil, "block ", e.LSN)},
		}})
	}
	return blocks
}

// moreOfBlock reports whether a later entry of the first one's group is the ledger's.
func moreOfBlock(entries []consensus.Entry) bool {
	for i := 0; entries[i].More; i++ {
		if entries[i+1].Record.App != App {
			return true
		}
	}
	return false
}

// registry implements apps.Env.Registry.
func (c chain) registry(from, to consensus.LSN) (b apps.RegistryBlock, found bool) {
	for _, b := range c.blocks {
		if b.LSN >= from {
			return b, b.LSN <= to
		}
	}
	return b, false
}

// open opens the store of an instance. before is called before each read of the contract.
func (c chain) open(t *testing.T, i *instance, before func() error) *Store {
	s, err := Open(i.dir, Options{Segments: c.Segments, Registry: func(_ context.Context, from, to consensus.LSN) (apps.RegistryBlock, bool, error) {
		b, found := c.registry(from, to)
		return b, found, before()
	}})
	require.NoError(t, err)
	i.store = s
	return s
}

// play applies the log to its end, unless the store stops before. It returns the reason.
func (c chain) play(t *testing.T, s *Store) error {
	p, stop := apptest.Start(t, c, App, s, false)
	defer stop()
	return p.WaitApplied(t.Context(), consensus.LSN(len(c.entries)))
}

// state returns a value for all that clients can see of a store, with its history.
func state(t *testing.T, s *Store) string {
	digest, err := s.StateHash()
	require.NoError(t, err)
	hash, revision, err := s.Keys().HashStorage().HashByRev(0)
	require.NoError(t, err)
	return fmt.Sprint(digest, hash.Hash, revision)
}

// TestEVM: however the log is cut, and between whichever two blocks the store crashes, it shows the
// blocks in the order of the log, and none twice.
func TestEVM(t *testing.T) {
	testenv.NotShort(t)
	// The parameter begins at an entry of the ledger (65), or at one of the store.
	for from, step := range map[consensus.LSN]int{1: 29, 65: 61, 66: 61, 70: 61} {
		c, reads := newChain(t, from), 0
		whole := c.open(t, &instance{dir: t.TempDir()}, func() error { reads++; return nil })
		require.NoError(t, c.play(t, whole))
		require.Greater(t, reads, 100)
		want := state(t, whole)
		if from == 1 {
			require.Equal(t, c.events(), events(t, whole))
		}
		var digests []consensus.Digest // by LSN
		for lsn := range consensus.LSN(len(c.entries) + 1) {
			digest, err := whole.StateHashAt(lsn)
			require.NoError(t, err)
			digests = append(digests, digest)
		}
		forged, err := whole.Keys().Range(t.Context(), []byte("/evm/forged"), nil, mvcc.RangeOptions{})
		require.NoError(t, err)
		require.Empty(t, forged.KVs)
		require.NoError(t, whole.Close())

		crash := errors.New("crash")
		for at := 1; at < reads; at += step {
			c.MaxRead = at % 5
			i, left := &instance{dir: t.TempDir()}, at
			s := c.open(t, i, func() error {
				if left--; left > 0 {
					return nil
				}
				i.store.db.ForceCommit()
				return crash
			})
			require.ErrorIs(t, c.play(t, s), crash)
			i.Crash(t)
			s = c.open(t, i, func() error { return nil })
			require.NoError(t, c.play(t, s))
			require.Equal(t, want, state(t, s), at)
			for lsn, want := range digests {
				if digest, err := s.StateHashAt(consensus.LSN(lsn)); err == nil {
					require.Equal(t, want, digest, "lsn %d after a crash at %d", lsn, at)
				} else {
					require.ErrorIs(t, err, consensus.ErrTrimmed) // from before the crash
				}
			}
			require.NoError(t, s.Close())
		}
	}
}

// events returns the values that the log gives to the key k and to the keys */lsn, in their order.
func (c chain) events() (values []string) {
	command := 0
	for i, e := range c.entries {
		switch {
		case e.Record.App == App:
			if command%5 > 1 {
				values = append(values, fmt.Sprint("client ", command))
			}
			command++
		case !moreOfBlock(c.entries[i:]):
			values = append(values, fmt.Sprint("block ", e.LSN))
		}
	}
	return values
}

// events returns the values that these keys had in a store, in the order of the revisions.
func events(t *testing.T, s *Store) (values []string) {
	for revision := int64(2); revision <= s.Keys().Rev(); revision++ {
		r, err := s.Keys().Range(t.Context(), []byte{0}, []byte{}, mvcc.RangeOptions{Rev: revision})
		require.NoError(t, err)
		for _, one := range r.KVs {
			if one.ModRevision == revision && (string(one.Key) == "k" || bytes.HasSuffix(one.Key, []byte("/lsn"))) {
				values = append(values, string(one.Value))
			}
		}
	}
	return values
}

// TestReadOnly: commands that could change a key below /evm/ are recognized.
func TestReadOnly(t *testing.T) {
	del := func(key, end string) *etcdserverpb.InternalRaftRequest {
		return &etcdserverpb.InternalRaftRequest{DeleteRange: &etcdserverpb.DeleteRangeRequest{Key: []byte(key), RangeEnd: []byte(end)}}
	}
	put := func(key string) *etcdserverpb.InternalRaftRequest {
		return &etcdserverpb.InternalRaftRequest{Put: &etcdserverpb.PutRequest{Key: []byte(key)}}
	}
	inner := func(r *etcdserverpb.InternalRaftRequest) *etcdserverpb.InternalRaftRequest {
		op := &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestDeleteRange{RequestDeleteRange: r.DeleteRange}}
		if r.Put != nil {
			op.Request = &etcdserverpb.RequestOp_RequestPut{RequestPut: r.Put}
		}
		txn := &etcdserverpb.TxnRequest{Failure: []*etcdserverpb.RequestOp{op}}
		op = &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestTxn{RequestTxn: txn}}
		return &etcdserverpb.InternalRaftRequest{Txn: &etcdserverpb.TxnRequest{Success: []*etcdserverpb.RequestOp{op}}}
	}
	for _, test := range []struct {
		request *etcdserverpb.InternalRaftRequest
		changes bool
	}{
		{put("/evm/"), true}, {put("/evm/0x1/a"), true}, {put("/evm"), false}, {put("/evm0"), false}, {put("a"), false},
		{del("/evm/a", ""), true}, {del("/evm", ""), false}, {del("a", ""), false},
		{del("\x00", "\x00"), true}, {del("/", "\x00"), true}, {del("/evm0", "\x00"), false}, {del("a", "\x00"), false},
		{del("/", "0"), true}, {del("/evm/b", "/evm/c"), true}, {del("/a", "/evm/"), false}, {del("/a", "/evm/a"), true}, {del("/evm0", "/z"), false},
	} {
		require.Equal(t, test.changes, changesEVM(test.request), "%v", test.request)
		require.Equal(t, test.changes, changesEVM(inner(test.request)), "%v in a transaction", test.request)
	}
	require.False(t, changesEVM(&etcdserverpb.InternalRaftRequest{LeaseGrant: &etcdserverpb.LeaseGrantRequest{}}))
}
