package comet

import (
	"fmt"
	"net"
	"strconv"
	"strings"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/peer/budget"
)

// Kind declares the engine. Its data of a member are two addresses, where the other members dial it
// in even and in odd epochs: "10.0.0.1:9001,10.0.0.1:9002".
func Kind() engine.Kind {
	return engine.Kind{
		Name: Name, Faults: consensus.ByzantineFaults, Votes: true, Params: parameters(),
		New: newEngine, Validate: validate, Verify: Verify,
		Addresses: 2, EncodeAddresses: encodeAddresses, DecodeAddresses: decodeAddresses,
	}
}

func newEngine(s engine.Env) (engine.Engine, error) {
	metrics, err := newMetrics(s.Registerer)
	if err != nil {
		return nil, err
	}
	opts := Options{NodeKey: s.NodeKey, ConsensusKey: s.ConsensusKey, Dir: s.Dir, Metrics: metrics, tightClock: s.TightClock}
	if peers, ok := s.Transport.(interface{ Budget() *budget.Budget }); ok {
		opts.budget = peers.Budget()
	}
	copy(opts.Listen[:], s.Listen)
	if err := misbehave(&opts, s.Logger); err != nil {
		return nil, err
	}
	return New(opts)
}

func encodeAddresses(addresses []string) string { return strings.Join(addresses, ",") }

func decodeAddresses(data string) ([]string, error) {
	addresses := strings.Split(data, ",")
	if len(addresses) != 2 {
		return nil, fmt.Errorf("there are %d CometBFT addresses, want two: of even and of odd epochs", len(addresses))
	}
	for _, a := range addresses {
		host, port, err := net.SplitHostPort(a)
		if n, portErr := strconv.ParseUint(port, 10, 16); err != nil || host == "" || portErr != nil || n == 0 {
			return nil, fmt.Errorf("the CometBFT address is %q, want HOST:PORT", a)
		}
	}
	return addresses, nil
}

// address returns where the other members dial a member in epochs of one parity; "" if the member
// has no valid data for this engine.
func address(m consensus.Member, parity int) string {
	addresses, err := decodeAddresses(m.EngineData[Name])
	if err != nil {
		return ""
	}
	return addresses[parity]
}
