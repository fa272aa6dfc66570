// Package specs holds the consensus engines and applications of a program, and validates the specs
// of segments against them.
//
// A node validates a spec before it prepares or seals a request. The commands validate it before
// they write, show or sign a request. So nobody collects signatures for a request that every node
// refuses.
package specs

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/node/config"
)

// A problem is an error whose text omits the prefix "invalid: ", which only repeats itself in a
// list of errors.
type problem struct{ error }

func (p problem) Error() string {
	return strings.TrimPrefix(p.error.Error(), consensus.ErrInvalid.Error()+": ")
}
func (p problem) Unwrap() error { return p.error }

// problems splits a joined error and returns each part as a problem.
func problems(err error) (all []error) {
	if err == nil {
		return nil
	}
	many, ok := err.(interface{ Unwrap() []error })
	if !ok || errors.Join(many.Unwrap()...).Error() != err.Error() { // fmt.Errorf makes errors with two causes as well
		return []error{problem{err}}
	}
	for _, e := range many.Unwrap() {
		all = append(all, problems(e)...)
	}
	return all
}

// Validate returns all reasons, joined, for which nodes of this program cannot order a segment with
// this spec. It needs no node.
func (c Catalog) Validate(s consensus.Spec) error { return errors.Join(problems(c.validate(s))...) }

func (c Catalog) validate(s consensus.Spec) error {
	errs := []error{s.Validate(), s.Unnamed(), c.validateApps(s), c.validateEngineData(s)}
	kind, err := c.Engine(s.Engine)
	if err != nil {
		return errors.Join(append(errs, err)...)
	}
	if s.Faults != kind.Faults {
		errs = append(errs, fmt.Errorf("%w: the spec is for %s faults, and engine %s tolerates %s faults", consensus.ErrInvalid, s.Faults, s.Engine, kind.Faults))
	}
	for _, name := range slices.Sorted(maps.Keys(s.Params)) {
		if !slices.Contains(kind.Params, name) {
			errs = append(errs, fmt.Errorf("%w: engine %s has no parameter %q%s", consensus.ErrInvalid, s.Engine, name, among(kind.Params)))
		}
	}
	switch n := len(s.Members); {
	case kind.SingleNode && n > 1:
		errs = append(errs, fmt.Errorf("%w: engine %s supports one member, and there are %d; keep one of them with --members NAME", consensus.ErrInvalid, s.Engine, n))
	case !kind.SingleNode && n == 0:
		errs = append(errs, fmt.Errorf("%w: engine %s needs members, and there are none (`ledgerd testnet init` makes a network with members)", consensus.ErrInvalid, s.Engine))
	}
	switch q, err := c.Quorums(s); {
	case err != nil:
		errs = append(errs, err)
	case q != s.Quorums:
		errs = append(errs, fmt.Errorf("%w: the spec has the quorums %+v, and the parameters of engine %s call for %+v", consensus.ErrInvalid, s.Quorums, s.Engine, q))
	case kind.Validate != nil:
		errs = append(errs, kind.Validate(s))
	}
	if !kind.SingleNode {
		errs = append(errs, incomplete(s, kind), reachable(s))
	}
	return errors.Join(errs...)
}

func among(params []string) string {
	if len(params) == 0 {
		return ""
	}
	return "; it has " + strings.Join(params, ", ")
}

// incomplete returns an error if members lack keys or addresses that the engine needs. The error
// says how to get them.
func incomplete(s consensus.Spec, kind engine.Kind) error {
	var names []string
	for _, m := range s.Members {
		if kind.Votes && len(m.ConsensusKey) == 0 || kind.Addresses > 0 && m.EngineData[kind.Name] == "" {
			names = append(names, m.String())
		}
	}
	if len(names) == 0 {
		return nil
	}
	return fmt.Errorf("%w: run `ledgerd card` on the machines of %s, and use its output with --add, or with --replace for current members",
		consensus.ErrInvalid, strings.Join(names, ", "))
}

// reachable returns an error for each member or log server without a node key, or that the others
// cannot dial.
func reachable(s consensus.Spec) error {
	var errs []error
	addresses := make(map[string]consensus.Member)
	for _, m := range s.Nodes() {
		if len(m.NodeKey) == 0 {
			errs = append(errs, fmt.Errorf("%w: %v has no node key; `ledgerd keys show node.key` prints it", consensus.ErrInvalid, m))
		}
		if len(s.Members) == 1 && len(s.Servers) == 0 {
			break // nobody dials it
		}
		if err := config.ValidDialAddress(m.PeerAddress); err != nil {
			errs = append(errs, fmt.Errorf("%w: peer address of %v: %w", consensus.ErrInvalid, m, err))
		} else if other, taken := addresses[m.PeerAddress]; taken {
			errs = append(errs, fmt.Errorf("%w: %v and %v have the same peer address %s", consensus.ErrInvalid, other, m, m.PeerAddress))
		}
		addresses[m.PeerAddress] = m
	}
	return errors.Join(errs...)
}

// Last returns the spec of the newest segment of a log.
func Last(log interface{ Segments() []consensus.Segment }) consensus.Spec {
	segments := log.Segments()
	return segments[len(segments)-1].Spec
}

// Extended returns the segments with a further one, which has only its epoch and a spec.
func Extended(segments []consensus.Segment, next consensus.Spec) []consensus.Segment {
	return append(slices.Clip(segments), consensus.Segment{Epoch: consensus.Epoch(len(segments) + 1), Spec: next})
}
