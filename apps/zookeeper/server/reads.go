package server

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"ledgerd/apps/zookeeper"
	"ledgerd/apps/zookeeper/jute"
)

const (
	maxMultiRead = 32 << 20 // bytes of its answer
	nameBytes    = 20       // the memory of a child's name in an answer, beside its text
	partBytes    = 200      // the same for a part of a multiRead
)

// prepareRead updates the parts of the tree that change without a client's request.
func (c *conn) prepareRead(ctx context.Context, h header, record []byte) {
	if c.SweepOverdue() && !c.local {
		_, _ = c.propose(ctx, zookeeper.NewBatch(c.session, c.id, nil).Command()) // a read may return old data
	}
	config := h.op == jute.OpGetData && string(jute.NewReader(record).Buffer()) == zookeeper.ConfigNode
	if config && len(c.roster.Load().known) < len(c.spec().Members) { // a member may just have started
		c.survey(ctx, idleSurvey)
	}
}

// read answers a request from this node's tree. After an unknown type of request, the connection
// ends, as with ZooKeeper.
func (c *conn) read(h header, record []byte) error {
	r := jute.NewReader(record)
	var code jute.Code
	c.View(c, *c.ids.Load(), func(v zookeeper.View) {
		var answer func(*jute.Writer)
		c.answerBytes = 0
		if answer, code = c.look(v, h.op, r); r.Err() != nil {
			answer, code = nil, jute.MarshallingError
		}
		if code == jute.OK && c.answerBytes > largeBuffer {
			if c.in.reservation.Reserve(c.answerBytes) == nil {
				defer c.in.reservation.Release(c.answerBytes) // the output has charged for the answer by then
			} else {
				code = jute.Throttled
			}
		}
		c.answer(h, v.Zxid(), code, answer)
	})
	if code == jute.Unimplemented && h.op != jute.OpReconfig {
		return errors.New("unknown type of request")
	}
	return nil
}

// look reads the request's record from r, and returns a function that writes the answer's.
func (c *conn) look(v zookeeper.View, op jute.Op, r *jute.Reader) (answer func(*jute.Writer), code jute.Code) {
	switch op {
	case jute.OpExists:
		path, watch := r.String(), r.Bool()
		_, s, code := c.data(v, path)
		if strings.Contains(path, "\x00") {
			return nil, jute.BadArguments
		}
		if watch && r.Err() == nil && code != jute.NoAuth {
			code = cmp.Or(c.watch(v, path, zookeeper.WatchData), code)
		}
		return func(w *jute.Writer) { w.Stat(&s) }, code
	case jute.OpGetData, jute.OpGetChildren, jute.OpGetChildren2:
		return c.get(v, op, r.String(), r.Bool())
	case jute.OpGetACL:
		acl, s, code := v.ACL(r.String())
		return func(w *jute.Writer) { w.ACLs(acl); w.Stat(&s) }, code
	case jute.OpGetAllChildrenNumber:
		n, code := v.CountBelow(r.String())
		return func(w *jute.Writer) { w.Int(int32(n)) }, code
	case jute.OpGetEphemerals:
		paths := v.Ephemerals(c.session, r.String())
		return func(w *jute.Writer) { w.Strings(paths) }, jute.OK
	case jute.OpMultiRead:
		return c.multiRead(v, r)
	case jute.OpSetWatches, jute.OpSetWatches2:
		c.setWatches(v, op, r)
		return nil, jute.OK
	case jute.OpAddWatch:
		return c.addWatch(v, r.String(), r.Int())
	case jute.OpCheckWatches:
		return nil, eachWatch(r.String(), r.Int(), v.Watching)
	case jute.OpRemoveWatches:
		return nil, eachWatch(r.String(), r.Int(), v.Unwatch)
	case jute.OpWhoAmI:
		return c.whoAmI, jute.OK
	}
	if changesTree(op) {
		return nil, jute.MarshallingError // or it would have been sent through the log
	}
	return nil, jute.Unimplemented
}

// get answers a request for a node's data or children.
func (c *conn) get(v zookeeper.View, op jute.Op, path string, watch bool) (answer func(*jute.Writer), code jute.Code) {
	var s jute.Stat
	mode := zookeeper.WatchChildren
	if op == jute.OpGetData {
		var data []byte
		data, s, code = c.data(v, path)
		mode = zookeeper.WatchData
		c.answerBytes += len(data)
		answer = func(w *jute.Writer) { w.Buffer(data); w.Stat(&s) }
	} else {
		var names []string
		names, s, code = v.Children(path)
		for _, name := range names {
			c.answerBytes += nameBytes + len(name)
		}
		answer = func(w *jute.Writer) {
			if w.Strings(names); op == jute.OpGetChildren2 {
				w.Stat(&s)
			}
		}
	}
	if watch && code == jute.OK {
		code = c.watch(v, path, mode)
	}
	return answer, code
}

// multiRead finds the size of the answer before it copies anything.
func (c *conn) multiRead(v zookeeper.View, r *jute.Reader) (answer func(*jute.Writer), code jute.Code) {
	var parts []func(*jute.Writer)
	for h := r.MultiHeader(); !h.Done && r.Err() == nil; h = r.MultiHeader() {
		if h.Type != jute.OpGetData && h.Type != jute.OpGetChildren {
			return nil, jute.MarshallingError
		}
		op := h.Type
		answer, code := c.get(v, op, r.String(), r.Bool())
		if c.answerBytes += partBytes; c.answerBytes > maxMultiRead {
			return nil, jute.MarshallingError
		}
		parts = append(parts, func(w *jute.Writer) {
			if code != jute.OK {
				w.MultiHeader(jute.MultiHeader{Type: jute.OpError, Err: code})
				w.Int(int32(code))
				return
			}
			w.MultiHeader(jute.MultiHeader{Type: op})
			answer(w)
		})
	}
	return func(w *jute.Writer) {
		*w = slices.Grow(*w, c.answerBytes)
		for _, part := range parts {
			part(w)
		}
		w.MultiHeader(jute.MultiHeader{Type: jute.OpError, Done: true, Err: -1})
	}, jute.OK
}

func (c *conn) whoAmI(w *jute.Writer) {
	ids := *c.ids.Load()
	w.Int(int32(len(ids)))
	for _, id := range ids {
		w.String(id.Scheme)
		user := id.ID
		if id.Scheme == "digest" {
			user, _, _ = strings.Cut(user, ":")
		}
		w.String(user)
	}
}
