package server

import (
	"context"
	"time"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/zookeeper"
)

// A client of ZooKeeper sends its secret only after it has a session. So a client without rights gets
// the promise of a session, and the log learns of the session after the login. Until then the
// connection counts as idle, and the port may close it in favour of another.

// loginTime bounds the wait for the login of a new session. A person may have to type it.
const loginTime = time.Minute

// beginOrPromise begins the session if the client has the right to it, and otherwise sets c.awaits.
func (c *conn) beginOrPromise(ctx context.Context) (err error) {
	if c.client.CheckPart(zookeeper.App, access.Write) == nil {
		return c.begin(ctx)
	}
	level, patience := access.Read, loginTime
	if c.onlyReads() {
		err = c.begin(ctx) // locally
	} else if c.hello.session != 0 {
		level, err = c.findSession(ctx)
		patience = c.timeout * 2 / 3 // nobody renews the session meanwhile
	}
	switch {
	case err != nil:
		return err
	case c.client.CheckPart(zookeeper.App, level) == nil:
		return c.begin(ctx)
	}
	c.awaits = level
	c.Conn.Release()
	return c.SetDeadline(time.Now().Add(patience))
}

// findSession checks the session that a client wants to continue, and returns the level that the
// client needs. So a client that has lost the right to write cannot keep its locks.
func (c *conn) findSession(ctx context.Context) (access.Level, error) {
	c.Store.Connect(c.session, c.id, c)
	ctx, cancel := context.WithTimeout(ctx, handshakeTime)
	defer cancel()
	if _, err := c.log.Sync(ctx); err != nil {
		return 0, err
	}
	var owns bool
	c.View(c, nil, func(v zookeeper.View) { c.timeout, owns = v.Session(c.session, zookeeper.SecretOf(c.hello.password)) })
	switch {
	case c.timeout == 0:
		return 0, errExpired
	case owns:
		return access.Write, nil
	}
	return access.Read, nil
}

// keepPromise begins the session after a login.
func (c *conn) keepPromise(ctx context.Context) error {
	if err := c.Hold(); err != nil {
		return err
	}
	c.awaits = 0
	_ = c.SetDeadline(time.Time{})
	return c.begin(ctx)
}
