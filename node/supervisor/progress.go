package supervisor

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"

	"ledgerd/consensus"
	"ledgerd/node/specs"
)

// This file says how far the applications are, for the log, for snapshots and for retention.

// Applied returns how far this node has applied the log: as far as all essential applications, or in
// a network without any, as far as the fastest application. While they open, it is 0, so that this
// node does not become the leader. It does not block (invariant 5).
func (s *Supervisor) Applied() consensus.LSN {
	pace := s.pace.Load()
	if pace == nil {
		return 0
	}
	at := consensus.LSN(math.MaxInt64)
	for _, r := range *pace {
		switch {
		case r.Kind.Essential:
			at = min(at, r.applied())
		case r.Applier.Problem() == nil && (at == math.MaxInt64 || r.applied() > at):
			at = r.applied()
		}
	}
	return at
}

// Lags reports whether the node is still catching up with a tail. It looks at the applications that
// Applied counts, without those that have stopped or hang. It returns false while one of them waits
// for a vote.
func (s *Supervisor) Lags(tail consensus.LSN) bool { return s.slowest()+1 < tail && !s.waits() }

// slowest returns the least LSN that the applications of s.pace have applied, without those that
// have stopped or hang.
func (s *Supervisor) slowest() consensus.LSN {
	at := s.Applied()
	if pace := s.pace.Load(); pace != nil {
		for _, r := range *pace {
			if r.Applier.Problem() == nil {
				at = min(at, r.applied())
			}
		}
	}
	return at
}

// Checked reports whether the dispatcher has compared the essential applications with the log. Before
// that, one of them may have to go back after a recovery.
func (s *Supervisor) Checked() bool {
	pace := s.pace.Load()
	return pace != nil && !slices.ContainsFunc(*pace, func(r Instance) bool { return r.Kind.Essential && !r.Applier.Checked() })
}

// Durable returns the LSN before tail up to which no application needs the log's entries after a
// power failure. A failed application still needs its unapplied entries, unless abandon returns true
// for its apply.StateName and the LSN at which it has stopped.
func (s *Supervisor) Durable(tail consensus.LSN, abandon func(state string, at consensus.LSN) bool) consensus.LSN {
	least := tail - 1
	open, failed := s.now()
	for name := range specs.Last(s.log).Apps {
		r, runs := open[name]
		f, fails := failed[name]
		switch {
		case runs:
			least = min(least, r.Applier.Durable())
		case !fails: // it is being opened
			return 0
		case !abandon(filepath.Base(f.dir), cmp.Or(f.durable, f.seen)):
			least = min(least, f.durable)
		}
	}
	return least
}

var errUnchecked = errors.New("the applications have not been compared with the log yet")

// StateHash combines the state hashes of the essential applications after lsn, for the state reports
// and the reconfigurations of the log. Package statesync compares the other applications one by one.
func (s *Supervisor) StateHash(lsn consensus.LSN) (all consensus.Digest, _ error) {
	if !s.Checked() {
		return all, fmt.Errorf("%w: %w", errUnchecked, consensus.ErrUnwritten)
	}
	for _, r := range s.essentials() {
		digest, err := r.Applier.StateHashAt(lsn)
		if err != nil {
			return consensus.Digest{}, err
		}
		next := append(binary.BigEndian.AppendUint64(all[:], uint64(len(r.Kind.Name))), r.Kind.Name...)
		all = sha256.Sum256(append(next, digest[:]...))
	}
	return all, nil
}

// LastEntry returns the LSN of the last entry that has changed the result of StateHash.
func (s *Supervisor) LastEntry() (last consensus.LSN) {
	for _, r := range s.essentials() {
		lsn, _ := r.App.LastEntry()
		last = max(last, lsn)
	}
	return last
}

// essentials returns the essential applications, by ascending name.
func (s *Supervisor) essentials() (all []Instance) {
	if pace := s.pace.Load(); pace != nil {
		all = slices.DeleteFunc(slices.Clone(*pace), func(r Instance) bool { return !r.Kind.Essential })
	}
	slices.SortFunc(all, func(a, b Instance) int { return cmp.Compare(a.Kind.Name, b.Kind.Name) })
	return all
}
