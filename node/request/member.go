package request

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"ledgerd/consensus/network"
	"ledgerd/node/config"
	"ledgerd/node/specs"
)

// FormatMember returns a member as one line, the output of `ledgerd card` and the input of
// --add and --replace:
//
//	bank-e=NODE-KEY@HOST:PORT,zone=east,consensus=KEY,comet=HOST:PORT,comet=HOST:PORT
//
// The zone, the consensus key and the addresses of engines, by the engine's name, are optional. A
// log server has the same form.
func FormatMember(catalog specs.Catalog, m network.Member) string {
	text := fmt.Sprintf("%s=%x@%s", m.Name, []byte(m.NodeKey), m.PeerAddress)
	if m.Zone != "" {
		text += ",zone=" + m.Zone
	}
	if len(m.ConsensusKey) > 0 {
		text += fmt.Sprintf(",consensus=%x", []byte(m.ConsensusKey))
	}
	addresses, _ := catalog.EngineAddresses(m.EngineData) // the member is valid
	for _, engine := range slices.Sorted(maps.Keys(addresses)) {
		for _, a := range addresses[engine] {
			text += "," + engine + "=" + a
		}
	}
	return text
}

// ParseReplacement reads the value of --add, --replace or the like: the NAME of a known node, or the
// line of FormatMember.
func ParseReplacement(catalog specs.Catalog, text string) (network.Member, error) {
	if _, notKey := config.ParseKey(text); notKey != nil && text != "" && !strings.ContainsAny(text, "=@,") {
		return network.Member{Name: text}, nil
	}
	return ParseMember(catalog, text)
}

// ParseMember is the inverse of FormatMember.
func ParseMember(catalog specs.Catalog, text string) (network.Member, error) {
	parts := strings.Split(text, ",")
	name, node, named := strings.Cut(parts[0], "=")
	if !named || name == "" {
		return network.Member{}, fmt.Errorf("%q is not a member; write NAME=KEY@HOST:PORT, or the output of `ledgerd card` on its machine", text)
	}
	p, err := config.ParsePeerAddress(node)
	if err != nil {
		return network.Member{}, fmt.Errorf("%s: %w", name, err)
	}
	m := network.Member{Name: name, NodeKey: network.HexKey(p.Key), PeerAddress: p.Address}
	addresses := make(map[string][]string) // by engine
	for _, part := range parts[1:] {
		what, value, _ := strings.Cut(part, "=")
		if what == "zone" {
			if m.Zone != "" || value == "" {
				return m, fmt.Errorf("%s: want one zone, with a name", name)
			}
			m.Zone = value
			continue
		}
		if what == "consensus" {
			if len(m.ConsensusKey) > 0 {
				return m, fmt.Errorf("%s: there are two consensus keys", name)
			}
			key, err := config.ParseKey(value)
			if err != nil {
				return m, fmt.Errorf("%s: consensus key: %w", name, err)
			}
			m.ConsensusKey = network.HexKey(key)
			continue
		}
		addresses[what] = append(addresses[what], value)
	}
	if m.EngineData, err = catalog.EngineData(addresses); err != nil {
		return m, fmt.Errorf("%s: want zone=NAME, consensus=KEY or ENGINE=HOST:PORT: %w", name, err)
	}
	return m, nil
}
