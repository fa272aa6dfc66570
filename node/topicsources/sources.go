package topicsources

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"ledgerd/apps/kit/port"
	"ledgerd/apps/kv"
	"ledgerd/apps/sql/chain"
	"ledgerd/apps/topics"
	"ledgerd/node"
	"ledgerd/node/ethrpc"
	"ledgerd/node/sqlport"
)

// Name is the name of the service. The service's runner is a topics.Sources.
const Name = "sources"

// Service declares the sources to a program. The program must list ethrpc.Service first.
func Service() node.Service { return node.Service{Name: Name, Open: open} }

const (
	changesName  = "changes.kv"
	eventsPrefix = "events."
)

type service struct {
	node    *node.Node
	changes *changes
	chain   map[string]topics.Source // empty without a chain
	eth     *ethrpc.Server           // nil without a chain
	known   func() ([]chain.Event, uint64)

	mu struct {
		sync.Mutex
		events  map[string]topics.Source // replaced and never changed
		version uint64                   // of the events in the registry
	}
}

var _ topics.Sources = (*service)(nil)

func open(n *node.Node, _ port.Port) (node.Runner, error) {
	s := &service{node: n, changes: &changes{node: n}, eth: ethrpc.Of(n)}
	if s.eth != nil {
		s.known = sqlport.EventsOf(s.eth.Contracts)
		s.chain = map[string]topics.Source{
			"chain.blocks":       s.newChainSource(1, blocks{s.eth}),
			"chain.transactions": s.newChainSource(stride, transactions{s.eth}),
			"chain.logs":         s.newChainSource(stride, logs{ledger: s.eth.Ledger, encode: appendLog}),
		}
	}
	return s, nil
}

// Run implements node.Runner. The readers do all the work.
func (*service) Run(context.Context) error { return nil }

// Names implements topics.Sources.
func (s *service) Names() []string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(s.chain)), maps.Keys(s.events()))
	if s.Source(changesName) != nil {
		names = append(names, changesName)
	}
	slices.Sort(names)
	return names
}

// Source implements topics.Sources. The topic of kv exists while the network has kv, also while
// this node rebuilds its store, because clients give up on a topic that vanishes.
func (s *service) Source(name string) topics.Source {
	switch {
	case strings.HasPrefix(name, eventsPrefix):
		return s.events()[name]
	case name != changesName:
		return s.chain[name]
	}
	if segments := s.node.Log().Segments(); segments[len(segments)-1].Spec.Runs(kv.App) {
		return s.changes
	}
	return nil
}

// events returns the topics of the events in this node's contract registry.
func (s *service) events() map[string]topics.Source {
	if s.eth == nil {
		return nil
	}
	known, version := s.known()
	s.mu.Lock()
	defer s.mu.Unlock()
	if version > s.mu.version {
		s.mu.events, s.mu.version = make(map[string]topics.Source), version
		for _, d := range chain.Decoders(known) {
			if name := eventsPrefix + strings.Map(legal, d.Name); s.mu.events[name] == nil {
				s.mu.events[name] = s.newChainSource(stride, logs{s.eth.Ledger, d.Topics, d.AppendJSON})
			}
		}
	}
	return s.mu.events
}

// legal replaces characters illegal in a topic name, such as Solidity's $. The length is always
// legal, because a table name has at most 63 bytes.
func legal(c rune) rune {
	if 'a' <= c && c <= 'z' || '0' <= c && c <= '9' || c == '_' {
		return c
	}
	return '-'
}

// stride is the number of offsets of one block or revision. 2²⁰ would be too few: a block may use
// 2·10⁹ gas, which pays for 5.3 million logs.
const stride = 1 << 24

// offsetOf returns the offset for an index in a block or a revision. Only a development chain or an
// imported history can exceed the limits. The topic then stops there, and skips nothing.
func offsetOf(position, index uint64) (int64, error) {
	if position >= 1<<63/stride-1 || index >= stride {
		return 0, fmt.Errorf("item %d of block or revision %d is beyond the offsets of a topic", index, position)
	}
	return int64(position*stride + index), nil
}

// A page collects the messages of one Read.
type page struct {
	messages []topics.Message
	room     int   // bytes of keys and values
	err      error // of offsetOf or of an encoder
}

// add appends a message and returns true, unless the page is full. The first message always fits.
func (p *page) add(m topics.Message) bool {
	if p.room -= len(m.Key) + len(m.Value); p.room < 0 && len(p.messages) > 0 {
		return false
	}
	p.messages = append(p.messages, m)
	return true
}

// watch runs f in a goroutine, until stop has ended f's context.
func watch(f func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { f(ctx) })
	return func() { cancel(); running.Wait() }
}
