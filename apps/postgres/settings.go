package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"ledgerd/apps/postgres/logfile"
	"ledgerd/apps/postgres/sentry"
	"ledgerd/consensus/wait"
)

// This file writes the configuration of a server.

// pinnedSettings are on the server's command line, where ALTER SYSTEM cannot change them.
func pinnedSettings(s *server) map[string]string {
	pinned := logfile.Settings() // the node reads the messages (abandonedWait, session.divert)
	maps.Copy(pinned, map[string]string{
		// Commits wait for the node, and no crash ends the wait unnoticed.
		"synchronous_standby_names": slot, "synchronous_commit": "on", "restart_after_crash": "off",
		"fsync": strconv.FormatBool(!s.temporary), "full_page_writes": "on", "max_slot_wal_keep_size": "-1",
		// The node is the primary of a standby.
		"primary_conninfo": fmt.Sprintf("host=%s port=%d user=%s", s.sockets, portFeed, nodeRole), "primary_slot_name": "",
		"hot_standby": "on", "recovery_min_apply_delay": "0", "wal_retrieve_retry_interval": "100ms",
		"listen_addresses": "127.0.0.1", "port": strconv.Itoa(s.port), "unix_socket_directories": s.ownSockets(), "ssl": "off",
	})
	return pinned
}

// defaultSettings begin postgresql.conf. The operator's settings follow.
const defaultSettings = `# The node writes this file at each start and reload. Use postgres.settings in config.toml.
timezone = UTC
log_timezone = UTC
lc_monetary = 'C.UTF-8'
lc_numeric = 'C.UTF-8'
lc_time = 'C.UTF-8'
default_text_search_config = 'pg_catalog.english'
max_standby_streaming_delay = 5s
backend_flush_after = 1MB
wal_writer_delay = 20ms
wal_receiver_status_interval = 1s
client_connection_check_interval = 1s
`

// sharedMemorySetting is mmap in a confined server, which then keeps that memory in its data
// directory. In /dev/shm, it could change the memory of its user's other servers.
const sharedMemorySetting = "dynamic_shared_memory_type"

// hba admits the node and the clients that it has authenticated at the socket, and clients with passwords
// at the TCP port. The method md5 uses SCRAM unless the password is stored as MD5.
const hba = `local all all trust
local replication ` + nodeRole + ` trust
host all ` + nodeRole + ` 127.0.0.1/32 reject
host all all 127.0.0.1/32 md5
`

// DefaultConnections is the default limit of both the server and the port for SQL.
const DefaultConnections = 200

// Connections returns the server's max_connections under a result of Kind.Settings.
func Connections(settings any) int {
	n, _ := strconv.Atoi(settingOf(settings.(*options).Server, "max_connections"))
	return cmp.Or(n, DefaultConnections)
}

// capacities are the settings that a standby needs at least as high as the writer's, by their names
// in the output of pg_controldata, with their defaults.
var capacities = []struct {
	name, control string
	value         int
}{
	{"max_connections", "max_connections", DefaultConnections},
	{"max_worker_processes", "max_worker_processes", 8},
	{"max_wal_senders", "max_wal_senders", 10},
	{"max_prepared_transactions", "max_prepared_xacts", 0}, // max_connections
	{"max_locks_per_transaction", "max_locks_per_xact", 64},
}

// configure writes the configuration of a data directory. It undoes ALTER SYSTEM, which would hold
// on one node only.
func (s *server) configure(ctx context.Context, dir string, standby bool) error {
	if err := s.adopt(ctx, dir); err != nil {
		return err
	}
	control, err := s.run(ctx, dir, "pg_controldata")
	if err != nil {
		return fmt.Errorf("%w: %w", errServer, err)
	}
	if !standby {
		control = nil
	}
	s.size(control)
	return errors.Join(s.writeSettings(dir, s.settings), s.writeFile(path.Join(dir, "pg_hba.conf"), hba), s.home.RemoveAll(path.Join(dir, "standby.signal")),
		// CREATE TABLESPACE must fail, because the other nodes lack its directory.
		s.home.Chmod(path.Join(dir, "pg_tblspc"), 0o500))
}

// leastSettings leave room for the node's own connections and slots.
var leastSettings = map[string]int{"max_connections": 2 * sentry.Reserved, "superuser_reserved_connections": sentry.Reserved, "max_wal_senders": 4, "max_replication_slots": len(ownSlots)}

