package postgres

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/postgres/process"
	"ledgerd/consensus"
)

// This file keeps PostgreSQL's roles inside the rights of the network's clients. A client is the role
// of its name.

// isPrivileged is true for a role that can reach the files or programs of the server's machine, or can
// become such a role. Before PostgreSQL 16, CREATEROLE can grant itself the three roles.
const isPrivileged = `SELECT EXISTS (SELECT FROM pg_roles login, pg_roles r WHERE login.rolname = $1::name AND pg_has_role(login.oid, r.oid, 'MEMBER')
	AND (r.rolsuper OR r.rolreplication OR r.rolcreaterole OR r.rolname IN ('pg_read_server_files', 'pg_write_server_files', 'pg_execute_server_program')))`

// A refusal is final, so its client does not wait for another writer.
type refusal struct{ code, text string }

func (r *refusal) Error() string { return r.text }

var (
	errPrivileged = &refusal{"42501", "permission denied: the role is or can become a superuser, or may create roles, replicate, " +
		"or use the server's files or programs; that needs the right postgres:admin, and among several organisations a node of the client's own that is in postgres.writers"}
	errVisitor = errors.New("permission denied: a node outside postgres.writers passes on only the clients of its own organisation")
	// libpq tries its next host after this code.
	errNoStandby = &refusal{"57P03", "the right postgres:read needs a standby; use a member that is not the writer, " +
		"or set ledger.standby=on at an observer, or use postgres:write with a role that may only SELECT"}
)

// sessionRequest returns the request for a client with startup parameters. who is as in Forward. The
// error is for the client.
func (a *App) sessionRequest(params map[string]string, who *access.Client) (request, error) {
	r := request{Kind: askSession, Login: authenticated, User: params["user"], Database: cmp.Or(params["database"], params["user"])}
	writers, viaWriter := a.writers(), a.mayWrite() || a.env.Copy
	node, relayed := who.Relay()
	if relayed {
		viaWriter = slices.Contains(writers.Members(), node)
	}
	switch {
	case relayed && !viaWriter && who.Visitor() && writers.Spec.OrganisationOf(node) != "": // see vouchesForOwn
		return r, errVisitor
	case who == nil:
		r.Login = byWriter
	case who.Anonymous():
		r.Login = local
	case who.Check(Name, access.Admin) == nil && !who.Visitor() && (viaWriter || !writers.Policies.Several()):
		r.level = access.Admin
		who.Audit("PostgreSQL session", "database", r.Database)
	case who.Check(Name, access.Write) == nil:
		r.level = access.Write
	default:
		r.level = access.Read
	}
	if !who.Anonymous() {
		r.client, r.Credential = who, who.Credential().ID()
	}
	return r, who.Check(Name, access.Read)
}

// A circle has the writers of one segment.
type circle struct {
	*apps.Writers
	segment consensus.Digest
	// shared has the rights of all writers. They bound an atomic commit, so that its outcome does not
	// depend on which member writes at that moment.
	shared access.Rights
}

// writers returns the circle of the last segment.
func (a *App) writers() *circle {
	segments := a.env.Segments()
	c, last := a.circle.Load(), segments[len(segments)-1].Identity
	if c == nil || c.segment != last {
		w := apps.WritersOf(segments, Name)
		c = &circle{w, last, w.Policies.OfNodes(w.Members()...)}
		a.circle.Store(c)
	}
	return c
}

// vouchesForOwn reports whether the writer believes a node that a client of the node's own organisation has
// logged in. Otherwise the writer would see the proof of SCRAM, from which it can compute the client's key
// (RFC 5802 §9).
func (a *App) vouchesForOwn(node ed25519.PublicKey) bool {
	writers := a.writers()
	m, _ := writers.Spec.Find(node)
	return writers.Policies.Several() && writers.Spec.OrganisationOf(m.Name) != ""
}

// enforced reports whether the network has named clients.
func (a *App) enforced() bool {
	spec, _ := a.rules()
	_, has := spec.Apps[access.App]
	return has
}

// permit returns why a session would exceed its client's rights, or nil. Only a standby can keep a
// session from writing.
func (e *endpoint) permit(ctx context.Context, r request) error {
	switch {
	case r.client == nil || r.level == access.Admin:
		return nil
	case r.level != access.Write && e.writer != nil:
		return errNoStandby
	}
	found, err := e.ask(ctx, isPrivileged, r.User)
	if err == nil && field(found, 0) != "f" {
		return errPrivileged
	}
	return err
}

// follow notes the server process of a named client's session. The caller calls end when the session is over, with
// running unless the process has closed the connection: a process can go on without its client, as in a DO block.
func (e *endpoint) follow(ctx context.Context, client *access.Client, pid int) (end func(running bool)) {
	e.clients.Store(pid, client)
	begun := time.Now().Add(time.Second).Format(time.RFC3339Nano) // tells a later process with this pid apart; a role can be renamed
	return func(running bool) {
		e.tallies.Delete(client)
		if reader := e.readers.take(func(one pooled) bool { return one.key == client }); reader != nil {
			_ = reader.Close(ctx) // it counts against the client's limit of sessions
		}
		if e.clients.CompareAndDelete(pid, client); !running || e.server.terminate(pid) {
			return
		}
		// After the endpoint has closed, the server stops, or dismissClients ends the process.
		ctx, cancel := e.context(context.WithoutCancel(ctx))
		defer cancel()
		defer time.AfterFunc(hangTimeout, cancel).Stop()
		_, _ = e.ask(ctx, terminate+"pid = $1::int AND backend_start <= $2::timestamptz", strconv.Itoa(pid), begun) // a server that does not answer is replaced
	}
}

// endWaiters ends the sessions of ordinary named clients that wait for a lock or for their client.
// It needs no answer of the server.
func (e *endpoint) endWaiters() {
	for pid, client := range e.clients.Range {
		pid, client := pid.(int), client.(*access.Client)
		if client.Check(Name, access.Admin) == nil {
			continue
		}
		if title := process.Title(pid); e.server.backends.HangUpIfBlocked(pid) || strings.HasSuffix(title, " waiting") && e.server.terminate(pid) {
			e.server.logger.Warn("ending a session that may keep a shared catalogue locked", "process", title)
		}
	}
}

const terminate = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'client backend' AND "

// dismissClients ends the sessions on a standby. After the promotion, a session of a client that may only
// read could write. If the former writer's lock on a catalogue keeps the node out, or a query ignores its
// termination, it restarts the server.
func (t *attempt) dismissClients(ctx context.Context) error {
	asking, cancel := context.WithTimeout(ctx, stallNotice)
	defer cancel()
	if !t.enforced() || until(asking, poll/5, func() bool {
		found, err := t.server.query(asking, terminate+"usename IS DISTINCT FROM current_user")
		return err == nil && len(found) == 0
	}) == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	return t.server.restart(ctx, syscall.SIGQUIT, func() error {
		t.feed.replayed.Store(0)
		t.feed.heard.Store(nil)
		t.feed.resent.Store(nil)
		return nil
	})
}

// clientOf returns the named client behind a connection of postgres_fdw, or nil. It asks the kernel for
// the process, because a session can change all that postgres_fdw sends.
func (a *App) clientOf(conn net.Conn) *access.Client {
	e := a.endpoint.Load()
	if e == nil || !a.enforced() {
		return nil
	}
	pid, err := process.Peer(conn.(*net.UnixConn))
	if err != nil {
		a.env.Logger.Warn("cannot find the client of a foreign table; it counts as anonymous", "err", err)
	}
	found, _ := e.clients.Load(pid)
	client, _ := found.(*access.Client)
	return client
}
