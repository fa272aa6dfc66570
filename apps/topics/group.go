package topics

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ledgerd/apps"
)

// A GroupState is a state of Kafka's classic group protocol:
//
//	Empty ──Join──► PreparingRebalance ──all have joined──► CompletingRebalance ──Assign──► Stable
//	                        ▲                                        │                        │
//	                        └────────────── a member joins, leaves or expires ◄───────────────┘
type GroupState int8

// The states of a group.
const (
	Empty GroupState = iota
	PreparingRebalance
	CompletingRebalance
	Stable
	// A Modern group is stored as Empty or Stable. Group.Phase also has these states.
	assigning
	reconciling
	GroupStates // their number
)

func (s GroupState) String() string {
	return [...]string{"Empty", "PreparingRebalance", "CompletingRebalance", "Stable", "Assigning", "Reconciling"}[uint8(s)%uint8(GroupStates)]
}

// Limits of a group.
const (
	minSessionMillis = 6_000     // group.min.session.timeout.ms
	maxSessionMillis = 1_800_000 // group.max.session.timeout.ms
	maxMembers       = 1024
	maxProtocols     = 16      // of a member
	maxGroupBytes    = 3 << 20 // so that the meter of one entry can always pay for a timeout
	// grace is added to a session, because nodes report heartbeats late.
	grace = int64((apps.MaxStep + 2*renewPoll) / time.Millisecond)
	// emptyExpiry is how long a group without members and offsets stays.
	emptyExpiry = int64(10 * time.Minute / time.Millisecond)
)

// A Group is a consumer group, read-only in Request.ViewGroup. Readers may keep the group's strings
// and byte slices.
type Group struct {
	row
	Name                   string
	State                  GroupState
	Generation             int32
	ProtocolType, Protocol string
	Leader                 string   // the id of a member
	Members                []Member // in the order of their arrival
	// TargetEpoch is the Generation of the members' targets in a Modern group, and otherwise 0. Such a
	// group has a roster in place of Members, and Protocol is the assignor of the targets.
	TargetEpoch int32

	roster
	invited  []invitation
	deadline int64 // of the rebalance, on the apps.Clock
	emptied  int64 // log time when the last member left
	offsets  map[Position]*offset
}

// A Member is a member of a group.
type Member struct {
	ID                             string
	Instance                       string // of a static member (KIP-345); else ""
	ClientID, Host                 string
	SessionMillis, RebalanceMillis int32
	Protocols                      []Protocol // most preferred first
	Assignment                     []byte

	joined   bool  // waits for the rebalance, and does not expire meanwhile
	deadline int64 // of the session, on the apps.Clock
}

// A Protocol is a partition assignment strategy, with a member's metadata for the leader.
type Protocol struct {
	Name     string
	Metadata []byte
}

// An invitation is a member id that was issued but not used yet (KIP-394).
type invitation struct {
	id       string
	deadline int64
}

func (i *invitation) fields(c *codec) { c.walk(&i.id, &i.deadline) }

func (m *Member) fields(c *codec) {
	c.walk(&m.ID, &m.Instance, &m.ClientID, &m.Host, &m.SessionMillis, &m.RebalanceMillis, &m.Assignment, &m.joined, &m.deadline, &m.Protocols)
}

func (g *Group) fields(c *codec) {
	c.walk(&g.Name, &g.Generation, &g.ProtocolType, &g.Protocol, &g.Leader, &g.deadline, &g.emptied, &g.State, &g.Members, &g.invited)
	c.optional(g.Modern(), &g.TargetEpoch)
}

func (g *Group) key() string          { return groupKey + g.Name }
func (g *Group) weigh() (pool, int64) { return groupPool, int64(len(g.Members)) * memberBytes }

func (g *Group) link(s *state) bool {
	s.groups[g.Name], g.offsets = g, make(map[Position]*offset)
	return true
}

