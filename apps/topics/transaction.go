package topics

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ledgerd/apps"
	"ledgerd/apps/kit/share"
)

// A TransactionState is Kafka's state of a transactional id. There are no prepare states, because a
// single command ends a transaction.
type TransactionState int8

const (
	unused TransactionState = iota
	ongoing
	committed
	aborted
)

func (s TransactionState) String() string {
	return [...]string{"Empty", "Ongoing", "CompleteCommit", "CompleteAbort"}[s&3]
}

const (
	maxGroupsInOne = 64 // see also sizes
	// markerSteps is the price of a marker, with its abort and its window, but without the partition's row.
	markerSteps = appendSteps + 2*rowSteps
	// transactionExpiry is the lifetime of an unused id (transactional.id.expiration.ms).
	transactionExpiry = int64(7 * 24 * time.Hour / time.Millisecond)
)

// A Transaction describes a transactional id and the open transaction, if any.
type Transaction struct {
	Name string
	Producer
	State         TransactionState
	TimeoutMillis int32
	Started       int64         // the log's time at the start of the open transaction; else -1
	Partitions    []PartitionID // ascending
}

type transaction struct {
	row
	Transaction
	// previous is the producer before the last epoch bump, or noProducer after fencing. This
	// producer may retry the bumping request, and may recover from a timeout (KIP-360).
	previous Producer
	deadline int64 // of the open transaction, on the apps.Clock
	used     int64 // the log's time of the last change
	groups   []string
	offsets  []pendingOffset // ascending
	holder   share.Holder    // of its markers and aborts, also after a timeout
	kept     int64           // the log's time until which a long retention keeps the id beyond transactionExpiry
	spare    spare
}

// A pendingOffset takes effect when the transaction commits.
type pendingOffset struct {
	group string
	Offset
	lsn int64 // of its command
}

func (o *pendingOffset) fields(c *codec) { c.walk(&o.group, &o.Offset, &o.lsn) }

func (o pendingOffset) compare(other pendingOffset) int {
	return cmp.Or(cmp.Compare(o.group, other.group), o.Position.compare(other.Position))
}

func (t *transaction) fields(c *codec) {
	c.walk(&t.Name, &t.Producer, &t.previous, &t.TimeoutMillis, &t.Started, &t.deadline, &t.used, &t.State)
	c.walk(&t.Partitions, &t.groups, &t.offsets)
	c.optional(t.holder != "" || t.kept != 0, (*string)(&t.holder))
	c.optional(t.kept != 0, &t.kept)
}

func (t *transaction) key() string { return transactionKey + t.Name }
func (t *transaction) weigh() (pool, int64) {
	return producerPool, 64 * int64(len(t.groups)+len(t.offsets))
}

func (t *transaction) link(s *state) bool {
	s.transactions[t.Name] = t
	for _, group := range t.groups {
		if s.committing[group] == nil {
			s.committing[group] = make(map[*transaction]bool)
		}
		s.committing[group][t] = true
	}
	return true
}

func (t *transaction) due() (line, int64) {
	if t.State == ongoing {
		return timeouts, t.deadline
	}
	return idle, max(t.used+transactionExpiry, t.kept)
}

// unused counts from the end of the timeout. A program like Flink chooses a timeout that covers its
// longest outage, and repeats its last commit after a restart.
func (t *transaction) unused() (*spare, int64) {
	if t.State == ongoing {
		return &t.spare, never
	}
	return &t.spare, t.used + int64(t.TimeoutMillis)
}

func (t *transaction) expire(m *machine) error {
	if !m.old && m.meter.Used() == 0 { // an entry can end one wide transaction, for which prepareAdd has charged
		m.meter.Extend(t.endPrice(m, false))
	}
	if err := t.payEnd(m, false); err != nil {
		return err
	}
	switch _, since := t.unused(); {
	case t.State == ongoing:
		t.end(m, false, true)
	case !m.old && after(since, m.transactionRetention) > m.unix:
		t.kept = after(since, m.transactionRetention)
		m.touch(t)
	default:
		t.forget(m)
	}
	return nil
}

func (t *transaction) forget(m *machine) {
	delete(m.transactions, t.Name)
	m.remove(t)
}

