package consensus

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"

	"ledgerd/consensus/internal/wire"
)

// Bounds of a Spec. They keep a Seal with its signatures well inside MaxRecordBytes.
const (
	maxMembers      = 256 // together with the log servers
	maxObservers    = 256
	maxAdmins       = 256
	maxBanned       = 1024
	maxParams       = 256
	maxEngineBytes  = 32
	maxAddressBytes = 256
	maxEngineData   = 1024 // bytes of a member's data of all engines, with their names
	maxParamBytes   = 1024
	maxApps         = 64
	maxAppsBytes    = 256 << 10 // of the parameters of all applications
)

// Validate returns all problems of the spec, joined. Each is an ErrInvalid.
func (s Spec) Validate() error {
	var errs []error
	bad := func(format string, args ...any) {
		errs = append(errs, fmt.Errorf("%w: spec: "+format, append([]any{ErrInvalid}, args...)...))
	}
	if err := validName("engine", s.Engine, maxEngineBytes); err != nil {
		errs = append(errs, err)
	}
	if s.Faults > ByzantineFaults {
		bad("fault model %d is unknown", s.Faults)
	}
	if len(s.Params) > maxParams {
		bad("%d parameters, at most %d", len(s.Params), maxParams)
	}
	for k, v := range s.Params {
		if k == "" || len(k) > maxParamBytes || len(v) > maxParamBytes {
			bad("parameter %.32q: name and value take at most %d bytes, and the name at least 1", k, maxParamBytes)
		}
	}
	errs = append(errs, s.validateNodes(), s.validateQuorums(), s.validateAdmins(), s.validateBanned())
	errs = append(errs, s.validateApps(), s.validateOrganisations())
	return errors.Join(errs...)
}

func (s Spec) validateApps() error {
	if len(s.Apps) > maxApps {
		return fmt.Errorf("%w: spec: %d applications, at most %d", ErrInvalid, len(s.Apps), maxApps)
	}
	size := 0
	for name, params := range s.Apps {
		if err := validName("application", name, maxAppBytes); err != nil {
			return err
		}
		if name == AppLog || name == AppClock {
			return fmt.Errorf("%w: spec: %q is no application: it is the name of the log's own records", ErrInvalid, name)
		}
		size += len(params)
	}
	for name := range s.Rules {
		if _, runs := s.Apps[name]; !runs {
			return fmt.Errorf("%w: spec: it has rules for %.32q, which is not among its applications", ErrInvalid, name)
		}
	}
	if size > maxAppsBytes {
		return fmt.Errorf("%w: spec: %d bytes of parameters of applications, at most %d", ErrInvalid, size, maxAppsBytes)
	}
	return nil
}

// Runs reports whether the segment accepts records of an application.
func (s Spec) Runs(app string) bool {
	_, listed := s.Apps[app]
	return listed || len(s.Apps) == 0
}

func (s Spec) validateNodes() error {
	switch n := len(s.Members) + len(s.Servers); {
	case n > maxMembers:
		return fmt.Errorf("%w: spec: %d members and log servers, at most %d", ErrInvalid, n, maxMembers)
	case len(s.Servers) > 0 && len(s.Members) == 0:
		return fmt.Errorf("%w: spec: log servers need a member, which leads and applies the log", ErrInvalid)
	case len(s.Observers) > maxObservers:
		return fmt.Errorf("%w: spec: %d observers, at most %d", ErrInvalid, len(s.Observers), maxObservers)
	case len(s.Observers) > 0 && !(s.HasNodeKeys() && Spec{Members: s.Observers}.HasNodeKeys()):
		return fmt.Errorf("%w: spec: observers need members, and all of them need node keys", ErrInvalid)
	}
	seen, keys, names := make(map[uint64]bool), make(map[string]Member), make(map[string]bool)
	for place, m := range s.All() {
		what := "member"
		if place >= len(s.Members) {
			what = "node"
		}
		if err := errors.Join(optionalName(what, m.Name, names), optionalName("zone", m.Zone, map[string]bool{})); err != nil {
			return err
		}
		other, twice := keys[string(m.NodeKey)]
		switch {
		case m.ID == 0 || seen[m.ID]:
			return fmt.Errorf("%w: spec: %s %d of the list has the id %d; ids are unique and not 0", ErrInvalid, what, place+1, m.ID)
		case len(s.Servers) > 0 && len(m.NodeKey) == 0:
			return fmt.Errorf("%w: spec: %v has no node key; with log servers, every node needs one", ErrInvalid, m)
		case !optionalKey(m.NodeKey) || !optionalKey(m.ConsensusKey):
			return fmt.Errorf("%w: spec: %v has a key that is not %d bytes", ErrInvalid, m, ed25519.PublicKeySize)
		case len(m.NodeKey) > 0 && twice:
			return fmt.Errorf("%w: spec: %v and %v have the same node key", ErrInvalid, other, m)
		case len(m.PeerAddress) > maxAddressBytes:
			return fmt.Errorf("%w: spec: %v has an address of more than %d bytes", ErrInvalid, m, maxAddressBytes)
		}
		if err := m.validateEngineData(); err != nil {
			return err
		}
		seen[m.ID], keys[string(m.NodeKey)] = true, m
	}
	return nil
}

