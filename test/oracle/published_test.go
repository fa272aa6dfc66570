package oracle

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/stretchr/testify/require"
)

// blobRefused is the answer to a transaction with blobs, which we refuse.
var blobRefused = regexp.MustCompile(`(?m)^<< .*$`)

// TestPublished: the answers on the chain of execution-apis equal those that it publishes.
// testdata/published is a sample of its directory tests/ (CC0-1.0).
func TestPublished(t *testing.T) {
	const dir = "testdata/published"
	text, err := os.ReadFile(filepath.Join(dir, "genesis.json"))
	require.NoError(t, err)
	var g core.Genesis
	require.NoError(t, json.Unmarshal(text, &g))
	url := startLedgerd(t, &g, readChain(t, filepath.Join(dir, "chain.rlp")))
	files, err := filepath.Glob(filepath.Join(dir, "*", "*.io"))
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".io"), func(t *testing.T) {
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			if strings.HasSuffix(file, "send-blob-tx.io") { // a ledger has no blobs
				text = blobRefused.ReplaceAll(text, []byte(`<< {"jsonrpc":"2.0","id":1,"error":{"code":-32000}}`))
			}
			var request string
			for line := range strings.Lines(string(text)) {
				if rest, ok := strings.CutPrefix(line, ">> "); ok {
					request = rest
				}
				want, ok := strings.CutPrefix(line, "<< ")
				if !ok {
					continue
				}
				resp, err := http.Post(url, "application/json", strings.NewReader(request))
				require.NoError(t, err)
				got, err := io.ReadAll(resp.Body)
				resp.Body.Close()
				require.NoError(t, err)
				if strings.Contains(string(text), "speconly:") {
					want, got = form(t, []byte(want)), []byte(form(t, got))
				}
				require.JSONEq(t, withoutErrorText(t, []byte(want)), withoutErrorText(t, got))
			}
		})
	}
}

// readChain reads blocks in the format of geth's export.
func readChain(t testing.TB, file string) (blocks []*types.Block) {
	t.Helper()
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	for s := rlp.NewStream(bytes.NewReader(text), 0); ; {
		b := new(types.Block)
		if err := s.Decode(b); errors.Is(err, io.EOF) {
			return blocks
		} else {
			require.NoError(t, err)
		}
		blocks = append(blocks, b)
	}
}

// form returns whether an answer is a result or an error. Exchanges that are marked speconly have
// other values on each client.
func form(t *testing.T, answer []byte) string {
	t.Helper()
	var fields map[string]json.RawMessage
	require.NoError(t, json.Unmarshal(answer, &fields))
	_, failed := fields["error"]
	text, err := json.Marshal(map[string]bool{"failed": failed})
	require.NoError(t, err)
	return string(text)
}

// withoutErrorText removes the text of an error, which each client chooses.
func withoutErrorText(t *testing.T, answer []byte) string {
	t.Helper()
	var fields map[string]any
	require.NoError(t, json.Unmarshal(answer, &fields))
	if e, ok := fields["error"].(map[string]any); ok {
		delete(e, "message")
	}
	text, err := json.Marshal(fields)
	require.NoError(t, err)
	return string(text)
}
