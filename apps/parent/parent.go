package parent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"net/url"
	"sync"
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
const App = "parent"

// NetworkParam is the parameter with the parent's network id.
const NetworkParam = "network"

// Kind declares the application to a program. dial makes a client for one of the URLs, and does not connect yet.
func Kind(dial func(url string, s *Settings) (Node, error)) apps.Kind {
	return apps.Kind{
		Name: App, Rules: 1, Format: 1,
		ValidateParams: func(raw []byte) error { return apps.CheckParams(App, raw, new(params).checks()) },
		Parts:          &apps.PartKind{Make: makePart, Describe: describePart, Last: true},
		Audit:          audit,
		DefaultPolicy:  App + ":write",
		AfterRecovery:  "commits after that position keep their half in the parent network; list them with `ledgerd parent compare`",
		Doc:            "This organisation's nodes in the parent network, with which this network commits (docs/private-data.md).",
		Settings:       func() any { return new(Settings) },
		Open:           func(env apps.Env) (apps.App, error) { return open(env, dial) },
	}
}

// Settings is the section of config.toml.
type Settings struct {
	URLs      []string `setting:"urls" doc:"URLs of the JSON-RPC ports of this organisation's own nodes in the parent. This node believes their answers, and uses the first one that works."`
	TokenFile string   `setting:"token_file,file" doc:"File with the token of a client of the parent. It needs children:write, and the rights for the writes of the commits."`
	CA        string   `setting:"ca,file" doc:"File with the certificates of these nodes in PEM, whose keys are then trusted. A file with only authorities trusts what they issue, so use only your organisation's. Empty: the system's authorities."`
}

// CheckSettings refuses an address that is no URL, or that may have a secret, because messages repeat it.
func (s *Settings) CheckSettings(bad func(key, format string, args ...any)) {
	for _, address := range s.URLs {
		if u, err := url.Parse(address); err != nil || u.Host == "" || u.User != nil || u.RawQuery != "" || u.Scheme != "http" && u.Scheme != "https" {
			bad("urls", `want URLs without a password or a query, such as "https://10.0.0.1:8545"; the token belongs into token_file`)
		}
	}
}

// params are the application's parameters.
type params struct {
	network  consensus.NetworkID
	deadline time.Duration // from the making of a part
	commits  int           // in the state
}

func (p *params) checks() map[string]func(string) error {
	return map[string]func(string) error{
		NetworkParam: func(value string) error { return p.network.UnmarshalText([]byte(value)) },
		"deadline": func(value string) error {
			if err := apps.DurationParam(&p.deadline, time.Second)(value); err != nil || p.deadline <= time.Minute {
				return err
			}
			return errors.New("must be at most 1m")
		},
		"max_commits": apps.NumberParam(&p.commits, 16, 1<<22),
	}
}

func paramsOf(values map[string]string) params {
	p := params{deadline: 10 * time.Second, commits: 250_000}
	apps.ReadParams(values, p.checks())
	return p
}

// A Link is the application on one node. Its methods may be called concurrently.
type Link struct {
	*diskstate.DB
	env   apps.Env
	dial  func(url string, s *Settings) (Node, error)
	log   atomic.Pointer[apps.Log] // set by Work
	offer atomic.Pointer[contact]  // nil before the first attempt

	greeting  chan struct{} // has a token during greet, and guards nodes
	nodes     map[string]Node
	comparing sync.Mutex

	mu struct {
		sync.Mutex
		open map[place]*inquiry
		// The child's log has the outcomes of all commits before the time settled. candidate may become the next such time.
		settled   uint64
		candidate *consensus.Entry
	}

	outcomes *prometheus.CounterVec
}

// A place is a transaction of an atomic entry.
type place struct {
	lsn   consensus.LSN
	index int
}

