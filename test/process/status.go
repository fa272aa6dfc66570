package process

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// Log returns a client of the node's log, which the caller should close. It has no token, so in a
// network with the application access, it and the methods below have the rights of anonymous.
func (r *Replica) Log() logapi.Client {
	opts := jsonrpc.ClientOptions{Timeout: testenv.Timeout}
	if r.Host != nil {
		opts.Dial = r.Host.DialContext
	}
	return logapi.NewClient(r.HTTP, opts)
}

// TryStatus returns the state of the log on the node. It gives up after two seconds, because the node
// may be paused.
func (r *Replica) TryStatus() (logapi.Status, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	log := r.Log()
	defer log.Close()
	return log.Status(ctx)
}

// Status returns the state of the log on the node, as soon as the node answers.
func (r *Replica) Status() logapi.Status {
	r.cluster.T.Helper()
	return r.Await("answers", func(logapi.Status) bool { return true })
}

// Await waits until the node's status meets a condition, and returns that status. what completes a
// sentence that begins with the node's name.
func (r *Replica) Await(what string, ok func(logapi.Status) bool) (s logapi.Status) {
	r.cluster.T.Helper()
	testenv.Retry(r.cluster.T, r.Name+" "+what, func() (err error) {
		if s, err = r.TryStatus(); err == nil && !ok(s) {
			err = fmt.Errorf("its status is %+v", s)
		}
		return err
	})
	return s
}

// Last returns the LSN of the last entry that the node knows.
func (r *Replica) Last() consensus.LSN {
	r.cluster.T.Helper()
	return consensus.LSN(r.Status().Tail) - 1
}

// Reach waits until all applications of the node have applied the log up to an LSN. After a write at
// the node a, b.Reach(a.Last()) makes the write visible to local reads at b.
func (r *Replica) Reach(lsn consensus.LSN) {
	r.cluster.T.Helper()
	r.Await(fmt.Sprint("applies lsn ", lsn), func(s logapi.Status) bool {
		reached := consensus.LSN(s.Tail) > lsn
		for _, app := range s.Apps {
			reached = reached && consensus.LSN(app.Applied) >= lsn && app.Problem == ""
		}
		return reached
	})
}

// Leader waits until one of the nodes leads, and returns it. Under CometBFT, that is the next proposer.
// A leader that is cut off may still claim to lead, so name only the others then.
func (c *Cluster) Leader(among ...*Replica) (leader *Replica) {
	c.T.Helper()
	testenv.Eventually(c.T, "a node leads", func() bool {
		for _, leader = range c.orAll(among) {
			if s, err := leader.TryStatus(); err == nil && s.Role != "observes" && s.Loglet.Leads {
				return true
			}
		}
		return false
	})
	return leader
}

// Agree waits until the nodes have applied every entry that one of them knows, and have the same head
// block if there is a chain. Their logs must have the same digest at the last of these entries. It
// returns the status of the first node. Stop the load before, or the heads may never meet.
//
// Agree compares no state hashes of other applications than the chain, because a running node does not
// report them. [Cluster.Verify] returns them.
func (c *Cluster) Agree(nodes ...*Replica) (first logapi.Status) {
	c.T.Helper()
	nodes = c.orAll(nodes)
	var last consensus.LSN
	for _, r := range nodes {
		last = max(last, r.Last())
	}
	digests := make(map[string][]string)
	for _, r := range nodes {
		r.Reach(last)
		log := r.Log()
		entries, err := log.Read(c.T.Context(), last, last+1)
		if log.Close(); err == nil {
			digest := fmt.Sprintf("%x", []byte(entries[0].Digest))
			digests[digest] = append(digests[digest], r.Name)
		} else if consensus.LSN(r.Status().Trimmed) < last { // a snapshot may have replaced the entry
			require.NoError(c.T, err, r.Name)
		}
	}
	require.LessOrEqual(c.T, len(digests), 1, "the logs differ at lsn %d: %v", last, digests)
	testenv.Retry(c.T, "the nodes have the same head", func() error {
		first = nodes[0].Status()
		for _, r := range nodes[1:] {
			if s := r.Status(); !bytes.Equal(s.HeadHash, first.HeadHash) {
				return fmt.Errorf("%s has %x, and %s has %x", r.Name, []byte(s.HeadHash), nodes[0].Name, []byte(first.HeadHash))
			}
		}
		return nil
	})
	return first
}

// Page returns the body of a path on the node's port for operators, such as /readyz, with any status.
func (r *Replica) Page(path string) string {
	r.cluster.T.Helper()
	return page(r.cluster.T, r.Host, "http://"+r.Address(testnet.PortMetrics)+path)
}

// Page is [Replica.Page] for a log server.
func (s *Server) Page(path string) string {
	s.cluster.T.Helper()
	return page(s.cluster.T, s.Host, strings.TrimSuffix(s.Metrics, "/metrics")+path)
}

// Metric returns the value of a metric that must exist. The name has its labels as /metrics prints them.
func (r *Replica) Metric(name string) float64 {
	r.cluster.T.Helper()
	return metric(r.cluster.T, r.Page("/metrics"), name)
}

// Metric is [Replica.Metric] for a log server.
func (s *Server) Metric(name string) float64 {
	s.cluster.T.Helper()
	return metric(s.cluster.T, s.Page("/metrics"), name)
}

func page(t testing.TB, host Host, url string) string {
	t.Helper()
	transport := &http.Transport{DisableKeepAlives: true}
	if host != nil {
		transport.DialContext = host.DialContext
	}
	answer, err := (&http.Client{Transport: transport, Timeout: testenv.Timeout}).Get(url)
	require.NoError(t, err)
	body, err := io.ReadAll(answer.Body)
	require.NoError(t, errors.Join(err, answer.Body.Close()))
	return string(body)
}

func metric(t testing.TB, page, name string) float64 {
	t.Helper()
	_, rest, found := strings.Cut(page, "\n"+name+" ")
	require.True(t, found, "no metric %s", name)
	text, _, _ := strings.Cut(rest, "\n")
	value, err := strconv.ParseFloat(text, 64)
	require.NoError(t, err)
	return value
}
