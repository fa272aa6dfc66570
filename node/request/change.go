package request

import (
	"bytes"
	"cmp"
	"crypto/ed25519"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/network"
	"ledgerd/node/config"
	"ledgerd/node/specs"
)

// A Change describes the changes for the next segment. A zero field changes nothing. Members have
// names; Apply assigns their ids.
type Change struct {
	Engine string
	// Names or Members replace the members of the last segment. Then Remove, Replace and Add apply,
	// in this order.
	Names   []string         // current or former members
	Members []network.Member // a current member may lack its id and name
	Remove  []string         // members, log servers or observers
	Replace []network.Member // nodes with a new disk, machine, key or address; missing fields keep their value
	Add     []network.Member // an observer needs only its name
	// AddObservers has new observers. A current or former member needs only its name.
	AddObservers []network.Member
	// Update has members and observers that keep their disk and id, and get other keys or addresses.
	// Missing fields keep their value. A replaced node key is banned.
	Update []network.Member
	// AddServers has new log servers. A former server needs only its name. The log servers stay,
	// unless the next engine has none.
	AddServers []network.Member
	// Zones has the zones to set, by the name of a member or log server; an empty zone removes one.
	Zones map[string]string
	// Params has the parameters to set; an empty value removes one.
	Params map[string]string
	// Admins, if not empty, replaces all administrators.
	Admins    []network.Administrator
	Threshold int
	// Ban and Unban have nodes by their keys, or by their names if they are or were members.
	Ban, Unban []string
	// Apps has applications to add, "+NAME", and to remove, "-NAME".
	Apps []string
	// AppParams has the parameters to set, by application.
	AppParams map[string]map[string]string
	// Upgrade raises the rules of each application to the newest ones in the catalog, and gives a
	// network without organisations its first ones.
	Upgrade       bool
	Organisations Organisations
}

// Apply applies the change to the last of the segments and returns the next spec, which is
// valid.
func (c Change) Apply(catalog specs.Catalog, segments []consensus.Segment) (consensus.Spec, error) {
	last := segments[len(segments)-1]
	if last.Spec.Threshold == 0 {
		return consensus.Spec{}, fmt.Errorf("epoch %d has no administrators, so it can never be changed", last.Epoch)
	}
	c, err := c.expand(segments)
	if err != nil {
		return consensus.Spec{}, err
	}
	spec := consensus.Spec{
		Engine: last.Spec.Engine, Admins: last.Spec.Admins, AdminNames: last.Spec.AdminNames,
	}
	if c.Engine != "" {
		spec.Engine = c.Engine
	}
	kind, err := catalog.Engine(spec.Engine)
	if err != nil {
		return consensus.Spec{}, err
	}
	spec.Faults = kind.Faults
	if spec.Engine == last.Spec.Engine {
		spec.Params = maps.Clone(last.Spec.Params)
	}
	for name, value := range c.Params {
		if value == "" {
			delete(spec.Params, name)
			continue
		}
		if spec.Params == nil {
			spec.Params = make(map[string]string)
		}
		spec.Params[name] = value
	}
	if len(spec.Params) == 0 {
		spec.Params = nil // as after encoding and decoding
	}
	ids := newIDs(segments)
	if spec.Members, spec.Servers, err = c.nodes(segments, kind, ids); err != nil {
		return consensus.Spec{}, err
	}
	if spec.Observers, err = c.observers(segments, spec.Members, ids); err != nil {
		return consensus.Spec{}, err
	}
	retired, err := c.update(spec.Members, spec.Observers)
	if err != nil {
		return consensus.Spec{}, err
	}
	c.Ban = slices.Concat(c.Ban, retired)
	if len(spec.Members) == 0 && len(last.Spec.Members) > 0 {
		return consensus.Spec{}, errors.New("no members are left")
	}
	if spec.Quorums, err = catalog.Quorums(spec); err != nil {
		return consensus.Spec{}, err
	}
	if spec.Banned, err = c.banned(segments, spec); err != nil {
		return consensus.Spec{}, err
	}
	if len(c.Admins) > 0 {
		network.SetAdministrators(&spec, c.Admins)
	}
	if spec.Apps, err = c.applications(catalog, last.Spec); err != nil {
		return consensus.Spec{}, err
	}
	if c.Upgrade || len(last.Spec.Organisations) > 0 {
		if err := c.Organisations.apply(catalog, segments, &spec); err != nil {
			return consensus.Spec{}, err
		}
	}
	if spec.Threshold = cmp.Or(c.Threshold, c.Organisations.threshold(last.Spec, spec)); spec.Threshold > len(spec.Admins) {
		return consensus.Spec{}, fmt.Errorf("the threshold is %d, but there are only %d administrators: set --threshold too", spec.Threshold, len(spec.Admins))
	}
	for name := range spec.Apps {
		version := last.Spec.Rules[name]
		if _, stays := last.Spec.Apps[name]; !stays || c.Upgrade {
			kind, _ := catalog.App(name) // ValidateNext reports an unknown one
			version = max(version, kind.Rules)
		}
		if spec.Rules == nil {
			spec.Rules = make(map[string]uint32)
		}
		spec.Rules[name] = version
	}
	err = cmp.Or(catalog.ValidateNext(last.Spec, spec), catalog.CheckPolicies(specs.Extended(segments, spec)))
	if err != nil || !c.Upgrade || spec.Upgrades(last.Spec) {
		return spec, err
	}
	return spec, errors.New("there is nothing to upgrade: the network has the newest rules of this program; run the command with the new binary")
}

