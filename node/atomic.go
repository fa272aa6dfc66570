package node

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
	"ledgerd/consensus/view/votes"
	"ledgerd/consensus/wait"
	"ledgerd/rpc/logapi"
)

// This file keeps the votes on atomic entries (ADR 025) from getting lost, and says who waits for whom.

// openVotes opens this node's votes. They lie beside the applications' states, and are deleted with them.
// Without its votes, the node follows the decisions in the log.
func (n *Node) openVotes() (err error) {
	dir := filepath.Join(n.at.apps, "votes")
	open := func() (*pebble.DB, error) { return view.OpenPebble(dir, view.PebbleOptions(n.at.fs, n.failVotes)) }
	n.votes, err = votes.Open(open, n.exists(dir), n.opts.Fatal)
	if errors.Is(err, consensus.ErrCorrupt) {
		n.opts.Logger.Warn("the votes on atomic entries are damaged; the node follows the decisions in the log", "err", err)
		if err = errors.Join(n.at.fs.RemoveAll(dir), consensus.SyncDir(n.at.fs, n.at.apps)); err == nil {
			n.votes, err = votes.Open(open, false, n.opts.Fatal)
		}
	}
	if err == nil {
		n.onClose(n.votes.Close)
	}
	return err
}

// failVotes gets the errors of pebble. Only the next start reads the store, and finds any damage.
func (n *Node) failVotes(err error) {
	if !errors.Is(err, consensus.ErrCorrupt) {
		n.opts.Fatal(err)
	}
}

// owesVotes reports whether an application is removed from chain, and the log may lack some of its votes.
// life ends with the application's last segment.
func (n *Node) owesVotes(chain []consensus.Segment, name string) (life []consensus.Segment, owes bool) {
	life = view.LifeOf(chain, name)
	return life, len(life) < len(chain) && n.host.Undecided(name, chain[len(life)].Base)
}

// lingers reports whether a removed application has to go on, because it owes votes and can cast them.
func (n *Node) lingers(chain []consensus.Segment, r running) bool {
	life, owes := n.owesVotes(chain, r.kind.Name)
	return owes && r.dir == n.appDir(life, r.kind.Name) && !errors.Is(r.player.Problem(), view.ErrHangs)
}

// resumeRemoved opens the applications that lingered when the node stopped. It does so once, before the
// host runs and reports them as gone. The caller holds apps.changing.
func (n *Node) resumeRemoved(chain []consensus.Segment) {
	if n.apps.resumed {
		return
	}
	n.apps.resumed = true
	for _, kind := range n.catalog.Apps {
		if life, owes := n.owesVotes(chain, kind.Name); owes && n.exists(n.appDir(life, kind.Name)) {
			n.start(life, kind.Name)
		}
	}
}

// decisionWait is how long a reconfiguration waits for decisions that are on their way.
const decisionWait = 3 * time.Second

// keepsVotes returns an error if the last segment of chain would leave an atomic entry without an outcome.
func (n *Node) keepsVotes(ctx context.Context, chain []consensus.Segment) error {
	before, next := chain[:len(chain)-1], chain[len(chain)-1].Spec
	last := before[len(before)-1]
	if !last.Spec.Plays(consensus.AppAtomic) {
		return nil
	}
	ends := !next.Plays(consensus.AppAtomic)
	if ends && n.host.Atomic() == nil {
		return fmt.Errorf("%w: a commit may be on its way; first turn commits off with --app-param atomic.enabled=false", consensus.ErrInvalid)
	}
	undecided := func() bool {
		for name := range next.Apps {
			if _, owes := n.owesVotes(before, name); owes {
				return true
			}
		}
		return ends && n.host.Undecided("", last.Base)
	}
	ctx, cancel := context.WithTimeout(ctx, decisionWait)
	defer cancel()
	for undecided() {
		if wait.Sleep(ctx, 10*time.Millisecond) != nil {
			return errors.New("an atomic entry still lacks the votes of an application; `log status` says who waits for whom")
		}
	}
	return nil
}

// waits reports whether an application of apps.pace waits for a partner.
func (n *Node) waits() bool {
	pace := n.apps.pace.Load()
	return pace != nil && slices.ContainsFunc(*pace, func(r running) bool { _, waits := r.player.Waits(); return waits })
}

// waitOf returns the missing partners of a waiting application, with advice; nil: there is no wait.
func (n *Node) waitOf(p *view.Player) *logapi.Wait {
	w, waits := p.Waits()
	if !waits {
		return nil
	}
	var advice []string
	for _, name := range w.For {
		if one := n.adviceOn(name); one != "" {
			advice = append(advice, one)
		}
	}
	if advice == nil {
		advice = []string{"the wait ends when these applications get there on some member"}
	}
	return &logapi.Wait{LSN: logapi.Quantity(w.LSN), For: w.For, Advice: strings.Join(advice, "; ")}
}

// adviceOn returns what ends the wait for an application that has stopped or hangs here, or "".
func (n *Node) adviceOn(name string) string {
	open, failed := n.appsNow()
	problem := failed[name].err
	if r, runs := open[name]; runs {
		problem = r.player.Problem()
	}
	stop, stopped := errors.AsType[*view.StopError](problem)
	switch {
	case !lastSpec(n.log).Plays(name):
		return name + " is removed, and all members must be online to confirm that; remove a lost member with `ledgerd log reconfigure --remove`"
	case problem == nil, errors.Is(problem, view.ErrWaits):
		return ""
	case stopped:
		return fmt.Sprintf("if %s has stopped on all nodes, run `ledgerd log reconfigure --app-param %[1]s.%s=%d`", name, view.SkipParam, stop.LSN)
	}
	return fmt.Sprintf("if %s runs on no node, and no skip helps, `ledgerd log reconfigure --apps -%[1]s` removes it with its data", name)
}
