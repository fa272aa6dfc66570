package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/node/clients"
	"ledgerd/node/specs"
	"ledgerd/node/supervisor"
	"ledgerd/rpc/listen"
)

// A registrar lists and changes the clients. It implements logapi.Clients.
type registrar struct{ *accessFollower }

// app returns the application, or why the clients can be neither listed nor changed.
func (g registrar) app(ctx context.Context) (supervisor.Instance, error) {
	switch r, runs := g.node.apps.Await(ctx, access.App); {
	case runs:
		return r, g.node.apps.Dispatcher().Quorum()
	case specs.Last(g.node.log).Runs(access.App):
		return r, access.ErrUnavailable
	}
	return supervisor.Instance{}, errors.New(g.node.opts.absent(access.App))
}

// Table implements logapi.Clients.
func (g registrar) Table(ctx context.Context) (table access.Table, err error) {
	r, err := g.app(ctx)
	if err == nil {
		_, err = r.Applier.Sync(ctx)
	}
	if err == nil {
		table, _, err = clients.Read(r.App, g.node.log.Segments())
	}
	return table, err
}

// Change implements logapi.Clients. The name access.Anonymous stands for this node's record.
func (g registrar) Change(ctx context.Context, c access.Change) (access.Record, error) {
	r, err := g.app(ctx)
	if err != nil {
		return access.Record{}, err
	}
	spec := specs.Last(g.node.log)
	if c.Name == access.Anonymous {
		c.Name = access.AnonymousAt(g.name(spec))
	}
	if err := cmp.Or(g.checkName(spec, c), g.checkRights(c.Rights), g.checkLimits(spec, c.Limits)); err != nil {
		return access.Record{}, fmt.Errorf("%w: %w", consensus.ErrInvalid, err)
	}
	var digests []access.Digest
	if clients.HidesDigests(spec) {
		c, digests = c.WithoutDigests()
	}
	record, err := clients.Propose(ctx, r.Applier, c)
	if g.refresh(); err == nil && len(digests) > 0 {
		g.await(ctx) // a node that has just started may not use its table yet
		g.digests.Add(digests...)
	}
	return record, err
}

// The checks below refuse changes that would have no effect.

func (g registrar) checkName(spec consensus.Spec, c access.Change) error {
	if _, member := spec.Member(g.key); !member && len(spec.Members) > 0 {
		return errors.New("only members manage clients, and this node is none")
	}
	if len(spec.Organisations) == 0 && slices.ContainsFunc(c.Credentials, func(c access.Credential) bool { return c.AnyNode }) {
		return errors.New("the network has no organisations, so every secret works at any node")
	}
	node, anonymous := strings.CutPrefix(c.Name, access.AnonymousAt(""))
	observes := slices.ContainsFunc(spec.Observers, func(m consensus.Member) bool { return m.Name == node })
	if anonymous && c.Op != access.Revoke && node != g.name(spec) && !observes {
		return fmt.Errorf("%.80q is neither this node nor an observer", node)
	}
	return nil
}

func (g registrar) checkRights(rights *access.Rights) error {
	if rights == nil {
		return nil
	}
	scopes, methods := rights.Names()
	for _, scope := range scopes {
		port, declared := g.node.opts.Program.Ports()[scope] // a service's port may be its own scope
		app, err := g.node.catalog.App(scope)
		if err != nil && (!declared || port.App != "") && scope != access.Log && scope != access.Metrics {
			return fmt.Errorf("%v, and rights also for log and metrics", err)
		}
		app.Name = scope
		if err := specs.CheckResources(app, *rights); err != nil {
			return err
		}
	}
	if i := slices.IndexFunc(methods, func(name string) bool { return !g.node.rpc.Knows(name) }); i >= 0 {
		return fmt.Errorf("JSON-RPC has no namespace or method %s", methods[i])
	}
	return nil
}

func (g registrar) checkLimits(spec consensus.Spec, limits map[string]string) error {
	for key, value := range limits {
		section, name, _ := strings.Cut(key, ".")
		app, unknown := g.node.catalog.App(section)
		var err error
		switch check := g.node.opts.Program.Ports()[section].CheckLimit; {
		case name == apps.QuotaParam && app.Shares && !access.NamesClients(&spec):
			err = errors.New("the log names no clients before `log reconfigure --upgrade`, so nothing counts their bytes")
		case name == apps.QuotaParam && app.Shares,
			// The commands of a trusted writer, such as PostgreSQL's WAL, are not those of its clients.
			name == apps.RateParam && unknown == nil && !app.Unbatched && !app.TrustsWriters:
			_, err = apps.ParseLimit(value)
		case check != nil:
			err = check(name, value)
		case name == listen.ConnectionsLimit && slices.Contains(g.node.opts.Config.Ports(), section):
			_, err = listen.ParseConnections(value)
		default:
			return fmt.Errorf("no port has the limit %.80q; docs/shares.md lists the limits", key)
		}
		if value != "" && err != nil {
			return fmt.Errorf("limit %.80s: %w", key, err)
		}
	}
	return nil
}
