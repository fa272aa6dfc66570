package hosts

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"ledgerd/test/testenv"
)

// TestZooKeeperStaysSmall: three members rewrite 100 keys with values of 1 MB. The ensemble has one
// server, because each server keeps all writes in its own log for an hour or more.
func TestZooKeeperStaysSmall(t *testing.T) {
	testenv.Shard(t, "hosts")
	t.Setenv("LEDGERD_KV_AUTO_COMPACTION_MODE", "revision")
	t.Setenv("LEDGERD_KV_AUTO_COMPACTION_RETENTION", "50")
	total, h := testenv.Full(500, 5000), ZooKeeper(t, 1)
	n, value := begin(t, 3, h), make([]byte, 1_000_000)
	_, _ = rand.Read(value) // never fails
	var written atomic.Int64
	var writers errgroup.Group
	for node := range n.Nodes {
		c := n.dial(node)
		defer c.Close()
		writers.Go(func() error {
			for last := time.Now(); written.Load() < int64(total) && t.Context().Err() == nil; {
				if _, err := c.Put(t.Context(), fmt.Sprint(written.Load()%100), string(value)); err == nil {
					written.Add(1)
					last = time.Now()
				} else if time.Since(last) > testenv.Timeout {
					return err
				}
			}
			return nil
		})
	}
	ended, begun := make(chan error, 1), time.Now()
	go func() { ended <- writers.Wait() }()
	var peaks [5]int64 // in MB, in each fifth of the puts
	for tick := time.Tick(200 * time.Millisecond); len(ended) == 0; <-tick {
		fifth := min(int(written.Load())*len(peaks)/total, len(peaks)-1)
		peaks[fifth] = max(peaks[fifth], h.Bytes()/1e6)
		require.LessOrEqual(t, peaks[fifth], int64(256), "MB in ZooKeeper after %d MB", written.Load())
	}
	require.NoError(t, <-ended)
	t.Logf("%d MB in %v; the most in ZooKeeper in each fifth: %v MB; at the end: %d MB",
		total, time.Since(begun).Round(time.Second), peaks, h.Bytes()/1e6)
}

// TestIdleNetworkSparesItsBucket counts the requests of three members with the default applications.
func TestIdleNetworkSparesItsBucket(t *testing.T) {
	testenv.Shard(t, "hosts")
	const members, idle = 3, 40 * time.Second // two periods of a member's check of the backing store
	h := Bucket(t)
	store, err := url.Parse(h.Address)
	require.NoError(t, err)
	var requests, puts atomic.Int64
	// The proxy keeps the header Host, which the signature covers.
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: store.Scheme, Host: store.Host})
	counter := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if requests.Add(1); r.Method == http.MethodPut && strings.Contains(r.URL.Path, "/frames/") {
			puts.Add(1)
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(counter.Close)
	h.Address = counter.URL + store.Path

	n := newNetwork(t, members, append(h.Flags(), "--chain=true")...)
	n.login(h.Address, h.User, h.Password)
	n.Start()
	n.write(0, 5)
	n.verify(2)
	require.NotZero(t, puts.Swap(0))
	requests.Store(0)
	begun := time.Now()
	time.Sleep(idle) // part of the scenario
	rate := float64(requests.Load()) / members / time.Since(begun).Seconds()
	t.Logf("%.2f requests a second for each member", rate)
	require.Zero(t, puts.Load(), "an idle network has appended")
	require.LessOrEqual(t, rate, 1.0)
}
