package topicsources

import (
	"context"
	"crypto/ed25519"
	"math"
	"math/rand/v2"
	"slices"
	"sort"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kv/etcd"
	"ledgerd/apps/topics"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/local"
	"ledgerd/consensus/network"
	"ledgerd/ledger"
	"ledgerd/ledger/dev"
	"ledgerd/ledger/genesis"
	"ledgerd/node"
	"ledgerd/node/config"
	"ledgerd/node/devkeys"
	"ledgerd/node/ethrpc"
	"ledgerd/node/home"
	"ledgerd/test/testenv"
)

var (
	program = node.Program{
		Engines:  []engine.Kind{local.Kind()},
		Apps:     []apps.Kind{dev.Kind(), etcd.Kind()},
		Services: []node.Service{ethrpc.Service(), Service()},
	}
	administrator = ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
)

// keys signs for the first account of a development chain.
type keys struct{}

func (keys) Accounts() []common.Address { return devkeys.Addresses()[:1] }

func (keys) Sign(_ common.Address, hash []byte) ([]byte, error) {
	return crypto.Sign(hash, devkeys.Accounts()[0].Key)
}

// A fixture is a running node.
type fixture struct {
	*node.Node
	topics.Sources
	t *testing.T
}

// start runs a node with some applications. The ledger is a development chain. change may be nil.
func start(t *testing.T, change func(*config.Config), apps ...string) *fixture {
	t.Helper()
	g := genesis.Dev(1337, devkeys.Addresses())
	g.Ledger.Cheats, g.Network.Threshold = true, 1
	g.Network.Administrators = []network.Administrator{{Name: "anna", Key: network.HexKey(administrator.Public().(ed25519.PublicKey))}}
	if !slices.Contains(apps, ledger.App) {
		g.Network.Applications, g.Network.Rules = nil, nil
	}
	for _, app := range apps {
		if app != ledger.App {
			g.Network.Add(app)
		}
	}
	require.NoError(t, program.Catalog().Complete(&g.Network))
	file, err := network.New(g.Network, nil)
	if slices.Contains(apps, ledger.App) {
		file, err = g.File()
	}
	require.NoError(t, err)

	c := program.Config()
	c.RPC.Listen, c.Metrics.Listen, c.Apps.Listen, c.Port("kv").Listen = "127.0.0.1:0", "", "", "127.0.0.1:0"
	ethrpc.Settings(c).KeyStore = keys{}
	if change != nil {
		change(c)
	}
	h := home.Home(t.TempDir())
	require.NoError(t, h.Create(c.TOML(), file.Text, nil))
	n, err := node.Open(t.Context(), node.Options{Program: program, Config: c, Genesis: file, Home: h})
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	started, ended := make(chan struct{}), make(chan error, 1)
	go func() { ended <- n.Run(ctx, func() { close(started) }) }()
	t.Cleanup(func() { cancel(); require.NoError(t, testenv.Receive(t, ended)) })
	testenv.Receive(t, started)
	return &fixture{n, n.Service(Name).(topics.Sources), t}
}

// from returns the context of a client of a public port in an open network.
func (f *fixture) from(remote string) context.Context {
	client, err := f.Guard().Gate(access.GateOptions{Public: true}).Login(f.t.Context(), access.Proof{Remote: remote})
	require.NoError(f.t, err)
	return access.WithClient(f.t.Context(), client)
}

// readAll returns all messages of a topic. It checks the bounds, and that reads from random offsets
// with random sizes return the same messages.
func (f *fixture) readAll(name string) (all []topics.Message) {
	t, ctx, s := f.t, f.t.Context(), f.Source(name)
	t.Helper()
	require.NoError(t, s.Sync(ctx))
	start, end, err := s.Bounds(ctx)
	require.NoError(t, err)
	for next := start; next != end; next = all[len(all)-1].Offset + 1 {
		found, err := s.Read(ctx, next, 1<<20)
		require.NoError(t, err)
		require.NotEmpty(t, found, "%s at %d, before the end %d", name, next, end)
		all = append(all, found...)
	}
	for _, beyond := range []int64{end, end + 1, math.MaxInt64} {
		found, err := s.Read(ctx, beyond, 1<<20)
		require.NoError(t, err)
		require.Empty(t, found)
	}
	random := rand.New(rand.NewPCG(1, uint64(len(all))))
	for range min(200, 10*len(all)) {
		from := max(start, all[random.IntN(len(all))].Offset+[]int64{0, 0, 1, -1, stride / 2, -stride}[random.IntN(6)])
		maxBytes := random.IntN(1 << random.IntN(16))
		want := all[sort.Search(len(all), func(i int) bool { return all[i].Offset >= from }):]
		found, err := s.Read(ctx, from, maxBytes)
		require.NoError(t, err)
		require.Equal(t, len(want) == 0, len(found) == 0, "%s at %d", name, from)
		size := 0
		for i, m := range found {
			require.Equal(t, want[i], m, "%s at %d with %d bytes", name, from, maxBytes)
			size += len(m.Key) + len(m.Value)
		}
		require.True(t, len(found) == 1 || size <= maxBytes, "%d bytes instead of %d", size, maxBytes)
	}
	return all
}

// awaits checks that a watch of a topic notices a change, and that the end moves.
func (f *fixture) awaits(name string, change func()) {
	f.t.Helper()
	s, wake := f.Source(name), make(chan struct{}, 1)
	_, before, err := s.Bounds(f.t.Context())
	require.NoError(f.t, err)
	defer s.Watch(wake)()
	change()
	for end := before; end == before; {
		testenv.Receive(f.t, wake)
		_, end, err = s.Bounds(f.t.Context())
		require.NoError(f.t, err)
	}
}
