package zookeeper

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"ledgerd/test/internal/zookeeper"
)

// A step of a script is a request of one of its sessions.
type step struct {
	session int
	text    string // for people
	op      zookeeper.Op
	body    func(p *player) zookeeper.Request

	eager bool // the session does not wait for the answer to the step before
}

func (s step) String() string {
	if s.eager {
		return fmt.Sprintf("session %d, without waiting: %s", s.session, s.text)
	}
	return fmt.Sprintf("session %d: %s", s.session, s.text)
}

// follows reports whether a step is sent before the answer to the step before it. ZooKeeper performs
// OpAuth out of order, and checks requests against the old ACL until OpSetACL is on its disk.
func (s step) follows(before step) bool {
	alone := []zookeeper.Op{opReconnect, opRenew, zookeeper.OpAuth}
	return s.eager && s.session == before.session && !slices.Contains(alone, s.op) && !slices.Contains(alone, before.op) && before.op != zookeeper.OpSetACL
}

// These steps are not requests.
const (
	opReconnect zookeeper.Op = -100 // the session moves to a new connection
	opRenew     zookeeper.Op = -101 // the session ends, and a new one takes its place
)

// sessions is the number of sessions of a script.
const sessions = 3

// A writer writes random steps. Few names make it likely that steps meet.
type writer struct {
	*rand.Rand
	session int // of the next step
}

func (w writer) script(steps int) []step {
	script := make([]step, steps)
	for i := range script {
		eager := w.IntN(3) != 0
		if !eager {
			w.session = w.IntN(sessions)
		}
		script[i] = w.step()
		script[i].session, script[i].eager = w.session, eager
	}
	return script
}

// pick returns one of some values.
func pick[T any](w writer, values ...T) T { return values[w.IntN(len(values))] }

// path returns a path below the root of the script.
func (w writer) path() string {
	return pick(w, "", "/a", "/a", "/a", "/b", "/b", "/a/c", "/a/c", "/a/c/d", "/b/e", "/a/n0000000000", "/a/n0000000001", "/b/n0000000002")
}

// anyPath returns a path, which is not valid in rare cases.
func (w writer) anyPath() string {
	if w.IntN(40) == 0 {
		return pick(w, "/a/", "/a//c", "/a/./c", "/a/../b", "/a\x00", "/a\u0001")
	}
	return w.path()
}

func (w writer) data() []byte {
	return pick(w, nil, []byte{}, []byte("one"), []byte("another"), []byte{0, 255, 128})
}

func (w writer) version() int32 { return pick[int32](w, -1, -1, -1, 0, 1, 2, -2) }

// acl returns a list of permissions. Most steps let everybody do everything, or little would happen.
func (w writer) acl() []zookeeper.ACL {
	if w.IntN(4) != 0 {
		return zookeeper.Open
	}
	return pick(w,
		[]zookeeper.ACL{{Permissions: 1, Scheme: "world", ID: "anyone"}},
		[]zookeeper.ACL{{Permissions: 31, Scheme: "auth", ID: ""}},
		[]zookeeper.ACL{{Permissions: 31, Scheme: "digest", ID: anna}, {Permissions: 1, Scheme: "world", ID: "anyone"}},
		[]zookeeper.ACL{{Permissions: 31, Scheme: "ip", ID: "127.0.0.1"}},
		[]zookeeper.ACL{{Permissions: 31, Scheme: "ip", ID: "10.0.0.0/8"}, {Permissions: 9, Scheme: "world", ID: "anyone"}},
		[]zookeeper.ACL{{Permissions: 31, Scheme: "digest", ID: "anna"}},
		[]zookeeper.ACL{{Permissions: 31, Scheme: "unknown", ID: "x"}},
		[]zookeeper.ACL{{Permissions: 31, Scheme: "world", ID: "someone"}},
		[]zookeeper.ACL{{Permissions: 31, Scheme: "world", ID: "anyone"}, {Permissions: 31, Scheme: "world", ID: "anyone"}},
		[]zookeeper.ACL{{Permissions: 31, Scheme: "sasl", ID: pick(w, "kafka", "a/b@C", "a@b@c", "a/b/c@D")}, {Permissions: 9, Scheme: "world", ID: "anyone"}},
		[]zookeeper.ACL{},
	)
}