func (m Member) validateEngineData() error {
	size := 0
	for engine, data := range m.EngineData {
		if err := validName("engine", engine, maxEngineBytes); err != nil {
			return err
		}
		size += len(engine) + len(data)
	}
	if size > maxEngineData {
		return fmt.Errorf("%w: spec: %v has %d bytes of data for engines, at most %d", ErrInvalid, m, size, maxEngineData)
	}
	return nil
}

// optionalName returns what is wrong with a name, or adds the name to taken.
func optionalName(what, name string, taken map[string]bool) error {
	if name == "" {
		return nil
	}
	if err := validName("name of "+what, name, maxNameBytes); err != nil {
		return err
	}
	if taken[name] {
		return fmt.Errorf("%w: spec: two %ss have the name %s", ErrInvalid, what, name)
	}
	taken[name] = true
	return nil
}

// Unnamed returns an ErrInvalid if a node has no name. A genesis and a request
// must name them, so that people can refer to them. Validate accepts nodes without names, because
// engines need none.
func (s Spec) Unnamed() error {
	for _, m := range s.All() {
		if m.Name == "" {
			return fmt.Errorf("%w: spec: %v has no name", ErrInvalid, m)
		}
	}
	return nil
}

func optionalKey(k ed25519.PublicKey) bool { return len(k) == 0 || len(k) == ed25519.PublicKeySize }

func (s Spec) validateAdmins() error {
	if len(s.Admins) > maxAdmins {
		return fmt.Errorf("%w: spec: %d administrators, at most %d", ErrInvalid, len(s.Admins), maxAdmins)
	}
	if err := s.validateAdminNames(); err != nil {
		return err
	}
	for i, k := range s.Admins {
		if len(k) != ed25519.PublicKeySize {
			return fmt.Errorf("%w: spec: administrator %d has a key of %d bytes", ErrInvalid, i, len(k))
		}
		for _, other := range s.Admins[:i] {
			if bytes.Equal(k, other) {
				return fmt.Errorf("%w: spec: administrator %x is there twice", ErrInvalid, k)
			}
		}
	}
	if s.Threshold < 0 || s.Threshold > len(s.Admins) || (s.Threshold == 0 && len(s.Admins) > 0) {
		return fmt.Errorf("%w: spec: threshold %d of %d administrators", ErrInvalid, s.Threshold, len(s.Admins))
	}
	return nil
}

func (s Spec) validateAdminNames() error {
	if len(s.AdminNames) == 0 {
		return nil
	}
	if len(s.AdminNames) != len(s.Admins) {
		return fmt.Errorf("%w: spec: %d names for %d administrators", ErrInvalid, len(s.AdminNames), len(s.Admins))
	}
	names := make(map[string]bool)
	for _, name := range s.AdminNames {
		if err := optionalName("administrator", name, names); err != nil {
			return err
		}
	}
	return nil
}

func (s Spec) validateBanned() error {
	if len(s.Banned) > maxBanned {
		return fmt.Errorf("%w: spec: %d banned nodes, at most %d", ErrInvalid, len(s.Banned), maxBanned)
	}
	all := Spec{Members: s.All()}
	for i, k := range s.Banned {
		if len(k) != ed25519.PublicKeySize {
			return fmt.Errorf("%w: spec: banned node %d has a key of %d bytes", ErrInvalid, i, len(k))
		}
		if i > 0 && bytes.Compare(s.Banned[i-1], k) >= 0 {
			return fmt.Errorf("%w: spec: the keys of banned nodes do not ascend at %x", ErrInvalid, k)
		}
		if m, ok := all.Member(k); ok {
			return fmt.Errorf("%w: spec: node %x is banned, and is %v", ErrInvalid, []byte(k), m)
		}
	}
	return nil
}