// Metadata returns the member's metadata for a protocol, and whether the protocol is supported.
func (m *Member) Metadata(protocol string) ([]byte, bool) {
	for _, p := range m.Protocols {
		if p.Name == protocol {
			return p.Metadata, true
		}
	}
	return nil, false
}

const memberBytes = 256 // of memory

func (m *Member) bytes() int {
	size := memberBytes + len(m.ID) + len(m.Instance) + len(m.ClientID) + len(m.Host) + len(m.Assignment)
	for _, p := range m.Protocols {
		size += 48 + len(p.Name) + len(p.Metadata)
	}
	return size
}

// Bytes returns the approximate size of the group without offsets, and without the partitions of Consumers.
func (g *Group) Bytes() (size int) {
	for i := range g.Members {
		size += g.Members[i].bytes()
	}
	for _, i := range g.invited {
		size += 32 + len(i.id)
	}
	return size + g.subscriptionBytes
}

// size returns the number of members, of either protocol.
func (g *Group) size() int { return len(g.Members) + len(g.consumers) }

// pay charges the meter for a change of the group, including the choice of a protocol.
func (g *Group) pay(m *machine) error { return m.meter.Charge(rowSteps+2*len(g.Members), 2*g.Bytes()) }

// grow finds room for more bytes in the group.
func (g *Group) grow(m *machine, bytes int) error {
	if bytes > 0 && g.Bytes()+bytes > maxGroupBytes {
		return Refuse(kerr.GroupMaxSizeReached, "the members of a group have at most %d MiB together", maxGroupBytes>>20)
	}
	return m.roomToGrow(groupPool, int64(bytes))
}

func checkGroupName(name string) error {
	if name == "" || !printable(name) {
		return Refuse(kerr.InvalidGroupID, "the name of a group has 1 to %d bytes of UTF-8", maxName)
	}
	return nil
}

// A Caller is a client that claims to be a member of a group.
type Caller struct {
	Group            string
	Member, Instance string
	Generation       int32
}

// Find returns the caller's member, ignoring the generation. g may be nil. Errors:
// kerr.UnknownMemberID, and kerr.FencedInstanceID if a newer client has the instance id.
func (g *Group) Find(who Caller) (*Member, error) {
	if g == nil {
		return nil, kerr.UnknownMemberID
	}
	for i := range g.Members {
		switch m := &g.Members[i]; {
		case who.Instance == "" && m.ID != who.Member, who.Instance != "" && m.Instance != who.Instance:
		case m.ID != who.Member:
			return nil, kerr.FencedInstanceID
		default:
			return m, nil
		}
	}
	return nil, kerr.UnknownMemberID
}

// Current is Find that also returns kerr.IllegalGeneration.
func (g *Group) Current(who Caller) (*Member, error) {
	m, err := g.Find(who)
	if err == nil && who.Generation != g.Generation {
		return nil, kerr.IllegalGeneration
	}
	return m, err
}

func (g *Group) static(instance string) *Member {
	if i := slices.IndexFunc(g.Members, func(m Member) bool { return m.Instance == instance }); i >= 0 && instance != "" {
		return &g.Members[i]
	}
	return nil
}

// supporters counts the members supporting each protocol, except the member without.
func (g *Group) supporters(without *Member) (count map[string]int, members int) {
	count = make(map[string]int)
	for i := range g.Members {
		if m := &g.Members[i]; m != without {
			for _, p := range m.Protocols {
				count[p.Name]++
			}
			members++
		}
	}
	return count, members
}

// elect returns the most preferred protocol among the protocols common to all members.
func (g *Group) elect() (best string) {
	count, members := g.supporters(nil)
	votes := make(map[string]int)
	for _, m := range g.Members {
		if i := slices.IndexFunc(m.Protocols, func(p Protocol) bool { return count[p.Name] == members }); i >= 0 {
			name := m.Protocols[i].Name
			if votes[name]++; votes[name] > votes[best] {
				best = name
			}
		}
	}
	return best
}

