package topicsources

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/access/accesstest"
	"ledgerd/apps/kv"
	"ledgerd/apps/topics"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/node/config"
	"ledgerd/test/testenv"
)

func (f *fixture) etcd() *clientv3.Client {
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{f.URL(kv.App)}, Logger: zap.NewNop()})
	require.NoError(f.t, err)
	f.t.Cleanup(func() { c.Close() })
	return c
}

// do performs operations in one revision, which it returns.
func (f *fixture) do(c *clientv3.Client, ops ...clientv3.Op) int64 {
	f.t.Helper()
	r, err := c.Txn(testenv.Context(f.t)).Then(ops...).Commit()
	require.NoError(f.t, err)
	return r.Header.Revision
}

// watched returns the messages for the events that etcd's watch reports up to a revision, with the times of other messages.
func (f *fixture) watched(c *clientv3.Client, last int64, timed []topics.Message) (all []topics.Message) {
	row := func(kv *mvccpb.KeyValue) string {
		if kv.GetVersion() == 0 {
			return "null"
		}
		return fmt.Sprintf(`{"key":%q,"value":%q,"revision":%d,"created":%d,"version":%d,"lease":"%d"}`,
			kv.Key, kv.Value, kv.ModRevision, kv.CreateRevision, kv.Version, kv.Lease)
	}
	events := c.Watch(f.t.Context(), "", clientv3.WithPrefix(), clientv3.WithRev(1), clientv3.WithPrevKV())
	for revision, index := int64(0), int64(0); revision < last; {
		for _, e := range testenv.Receive(f.t, events).Events {
			if index++; e.Kv.ModRevision != revision {
				revision, index = e.Kv.ModRevision, 0
			}
			op := []string{"d", "c", "u"}[min(e.Kv.Version, 2)]
			all = append(all, topics.Message{Offset: revision<<24 + index, UnixMilli: timed[len(all)].UnixMilli, Key: e.Kv.Key, Value: fmt.Appendf(nil,
				`{"before":%s,"after":%s,"source":{"connector":"ledgerd","name":"kv","revision":%d,"index":%d},"op":%q,"ts_ms":%d}`,
				row(e.PrevKv), row(e.Kv), revision, index, op, timed[len(all)].UnixMilli)})
		}
	}
	return all
}

func TestChangesEqualWatch(t *testing.T) {
	began := time.Now().UnixMilli()
	f := start(t, nil, kv.App)
	require.Equal(t, []string{changesName}, f.Names())
	require.Empty(t, f.readAll(changesName))
	c, random := f.etcd(), rand.New(rand.NewPCG(1, 2))
	lease, err := c.Grant(t.Context(), 1000)
	require.NoError(t, err)
	for i := range 100 {
		var ops []clientv3.Op
		for _, key := range random.Perm(100)[:1+random.IntN(1+i%3*20)] {
			ops = append(ops, clientv3.OpPut(fmt.Sprint(key), strings.Repeat("v", random.IntN(300))))
		}
		switch i % 7 {
		case 3:
			ops = []clientv3.Op{clientv3.OpDelete(fmt.Sprint(i%10), clientv3.WithPrefix())}
		case 5:
			ops = append(ops, clientv3.OpPut(fmt.Sprint("leased", i), "", clientv3.WithLease(lease.ID)))
		}
		f.do(c, ops...)
	}
	revoked, err := c.Revoke(t.Context(), lease.ID)
	require.NoError(t, err)
	all := f.readAll(changesName)
	require.Equal(t, f.watched(c, revoked.Header.Revision, all), all)

	f.awaits(changesName, func() { f.do(c, clientv3.OpPut("\xff", "\x00")) })
	all = f.readAll(changesName)
	require.Equal(t, []byte("\xff"), all[len(all)-1].Key)
	require.Contains(t, string(all[len(all)-1].Value), `"key":"\\xff","value":"\\x00"`)
	before := began - 1
	for _, m := range append(all, topics.Message{Offset: -1, UnixMilli: -1}) {
		if m.UnixMilli != before {
			offset, found, err := f.Source(changesName).Search(t.Context(), before+1)
			require.NoError(t, err)
			require.Equal(t, []int64{m.Offset, m.UnixMilli}, []int64{offset, found})
			before = m.UnixMilli
		}
	}
}

// TestCompaction: a reader that has seen the compacted changes continues, and all others are told.
func TestCompaction(t *testing.T) {
	f := start(t, nil, kv.App)
	c, s := f.etcd(), f.Source(changesName)
	puts := []clientv3.Op{clientv3.OpPut("a", "1"), clientv3.OpPut("b", "1")}
	for i, ops := range [][]clientv3.Op{puts, {clientv3.OpDelete("", clientv3.WithPrefix())}} {
		f.do(c, puts...)
		revision := f.do(c, ops...)
		if i == 0 {
			f.do(c, puts...)
		}
		all := f.readAll(changesName)
		_, err := c.Compact(t.Context(), revision, clientv3.WithCompactPhysical())
		require.NoError(t, err)

		require.ElementsMatch(t, all[4+2*i:], f.readAll(changesName))
		start, _, err := s.Bounds(t.Context())
		require.NoError(t, err)
		require.Equal(t, revision<<24+2, start)
		for _, from := range []int64{-1, 0, start - 1} {
			_, err = s.Read(t.Context(), from, 1000)
			require.ErrorIs(t, err, kerr.OffsetOutOfRange)
		}
	}
}

