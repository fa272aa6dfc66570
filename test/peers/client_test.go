package peers

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// A client has one connection that it keeps open. It does little besides HTTP, because it shares
// the cores with the server.
type client struct {
	url  string
	http http.Client
}

func newClient(url string) *client {
	return &client{url: url, http: http.Client{Transport: &http.Transport{DisableCompression: true}, Timeout: testenv.Timeout}}
}

// post sends a request, or a batch of requests, and returns the answer.
func (c *client) post(body []byte) ([]byte, error) {
	answer, err := c.http.Post(c.url, "application/json", bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err == nil && bytes.Contains(text, []byte(`"error"`)) {
		err = fmt.Errorf("%.300s", text)
	}
	return text, err
}

// request returns the text of a call. params are marshalled.
func request(method string, params ...any) []byte {
	text, err := json.Marshal(map[string]any{"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
	if err != nil {
		panic(err)
	}
	return text
}

// batch joins requests to one.
func batch(requests [][]byte) []byte {
	return append(append([]byte("["), bytes.Join(requests, []byte(","))...), ']')
}

// await waits for the receipt of a transaction, which must have succeeded.
func (s *server) await(t testing.TB, c *gethrpc.Client, hash common.Hash) {
	t.Helper()
	var receipt *types.Receipt
	require.Eventually(t, func() bool {
		_ = c.Call(&receipt, "eth_getTransactionReceipt", hash)
		return receipt != nil
	}, testenv.Timeout, 5*time.Millisecond, "%s: no receipt of %v", s.name, hash)
	require.Equal(t, types.ReceiptStatusSuccessful, receipt.Status, "%s: transaction %v failed", s.name, hash)
}

// nonce returns how many transactions of a sender are in the chain.
func (s *server) nonce(t testing.TB, c *gethrpc.Client, sender common.Address) uint64 {
	t.Helper()
	var n hexutil.Uint64
	require.NoError(t, c.Call(&n, "eth_getTransactionCount", sender, "latest"))
	return uint64(n)
}
