package history

import (
	"cmp"
	"context"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus/wait"
	"ledgerd/test/hosts"
	"ledgerd/test/process"
)

// A bucket is SeaweedFS behind a proxy that delays, counts and fails requests.
type bucket struct {
	place     hosts.Host   // with the proxy's address
	delay     atomic.Int64 // of each request, in nanoseconds
	away      atomic.Bool  // each request fails
	fileReads atomic.Int64 // requests that read a closed file
	files     sync.Map     // their paths
}

func newBucket(t *testing.T) *bucket {
	b := &bucket{place: *hosts.Bucket(t)}
	address, err := url.Parse(b.place.Address)
	require.NoError(t, err)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: address.Scheme, Host: address.Host}) // it keeps the signed Host
	proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/files/") {
			b.fileReads.Add(1)
			b.files.Store(r.URL.Path, true)
		}
		if b.away.Load() || wait.Sleep(r.Context(), time.Duration(b.delay.Load())) != nil {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	b.place.Address = server.URL + address.Path + "-backup"
	return b
}

// evictInto makes the bucket a node's backup, into which it evicts an application's files. The node does not scrub
// the backup, so that only clients cause reads.
func (b *bucket) evictInto(t *testing.T, r *process.Replica, app string) {
	b.place.Admit(t, r.Home)
	r.Env = append(r.Env, "LEDGERD_BACKUP_URL="+b.place.Address, "LEDGERD_BACKUP_EVICT="+app, "LEDGERD_BACKUP_SCRUB_PER_DAY=0B")
}

// download reads each closed file that a node has read, one after the other. It has the delay, but not the proxy's cost.
func (b *bucket) download(ctx context.Context) error {
	for path := range b.files.Range {
		_, err := b.place.Servers.(*hosts.BucketServers).Request(http.MethodGet, strings.TrimPrefix(path.(string), "/log"))
		if err = cmp.Or(err, wait.Sleep(ctx, time.Duration(b.delay.Load()))); err != nil {
			return err
		}
	}
	return nil
}
