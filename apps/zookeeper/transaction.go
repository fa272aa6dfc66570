package zookeeper

import (
	"fmt"
	"slices"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/diskstate"
	"ledgerd/apps/kit/share"
	"ledgerd/apps/zookeeper/jute"
)

// A Result is what Apply returns for a request.
type Result struct {
	Op    jute.Op
	Zxid  int64 // 0 for the parts of a multi request, and if the session is not the client's
	Err   jute.Code
	Path  string // of a new node
	Stat  jute.Stat
	Multi []Result // of the parts of a multi request
	Panic error    // the cause of a jute.SystemError
	// Large means that the request exceeds the budget of an ordinary command. It has had no effect and has no
	// zxid. The node sends it again with Batch.Large.
	Large bool
}

// A transaction changes the tree for one request. Its changes have the same zxid.
type transaction struct {
	*tree
	meter   *apps.Meter
	policy  *access.Policy
	sender  share.Sender
	zxid    int64
	unix    int64         // milliseconds, of the entry
	now     time.Duration // on the log's clock
	session int64
	ids     []jute.ID // of the client
	old     bool      // as in rules
	large   bool      // the meter has the budget of a large request

	events []event
	undo   []func()
}

// request performs a request that changes nodes, completely or not at all.
func (t *transaction) request(op jute.Op, record []byte) (result Result) {
	defer func() {
		if cause := recover(); cause != nil {
			result = Result{Op: op, Err: jute.SystemError, Panic: apps.Panic{Value: cause}}
		}
		if result.Err != jute.OK {
			t.rollBack()
		}
	}()
	if t.meter.Charge(0, 3*len(record)) != nil {
		return Result{Op: op, Err: jute.BadArguments}
	}
	r := jute.NewReader(record)
	if op == jute.OpMulti {
		if parts, err := r.Changes(); err == nil && (!t.old || len(parts) <= maxParts) {
			t.pay(len(parts), 0)
			return Result{Op: op, Multi: t.multi(parts)}
		}
	} else if c, err := r.Change(op); err == nil {
		return t.run(c)
	}
	return Result{Op: op, Err: jute.MarshallingError}
}

// run performs a request for one node. After an error, the caller rolls the transaction back.
func (t *transaction) run(c jute.Change) Result {
	r, before := Result{Op: c.Op}, t.size
	t.pay(requestSteps+len(c.ACL), 0)
	if !allows(t.policy, c) {
		return Result{Op: c.Op, Err: jute.NoAuth}
	}
	switch c.Op {
	case jute.OpCreate, jute.OpCreate2, jute.OpCreateContainer, jute.OpCreateTTL:
		r.Path, r.Stat, r.Err = t.create(c)
	case jute.OpDelete:
		r.Err = t.delete(c)
	case jute.OpSetData:
		r.Stat, r.Err = t.setData(c)
	case jute.OpSetACL:
		r.Stat, r.Err = t.setACL(c)
	case jute.OpCheck:
		r.Err = t.check(c)
	default:
		r.Err = jute.MarshallingError
	}
	switch {
	case t.meter.Err() != nil:
		if t.large {
			t.meter.Refuse(budgetParam)
		}
		return Result{Op: c.Op, Err: jute.BadArguments}
	case r.Err == jute.OK && c.Op != jute.OpDelete && t.size > before && (!t.shares.Allows(t.sender, 0, t.size, t.meter.Quota()) || t.size > diskstate.MaxSize):
		t.meter.Refuse(apps.QuotaParam)
		return Result{Op: c.Op, Err: jute.QuotaExceeded}
	}
	return r
}

// multi performs all parts of a request or, if one fails, none.
func (t *transaction) multi(parts []jute.Change) []Result {
	results := make([]Result, len(parts))
	for i, c := range parts {
		if t.old && c.Op == jute.OpCreate2 {
			c.Op = jute.OpCreate // as in ZooKeeper 3.8, the answer has no stat
		}
		if results[i] = t.run(c); results[i].Err == jute.OK {
			continue
		}
		t.rollBack()
		for j := range results {
			switch {
			case j < i:
				results[j] = Result{Op: jute.OpError}
			case j == i:
				results[j] = Result{Op: jute.OpError, Err: results[i].Err}
			default:
				results[j] = Result{Op: jute.OpError, Err: jute.RuntimeInconsistency}
			}
		}
		break
	}
	return results
}

