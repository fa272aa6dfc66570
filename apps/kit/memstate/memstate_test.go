package memstate_test

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/kit/memstate"
	"ledgerd/consensus"
)

func TestContract(t *testing.T) {
	apptest.Run(t, apptest.Harness{
		App: "votes", Records: 300, New: apptest.InMemory(kind()), Parts: &apps.PartKind{},
		Payload: func(i int) []byte { return []byte{byte(i * i)} },
	})
}

// odd is the example's machine with commands that misbehave. Its result for "node" differs from node
// to node.
type odd struct {
	votes
	node string
}

func (o odd) Apply(c apps.Command) any {
	switch string(c.Payload) {
	case "panic":
		o.votes["tea"] = -1
		panic("broken")
	case "loop":
		for c.Meter.Charge(1000, 0) == nil {
			o.votes["tea"]++
		}
		return nil
	case "clear":
		clear(o.votes)
		return nil
	case "node":
		return o.node
	case "refuse":
		return errors.New("no")
	case "infinity":
		return math.Inf(1)
	}
	return o.votes.Apply(c)
}

func open(t *testing.T, env apps.Env) apps.App {
	create := func(env apps.Env) odd { return odd{votes{}, env.Name} }
	env.Dir = "votes"
	app, err := memstate.Kind(apps.Kind{}, create, func(mux *http.ServeMux, n memstate.Replica[odd]) {
		mux.HandleFunc("POST /{command}", func(w http.ResponseWriter, r *http.Request) { n.Propose(w, r, []byte(r.PathValue("command"))) })
	}).Open(env)
	require.NoError(t, err)
	return app
}

// serve runs an application. ask returns the status and the body of an answer.
func serve(t *testing.T, log apply.SharedLog, app apps.App) (ask func(method, target string) string) {
	p, stop := apptest.Start(t, log, "votes", app, false)
	t.Cleanup(stop)
	return func(method, target string) string {
		w := httptest.NewRecorder()
		app.(apps.Server).Handler(p).ServeHTTP(w, httptest.NewRequest(method, target, nil))
		return fmt.Sprint(w.Code, " ", strings.TrimSpace(w.Body.String()))
	}
}

func TestHTTP(t *testing.T) {
	log := apptest.NewLog(consensus.NetworkID{1})
	node := func(s settings) func(method, target string) string {
		app, err := kind().Open(apps.Env{FS: vfs.NewMem(), Dir: "votes", Settings: &s})
		require.NoError(t, err)
		return serve(t, log, app)
	}
	writer, reader := node(settings{}), node(settings{ReadOnly: true})
	for i := 1; i <= 100; i++ {
		require.Equal(t, fmt.Sprint("200 ", i), writer("POST", "/votes/tea"))
		require.Equal(t, fmt.Sprintf(`200 {"tea":%d}`, i), reader("GET", "/votes/"))
	}
	require.Equal(t, "405 Method Not Allowed", reader("POST", "/votes/tea"))

	ask := serve(t, log, open(t, apps.Env{FS: vfs.NewMem()}))
	require.Equal(t, `409 {"error":"no"}`, ask("POST", "/refuse"))
	require.Contains(t, ask("POST", "/infinity"), "500 ")
	require.Contains(t, ask("POST", "/panic"), "500 ")
	require.Contains(t, ask("POST", "/loop"), "413 ")
	require.Equal(t, "200 101", ask("POST", "/tea"), "invariant 5")
}

// TestDigest: invariant 2.
func TestDigest(t *testing.T) {
	digest := func(node string, commands ...string) consensus.Digest {
		app := open(t, apps.Env{FS: vfs.NewMem(), Name: node})
		apptest.Apply(t, app, commands...)
		return digestOf(t, app)
	}
	require.Equal(t, digest("a", "tea"), digest("b", "tea"))
	require.NotEqual(t, digest("a", "tea"), digest("a", "gin"), "other commands with the same result")
	require.NotEqual(t, digest("a", "node", "tea"), digest("b", "node", "tea"), "other results of the same commands")
}

// TestCheckpointsAreAmortized: invariant 4, for an idle machine of 1 MiB.
func TestCheckpointsAreAmortized(t *testing.T) {
	fs := vfs.NewCrashableMem()
	app := open(t, apps.Env{FS: fs})
	apptest.Apply(t, app, strings.Repeat("x", 1<<20))
	var durable []consensus.LSN
	for lsn := consensus.LSN(2); lsn < 10_000; lsn++ {
		require.NoError(t, app.Advance(t.Context(), lsn))
		if app.Durable() == lsn {
			durable = append(durable, lsn)
		}
	}
	require.Equal(t, []consensus.LSN{256, 256 + 4097, 256 + 2*4097}, durable)
	require.Equal(t, app.Durable(), open(t, apps.Env{FS: fs.CrashClone(vfs.CrashCloneCfg{})}).Applied())
}

