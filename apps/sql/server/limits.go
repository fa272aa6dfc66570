package server

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
)

// limits are the limits of a role. A zero field leaves the server's limit in force.
type limits struct {
	timeout     time.Duration // of a statement
	memory      int64         // of a session, in bytes
	rows        int64         // of a result
	connections int64         // of the role; Options.MaxConnections applies as well
}

// CheckLimit implements apps.PortKind.CheckLimit.
func CheckLimit(name, value string) error { return new(limits).set(name, value) }

// newRole returns the role of a client's session.
func newRole(user string, client *access.Client) (*role, error) {
	r := &role{name: user}
	for name, value := range client.Limits("sql") {
		if err := r.limits.set(name, value); err != nil {
			return nil, err
		}
	}
	return r, nil
}

// set reads one limit. It has the same name and range as in the node's configuration.
func (l *limits) set(name, value string) (err error) {
	var want string
	var within bool
	switch name {
	case "timeout":
		l.timeout, err = time.ParseDuration(value)
		want, within = "a time from 10ms to 24h", l.timeout >= 10*time.Millisecond && l.timeout <= 24*time.Hour
	case "max_memory":
		var size consensus.ByteSize
		size, err = consensus.ParseByteSize(value)
		l.memory = int64(size)
		want, within = "a size from 8MiB to 2GiB", l.memory >= 8<<20 && l.memory <= 2<<30
	case "max_rows":
		l.rows, err = strconv.ParseInt(value, 10, 64)
		want, within = "a number from 1 to 1000000000000", l.rows >= 1 && l.rows <= 1e12
	case "max_connections":
		l.connections, err = strconv.ParseInt(value, 10, 64)
		want, within = "a number from 1 to 10000", l.connections >= 1 && l.connections <= 10_000
	default:
		return fmt.Errorf("the SQL port has no limit %q: want timeout, max_memory, max_rows or max_connections", name)
	}
	if err != nil || !within {
		return fmt.Errorf("%s: want %s, have %q", name, want, value)
	}
	return nil
}

// A roleServer is the server with the limits of a role. The field opts hides Server.opts, so a
// session cannot apply the server's limit by mistake.
type roleServer struct {
	*Server
	opts Options
}

func (s *Server) forRole(r *role) roleServer {
	opts := s.opts
	opts.Timeout = cmp.Or(r.limits.timeout, opts.Timeout)
	opts.MaxMemory = cmp.Or(r.limits.memory, opts.MaxMemory)
	opts.MaxRows = cmp.Or(r.limits.rows, opts.MaxRows)
	return roleServer{s, opts}
}

// setting names the setting behind a limit, for the hint of an error. own is the role's value.
func (r *role) setting(name string, own int64) string {
	if own == 0 {
		return "sql." + name
	}
	return name + " of the role " + r.name
}
