package zookeeper

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"ledgerd/apps/kit/importer"
	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
)

// The commands in the log. Their fields are encoded as in ZooKeeper's protocol.
//
//	open     1 | session | timeout, milliseconds int | secret 16 | server | connection
//	attach   2 | session | secret 16 | server | connection
//	request  3 | session | connection | ids: vector | vector of (type int, record buffer)
//	renew    4 | server | shortest timeout, milliseconds int | vector of (session, connection,
//	             milliseconds since the client was heard of int; -1: a moment ago)
//	part     5 | ids: vector | vector of (path, mzxid long) | multi request buffer
//	large    6 | as request, with exactly one request
//
// A session, a server and a connection are longs that the node has drawn at random.
const (
	commandOpen = iota + 1
	commandAttach
	commandRequest
	commandRenew
	commandPart  // only in an atomic commit
	commandLarge // not under OldestRules
)

// OpenSession returns a command that begins a session. Its result is a bool: false if there is a
// session with this id, or there are too many.
func OpenSession(session int64, timeout time.Duration, secret Secret, server, conn uint64) []byte {
	w := jute.Writer{commandOpen}
	w.Long(session)
	w.Int(int32(timeout.Milliseconds()))
	w = append(w, secret[:]...)
	w.Long(int64(server))
	w.Long(int64(conn))
	return w
}

// AttachSession returns a command that gives a session to another connection. Later requests of the
// earlier connection are refused. The result is the session's timeout, 0 if the session is gone or
// the secret is wrong.
func AttachSession(session int64, secret Secret, server, conn uint64) []byte {
	w := jute.Writer{commandAttach}
	w.Long(session)
	w = append(w, secret[:]...)
	w.Long(int64(server))
	w.Long(int64(conn))
	return w
}

// A Batch collects requests of a session that change the tree. They are applied in their order.
type Batch struct {
	w     jute.Writer
	count int // position of the number of requests in w
	n     uint32
}

// NewBatch returns an empty Batch. ids identify the client.
func NewBatch(session int64, conn uint64, ids []jute.ID) *Batch {
	w := jute.Writer{commandRequest}
	w.Long(session)
	w.Long(int64(conn))
	writeIDs(&w, ids)
	b := &Batch{count: len(w)}
	w.Int(0)
	b.w = w
	return b
}

// Add adds a request. The caller may change record afterwards.
func (b *Batch) Add(op jute.Op, record []byte) {
	b.w.Int(int32(op))
	b.w.Buffer(record)
	b.n++
}

// Len returns the length of the command.
func (b *Batch) Len() int { return len(b.w) }

// Command returns the command. Its result is a []Result for the requests that its budget has paid
// for, at least one.
func (b *Batch) Command() []byte {
	binary.BigEndian.PutUint32(b.w[b.count:], b.n)
	return b.w
}

// Large is Command for one request with Result.Large. The command has the budget of the parameter write_budget.
func (b *Batch) Large() []byte { return append([]byte{commandLarge}, b.Command()[1:]...) }

// IsLarge implements apps.Kind.Large.
func IsLarge(command []byte) bool { return len(command) > 0 && command[0] == commandLarge }

// Record returns the record of a request in the batch.
func (b *Batch) Record(index int) (record []byte) {
	r := jute.NewReader(b.w[b.count+4:])
	for range index + 1 {
		_, record = r.Int(), r.Buffer()
	}
	return record
}

// Part returns a command with the requests in [from, to).
func (b *Batch) Part(from, to int) []byte {
	part, r := Batch{w: slices.Clone(b.w[:b.count+4]), count: b.count}, jute.NewReader(b.w[b.count+4:])
	for i := range to {
		if op, record := jute.Op(r.Int()), r.Buffer(); i >= from {
			part.Add(op, record)
		}
	}
	return part.Command()
}

// Heard says when a server last heard from a client.
type Heard struct {
	Session int64
	Conn    uint64
	Ago     time.Duration // -1: a moment ago
}

// MaxHeard is the most changes in a command of Renew that its budget pays for.
const MaxHeard = 4096

// Renew returns a command that keeps the sessions of a server alive for RenewalSpan(shortest). changes
// has the clients that have become quiet, or are back. The result is a bool: false if the server was
// taken for dead. All of its clients are then quiet, until changes of a later command has them.
func Renew(server uint64, shortest time.Duration, changes []Heard) []byte {
	w := jute.Writer{commandRenew}
	w.Long(int64(server))
	w.Int(int32(shortest.Milliseconds()))
	w.Int(int32(len(changes)))
	for _, c := range changes {
		w.Long(c.Session)
		w.Long(int64(c.Conn))
		if c.Ago < 0 {
			w.Int(-1)
		} else {
			w.Int(int32(c.Ago.Milliseconds()))
		}
	}
	return w
}

