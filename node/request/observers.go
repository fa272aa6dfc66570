package request

import (
	"encoding/hex"
	"fmt"
	"slices"

	"ledgerd/consensus"
	"ledgerd/consensus/network"
)

// observers returns the observers of the next segment. An observer leaves the list if it is
// removed, banned, or among the next members.
func (c Change) observers(segments []consensus.Segment, members []consensus.Member, ids *memberIDs) (next []consensus.Member, err error) {
	for _, m := range without(segments[len(segments)-1].Spec.Observers, members) {
		banned := slices.ContainsFunc(c.Ban, func(node string) bool {
			key, err := nodeKey(segments, node)
			return err == nil && key.Equal(m.NodeKey)
		})
		if !banned && !slices.Contains(c.Remove, m.Name) {
			next = append(next, m)
		}
	}
	for _, given := range c.AddObservers {
		m, err := newcomer(segments, given)
		if err != nil {
			return nil, err
		}
		if other, taken := holder(members, m.NodeKey); taken {
			return nil, fmt.Errorf("%v cannot observe while it is a member: use --remove %v too", m, other)
		}
		m.ID = ids.draw()
		next = append(next, m)
	}
	return next, nil
}

// without returns the nodes whose keys are not among others, in a new slice.
func without(nodes, others []consensus.Member) []consensus.Member {
	return slices.DeleteFunc(slices.Clone(nodes), func(m consensus.Member) bool {
		_, among := holder(others, m.NodeKey)
		return among
	})
}

// newcomer returns a new member or observer, without an id. A node of any segment keeps its keys and
// addresses by default.
func newcomer(segments []consensus.Segment, given network.Member) (m consensus.Member, err error) {
	if m = given.Log(); len(m.NodeKey) == 0 {
		if m.NodeKey, err = nodeKey(segments, m.Name); err != nil {
			return m, fmt.Errorf("%q is not a node of this network; give its card, or NAME=KEY@HOST:PORT", m.Name)
		}
	}
	if was, ok := lastSeen(segments, m.NodeKey); ok {
		m = complete(m, was)
	}
	return m, nil
}

// update applies Update in place. It returns the replaced node keys, in hexadecimal.
func (c Change) update(members, observers []consensus.Member) (retired []string, err error) {
	for _, given := range c.Update {
		nodes := members
		if _, err := find(observers, given.Name); err == nil {
			nodes = observers
		}
		i, err := find(nodes, given.Name)
		if err != nil {
			return nil, err
		}
		was, next := nodes[i], given.Log()
		if len(next.NodeKey) > 0 && !next.NodeKey.Equal(was.NodeKey) {
			retired, was.NodeKey = append(retired, hex.EncodeToString(was.NodeKey)), next.NodeKey
		}
		next.ID = was.ID
		nodes[i] = complete(next, was)
	}
	return retired, nil
}