func (t *transaction) rollBack() {
	for _, v := range slices.Backward(t.undo) {
		v()
	}
	t.undo, t.events = nil, nil
}

// change lets f change a node, whose old numbers come back if the transaction fails.
func (t *transaction) change(path string, n *node, f func()) {
	before, data, acl, changed, holder := n.stat, n.data, n.acl, n.changed, n.holder
	t.payChange(path, n)
	_, again := t.touched[path]
	t.touch(path)
	size := n.size(path)
	if f(); t.large && !again { // the entry holds several copies of the data in memory, also of unchanged data
		t.pay(0, 6*len(n.data))
	}
	t.bytes += int64(len(n.data) - len(data))
	if t.resize(holder, n.size(path)-size); n.size(path) > size {
		t.give(path, n, t.sender.Holder)
	}
	t.undo = append(t.undo, func() {
		t.bytes -= int64(len(n.data) - len(data))
		t.give(path, n, holder)
		t.resize(holder, size-n.size(path))
		n.stat, n.data, n.acl, n.changed = before, data, acl, changed
	})
}

// give counts a node for another holder.
func (t *tree) give(path string, n *node, to share.Holder) {
	if n.holder != to {
		t.resize(n.holder, -n.size(path))
		t.resize(to, n.size(path))
		n.holder = to
	}
}

func (t *transaction) create(c jute.Change) (path string, s jute.Stat, code jute.Code) {
	owner, code := t.owner(c)
	if code != jute.OK {
		return "", s, code
	}
	path = c.Path
	above, _, ok := split(path)
	if !ok {
		return "", s, jute.BadArguments
	}
	acl, ok := t.expand(c.ACL)
	if !ok {
		return "", s, jute.InvalidACL
	}
	parent := t.get(above)
	if parent == nil {
		return "", s, jute.NoNode
	}
	if !t.permits(parent, jute.PermCreate) {
		return "", s, jute.NoAuth
	}
	if sequential(c.Mode) {
		path += fmt.Sprintf("%010d", parent.Created)
	}
	switch {
	case !validPath(path):
		return "", s, jute.BadArguments
	case t.nodes[path] != nil:
		return "", s, jute.NodeExists
	case parent.ephemeral():
		return "", s, jute.NoChildrenForEphemerals
	}
	n := &node{data: slices.Clone(c.Data), acl: acl, holder: t.sender.Holder, changed: t.now, Czxid: t.zxid, Mzxid: t.zxid, Pzxid: t.zxid, Ctime: t.unix, Mtime: t.unix, Owner: owner}
	t.change(orRoot(above), parent, func() { parent.Created, parent.Pzxid = parent.Created+1, t.zxid })
	t.payChange(path, n)
	t.touch(path)
	t.add(path, n)
	t.undo = append(t.undo, func() { t.remove(path) })
	t.countAll(path)
	t.count(path, 1, len(n.data))
	t.events = append(t.events, event{nodeCreated, path, acl}, event{nodeChildrenChanged, orRoot(above), parent.acl})
	return path, n.Stat(), jute.OK
}

func sequential(mode int32) bool {
	return mode == jute.PersistentSequential || mode == jute.EphemeralSequential || mode == jute.PersistentSequentialTTL
}

// expand is expandACL for the client.
func (t *transaction) expand(acl []jute.ACL) ([]jute.ACL, bool) {
	all, ok := expandACL(acl, t.ids)
	t.pay(min(len(acl)*len(t.ids), maxACLBytes/aclOverhead)/4, 2*aclSize(all))
	if t.large { // the transaction keeps the ACLs of deleted nodes too, which no quota bounds
		t.pay(0, 6*aclSize(all))
	}
	return all, ok
}

