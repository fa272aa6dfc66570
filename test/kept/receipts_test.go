package kept

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/emitter"
)

// The files of a release's directory "receipts", beside NAME.tlog-proof and the facts in NAME.json.
const policyName, documentName = "policy", "document"

// TestReceipts: this program proves the same facts from the kept receipts. It may print further fields.
func TestReceipts(t *testing.T) {
	all, err := filepath.Glob("testdata/v*/receipts/*.tlog-proof")
	require.NoError(t, err)
	require.NotEmpty(t, all)
	for _, path := range all {
		var want, have any
		require.NoError(t, json.Unmarshal(must(os.ReadFile(strings.TrimSuffix(path, ".tlog-proof")+".json")), &want))
		require.NoError(t, json.Unmarshal([]byte(factsOf(t, path)), &have))
		requireFields(t, want, have, path)
	}
}

func requireFields(t *testing.T, want, have any, path string) {
	fields, isObject := want.(map[string]any)
	if !isObject {
		require.Equal(t, want, have, path)
	}
	for name, value := range fields {
		require.Contains(t, have, name, path)
		requireFields(t, value, have.(map[string]any)[name], path+" "+name)
	}
}

func factsOf(t *testing.T, path string) string {
	dir := filepath.Dir(path)
	args := []string{"notary", "verify", path, "--json", "--policy", filepath.Join(dir, policyName)}
	if filepath.Base(path) == documentName+".tlog-proof" {
		args = append(args, filepath.Join(dir, documentName))
	}
	return run(t, args...)
}

// recordReceipts writes a receipt of each kind to dir. Block 1 must be from before the notary.
func (c *clients) recordReceipts(dir string) {
	require.NoError(c, os.MkdirAll(dir, 0o755))
	write := func(name, text string) string {
		require.NoError(c, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
		return filepath.Join(dir, name)
	}
	notary := func(args ...string) string {
		return run(c.T, slices.Concat([]string{"notary"}, args, []string{"--rpc", c.node.URL})...)
	}
	write(policyName, notary("policy"))
	emitting := c.send(c.call(nil, emitter.Code)).ContractAddress
	storing := c.send(c.call(nil, common.FromHex("602a600155"))).ContractAddress
	for name, args := range map[string][]string{
		documentName: {"add", write(documentName, "Alice sells Bob 40 tons of wheat.\n")},
		"statement":  {"add", "--hash", strings.Repeat("ab", 32)},
		"mark":       {"receipt", "--leaf", "0"},
		"events":     {"receipt", "--tx", c.send(c.call(&emitting, emitter.Input(1, 3))).TxHash.Hex()},
		"reverted":   {"receipt", "--tx", c.send(c.call(nil, common.FromHex("60006000fd"))).TxHash.Hex()},
		"slots":      {"receipt", "--account", storing.Hex(), "--slot", "1", "--slot", "2"},
		"absent":     {"receipt", "--account", common.Address{0xab}.Hex()},
		"old-block":  {"receipt", "--block", "1"},
	} {
		write(name+".json", factsOf(c.T, write(name+".tlog-proof", notary(args...))))
	}
}
