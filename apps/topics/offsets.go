package topics

import (
	"cmp"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
)

// A Position names a partition by topic name, as groups do.
type Position struct {
	Topic     string
	Partition int32
}

func (p Position) compare(other Position) int {
	return cmp.Or(cmp.Compare(p.Topic, other.Topic), cmp.Compare(p.Partition, other.Partition))
}

// An Offset is how far a group has read a partition.
type Offset struct {
	Position
	TopicID     TopicID // the offset ends with this topic; zero for a Source
	Next        int64   // the offset of the next message
	LeaderEpoch int32
	Metadata    string
}

// MaxMetadata bounds the bytes of Offset.Metadata (offset.metadata.max.bytes).
const MaxMetadata = 4096

func (o *Offset) bytes() int { return 96 + len(o.Topic) + len(o.Metadata) }

// counts reports whether the topic of an offset still exists.
func (s *state) counts(o *Offset) bool { return o.TopicID == TopicID{} || s.find(o.TopicID) != nil }

type offset struct {
	row
	group string
	Offset
	lsn       int64 // of the command with the offset
	committed int64 // the log's time
	review    int64 // log time of the next expiry check
}

func (o *offset) fields(c *codec)      { c.walk(&o.group, &o.Offset, &o.lsn, &o.committed, &o.review) }
func (o *offset) weigh() (pool, int64) { return groupPool, 0 }
func (o *offset) due() (line, int64)   { return idle, o.review }

func (o *offset) key() string {
	return offsetKey + o.group + "\x00" + o.Topic + "\x00" + string(order.AppendUint32(nil, uint32(o.Partition)))
}

func (o *offset) link(s *state) bool {
	g := s.groups[o.group]
	if g != nil {
		g.offsets[o.Position] = o
	}
	return g != nil
}

// expire removes an offset after the retention time without members and commits (KIP-211).
func (o *offset) expire(m *machine) error {
	if err := m.meter.Charge(rowSteps, o.bytes()); err != nil {
		return err
	}
	g := m.groups[o.group]
	if o.review = after(max(o.committed, g.emptied), m.offsetRetention); g.State != Empty {
		o.review = after(m.unix, m.offsetRetention)
	}
	if m.touch(o); o.review <= m.unix || !m.counts(&o.Offset) {
		m.removeOffset(g, o)
	}
	return nil
}

func (m *machine) removeOffset(g *Group, o *offset) {
	m.remove(o)
	if delete(g.offsets, o.Position); len(g.offsets) == 0 {
		m.schedule(&g.row)
	}
}

// commit stores an offset, unless a later command has committed. A missing group is created.
func (m *machine) commit(group string, next Offset, lsn int64) {
	if m.groups[group] == nil {
		m.add(&Group{Name: group, emptied: m.unix})
	}
	g := m.groups[group]
	o := g.offsets[next.Position]
	if o == nil {
		o = &offset{group: group, Offset: next}
		if m.add(o); len(g.offsets) == 1 {
			m.schedule(&g.row)
		}
	}
	if lsn >= o.lsn {
		o.Offset, o.lsn, o.committed, o.review = next, lsn, m.unix, after(m.unix, m.offsetRetention)
		m.touch(o)
	}
}

// Commit stores offsets of a group. A negative generation (no member) requires an empty group.
type Commit struct {
	Caller
	Offsets []Offset
}

func (op *Commit) apply(m *machine, _ *Result) error {
	if err := op.prepare(m, false); err != nil {
		return err
	}
	for _, o := range op.Offsets {
		m.commit(op.Group, o, m.changed)
	}
	return nil
}

// prepare checks the caller and the offsets, and charges the meter.
func (op *Commit) prepare(m *machine, transactional bool) error {
	g := cmp.Or(m.groups[op.Group], &Group{})
	if err := cmp.Or(checkGroupName(op.Group), m.meter.Charge((len(op.Offsets)+1)*rowSteps+len(g.Members)/16, 4*len(op.Offsets)*len(op.Group))); err != nil {
		return err
	}
	if err := op.checkCaller(g, transactional); err != nil {
		return err
	}
	var added, addedBytes, grownBytes int
	for _, o := range op.Offsets {
		if CheckName(o.Topic) != nil || o.Partition < 0 || len(o.Metadata) > MaxMetadata {
			return Refuse(kerr.InvalidRequest, "an offset names no partition, or has too much metadata")
		}
		if old := g.offsets[o.Position]; old != nil {
			grownBytes += max(len(o.Metadata)-len(old.Metadata), 0)
		} else {
			added, addedBytes = added+1, addedBytes+rowBytes+2*len(op.Group)+o.bytes()
		}
	}
	switch {
	case added > 0 && len(g.offsets)+added > m.maxOffsets:
		return Refuse(kerr.InvalidCommitOffsetSize, "a group has at most %d offsets", m.maxOffsets)
	case g.size() == 0:
		return cmp.Or(m.room(groupPool, int64(addedBytes)), m.roomToGrow(groupPool, int64(grownBytes)))
	}
	return m.roomToGrow(groupPool, int64(addedBytes+grownBytes))
}

