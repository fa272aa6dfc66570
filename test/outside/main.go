// Command votesd is a replicated poll. docs/applications.md explains it.
package main

import (
	"encoding/gob"
	"errors"
	"io"
	"net/http"

	"ledgerd/apps/counter"
	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus"
	"ledgerd/consensus/local"
	"ledgerd/consensus/raft"
	"ledgerd/consensus/view"
	"ledgerd/consensus/view/viewmem"
	"ledgerd/node"
)

// votes counts the votes for each option. A command is the name of an option.
type votes map[string]int

func (v votes) Apply(c view.Command) any {
	if len(c.Payload) > 32 {
		return errors.New("an option has at most 32 bytes")
	}
	v[string(c.Payload)]++
	return v[string(c.Payload)]
}

func (v votes) Save(w io.Writer) error { return gob.NewEncoder(w).Encode(v) }
func (v votes) Load(r io.Reader) error { return gob.NewDecoder(r).Decode(&v) }

type settings struct {
	ReadOnly bool `setting:"read_only" doc:"This node takes no votes."`
}

func routes(mux *http.ServeMux, n viewmem.Replica[votes]) {
	mux.HandleFunc("GET /votes/", func(w http.ResponseWriter, r *http.Request) {
		n.Read(w, r, func(v votes) any { return v })
	})
	if !n.Env.Settings.(*settings).ReadOnly {
		mux.HandleFunc("POST /votes/{option}", func(w http.ResponseWriter, r *http.Request) {
			n.Propose(w, r, []byte(r.PathValue("option")))
		})
	}
}

func kind() view.AppKind {
	kind := view.AppKind{Name: "votes", Settings: func() any { return new(settings) }}
	return viewmem.Kind(kind, func(view.AppEnv) votes { return votes{} }, routes)
}

func main() {
	cli.Main(node.Program{
		Name:    "votesd",
		Engines: []consensus.EngineKind{local.Kind(), raft.Kind(), soloKind()},
		Apps:    []view.AppKind{kind(), counter.Kind()},
	})
}