// applications returns the applications of the next segment, with the parameters that change.
func (c Change) applications(catalog specs.Catalog, last consensus.Spec) (map[string][]byte, error) {
	apps := make(map[string][]byte)
	for name := range last.Apps {
		apps[name] = nil
	}
	for _, change := range c.Apps {
		_, there := apps[change[min(1, len(change)):]]
		switch name, add := strings.CutPrefix(change, "+"); {
		case add && there:
			return nil, fmt.Errorf("the network already has application %s", name)
		case add:
			apps[name] = nil
		case !strings.HasPrefix(change, "-"):
			return nil, fmt.Errorf("%q: want +NAME to add an application, or -NAME to remove one", change)
		case !there:
			return nil, fmt.Errorf("the network has no application %s", change[1:])
		default:
			delete(apps, change[1:])
		}
	}
	for _, name := range slices.Sorted(maps.Keys(c.AppParams)) {
		if _, there := apps[name]; !there {
			return nil, fmt.Errorf("the network has no application %s to set parameters of; --apps +%[1]s adds it", name)
		}
		params := c.AppParams[name]
		if name == access.App {
			params = catalog.ExpandPolicies(params)
		}
		apps[name] = consensus.EncodeParams(params)
	}
	return apps, nil
}

// nodes returns the members and the log servers of the next segment, which an engine of this kind
// orders.
func (c Change) nodes(segments []consensus.Segment, kind engine.Kind, ids *memberIDs) (members, servers []consensus.Member, err error) {
	servers = slices.Clone(segments[len(segments)-1].Spec.Servers)
	ofMembers, ofServers := c.split(servers)
	if members, err = ofMembers.members(segments, ids); err != nil {
		return nil, nil, err
	}
	if servers, err = ofServers.keptServers(servers, ids); err != nil {
		return nil, nil, err
	}
	if kind.Serve == nil || len(servers) == 0 {
		servers = nil // as after encoding and decoding
	}
	for _, given := range c.AddServers {
		next, err := newServer(segments, given, slices.Concat(members, servers))
		if err != nil {
			return nil, nil, err
		}
		next.ID = ids.draw()
		servers = append(servers, next)
	}
	return members, servers, c.setZones(members, servers)
}

