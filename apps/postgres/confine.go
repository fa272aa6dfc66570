package postgres

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"ledgerd/apps/postgres/sandbox"
)

// This file says what PostgreSQL's programs may reach (invariant 12).

// systemFiles are the libraries, locales, time zones, dictionaries and public configuration that
// PostgreSQL and its extensions read. A server in single-user mode looks its user up in /etc/passwd.
var systemFiles = strings.Fields(`
	/lib /lib64 /usr/lib /usr/lib64 /usr/share /usr/local/lib /usr/local/lib64 /usr/local/share
	/etc/ld.so.cache /etc/locale.alias /etc/localtime /etc/perl /var/cache/postgresql/dicts
	/etc/passwd /etc/nsswitch.conf /etc/hosts /etc/host.conf /etc/resolv.conf /etc/gai.conf
	/etc/ssl/certs /etc/ssl/openssl.cnf /etc/pki/ca-trust /etc/pki/tls/openssl.cnf /etc/crypto-policies
	/dev/urandom /dev/random /proc/cpuinfo /proc/meminfo /sys/devices/system/cpu`)

// The names of PostgreSQL's settings that list files to read, and that act outside the server.
var (
	pathSetting    = regexp.MustCompile(`_(libraries|path|file)$`)
	outsideSetting = regexp.MustCompile(`^(archive_library|\w+_command)$`)
)

var errWaived = errors.New("postgres.unconfined is set")

// confine sets the installation's policy and tries it, or sets the reason why it is unconfined.
func (in *installation) confine(ctx context.Context, s options) {
	if s.Unconfined {
		in.unconfined = errWaived
		return
	}
	prefix := filepath.Dir(in.bin)
	if program, err := filepath.EvalSymlinks(filepath.Join(in.bin, "postgres")); err == nil {
		prefix = filepath.Dir(filepath.Dir(program))
	}
	read := slices.Concat(systemFiles, s.Read, filepath.SplitList(os.Getenv("LD_LIBRARY_PATH")),
		[]string{filepath.Join(prefix, "lib"), filepath.Join(prefix, "lib64"), filepath.Join(prefix, "share")})
	for _, line := range s.Server {
		switch name, value := splitSetting(line); {
		case outsideSetting.MatchString(name) && value != "":
			in.unconfined = fmt.Errorf("postgres.settings has %s, which cannot work in confinement", name)
			return
		case pathSetting.MatchString(name):
			for _, path := range strings.FieldsFunc(value, func(r rune) bool { return r == ',' || r == ':' }) {
				path = strings.Trim(path, ` "`)
				read = append(read, path, path+".so")
			}
		case name == sharedMemorySetting && strings.EqualFold(value, "posix"):
			in.policy.Write = []string{"/dev/shm"}
		}
	}
	in.policy.Read, in.policy.Addresses = slices.DeleteFunc(read, func(path string) bool { return !filepath.IsAbs(path) }), s.Connect
	in.gaps = sandbox.Gaps()

	var messages strings.Builder
	cmd := in.program(ctx, 0, "postgres", "--version")
	cmd.Stderr = &messages
	if in.unconfined = in.policy.Try(cmd); in.unconfined != nil && messages.Len() > 0 {
		in.unconfined = fmt.Errorf("%w: %s", in.unconfined, strings.TrimSpace(messages.String()))
	}
}

// confine decides whether the attempt's server is confined, and returns an error if it must not run.
func (t *attempt) confine(ctx context.Context) error {
	t.server.confine(ctx, t.settings)
	t.server.policy.Hold = t.holdOutgoing
	why, last := t.server.unconfined, t.unconfined.Load()
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case why != nil && last != nil && *last == nil:
		// A hostile server must not gain by making the trial fail, for example for lack of memory.
		return fmt.Errorf("confine the server again: %w", why)
	}
	t.unconfined.Store(&why)
	if text, advice := t.Confinement(); advice != "" && last == nil {
		t.env.Logger.Warn(text, "advice", advice)
	}
	return t.permitted()
}

// Confinement says whether the server is confined, and advises the operator unless it is fully so.
// Both results are "" until the node first needs a server.
func (a *App) Confinement() (text, advice string) {
	why := a.unconfined.Load()
	if why == nil {
		return "", ""
	} else if *why != nil {
		return fmt.Sprint("the server is not confined: ", *why),
			"remove the cause, or every writer and superuser can run programs on this machine; see docs/postgres.md on confinement"
	}
	text = "the server is confined to its own files, its node, postgres.read and postgres.connect"
	if gaps := sandbox.Gaps(); gaps != nil {
		return text + "; on this kernel it can still " + strings.Join(gaps, " and "),
			"use Linux 6.12 or newer, or make sure that nothing else has the server's user (postgres.user)"
	}
	return text, ""
}

// launch starts a command for a data directory in home. The program may listen on that many sockets.
// The caller calls wait in place of cmd.Wait.
func (s *server) launch(cmd *exec.Cmd, dir string, listeners int) (wait func() error, err error) {
	// initdb needs the shell, and reads nothing that a server or another node has written.
	if s.unconfined != nil || filepath.Base(cmd.Path) == "initdb" {
		return cmd.Wait, cmd.Start()
	}
	p := sandbox.Policy{
		Read:      append([]string{s.serviceFile()}, s.policy.Read...),
		Write:     append([]string{filepath.Join(s.home.Name(), dir), s.ownSockets()}, s.policy.Write...),
		Addresses: append([]string{s.address()}, s.policy.Addresses...),
		Sockets:   []string{socketFile(s.ownSockets(), s.port)},
		Hold:      s.policy.Hold,
		Listeners: listeners,
	}
	for _, port := range []int{portFeed, portForeign, portQuestions} {
		p.Sockets = append(p.Sockets, socketFile(s.sockets, port))
	}
	if filepath.Base(cmd.Path) == "pg_rewind" { // its socket leads to a superuser's session at the writer
		p.Sockets = append(p.Sockets, socketFile(s.sockets, portRewind))
	}
	stop, err := p.Start(cmd)
	return func() error { defer stop(); return cmd.Wait() }, err
}
