package postgres

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"time"

	"ledgerd/apps/postgres/process"
	"ledgerd/apps/postgres/sandbox"
	"ledgerd/consensus"
)

// minMajor is the oldest version of PostgreSQL that works. Its BASE_BACKUP has the present format.
const minMajor = 15

// errNotInstalled is wrapped if this machine has no usable PostgreSQL.
var errNotInstalled = errors.New("PostgreSQL is not installed")

// usualDirs have the programs of Debian, Red Hat and Homebrew, which are not on the PATH.
var usualDirs = []string{"/usr/lib/postgresql/*/bin", "/usr/pgsql-*/bin", "/opt/homebrew/opt/postgresql*/bin", "/usr/local/opt/postgresql*/bin"}

// An installation is a version of PostgreSQL on this machine, and the user who runs it.
type installation struct {
	bin      string // the directory of the programs
	major    int
	uid, gid int // -1: the node's user

	// Set by confine.
	policy     sandbox.Policy // what the programs may reach, apart from one server's files and sockets
	unconfined error          // why the policy does not apply; nil: it applies
	gaps       []string       // what this kernel cannot forbid
}

// findInstallation returns the PostgreSQL for the cluster of a state, under the rules of the last segment.
func findInstallation(ctx context.Context, s options, now state, params map[string]string, segments []consensus.Segment, self ed25519.PublicKey) (in installation, err error) {
	want := wantedMajor(params)
	if now.exists() {
		if now.Cluster.Arch != runtime.GOARCH {
			return in, fmt.Errorf("the cluster is for %s processors, and this machine has %s", now.Cluster.Arch, runtime.GOARCH)
		}
		if want != 0 && want != now.Cluster.Major {
			return in, fmt.Errorf("the cluster has version %d, so postgres.%s cannot be %d; a new version needs a dump and a restore", now.Cluster.Major, paramVersion, want)
		}
		want = now.Cluster.Major
	}
	if in, err = findPrograms(ctx, s.Bin, want); err != nil {
		return in, err
	}
	if in.uid, in.gid, err = findUser(s.User); err != nil {
		return in, err
	}
	return in, in.isolated(s, segments, self)
}

// isolated returns an error if a lying writer could reach the node's keys or its machine through the
// server, or the node of the parent network, which usually has the same machine and the same user.
// self is this node's key, or nil.
func (in installation) isolated(s options, segments []consensus.Segment, self ed25519.PublicKey) error {
	spec, shared := segments[len(segments)-1].Spec, sharedChild(segments, self)
	where, needsUser := "under engine "+spec.Engine, true
	if spec.Faults != consensus.ByzantineFaults {
		if !shared {
			return nil
		}
		where, needsUser = "in a child network that has had another node", in.gaps != nil || in.unconfined != nil
	}
	// A network of 1.0 has no organisations and no parent. It keeps its servers until the administrators upgrade it.
	if in.unconfined != nil && !s.Unconfined && (shared || len(spec.Organisations) > 0) {
		return fmt.Errorf("%s the server must be confined, because a lying writer can run code in it: %w; "+
			"remove the cause and restart the node, or waive this with postgres.unconfined = true", where, in.unconfined)
	}
	if needsUser && in.uid < 0 && !s.SameUser {
		return fmt.Errorf("%s the server must run as another user than the node, because a lying writer can run code in it; "+
			"start the node as root and set postgres.user, or waive this with postgres.same_user = true", where)
	}
	return nil
}

// sharedChild reports whether a network has ever had a parent, and ever a second node or organisation.
// Other parties choose the names on their cards and may change the last segment, but not the earlier ones.
// This node counts even if no segment names it, because another node's operator can let it follow the log.
func sharedChild(segments []consensus.Segment, self ed25519.PublicKey) bool {
	child, shared, nodes := false, false, make(map[string]bool)
	if self != nil {
		nodes[string(self)], shared = true, !segments[len(segments)-1].Spec.HasAuthors()
	}
	for _, segment := range segments {
		for _, m := range segment.Spec.All() {
			nodes[string(m.NodeKey)] = true
		}
		_, listed := segment.Spec.Apps[parentApp]
		child, shared = child || listed, shared || len(nodes) > 1 || len(segment.Spec.Organisations) > 1
	}
	return child && shared
}