// owner returns the owner of a new node. The type of the request decides whether it is a container.
func (t *transaction) owner(c jute.Change) (int64, jute.Code) {
	lives := c.Mode == jute.PersistentTTL || c.Mode == jute.PersistentSequentialTTL
	switch {
	case c.Mode < jute.Persistent || c.Mode > jute.PersistentSequentialTTL,
		lives && (c.TTL <= 0 || c.TTL > maxTTL), !lives && c.TTL >= 0:
		return 0, jute.BadArguments
	case lives:
		return ttlOwner | c.TTL, jute.OK
	case c.Op == jute.OpCreateContainer:
		return containerOwner, jute.OK
	case c.Mode == jute.Ephemeral, c.Mode == jute.EphemeralSequential:
		return t.session, jute.OK
	}
	return 0, jute.OK
}

func (t *transaction) delete(c jute.Change) jute.Code {
	above, _, ok := split(c.Path)
	if !ok || isSpecial(c.Path) {
		return jute.BadArguments
	}
	parent := t.get(above)
	if parent == nil {
		return jute.NoNode
	}
	if !t.permits(parent, jute.PermDelete) {
		return jute.NoAuth
	}
	n := t.nodes[c.Path]
	switch {
	case n == nil:
		return jute.NoNode
	case c.Version != -1 && c.Version != n.Version:
		return jute.BadVersion
	case n.children.len() > 0:
		return jute.NotEmpty
	}
	t.drop(c.Path)
	return jute.OK
}

// drop removes a node without children.
func (t *transaction) drop(path string) {
	above, _, _ := split(path)
	parent, n := t.get(above), t.nodes[path]
	t.change(orRoot(above), parent, func() { parent.Pzxid = t.zxid })
	t.pay(changeSteps+storeSteps, 0)
	t.touch(path)
	t.remove(path)
	t.undo = append(t.undo, func() { t.add(path, n) })
	t.count(path, -1, -len(n.data))
	t.events = append(t.events, event{nodeDeleted, path, n.acl}, event{nodeChildrenChanged, orRoot(above), parent.acl})
}

// find returns a node for which the client has one of the permissions.
func (t *transaction) find(path string, perms int32) (*node, jute.Code) {
	if !validPath(path) {
		return nil, jute.BadArguments
	}
	n := t.nodes[path]
	if n == nil {
		return nil, jute.NoNode
	}
	if !t.permits(n, perms) {
		return nil, jute.NoAuth
	}
	return n, jute.OK
}

// next returns the version after a change. It skips -1, which in a request means any version (ZOOKEEPER-4743).
func (t *transaction) next(version int32) int32 {
	if version == -2 && !t.old {
		return 0
	}
	return version + 1
}

func (t *transaction) setData(c jute.Change) (s jute.Stat, code jute.Code) {
	n, code := t.find(c.Path, jute.PermWrite)
	if code != jute.OK {
		return s, code
	}
	if c.Version != -1 && c.Version != n.Version {
		return s, jute.BadVersion
	}
	t.count(c.Path, 0, len(c.Data)-len(n.data))
	t.change(c.Path, n, func() {
		n.data, n.changed = slices.Clone(c.Data), t.now // the tree must not keep the whole record
		n.Version, n.Mzxid, n.Mtime = t.next(n.Version), t.zxid, t.unix
	})
	t.events = append(t.events, event{nodeDataChanged, c.Path, n.acl})
	return n.Stat(), jute.OK
}

func (t *transaction) setACL(c jute.Change) (s jute.Stat, code jute.Code) {
	if !validPath(c.Path) {
		return s, jute.BadArguments
	}
	acl, ok := t.expand(c.ACL)
	if !ok {
		return s, jute.InvalidACL
	}
	n, code := t.find(c.Path, jute.PermAdmin)
	if code != jute.OK {
		return s, code
	}
	if c.Version != -1 && c.Version != n.Aversion {
		return s, jute.BadVersion
	}
	t.change(c.Path, n, func() { n.acl, n.Aversion = acl, t.next(n.Aversion) })
	return n.Stat(), jute.OK
}

func (t *transaction) check(c jute.Change) jute.Code {
	n, code := t.find(c.Path, jute.PermRead)
	if code == jute.OK && c.Version != -1 && c.Version != n.Version {
		return jute.BadVersion
	}
	return code
}
