package hosts

import (
	"bytes"
	"cmp"
	"context"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus/hosted/bucket"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// BucketServers are the Servers of [Bucket].
type BucketServers struct {
	Secure    string // the backing store's address with TLS
	Authority *testenv.Authority

	t       testing.TB
	host    *Host
	url     string // of the bucket
	command []string
	running *process.Process
}

// Bucket starts SeaweedFS, but not in the gate. The access key "reader" has the backing store's
// secret key too, but may not write.
func Bucket(t testing.TB) *Host {
	t.Helper()
	testenv.ShardOnly(t)
	weed := testenv.Need(t, filepath.Join(cmp.Or(os.Getenv("LEDGERD_CONDA"), process.Bin(t, "conda")), "bin", "weed"))
	dir, port := t.TempDir(), testenv.FreePorts(t, 9)
	keys := filepath.Join(dir, "s3.json")
	require.NoError(t, os.WriteFile(keys, fmt.Appendf(nil, `{"identities": [
		{"name": "writer", "credentials": [{"accessKey": %q, "secretKey": %q}], "actions": ["Admin", "Read", "List", "Write"]},
		{"name": "reader", "credentials": [{"accessKey": "reader", "secretKey": %[2]q}], "actions": ["Read", "List"]}]}`, user, password), 0o600))
	s := &BucketServers{t: t, Authority: testenv.NewAuthority(t),
		url: fmt.Sprintf("http://127.0.0.1:%d/log", port), Secure: fmt.Sprintf("https://127.0.0.1:%d/log/ledgerd", port+1)}
	cert, key := s.Authority.Issue("bucket")
	s.command = []string{weed, "-logtostderr", "server", "-dir=" + dir, "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false",
		"-master.volumeSizeLimitMB=1024", "-volume.max=64", "-volume.minFreeSpace=0",
		"-s3", "-s3.config=" + keys, "-s3.cert.file=" + cert, "-s3.key.file=" + key, "-s3.port.iceberg=0"}
	for i, name := range []string{"s3.port", "s3.port.https", "s3.port.grpc", "master.port", "master.port.grpc",
		"volume.port", "volume.port.grpc", "filer.port", "filer.port.grpc"} {
		s.command = append(s.command, fmt.Sprintf("-%s=%d", name, port+i))
	}
	s.host = newHost(bucket.Driver(), s.url+"/ledgerd", s)
	s.Restart()
	return s.host
}

// Request sends a signed request. The path follows the URL of the bucket.
func (s *BucketServers) Request(method, path string, content ...byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, s.url+path, bytes.NewReader(content))
	if err != nil {
		return nil, err
	}
	request.Close = true
	request.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")
	answer, err := http.DefaultClient.Do(signer.SignV4(*request, user, password, "", "us-east-1"))
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if answer.StatusCode >= 300 {
		return nil, fmt.Errorf("%s %s: %s: %s", method, path, answer.Status, body)
	}
	return body, err
}

// KillLeader implements Servers.
func (s *BucketServers) KillLeader() { s.running.Kill() }

// Pause implements Servers.
func (s *BucketServers) Pause() { require.NoError(s.t, s.running.Cmd.Process.Signal(syscall.SIGSTOP)) }

// Isolate implements Servers. It does nothing, because there is one server.
func (*BucketServers) Isolate() {}

// Resume implements Servers.
func (s *BucketServers) Resume() { require.NoError(s.t, s.running.Cmd.Process.Signal(syscall.SIGCONT)) }

// Restart implements Servers.
func (s *BucketServers) Restart() {
	if s.running != nil {
		s.running.Kill()
	}
	s.running = process.Launch(s.t, nil, exec.Command(s.command[0], s.command[1:]...))
	testenv.Retry(s.t, "SeaweedFS stores objects", func() error {
		_, _ = s.Request(http.MethodPut, "") // the bucket may exist
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		seq, err := s.host.Driver.Dial(ctx, s.host.Target(fmt.Sprint("ready-", time.Now().UnixNano())))
		if err != nil {
			return err
		}
		defer seq.Close()
		return cmp.Or(seq.Create(ctx), seq.Put(ctx, 0, []byte{0})) // the first put can take 20 s
	})
}

// Bytes implements Servers.
func (s *BucketServers) Bytes() (size int64) {
	for after := ""; ; {
		var page struct {
			Contents []struct {
				Key  string
				Size int64
			}
		}
		body, err := s.Request(http.MethodGet, "?list-type=2&start-after="+url.QueryEscape(after))
		require.NoError(s.t, err)
		require.NoError(s.t, xml.Unmarshal(body, &page))
		if len(page.Contents) == 0 {
			return size
		}
		for _, object := range page.Contents {
			size, after = size+object.Size, object.Key
		}
	}
}