func (op *Commit) checkCaller(g *Group, transactional bool) error {
	switch claims := op.Generation >= 0 || op.Member != "" || op.Instance != ""; {
	case op.Generation < 0 && g.State == Empty, transactional && !claims:
		return nil
	case g.Name == "":
		return kerr.IllegalGeneration
	case g.Modern():
		err := g.CheckEpoch(op.Caller, op.Offsets)
		if transactional && errors.Is(err, kerr.StaleMemberEpoch) { // producers do not know that error
			return kerr.IllegalGeneration
		}
		return err
	}
	if _, err := g.Current(op.Caller); err != nil {
		return err
	}
	if g.State == CompletingRebalance && !transactional {
		return kerr.RebalanceInProgress
	}
	return nil
}

// DeleteOffsets deletes offsets of a group. The caller checks the subscriptions of Generation.
type DeleteOffsets struct {
	Group      string
	Generation int32
	Positions  []Position
}

const removeSteps = 3 // of an offset

func (op *DeleteOffsets) apply(m *machine, _ *Result) error {
	g := m.groups[op.Group]
	switch err := cmp.Or(m.administer(), m.meter.Charge(len(op.Positions)*removeSteps, 0)); {
	case err != nil:
		return err
	case g == nil:
		return kerr.GroupIDNotFound
	case g.Generation != op.Generation:
		return kerr.RebalanceInProgress
	}
	for _, at := range op.Positions {
		if o := g.offsets[at]; o != nil {
			m.removeOffset(g, o)
		}
	}
	return nil
}

// DeleteGroup deletes an empty group and the group's offsets.
type DeleteGroup struct{ Group string }

func (op *DeleteGroup) apply(m *machine, _ *Result) error {
	g := m.groups[op.Group]
	switch err := cmp.Or(m.administer(), checkGroupName(op.Group)); {
	case err != nil:
		return err
	case g == nil:
		return kerr.GroupIDNotFound
	case g.State != Empty:
		return kerr.NonEmptyGroup
	}
	if err := m.meter.Charge(rowSteps+min(len(g.offsets), m.maxOffsets)*removeSteps, 0); err != nil {
		return err
	}
	m.removeGroup(g)
	return nil
}

func (m *machine) removeGroup(g *Group) {
	for _, o := range g.offsets { // the order has no effect
		m.remove(o)
	}
	m.remove(g)
	delete(m.groups, g.Name)
}

// A Committed is an offset as fetched by a consumer.
type Committed struct {
	Offset // Next and LeaderEpoch are -1 if the group has committed none
	// Unstable means that an open transaction has an offset for the partition (KIP-447).
	Unstable bool
}

// Offsets returns offsets of a group: all, ascending, if positions is nil.
func (s *Store) Offsets(group string, positions []Position) (all []Committed) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	offsets := cmp.Or(s.mu.groups[group], &Group{}).offsets
	if positions == nil {
		positions = slices.DeleteFunc(sortedKeys(offsets, Position.compare), func(at Position) bool { return !s.mu.counts(&offsets[at].Offset) })
	}
	unstable := make(map[Position]bool)
	for t := range s.mu.committing[group] {
		for _, o := range t.offsets {
			if o.group == group {
				unstable[o.Position] = true
			}
		}
	}
	for _, at := range positions {
		found := Committed{Offset{Position: at, Next: -1, LeaderEpoch: -1}, unstable[at]}
		if o := offsets[at]; o != nil && s.mu.counts(&o.Offset) {
			found.Offset = o.Offset
		}
		all = append(all, found)
	}
	return all
}

// Groups returns the names of all groups, ascending. No rights are checked.
func (s *Store) Groups() []string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return sortedKeys(s.mu.groups, cmp.Compare)
}