// split divides Remove and Replace by whether they name one of the log servers.
func (c Change) split(servers []consensus.Member) (ofMembers, ofServers Change) {
	ofMembers = Change{Names: c.Names, Members: c.Members, Add: c.Add}
	of := func(name string) *Change {
		if _, err := find(servers, name); err == nil {
			return &ofServers
		}
		return &ofMembers
	}
	for _, name := range c.Remove {
		of(name).Remove = append(of(name).Remove, name)
	}
	for _, m := range c.Replace {
		of(m.Name).Replace = append(of(m.Name).Replace, m)
	}
	return ofMembers, ofServers
}

// keptServers applies Remove and Replace to the log servers.
func (c Change) keptServers(servers []consensus.Member, ids *memberIDs) ([]consensus.Member, error) {
	servers = slices.DeleteFunc(servers, func(m consensus.Member) bool { return slices.Contains(c.Remove, m.Name) })
	for _, given := range c.Replace {
		i, err := find(servers, given.Name)
		switch {
		case err != nil:
			return nil, fmt.Errorf("log server %s cannot be both removed and replaced", given.Name)
		case len(given.NodeKey) == 0:
			return nil, fmt.Errorf("log server %s has a new key with its new disk: use --replace %[1]s=KEY@HOST:PORT", given.Name)
		}
		servers[i] = complete(given.Log(), servers[i])
		servers[i].ID = ids.draw()
	}
	return servers, nil
}

// newServer returns a log server, without an id, that joins the other nodes.
func newServer(segments []consensus.Segment, given network.Member, others []consensus.Member) (consensus.Member, error) {
	if _, err := find(others, given.Name); err == nil {
		return consensus.Member{}, fmt.Errorf("%s cannot be added: a member or log server has this name; if it has a new disk or machine, use --replace", given.Name)
	}
	if len(given.NodeKey) > 0 {
		return given.Log(), nil
	}
	for _, seg := range slices.Backward(segments) {
		if i, err := find(seg.Spec.Servers, given.Name); err == nil {
			return seg.Spec.Servers[i], nil
		}
	}
	return consensus.Member{}, fmt.Errorf("%q was never a log server; write NAME=KEY@HOST:PORT for a new one", given.Name)
}

// setZones applies Zones.
func (c Change) setZones(members, servers []consensus.Member) error {
	for _, name := range slices.Sorted(maps.Keys(c.Zones)) {
		if i, err := find(servers, name); err == nil {
			servers[i].Zone = c.Zones[name]
		} else if i, err = find(members, name); err == nil {
			members[i].Zone = c.Zones[name]
		} else {
			return fmt.Errorf("zone of %s: %w", name, err)
		}
	}
	return nil
}

// members returns the members of the next segment.
func (c Change) members(segments []consensus.Segment, ids *memberIDs) ([]consensus.Member, error) {
	members, err := c.base(segments, ids)
	if err != nil {
		return nil, err
	}
	last := segments[len(segments)-1].Spec
	for _, name := range c.Remove {
		if _, err := find(last.Observers, name); err == nil {
			continue
		}
		i, err := find(members, name)
		if _, was := last.MemberByName(name); err != nil && was && len(c.Names) > 0 {
			continue // Names omits it already, as a recovery does with a lost member
		} else if err != nil {
			return nil, err
		}
		members = slices.Delete(members, i, i+1)
	}
	for _, given := range c.Replace {
		i, err := find(members, given.Name)
		if err != nil {
			return nil, fmt.Errorf("%w; use --add for a new member", err)
		}
		next := complete(given.Log(), members[i])
		next.ID = ids.draw()
		if other, taken := holder(members, next.NodeKey); taken && other.Name != next.Name {
			return nil, fmt.Errorf("%s cannot have node key %x: %v has it", next.Name, []byte(next.NodeKey), other)
		}
		members[i] = next
	}
	for _, given := range c.Add {
		if other, taken := holder(members, ed25519.PublicKey(given.NodeKey)); taken {
			return nil, fmt.Errorf("%s cannot be added: member %v has the same node key; if that member has a new disk, use --replace %v", given.Name, other, other)
		}
		if _, err := find(members, given.Name); err == nil {
			return nil, fmt.Errorf("%s cannot be added: a member has this name; if it has a new disk or machine, use --replace", given.Name)
		}
		next, err := newcomer(segments, given)
		if err != nil {
			return nil, err
		}
		next.ID = ids.ofNewMember(last, next.NodeKey)
		members = append(members, next)
	}
	return members, nil
}

