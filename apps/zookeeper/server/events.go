package server

import (
	"math"
	"sync"

	"ledgerd/apps/zookeeper"
	"ledgerd/apps/zookeeper/jute"
)

// A backlog keeps events and answers in the order of their transactions. Events arise in Apply, and
// the answers to writes after it. So events wait here while the client has a write in the log.
type backlog struct {
	sync.Mutex // locked before output.mu
	holding    bool
	events     []event
}

type event struct {
	zxid int64
	kind zookeeper.EventType
	path string
}

// bytes returns the memory of an event in the backlog.
func (e event) bytes() int { return 64 + len(e.path) }

// Notify implements zookeeper.Client.
func (c *conn) Notify(zxid int64, kind zookeeper.EventType, path string, acl []jute.ACL) {
	if !zookeeper.Permits(acl, jute.PermRead, *c.ids.Load()) {
		return
	}
	c.backlog.Lock()
	defer c.backlog.Unlock()
	if e := (event{zxid, kind, path}); !c.backlog.holding {
		c.sendEvent(e)
	} else if c.out.reserve(e.bytes()) {
		c.backlog.events = append(c.backlog.events, e)
	}
}

func (c *conn) sendEvent(e event) {
	c.out.add(func(w *jute.Writer) {
		w.Int(xidEvent)
		w.Long(e.zxid)
		w.Int(int32(jute.OK))
		w.Int(int32(e.kind))
		w.Int(stateConnected)
		w.String(e.path)
	})
	c.stats.events.Add(1)
	c.out.flushLater()
}

// The arguments of holdEventsAfter that hold all events, and none.
const (
	holdAll  = 0
	holdNone = math.MaxInt64
)

// holdEventsAfter sends the events up to a transaction that this node has applied. Later events wait
// for the next call.
func (c *conn) holdEventsAfter(zxid int64) {
	b := &c.backlog
	b.Lock()
	defer b.Unlock()
	for ; len(b.events) > 0 && b.events[0].zxid <= zxid; b.events = b.events[1:] {
		c.out.reservation.Release(b.events[0].bytes())
		c.sendEvent(b.events[0])
	}
	if b.holding = zxid != holdNone; !b.holding {
		b.events = nil
	}
}

// answerChange answers a write after its own events, and before the events of later transactions.
func (c *conn) answerChange(h header, r zookeeper.Result) {
	c.holdEventsAfter(r.Zxid)
	c.answer(h, r.Zxid, r.Err, func(w *jute.Writer) { writeResult(w, r) })
}
