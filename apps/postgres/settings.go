package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"regexp"
	"strconv"
	"strings"

	"ledgerd/apps/postgres/sentry"
)

// This file writes the configuration of a server.

// pinnedSettings are on the server's command line, where ALTER SYSTEM cannot change them.
func pinnedSettings(s *server) map[string]string {
	return map[string]string{
		// Commits wait for the node, and no crash ends the wait unnoticed.
		"synchronous_standby_names": slot, "synchronous_commit": "on", "restart_after_crash": "off",
		"fsync": strconv.FormatBool(!s.temporary), "full_page_writes": "on", "max_slot_wal_keep_size": "-1",
		// The node reads the warnings (abandonedWait).
		"log_destination": "stderr", "logging_collector": "off", "log_min_messages": "warning", "log_line_prefix": "%e ", "lc_messages": "C",
		// The node is the primary of a standby, and notices by itself when either side hangs.
		"primary_conninfo": fmt.Sprintf("host=%s port=%d user=%s", s.sockets, portFeed, nodeRole), "primary_slot_name": "",
		"hot_standby": "on", "recovery_min_apply_delay": "0", "wal_retrieve_retry_interval": "100ms",
		"wal_sender_timeout": "0", "wal_receiver_timeout": "0",
		"listen_addresses": "127.0.0.1", "port": strconv.Itoa(s.port), "unix_socket_directories": s.ownSockets(), "ssl": "off",
	}
}

// defaultSettings begin postgresql.conf. The operator's settings follow.
const defaultSettings = `# The node writes this file at each start. Use postgres.settings in config.toml.
timezone = UTC
log_timezone = UTC
lc_monetary = 'C.UTF-8'
lc_numeric = 'C.UTF-8'
lc_time = 'C.UTF-8'
default_text_search_config = 'pg_catalog.english'
max_standby_streaming_delay = 5s
backend_flush_after = 1MB
wal_writer_delay = 20ms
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

// capacities are the settings that a standby needs at least as high as the writer's, by their names
// in the output of pg_controldata, with their defaults.
var capacities = []struct {
	name, control string
	value         int
}{
	{"max_connections", "max_connections", 200},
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
	conf, own := defaultSettings, make(map[string]string)
	conf += fmt.Sprintf("superuser_reserved_connections = %d\n", sentry.Reserved)
	if s.unconfined == nil {
		conf += sharedMemorySetting + " = mmap\n"
	}
	for _, line := range s.settings {
		name, value := splitSetting(line)
		conf, own[name] = conf+fmt.Sprintf("%s = '%s'\n", name, strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(value)), value
	}
	own["max_prepared_transactions"] = cmp.Or(own["max_prepared_transactions"], own["max_connections"], strconv.Itoa(capacities[0].value))
	for _, c := range capacities {
		if value, err := strconv.Atoi(own[c.name]); err == nil {
			c.value = value
		}
		if m := regexp.MustCompile(c.control + ` setting: +(\d+)`).FindSubmatch(control); m != nil && standby {
			writers, _ := strconv.Atoi(string(m[1]))
			c.value = max(c.value, writers)
		}
		conf += fmt.Sprintf("%s = %d\n", c.name, c.value)
		if c.name == "max_connections" {
			s.connections = c.value
		}
	}
	return errors.Join(s.writeFile(path.Join(dir, "postgresql.conf"), conf), s.writeFile(path.Join(dir, "postgresql.auto.conf"), ""),
		s.writeFile(path.Join(dir, "pg_hba.conf"), hba), s.home.RemoveAll(path.Join(dir, "standby.signal")),
		// CREATE TABLESPACE must fail, because the other nodes lack its directory.
		s.home.Chmod(path.Join(dir, "pg_tblspc"), 0o500))
}