// base returns the members before Remove, Replace and Add.
func (c Change) base(segments []consensus.Segment, ids *memberIDs) (members []consensus.Member, err error) {
	last := segments[len(segments)-1].Spec
	for _, name := range c.Names {
		m, ok := everMember(segments, name)
		if !ok {
			return nil, fmt.Errorf("%q was never a member; the members are %s", name, names(last.Members))
		}
		members = append(members, m)
	}
	for _, given := range c.Members {
		m := given.Log()
		if known, ok := last.Member(m.NodeKey); ok {
			m.ID, m.Name, m.Zone = cmp.Or(m.ID, known.ID), cmp.Or(m.Name, known.Name), cmp.Or(m.Zone, known.Zone)
		}
		if key, taken := ids.used[m.ID]; taken && !key.Equal(m.NodeKey) {
			return nil, fmt.Errorf("%v: id %d belongs to node key %x; omit the id to get a new one", m, m.ID, []byte(key))
		}
		if m.ID == 0 {
			m.ID = ids.ofNewMember(last, m.NodeKey)
		}
		ids.next = max(ids.next, m.ID+1)
		members = append(members, m)
	}
	if len(c.Names)+len(c.Members) == 0 {
		members = slices.Clone(last.Members)
	}
	return members, nil
}

// banned returns the ban list of the next segment. A banned node cannot prepare for its membership,
// because the other nodes refuse its connections. So it must be unbanned in an earlier request.
func (c Change) banned(segments []consensus.Segment, next consensus.Spec) ([]ed25519.PublicKey, error) {
	last := segments[len(segments)-1].Spec.Banned
	at := func(list []ed25519.PublicKey, key ed25519.PublicKey) int {
		return slices.IndexFunc(list, func(k ed25519.PublicKey) bool { return k.Equal(key) })
	}
	list := slices.Clone(last)
	for _, node := range c.Unban {
		key, err := nodeKey(segments, node)
		if err != nil {
			return nil, err
		}
		i := at(list, key)
		if i < 0 {
			return nil, fmt.Errorf("node %x is not banned", []byte(key))
		}
		list = slices.Delete(list, i, i+1)
	}
	for _, node := range c.Ban {
		key, err := nodeKey(segments, node)
		if err != nil {
			return nil, err
		}
		if m, ok := next.Find(key); ok {
			return nil, fmt.Errorf("node %x cannot be banned while it is a member, log server or observer: remove %v too", []byte(key), m)
		}
		if at(list, key) < 0 {
			list = append(list, key)
		}
	}
	for _, m := range next.All() {
		if at(last, m.NodeKey) >= 0 {
			return nil, fmt.Errorf("node %x is banned: unban it in a separate request first", []byte(m.NodeKey))
		}
	}
	slices.SortFunc(list, func(a, b ed25519.PublicKey) int { return bytes.Compare(a, b) })
	if len(list) == 0 {
		return nil, nil // as after encoding and decoding
	}
	return list, nil
}

// nodeKey returns the key of a node. node is this key, or the name of a current or former
// node. If several nodes had the name, the newest one counts.
func nodeKey(segments []consensus.Segment, node string) (ed25519.PublicKey, error) {
	for _, seg := range slices.Backward(segments) {
		nodes := seg.Spec.All()
		if i, err := find(nodes, node); err == nil && len(nodes[i].NodeKey) > 0 {
			return nodes[i].NodeKey, nil
		}
	}
	key, err := config.ParseKey(node)
	if err != nil {
		return nil, fmt.Errorf("%s is neither the name of a current or former member nor a key: %w", node, err)
	}
	return key, nil
}

