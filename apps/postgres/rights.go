package postgres

import (
	"cmp"
	"context"
	"net"
	"strconv"

	"ledgerd/consensus/access"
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
		"or use the server's files or programs; that needs the right postgres:admin"}
	// libpq tries its next host after this code.
	errNoStandby = &refusal{"57P03", "the right postgres:read needs a standby; use a member that is not the writer, " +
		"or set ledger.standby=on at an observer, or use postgres:write with a role that may only SELECT"}
)

// sessionRequest returns the request for a client with startup parameters. who is as in Forward. The
// error is that of access.Client.Check.
func sessionRequest(params map[string]string, who *access.Client) (request, error) {
	r := request{Kind: askSession, Login: vouched, User: params["user"], Database: cmp.Or(params["database"], params["user"])}
	switch {
	case who == nil:
		r.Login = byWriter
	case who.Anonymous():
		r.Login = local
	case who.Check(Name, access.Admin) == nil:
		r.Level = access.Admin
		who.Audit("PostgreSQL session", "database", r.Database)
	case who.Check(Name, access.Write) == nil:
		r.Level = access.Write
	default:
		r.Level = access.Read
	}
	return r, who.Check(Name, access.Read)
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
	case r.Login != vouched || r.Level == access.Admin:
		return nil
	case r.Level != access.Write && e.writer != nil:
		return errNoStandby
	}
	found, err := e.ask(ctx, isPrivileged, r.User)
	if err == nil && field(found, 0) != "f" {
		return errPrivileged
	}
	return err
}

// loginOf returns the role with which the session behind a connection of postgres_fdw has logged in,
// or "". It asks the kernel for the process, because the session can change all that postgres_fdw sends.
func (a *App) loginOf(ctx context.Context, conn net.Conn) string {
	e := a.endpoint.Load()
	if e == nil || !a.enforced() {
		return ""
	}
	pid, err := peerProcess(conn.(*net.UnixConn))
	var found [][]string
	if err == nil {
		found, err = e.ask(ctx, "SELECT usename FROM pg_stat_activity WHERE pid = $1::int", strconv.Itoa(pid))
	}
	if err != nil {
		a.env.Logger.Warn("cannot find the client of a foreign table; it counts as anonymous", "err", err)
	}
	return field(found, 0)
}
