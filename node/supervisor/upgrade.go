package supervisor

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

// DryRunTunnel names the tunnel in which a node asks another one for a dry run. The caller sends its
// question in JSON, and gets a logapi.Rehearsal. No application has this name.
const DryRunTunnel = consensus.AppLog + "/rehearsal"

const (
	// dryRunValid is how long a dry run counts when a member gets ready for the upgrade.
	dryRunValid  = time.Hour
	maxAskers    = 64              // that one dry run remembers
	askTimeout   = 5 * time.Second // for one node's answer
	membersAsked = 16              // in parallel
)

// DryRuns tries the new rules of an upgrade on this node (dryrun.go), and collects the reports of the
// other nodes. Only one dry run is under way at a time.
type DryRuns struct {
	sup     *Supervisor
	waiting chan *dryRun // for run

	mu struct {
		sync.Mutex
		last *dryRun
	}
}

type dryRunQuestion struct {
	Rules map[string]uint32 `json:"rules"` // the raised ones
	ID    string            `json:"id"`
}

type dryRun struct {
	rules  map[string]uint32
	askers []string // the ids of its questions; guarded by DryRuns.mu

	over  chan struct{} // closed when the other fields are set
	ended time.Time
	apps  []logapi.RehearsedApp
	err   error
}

func (r *dryRun) running() bool {
	select {
	case <-r.over:
		return false
	default:
		return true
	}
}

// Collect implements logapi.Options.Rehearse. It leaves out the nodes that the request adds.
func (d *DryRuns) Collect(ctx context.Context, q consensus.Request, id string) ([]logapi.Rehearsal, error) {
	if err := d.sup.log.Check(q); err != nil {
		return nil, err
	}
	last := specs.Last(d.sup.log)
	question := dryRunQuestion{q.Spec.Raised(last), id}
	if question.Rules == nil {
		return nil, fmt.Errorf("%w: the request raises no rules", consensus.ErrInvalid)
	}
	nodes := slices.DeleteFunc(slices.Concat(q.Spec.Members, q.Spec.Observers), func(m consensus.Member) bool {
		_, known := last.Find(m.NodeKey)
		return !known
	})
	if d.sup.opts.Peers == nil {
		nodes = []consensus.Member{{Name: d.sup.opts.Config.Node.Name}}
	}
	reports := make([]logapi.Rehearsal, len(nodes))
	var asking errgroup.Group
	asking.SetLimit(membersAsked)
	for i, m := range nodes {
		asking.Go(func() error {
			report, err := d.ask(ctx, m, question)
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

// Serve answers a node of the last segment in a DryRunTunnel.
func (d *DryRuns) Serve(from ed25519.PublicKey, conn net.Conn) {
	conn.SetDeadline(time.Now().Add(askTimeout))
	var q dryRunQuestion
	if _, known := specs.Last(d.sup.log).Find(from); !known || json.NewDecoder(io.LimitReader(conn, 16<<10)).Decode(&q) != nil {
		return
	}
	report, err := d.answer(q)
	if err != nil {
		report.Error = new(err.Error())
	}
	_ = json.NewEncoder(conn).Encode(report) // the caller reports a missing answer
}

// ask asks a node, which may be this one.
func (d *DryRuns) ask(ctx context.Context, m consensus.Member, q dryRunQuestion) (report logapi.Rehearsal, err error) {
	if d.sup.opts.Peers == nil || m.NodeKey.Equal(d.sup.opts.Peers.PublicKey()) {
		return d.answer(q)
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	conn, err := d.sup.opts.Peers.Node.Tunnel(ctx, m, DryRunTunnel)
	if err == nil {
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(askTimeout))
		_ = json.NewEncoder(conn).Encode(q) // the read has the better error
		err = json.NewDecoder(io.LimitReader(conn, 1<<20)).Decode(&report)
	}
	if err != nil {
		return logapi.Rehearsal{}, fmt.Errorf("it does not answer: %w", err)
	}
	return report, nil
}

// answer answers a question without waiting.
func (d *DryRuns) answer(q dryRunQuestion) (report logapi.Rehearsal, err error) {
	last := specs.Last(d.sup.log)
	for name, version := range q.Rules {
		if !last.Runs(name) || version <= last.Rules[name] {
			return report, fmt.Errorf("it is in another epoch, in which rules %d of %.32q are no upgrade", version, name)
		}
		if _, err := d.sup.opts.Catalog.Runs(consensus.Spec{Rules: q.Rules}, name); err != nil {
			return report, fmt.Errorf("its program %s lacks the new rules; replace the binary: %w", d.sup.opts.Version, err)
		}
	}
	r := d.take(q)
	if r == nil || r.running() {
		return logapi.Rehearsal{Running: true}, nil
	}
	return logapi.Rehearsal{Apps: r.apps}, r.err
}

// canUpgrade returns why this node cannot follow the new rules of the next segment, or nil.
func (d *DryRuns) canUpgrade(ctx context.Context, next consensus.Spec) error {
	q := dryRunQuestion{Rules: next.Raised(specs.Last(d.sup.log))}
	if q.Rules == nil {
		return nil
	}
	r := d.take(q)
	if r == nil {
		return errors.New("it is busy with the dry run of another upgrade; send the request again later")
	}
	select {
	case <-r.over:
		return r.err
	case <-ctx.Done():
		return fmt.Errorf("its dry run of the upgrade has not ended; send the request again later: %w", ctx.Err())
	}
}

// take returns the dry run that answers a question, and starts it if necessary. A question without an
// id accepts any recent success. The result is nil during a dry run of other rules.
func (d *DryRuns) take(q dryRunQuestion) *dryRun {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch r := d.mu.last; {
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
	case q.ID == "" && r.err == nil && time.Since(r.ended) < dryRunValid:
		return r
	}
	d.mu.last = &dryRun{rules: q.Rules, askers: []string{q.ID}, over: make(chan struct{})}
	d.waiting <- d.mu.last // it has room, because the last one is over
	return d.mu.last
}

// run carries out the dry runs until ctx ends.
func (d *DryRuns) run(ctx context.Context) {
	d.sup.states.remove(consensus.AppLog, d.dir()) // after a crash
	for {
		select {
		case r := <-d.waiting:
			r.apps, r.err = d.tryRules(ctx, r.rules)
			r.ended = time.Now()
			close(r.over)
		case <-ctx.Done():
			return
		}
	}
}
