package node

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"ledgerd/consensus"
	"ledgerd/node/specs"
	"ledgerd/rpc/logapi"
)

// This file runs the rehearsals of upgrades (rehearse.go), and collects their reports from the other
// nodes. The caller sends a rehearsalQuestion through a tunnel, and gets a logapi.Rehearsal.
const (
	rehearsalTunnel = consensus.AppLog + "/rehearsal" // no application has this name
	// rehearsalValid is how long a rehearsal counts when a member gets ready for the upgrade.
	rehearsalValid = time.Hour
	maxAskers      = 64 // that one rehearsal remembers
)

type rehearsalQuestion struct {
	Rules map[string]uint32 `json:"rules"` // the raised ones
	ID    string            `json:"id"`
}

// rehearsals has this node's newest rehearsal. Only one runs at a time.
type rehearsals struct {
	sync.Mutex
	last    *rehearsal
	waiting chan *rehearsal // for runRehearsals
}

type rehearsal struct {
	rules  map[string]uint32
	askers []string // the ids of its questions; guarded by rehearsals

	over  chan struct{} // closed when the other fields are set
	ended time.Time
	apps  []logapi.RehearsedApp
	err   error
}

func (r *rehearsal) running() bool {
	select {
	case <-r.over:
		return false
	default:
		return true
	}
}

// takeRehearsal returns the rehearsal that answers a question, and starts it if necessary. A question
// without an id accepts any recent success. The result is nil while a rehearsal of other rules runs.
func (n *Node) takeRehearsal(q rehearsalQuestion) *rehearsal {
	n.rehearsals.Lock()
	defer n.rehearsals.Unlock()
	switch r := n.rehearsals.last; {
	case r == nil:
	case !maps.Equal(r.rules, q.Rules) && r.running():
		return nil
	case !maps.Equal(r.rules, q.Rules):
	case q.ID != "" && slices.Contains(r.askers, q.ID):
		return r
	case r.running():
		if len(r.askers) < maxAskers {
			r.askers = append(r.askers, q.ID)
		}
		return r
	case q.ID == "" && r.err == nil && time.Since(r.ended) < rehearsalValid:
		return r
	}
	n.rehearsals.last = &rehearsal{rules: q.Rules, askers: []string{q.ID}, over: make(chan struct{})}
	n.rehearsals.waiting <- n.rehearsals.last // it has room, because the last one is over
	return n.rehearsals.last
}

// runRehearsals runs the rehearsals until ctx ends.
func (n *Node) runRehearsals(ctx context.Context) error {
	n.remove(consensus.AppLog, n.rehearsalDir()) // after a crash
	for {
		select {
		case r := <-n.rehearsals.waiting:
			r.apps, r.err = n.rehearseRules(ctx, r.rules)
			r.ended = time.Now()
			close(r.over)
		case <-ctx.Done():
			return nil
		}
	}
}

// canUpgrade returns why this node cannot follow the new rules of the next segment, or nil.
func (n *Node) canUpgrade(ctx context.Context, next consensus.Spec) error {
	q := rehearsalQuestion{Rules: next.Raised(specs.Last(n.log))}
	if q.Rules == nil {
		return nil
	}
	r := n.takeRehearsal(q)
	if r == nil {
		return errors.New("it rehearses another upgrade; send the request again later")
	}
	select {
	case <-r.over:
		return r.err
	case <-ctx.Done():
		return fmt.Errorf("it still rehearses the upgrade; send the request again later: %w", ctx.Err())
	}
}

// ownRehearsal answers a question without waiting.
func (n *Node) ownRehearsal(q rehearsalQuestion) (report logapi.Rehearsal, err error) {
	last := specs.Last(n.log)
	for name, version := range q.Rules {
		if !last.Runs(name) || version <= last.Rules[name] {
			return report, fmt.Errorf("it is in another epoch, in which rules %d of %.32q are no upgrade", version, name)
		}
		if _, err := n.catalog.Runs(consensus.Spec{Rules: q.Rules}, name); err != nil {
			return report, fmt.Errorf("its program %s lacks the new rules; replace the binary: %w", n.opts.Version, err)
		}
	}
	r := n.takeRehearsal(q)
	if r == nil || r.running() {
		return logapi.Rehearsal{Running: true}, nil
	}
	return logapi.Rehearsal{Apps: r.apps}, r.err
}

// serveRehearsal answers a node of the last segment.
func (n *Node) serveRehearsal(from ed25519.PublicKey, conn net.Conn) {
	conn.SetDeadline(time.Now().Add(checkTimeout))
	var q rehearsalQuestion
	if _, known := specs.Last(n.log).Find(from); !known || json.NewDecoder(io.LimitReader(conn, 16<<10)).Decode(&q) != nil {
		return
	}
	report, err := n.ownRehearsal(q)
	if err != nil {
		report.Error = new(err.Error())
	}
	_ = json.NewEncoder(conn).Encode(report) // the caller reports a missing answer
}

// rehearsalOf asks a node, which may be this one.
func (n *Node) rehearsalOf(ctx context.Context, m consensus.Member, q rehearsalQuestion) (report logapi.Rehearsal, err error) {
	if n.peers == nil || m.NodeKey.Equal(n.peers.PublicKey()) {
		return n.ownRehearsal(q)
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	conn, err := n.peers.Node.Tunnel(ctx, m, rehearsalTunnel)
	if err == nil {
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(checkTimeout))
		_ = json.NewEncoder(conn).Encode(q) // the read has the better error
		err = json.NewDecoder(io.LimitReader(conn, 1<<20)).Decode(&report)
	}
	if err != nil {
		return logapi.Rehearsal{}, fmt.Errorf("it does not answer: %w", err)
	}
	return report, nil
}

// collectRehearsals implements logapi.Options.Rehearse. It leaves out the nodes that the request adds.
func (n *Node) collectRehearsals(ctx context.Context, q consensus.Request, id string) ([]logapi.Rehearsal, error) {
	if err := n.log.Check(q); err != nil {
		return nil, err
	}
	last := specs.Last(n.log)
	question := rehearsalQuestion{q.Spec.Raised(last), id}
	if question.Rules == nil {
		return nil, fmt.Errorf("%w: the request raises no rules", consensus.ErrInvalid)
	}
	nodes := slices.DeleteFunc(slices.Concat(q.Spec.Members, q.Spec.Observers), func(m consensus.Member) bool {
		_, known := last.Find(m.NodeKey)
		return !known
	})
	if n.peers == nil {
		nodes = []consensus.Member{{Name: n.opts.Config.Node.Name}}
	}
	reports := make([]logapi.Rehearsal, len(nodes))
	var asking errgroup.Group
	asking.SetLimit(membersAsked)
	for i, m := range nodes {
		asking.Go(func() error {
			report, err := n.rehearsalOf(ctx, m, question)
			if err != nil {
				report.Error = new(err.Error())
			}
			report.Node = m.Name
			_, report.Observer = q.Spec.Observer(m.NodeKey)
			reports[i] = report
			return nil
		})
	}
	return reports, asking.Wait()
}
