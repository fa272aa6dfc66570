package kept

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// A kept backup has two timelines, and the digests at the end of each.
const backupArchive = "backup.tar.zst"

func restoreCopy(t *testing.T, place string, timeline int) string {
	return run(t, "restore", "--json", "--copy", "--home", filepath.Join(t.TempDir(), "copy"), "--from", place, "--timeline", fmt.Sprint(timeline))
}

// TestBackup: this program verifies each kept backup, and restores it to the digests of its time.
func TestBackup(t *testing.T) {
	t.Parallel()
	for _, release := range releases(t) {
		dir := t.TempDir()
		extract(t, filepath.Join(release, backupArchive), dir)
		place := filepath.Join(dir, "place")
		run(t, "backup", "verify", "--from", place)
		for timeline := range 2 {
			want, err := os.ReadFile(filepath.Join(dir, fmt.Sprint(timeline, ".json")))
			require.NoError(t, err)
			var was, is struct {
				LSN    uint64
				Digest string
				Apps   []struct{ Name, Digest, Problem string }
			}
			require.NoError(t, errors.Join(json.Unmarshal(want, &was), json.Unmarshal([]byte(restoreCopy(t, place, timeline)), &is)))
			require.NotEmpty(t, was.Apps)
			require.Equal(t, was, is, release)
		}
	}
}

// TestRecordBackup writes the backup of a release. It leaves out PostgreSQL, whose part of a
// snapshot is large and is kept already.
func TestRecordBackup(t *testing.T) {
	target := filepath.Join(recorded(t), backupArchive)
	require.NoFileExists(t, target)
	lockHost(t)
	dir, home := t.TempDir(), filepath.Join(t.TempDir(), "home")
	place := filepath.Join(dir, "place")
	require.NoError(t, os.Mkdir(place, 0o755))
	writeKeys(t, home)
	card := run(t, "card", "--home", home, "--name", "solo", "--host", host)
	run(t, "init", "--home", home, "--member", strings.TrimSpace(card), "--engine", "raft", "--apps", "atomic,counter,kv,topics,zookeeper")
	t.Setenv("LEDGERD_BACKUP_URL", place)
	for timeline := range 2 {
		n := start(t, home)
		testenv.Eventually(t, "the backup has a snapshot", func() bool {
			found, _ := filepath.Glob(filepath.Join(place, "*", "*", "snapshot-*"))
			return len(found) > 0
		})
		n.reconfigure(t, home, "--engine", []string{"paxos", "raft"}[timeline])
		c, name := connect(t, n), fmt.Sprint("timeline", timeline)
		c.useLedger()
		c.useTopics(name)
		c.useTree("/" + name)
		c.useKeys("/" + name)
		c.close()
		n.Terminate(t)
		require.NoError(t, os.WriteFile(filepath.Join(dir, fmt.Sprint(timeline, ".json")), []byte(restoreCopy(t, place, timeline)), 0o600))
		if timeline == 0 {
			require.NoError(t, os.RemoveAll(filepath.Join(home, "data")))
			run(t, "restore", "--home", home, "--key", filepath.Join(home, "admin.key"), "--until", "12")
		}
	}
	require.NoError(t, os.MkdirAll(filepath.Dir(target), 0o755))
	files := newArchive(t)
	files.add(t, ".", dir)
	files.write(t, target)
}