// raise returns an operator's line with at least the value in leastSettings. A refusal would stop a node
// whose config.toml has worked with version 1.0.
func raise(line string) string {
	name, value := splitSetting(line)
	if n, err := strconv.Atoi(value); err == nil && n >= 0 && n < leastSettings[name] {
		return fmt.Sprint(name, "=", leastSettings[name])
	}
	return line
}

// size fixes the server's capacities. control is the output of pg_controldata for a standby, or nil.
func (s *server) size(control []byte) {
	conf, own := "", make(map[string]string)
	for _, line := range s.settings {
		name, value := splitSetting(raise(line))
		own[name] = value
	}
	own["max_prepared_transactions"] = cmp.Or(own["max_prepared_transactions"], own["max_connections"], strconv.Itoa(capacities[0].value))
	for _, c := range capacities {
		if value, err := strconv.Atoi(own[c.name]); err == nil {
			c.value = value
		}
		if m := regexp.MustCompile(c.control + ` setting: +(\d+)`).FindSubmatch(control); m != nil {
			writers, _ := strconv.Atoi(string(m[1]))
			s.demanded[c.name] = max(s.demanded[c.name], writers)
			c.value = max(c.value, s.demanded[c.name])
		}
		conf += fmt.Sprintf("%s = %d\n", c.name, c.value)
		if c.name == "max_connections" {
			s.connections = c.value
		}
	}
	s.capacities = conf
}

// outgrown reports whether a standby's replay has paused, because a capacity of the writer is higher than its own.
func (s *server) outgrown(ctx context.Context) bool {
	control, err := s.run(ctx, dataDir, "pg_controldata")
	return err == nil && s.smallerThan(control)
}

// smallerThan reports whether the output of pg_controldata has a higher capacity than the server. A lower one
// is no reason for a restart, which would replay the WAL of the higher one again.
func (s *server) smallerThan(control []byte) bool {
	next := &server{settings: strings.Split(strings.TrimSpace(s.capacities), "\n"), demanded: make(map[string]int)}
	next.size(control)
	return next.capacities != s.capacities
}

// conf returns postgresql.conf with the operator's lines.
func (s *server) conf(lines []string) string {
	conf := defaultSettings + fmt.Sprintf("superuser_reserved_connections = %d\n", sentry.Reserved)
	if s.unconfined == nil {
		conf += sharedMemorySetting + " = mmap\n"
	}
	for _, line := range lines {
		name, value := splitSetting(raise(line))
		conf += fmt.Sprintf("%s = '%s'\n", name, strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(value))
	}
	return conf + s.capacities
}

func (s *server) writeSettings(dir string, lines []string) error {
	return errors.Join(s.writeFile(path.Join(dir, "postgresql.conf"), s.conf(lines)), s.writeFile(path.Join(dir, "postgresql.auto.conf"), ""))
}

// serverSettings returns the operator's lines as of the last reload.
func (a *App) serverSettings() []string {
	if e, ok := a.embedded(); ok {
		return e.Settings().(*options).Server
	}
	return a.settings.Server
}

// followSettings makes the running server read the operator's lines after each change, until ctx ends.
func (a *App) followSettings(ctx context.Context) {
	var running *server
	var loaded []string
	for range wait.Ticks(ctx, heartbeat) {
		e := a.endpoint.Load()
		if e == nil || !e.server.health.admitted.Load() { // the signal could end a server that is starting
			continue
		} else if e.server != running {
			running, loaded = e.server, e.server.settings
			running.health.note(badLibraries, running.tryLibraries(ctx, loaded))
		}
		if lines := a.serverSettings(); !slices.Equal(lines, loaded) {
			running.health.note(badLibraries, running.tryLibraries(ctx, lines))
			err := running.writeSettings(dataDir, lines)
			if loaded = lines; err == nil {
				err = running.process.Signal(syscall.SIGHUP)
			}
			if err != nil {
				a.env.Logger.Warn("cannot reload the server's settings; they apply from its next start on", "err", err)
			}
		}
	}
}

// tryLibraries returns an error if the libraries that the operator's lines load into each session make its login fail.
func (s *server) tryLibraries(ctx context.Context, lines []string) error {
	const session, local = "session_preload_libraries", "local_preload_libraries"
	params := sessionParams("template1")
	if params[session], params[local] = settingOf(lines, session), settingOf(lines, local); params[session]+params[local] == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, hangTimeout)
	defer cancel()
	conn, err := ConnectAs(ctx, nodeRole, "template1", params, func(ctx context.Context) (net.Conn, error) { return s.dial(ctx, true) })
	if err == nil {
		return conn.Close(ctx)
	} else if conn, other := s.connect(ctx, "template1"); other == nil { // so the libraries are the cause
		return errors.Join(fmt.Errorf("no session can load its libraries: %w", err), conn.Close(ctx))
	}
	return nil
}