// Check returns a jute.ErrMalformed unless record encodes a request that changes the tree.
func Check(op jute.Op, record []byte) error {
	r := jute.NewReader(record)
	switch op {
	case jute.OpCloseSession:
		return nil
	case jute.OpMulti:
		_, err := r.Changes()
		return err
	}
	_, err := r.Change(op)
	return err
}

func writeIDs(w *jute.Writer, ids []jute.ID) {
	w.Int(int32(len(ids)))
	for _, id := range ids {
		w.ID(id)
	}
}

// readIDs returns ids for ValidIDs.
func readIDs(r *jute.Reader) []jute.ID {
	ids := make([]jute.ID, min(r.Count(8), maxIDs+1))
	for i := range ids {
		ids[i] = r.ID()
	}
	return ids
}

// permitted returns the ids that a node may give its client. A restricted node has no superuser.
func permitted(ids []jute.ID, restricted bool) []jute.ID {
	return slices.DeleteFunc(ids, func(id jute.ID) bool { return restricted && id.Scheme == schemeSuper })
}

func readSecret(r *jute.Reader) (s Secret) {
	copy(s[:], r.Bytes(len(s)))
	return s
}

// Describe returns a line for people about a command. It shows paths but no data.
func Describe(command []byte) string {
	if len(command) == 0 {
		return "invalid command"
	}
	if importer.IsCommand(command) {
		return importer.Describe(command)
	}
	r := jute.NewReader(command[1:])
	switch command[0] {
	case commandOpen:
		return fmt.Sprintf("open session %x", uint64(r.Long()))
	case commandAttach:
		return fmt.Sprintf("reconnect session %x", uint64(r.Long()))
	case commandRenew:
		return fmt.Sprintf("heartbeat of server %x", uint64(r.Long()))
	case commandRequest, commandLarge:
		session, _ := r.Long(), r.Long()
		for range r.Count(8) {
			r.ID()
		}
		n := r.Count(8)
		if r.Err() != nil {
			break
		} else if n == 0 {
			return "check of containers"
		}
		line := DescribeRequest(session, jute.Op(r.Int()), r.Buffer())
		if n > 1 {
			line += fmt.Sprintf(", and %d more", n-1)
		}
		return line
	}
	return "invalid command"
}

// Urgency implements apps.Kind.Urgency. A deletion needs a session that stays alive. A reconnection is
// only upkeep, because each refused write causes one.
func Urgency(command []byte) consensus.Urgency {
	if len(command) == 0 {
		return consensus.Ordinary
	}
	switch r := jute.NewReader(command[1:]); command[0] {
	case commandOpen, commandRenew:
		return consensus.Cure
	case commandAttach:
		return consensus.Upkeep
	case commandRequest, commandLarge:
		_, _, _ = r.Long(), r.Long(), readIDs(r)
		urgency := consensus.Cure
		for range r.Count(8) {
			urgency = min(urgency, requestUrgency(jute.Op(r.Int()), r.Buffer()))
		}
		if r.Err() == nil {
			return urgency
		}
	}
	return consensus.Ordinary
}

func requestUrgency(op jute.Op, record []byte) consensus.Urgency {
	switch op {
	case jute.OpDelete, jute.OpSetACL, jute.OpCloseSession:
		return consensus.Cure
	case jute.OpError: // stands for a refused request
		return consensus.Upkeep
	case jute.OpMulti:
		parts, err := jute.NewReader(record).Changes()
		if err == nil && !slices.ContainsFunc(parts, func(c jute.Change) bool { return c.Op != jute.OpDelete && c.Op != jute.OpCheck }) {
			return consensus.Cure
		}
	}
	return consensus.Ordinary
}

var verbs = map[jute.Op]string{
	jute.OpCreate: "create", jute.OpCreate2: "create", jute.OpCreateContainer: "create", jute.OpCreateTTL: "create",
	jute.OpDelete: "delete", jute.OpSetData: "set", jute.OpSetACL: "set ACL of", jute.OpCheck: "check",
}

// DescribeRequest is Describe for one request of a session.
func DescribeRequest(session int64, op jute.Op, record []byte) string {
	r := jute.NewReader(record)
	verb := verbs[op]
	switch {
	case op == jute.OpCloseSession:
		return fmt.Sprintf("close session %x", uint64(session))
	case op == jute.OpMulti:
		parts, _ := r.Changes()
		return fmt.Sprintf("transaction of %d operations", len(parts))
	case verb == "":
		return "invalid command"
	}
	return fmt.Sprintf("%s %q", verb, r.String())
}

// Outcome implements apps.Kind.Outcome. It has ZooKeeper's error codes.
func Outcome(result any) string {
	switch r := result.(type) {
	case bool:
		return fmt.Sprint("accepted: ", r)
	case []Result:
		var codes []jute.Code
		for _, one := range r {
			codes = append(codes, one.Err)
			for _, part := range one.Multi {
				codes = append(codes, part.Err)
			}
		}
		return fmt.Sprint("codes ", slices.Compact(codes))
	}
	return "done"
}
