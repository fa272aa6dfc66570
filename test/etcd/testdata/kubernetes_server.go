// Package testserver starts a ledgerd for each storage test of the Kubernetes API server. `make
// kubernetes` replaces the file test_server.go of k8s.io/apiserver/pkg/storage/etcd3/testserver,
// which starts etcds, with this one.
package testserver

import (
	"bufio"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest"
	storagetesting "k8s.io/apiserver/pkg/storage/testing"
)

// NewTestConfig returns the configuration that a test may change.
func NewTestConfig(testing.TB) *embed.Config { return embed.NewConfig() }

// RunEtcd starts a ledgerd with an empty store and returns a client. Of the configuration, it uses
// the interval of progress notifications.
func RunEtcd(t testing.TB, cfg *embed.Config) *kubernetes.Client {
	t.Helper()
	cmd := exec.Command(os.Getenv("LEDGERD_BIN"), "dev", "--datadir", t.TempDir(), "--http", "127.0.0.1:0", "--kv", "127.0.0.1:0")
	cmd.Env = os.Environ()
	if cfg != nil && cfg.WatchProgressNotifyInterval != 0 {
		cmd.Env = append(cmd.Env, "LEDGERD_KV_PROGRESS_INTERVAL="+cfg.WatchProgressNotifyInterval.String())
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	address := ""
	for lines := bufio.NewScanner(stdout); address == "" && lines.Scan(); {
		if strings.HasPrefix(lines.Text(), "ready ") {
			_, address, _ = strings.Cut(lines.Text(), "kv=")
			address, _, _ = strings.Cut(address, " ")
		}
	}
	if address == "" {
		t.Fatal("ledgerd ended before it was ready")
	}
	client, err := kubernetes.New(clientv3.Config{
		Endpoints:   []string{address},
		DialTimeout: 10 * time.Second,
		Logger:      zaptest.NewLogger(t, zaptest.Level(zapcore.ErrorLevel)).Named("etcd-client"),
	})
	if err != nil {
		t.Fatal(err)
	}
	recorder := storagetesting.NewKubernetesRecorder(client.Kubernetes)
	client.KV = storagetesting.NewKVRecorder(client.KV, recorder)
	client.Kubernetes = recorder
	return client
}