// rebalance begins or continues a rebalance. The rebalance completes once all members have joined.
func (g *Group) rebalance(m *machine) {
	if g.State != PreparingRebalance {
		g.State = PreparingRebalance
		g.setDeadline(m)
	}
	if m.touch(g); slices.ContainsFunc(g.Members, func(one Member) bool { return !one.joined }) {
		return
	}
	g.nextGeneration(m)
}

func (g *Group) setDeadline(m *machine) {
	longest := int32(1)
	for _, one := range g.Members {
		longest = max(longest, one.RebalanceMillis)
	}
	g.deadline = m.now + int64(longest) + apps.MaxStep.Milliseconds()
}

// nextGeneration completes a rebalance. At least one member has joined, or there are no members.
func (g *Group) nextGeneration(m *machine) {
	if g.Generation++; len(g.Members) == 0 {
		g.State, g.Protocol, g.Leader, g.emptied = Empty, "", "", m.unix
		return
	}
	if !slices.ContainsFunc(g.Members, func(one Member) bool { return one.joined && one.ID == g.Leader }) {
		g.Leader = g.Members[slices.IndexFunc(g.Members, func(one Member) bool { return one.joined })].ID
	}
	g.State, g.Protocol = CompletingRebalance, g.elect()
	g.setDeadline(m)
	for i := range g.Members {
		one := &g.Members[i]
		if one.joined {
			one.hear(m.now)
		}
		one.joined, one.Assignment = false, nil
	}
}

func (m *Member) hear(at int64) { m.deadline = max(m.deadline, at+int64(m.SessionMillis)+grace) }

func (g *Group) due() (line, int64) {
	next := int64(never)
	if g.State == PreparingRebalance || g.State == CompletingRebalance {
		next = g.deadline
	}
	for _, one := range g.Members {
		if !one.joined {
			next = min(next, one.deadline)
		}
	}
	for _, i := range g.invited {
		next = min(next, i.deadline)
	}
	if next == never && len(g.offsets) == 0 && len(g.consumers) == 0 {
		return idle, g.emptied + emptyExpiry
	}
	return timeouts, next
}

func (g *Group) expire(m *machine) error {
	if err := g.pay(m); err != nil {
		return err
	}
	if m.touch(g); g.line == idle {
		m.removeGroup(g)
		return nil
	}
	g.invited = slices.DeleteFunc(g.invited, func(i invitation) bool { return i.deadline <= m.now })
	before, late := len(g.Members), g.deadline <= m.now
	g.Members = slices.DeleteFunc(g.Members, func(one Member) bool {
		return !one.joined && (one.deadline <= m.now ||
			late && g.State == PreparingRebalance && one.Instance == "" || // a static member keeps its place
			late && g.State == CompletingRebalance && one.ID == g.Leader)
	})
	switch {
	case late && g.State == PreparingRebalance && slices.ContainsFunc(g.Members, func(one Member) bool { return one.joined }):
		g.nextGeneration(m)
	case len(g.Members) < before:
		g.rebalance(m)
	case late:
		g.setDeadline(m)
	}
	return nil
}

// Join adds a member to a group, or rejoins a member for a rebalance. Result.Member is set even
// with kerr.MemberIDRequired. The member waits until the group has Result.Generation.
//
// If a static leader returns without a rebalance, Result.Leader has the leader's former id.
type Join struct {
	Group, ProtocolType string
	Member              Member // ID is "" if the client has no member id
	NewID               string // for a client without an id
	Invites             bool   // such a client first gets the id, and then joins again (KIP-394)
}

