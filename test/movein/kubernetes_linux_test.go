package movein

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
	"ledgerd/test/internal/guide"
	"ledgerd/test/testenv"
)

// The name and the value of each secret contain this word.
const word = "tangerine"

// kubernetesFlags returns the beginning of a command of kubectl, and the flags of its API server.
func (s *site) kubernetesFlags() (kubectl, flags string) {
	ca := testenv.NewAuthority(s)
	cert, key := ca.Issue("server")
	port := testenv.FreePorts(s, 1)
	flags = fmt.Sprintf(" --bind-address 127.0.0.1 --secure-port %d --tls-cert-file %s --tls-private-key-file %s --token-auth-file tokens --authorization-mode RBAC"+
		" --service-account-issuer test --service-account-key-file %[2]s --service-account-signing-key-file %[3]s --service-cluster-ip-range 10.96.0.0/24"+
		" --advertise-address 192.0.2.1", port, cert, key)
	kubectl = fmt.Sprintf("kubectl --server https://127.0.0.1:%d --certificate-authority %s --token test --request-timeout 30s ", port, ca.File)
	s.run("echo test,admin,1,system:masters > tokens")
	return kubectl, flags
}

// TestKubernetes: all objects keep their resource versions, a watch resumes, and the API server
// survives the loss of a member. A wallet learns nothing about the secrets.
func TestKubernetes(t *testing.T) {
	testenv.Shard(t, "operations")
	s := newSite(t, "kube-apiserver", "kubectl")
	testenv.Need(t, "etcdctl")
	kubectl, flags := s.kubernetesFlags()
	old, objects := "http://"+testenv.FreeAddress(t), kubectl+"get secrets,configmaps,deployments,namespaces,clusterroles -o yaml"

	etcd := s.start(fmt.Sprintf("%s --listen-client-urls %s --advertise-client-urls %[2]s --listen-peer-urls http://%s", testenv.Need(t, "etcd"), old, testenv.FreeAddress(t)))
	server := s.start("kube-apiserver --etcd-servers " + old + flags)
	s.await(kubectl + "get --raw /readyz")
	s.await(kubectl + "create secret generic old-" + word + " --from-literal k=" + word)
	s.run(kubectl + "create deployment web --image web")
	version := s.run(kubectl + "create configmap first -o jsonpath={.metadata.resourceVersion}")
	s.run(kubectl + "create configmap missed")
	before := s.run(objects)
	server.Kill()

	s.found("kv")
	steps := guide.Blocks(t, "docs/kv.md", "Kubernetes")
	s.Log(s.run(strings.ReplaceAll(steps[0], "OLD", old)))
	etcd.Kill()
	s.start(steps[1] + flags + " --watch-cache-sizes configmaps#0") // a new cache has no history
	s.await(kubectl + "get --raw /readyz")
	require.Equal(t, before, s.run(objects))
	s.run(kubectl + "create secret generic new-" + word + " --from-literal k=" + word)
	watch := s.start(kubectl + "get --request-timeout 0 --raw '/api/v1/namespaces/default/configmaps?watch=1&resourceVersion=" + version + "'")
	s.checkWallet()

	s.nodes[0].Kill()
	s.await(kubectl + "scale deployment web --replicas 3")
	s.await(kubectl + "label --overwrite configmap first after=failure")
	testenv.Eventually(t, "the watch has the events of both stores", func() bool {
		return strings.Contains(watch.Stderr(), `"missed"`) && strings.Contains(watch.Stderr(), `"after":"failure"`)
	})
}

// checkWallet looks for the secrets with a wallet's token. An auditor's token proves that each search
// can find them.
func (s *site) checkWallet() {
	wallet := s.run("ledgerd clients add wallet ledger:write log:read --home node")
	auditor := s.run("ledgerd clients add auditor kv:read kv:raw log:read --home node")
	require.False(s, strings.Contains(s.wholeLog(wallet), word))
	for _, name := range []string{"old-", "new-"} {
		require.True(s, strings.Contains(s.wholeLog(auditor), name+word))
	}
	s.refuses("ledgerd kv import snapshot.db --rpc https://10.0.0.1:8545 --tls-ca network.crt --token "+wallet, "lacks the right kv:admin")

	etcdctl := "etcdctl --endpoints https://10.0.0.1:2379 --cacert network.crt --dial-timeout 60s --command-timeout 60s "
	require.Contains(s, s.run(etcdctl+"--user auditor:"+auditor+" get --prefix /registry/secrets"), word)
	for _, request := range []string{"get --prefix /", "get --prefix --keys-only /", "watch --prefix --rev 1 /", "snapshot save stolen.db"} {
		out, err := s.try(etcdctl + "--user wallet:" + wallet + " " + request)
		require.Error(s, err, request)
		require.NotContains(s, out, word)
	}
	for token, finds := range map[string]bool{auditor: true, wallet: false, "": false} {
		r, err := http.NewRequest(http.MethodPost, "https://"+s.prefix+"1:2379/v3/kv/range", strings.NewReader(`{"key": "AA==", "range_end": "AA=="}`))
		require.NoError(s, err)
		r.Header.Set("Authorization", token)
		answer, err := (&http.Transport{TLSClientConfig: s.trust()}).RoundTrip(r)
		require.NoError(s, err)
		answer.Body.Close()
		require.Equal(s, finds, answer.StatusCode == http.StatusOK, answer.Status)
	}
}

func (s *site) trust() *tls.Config {
	roots := x509.NewCertPool()
	require.True(s, roots.AppendCertsFromPEM([]byte(s.run("cat network.crt"))))
	return &tls.Config{RootCAs: roots}
}

// wholeLog returns all payloads and summaries that a token gets.
func (s *site) wholeLog(token string) string {
	c := logapi.NewClient("https://"+s.prefix+"1:8545", jsonrpc.ClientOptions{TLS: s.trust(), Token: func() (string, error) { return token, nil }})
	tail, err := c.Tail(s.Context(), consensus.Consistent)
	require.NoError(s, err)
	var all strings.Builder
	for lsn := consensus.LSN(1); lsn < tail; lsn++ {
		entries, err := c.Read(s.Context(), lsn, lsn+1)
		require.NoError(s, err)
		summaries, err := c.Entries(s.Context(), lsn, lsn+1)
		require.NoError(s, err)
		if fmt.Fprint(&all, summaries); entries[0].Payload != nil {
			all.Write(*entries[0].Payload)
		}
	}
	return all.String()
}
