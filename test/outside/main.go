// Command votesd is the poll of docs/applications.md, with a setting, atomic commits and an engine of
// its own.
package main

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"unicode/utf8"

	"ledgerd/apps"
	"ledgerd/apps/counter"
	"ledgerd/apps/kit/memstate"
	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/local"
	"ledgerd/consensus/raft"
	"ledgerd/node"
)

// votes counts the votes for each option. A command is the name of an option.
type votes map[string]int

func (v votes) Apply(c apps.Command) any {
	if len(c.Payload) > 32 || !utf8.Valid(c.Payload) {
		return errors.New("an option has at most 32 bytes of UTF-8")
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
	kind := apps.Kind{Name: "votes", Settings: func() any { return new(settings) }, Parts: parts}
	return memstate.Kind(kind, func(apps.Env) votes { return votes{} }, routes)
}

func main() {
	cli.Main(node.Program{
		Name: "votesd", Apps: []apps.Kind{kind(), counter.Kind()},
		Engines: []engine.Kind{local.Kind(), raft.Kind(), soloKind()},
	})
}