// TestFailedCheckpoint fails each write of a checkpoint in turn (invariant 3).
func TestFailedCheckpoint(t *testing.T) {
	for failing := 1; ; failing++ {
		fs, countdown := vfs.NewCrashableMem(), 0
		var fatal error
		app := open(t, apps.Env{Fatal: func(err error) { fatal = err }, FS: errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
				if countdown--; countdown == 0 {
					return errorfs.ErrInjected
				}
			}
			return nil
		}))})
		require.NoError(t, app.Advance(t.Context(), 1000))
		countdown = failing
		err := app.Advance(t.Context(), 2000)
		if countdown > 0 {
			require.NoError(t, err)
			require.Greater(t, failing, 5, "create, write, sync, rename and the directory's sync")
			return
		}
		require.ErrorIs(t, err, consensus.ErrFailed)
		require.Equal(t, err, fatal)
		require.ErrorIs(t, app.Close(), consensus.ErrFailed)
		require.Equal(t, consensus.LSN(1000), app.Durable())
		require.Equal(t, consensus.LSN(1000), open(t, apps.Env{FS: fs.CrashClone(vfs.CrashCloneCfg{})}).Applied())
	}
}

func digestOf(t *testing.T, app apps.App) consensus.Digest {
	sum, err := app.StateHash()
	require.NoError(t, err)
	return sum
}

// TestForgedSnapshot: a lie in the image or in the journal changes the state hash (invariant 2).
func TestForgedSnapshot(t *testing.T) {
	app := open(t, apps.Env{FS: vfs.NewMem()})
	apptest.Apply(t, app, "tea"+strings.Repeat(".", 10_000), "gin")
	var good bytes.Buffer
	apptest.WriteSnapshot(t, app, &good)
	for _, lie := range [][2]string{{"tea", "tea"}, {"tea", "rum"}, {"gin", "rum"}} {
		forged := bytes.Replace(good.Bytes()[:good.Len()-sha256.Size], []byte(lie[0]), []byte(lie[1]), 1)
		sum, other := sha256.Sum256(forged), open(t, apps.Env{FS: vfs.NewMem()})
		require.NoError(t, other.Restore(t.Context(), bytes.NewReader(append(forged, sum[:]...))))
		require.Equal(t, lie[0] == lie[1], digestOf(t, app) == digestOf(t, other), lie)
	}
}

// TestQuota: invariant 6. A full machine still takes commands that do not add to it.
func TestQuota(t *testing.T) {
	log := apptest.NewLog(consensus.NetworkID{1})
	log.Apps = map[string][]byte{"votes": []byte(`{"quota":"4KiB"}`)}
	app := open(t, apps.Env{FS: vfs.NewMem()})
	ask := serve(t, log, app)
	option := func(i int) string { return fmt.Sprintf("/%095d", i) } // 100 bytes in JSON
	for i := range 40 {
		require.Equal(t, "200 1", ask("POST", option(i)))
	}
	require.Contains(t, ask("POST", option(40)), "507 ")
	require.Equal(t, "200 2", ask("POST", option(0)))
	require.EqualValues(t, 4002, app.(apps.Sized).Size())
	require.Equal(t, "200 null", ask("POST", "/clear"))
	require.Equal(t, "200 1", ask("POST", option(40)))
}

type unloadable struct{ votes }

func (unloadable) Load(io.Reader) error { panic("broken") }

func TestPanicInLoad(t *testing.T) {
	var snapshot bytes.Buffer
	apptest.WriteSnapshot(t, open(t, apps.Env{FS: vfs.NewMem()}), &snapshot)
	create := func(apps.Env) unloadable { return unloadable{} }
	app, err := memstate.Kind(apps.Kind{}, create, nil).Open(apps.Env{FS: vfs.NewMem(), Dir: "votes"})
	require.NoError(t, err)
	require.ErrorIs(t, app.Restore(t.Context(), &snapshot), consensus.ErrCorrupt)
}

// TestDamagedCheckpoint: Open refuses the file, and does not start with an empty state.
func TestDamagedCheckpoint(t *testing.T) {
	env := apps.Env{FS: vfs.NewMem(), Dir: "votes"}
	var good bytes.Buffer
	apptest.WriteSnapshot(t, open(t, env), &good)
	f, err := env.FS.Create("votes/checkpoint", vfs.WriteCategoryUnspecified)
	require.NoError(t, err)
	_, err = io.CopyN(f, &good, int64(good.Len()-1))
	require.NoError(t, err)
	_, err = kind().Open(env)
	require.ErrorIs(t, err, consensus.ErrCorrupt)
	_, err = f.WriteAt([]byte{9}, 0)
	require.NoError(t, err)
	_, err = kind().Open(env)
	require.ErrorIs(t, err, consensus.ErrCorrupt, "damage in the version's place")

	info, err := f.Stat()
	require.NoError(t, err)
	other := bytes.Repeat([]byte{9}, int(info.Size()))
	sum := sha256.Sum256(other)
	_, err = f.WriteAt(append(other, sum[:]...), 0)
	require.NoError(t, err)
	_, err = kind().Open(env)
	require.ErrorIs(t, err, consensus.ErrVersion)
}