// setKV adds kv to the network, or removes it.
func (f *fixture) setKV(added bool) {
	segments := f.Log().Segments()
	last := segments[len(segments)-1]
	q := consensus.Request{NetworkID: last.Network, Epoch: last.Epoch + 1, Spec: last.Spec}
	q.Spec.Apps, q.Spec.Rules = maps.Clone(q.Spec.Apps), maps.Clone(q.Spec.Rules)
	if added {
		q.Spec.Apps[kv.App], q.Spec.Rules[kv.App] = nil, kv.Rules
	} else {
		delete(q.Spec.Apps, kv.App)
		delete(q.Spec.Rules, kv.App)
	}
	_, err := f.Log().Reconfigure(f.t.Context(), q, []consensus.Signature{q.Sign(administrator)}, nil)
	require.NoError(f.t, err)
	testenv.Eventually(f.t, "the node follows", func() bool { app, _ := f.App(kv.App); return app != nil == added })
}

// TestStoreComesAndGoes keeps one source and one watch while kv is removed, added and stopped.
func TestStoreComesAndGoes(t *testing.T) {
	f := start(t, nil, ledger.App, kv.App)
	s, wake := f.Source(changesName), make(chan struct{}, 1)
	defer s.Watch(wake)()
	unavailable := func() {
		_, _, noBounds := s.Bounds(t.Context())
		_, noMessages := s.Read(t.Context(), 0, 1)
		for _, err := range []error{noBounds, noMessages, s.Sync(t.Context()), s.Check(t.Context())} {
			require.True(t, kerr.IsRetriable(err), "%v", err)
		}
	}
	f.setKV(false)
	require.NotContains(t, f.Names(), changesName)
	unavailable()

	f.setKV(true)
	require.Contains(t, f.Names(), changesName)
	f.do(f.etcd(), clientv3.OpPut("a", "1"))
	testenv.Receive(t, wake)
	require.Len(t, f.readAll(changesName), 1)

	_, applier := f.App(kv.App)
	applier.Stop(errors.New("stopped by the test"))
	require.Contains(t, f.Names(), changesName)
	unavailable()
}

func TestRightsOfChanges(t *testing.T) {
	const remote, local = "192.0.2.1:1", "127.0.0.1:1"
	f := start(t, nil, kv.App)
	require.ErrorIs(t, f.Source(changesName).Check(f.from(local)), apps.ErrRestricted, "not exposed")
	f = start(t, func(c *config.Config) { c.Apps.Expose = []string{kv.App} }, kv.App)
	s := f.Source(changesName)
	require.NoError(t, s.Check(f.from(local)))
	require.ErrorIs(t, s.Check(f.from(remote)), apps.ErrRestricted)

	c, ctx := f.etcd(), t.Context()
	must := func(_ any, err error) { t.Helper(); require.NoError(t, err) }
	for user, prefix := range map[string]string{"root": "", "all": "\x00", "some": "a"} {
		must(c.UserAddWithOptions(ctx, user, "", &clientv3.UserAddOptions{NoPassword: true}))
		must(c.RoleAdd(ctx, user))
		must(c.UserGrantRole(ctx, user, user))
		if prefix != "" { // all keys from the prefix on
			must(c.RoleGrantPermission(ctx, user, prefix, "\x00", clientv3.PermissionType(clientv3.PermRead)))
		}
	}
	must(c.AuthEnable(ctx))
	require.ErrorIs(t, s.Check(f.from(local)), apps.ErrRestricted, "the store has users")

	// An open network has no named clients, so these get kv:raw in place of apps.expose.
	clients := accesstest.New(t)
	for _, tc := range []struct {
		name, rights string
		want         error
	}{
		{"all", "kv:read", nil}, {"root", "kv:admin", nil}, {"all", "ledger:admin", access.ErrDenied},
		{"some", "kv:admin", apps.ErrRestricted}, {"root", "kv:read", apps.ErrRestricted}, {"unknown", "kv:admin", apps.ErrRestricted},
	} {
		clients.Token(tc.name, tc.rights+",kv:raw")
		require.ErrorIs(t, s.Check(access.WithClient(ctx, clients.Named(tc.name))), tc.want, "%+v", tc)
	}
	clients.Token("reader", "kv:read")
	require.NoError(t, start(t, nil, kv.App, access.App).Source(changesName).Check(access.WithClient(ctx, clients.Named("reader"))))
}
