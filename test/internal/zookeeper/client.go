package zookeeper

import (
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"time"
)

// An Op is the type of a request.
type Op int32

// The requests of ZooKeeper 3.9 that tests send.
const (
	OpCreate           Op = 1
	OpDelete           Op = 2
	OpExists           Op = 3
	OpGetData          Op = 4
	OpSetData          Op = 5
	OpGetACL           Op = 6
	OpSetACL           Op = 7
	OpGetChildren      Op = 8
	OpSync             Op = 9
	OpPing             Op = 11
	OpGetChildren2     Op = 12
	OpCheck            Op = 13
	OpMulti            Op = 14
	OpCreate2          Op = 15
	OpCheckWatches     Op = 17
	OpRemoveWatches    Op = 18
	OpCreateContainer  Op = 19
	OpCreateTTL        Op = 21
	OpMultiRead        Op = 22
	OpAuth             Op = 100
	OpSetWatches       Op = 101
	OpGetEphemerals    Op = 103
	OpCountAllChildren Op = 104
	OpSetWatches2      Op = 105
	OpAddWatch         Op = 106
	OpWhoAmI           Op = 107
	OpClose            Op = -11
)

// A Code is the error code of an answer.
type Code int32

// The codes that tests distinguish. ZooKeeper's KeeperException has all of them.
const (
	OK           Code = 0
	NoNode       Code = -101
	BadVersion   Code = -103
	NodeExists   Code = -110
	Expired      Code = -112
	SessionMoved Code = -118
)

func (c Code) Error() string { return fmt.Sprintf("ZooKeeper's error %d", int32(c)) }

// The ids of messages that do not answer a numbered request.
const (
	xidEvent      = -1
	xidPing       = -2
	xidAuth       = -4
	xidSetWatches = -8
)

// A Session can move from one connection to the next.
type Session struct {
	ID       int64
	Password []byte
	Timeout  time.Duration
	Zxid     int64 // newest that the client has seen
}

// An Event reports a change of a watched node.
type Event struct {
	Type, State int32
	Path        string
	Zxid        int64 // of the change; -1: unknown
}

// An Answer is what the server sent for one request.
type Answer struct {
	Zxid   int64
	Code   Code
	Body   []byte
	Events []Event // that arrived before the answer
}

// A Conn is a connection of a session. Its calls wait for their answers one after the other; no
// goroutine reads or sends in between. So the order of events and answers is as on the wire, and
// a session without calls expires.
type Conn struct {
	Session Session
	conn    net.Conn
	xid     int32
	frame   []byte
}

// callTimeout is the time limit of a call.
const callTimeout = 30 * time.Second

// Connect begins a session, or continues it if it has an ID. The error is Expired if the server no
// longer has the session.
func Connect(address string, s Session) (*Conn, error) { return connect(address, s, callTimeout) }

func connect(address string, s Session, timeout time.Duration) (*Conn, error) {
	conn, err := net.DialTimeout("tcp", address, timeout)
	if err != nil {
		return nil, err
	}
	return Begin(conn, s, timeout)
}

// Begin is Connect on a connection, such as one with TLS. timeout bounds the greeting.
func Begin(conn net.Conn, s Session, timeout time.Duration) (*Conn, error) {
	c := &Conn{Session: s, conn: conn}
	_ = conn.SetDeadline(time.Now().Add(timeout))
	if err := c.greet(); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return c, nil
}

func (c *Conn) greet() error {
	if c.Session.Password == nil {
		c.Session.Password = make([]byte, 16)
	}
	greeting := Request(make([]byte, 4)).Int(0).Long(c.Session.Zxid).Int(int32(c.Session.Timeout.Milliseconds())).
		Long(c.Session.ID).Buffer(c.Session.Password).Bool(false)
	if err := c.send(greeting); err != nil {
		return err
	}
	r, err := c.read()
	if err != nil {
		return err
	}
	r.Int() // the version of the protocol
	c.Session.Timeout = time.Duration(r.Int()) * time.Millisecond
	c.Session.ID = r.Long()
	c.Session.Password = append([]byte(nil), r.Buffer()...)
	if r.Err == nil && c.Session.ID == 0 {
		return Expired
	}
	return r.Err
}

// send writes a frame whose first four bytes are left for its length.
func (c *Conn) send(frame []byte) error {
	binary.BigEndian.PutUint32(frame, uint32(len(frame)-4))
	_, err := c.conn.Write(frame)
	return err
}

