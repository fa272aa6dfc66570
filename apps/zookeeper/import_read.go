package zookeeper

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/klauspost/compress/snappy/xerial"

	"ledgerd/apps"
	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
)

// Import declares the import from ZooKeeper.
func Import() *apps.ImportKind {
	return &apps.ImportKind{
		Args: "DATADIR [DATALOGDIR]", Example: "/var/lib/zookeeper", Short: "Install the files of a ZooKeeper server in an empty tree", Read: readZooKeeper,
		Long: "Reads the newest snapshot and the transaction logs of a stopped server, as ZooKeeper does at its start. The tree gets all\n" +
			"nodes with their zxids, versions and ACLs, and all sessions. Compare the printed zxid with the leader's answer to `srvr`.",
	}
}

func readZooKeeper(ctx context.Context, dirs []string, add func(item []byte) error) ([]apps.Fact, error) {
	var f directory
	for _, dir := range dirs {
		if err := f.list(dir); err != nil {
			return nil, err
		}
	}
	from, err := f.read(ctx)
	if err != nil {
		return nil, err
	}
	if err := from.items(newImported(math.MaxInt64).add); err != nil {
		return nil, err
	}
	from.countQuotas()
	facts := []apps.Fact{
		{Name: "zxid", Value: fmt.Sprintf("%#x", from.zxid)}, {Name: "nodes", Value: len(from.nodes)}, {Name: "sessions", Value: len(from.timeouts)},
	}
	if from.jumps != nil {
		facts = append(facts, apps.Fact{Name: "warning", Value: "no digest shows whether transactions are missing " + strings.Join(from.jumps, ", or ") +
			"; make sure that the directory is the leader's and has all its files"})
	}
	return facts, from.items(add)
}

// A directory has the files of a ZooKeeper server.
type directory struct {
	snapshots, logs []file
	epoch           int64 // of the last election; 0 for a standalone server
}

type file struct {
	path string
	zxid int64 // the last one before a snapshot began, or the first one in a log
}

// list adds the files of a dataDir, a dataLogDir, or their directory version-2.
func (f *directory) list(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("want ZooKeeper's directory, with snapshots and transaction logs: %w", err)
	}
	for _, e := range entries {
		path, parts := filepath.Join(dir, e.Name()), strings.Split(e.Name()+".", ".")
		switch zxid, unnumbered := strconv.ParseInt(parts[1], 16, 64); {
		case e.Name() == "version-2":
			err = f.list(path)
		case e.Name() == "currentEpoch":
			err = parseFile(path, func(text []byte) (err error) {
				f.epoch, err = strconv.ParseInt(string(bytes.TrimSpace(text)), 10, 32)
				return err
			})
		case unnumbered != nil:
		case parts[0] == "snapshot":
			f.snapshots = append(f.snapshots, file{path, zxid})
		case parts[0] == "log":
			f.logs = append(f.logs, file{path, zxid})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// read returns the state after the newest snapshot and all later transactions.
func (f *directory) read(ctx context.Context) (*source, error) {
	if len(f.snapshots) == 0 || len(f.logs) == 0 {
		return nil, fmt.Errorf("found %d snapshots and %d transaction logs, and need both: name dataDir, and also dataLogDir if zoo.cfg has it", len(f.snapshots), len(f.logs))
	}
	byZxid := func(a, b file) int { return cmp.Compare(a.zxid, b.zxid) }
	newest := slices.MaxFunc(f.snapshots, byZxid)
	s := newSource(newest.zxid)
	if err := parseFile(newest.path, s.readSnapshot); err != nil {
		return nil, fmt.Errorf("%w; if the server was stopped while it wrote this snapshot, move the file away", err)
	}
	slices.SortFunc(f.logs, byZxid)
	for i, log := range f.logs {
		if i+1 < len(f.logs) && f.logs[i+1].zxid <= newest.zxid+1 {
			continue
		}
		if err := cmp.Or(ctx.Err(), parseFile(log.path, s.readLog)); err != nil {
			return nil, err
		}
	}
	if err := s.checkJumps(); err != nil {
		return nil, err
	}
	if elected := f.epoch << 32; elected > s.zxid { // clients see this zxid after an election
		s.jump(elected)
	}
	return s, nil
}

// parseFile gives the uncompressed content of a file to parse, whose error is damage.
func parseFile(path string, parse func(text []byte) error) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	switch filepath.Ext(path) {
	case ".snappy":
		text, err = xerial.Decode(text)
	case ".gz":
		var r io.Reader
		if r, err = gzip.NewReader(bytes.NewReader(text)); err == nil {
			text, err = io.ReadAll(r)
		}
	}
	if err == nil {
		err = parse(text)
	}
	if err != nil {
		return fmt.Errorf("%w: %s: %w", consensus.ErrCorrupt, path, err)
	}
	return nil
}

// countQuotas computes the use of each quota in a checked source, because no transaction has it.
func (s *source) countQuotas() {
	t := transaction{tree: newTree()}
	for _, path := range s.paths() {
		t.add(path, s.nodes[path])
	}
	for path := range t.nodes {
		t.countAll(path)
	}
}

// paths leaves out the configuration, which would send clients to the old servers.
func (s *source) paths() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s.nodes)), func(path string) bool { return path == ConfigNode })
}

func (s *source) items(visit func(item []byte) error) error {
	if err := visit(binary.BigEndian.AppendUint64([]byte{itemZxid}, uint64(s.zxid))); err != nil {
		return err
	}
	for _, id := range slices.Sorted(maps.Keys(s.timeouts)) {
		w, secret := jute.Writer{itemSession}, SecretOf(passwordOf(id))
		w.Long(id)
		w.Int(s.timeouts[id])
		if err := visit(append(w, secret[:]...)); err != nil {
			return err
		}
	}
	for _, path := range s.paths() {
		w := jute.Writer{itemNode}
		w.String(path)
		if err := visit(append(w, s.nodes[path].encode()...)); errors.Is(err, consensus.ErrTooLarge) {
			return fmt.Errorf("node %.200q: %w", path, err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// passwordOf returns the password of a session of ZooKeeper, which no file has. ZooKeeper draws it
// from java.util.Random, seeded with the id and a constant (ZooKeeperServer.generatePasswd).
func passwordOf(session int64) (password []byte) {
	const constant, multiplier, increment = 0xB3415C00, 0x5DEECE66D, 0xB
	for state := uint64(session) ^ constant ^ multiplier; len(password) < 16; {
		state = state*multiplier + increment
		password = binary.LittleEndian.AppendUint32(password, uint32(state>>16))
	}
	return password
}