// find returns the index of a member in a list.
func find(members []consensus.Member, name string) (int, error) {
	i := slices.IndexFunc(members, func(m consensus.Member) bool { return m.Name == name })
	if i < 0 {
		return i, fmt.Errorf("%q is not a member; the members are %s", name, names(members))
	}
	return i, nil
}

// names returns the names of members: "bank-a, bank-b".
func names(members []consensus.Member) string {
	names := make([]string, len(members))
	for i, m := range members {
		names[i] = m.String()
	}
	return strings.Join(names, ", ")
}

// holder returns the member with a node key.
func holder(members []consensus.Member, key ed25519.PublicKey) (consensus.Member, bool) {
	return consensus.Spec{Members: members}.Member(key)
}

// complete fills missing fields of a member with their old values. If the node key is new, it is
// another node, and complete takes only the old zone.
func complete(given, was consensus.Member) consensus.Member {
	given.Zone = cmp.Or(given.Zone, was.Zone)
	if len(given.NodeKey) == 0 {
		given.NodeKey = was.NodeKey
	}
	if !given.NodeKey.Equal(was.NodeKey) {
		return given
	}
	given.PeerAddress = cmp.Or(given.PeerAddress, was.PeerAddress)
	if len(given.ConsensusKey) == 0 {
		given.ConsensusKey = was.ConsensusKey
	}
	if len(was.EngineData) > 0 {
		data := maps.Clone(was.EngineData)
		maps.Copy(data, given.EngineData)
		given.EngineData = data
	}
	return given
}

// memberIDs draws new ids for members (invariant 2).
type memberIDs struct {
	used map[uint64]ed25519.PublicKey // all ids in the segments, with their node keys
	next uint64
}

func newIDs(segments []consensus.Segment) *memberIDs {
	ids := &memberIDs{used: make(map[uint64]ed25519.PublicKey), next: 1}
	for _, seg := range segments {
		for _, m := range seg.Spec.All() {
			ids.used[m.ID] = m.NodeKey
			ids.next = max(ids.next, m.ID+1)
		}
	}
	return ids
}

func (ids *memberIDs) draw() uint64 {
	ids.next++
	return ids.next - 1
}

// ofNewMember returns the id of a node that becomes a member. An observer keeps its id, because no
// vote was cast with it.
func (ids *memberIDs) ofNewMember(last consensus.Spec, key ed25519.PublicKey) uint64 {
	if m, ok := last.Observer(key); ok {
		return m.ID
	}
	return ids.draw()
}

// everMember finds a member by name, in the newest segment that has it.
func everMember(segments []consensus.Segment, name string) (consensus.Member, bool) {
	for _, seg := range slices.Backward(segments) {
		if m, ok := seg.Spec.MemberByName(name); ok {
			return m, true
		}
	}
	return consensus.Member{}, false
}

// lastSeen finds a node by its key, in the newest segment that has it.
func lastSeen(segments []consensus.Segment, key ed25519.PublicKey) (consensus.Member, bool) {
	for _, seg := range slices.Backward(segments) {
		if m, ok := seg.Spec.Find(key); ok {
			return m, true
		}
	}
	return consensus.Member{}, false
}

// DecodeMembers reads a list of members in the format of a genesis file: [{"name": "bank-a",
// "nodeKey": "…", "peerAddress": "10.0.0.1:9000"}, …].
func DecodeMembers(text []byte) ([]network.Member, error) {
	var members []network.Member
	if err := decodeStrictly(text, &members); err != nil {
		return nil, err
	}
	if len(members) == 0 {
		return nil, errors.New("the list is empty")
	}
	for i, m := range members {
		if len(m.NodeKey) == 0 {
			return nil, fmt.Errorf("member %d of the list has no nodeKey", i+1)
		}
	}
	return members, nil
}
