package topics

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kerr"

	"ledgerd/apps"
	"ledgerd/apps/kit/share"
	"ledgerd/consensus"
)

// An Op is an atomic change of the state, such as a *Produce (invariant 2). A command in the log is
// empty, or has the client's name and a list of operations:
//
//	client | kind | fields | kind | fields | …      kind indexes kinds; codec has the encoding
type Op interface {
	// apply checks the operation, charges the meter, and only then changes the state.
	apply(m *machine, r *Result) error
}

// oldKinds is the number of kinds that OldestRules know.
const oldKinds = 19

// kinds has the types of operations. Their order is a part of the log's format.
func kinds() []Op {
	return []Op{
		(*Produce)(nil), (*CreateTopic)(nil), (*DeleteTopic)(nil), (*AddPartitions)(nil), (*Configure)(nil), (*DeleteRecords)(nil),
		(*InitProducer)(nil), (*AddToTransaction)(nil), (*CommitInTransaction)(nil), (*EndTransaction)(nil),
		(*Join)(nil), (*Assign)(nil), (*Leave)(nil), (*renew)(nil), (*Commit)(nil), (*DeleteOffsets)(nil), (*DeleteGroup)(nil),
		(*rewrite)(nil), (*finishCleaning)(nil),
		(*subscribe)(nil), (*retarget)(nil), (*reconcile)(nil),
	}
}

// maxOps bounds the operations of a command, and maxClientBytes the client's name.
const maxOps, maxClientBytes = 512, 128

// A large command is the byte largeMark, and then a command with one operation. It has largeBudget, which
// pays for the end of the widest transaction. No other command begins with this byte, the varint -1.
const largeMark, largeBudget = 1, 32 * apps.Budget

// Large implements apps.Kind.Large.
func Large(command []byte) bool { return len(command) > 0 && command[0] == largeMark }

// A Result is the outcome of an Op. Each Op's comment names the fields set.
type Result struct {
	Err error // nil, or a refusal that wraps a *kerr.Error

	Offset, Start int64
	UnixMilli     int64
	Topic         Topic
	Producer      Producer

	Member, Leader string
	Generation     int32
	consumer       *Consumer // after subscribe and reconcile

	verb, subject string // see actionOf
}

// commandBytes is the size limit for adding further operations to a command.
const commandBytes = 1 << 20

// encodeCommand returns a command with the first n operations. n > 0 unless ops is empty.
func encodeCommand(client string, ops []Op) (command []byte, n int) {
	size := maxClientBytes
	for _, op := range ops[:min(len(ops), maxOps)] {
		next := 64
		if produce, ok := op.(*Produce); ok {
			next += len(produce.Batch) + len(produce.Transaction)
		}
		if n > 0 && size+next > commandBytes {
			break
		}
		size, n = size+next, n+1
	}
	c, all := codec{b: make([]byte, 0, size)}, kinds()
	c.walk(new(client[:min(len(client), maxClientBytes)]))
	for i, op := range ops[:n] {
		before := c.b
		kind := int32(slices.IndexFunc(all, func(k Op) bool { return reflect.TypeOf(k) == reflect.TypeOf(op) }))
		if c.walk(&kind, op); i > 0 && (len(c.b) > commandBytes || c.items > maxItems) {
			return before, i
		}
	}
	return c.b, n
}

var errMalformed = Refuse(kerr.InvalidRequest, "the command is malformed, or has too many items")

// decodeCommand also returns the number of items in the operations' lists.
func decodeCommand(command []byte) (client string, ops []Op, items int, err error) {
	return decodeKinds(command, kinds())
}

func decodeKinds(command []byte, all []Op) (client string, ops []Op, items int, err error) {
	if Large(command) {
		command = command[1:]
	}
	c := codec{b: command, reading: true}
	if c.walk(&client); c.bad && len(command) > 0 || len(client) > maxClientBytes {
		return "", nil, 0, errMalformed
	}
	for len(c.b) > 0 {
		var kind int32
		if c.walk(&kind); kind < 0 || int(kind) >= len(all) || len(ops) == maxOps {
			return "", nil, c.items, errMalformed
		}
		op := reflect.New(reflect.TypeOf(all[kind]).Elem()).Interface().(Op)
		if c.walk(op); c.bad {
			return "", nil, c.items, errMalformed
		}
		ops = append(ops, op)
	}
	return client, ops, c.items, nil
}

