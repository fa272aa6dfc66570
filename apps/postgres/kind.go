package postgres

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// Name is the name of the application in the log.
const Name = "postgres"

// notedRules is the version of the rules from which WAL comes with notes for the audit trail.
const notedRules = 4

// Kind declares the application to a program. Its Open returns an *App. service names the node's
// service that is an Embedded; without such a service, the databases have no foreign tables.
func Kind(service string) apps.Kind {
	return apps.Kind{
		Name: Name, Rules: notedRules, OldestRules: 3, Format: 1, ValidateParams: validateParams, Fit: fit, Describe: describe, TrustsWriters: true,
		DefaultPolicy: Name + ":admin", // for the writers; the other organisations only read

		Local:    true,
		Audit:    audit,
		Parts:    &apps.PartKind{Casts: true, Describe: describePart},
		Doc:      "This node's PostgreSQL server (docs/postgres.md). Clients reach it through the port of [sql].",
		Settings: func() any { return &options{MaxWAL: 4 << 30, MaxLog: 256 << 20} },
		Open:     func(env apps.Env) (apps.App, error) { return open(env, service) },
	}
}

// options are the section [postgres] of a node's config.toml.
type options struct {
	Bin      string   `setting:"bin,file" doc:"Directory with PostgreSQL's programs; \"\" for the PATH and the usual directories of Debian, Red Hat and Homebrew."`
	User     string   `setting:"user" doc:"User who runs the server, if the node runs as root; \"\" for postgres, or else nobody."`
	SameUser bool     `setting:"same_user" doc:"Lets the server run as the node's user under an engine that tolerates lying members, and in a child network that has had another node. Only the confinement then keeps a lying writer from this node's keys."`
	Server   []string `setting:"settings" reload:"yes" doc:"Lines for postgresql.conf, such as \"shared_buffers=1GB\"."`
	MaxWAL   int64    `setting:"max_wal,bytes" range:"32MiB..1024GiB" doc:"WAL that the node keeps for a server or a replication slot that is behind. Beyond it, the server starts again from a copy of the writer's, and the slot is lost."`
	Direct   bool     `setting:"direct" doc:"Runs sessions on this node's own server, even if that is a standby. Clients then choose a node with target_session_attrs."`
	MaxLog   int64    `setting:"max_log,bytes" range:"16MiB..1024GiB" doc:"Size of the server's own log, local/postgres/postgresql.log in the home, together with its predecessor."`

	Connect    []string `setting:"connect" doc:"HOST:PORT of the other servers to which the confined server may connect, for subscriptions and foreign tables."`
	Read       []string `setting:"read" doc:"Absolute paths of further files and directories that the confined server may read."`
	Unconfined bool     `setting:"unconfined" doc:"Runs the server without confinement, under any engine. Every writer and superuser can then run programs on this machine."`
}

var settingForm = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_.]* *=[^\n\r]*$`)

// The server would start with these settings, but not as the node needs it.
var ownSetting = regexp.MustCompile(`^(include\w*|data_directory|(config|hba|ident)_file|recovery_target\w*|promote_trigger_file|unix_socket_\w+)$`)

// CheckSettings reports malformed values, and settings that the node must control.
func (s *options) CheckSettings(bad func(key, format string, args ...any)) {
	for _, address := range s.Connect {
		host, port, _ := net.SplitHostPort(address)
		if _, err := strconv.ParseUint(port, 10, 16); err != nil || port[0] == '0' || host == "" || strings.ContainsAny(host, "/* ") {
			bad("connect", "%q is not of the form HOST:PORT", address)
		}
	}
	for _, path := range s.Read {
		if !filepath.IsAbs(path) {
			bad("read", "%q is not an absolute path", path)
		}
	}
	for _, line := range s.Server {
		name, _ := splitSetting(line)
		if !settingForm.MatchString(line) {
			bad("settings", "%q is not of the form NAME=VALUE", line)
		} else if _, pinned := pinnedSettings(new(server))[name]; pinned || ownSetting.MatchString(name) {
			bad("settings", "the node sets %s itself", name)
		}
	}
}

func splitSetting(line string) (name, value string) {
	name, value, _ = strings.Cut(line, "=")
	return strings.ToLower(strings.TrimSpace(name)), strings.Trim(value, " '")
}

// paramVersion is the parameter with the major version of PostgreSQL; "": the first writer's.
const paramVersion = "version"

func validateParams(raw []byte) error {
	return apps.CheckParams(Name, raw, map[string]func(string) error{
		apps.QuotaParam: func(string) error {
			return errors.New("PostgreSQL has no quota, because replicas see its WAL and not its tables; postgres.rate bounds its growth")
		},
		paramVersion: func(version string) error {
			if major, err := strconv.Atoi(version); version != "" && (err != nil || major < minMajor) {
				return fmt.Errorf("want a major version, %d or higher", minMajor)
			}
			return nil
		},
	})
}

func wantedMajor(params map[string]string) int {
	major, _ := strconv.Atoi(params[paramVersion]) // 0 without one
	return major
}

// fit implements apps.Kind.Fit.
func fit(ctx context.Context, segments []consensus.Segment, settings any, app apps.App) error {
	next := segments[len(segments)-1]
	params := consensus.Params(segments, Name, next.Epoch)
	for _, m := range next.Spec.Observers {
		if apps.MayWrite(segments, Name, m.NodeKey) == nil {
			return fmt.Errorf("%s names the observer %v, but only a member can run the writing server", apps.WritersParam, m)
		}
	}
	var now state
	if a, runs := app.(*App); runs {
		now = a.status().state
	}
	s := *settings.(*options)
	in, err := findInstallation(ctx, s, now, params, segments, nil)
	if err == nil {
		in.confine(ctx, s)
		err = in.isolated(s, segments, nil)
	}
	if err == nil && app == nil {
		err = in.try(ctx, s.Server)
	}
	unchanged := maps.Equal(params, consensus.Params(segments, Name, next.Epoch-1))
	if errors.Is(err, errNotInstalled) && app != nil && !now.exists() && unchanged {
		return nil // the network has done without PostgreSQL so far
	}
	return err
}