func (t *transaction) has(id PartitionID) bool {
	_, found := slices.BinarySearchFunc(t.Partitions, id, PartitionID.compare)
	return found
}

// bytes bounds the size of the row, also in the middle of an entry.
func (t *transaction) bytes() int {
	size := len(t.Name) + 24*len(t.Partitions)
	for _, group := range t.groups {
		size += len(group) + 64
	}
	for _, o := range t.offsets {
		size += len(o.group) + o.bytes()
	}
	return size
}

// owned returns the transactional id of a producer, or stale if the producer's epoch differs.
func (m *machine) owned(name string, p Producer, stale error) (*transaction, error) {
	t := m.transactions[name]
	switch {
	case t == nil || t.ID != p.ID && (t.previous.ID != p.ID || p.ID < 0):
		return nil, kerr.InvalidProducerIDMapping
	case t.Producer != p:
		return t, stale
	}
	return t, nil
}

// prepareAdd checks and pays for a number of new partitions, and for groups that may be new.
func (t *transaction) prepareAdd(m *machine, added []PartitionID, groups []string) error {
	partitions := len(added)
	steps, bytes := rowSteps+len(t.offsets)/4+len(groups), t.bytes()
	if !m.old {
		steps += partitions * markerSteps // in advance, because nobody pays for a timeout
		if t.dirty {
			bytes = 0 // an entry stores the row only once
		}
	}
	if err := m.meter.Charge(steps, bytes); err != nil {
		return err
	}
	m.touch(t) // see reclaim
	growth, count := 24*partitions, len(t.groups)
	for _, group := range groups {
		if !slices.Contains(t.groups, group) {
			growth, count = growth+len(group)+64, count+1
		}
		if err := checkGroupName(group); err != nil {
			return err
		}
	}
	if len(t.Partitions)+partitions > m.maxPartitionsInOne || count > maxGroupsInOne {
		return Refuse(kerr.PolicyViolation, "a transaction has at most %d partitions and %d groups", m.maxPartitionsInOne, maxGroupsInOne)
	}
	// The markers are written even beyond the quota, so room is checked now.
	remote := int64(0)
	for _, id := range added {
		if p := m.partition(id); p != nil && p.topic.remote {
			remote += fileBytes
		}
	}
	return cmp.Or(m.room(messagePool, int64(partitions)*fileBytes), m.room(remotePool, remote), m.roomToGrow(producerPool, int64(growth)))
}

func (t *transaction) begin(m *machine) {
	if t.State != ongoing {
		t.State, t.Started, t.deadline = ongoing, m.unix, m.now+int64(t.TimeoutMillis)+apps.MaxStep.Milliseconds()
	}
	t.used, t.holder = m.unix, m.sender.Holder
	m.touch(t)
}

func (t *transaction) addPartitions(m *machine, ids ...PartitionID) {
	for _, id := range ids {
		if i, found := slices.BinarySearchFunc(t.Partitions, id, PartitionID.compare); !found {
			t.Partitions = slices.Insert(t.Partitions, i, id)
			t.begin(m)
		}
	}
}

func (t *transaction) addGroup(m *machine, group string) {
	if t.begin(m); !slices.Contains(t.groups, group) {
		t.groups = append(t.groups, group)
		t.link(m.state)
	}
}

func (t *transaction) payEnd(m *machine, commit bool) error {
	return m.meter.Charge(0, t.endPrice(m, commit))
}

// endPrice returns the charge for end, in bytes.
func (t *transaction) endPrice(m *machine, commit bool) int {
	steps := rowSteps + len(t.groups) + len(t.offsets)/4 + len(t.Partitions)*markerSteps
	for _, id := range t.Partitions {
		if m.old {
			steps += m.maxOpen / 16
		} else if p := m.partition(id); p != nil {
			steps += p.steps()
		}
	}
	if commit {
		steps += (len(t.offsets) + len(t.groups)) * rowSteps
	}
	return steps*apps.StepBytes + 2*t.bytes()
}

