package children

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/apps"
	"ledgerd/apps/kit/diskstate"
	"ledgerd/apps/kit/outcome"
	"ledgerd/consensus"
	"ledgerd/consensus/metric"
)

// App is the name of the application in the log.
const App = outcome.App

// Kind declares the application to a program. Children reach it through the service node/childrenrpc.
func Kind() apps.Kind {
	return apps.Kind{
		Name: App, Rules: 1, Format: 1,
		TightClockRules: 1, // a deadline is a time of the log
		ValidateParams:  func(raw []byte) error { return apps.CheckParams(App, raw, new(limits).params()) },
		Describe:        describe, Audit: audit, Parts: &apps.PartKind{Make: makePart, Describe: describePart},
		DefaultPolicy: App + ":write",
		AfterRecovery: "commits of child networks after that position lose their half in this network; each child lists them with `ledgerd parent compare`",
		Open:          open,
	}
}

// limits are the application's parameters.
type limits struct {
	retention time.Duration // for which a commit is kept, while there is room
	outcomes  int           // of each payer
}

func (l *limits) params() map[string]func(string) error {
	return map[string]func(string) error{"retention": apps.DurationParam(&l.retention, minAge), "max_outcomes": apps.NumberParam(&l.outcomes, 16, 1<<22)}
}

func limitsOf(params map[string]string) limits {
	l := limits{retention: 30 * 24 * time.Hour, outcomes: 150_000}
	apps.ReadParams(params, l.params())
	return l
}

// Outcomes is the application on one node. Its methods may be called concurrently.
type Outcomes struct {
	*diskstate.DB
	env     apps.Env
	changed atomic.Pointer[chan struct{}] // closed after the next batch
	commits *prometheus.CounterVec
}

func open(env apps.Env) (apps.App, error) {
	db, err := diskstate.Open(env.Dir, diskstate.Options{FS: env.FS, Fatal: env.Fatal, Quota: diskstate.MaxSize})
	if err != nil {
		return nil, err
	}
	o, set := &Outcomes{DB: db, env: env}, metric.NewSet(env.Metrics, App)
	o.changed.Store(new(make(chan struct{})))
	o.commits = set.Counters("parts_total", "Commits of child networks that this application has accepted or refused.", "vote")
	if err := set.Err(); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return o, nil
}

// Apply implements apps.App.
func (o *Outcomes) Apply(_ context.Context, b apps.Batch) ([]any, error) {
	e := &b.Entries[0]
	c := change{entry: e, segments: o.segments(), limits: limitsOf(o.env.Params(e.Epoch))}
	c.segments = c.segments[:min(len(c.segments), int(e.Epoch))]
	results, err := o.ApplyBatch(b, func(tx *diskstate.Tx, command apps.Command) any {
		c.tx = tx
		return c.apply(command)
	})
	close(*o.changed.Swap(new(make(chan struct{}))))
	for i, command := range b.Commands {
		if _, refused := results[i].(error); command.Vote != nil && refused {
			o.commits.WithLabelValues("no").Inc()
		} else if command.Vote != nil {
			o.commits.WithLabelValues("yes").Inc()
		}
	}
	return results, err
}

// segments returns at least one segment.
func (o *Outcomes) segments() []consensus.Segment {
	if o.env.Segments == nil { // the log of a test
		return make([]consensus.Segment, 1)
	}
	return o.env.Segments()
}

// makePart implements apps.PartKind.Make. The request is an outcome.Part.
func makePart(_ context.Context, _ apps.App, _ apps.Log, request []byte) ([]byte, error) {
	var p outcome.Part
	if err := apps.DecodeRequest(request, &p); err != nil {
		return nil, err
	} else if err := p.ID.Check(); err != nil {
		return nil, err
	}
	return json.Marshal(p)
}

// A command is an outcome.Part in JSON. Outside of an atomic commit, it asks for the abort of its id. tick only
// moves the clock.
const tick = "{}"

const maxCommandBytes = 4 << 10

func decode(command []byte) (p outcome.Part, err error) {
	if len(command) > maxCommandBytes || json.Unmarshal(command, &p) != nil {
		return p, fmt.Errorf("%w: a malformed command", consensus.ErrInvalid)
	}
	return p, p.ID.Check()
}

func describe(command []byte) string {
	if string(command) == tick {
		return "move the clock"
	}
	return describeAs("abort", command)
}

func describePart(command []byte) string { return describeAs("commit", command) }

func describeAs(verb string, command []byte) string {
	p, err := decode(command)
	if err != nil {
		return "invalid command"
	}
	return fmt.Sprintf("%s %v of the child %.8x", verb, p.ID.Key(), p.ID.Child[:])
}

func audit(command []byte, result any, note func(apps.Action)) {
	p, err := decode(command)
	if _, aborts := result.(abortResult); err == nil && aborts {
		note(apps.Action{Kind: "abort", Resource: p.ID.Child.String()})
	} else if err == nil {
		note(apps.Action{Kind: "commit", Resource: p.ID.Child.String()})
	}
}
