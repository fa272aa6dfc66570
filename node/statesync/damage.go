package statesync

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
	"ledgerd/consensus/wait"
	"ledgerd/node/specs"
)

// This file gets from other copies what a damaged log has lost ("Damage" in package store).

const (
	repairTick     = 200 * time.Millisecond
	maxRepairPause = 10 * time.Second
	// resetDelay is how long all other members must be well before a running node gives up its store. Two
	// members that find damage at once hear of each other in that time.
	resetDelay = 3 * time.Second
)

// RepairLog repairs the damage that the log's store finds, from the other nodes and from backup, which may
// be nil. It returns nil when ctx ends. It returns the damage if the node must stop for ResetLog.
func (s *Syncer) RepairLog(ctx context.Context, damage *store.Damage, backup store.Source) error {
	told := ""
	for pause := repairTick; wait.Sleep(ctx, pause) == nil; {
		if damage.Err() == nil {
			told, pause = "", repairTick
			continue
		}
		err := s.log.Repair(ctx, s.sources(backup))
		if err == nil || ctx.Err() != nil {
			continue
		}
		if damage.NeedsReset() && s.othersAreWell(ctx) && wait.Sleep(ctx, resetDelay) == nil && s.othersAreWell(ctx) {
			return damage.Err()
		}
		if pause = min(2*pause, maxRepairPause); err.Error() != told {
			told = err.Error()
			s.opts.Logger.Error("cannot repair the log yet", "err", err)
		}
	}
	return nil
}

// sources returns the other copies of the log: the members, the backup, and former members.
func (s *Syncer) sources(backup store.Source) (all []store.Source) {
	if s.opts.Peers != nil {
		for _, m := range s.opts.Peers.All.Known(specs.Last(s.log).Members) {
			node := s.opts.Peers.Node.LogClient(func() []consensus.Member { return []consensus.Member{m} })
			all = append(all, node.FetchStored)
		}
	}
	if backup != nil {
		all = append(all, backup)
	}
	return all
}

// others returns the members of a spec without this node.
func (c *client) others(spec consensus.Spec) []consensus.Member {
	return slices.DeleteFunc(slices.Clone(spec.Members), func(m consensus.Member) bool {
		return c.opts.Peers == nil || m.NodeKey.Equal(c.opts.Peers.PublicKey())
	})
}

// othersAreWell reports whether there are other members, and the vote of each one counts.
func (s *Syncer) othersAreWell(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	others := s.others(specs.Last(s.log))
	return len(others) > 0 && !slices.ContainsFunc(others, func(m consensus.Member) bool {
		status, err := s.opts.Peers.All.Status(ctx, m)
		return err != nil || status.Notice != ""
	})
}

// ResetLog replaces a log with this damage by an empty one (store.Reset). The applications keep their
// states. It first waits until another node answers, so it changes nothing if the logs of all nodes are
// damaged. It returns the damage if the network has no other member.
func (in *Installer) ResetLog(ctx context.Context, damage *store.Damage) error {
	cause := damage.Err()
	if in.opts.Peers == nil {
		return cause
	}
	for round := 0; ; round++ {
		known := in.opts.Peers.All.Known(nil)
		if len(known) == 0 {
			return fmt.Errorf("%w; if the network has other members by now, name one in peer.bootstrap, and this node gets the log from there", cause)
		}
		answers := slices.DeleteFunc(in.askSegments(ctx, known), func(t toldSegments) bool { return t.err != nil || len(t.segments) == 0 })
		if len(answers) > 0 {
			newest := slices.MaxFunc(answers, func(a, b toldSegments) int { return len(a.segments) - len(b.segments) }).segments
			if len(in.others(newest[len(newest)-1].Spec)) == 0 {
				return cause
			}
			break
		}
		if round%30 == 0 {
			in.opts.Logger.Error("the log is damaged; waiting for a member of the genesis, or a node of peer.bootstrap, to get it from there", "err", cause)
		}
		if err := wait.Sleep(ctx, joinPause); err != nil {
			return err
		}
	}
	opts := in.logOptions
	opts.Damage = damage
	in.opts.Logger.Error("the log is damaged beyond repair; getting it again from the other nodes", "err", cause, "kept", opts.Dir+store.DamagedSuffix)
	return store.Reset(ctx, opts, nil)
}

// removeDamaged deletes the log that ResetLog has replaced, once the new one has caught up with a quorum.
func (s *Syncer) removeDamaged(ctx context.Context) {
	dir := s.opts.Home.LogDir() + store.DamagedSuffix
	for range wait.Ticks(ctx, time.Second) {
		if _, err := os.Stat(dir); errors.Is(err, os.ErrNotExist) {
			return
		}
		if s.log.Fenced() {
			continue
		}
		if tail, err := s.log.Tail(ctx, consensus.Consistent); err == nil && s.log.Status().Tail >= tail {
			s.opts.Logger.Info("the log is whole again; deleting the damaged one")
			if err := os.RemoveAll(dir); err != nil {
				s.opts.Logger.Warn("cannot delete the damaged log", "err", err)
			}
			return
		}
	}
}