// newcomer validates the joining member, and returns the form to store.
func (op *Join) newcomer() (Member, error) {
	one := op.Member
	one.ID, one.Assignment, one.joined, one.deadline = cmp.Or(one.ID, op.NewID), nil, false, 0
	switch {
	case one.SessionMillis < minSessionMillis || one.SessionMillis > maxSessionMillis:
		return one, kerr.InvalidSessionTimeout
	case op.ProtocolType == "" || len(one.Protocols) == 0 || len(one.Protocols) > maxProtocols:
		return one, kerr.InconsistentGroupProtocol
	case one.ID == "" || !printable(one.ID, one.Instance, one.ClientID, one.Host, op.ProtocolType):
		return one, Refuse(kerr.InvalidRequest, "the names of a member have at most %d bytes of UTF-8", maxName)
	}
	one.Protocols = nil
	for _, p := range op.Member.Protocols {
		if p.Name == "" || !printable(p.Name) {
			return one, kerr.InconsistentGroupProtocol
		} else if _, twice := one.Metadata(p.Name); !twice {
			one.Protocols = append(one.Protocols, Protocol{p.Name, clone(p.Metadata)})
		}
	}
	return one, nil
}

// predecessor returns the rejoining member or the replaced static member; nil for a new member.
func (op *Join) predecessor(g *Group) (*Member, error) {
	who := Caller{Member: cmp.Or(op.Member.ID, op.NewID), Instance: op.Member.Instance}
	_, unknown := g.Find(Caller{Member: who.Member})
	invited := slices.ContainsFunc(g.invited, func(i invitation) bool { return i.id == who.Member })
	switch {
	case op.Member.ID == "" && (unknown == nil || invited):
		return nil, Refuse(kerr.InvalidRequest, "the id of the new member is taken")
	case op.Member.ID == "":
		return g.static(who.Instance), nil
	case invited && who.Instance == "":
		return nil, nil
	}
	return g.Find(who)
}

func (op *Join) apply(m *machine, r *Result) error {
	one, err := op.newcomer()
	g := cmp.Or(m.groups[op.Group], &Group{Name: op.Group, emptied: m.unix})
	if len(g.consumers) > 0 {
		return cmp.Or(err, errModernGroup)
	}
	if err := cmp.Or(checkGroupName(op.Group), err, g.pay(m)); err != nil {
		return err
	}
	old, err := op.predecessor(g)
	if err != nil {
		return err
	}
	count, others := g.supporters(old)
	if len(g.Members) > 0 && g.ProtocolType != op.ProtocolType || !slices.ContainsFunc(one.Protocols, func(p Protocol) bool { return count[p.Name] == others }) {
		return kerr.InconsistentGroupProtocol
	}
	if err := op.reserve(m, g, old, &one); err != nil {
		return err
	}

	if m.groups[op.Group] == nil {
		m.add(g)
	}
	if m.touch(g); g.Modern() {
		g.Generation, g.TargetEpoch, g.ProtocolType, g.Protocol = 0, 0, "", ""
	}
	r.Member, r.Generation = one.ID, g.Generation
	if op.Member.ID == "" && one.Instance == "" && op.Invites {
		g.invited = append(g.invited, invitation{one.ID, m.now + int64(one.SessionMillis) + grace})
		return kerr.MemberIDRequired
	}
	one.hear(m.now)
	if old == nil {
		g.invited = slices.DeleteFunc(g.invited, func(i invitation) bool { return i.id == one.ID })
		g.ProtocolType, g.Members = op.ProtocolType, append(g.Members, one)
		old = &g.Members[len(g.Members)-1]
	} else if g.rejoin(old, one, r) {
		return nil
	}
	old.joined, r.Generation, r.Leader = true, g.Generation+1, ""
	g.rebalance(m)
	return nil
}

func (op *Join) reserve(m *machine, g *Group, old, one *Member) error {
	switch {
	case old != nil:
		return g.grow(m, one.bytes()+len(old.Assignment)-old.bytes())
	case len(g.Members) >= maxMembers || op.Member.ID == "" && len(g.invited) >= maxMembers:
		return kerr.GroupMaxSizeReached
	case m.groups[op.Group] == nil:
		if err := m.room(groupPool, int64(rowBytes+2*len(op.Group)+len(op.ProtocolType))); err != nil {
			return err
		}
	}
	return g.grow(m, one.bytes())
}

