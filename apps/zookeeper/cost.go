package zookeeper

import (
	"strings"

	"ledgerd/apps"
	"ledgerd/apps/kit/share"
	"ledgerd/apps/zookeeper/jute"
)

// Limits that keep the deletion of any node within the budget of a command, and the check of a
// permission cheap. ZooKeeper has none of them.
const (
	maxPathBytes = 64 << 10
	maxDepth     = 256
	maxACLBytes  = 64 << 10 // as aclSize counts, after the scheme auth is expanded
	maxIDs       = 64       // of a client
	maxIDBytes   = 8 << 10  // of all of them
)

// maxSessions bounds the sessions of a network without SessionsParam, and of an import. They do not count for
// the quota, because a client needs one to delete nodes.
const maxSessions = 1 << 18

// maxParts bounds a multi request in an atomic commit, and under OldestRules. Their budget pays for no more.
const maxParts = 1 << 14

// maxServers bounds the nodes with clients. Only a lying member reaches it.
const maxServers = 1024

// Costs in steps, beside the bytes.
const (
	requestSteps = 2
	changeSteps  = 3  // of a node in memory
	storeSteps   = 10 // of a node or a session, once in an entry
)

// The memory of a node and of an entry of its ACL, beside their strings and data.
const (
	nodeOverhead = 384
	aclOverhead  = 48
)

// size returns what the quota counts for a node.
func (n *node) size(path string) int { return nodeOverhead + len(path) + len(n.data) + aclSize(n.acl) }

func aclSize(acl []jute.ACL) (bytes int) {
	for _, a := range acl {
		bytes += aclOverhead + len(a.ID.Scheme) + len(a.ID.ID)
	}
	return bytes
}

// ValidIDs reports whether a client may have these ids. Each of its commands carries them.
func ValidIDs(ids []jute.ID) bool {
	bytes := 0
	for _, id := range ids {
		bytes += len(id.Scheme) + len(id.ID)
	}
	return len(ids) <= maxIDs && bytes <= maxIDBytes
}

// Size implements apps.Sized. It is about the memory of the nodes.
func (s *Store) Size() int64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.mu.size
}

// pay charges the meter. The limits bound the work of one operation, so an operation goes on after
// an error, and run undoes it.
func (t *transaction) pay(steps, bytes int) { _ = t.meter.Charge(steps, bytes) }

// payChange pays for a change of a node. The entry stores each changed node once.
func (t *transaction) payChange(path string, n *node) {
	t.pay(changeSteps+len(n.acl)/32, len(path))
	if _, again := t.touched[path]; !again {
		t.pay(storeSteps, 2*n.size(path))
	}
}

// payPath pays for a walk from a node to the root, as quotas and recursive watches make it.
func (t *transaction) payPath(path string) {
	depth := strings.Count(path, "/")
	t.pay(depth/4, len(path)*(2+depth/8))
}

// permits is Permits for the client.
func (t *transaction) permits(n *node, perms int32) bool {
	t.pay(0, aclSize(n.acl)*(1+len(t.ids)))
	return Permits(n.acl, perms, t.ids)
}

// longRequest is the length from which on a node tries each request before it proposes it.
const longRequest = 4 << 10

// needsMore reports whether the transaction has exceeded its budget, and could have a larger one.
func (t *transaction) needsMore() bool { return t.meter.Err() != nil && !t.large && !t.old }

// A Trial is a request that a node tries on its own tree. Check has accepted the request.
type Trial struct {
	From    share.Sender
	Session int64
	IDs     []jute.ID
	Op      jute.Op
	Record  []byte
	Quota   int64
	Large   bool // the request has the budget of Batch.Large
}

// A Refusal is the result of a Trial that has failed.
type Refusal struct {
	Result
	Param string // the parameter that has caused it, if any
}

// Try returns nil unless this node's tree refuses a request now. It finds all refusals for rights or the
// quota, and all refusals of long requests.
func (s *Store) Try(r Trial) *Refusal {
	if r.Op == jute.OpCloseSession || !r.Large && len(r.Record) < longRequest && !s.doubtful(r.From, r.IDs, r.Op, r.Record, r.Quota) {
		return nil
	}
	b := apps.Batch{Commands: make([]apps.Command, 1)}
	b.SetMeters(r.Quota)
	version, meter := s.env.NewestRules(App), b.Commands[0].Meter
	if r.Large {
		segments := s.env.Segments()
		meter.Extend(rulesOf(version, s.env.Params(segments[len(segments)-1].Epoch)).budget)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	t := transaction{tree: s.mu.tree, old: version == OldestRules, large: r.Large, meter: meter, sender: r.From, session: r.Session, ids: r.IDs}
	result := t.request(r.Op, r.Record)
	t.rollBack()
	t.untouch()
	if result.Err == jute.OK && (len(result.Multi) == 0 || result.Multi[0].Op != jute.OpError) {
		return nil
	}
	result.Large = t.needsMore()
	return &Refusal{result, meter.RefusedBy()}
}

// doubtful reports whether a small request may lack a permission or space. It only reads.
func (s *Store) doubtful(from share.Sender, ids []jute.ID, op jute.Op, record []byte, quota int64) bool {
	parts := []jute.Change{{Op: op, Path: jute.NewReader(record).String()}}
	if op == jute.OpMulti {
		parts, _ = jute.NewReader(record).Changes()
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, c := range parts {
		path, perms := c.Path, int32(jute.PermCreate)
		switch c.Op {
		case jute.OpSetData:
			perms = jute.PermWrite
		case jute.OpSetACL:
			perms = jute.PermAdmin
		case jute.OpCheck:
			perms = jute.PermRead
		case jute.OpDelete:
			perms = jute.PermDelete
			fallthrough
		default:
			path, _, _ = split(path)
		}
		if n := s.mu.get(path); n != nil && !Permits(n.acl, perms, ids) {
			return true
		}
	}
	return !s.mu.shares.Allows(from, int64(len(parts)*nodeOverhead+longRequest), s.mu.size, quota)
}
