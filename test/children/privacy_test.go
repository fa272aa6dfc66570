package children

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/rpc/logapi"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// contains reports whether some bytes have a marker: plain, in hexadecimal, or in base64 at any offset.
func contains(data []byte, marker string) bool {
	forms := []string{marker, hex.EncodeToString([]byte(marker))}
	for offset := range 3 {
		forms = append(forms, base64.StdEncoding.EncodeToString([]byte(marker[offset:][:18])))
	}
	return slices.ContainsFunc(forms, func(form string) bool { return bytes.Contains(data, []byte(form)) })
}

// contents returns all files below a directory, each followed by what its frames of Zstandard hold.
func contents(t *testing.T, dir string) (all []byte) {
	require.NoError(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		data, err := os.ReadFile(path)
		all = append(all, data...)
		for magic := []byte{0x28, 0xb5, 0x2f, 0xfd}; bytes.Contains(data, magic); data = data[1:] {
			data = data[bytes.Index(data, magic):]
			frames, _ := zstd.NewReader(bytes.NewReader(data))
			plain, _ := io.ReadAll(frames) // as far as it goes
			all = append(all, plain...)
			frames.Close()
		}
		return err
	}))
	return all
}

// TestPrivacy: nothing that an outsider has or hears shows the data of a child. The same search finds a public marker.
func TestPrivacy(t *testing.T) {
	testenv.Shard(t, "children")
	p, backup := newParent(t, 1), t.TempDir()
	p.Env = []string{"LEDGERD_BACKUP_URL=" + backup, "LEDGERD_BACKUP_INTERVAL=50ms", "LEDGERD_APPS_EXPOSE=*"}
	c := newChild(t, started(p), 1, "kv,postgres,topics,zookeeper,notary,counter").start()
	secret, public, key := rand.Text()+"SECRET", rand.Text(), p.Keys(t)[0]
	for nonce := range uint64(2) { // the parent refuses the second commit
		_, err := commit(t.Context(), c.Nodes[0], object{
			"kv": put(secret, secret), "ledger": sign(c.Keys(t)[0], nonce, &payee, []byte(secret)), "counter": object{"name": secret},
			"topics": []object{{"topic": secret, "key": secret, "value": secret}}, "notary": []consensus.Digest{consensus.Digest([]byte(secret))},
			"zookeeper": []object{{"op": "create", "path": fmt.Sprint("/", secret, nonce), "data": secret}},
			"parent":    object{"ledger": sign(key, 0, &payee, nil), "kv": put("public", public)},
		})
		require.Equal(t, nonce == 1, err != nil, "%v", err)
	}
	postgres.Exec(t, connect(t, c.Cluster, "postgres"), fmt.Sprintf(`CREATE TABLE "%s" (v text)`, secret),
		fmt.Sprintf(`BEGIN; INSERT INTO "%s" VALUES ('%[1]s'); SELECT parent.add(sha256('%[1]s')); COMMIT`, secret))
	require.Equal(t, 2, c.compare().Matched)

	outsider := p.Nodes[0]
	var answers []byte
	for method, params := range map[string][]any{"children_getAccounts": nil, "children_getCommits": {c.status(c.Nodes[0]).Child}, "log_status": nil, "log_read": {"0x1", logapi.Quantity(outsider.Last())}} {
		answer, err := call[json.RawMessage](t.Context(), outsider, method, params...)
		require.NoError(t, err)
		answers = append(answers, answer...)
	}
	answers = fmt.Append(answers, p.Must("log", "read", "--rpc", outsider.HTTP, "--from", "1", "--limit", "0", "--json"), outsider.Page("/metrics"), outsider.Stderr())
	p.Stop()
	c.Stop()
	require.True(t, contains(contents(t, c.Dir), secret))
	for name, data := range map[string][]byte{"requests": c.lines[0].transcript(), "files": contents(t, p.Dir), "backup": contents(t, backup), "answers": answers} {
		require.True(t, contains(data, public), "the search of the %s is blind", name)
		require.False(t, contains(data, secret), name)
	}
}

// TestIdleChildren: 20 children commit with one parent, and then append nothing to it. With LEDGERD_SCALE=full they
// rest for ten minutes.
func TestIdleChildren(t *testing.T) {
	testenv.Shard(t, "children")
	p := started(process.NewCluster(t, 1, "--apps", "children,atomic,kv"))
	var all []*child
	for i := range 20 {
		all = append(all, newChild(t, p, 1, "kv", "--engine", "local").start())
		all[i].mustCommit(pair(fmt.Sprint(i)))
	}
	require.Len(t, keys(t, p.Nodes[0]), len(all))
	time.Sleep(3 * time.Second) // for the votes on the last commit
	last, rest := p.Nodes[0].Last(), testenv.Full(10*time.Second, 10*time.Minute)
	used := all[0].Nodes[0].Metric("process_cpu_seconds_total")
	time.Sleep(rest)
	used = all[0].Nodes[0].Metric("process_cpu_seconds_total") - used
	require.Equal(t, last, p.Nodes[0].Last())
	for _, c := range all {
		require.Equal(t, 1, strings.Count(string(c.lines[0].transcript()), "log_commit"))
	}
	t.Logf("an idle child with a chain has %d MiB of its own, and takes %.2f %% of a core", all[0].Nodes[0].Private()>>20, 100*used/rest.Seconds())
}