// end writes all markers of the open transaction, if any, and commits or drops the offsets. bump
// then raises the epoch to fence late requests of the transaction.
func (t *transaction) end(m *machine, commit, bump bool) {
	signer := t.Producer
	if bump {
		signer.Epoch++
	}
	for _, id := range t.Partitions {
		if p := m.partition(id); p != nil {
			p.endTransaction(m, signer, commit, t.holder)
		}
		if w := m.windows[id][t.ID]; w != nil && !m.old {
			w.mark(m, signer.Epoch)
		}
	}
	for _, o := range t.offsets {
		if commit {
			m.commit(o.group, o.Offset, o.lsn)
		}
	}
	for _, group := range t.groups {
		if delete(m.committing[group], t); len(m.committing[group]) == 0 {
			delete(m.committing, group)
		}
	}
	if t.State, t.Started, t.Partitions, t.groups, t.offsets, t.used = aborted, -1, nil, nil, nil, m.unix; commit {
		t.State = committed
	}
	if bump {
		if t.previous, t.Producer = t.Producer, signer; t.Epoch == math.MaxInt16 {
			t.Producer = m.newProducer()
		}
	}
	m.touch(t)
}

func (p *partition) endTransaction(m *machine, producer Producer, commit bool, h share.Holder) {
	p.append(m, marker(producer, commit, m.unix), h)
	if i := p.opened(producer.ID); i >= 0 {
		first := p.open[i].offset
		if p.open = slices.Delete(p.open, i, i+1); !commit {
			m.add(&abort{row: row{client: h}, id: p.id, Abort: Abort{producer.ID, first, p.end - 1, p.stable()}, light: m.lightAborts()})
		}
	}
}

// newProducer returns an id never used before, even in entries truncated by a recovery, or before
// the application was removed and added again. So the id rises with the time and the LSN.
func (m *machine) newProducer() Producer {
	m.producer = max(m.producer, (m.unix+m.changed)<<10) + 1
	return Producer{ID: m.producer}
}

// InitProducer returns a producer id and epoch in Result.Producer. With a transactional id, the
// open transaction is aborted and earlier producers are fenced.
type InitProducer struct {
	Transaction   string // "": the producer is only idempotent
	TimeoutMillis int32
	Current       Producer // of a producer recovering from an error; else ID is negative
}

func (op *InitProducer) apply(m *machine, r *Result) error {
	t := m.transactions[op.Transaction]
	switch {
	case op.Transaction == "":
		r.Producer = m.newProducer()
		return nil
	case !printable(op.Transaction):
		return Refuse(kerr.InvalidRequest, "a transactional id has at most %d bytes of UTF-8", maxName)
	case op.TimeoutMillis <= 0:
		return kerr.InvalidTransactionTimeout
	case int64(op.TimeoutMillis) > m.maxTransactionMillis:
		m.meter.Refuse(maxTimeoutParam)
		return kerr.InvalidTransactionTimeout
	case t == nil:
		if err := cmp.Or(m.meter.Charge(rowSteps, 0), m.room(producerPool, int64(rowBytes+2*len(op.Transaction)+32))); err != nil {
			return err
		}
		r.Producer = m.newProducer()
		m.add(&transaction{Transaction: Transaction{op.Transaction, r.Producer, unused, op.TimeoutMillis, -1, nil}, previous: noProducer, used: m.unix})
		return nil
	case op.Current.ID >= 0 && op.Current == t.previous:
		r.Producer = t.Producer
		return nil
	case op.Current.ID >= 0 && op.Current != t.Producer:
		return kerr.ProducerFenced
	}
	if err := t.payEnd(m, false); err != nil {
		return err
	}
	if t.end(m, false, true); op.Current.ID < 0 {
		t.previous = noProducer
	}
	t.State, t.TimeoutMillis, r.Producer = unused, op.TimeoutMillis, t.Producer
	return nil
}

// AddToTransaction adds partitions or groups to a new or open transaction (only before KIP-890).
type AddToTransaction struct {
	Transaction string
	Producer    Producer
	Partitions  []PartitionID
	Groups      []string
}

func (op *AddToTransaction) apply(m *machine, _ *Result) error {
	t, err := m.owned(op.Transaction, op.Producer, kerr.ProducerFenced)
	if err != nil {
		return err
	}
	var added []PartitionID
	for _, id := range op.Partitions {
		if m.partition(id) == nil {
			return kerr.UnknownTopicOrPartition
		} else if !t.has(id) {
			added = append(added, id)
		}
	}
	if err := t.prepareAdd(m, added, op.Groups); err != nil {
		return err
	}
	t.begin(m)
	t.addPartitions(m, op.Partitions...)
	for _, group := range op.Groups {
		t.addGroup(m, group)
	}
	return nil
}

