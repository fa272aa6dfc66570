package specs

import (
	"slices"

	"ledgerd/consensus"
)

// SoleOrganisation is the name of the one organisation that has all nodes by default.
const SoleOrganisation = "main"

// DefaultOrganisations returns the organisations of a spec that has none yet; nil if it has no members.
// One organisation has all nodes and named administrators. But if the engine tolerates members that
// lie, each member is an organisation, together with the administrator of the same name.
func DefaultOrganisations(s consensus.Spec) (all []consensus.Organisation) {
	if s.Faults == consensus.ByzantineFaults || len(s.Members) == 0 {
		for _, m := range s.Members {
			o := consensus.Organisation{Name: m.Name, Nodes: []string{m.Name}}
			if slices.Contains(s.AdminNames, m.Name) {
				o.Admins = []string{m.Name}
			}
			all = append(all, o)
		}
		return all
	}
	sole := consensus.Organisation{Name: SoleOrganisation}
	for _, m := range s.All() {
		sole.Nodes = append(sole.Nodes, m.Name)
	}
	for _, name := range s.AdminNames {
		if name != "" {
			sole.Admins = append(sole.Admins, name)
		}
	}
	return []consensus.Organisation{sole}
}

// DefaultThreshold returns the least number of administrators that is more than half of them, and that
// none of several organisations has alone. If one organisation has all administrators, it is a majority.
func DefaultThreshold(s consensus.Spec) int {
	threshold := len(s.Admins)/2 + 1
	for _, o := range s.Organisations {
		if len(s.Organisations) > 1 && len(o.Admins) < len(s.Admins) {
			threshold = max(threshold, len(o.Admins)+1)
		}
	}
	return threshold
}

// MembersOf returns the names of an organisation's members.
func MembersOf(s consensus.Spec, organisation string) []string {
	o, _ := s.Organisation(organisation)
	return slices.DeleteFunc(slices.Clone(o.Nodes), func(name string) bool {
		_, member := s.MemberByName(name)
		return !member
	})
}

// EnsureOrganisation returns the organisation with a name in a list, and appends it if it is missing. The
// pointer is valid until the list changes.
func EnsureOrganisation(all *[]consensus.Organisation, name string) *consensus.Organisation {
	i := slices.IndexFunc(*all, func(o consensus.Organisation) bool { return o.Name == name })
	if i < 0 {
		i, *all = len(*all), append(*all, consensus.Organisation{Name: name})
	}
	return &(*all)[i]
}
