package zookeeper

import (
	"math"
	"strings"
	"sync"

	"ledgerd/apps/zookeeper/jute"
)

// An EventType says what has happened to a node.
type EventType int32

// The types of events, as in ZooKeeper's protocol.
const (
	nodeCreated         EventType = 1
	nodeDeleted         EventType = 2
	nodeDataChanged     EventType = 3
	nodeChildrenChanged EventType = 4
)

type event struct {
	kind EventType
	path string
	acl  []jute.ACL // of the node
}

// A Client is a connection to this node. The store calls its methods while the tree changes, so
// they must not block, or call the store.
type Client interface {
	// Notify sends an event of a transaction: after the answers to earlier writes, and before any
	// answer that shows the change. acl is the node's ACL.
	Notify(zxid int64, kind EventType, path string, acl []jute.ACL)
	// Lose ends the connection. The session has expired, or has another connection now.
	Lose()
}

// A WatchMode says which events a watch gets.
type WatchMode int

// The modes of watches. In the first two, a watch fires once.
const (
	WatchData       WatchMode = iota // created, deleted, changed
	WatchChildren                    // deleted, and children created or deleted
	WatchPersistent                  // both
	WatchRecursive                   // created, deleted, changed; also of all nodes below
)

// watches holds the watches of this node's clients. Other nodes do not know them.
type watches struct {
	mu        sync.Mutex
	all       map[watch]map[Client]struct{}
	of        map[Client]map[watch]struct{}
	bytes     map[Client]int              // the memory of the watches in of
	recursive int                         // number of watches with WatchRecursive
	clients   map[int64]map[uint64]Client // by session and connection

	maxWork  int // of trigger
	exceeded func()
}

type watch struct {
	mode WatchMode
	path string
}

// bytes returns the memory of a watch, with its places in the maps.
func (w watch) bytes() int { return 300 + len(w.path) }

func (w *watches) init() {
	w.maxWork = math.MaxInt
	w.all, w.of = make(map[watch]map[Client]struct{}), make(map[Client]map[watch]struct{})
	w.clients, w.bytes = make(map[int64]map[uint64]Client), make(map[Client]int)
}

// add adds a watch of a client, unless there is one.
func (w *watches) add(c Client, one watch) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, there := w.all[one][c]; there {
		return
	}
	if w.all[one] == nil {
		w.all[one] = make(map[Client]struct{})
	}
	if w.of[c] == nil {
		w.of[c] = make(map[watch]struct{})
	}
	w.all[one][c], w.of[c][one] = struct{}{}, struct{}{}
	w.bytes[c] += one.bytes()
	if one.mode == WatchRecursive {
		w.recursive++
	}
}

// remove removes a watch of a client. It returns false if there was none.
func (w *watches) remove(c Client, one watch) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.removeLocked(c, one)
}

func (w *watches) removeLocked(c Client, one watch) bool {
	if _, there := w.all[one][c]; !there {
		return false
	}
	if delete(w.all[one], c); len(w.all[one]) == 0 {
		delete(w.all, one)
	}
	w.bytes[c] -= one.bytes()
	if delete(w.of[c], one); len(w.of[c]) == 0 {
		delete(w.of, c)
		delete(w.bytes, c)
	}
	if one.mode == WatchRecursive {
		w.recursive--
	}
	return true
}

// removeAll removes the watches of a client. The caller holds mu.
func (w *watches) removeAll(c Client) {
	for one := range w.of[c] {
		w.removeLocked(c, one)
	}
}

func (w *watches) has(c Client, one watch) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	_, there := w.all[one][c]
	return there
}

// LimitEvents bounds the events of one change, over all clients. Each further entry of an ACL counts as half an
// event. No meter can count events, because the watches differ from node to node. The store calls exceeded
// like a method of a Client.
func (s *Store) LimitEvents(events int, exceeded func()) {
	s.watches.mu.Lock()
	defer s.watches.mu.Unlock()
	s.watches.maxWork, s.watches.exceeded = 2*events, exceeded
}

// trigger sends events to the clients that watch. Each client gets an event once. Beyond
// maxWork, a client loses its connection instead, and sets its watches again.
func (w *watches) trigger(zxid int64, events []event) {
	if len(events) == 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.all) == 0 {
		return
	}
	work := 0
	for _, e := range events {
		w.triggerOne(zxid, e, &work)
	}
	if work > w.maxWork {
		w.exceeded()
	}
}

func (w *watches) triggerOne(zxid int64, e event, work *int) {
	var told map[Client]struct{}
	tell := func(mode WatchMode, path string) {
		for c := range w.all[watch{mode, path}] {
			if *work += 1 + len(e.acl); *work > w.maxWork {
				w.removeAll(c)
				c.Lose()
				continue
			}
			if _, before := told[c]; !before {
				if told == nil {
					told = make(map[Client]struct{})
				}
				told[c] = struct{}{}
				c.Notify(zxid, e.kind, e.path, e.acl)
			}
			if mode == WatchData || mode == WatchChildren {
				w.removeLocked(c, watch{mode, path})
			}
		}
	}
	if e.kind != nodeChildrenChanged {
		tell(WatchData, e.path)
	}
	if e.kind == nodeDeleted || e.kind == nodeChildrenChanged {
		tell(WatchChildren, e.path)
	}
	tell(WatchPersistent, e.path)
	if e.kind == nodeChildrenChanged || w.recursive == 0 {
		return
	}
	for path := e.path; path != ""; path = path[:strings.LastIndexByte(path, '/')] {
		tell(WatchRecursive, path)
	}
	if e.path != root {
		tell(WatchRecursive, root)
	}
}

// ChangeConfig calls change while no client reads, and fires the watches of ConfigNode. The network interface
// has the data of that node.
func (s *Store) ChangeConfig(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	s.mu.configured = s.mu.content.Zxid + 1
	s.watches.trigger(s.mu.content.Zxid, []event{{nodeDataChanged, ConfigNode, s.mu.get(ConfigNode).acl}})
}

// moved ends the connections of a session except one. No connection has the number 0.
func (w *watches) moved(session int64, to uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for conn, c := range w.clients[session] {
		if conn != to {
			c.Lose()
		}
	}
}

// Connect makes the store call c for a connection of a session. It precedes OpenSession or
// AttachSession.
func (s *Store) Connect(session int64, conn uint64, c Client) {
	s.watches.mu.Lock()
	defer s.watches.mu.Unlock()
	if s.watches.clients[session] == nil {
		s.watches.clients[session] = make(map[uint64]Client)
	}
	s.watches.clients[session][conn] = c
}

// Disconnect undoes Connect, and removes the client's watches.
func (s *Store) Disconnect(session int64, conn uint64, c Client) {
	s.watches.mu.Lock()
	defer s.watches.mu.Unlock()
	if delete(s.watches.clients[session], conn); len(s.watches.clients[session]) == 0 {
		delete(s.watches.clients, session)
	}
	s.watches.removeAll(c)
}

// Watches returns the number of watches, of paths with watches, and of clients that watch.
func (s *Store) Watches() (all, paths, clients int) {
	s.watches.mu.Lock()
	defer s.watches.mu.Unlock()
	for _, of := range s.watches.of {
		all += len(of)
	}
	return all, len(s.watches.all), len(s.watches.of)
}