// rejoin updates an existing member, and reports whether the generation stays the same.
func (g *Group) rejoin(old *Member, one Member, r *Result) (keeps bool) {
	restarted, leads := old.ID != one.ID, old.ID == g.Leader
	same := slices.EqualFunc(old.Protocols, one.Protocols, func(a, b Protocol) bool { return a.Name == b.Name && bytes.Equal(a.Metadata, b.Metadata) })
	if restarted && leads {
		r.Leader, g.Leader = old.ID, one.ID
	}
	one.Instance, one.Assignment = old.Instance, old.Assignment
	*old = one
	if restarted {
		return g.State == Stable && g.elect() == g.Protocol
	}
	return same && (g.State == CompletingRebalance || g.State == Stable && !leads)
}

// Assign stores the leader's assignment, and so ends a rebalance.
type Assign struct {
	Caller
	Assignments []Assignment
}

// An Assignment lists a member's partitions, in the format of the group's protocol.
type Assignment struct {
	Member string
	Data   []byte
}

func (op *Assign) apply(m *machine, _ *Result) error {
	g, err := m.changedGroup(op.Group)
	if err == nil {
		_, err = g.Current(op.Caller)
	}
	if err != nil || g.State != CompletingRebalance || g.Leader != op.Member {
		return err // the caller learns the rest from the state
	}
	assigned, size := make(map[string][]byte), 0
	for _, a := range op.Assignments {
		assigned[a.Member], size = a.Data, size+len(a.Data)
	}
	if err := g.grow(m, size); err != nil {
		return err
	}
	for i := range g.Members {
		g.Members[i].Assignment = clone(assigned[g.Members[i].ID])
	}
	g.State = Stable
	m.touch(g)
	return nil
}

// changedGroup returns the group of a member's request, and charges the meter for a change. The
// caller pays for each Consumer that it changes.
func (m *machine) changedGroup(name string) (*Group, error) {
	if g := m.groups[name]; g.Modern() {
		return g, m.meter.Charge(rowSteps, 0)
	} else if g != nil {
		return g, g.pay(m)
	}
	return nil, cmp.Or(checkGroupName(name), error(kerr.UnknownMemberID))
}

// Leave removes a member of any generation. For a static member, Instance alone is enough.
type Leave struct{ Caller }

func (op *Leave) apply(m *machine, _ *Result) error {
	g, err := m.changedGroup(op.Group)
	if err != nil {
		return err
	}
	who := op.Caller
	if g.Modern() {
		c, err := g.consumer(who)
		if err != nil {
			return err
		}
		return c.expire(m)
	}
	if i := slices.IndexFunc(g.invited, func(i invitation) bool { return i.id == who.Member }); i >= 0 {
		g.invited = slices.Delete(g.invited, i, i+1)
		m.touch(g)
		return nil
	}
	if static := g.static(who.Instance); static != nil && who.Member == "" {
		who.Member = static.ID
	}
	if _, err := g.Find(who); err != nil {
		return err
	}
	g.Members = slices.DeleteFunc(g.Members, func(one Member) bool { return one.ID == who.Member })
	g.rebalance(m)
	return nil
}

// renew reports the heartbeats that a node has received.
type renew struct {
	Group string
	Heard []heard
}

type heard struct {
	Member    string
	AgoMillis int32
}

func (op *renew) apply(m *machine, _ *Result) error {
	g, err := m.changedGroup(op.Group)
	if err != nil {
		return err
	}
	ago := make(map[string]int32)
	for _, h := range op.Heard {
		ago[h.Member] = max(h.AgoMillis, 0)
		if c := g.consumers[h.Member]; c != nil && c.pay(m) != nil {
			return m.meter.Err()
		}
	}
	for _, h := range op.Heard {
		if c := g.consumers[h.Member]; c != nil {
			c.hear(m.now - int64(ago[c.ID]))
			m.touch(c)
		}
	}
	for i := range g.Members {
		if millis, ok := ago[g.Members[i].ID]; ok {
			g.Members[i].hear(m.now - int64(millis))
		}
	}
	m.touch(g)
	return nil
}