// Member returns the member with a node key.
func (s Spec) Member(nodeKey ed25519.PublicKey) (Member, bool) {
	for _, m := range s.Members {
		if len(m.NodeKey) > 0 && bytes.Equal(m.NodeKey, nodeKey) {
			return m, true
		}
	}
	return Member{}, false
}

// Observer returns the observer with a node key.
func (s Spec) Observer(nodeKey ed25519.PublicKey) (Member, bool) {
	return Spec{Members: s.Observers}.Member(nodeKey)
}

// All returns the members, then the log servers, then the observers, in a new slice.
func (s Spec) All() []Member { return slices.Concat(s.Members, s.Servers, s.Observers) }

// Find returns the member, log server or observer with a node key.
func (s Spec) Find(nodeKey ed25519.PublicKey) (Member, bool) {
	return Spec{Members: s.All()}.Member(nodeKey)
}

// MemberByName returns the member with a name.
func (s Spec) MemberByName(name string) (Member, bool) {
	for _, m := range s.Members {
		if m.Name == name && name != "" {
			return m, true
		}
	}
	return Member{}, false
}

// AdminName returns the name of the administrator with a key; "" if there is none.
func (s Spec) AdminName(key ed25519.PublicKey) string {
	for i, k := range s.Admins {
		if i < len(s.AdminNames) && bytes.Equal(k, key) {
			return s.AdminNames[i]
		}
	}
	return ""
}

// Place returns the index in Nodes of the member or log server with a node key, or -1.
func (s Spec) Place(nodeKey ed25519.PublicKey) int {
	return slices.IndexFunc(s.Nodes(), func(m Member) bool { return len(m.NodeKey) > 0 && bytes.Equal(m.NodeKey, nodeKey) })
}

// NameOf returns a name for messages of the node with an id, also of a former one.
func (s Spec) NameOf(id uint64) string {
	for _, m := range s.All() {
		if m.ID == id {
			return m.String()
		}
	}
	return Member{ID: id}.String()
}

// MemberByID returns the member with an id.
func (s Spec) MemberByID(id uint64) (Member, bool) {
	for _, m := range s.Members {
		if m.ID == id {
			return m, true
		}
	}
	return Member{}, false
}

// Hash names the spec.
func (s Spec) Hash() Digest { return sha256.Sum256(append([]byte(specHashTag), s.Encode()...)) }

// Encode returns the canonical encoding of the spec.
func (s Spec) Encode() []byte {
	w := &wire.Writer{}
	s.encode(w)
	return w.Buf
}

// DecodeSpec is the strict inverse of Encode. The spec is valid. The error is ErrInvalid.
func DecodeSpec(b []byte) (Spec, error) {
	r := &wire.Reader{Rest: b}
	s := decodeSpec(r)
	if err := r.End(); err != nil {
		return Spec{}, fmt.Errorf("spec: %w", err)
	}
	return s, nil
}

func (s Spec) encode(w *wire.Writer) {
	w.Text(s.Engine)
	w.Uint8(byte(s.Faults))
	encodeStrings(w, s.Params)
	encodeMembers(w, s.Members)
	encodeMembers(w, s.Servers)
	encodeMembers(w, s.Observers)
	w.Uint32(uint32(s.Quorums.Copies))
	w.Uint32(uint32(s.Quorums.Zones))
	w.Uint8(flag(s.Quorums.ServersOnly) | flag(s.Quorums.Hosted)<<1 | flag(len(s.Organisations) > 0)<<2)
	w.Uint32(uint32(len(s.Admins)))
	for i, k := range s.Admins {
		w.Bytes(k)
		if i < len(s.AdminNames) {
			w.Text(s.AdminNames[i])
		} else {
			w.Text("")
		}
	}
	w.Uint32(uint32(s.Threshold))
	w.Uint32(uint32(len(s.Banned)))
	for _, k := range s.Banned {
		w.Bytes(k)
	}
	w.Uint32(uint32(len(s.Apps)))
	for _, name := range slices.Sorted(maps.Keys(s.Apps)) {
		w.Text(name)
		w.Bytes(s.Apps[name])
		w.Uint32(s.Rules[name])
	}
	if len(s.Organisations) > 0 {
		encodeOrganisations(w, s.Organisations)
	}
}

