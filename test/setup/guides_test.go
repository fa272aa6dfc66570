package setup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/guide"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestTutorial follows docs/tutorial.md with the real clients.
func TestTutorial(t *testing.T) {
	testenv.Shard(t, "operations")
	testenv.Need(t, "curl")
	testenv.Need(t, "etcdctl")
	guide.Follow(t, "docs/tutorial.md", searchPath(t))
}

// TestAtomicGuide follows docs/atomic.md: a commit, a refusal, and a crash at the worst moment.
func TestAtomicGuide(t *testing.T) {
	testenv.Shard(t, "operations")
	testenv.Need(t, "kcat")
	testenv.Need(t, "psql")
	testenv.Postgres(t, "postgres")
	guide.Follow(t, "docs/atomic.md", searchPath(t))
}

// TestReceiptsGuide follows docs/receipts.md: a document, a row, a payment and a balance are proven without a node.
func TestReceiptsGuide(t *testing.T) {
	testenv.Shard(t, "notary")
	testenv.Need(t, "psql")
	testenv.Postgres(t, "postgres")
	guide.Follow(t, "docs/receipts.md", searchPath(t))
}

// TestPrivateDataGuide follows docs/private-data.md: a private row commits with a payment, and gets a public proof.
func TestPrivateDataGuide(t *testing.T) {
	testenv.Shard(t, "children")
	testenv.Need(t, "psql")
	testenv.Postgres(t, "postgres")
	guide.Follow(t, "docs/private-data.md", searchPath(t))
}

// TestIndexerGuide follows docs/indexer.md: an old and a new event fire a trigger.
func TestIndexerGuide(t *testing.T) {
	testenv.Shard(t, "indexer")
	testenv.Need(t, "psql")
	testenv.Postgres(t, "postgres")
	guide.Follow(t, "docs/indexer.md", searchPath(t))
}

// TestFirstService follows docs/first-service.md. In Java and in Python, eight threads place 80 orders
// through a revert and a takeover, and 79 have exactly one row, event and message. The page installs
// its own libraries, so the test needs Maven Central and PyPI.
func TestFirstService(t *testing.T) {
	testenv.Shard(t, "first-service")
	for _, program := range []string{"psql", "jq", "java", "keytool", "mvn", "python3"} {
		testenv.Need(t, program)
	}
	testenv.Postgres(t, "postgres")
	root := filepath.Join(process.Bin(t, ".."), "test")
	guide.Follow(t, "docs/first-service.md",
		searchPath(t)+":"+filepath.Join(root, "clients/node_modules/.bin"),            // solcjs
		"PIP_CONSTRAINT="+filepath.Join(root, "enterprise/programs/requirements.txt")) // pins what web3.py needs
}

// searchPath returns the variable PATH with ledgerd and Foundry's cast.
func searchPath(t *testing.T) string {
	casts, _ := filepath.Glob(filepath.Join(process.Bin(t, ".."), "test/clients/node_modules/@foundry-rs/cast-*/bin"))
	if len(casts) == 0 {
		testenv.Missing(t, "cast: run `make client-programs`")
	}
	bin := t.TempDir()
	require.NoError(t, os.Symlink(process.Binary(t), filepath.Join(bin, "ledgerd")))
	return "PATH=" + strings.Join([]string{bin, casts[0], os.Getenv("PATH")}, ":")
}

// TestApplicationsGuide builds, runs and tests the two programs of docs/applications.md, as printed.
func TestApplicationsGuide(t *testing.T) {
	testenv.Shard(t, "operations")
	testenv.Need(t, "curl")
	guide.Follow(t, "docs/applications.md", "CLONE="+process.Bin(t, ".."))
}
