package viewmem_test

import (
	"bytes"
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

	"ledgerd/consensus"
	"ledgerd/consensus/view"
	"ledgerd/consensus/view/viewmem"
	"ledgerd/consensus/view/viewtest"
)

func TestContract(t *testing.T) {
	viewtest.Run(t, viewtest.Harness{
		App: "votes", Records: 300, New: viewtest.InMemory(kind()),
		Payload: func(i int) []byte { return []byte{byte(i * i)} },
	})
}

// odd is the example's machine with commands that misbehave. Its result for "node" differs from node
// to node.
type odd struct {
	votes
	node string
}

func (o odd) Apply(c view.Command) any {
	switch string(c.Payload) {
	case "panic":
		panic("broken")
	case "node":
		return o.node
	case "refuse":
		return errors.New("no")
	case "infinity":
		return math.Inf(1)
	}
	return o.votes.Apply(c)
}

func open(t *testing.T, env view.AppEnv) view.App {
	create := func(env view.AppEnv) odd { return odd{votes{}, env.Name} }
	env.Dir = "votes"
	app, err := viewmem.Kind(view.AppKind{}, create, func(mux *http.ServeMux, n viewmem.Replica[odd]) {
		mux.HandleFunc("POST /{command}", func(w http.ResponseWriter, r *http.Request) { n.Propose(w, r, []byte(r.PathValue("command"))) })
	}).Open(env)
	require.NoError(t, err)
	return app
}

// serve plays an application. ask returns the status and the body of an answer.
func serve(t *testing.T, log view.Log, app view.App) (ask func(method, target string) string) {
	p, stop := viewtest.Play(t, log, "votes", app, false)
	t.Cleanup(stop)
	return func(method, target string) string {
		w := httptest.NewRecorder()
		app.(view.Server).Handler(p).ServeHTTP(w, httptest.NewRequest(method, target, nil))
		return fmt.Sprint(w.Code, " ", strings.TrimSpace(w.Body.String()))
	}
}

func TestHTTP(t *testing.T) {
	log := viewtest.NewLog(consensus.NetworkID{1})
	node := func(s settings) func(method, target string) string {
		app, err := kind().Open(view.AppEnv{FS: vfs.NewMem(), Dir: "votes", Settings: &s})
		require.NoError(t, err)
		return serve(t, log, app)
	}
	writer, reader := node(settings{}), node(settings{ReadOnly: true})
	for i := 1; i <= 100; i++ {
		require.Equal(t, fmt.Sprint("200 ", i), writer("POST", "/votes/tea"))
		require.Equal(t, fmt.Sprintf(`200 {"tea":%d}`, i), reader("GET", "/votes/"))
	}
	require.Equal(t, "405 Method Not Allowed", reader("POST", "/votes/tea"))

	ask := serve(t, log, open(t, view.AppEnv{FS: vfs.NewMem()}))
	require.Equal(t, `409 {"error":"no"}`, ask("POST", "/refuse"))
	require.Contains(t, ask("POST", "/infinity"), "500 ")
	require.Contains(t, ask("POST", "/panic"), "504 ")
	require.Contains(t, ask("POST", "/tea"), "503 ")
}

// TestDigest: invariant 2.
func TestDigest(t *testing.T) {
	digest := func(node string, commands ...string) consensus.Digest {
		app := open(t, view.AppEnv{FS: vfs.NewMem(), Name: node})
		viewtest.Apply(t, app, commands...)
		sum, err := app.Digest()
		require.NoError(t, err)
		return sum
	}
	require.Equal(t, digest("a", "tea"), digest("b", "tea"))
	require.NotEqual(t, digest("a", "tea"), digest("a", "gin"), "other commands with the same result")
	require.NotEqual(t, digest("a", "node", "tea"), digest("b", "node", "tea"), "other results of the same commands")
}

// TestCheckpointsAreAmortized: invariant 4, for an idle machine of 1 MiB.
func TestCheckpointsAreAmortized(t *testing.T) {
	fs := vfs.NewCrashableMem()
	app := open(t, view.AppEnv{FS: fs})
	viewtest.Apply(t, app, strings.Repeat("x", 1<<20))
	var durable []consensus.LSN
	for lsn := consensus.LSN(2); lsn < 10_000; lsn++ {
		require.NoError(t, app.Advance(t.Context(), lsn))
		if app.Durable() == lsn {
			durable = append(durable, lsn)
		}
	}
	require.Equal(t, []consensus.LSN{256, 256 + 4097, 256 + 2*4097}, durable)
	require.Equal(t, app.Durable(), open(t, view.AppEnv{FS: fs.CrashClone(vfs.CrashCloneCfg{})}).Applied())
}

// TestFailedCheckpoint fails each write of a checkpoint in turn (invariant 3).
func TestFailedCheckpoint(t *testing.T) {
	for failing := 1; ; failing++ {
		fs, countdown := vfs.NewCrashableMem(), 0
		var fatal error
		app := open(t, view.AppEnv{Fatal: func(err error) { fatal = err }, FS: errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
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
		require.Equal(t, consensus.LSN(1000), open(t, view.AppEnv{FS: fs.CrashClone(vfs.CrashCloneCfg{})}).Applied())
	}
}

// TestPanicIsNotSaved: invariant 5.
func TestPanicIsNotSaved(t *testing.T) {
	env := view.AppEnv{FS: vfs.NewMem()}
	app := open(t, env)
	viewtest.Apply(t, app, "tea")
	require.Panics(t, func() { viewtest.Apply(t, app, "tea", "panic") })
	require.ErrorIs(t, app.Close(), consensus.ErrFailed)
	require.Zero(t, open(t, env).Applied())
}

// TestDamagedCheckpoint: Open refuses the file, and does not start with an empty state.
func TestDamagedCheckpoint(t *testing.T) {
	env := view.AppEnv{FS: vfs.NewMem(), Dir: "votes"}
	var good bytes.Buffer
	viewtest.WriteSnapshot(t, open(t, env), &good)
	f, err := env.FS.Create("votes/checkpoint", vfs.WriteCategoryUnspecified)
	require.NoError(t, err)
	_, err = io.CopyN(f, &good, int64(good.Len()-1))
	require.NoError(t, err)
	_, err = kind().Open(env)
	require.ErrorIs(t, err, consensus.ErrCorrupt)
	_, err = f.WriteAt([]byte{9}, 0)
	require.NoError(t, err)
	_, err = kind().Open(env)
	require.ErrorIs(t, err, consensus.ErrVersion)
}
