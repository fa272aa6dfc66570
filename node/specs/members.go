package specs

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
)

// EngineData returns a member's data (consensus.Member.EngineData) from the addresses of its
// engines, by the engine's name. nil without any. The error says what is wrong with the addresses.
func (c Catalog) EngineData(addresses map[string][]string) (map[string]string, error) {
	if len(addresses) == 0 {
		return nil, nil
	}
	data := make(map[string]string)
	for engine, list := range addresses {
		k, err := c.withAddresses(engine)
		if err != nil {
			return nil, err
		}
		data[engine] = k.EncodeAddresses(list)
	}
	_, err := c.EngineAddresses(data)
	return data, err
}

// EngineAddresses is the inverse of EngineData. The error says what is wrong with the data.
func (c Catalog) EngineAddresses(data map[string]string) (map[string][]string, error) {
	addresses := make(map[string][]string)
	var errs []error
	for _, engine := range slices.Sorted(maps.Keys(data)) {
		k, err := c.withAddresses(engine)
		if err == nil {
			addresses[engine], err = k.DecodeAddresses(data[engine])
		}
		errs = append(errs, err)
	}
	return addresses, errors.Join(errs...)
}

// withAddresses returns an engine whose members need addresses for it.
func (c Catalog) withAddresses(engine string) (engine.Kind, error) {
	k, err := c.Engine(engine)
	if err == nil && k.Addresses == 0 {
		err = fmt.Errorf("engine %s needs no addresses of its own", engine)
	}
	return k, err
}

// EnginePorts returns the usual addresses of a member's engines, by the engine's name: the ports
// after the port of its peer address, which must be a valid one.
func (c Catalog) EnginePorts(peerAddress string) map[string][]string {
	host, port, _ := net.SplitHostPort(peerAddress)
	next, _ := strconv.Atoi(port)
	addresses := make(map[string][]string)
	for _, k := range c.Engines {
		for range k.Addresses {
			next++
			addresses[k.Name] = append(addresses[k.Name], net.JoinHostPort(host, strconv.Itoa(next)))
		}
	}
	return addresses
}

// validateEngineData checks the members' data for engines that may order a later segment. The
// engine of this segment checks its own.
func (c Catalog) validateEngineData(s consensus.Spec) error {
	var errs []error
	for _, m := range s.Members {
		others := maps.Clone(m.EngineData)
		if _, err := c.withAddresses(s.Engine); err == nil {
			delete(others, s.Engine)
		}
		if _, err := c.EngineAddresses(others); err != nil {
			errs = append(errs, fmt.Errorf("%w: %v: %w", consensus.ErrInvalid, m, err))
		}
	}
	return errors.Join(errs...)
}