// TrySettings returns why the server would not start with settings, a result of Kind.Settings.
func (a *App) TrySettings(ctx context.Context, settings any, reload bool) error {
	next := a.settings
	if next.Server = settings.(*options).Server; len(next.Server) == 0 || reload && slices.Equal(next.Server, a.serverSettings()) {
		return nil
	}
	for _, line := range next.Server {
		if raise(line) != line {
			a.env.Logger.Warn("raising a setting of the server, because the node needs a part for itself", "from", line, "to", raise(line))
		}
	}
	in, err := a.installation(ctx)
	if err != nil {
		return ctx.Err() // the server does not run for another reason, which the supervisor reports
	} else if !reload {
		return in.try(ctx, next.Server)
	}
	before, after := in, in
	before.confine(ctx, a.settings)
	after.confine(ctx, next)
	if before.unconfined == nil && (after.unconfined != nil || !reflect.DeepEqual(before.policy, after.policy)) {
		return errors.New("the change affects the server's confinement, so it needs a restart of the node")
	}
	// The machine may lack the memory for a second server of the present size.
	err = in.try(ctx, slices.DeleteFunc(slices.Clone(next.Server), func(line string) bool {
		return strings.HasPrefix(line, "shared_buffers") && slices.Contains(a.settings.Server, line)
	}))
	if e := a.endpoint.Load(); err == nil && e != nil {
		err = e.server.tryLibraries(ctx, next.Server)
	}
	for _, c := range capacities { // the server itself reports all other such settings
		if err == nil && settingOf(next.Server, c.name) != settingOf(a.settings.Server, c.name) {
			a.env.Logger.Warn("a setting of the server changes only with a restart", "setting", c.name)
		}
	}
	return err
}

// settingOf returns the last value of a setting, or "".
func settingOf(lines []string, wanted string) (last string) {
	for _, line := range lines {
		if name, value := splitSetting(line); name == wanted {
			last = value
		}
	}
	return last
}

// trialDirs are the directories that PostgreSQL needs to make an empty control file.
var trialDirs = strings.Fields(`base/1 global pg_commit_ts pg_dynshmem pg_logical/mappings pg_logical/snapshots pg_multixact/members
	pg_multixact/offsets pg_notify pg_replslot pg_serial pg_snapshots pg_stat pg_subtrans pg_tblspc pg_twophase pg_wal pg_xact`)

// try lets PostgreSQL itself judge the operator's lines, in a temporary directory without a database. Like
// initdb, it reads nothing of a server, and so needs no confinement.
func (in installation) try(ctx context.Context, lines []string) error {
	if len(lines) == 0 {
		return nil
	}
	home, err := os.MkdirTemp("", "ledgerd-settings-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(home) //nolint:errcheck // it is temporary
	s := &server{installation: in, settings: lines}
	s.unconfined = errWaived
	s.size(nil)
	defer s.close()
	if err := s.open(ctx, home); err != nil {
		return err
	}
	for _, dir := range trialDirs {
		err = errors.Join(err, s.home.MkdirAll(path.Join(dataDir, dir), 0o700))
	}
	err = errors.Join(err, s.writeFile(path.Join(dataDir, "PG_VERSION"), fmt.Sprintln(in.major)), s.writeSettings(dataDir, lines), s.adopt(ctx, dataDir))
	var libraries []string // without one of the sessions' libraries, nobody could log in
	for _, kind := range []string{"shared", "session"} {
		if list := settingOf(lines, kind+"_preload_libraries"); list != "" {
			libraries = append(libraries, list)
		}
	}
	for _, args := range [][]string{
		{"--boot", "-F", "-X", strconv.Itoa(segmentBytes), "-c", "huge_pages=off"},                     // reads the values, and takes the memory
		{"-C", "shared_memory_size", "-c", "shared_preload_libraries=" + strings.Join(libraries, ",")}, // compares the values, and loads the libraries
	} {
		if err == nil {
			_, err = s.run(ctx, dataDir, "postgres", args...)
		}
	}
	if err != nil {
		return fmt.Errorf("the server would not start with these settings: %w", err)
	}
	return nil
}