// begin returns the operations of a command, and pays for their decoding.
func (m *machine) begin(c apps.Command) ([]Op, error) {
	m.meter, m.policy = c.Meter, c.Policy
	m.restricted = c.Restricted && c.Policy == nil // a policy decides for each resource
	if err := m.meter.Charge(1, 2*len(c.Payload)); err != nil {
		return nil, err
	}
	if Large(c.Payload) && (m.old || c.Vote != nil) {
		return nil, errors.Join(m.meter.Charge(0, 0), errMalformed) // with the charge of any malformed command
	}
	known := kinds()
	if m.old {
		known = known[:oldKinds]
	}
	client, ops, items, err := decodeKinds(c.Payload, known)
	if Large(c.Payload) && len(ops) == 1 {
		m.meter.Extend(largeBudget)
	}
	m.client, m.sender = share.HolderOf(c.Policy, client), share.SenderOf(c.Policy, c.Client)
	return ops, errors.Join(m.meter.Charge(len(ops)+min(items, maxItems)/2, 0), err)
}

// applyCommand applies a command, and returns an error or a Result for each operation.
func (m *machine) applyCommand(c apps.Command) any {
	if c.Vote != nil {
		return m.applyPart(c)
	}
	ops, err := m.begin(c)
	if err != nil {
		return err
	}
	results := make([]Result, len(ops))
	for i, op := range ops {
		verb, subject := actionOf(op, m.byID)
		if results[i].Err = cmp.Or(m.meter.Err(), m.permit(op)); results[i].Err == nil {
			results[i].Err = op.apply(m, &results[i])
		}
		results[i].verb, results[i].subject = verb, subject
	}
	return results
}

// Describe implements apps.Kind.Describe with the first operation's type and first field.
func Describe(command []byte) string {
	_, ops, _, err := decodeCommand(command)
	switch {
	case err != nil:
		return "malformed command"
	case len(ops) == 0:
		return "delete what has expired"
	}
	op := reflect.ValueOf(ops[0]).Elem()
	subject := op.Field(0)
	for subject.Kind() == reflect.Struct && subject.Type() != reflect.TypeFor[PartitionID]() {
		subject = subject.Field(0)
	}
	line := fmt.Sprintf("%s %.80v", op.Type().Name(), subject)
	if len(ops) > 1 {
		line += fmt.Sprintf(", and %d more", len(ops)-1)
	}
	return line
}

// Urgency implements apps.Kind.Urgency. The empty command deletes what has expired, and Configure can
// shorten the retention.
func Urgency(command []byte) consensus.Urgency {
	_, ops, _, err := decodeCommand(command)
	if err != nil {
		return consensus.Ordinary
	}
	urgency := consensus.Cure
	for _, op := range ops {
		switch op.(type) {
		case *DeleteTopic, *DeleteRecords, *DeleteGroup, *DeleteOffsets, *Leave, *Configure:
		case *renew, *EndTransaction:
			urgency = consensus.Upkeep
		default:
			return consensus.Ordinary
		}
	}
	return urgency
}

// A refusal is a Kafka error with a custom message.
type refusal struct {
	code *kerr.Error
	text string
}

func (r refusal) Error() string { return r.text }
func (r refusal) Unwrap() error { return r.code }

// Refuse returns an error that wraps a Kafka error, but shows only the formatted message.
func Refuse(code *kerr.Error, format string, args ...any) error {
	return refusal{code, fmt.Sprintf(format, args...)}
}

// IsRefusal reports whether err wraps a Kafka error, and so is a response for the client.
func IsRefusal(err error) bool { return errors.As(err, new(*kerr.Error)) }

// maxName bounds the bytes of a group's name, a transactional id, and the names in a group.
const maxName = 1024

// printable reports whether names fit into SQL's text and into the labels of metrics.
func printable(names ...string) bool {
	return !slices.ContainsFunc(names, func(name string) bool {
		return len(name) > maxName || !utf8.ValidString(name) || strings.ContainsRune(name, 0)
	})
}

// Outcome implements apps.Kind.Outcome.
func Outcome(result any) string {
	results, _ := result.([]Result)
	for i, r := range results {
		if r.Err != nil {
			return fmt.Sprintf("operation %d: %v", i, r.Err)
		}
	}
	return "done"
}