// anna is the user "anna" with the password "secret", as access control lists have her.
const anna = "anna:Wap/fLaD11BLJBT+7fkDcVxaT7c="

// at is the body of a request that begins with a path.
func at(path string, rest func(zookeeper.Request) zookeeper.Request) func(*player) zookeeper.Request {
	return func(p *player) zookeeper.Request {
		r := zookeeper.Request(nil).Text(p.root + path)
		if rest != nil {
			r = rest(r)
		}
		return r
	}
}

func (w writer) step() step {
	switch n := w.IntN(100); {
	case n < 25:
		return w.create()
	case n < 35:
		return w.delete()
	case n < 45:
		return w.set()
	case n < 65:
		return w.read()
	case n < 70:
		path, acl, version := w.anyPath(), w.acl(), w.version()
		return step{text: fmt.Sprintf("setACL %q %v version %d", path, acl, version), op: zookeeper.OpSetACL,
			body: at(path, func(r zookeeper.Request) zookeeper.Request { return r.ACL(acl).Int(version) })}
	case n < 80:
		return w.multi()
	case n < 84:
		auth := pick(w, "anna:secret", "anna:wrong", "bert:secret")
		return step{text: "auth digest " + auth, op: zookeeper.OpAuth,
			body: func(*player) zookeeper.Request {
				return zookeeper.Request(nil).Int(0).Text("digest").Buffer([]byte(auth))
			}}
	case n < 94:
		return w.watch()
	case n < 97:
		return step{text: "reconnect", op: opReconnect}
	default:
		return step{text: "end, and begin a new session", op: opRenew}
	}
}

// These are the modes of new nodes.
var modes = []string{"persistent", "ephemeral", "sequential", "ephemeral sequential", "container", "with TTL", "sequential with TTL"}

func (w writer) create() step {
	path, data, acl, mode := w.anyPath(), w.data(), w.acl(), pick(w, 0, 0, 0, 0, 1, 1, 2, 3, 4, 5, 6)
	op := pick(w, zookeeper.OpCreate, zookeeper.OpCreate2)
	if mode == 2 || mode == 3 || mode == 6 {
		path = pick(w, "/a/n", "/b/n", "/a/", "/n")
	}
	switch {
	case mode == 4:
		op = zookeeper.OpCreateContainer
		path = pick(w, "/a/c/d", "/b/e") // without children, as servers delete an empty container some time later
	case mode > 4:
		op = zookeeper.OpCreateTTL
	}
	ttl := pick[int64](w, 3_600_000, 3_600_000, 3_600_000, 0, -1)
	text := fmt.Sprintf("create (%d) %q %q %v, %s", op, path, data, acl, modes[mode])
	if mode > 4 {
		text += fmt.Sprint(" ", ttl)
	}
	return step{text: text, op: op, body: at(path, func(r zookeeper.Request) zookeeper.Request {
		r = r.Buffer(data).ACL(acl).Int(int32(mode))
		if mode > 4 {
			r = r.Long(ttl)
		}
		return r
	})}
}

func (w writer) delete() step {
	path, version := w.anyPath(), w.version()
	return step{text: fmt.Sprintf("delete %q version %d", path, version), op: zookeeper.OpDelete,
		body: at(path, func(r zookeeper.Request) zookeeper.Request { return r.Int(version) })}
}

func (w writer) set() step {
	path, data, version := w.anyPath(), w.data(), w.version()
	return step{text: fmt.Sprintf("set %q %q version %d", path, data, version), op: zookeeper.OpSetData,
		body: at(path, func(r zookeeper.Request) zookeeper.Request { return r.Buffer(data).Int(version) })}
}

// watched are the reads that can leave a watch.
var watched = map[zookeeper.Op]string{
	zookeeper.OpGetData: "get", zookeeper.OpExists: "exists", zookeeper.OpGetChildren: "getChildren", zookeeper.OpGetChildren2: "getChildren2",
}

