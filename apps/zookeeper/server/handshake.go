package server

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/zookeeper"
	"ledgerd/apps/zookeeper/jute"
)

const passwordBytes = 16

// A hello is the first packet of a client.
type hello struct {
	zxid     int64 // the last one that the client has seen
	timeout  time.Duration
	session  int64 // 0: a new one
	password []byte
	readOnly bool // the client is new enough to have this field
	reader   bool // its value: the client accepts a server that only reads
}

func readHello(frame []byte) (h hello, err error) {
	r := jute.NewReader(frame)
	_ = r.Int() // version of the protocol
	h = hello{zxid: r.Long(), timeout: time.Duration(r.Int()) * time.Millisecond, session: r.Long(), password: r.Buffer()}
	h.password = slices.Clone(h.password[:min(len(h.password), passwordBytes+1)]) // it outlives the frame
	if len(r.Rest()) > 0 {
		h.reader, h.readOnly = r.Bool(), true
	}
	return h, r.Err()
}

// handshake gives the client a session, a new one or its own.
func (c *conn) handshake(ctx context.Context) error {
	frame, err := c.in.next()
	if err != nil {
		return err
	}
	h, err := readHello(frame)
	if err != nil {
		return err
	}
	if err := c.identify(ctx); err != nil {
		return err
	}
	if err := c.Hold(); err != nil {
		c.stats.rejected.Add(1)
		return err
	}
	c.stats.received.Add(1)
	c.hear()
	c.session, c.timeout = h.session, min(max(h.timeout, c.opts.MinTimeout), c.opts.MaxTimeout)
	if h.session == 0 {
		c.session, h.password = int64(random()), make([]byte, passwordBytes)
		_, _ = rand.Read(h.password) // never fails
	}
	c.hello = h
	if err = c.beginOrPromise(ctx); err == nil {
		c.answerHello(h, c.session, h.password)
	} else if errors.Is(err, errExpired) {
		c.answerHello(h, 0, make([]byte, passwordBytes))
	}
	return err
}

// begin gives the session of c.hello to the connection, unless the connection has a local one.
func (c *conn) begin(ctx context.Context) (err error) {
	h, sent := c.hello, c.clock()
	limited, cancel := context.WithTimeout(ctx, handshakeTime)
	defer cancel()
	switch {
	case c.local:
		return nil
	case h.session == 0:
		err = c.open(limited, h)
	default:
		err = c.attach(limited, h)
	}
	if errors.Is(err, apps.ErrNotWriter) {
		err = c.beginLocally(limited, h)
	}
	if err != nil {
		return err
	}
	c.confirm(sent)
	c.hear()
	c.mu.Lock()
	c.attached, c.reported = !c.local, reportedHeard
	c.mu.Unlock()
	var zxid int64
	c.View(c, nil, func(v zookeeper.View) { zxid = v.Zxid() })
	if h.zxid > zxid {
		// This node has applied everything that was acknowledged before, so the client comes from
		// another log.
		return fmt.Errorf("the client has seen zxid %#x, the last one is %#x", h.zxid, zxid)
	}
	return nil
}

func (c *conn) answerHello(h hello, session int64, password []byte) {
	timeout, readOnly := c.timeout, h.reader && c.readOnlyMode()
	if session == 0 {
		timeout = 0
	}
	c.out.add(func(w *jute.Writer) {
		w.Int(0)
		w.Int(int32(timeout.Milliseconds()))
		w.Long(session)
		w.Buffer(password)
		if h.readOnly {
			w.Bool(readOnly)
		}
	})
	c.stats.sent.Add(1)
}

// errExpired means that there is no session with this id and password.
var errExpired = errors.New("the session has expired")

// open begins a session.
func (c *conn) open(ctx context.Context, h hello) error {
	var sessions int
	var admitted bool
	segments := c.site.Segments()
	limit := zookeeper.SessionLimit(c.site.Params(segments[len(segments)-1].Epoch), c.opts.MaxSessions)
	c.View(c, nil, func(v zookeeper.View) {
		sessions, admitted = v.Sessions(), v.AdmitsSession(c.client, limit)
	})
	if !admitted {
		c.refusedBy(ctx, zookeeper.SessionsParam)
		c.stats.rejected.Add(1)
		return fmt.Errorf("there are %d sessions already", sessions)
	}
	c.Store.Connect(c.session, c.id, c)
	out, err := c.log.Propose(access.WithClient(ctx, c.client), zookeeper.OpenSession(c.session, c.timeout, zookeeper.SecretOf(h.password), c.server.id, c.id))
	if opened, _ := out.Result.(bool); err == nil && !opened {
		err = errors.New("the id of the new session was taken, or there are too many sessions")
	}
	return err
}

// attach takes the client's session from its earlier connection.
func (c *conn) attach(ctx context.Context, h hello) error {
	c.Store.Connect(c.session, c.id, c)
	out, err := c.log.Propose(ctx, zookeeper.AttachSession(c.session, zookeeper.SecretOf(h.password), c.server.id, c.id))
	c.timeout, _ = out.Result.(time.Duration)
	if err == nil && c.timeout == 0 {
		err = errExpired
	}
	return err
}
