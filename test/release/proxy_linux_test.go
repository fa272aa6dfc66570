package release

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gorilla/websocket"
	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestProxy puts deploy/nginx before a node with named clients.
func TestProxy(t *testing.T) {
	nginx, binary, dir := testenv.Need(t, "/usr/sbin/nginx"), process.Binary(t), t.TempDir()
	rpc, public := testenv.FreeAddress(t), testenv.FreeAddress(t)
	s := shell{T: t, dir: dir, env: []string{"LEDGERD_RPC_LISTEN=" + rpc, "LEDGERD_RPC_HOSTS=ledgerd.test", "LEDGERD_RPC_PROXIES=127.0.0.1", "LEDGERD_METRICS_LISTEN=127.0.0.1:0"}}
	s.run(binary + " init --home node --apps access")
	process.Start(t, s.command(binary, "start", "--home", "node"))
	token := "?access_token=" + s.run(binary+" clients add wallet ledger:read --home node")

	ca := testenv.NewAuthority(t)
	cert, key := ca.Issue("proxy")
	site, err := os.ReadFile("../../deploy/nginx/ledgerd.conf")
	require.NoError(t, err)
	config := "daemon off; master_process off; pid nginx.pid; error_log stderr; events {} http {\n"
	for _, kind := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
		config += kind + "_temp_path tmp;\n"
	}
	config += strings.NewReplacer("443", public, "127.0.0.1:8545", rpc, "/etc/ssl/ledgerd.pem", cert, "/etc/ssl/ledgerd.key", key).Replace(string(site)) + "}"
	require.NoError(t, os.WriteFile(filepath.Join(dir, "nginx.conf"), []byte(config), 0o600))
	process.Launch(t, nil, exec.Command(nginx, "-p", dir, "-e", "stderr", "-c", "nginx.conf"))

	const call = `{"jsonrpc":"2.0","id":1,"method":"eth_chainId"}`
	client := http.Client{Timeout: testenv.Timeout, Transport: &http.Transport{TLSClientConfig: ca.Client("")}}
	ask := func(method, host, path, body string) (answer *http.Response) {
		testenv.Retry(t, "the proxy", func() error {
			r, err := http.NewRequest(method, "https://"+public+path, strings.NewReader(body))
			require.NoError(t, err)
			r.Host, r.Header = host, http.Header{"Content-Type": {"application/json"}}
			answer, err = client.Do(r)
			return err
		})
		t.Cleanup(func() { answer.Body.Close() })
		return answer
	}
	require.Equal(t, http.StatusUnauthorized, ask("POST", "ledgerd.test", "/", call).StatusCode)
	require.Equal(t, http.StatusForbidden, ask("POST", "other.test", "/"+token, call).StatusCode)
	result := fmt.Sprintf(`"result":"%#x"`, process.ChainID)
	text, _ := io.ReadAll(ask("POST", "ledgerd.test", "/"+token, call).Body)
	require.Contains(t, string(text), result)
	line, err := bufio.NewReader(ask("GET", "ledgerd.test", "/feed/sse"+token+"&kind=block", "").Body).ReadString('\n')
	require.NoError(t, err, "the stream is not buffered")
	require.Regexp(t, `^(id|event|retry): `, line)

	dialer := websocket.Dialer{TLSClientConfig: ca.Client("")}
	socket, _, err := dialer.Dial("wss://"+public+"/"+token, http.Header{"Host": {"ledgerd.test:8443"}, "Origin": {"https://ledgerd.test:8443"}})
	require.NoError(t, err)
	defer socket.Close()
	require.NoError(t, socket.WriteMessage(websocket.TextMessage, []byte(call)))
	_, text, err = socket.ReadMessage()
	require.NoError(t, err)
	require.Contains(t, string(text), result)
}