func encodeMembers(w *wire.Writer, members []Member) {
	w.Uint32(uint32(len(members)))
	for _, m := range members {
		w.Uint64(m.ID)
		w.Text(m.Name)
		w.Bytes(m.NodeKey)
		w.Bytes(m.ConsensusKey)
		w.Text(m.PeerAddress)
		w.Text(m.Zone)
		encodeStrings(w, m.EngineData)
	}
}

func decodeMembers(r *wire.Reader) (members []Member) {
	for range r.Count(8 + 6*4) {
		members = append(members, Member{
			ID:           r.Uint64(),
			Name:         r.Text(),
			NodeKey:      r.Owned(),
			ConsensusKey: r.Owned(),
			PeerAddress:  r.Text(),
			Zone:         r.Text(),
			EngineData:   decodeStrings(r, "data of engine"),
		})
	}
	return members
}

func encodeStrings(w *wire.Writer, values map[string]string) {
	w.Uint32(uint32(len(values)))
	for _, name := range slices.Sorted(maps.Keys(values)) {
		w.Text(name)
		w.Text(values[name])
	}
}

// decodeStrings is the strict inverse of encodeStrings. what names an entry in errors.
func decodeStrings(r *wire.Reader, what string) map[string]string {
	n := r.Count(8)
	if n == 0 {
		return nil
	}
	values, last := make(map[string]string, n), ""
	for range n {
		name := r.Text()
		if name <= last { // also refuses the empty name
			r.Fail("%s %.32q after %.32q", what, name, last)
		}
		last = name
		values[name] = r.Text()
	}
	return values
}

// FirstOf returns the LSN at which an application of the last segment began to apply the log:
// the base of the segment that added it. 0 if the last segment does not have the application.
func FirstOf(segments []Segment, app string) (first LSN) {
	for _, seg := range slices.Backward(segments) {
		if _, there := seg.Spec.Apps[app]; !there {
			break
		}
		first = seg.Base
	}
	return first
}

func decodeApps(r *wire.Reader) (apps map[string][]byte, rules map[string]uint32) {
	n := r.Count(12)
	if n == 0 {
		return nil, nil
	}
	apps, last := make(map[string][]byte, n), ""
	for range n {
		name := r.Text()
		if name <= last {
			r.Fail("application %.32q after %.32q", name, last)
		}
		last = name
		apps[name] = r.Owned()
		if version := r.Uint32(); version != 0 {
			if rules == nil {
				rules = make(map[string]uint32, n)
			}
			rules[name] = version
		}
	}
	return apps, rules
}

func decodeSpec(r *wire.Reader) (s Spec) {
	s.Engine = r.Text()
	s.Faults = FaultModel(r.Uint8())
	s.Params = decodeStrings(r, "parameter")
	s.Members = decodeMembers(r)
	s.Servers = decodeMembers(r)
	s.Observers = decodeMembers(r)
	s.Quorums.Copies, s.Quorums.Zones = int(r.Uint32()), int(r.Uint32())
	flags := r.Uint8()
	if s.Quorums.ServersOnly, s.Quorums.Hosted = flags&1 != 0, flags&2 != 0; flags > 7 {
		r.Fail("quorums with the flags %x", flags)
	}
	for range r.Count(4 + ed25519.PublicKeySize + 4) {
		s.Admins = append(s.Admins, r.Owned())
		s.AdminNames = append(s.AdminNames, r.Text())
	}
	if !slices.ContainsFunc(s.AdminNames, func(name string) bool { return name != "" }) {
		s.AdminNames = nil
	}
	s.Threshold = int(r.Uint32())
	for range r.Count(4 + ed25519.PublicKeySize) {
		s.Banned = append(s.Banned, r.Owned())
	}
	s.Apps, s.Rules = decodeApps(r)
	if flags&4 != 0 {
		s.Organisations = decodeOrganisations(r)
	}
	if r.Err == nil {
		if err := s.Validate(); err != nil {
			r.Fail("%v", err)
		}
	}
	return s
}
