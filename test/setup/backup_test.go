package setup

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// TestBackupGuide runs each command of docs/backup.md.
func TestBackupGuide(t *testing.T) {
	testenv.Shard(t, "operations")
	r := openRunbook(t, "docs/backup.md", 4)
	r.follow("Make a backup", 0)
	r.backUp("abcd")
	r.write("first-key", "abcd")
	require.Contains(t, r.ends(2, "b$ ledgerd backup verify --home node --from "+r.places['a']), "another key")
	r.follow("Rotate the key", 0)
	r.write("second-key", "a")
	r.follow("An offline recipient", 0)
	r.write("third-key", "abcd")
	r.follow("An offline recipient", 1)
	require.Contains(t, r.follow("What the backup keeps", 0), "retain = 168h")
	r.await("a$ ledgerd doctor --home node", "(?s)(ok +backup.*){4}")
	require.Contains(t, r.follow("Check it", 1, 0), "proven by")
	r.follow("Take one snapshot", 0)

	steps := r.block("Look at a copy", 0)
	r.do(steps[:len(steps)-1]...)
	look := r.launch(steps[len(steps)-1])
	r.await("a$ ledgerd clients list --home look", "third-key")
	look.Terminate(t)

	r.loseDisks("d")
	r.follow("Restore one node", 0)
	r.serves("d", "third-key")

	r.fromFourBackups()
	r.fromOneBackup()
	r.fromSharedPlace()
}

func (r *runbook) fromFourBackups() {
	r.write("in-four", "abcd")
	r.halt("d")
	r.write("in-three", "abc")
	r.loseDisks("abcd")
	lowest, highest := r.backupEnd('d'), r.backupEnd('a')
	require.Less(r.t, lowest, highest)
	r.lsn = strconv.Itoa(lowest)
	require.Regexp(r.t, `(?s)after lsn `+r.lsn+`, which was written at 20\d\d-.* ago.*not checked\) "`+strconv.Itoa(highest-lowest)+` entries .* the writes of \d.*no change`,
		r.follow("Restore the network", 0, 1))
	require.Contains(r.t, r.ends(2, "b$ ledgerd restore --home node --recovery 0123456789abcdef"), "--request and --sig")
	r.follow("From four backups", 0)
	require.NotContains(r.t, r.serves("dcba", "in-four"), "in-three")
	r.write("after-four", "abcd")
}

// fromOneBackup has only the offline key of that backup. Afterwards, all members share a new place.
func (r *runbook) fromOneBackup() {
	r.halt("d")
	r.write("in-one", "a")
	r.loseDisks("abcd")
	r.erase("abcd", "recovery*")
	require.NoError(r.t, os.Rename(r.safe+"/offline.key", r.file('a', "backup.key")))
	r.follow("Restore the network", 1)
	require.Contains(r.t, r.ends(2, "d$ ledgerd restore --home node --request recovery.json"), "backup export")
	r.follow("From one backup", 0)
	for _, host := range []byte("bcd") {
		require.NoError(r.t, os.RemoveAll(r.places[host]))
		require.NoError(r.t, os.CopyFS(filepath.Join(r.dirs[host-'a'], "export"), os.DirFS(filepath.Join(r.dirs[0], "export"))))
	}
	require.NoDirExists(r.t, filepath.Join(r.dirs[0], "export/keys"))
	r.ends(2, "b$ ledgerd backup verify --from export")
	r.ends(2, "b$ ledgerd backup verify --backup-key node/transfer.key --from "+r.places['a'])
	steps := r.block("From one backup", 1)
	require.NoError(r.t, os.Rename(r.file('a', "backup.key"), r.file('a', "fetched.key")))
	require.Contains(r.t, r.do(steps[0]+" --backup-key node/fetched.key"), "needs a new key")
	r.do(steps[1 : len(steps)-1]...)

	r.erase("abcd", "node/backup.key")
	for _, host := range []byte("abcd") {
		r.configure(host, r.places[host], r.safe)
		require.NoError(r.t, os.Link(r.file('b', "transfer.key"), r.file(host, "backup.key")))
	}
	r.do(steps[len(steps)-1])
	r.serves("abcd", "in-one")
}

func (r *runbook) fromSharedPlace() {
	r.write("in-shared", "a")
	r.loseDisks("abcd")
	r.erase("abcd", "recovery*")
	r.follow("Restore the network", 1)
	r.follow("From a shared place", 0)
	r.write("at-last", "")
	require.Contains(r.t, r.serves("abcd", "at-last"), "in-shared")
}
