package node

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"time"

	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/node/specs"
	"ledgerd/rpc/logapi"
)

// This file says how far the applications are, for the log, for snapshots and for the operator.

// executed returns how far this node has applied the log: as far as all essential applications, or
// in a network without any, as far as the fastest application. While they open, it is 0, so that this
// node does not become the leader. Engines call it often, so it must not block.
func (n *Node) executed() consensus.LSN {
	pace := n.apps.pace.Load()
	if pace == nil {
		return 0
	}
	at := consensus.LSN(math.MaxInt64)
	for _, r := range *pace {
		switch {
		case r.kind.Essential:
			at = min(at, r.applied())
		case r.applier.Problem() == nil && (at == math.MaxInt64 || r.applied() > at):
			at = r.applied()
		}
	}
	return at
}

// slowest returns the least LSN that the applications of apps.pace have applied, without those that
// have stopped or hang.
func (n *Node) slowest() consensus.LSN {
	at := n.executed()
	if pace := n.apps.pace.Load(); pace != nil {
		for _, r := range *pace {
			if r.applier.Problem() == nil {
				at = min(at, r.applied())
			}
		}
	}
	return at
}

// checked reports whether the host has compared the essential applications with the log. Before that,
// one of them may have to go back after a recovery.
func (n *Node) checked() bool {
	pace := n.apps.pace.Load()
	return pace != nil && !slices.ContainsFunc(*pace, func(r running) bool { return r.kind.Essential && !r.applier.Checked() })
}

// durable returns the LSN up to which no application needs the log's entries. A failed application
// still needs its unapplied entries. If another member can provide the application's state, only the
// last log.hold entries before tail are kept.
func (n *Node) durable(ctx context.Context, tail consensus.LSN) consensus.LSN {
	least, hold := tail-1, n.opts.Config.Now().Log.Hold
	open, failed := n.appsNow()
	for name := range specs.Last(n.log).Apps {
		r, runs := open[name]
		f, fails := failed[name]
		switch {
		case runs:
			least = min(least, r.applier.Durable())
		case !fails: // it is being opened
			return 0
		case hold == 0 || uint64(tail-1) <= uint64(cmp.Or(f.durable, f.seen))+hold || !n.runsElsewhere(ctx, filepath.Base(f.dir), tail-1):
			least = min(least, f.durable)
		}
	}
	return least
}

// appStates returns the applications of this node, by ascending name. It waits for none of them, so an open
// one lacks Durable and Waits.
func (n *Node) appStates() (all []logapi.AppStatus) {
	open, failed := n.appsNow()
	for name, r := range open {
		s := logapi.AppStatus{Name: name, Applied: r.applier.Applied(), Err: r.applier.Problem()}
		if supervisor, ok := r.app.(apply.Supervisor); ok && s.Err == nil {
			s.Err = supervisor.Trouble()
		}
		all = append(all, s)
	}
	for name, f := range failed {
		all = append(all, logapi.AppStatus{Name: name, Applied: f.applied, Durable: f.durable, Err: f.err})
	}
	slices.SortFunc(all, func(a, b logapi.AppStatus) int { return cmp.Compare(a.Name, b.Name) })
	return all
}

// appStatuses is appStates with all fields, for any client.
func (n *Node) appStatuses() []logapi.AppStatus {
	all := n.appStates()
	for i, s := range all {
		if _, p := n.App(s.Name); p != nil {
			all[i].Durable, all[i].Waits = p.Durable(), n.waitOf(p)
		}
		// The reason may name a key, and everybody may ask /readyz.
		if s.Err != nil && n.door != nil && n.door.guard.Enforced() {
			all[i].Err = fmt.Errorf("application %s does not advance beyond lsn %d; the node's log has the reason", s.Name, s.Applied)
		}
	}
	return all
}

// readyLag is the number of entries that a ready node may be behind the log. A busy node is always a
// few entries behind.
const readyLag = 64

// appReady returns why an application should get no requests, given the log's tail, or nil. For the
// name "", it looks at the essential applications. In a network without any, one application that
// runs is enough.
func (n *Node) appReady(name string, tail consensus.LSN) error {
	applied, all := n.executed(), n.appStatuses()
	if name != "" {
		i := slices.IndexFunc(all, func(s logapi.AppStatus) bool { return s.Name == name })
		switch {
		case i < 0 && specs.Last(n.log).Runs(name):
			return fmt.Errorf("application %s is being opened", name)
		case i < 0:
			return fmt.Errorf("the network does not have the application %.32q", name)
		}
		applied, all = all[i].Applied, all[i:i+1]
	} else {
		all = slices.DeleteFunc(all, func(s logapi.AppStatus) bool { return auxiliary(s.Name) })
		for _, r := range n.essentials() {
			if w, waits := r.applier.Waits(); waits {
				return fmt.Errorf("application %s waits at lsn %d for %v", r.kind.Name, w.LSN, w.For)
			}
		}
	}
	if len(all) > 0 && !slices.ContainsFunc(all, func(s logapi.AppStatus) bool { return s.Err == nil }) {
		return all[0].Err
	}
	if applied+1+readyLag < tail {
		return fmt.Errorf("applied lsn %d, the log ends before lsn %d", applied, tail)
	}
	return nil
}

// watchHangs logs each entry at which an application hangs or waits, until ctx ends.
func (n *Node) watchHangs(ctx context.Context) error {
	told := make(map[*apply.Applier]consensus.LSN)
	for range wait.Ticks(ctx, time.Second) {
		for _, p := range n.dispatcher.Appliers() {
			if err, at := p.Problem(), p.Applied()+1; p.Err() == nil && err != nil && told[p] != at {
				told[p] = at
				if w := n.waitOf(p); w != nil {
					n.opts.Logger.Error("application waits", "app", p.Name(), "lsn", uint64(w.LSN), "for", w.For, "advice", w.Advice)
				} else {
					n.opts.Logger.Error("application hangs", "app", p.Name(), "err", err)
				}
			}
		}
	}
	return nil
}

var errUnchecked = errors.New("the applications have not been compared with the log yet")

// essentials returns the essential applications, by ascending name.
func (n *Node) essentials() (all []running) {
	if pace := n.apps.pace.Load(); pace != nil {
		all = slices.DeleteFunc(slices.Clone(*pace), func(r running) bool { return !r.kind.Essential })
	}
	slices.SortFunc(all, func(a, b running) int { return cmp.Compare(a.kind.Name, b.kind.Name) })
	return all
}

// stateHash combines the fingerprints of the essential applications after lsn, for the claims and
// the reconfigurations of the log. The other applications are compared one by one (proof.go).
func (n *Node) stateHash(lsn consensus.LSN) (all consensus.Digest, _ error) {
	if !n.checked() {
		return all, fmt.Errorf("%w: %w", errUnchecked, consensus.ErrUnwritten)
	}
	for _, r := range n.essentials() {
		digest, err := r.applier.StateHashAt(lsn)
		if err != nil {
			return consensus.Digest{}, err
		}
		next := append(binary.BigEndian.AppendUint64(all[:], uint64(len(r.kind.Name))), r.kind.Name...)
		all = sha256.Sum256(append(next, digest[:]...))
	}
	return all, nil
}

// lastEntry returns the LSN of the last entry that has changed the result of fingerprint.
func (n *Node) lastEntry() (last consensus.LSN) {
	for _, r := range n.essentials() {
		lsn, _ := r.app.LastEntry()
		last = max(last, lsn)
	}
	return last
}
