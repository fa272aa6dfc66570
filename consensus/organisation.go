package consensus

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"ledgerd/consensus/internal/wire"
)

// An Organisation is one of the parties that run a network (docs/adr/038-organisations.md). Nothing
// belongs to two organisations. If a Spec has organisations, each member belongs to one. Other nodes
// and administrators may belong to none.
type Organisation struct {
	Name   string   `json:"name"`                     // spelled like a member's name
	Nodes  []string `json:"nodes,omitempty"`          // names of members, log servers and observers
	Admins []string `json:"administrators,omitempty"` // from Spec.AdminNames
	// Accounts administer the organisation's accounts on a chain. The log does not interpret them.
	Accounts []string `json:"accounts,omitempty"`

	// The other fields take effect once, at the base of the segment.

	// Inherits names the organisations that leave, and whose names and data go to this one.
	Inherits []string `json:"inherits,omitempty"`
	// Clients has the certificates of a new organisation's first clients, in PEM, by the clients' names.
	// The log does not interpret them.
	Clients map[string]string `json:"clients,omitempty"`
}

// Bounds of the organisations of a Spec.
const (
	maxOrganisations      = 256
	maxOrganisationsBytes = 256 << 10
)

// Organisation returns the organisation with a name.
func (s Spec) Organisation(name string) (Organisation, bool) {
	o := s.organisationWith(func(o Organisation) bool { return o.Name == name })
	return o, o.Name != ""
}

// OrganisationOf returns the name of the organisation that has the node with a name, or "".
func (s Spec) OrganisationOf(node string) string {
	return s.organisationWith(func(o Organisation) bool { return slices.Contains(o.Nodes, node) }).Name
}

// OrganisationOfAdmin returns the name of the organisation that has the administrator with a name, or "".
func (s Spec) OrganisationOfAdmin(admin string) string {
	return s.organisationWith(func(o Organisation) bool { return slices.Contains(o.Admins, admin) }).Name
}

// HeirOf returns the name of the organisation that inherits from one that leaves at the base of this
// spec's segment, or "".
func (s Spec) HeirOf(organisation string) string {
	return s.organisationWith(func(o Organisation) bool { return slices.Contains(o.Inherits, organisation) }).Name
}

func (s Spec) organisationWith(match func(Organisation) bool) Organisation {
	if i := slices.IndexFunc(s.Organisations, match); i >= 0 {
		return s.Organisations[i]
	}
	return Organisation{}
}

func (s Spec) validateOrganisations() error {
	if len(s.Organisations) == 0 {
		return nil
	}
	var encoded wire.Writer
	if encodeOrganisations(&encoded, s.Organisations); len(s.Organisations) > maxOrganisations || len(encoded.Buf) > maxOrganisationsBytes {
		return fmt.Errorf("%w: spec: at most %d organisations, with %d bytes", ErrInvalid, maxOrganisations, maxOrganisationsBytes)
	}
	nodes, taken := s.All(), make(map[[2]string]bool)
	take := func(what string, exists func(string) bool, names ...string) error {
		for _, name := range names {
			if name == "" || !exists(name) {
				return fmt.Errorf("%w: spec: the organisations name the %s %.64q, which is unknown or malformed", ErrInvalid, what, name)
			} else if taken[[2]string{what, name}] {
				return fmt.Errorf("%w: spec: the organisations name the %s %q twice", ErrInvalid, what, name)
			}
			taken[[2]string{what, name}] = true
		}
		return nil
	}
	isName := func(name string) bool { return validName("", name, maxNameBytes) == nil }
	isNode := func(name string) bool { _, known := Spec{Members: nodes}.MemberByName(name); return known }
	isAdmin := func(name string) bool { return slices.Contains(s.AdminNames, name) }
	isShort := func(name string) bool { return len(name) <= maxAddressBytes }
	for _, o := range s.Organisations {
		if err := validName("name of organisation", o.Name, maxNameBytes); err != nil {
			return err
		}
		if err := errors.Join(
			take("organisation", isName, o.Name), take("organisation", isName, o.Inherits...), take("node", isNode, o.Nodes...),
			take("administrator", isAdmin, o.Admins...), take("account", isShort, o.Accounts...), take("client", isShort, slices.Collect(maps.Keys(o.Clients))...),
		); err != nil {
			return err
		}
	}
	for _, m := range s.Members {
		if !taken[[2]string{"node", m.Name}] {
			return fmt.Errorf("%w: spec: %v belongs to no organisation", ErrInvalid, m)
		}
	}
	return nil
}

// keepsOrganisations returns an ErrInvalid unless each organisation of last stays or has an heir, and
// only organisations of last have one. So every name and account has an owner at all times.
func (s Spec) keepsOrganisations(last Spec) error {
	for _, o := range last.Organisations {
		if _, stays := s.Organisation(o.Name); !stays && s.HeirOf(o.Name) == "" {
			return fmt.Errorf("%w: the organisation %s would leave without an heir", ErrInvalid, o.Name)
		}
	}
	for _, o := range s.Organisations {
		for _, name := range o.Inherits {
			if _, was := last.Organisation(name); !was {
				return fmt.Errorf("%w: %s would inherit from %s, which is no organisation", ErrInvalid, o.Name, name)
			}
		}
	}
	return nil
}

// version returns the version of a format that ends with the spec. first is the format's version in
// ledgerd 1.0. A spec without organisations keeps that version and its bytes, so old signatures hold.
func (s Spec) version(first byte) byte { return first + flag(len(s.Organisations) > 0) }

// readVersion reads what Spec.version returns. It returns the function that reads the format's spec.
func readVersion(r *wire.Reader, first byte) (readSpec func() Spec) {
	version := first
	if len(r.Rest) > 0 && r.Rest[0] > first {
		version++
	}
	r.Version(version)
	return func() Spec {
		s := decodeSpec(r)
		if s.version(first) != version {
			r.Fail("version %d with %d organisations", version, len(s.Organisations))
		}
		return s
	}
}

func encodeOrganisations(w *wire.Writer, all []Organisation) {
	w.Uint32(uint32(len(all)))
	for _, o := range all {
		w.Text(o.Name)
		for _, list := range [][]string{o.Nodes, o.Admins, o.Accounts, o.Inherits} {
			w.Uint32(uint32(len(list)))
			for _, name := range list {
				w.Text(name)
			}
		}
		encodeStrings(w, o.Clients)
	}
}

func decodeOrganisations(r *wire.Reader) (all []Organisation) {
	list := func() (names []string) {
		for range r.Count(4) {
			names = append(names, r.Text())
		}
		return names
	}
	for range r.Count(6 * 4) {
		all = append(all, Organisation{Name: r.Text(), Nodes: list(), Admins: list(), Accounts: list(), Inherits: list(), Clients: decodeStrings(r, "client")})
	}
	if all == nil {
		r.Fail("an empty list of organisations")
	}
	return all
}