func (w writer) read() step {
	path := w.anyPath()
	op := pick(w, zookeeper.OpGetData, zookeeper.OpExists, zookeeper.OpGetChildren, zookeeper.OpGetChildren2,
		zookeeper.OpGetData, zookeeper.OpExists, zookeeper.OpGetChildren, zookeeper.OpGetChildren2,
		zookeeper.OpGetACL, zookeeper.OpGetEphemerals, zookeeper.OpCountAllChildren, zookeeper.OpWhoAmI)
	if name, ok := watched[op]; ok {
		watch := w.IntN(2) == 0
		return step{text: fmt.Sprintf("%s %q, watch: %v", name, path, watch), op: op,
			body: at(path, func(r zookeeper.Request) zookeeper.Request { return r.Bool(watch) })}
	}
	if op == zookeeper.OpWhoAmI {
		return step{text: "whoAmI", op: op, body: func(*player) zookeeper.Request { return nil }}
	}
	name := map[zookeeper.Op]string{zookeeper.OpGetACL: "getACL", zookeeper.OpGetEphemerals: "getEphemerals", zookeeper.OpCountAllChildren: "countAllChildren"}[op]
	return step{text: fmt.Sprintf("%s %q", name, path), op: op, body: at(path, nil)}
}

// multi writes a transaction, or several reads at once.
func (w writer) multi() step {
	op, kinds := zookeeper.OpMulti, []func() step{w.create, w.create, w.delete, w.set, w.check}
	if w.IntN(4) == 0 {
		op, kinds = zookeeper.OpMultiRead, []func() step{w.get, w.children}
	}
	parts := make([]step, w.IntN(4))
	texts := make([]string, len(parts))
	for i := range parts {
		parts[i] = pick(w, kinds...)()
		texts[i] = parts[i].text
	}
	return step{text: fmt.Sprintf("multi (%d) [%s]", op, strings.Join(texts, "; ")), op: op, body: func(p *player) (r zookeeper.Request) {
		for _, part := range parts {
			r = append(r.Int(int32(part.op)).Bool(false).Int(-1), part.body(p)...)
		}
		return r.Int(-1).Bool(true).Int(-1)
	}}
}

func (w writer) check() step {
	path, version := w.path(), w.version()
	return step{text: fmt.Sprintf("check %q version %d", path, version), op: zookeeper.OpCheck,
		body: at(path, func(r zookeeper.Request) zookeeper.Request { return r.Int(version) })}
}

func (w writer) get() step {
	path := w.path()
	return step{text: fmt.Sprintf("get %q", path), op: zookeeper.OpGetData,
		body: at(path, func(r zookeeper.Request) zookeeper.Request { return r.Bool(false) })}
}

func (w writer) children() step {
	s := w.get()
	s.text, s.op = strings.Replace(s.text, "get", "getChildren", 1), zookeeper.OpGetChildren
	return s
}

// watch adds, removes or checks watches, or restores the watches of an earlier connection.
func (w writer) watch() step {
	path := w.path()
	switch w.IntN(4) {
	case 0, 2:
		mode := pick[int32](w, 0, 0, 1, 1, 2)
		return step{text: fmt.Sprintf("addWatch %q, %s", path, []string{"persistent", "recursive", "an unknown mode"}[mode]), op: zookeeper.OpAddWatch,
			body: at(path, func(r zookeeper.Request) zookeeper.Request { return r.Int(mode) })}
	case 1:
		kind := pick[int32](w, 1, 2, 3, 4, 5)
		op := pick(w, zookeeper.OpRemoveWatches, zookeeper.OpCheckWatches)
		return step{text: fmt.Sprintf("watches (%d) %q of kind %d", op, path, kind), op: op,
			body: at(path, func(r zookeeper.Request) zookeeper.Request { return r.Int(kind) })}
	}
	lists := make([][]string, pick(w, 3, 5)) // for data, existence, children; persistent, recursive
	for i := range lists {
		if w.IntN(2) == 0 {
			lists[i] = []string{w.path()}
		}
	}
	back := w.IntN(5) // how many of the last changes the session has not seen
	op := zookeeper.OpSetWatches
	if len(lists) == 5 {
		op = zookeeper.OpSetWatches2
	}
	return step{text: fmt.Sprintf("setWatches %q as of %d changes ago", lists, back), op: op, body: func(p *player) zookeeper.Request {
		r := zookeeper.Request(nil).Long(p.before(back))
		for _, list := range lists {
			var paths []string
			for _, path := range list {
				paths = append(paths, p.root+path)
			}
			r = r.Texts(paths)
		}
		return r
	}}
}
