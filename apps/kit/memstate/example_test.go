package memstate_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"unicode/utf8"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/kit/memstate"
	"ledgerd/consensus"
)

// votes counts the votes for each option. A command is the name of an option.
type votes map[string]int

func (v votes) Apply(c apps.Command) any {
	if !utf8.Valid(c.Payload) {
		return errors.New("an option is a text") // JSON could not save it
	}
	v[string(c.Payload)]++
	return v[string(c.Payload)]
}

func (v votes) Save(w io.Writer) error { return json.NewEncoder(w).Encode(v) }
func (v votes) Load(r io.Reader) error { return json.NewDecoder(r).Decode(&v) }

type settings struct {
	ReadOnly bool `setting:"read_only" doc:"This node takes no votes."`
}

func routes(mux *http.ServeMux, n memstate.Replica[votes]) {
	mux.HandleFunc("GET /votes/", func(w http.ResponseWriter, r *http.Request) {
		n.Read(w, r, func(v votes) any { return v })
	})
	if !n.Env.Settings.(*settings).ReadOnly {
		mux.HandleFunc("POST /votes/{option}", func(w http.ResponseWriter, r *http.Request) {
			n.Propose(w, r, []byte(r.PathValue("option")))
		})
	}
}

func kind() apps.Kind {
	kind := apps.Kind{Name: "votes", Settings: func() any { return new(settings) }}
	return memstate.Kind(kind, func(apps.Env) votes { return votes{} }, routes)
}

// A replicated poll with one setting. A program lists kind() among its applications, and the node
// then does what this function does.
func Example() {
	app, _ := kind().Open(apps.Env{FS: vfs.NewMem(), Dir: "votes", Settings: kind().Settings()})
	dispatcher, _ := apply.NewDispatcher(apptest.NewLog(consensus.NetworkID{}), apply.Options{})
	applier, _ := dispatcher.Add("votes", app, apply.AppOptions{})
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	go dispatcher.Run(ctx)

	for _, request := range [][2]string{{"POST", "/votes/tea"}, {"POST", "/votes/tea"}, {"GET", "/votes/"}} {
		w := httptest.NewRecorder()
		app.(apps.Server).Handler(applier).ServeHTTP(w, httptest.NewRequest(request[0], request[1], nil))
		fmt.Print(w.Body)
	}
	// Output:
	// 1
	// 2
	// {"tea":2}
}
