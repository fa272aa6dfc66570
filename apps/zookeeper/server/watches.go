package server

import (
	"fmt"

	"ledgerd/apps/zookeeper"
	"ledgerd/apps/zookeeper/jute"
)

// watchTypes has the modes that each type in OpCheckWatches and OpRemoveWatches means. As in ZooKeeper
// 3.9, the watches of a session at one path are independent (ZOOKEEPER-4466, 4471 and 4472).
var watchTypes = map[int32][]zookeeper.WatchMode{
	1: {zookeeper.WatchChildren},
	2: {zookeeper.WatchData},
	3: {zookeeper.WatchChildren, zookeeper.WatchData, zookeeper.WatchPersistent, zookeeper.WatchRecursive},
	4: {zookeeper.WatchPersistent},
	5: {zookeeper.WatchRecursive},
}

// watch adds a watch if there is memory for it. Clients expect no event after an error.
func (c *conn) watch(v zookeeper.View, path string, mode zookeeper.WatchMode) jute.Code {
	if v.Watch(path, mode); c.chargeWatches(v) != nil {
		v.Unwatch(path, mode)
		return jute.Throttled
	}
	return jute.OK
}

// chargeWatches makes the reservation of the watches agree with them. It logs the first refusal of each
// connection.
func (c *conn) chargeWatches(v zookeeper.View) error {
	err := c.watches.Resize(v.WatchBytes())
	if err != nil {
		c.stats.refusedWatches.Add(1)
		c.warned.Do(func() {
			c.site.Logger.Warn("no memory for further watches; raise node.memory", "client", c.RemoteAddr().String(),
				"session", fmt.Sprintf("%#x", c.session), "watches", v.Watches(), "bytes", c.watches.Size(), "err", err)
		})
	}
	return err
}

// setWatches restores the watches that the client had on an earlier connection. Without memory the
// connection ends, because clients ignore the answer and would wait for ever.
func (c *conn) setWatches(v zookeeper.View, op jute.Op, r *jute.Reader) {
	const absent = 1 // the list of the nodes that did not exist
	zxid, lists := r.Long(), []zookeeper.WatchMode{zookeeper.WatchData, zookeeper.WatchData, zookeeper.WatchChildren}
	if op == jute.OpSetWatches2 {
		lists = append(lists, zookeeper.WatchPersistent, zookeeper.WatchRecursive)
	}
	for i, mode := range lists {
		for _, path := range r.Strings() {
			v.Rewatch(path, mode, i != absent, zxid)
			if err := c.chargeWatches(v); err != nil {
				c.out.abort(err)
				return
			}
		}
	}
}

func (c *conn) addWatch(v zookeeper.View, path string, mode int32) (answer func(*jute.Writer), code jute.Code) {
	switch mode {
	case 0:
		code = c.watch(v, path, zookeeper.WatchPersistent)
	case 1:
		code = c.watch(v, path, zookeeper.WatchRecursive)
	default:
		code = jute.MarshallingError
	}
	return func(w *jute.Writer) { w.Int(int32(jute.OK)) }, code
}

// eachWatch calls f for the modes of watches that a type means.
func eachWatch(path string, kind int32, f func(path string, mode zookeeper.WatchMode) bool) jute.Code {
	if watchTypes[kind] == nil {
		return jute.MarshallingError
	}
	code := jute.NoWatcher
	for _, mode := range watchTypes[kind] {
		if f(path, mode) {
			code = jute.OK
		}
	}
	return code
}