// program returns a program of PostgreSQL that runs in a process group (0: a new one). It gets none
// of the node's secrets from the environment.
func (in installation) program(ctx context.Context, group int, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, filepath.Join(in.bin, name), args...)
	cmd.Dir, cmd.WaitDelay = "/", time.Second
	cmd.Env = []string{"LC_ALL=C", "TZ=UTC", "PATH=" + os.Getenv("PATH"), "LD_LIBRARY_PATH=" + os.Getenv("LD_LIBRARY_PATH")}
	process.RunAs(cmd, group, in.uid, in.gid)
	return cmd
}

var versionLine = regexp.MustCompile(`\(PostgreSQL\) (\d+)`)

// findPrograms returns the first installation of a major version. For version 0, it is the one on the
// PATH, or else the newest.
func findPrograms(ctx context.Context, setting string, want int) (installation, error) {
	dirs, where := []string{setting}, " in "+setting+" (postgres.bin)"
	if setting == "" {
		dirs, where = nil, ""
		for _, pattern := range usualDirs {
			found, _ := filepath.Glob(pattern) // the patterns are valid
			dirs = append(dirs, found...)
		}
		if program, err := exec.LookPath("postgres"); err == nil {
			if program, err = filepath.EvalSymlinks(program); err == nil {
				dirs = append(dirs, filepath.Dir(program))
			}
		}
	}
	var others []int
	for _, directory := range slices.Backward(dirs) {
		directory, _ = filepath.Abs(directory)
		out, _ := exec.CommandContext(ctx, filepath.Join(directory, "postgres"), "--version").Output()
		if m := versionLine.FindSubmatch(out); m != nil {
			major, _ := strconv.Atoi(string(m[1]))
			if major == want || want == 0 && major >= minMajor {
				return installation{bin: directory, major: major}, nil
			}
			others = append(others, major)
		}
	}
	debian, homebrew := "postgresql", "postgresql@17"
	if want != 0 {
		debian, homebrew = fmt.Sprint("postgresql-", want), fmt.Sprint("postgresql@", want)
		where += fmt.Sprintf(" in version %d, which the network has", want)
	} else if others != nil {
		where += fmt.Sprintf(" in version %d or newer", minMajor)
	}
	if others != nil {
		where += fmt.Sprintf(" (found version %d)", others[0])
	}
	command := "sudo apt install " + debian
	if runtime.GOOS == "darwin" {
		command = "brew install " + homebrew
	}
	return installation{}, cmp.Or(ctx.Err(), fmt.Errorf("%w%s; install it with `%s`", errNotInstalled, where, command))
}

// findUser returns the ids of the server's user, or -1 for the node's. It never returns root.
func findUser(name string) (uid, gid int, err error) {
	if name == "" && os.Geteuid() != 0 {
		return -1, -1, nil
	}
	u, err := user.Lookup(cmp.Or(name, "postgres"))
	if err != nil && name == "" {
		u, err = user.Lookup("nobody")
	}
	if err != nil {
		return 0, 0, fmt.Errorf("postgres.user: %w", err)
	}
	uid, _ = strconv.Atoi(u.Uid)
	gid, _ = strconv.Atoi(u.Gid)
	switch {
	case uid == 0:
		return 0, 0, errors.New("postgres.user: PostgreSQL must not run as root")
	case uid == os.Geteuid():
		return -1, -1, nil
	case os.Geteuid() != 0:
		return 0, 0, fmt.Errorf("postgres.user: only a node that runs as root can start the server as %s", name)
	}
	return uid, gid, nil
}