func open(env apps.Env, dial func(string, *Settings) (Node, error)) (apps.App, error) {
	db, err := diskstate.Open(env.Dir, diskstate.Options{FS: env.FS, Fatal: env.Fatal, Quota: diskstate.MaxSize})
	if err != nil {
		return nil, err
	}
	l := &Link{DB: db, env: env, dial: dial, greeting: make(chan struct{}, 1), nodes: make(map[string]Node)}
	l.mu.open = make(map[place]*inquiry)
	if err := l.measure(metric.NewSet(env.Metrics, App)); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return l, nil
}

// newest returns the last segment with the application, and its parameters. After a removal, the state runs on until
// its commits have their outcomes.
func (l *Link) newest() (consensus.Segment, params) {
	segments := l.env.Segments()
	for len(segments) > 1 && !segments[len(segments)-1].Spec.Runs(App) {
		segments = segments[:len(segments)-1]
	}
	last := segments[len(segments)-1]
	return last, paramsOf(l.env.Params(last.Epoch))
}

// child returns the id of this network.
func (l *Link) child() consensus.NetworkID { return l.env.Segments()[0].Network }

// kept describes the commits in the state.
type kept struct {
	Count   int
	Deleted outcome.Key // the last one
}

// keptKey has the struct kept. It sorts after each commit, whose key begins with a time.
const keptKey = "kept"

// Apply implements apps.App. It refuses nothing by itself, because the parent may have committed already.
func (l *Link) Apply(ctx context.Context, b apps.Batch) ([]any, error) {
	k, err := l.kept()
	if err != nil {
		return nil, err
	}
	oldest, err := l.oldest(ctx, k, min(k.Count-paramsOf(l.env.Params(b.Entries[0].Epoch)).commits, 2*len(b.Commands)))
	if err != nil {
		return nil, err
	}
	defer l.close(b.LSN())
	results := make([]any, len(b.Commands))
	return results, l.Update(b, func(tx *diskstate.Tx) {
		before := k
		for i, c := range b.Commands {
			_ = c.Meter.Charge(64, len(c.Payload)) // the parts of an entry stay far below the budget
			if c.Vote == nil {
				results[i] = fmt.Errorf("%w: the application has only parts of atomic commits", consensus.ErrInvalid)
			} else if tx.Vote(c.Vote, nil) {
				_, id, _ := l.identify(c) // Resolve has accepted it
				commit := id.Commit(c.Entry.LSN, c.Vote.Index())
				text, _ := json.Marshal(commit) // only numbers and texts
				tx.Set(string(commit.Key[:]), text)
				k.Count++
			}
		}
		if k == before {
			return
		}
		for _, k.Deleted = range oldest {
			tx.Set(string(k.Deleted[:]), nil)
			k.Count--
		}
		text, _ := json.Marshal(k)
		tx.Set(keptKey, text)
	})
}

func (l *Link) kept() (k kept, err error) {
	text, err := l.Get(keptKey)
	if text != nil {
		err = json.Unmarshal(text, &k)
	}
	return k, err
}

// oldest returns the keys of the first commits.
func (l *Link) oldest(ctx context.Context, k kept, count int) (keys []outcome.Key, _ error) {
	if count <= 0 {
		return nil, nil
	}
	r, err := l.Read()
	if err != nil {
		return nil, err
	}
	defer r.Release()
	for c, err := range commitsIn(ctx, r, k.Deleted) {
		if keys = append(keys, c.Key); err != nil || len(keys) == count {
			return keys, err
		}
	}
	return keys, nil
}

// commitsIn returns the commits of a state, by ascending key from a key on. An error ends them.
func commitsIn(ctx context.Context, r *diskstate.Reader, from outcome.Key) iter.Seq2[outcome.Commit, error] {
	return func(yield func(outcome.Commit, error) bool) {
		enough := errors.New("no more commits are wanted")
		err := r.Scan(ctx, string(from[:]), func(key string, text []byte) error {
			var c outcome.Commit
			if key == keptKey {
				return enough
			} else if err := json.Unmarshal(text, &c); err != nil || yield(c, nil) {
				return err
			}
			return enough
		})
		if err != nil && !errors.Is(err, enough) {
			yield(outcome.Commit{}, err)
		}
	}
}
