package server

import (
	"context"
	"errors"

	"ledgerd/apps"
	"ledgerd/apps/zookeeper"
	"ledgerd/apps/zookeeper/jute"
)

// An observer that only reads cannot put sessions into the log. Its sessions are local, as with
// ZooKeeper's localSessionsEnabled: they read, sync and watch. They own nothing, so they need neither
// a state nor a password. Their ids end with localMark. New ids in the log are odd, and imported ids
// end with a time and a counter.
const localMark, localMask = 0xfffffe, 0xffffff

// onlyReads reports whether the last segment does not let this node write.
func (s *server) onlyReads() bool {
	return s.spec().HasAuthors() && apps.MayWrite(s.site.Segments(), zookeeper.App, s.site.NodeKey) != nil
}

// readOnlyMode reports whether this node is a former member that only reads. Clients that write still have it
// in their lists. So it acts as ZooKeeper does in its read-only mode: it admits only clients that allow that
// mode, and tells them, so that they look for another server.
func (s *server) readOnlyMode() bool {
	return !s.site.Copy && s.onlyReads() && apps.FormerMember(s.site.Segments(), s.site.NodeKey)
}

// beginLocally gives the client a local session, after the log has refused an observer's command.
func (c *conn) beginLocally(ctx context.Context, h hello) error {
	c.Store.Disconnect(c.session, c.id, c)
	if !h.reader && c.readOnlyMode() {
		return apps.ErrFormerWriter // the client tries its next node
	}
	if _, err := c.log.Sync(ctx); err != nil {
		return err
	}
	if h.session != 0 && h.session&localMask != localMark {
		var lives bool
		c.View(c, nil, func(v zookeeper.View) { lives = v.HasSession(h.session) })
		if lives {
			return errors.New("only a member can continue the session") // the client tries its next node
		}
		return errExpired
	}
	c.session = c.session&^localMask | localMark
	c.Store.Connect(c.session, c.id, c)
	c.timeout = min(max(h.timeout, c.opts.MinTimeout), c.opts.MaxTimeout)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.local = true
	return nil
}

// refuseChange answers a local session's request to change the tree.
func (c *conn) refuseChange(h header) (err error) {
	code := jute.NotReadOnly
	if h.op == jute.OpCloseSession {
		code, err = jute.OK, errEnd
	}
	c.View(c, nil, func(v zookeeper.View) { c.answer(h, v.Zxid(), code, nil) })
	return err
}