// read returns the next frame. It is valid until the next call.
func (c *Conn) read() (*Reader, error) {
	var length [4]byte
	if _, err := io.ReadFull(c.conn, length[:]); err != nil {
		return nil, err
	}
	n := int(binary.BigEndian.Uint32(length[:]))
	if n > 64<<20 {
		return nil, fmt.Errorf("a frame of %d bytes", n)
	}
	if cap(c.frame) < n {
		c.frame = make([]byte, n)
	}
	_, err := io.ReadFull(c.conn, c.frame[:n])
	return &Reader{Rest: c.frame[:n]}, err
}

// Do sends a request and returns the answer, whose Body is valid until the next call. The error is
// the connection's; Answer.Code is the request's.
func (c *Conn) Do(op Op, body Request) (Answer, error) {
	xid, err := c.Send(op, body)
	if err != nil {
		return Answer{}, err
	}
	return c.Receive(xid)
}

// Send sends a request and returns its number for Receive. More requests may follow before that.
func (c *Conn) Send(op Op, body Request) (xid int32, err error) {
	switch op {
	case OpPing:
		xid = xidPing
	case OpAuth:
		xid = xidAuth
	case OpSetWatches, OpSetWatches2:
		xid = xidSetWatches
	default:
		c.xid++
		xid = c.xid
	}
	_ = c.conn.SetDeadline(time.Now().Add(callTimeout))
	return xid, c.send(append(Request(make([]byte, 4, 12+len(body))).Int(xid).Int(int32(op)), body...))
}

// Receive returns the answer to the oldest request that has none yet.
func (c *Conn) Receive(xid int32) (a Answer, err error) {
	for {
		r, err := c.read()
		if err != nil {
			return a, err
		}
		got := r.Int()
		a.Zxid, a.Code = r.Long(), Code(r.Int())
		if r.Err != nil {
			return a, r.Err
		}
		if got == xidEvent {
			a.Events = append(a.Events, Event{r.Int(), r.Int(), r.Text(), a.Zxid})
			continue
		}
		if got != xid {
			return a, fmt.Errorf("an answer to request %d, not %d", got, xid)
		}
		c.Session.Zxid = max(c.Session.Zxid, a.Zxid)
		a.Body = r.Rest
		return a, nil
	}
}

// Call is Do for callers that take every code but OK as an error.
func (c *Conn) Call(op Op, body Request) (*Reader, error) {
	a, err := c.Do(op, body)
	if err == nil && a.Code != OK {
		err = a.Code
	}
	return &Reader{Rest: a.Body}, err
}

// Create creates a node that everybody may change, and returns its path. The mode is 0 for a
// persistent node, plus 1 for an ephemeral and 2 for a sequential one.
func (c *Conn) Create(path string, data []byte, mode int32) (string, error) {
	r, err := c.Call(OpCreate, Request(nil).Text(path).Buffer(data).ACL(Open).Int(mode))
	return r.Text(), err
}

// Get returns the data of a node.
func (c *Conn) Get(path string) ([]byte, Stat, error) {
	r, err := c.Call(OpGetData, Request(nil).Text(path).Bool(false))
	return r.Buffer(), r.Stat(), err
}

// Set changes the data of a node with this version, or with any version if it is -1.
func (c *Conn) Set(path string, data []byte, version int32) (Stat, error) {
	r, err := c.Call(OpSetData, Request(nil).Text(path).Buffer(data).Int(version))
	return r.Stat(), err
}

// Children returns the names of the nodes below a path.
func (c *Conn) Children(path string) ([]string, error) {
	r, err := c.Call(OpGetChildren, Request(nil).Text(path).Bool(false))
	return r.Texts(), err
}

// Sync makes later reads see everything that was acknowledged before.
func (c *Conn) Sync(path string) error {
	_, err := c.Call(OpSync, Request(nil).Text(path))
	return err
}

// Ping keeps the session alive.
func (c *Conn) Ping() error {
	_, err := c.Call(OpPing, nil)
	return err
}

// End ends the session, and with it its ephemeral nodes.
func (c *Conn) End() error {
	_, err := c.Call(OpClose, nil)
	_ = c.conn.Close()
	return err
}

// Drop closes the connection. The session continues until it expires.
func (c *Conn) Drop() { _ = c.conn.Close() }