// CommitInTransaction commits offsets together with a transaction (KIP-447).
type CommitInTransaction struct {
	Transaction string
	Producer    Producer
	Adds        bool // the group joins the transaction by itself (KIP-890)
	Commit
}

func (op *CommitInTransaction) apply(m *machine, _ *Result) error {
	t, err := m.owned(op.Transaction, op.Producer, kerr.InvalidProducerEpoch)
	if err != nil {
		return err
	}
	if !op.Adds && !slices.Contains(t.groups, op.Group) {
		return errGroupNotAdded
	}
	if err := cmp.Or(op.prepare(m, true), t.prepareAdd(m, nil, []string{op.Group}), m.meter.Charge(2*len(t.offsets), 0)); err != nil {
		return err
	}
	next := transaction{offsets: make([]pendingOffset, 0, len(t.offsets)+len(op.Offsets))}
	for _, o := range slices.Backward(op.Offsets) { // the newest first, because Compact keeps the first
		next.offsets = append(next.offsets, pendingOffset{op.Group, o, m.changed})
	}
	next.offsets = append(next.offsets, t.offsets...)
	slices.SortStableFunc(next.offsets, pendingOffset.compare)
	next.offsets = slices.CompactFunc(next.offsets, func(a, b pendingOffset) bool { return a.compare(b) == 0 })
	if len(next.offsets) > m.maxOffsetsInOne || next.bytes() > m.maxTransactionBytes {
		return Refuse(kerr.InvalidCommitOffsetSize, "a transaction has at most %d offsets with %d KiB", m.maxOffsetsInOne, m.maxTransactionBytes>>10)
	}
	if err := m.roomToGrow(producerPool, int64(next.bytes()-(&transaction{offsets: t.offsets}).bytes())); err != nil {
		return err
	}
	t.addGroup(m, op.Group)
	t.offsets = slices.Clone(next.offsets)
	return nil
}

// EndTransaction commits or aborts a transaction, and sets Result.Producer.
type EndTransaction struct {
	Transaction string
	Producer    Producer
	Commit      bool
	// Bumps raises the epoch, so a delayed request cannot affect the next transaction (KIP-890).
	Bumps bool
}

func (op *EndTransaction) apply(m *machine, r *Result) error {
	t, err := m.owned(op.Transaction, op.Producer, kerr.ProducerFenced)
	repeated := t != nil && op.Bumps && op.Producer == t.previous && (t.State == committed || t.State == aborted)
	switch {
	case err != nil && !repeated:
		return err
	case repeated, !op.Bumps && t.State != ongoing:
		if t.State == unused || op.Commit != (t.State == committed) {
			return Refuse(kerr.InvalidTxnState, "the transaction is in the state %v", t.State)
		}
	case t.State != ongoing && op.Commit:
		return Refuse(kerr.InvalidTxnState, "the producer has no open transaction")
	default:
		if err := t.payEnd(m, op.Commit); err != nil {
			return err
		}
		if t.end(m, op.Commit, op.Bumps); !op.Bumps {
			t.previous = noProducer
		}
	}
	r.Producer = t.Producer
	return nil
}

// Transactions returns all transactional ids, ascending.
func (s *Store) Transactions() []string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return sortedKeys(s.mu.transactions, cmp.Compare)
}

// Transaction describes a transactional id. found is false for an unknown id.
func (s *Store) Transaction(name string) (_ Transaction, found bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	t := s.mu.transactions[name]
	if t == nil {
		return Transaction{}, false
	}
	described := t.Transaction
	described.Partitions = slices.Clone(t.Partitions)
	return described, true
}

var (
	errPartitionNotAdded = Refuse(kerr.InvalidTxnState, "the partition was not added to the transaction")
	errGroupNotAdded     = Refuse(kerr.InvalidTxnState, "the group was not added to the transaction")
)

// Abortable reports whether a producer can go on after a refusal by aborting its transaction (KIP-890).
func Abortable(err error) bool {
	return errors.Is(err, errPartitionNotAdded) || errors.Is(err, errGroupNotAdded)
}
