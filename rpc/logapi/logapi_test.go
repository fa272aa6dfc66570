package logapi

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/access/accesstest"
	"ledgerd/consensus"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/listen"
)

// The tests of package rpc record the answers of all methods on a node with a chain.

// fakeLog has one segment, and nine entries of one application.
type fakeLog struct {
	SharedLog
	app string
}

var testSpec = consensus.Spec{
	Engine: "local", Params: map[string]string{"a": "b"}, Apps: map[string][]byte{"kv": []byte("{}")}, Rules: map[string]uint32{"kv": 2},
	Admins: []ed25519.PublicKey{ed25519.NewKeyFromSeed(make([]byte, 32)).Public().(ed25519.PublicKey)}, AdminNames: []string{"anna"}, Threshold: 1,
}

func (fakeLog) Segments() []consensus.Segment {
	return []consensus.Segment{{Epoch: 1, Base: 1, Spec: testSpec}}
}
func (fakeLog) Status() consensus.Status {
	return consensus.Status{Epoch: 1, Tail: 10, Loglet: consensus.LogletStatus{Leads: true, Leader: 1}}
}
func (fakeLog) Guarantees(s consensus.Spec) consensus.Guarantees { return s.Guarantees() }
func (fakeLog) Applications() []AppStatus {
	return []AppStatus{{Name: "a", Applied: 7}, {Name: "kv", Applied: 9, Err: errors.New("put secret")}}
}
func (fakeLog) Describe(string, []byte, int) ([]string, int) { return []string{"put"}, 1 }

func (l fakeLog) Read(_ context.Context, lo, hi consensus.LSN) (entries []consensus.Entry, _ error) {
	for lsn := lo; lsn < hi; lsn++ {
		entries = append(entries, consensus.Entry{LSN: lsn, Epoch: 1, Record: consensus.Record{App: l.app, Payload: []byte("secret")}})
	}
	return entries, nil
}

// fakeChain is the application "ledger".
type fakeChain struct{ Chain }

func (fakeChain) App() string                                                { return "ledger" }
func (fakeChain) Outcome(context.Context, consensus.Entry) (*Outcome, error) { return nil, nil }

// fakeSnapshots makes a snapshot for each LSN that it receives.
type fakeSnapshots chan consensus.LSN

func (s fakeSnapshots) List() []Snapshot { return []Snapshot{{LSN: 2}} }

func (fakeSnapshots) ReadAt(_ Snapshot, _ int64, p []byte) (int, error) { return len(p), nil }

func (s fakeSnapshots) Make(ctx context.Context) (Snapshot, error) {
	select {
	case lsn := <-s:
		return Snapshot{LSN: lsn}, nil
	case <-ctx.Done():
		return Snapshot{}, ctx.Err()
	}
}

func newService(t *testing.T, app string, opts Options) (*Service, Client) {
	server, err := jsonrpc.New(jsonrpc.Options{})
	require.NoError(t, err)
	return Register(server, fakeLog{app: app}, opts), Client{server.Client()}
}

func from(t *testing.T, addr string) context.Context {
	client, err := access.NewGuard(access.Options{Expose: []string{"kv"}}).Gate(access.GateOptions{Public: true}).Login(t.Context(), access.Proof{Remote: addr})
	require.NoError(t, err)
	return access.WithClient(t.Context(), client)
}

func TestWithoutAChain(t *testing.T) {
	_, c := newService(t, "kv", Options{MaxReadEntries: 3, Snapshots: make(fakeSnapshots)})
	var status map[string]any
	require.NoError(t, c.Call(t.Context(), &status, "log_status"))
	require.Equal(t, "0x7", status["applied"])
	require.NotContains(t, status, "headBlock")
	require.NotContains(t, status, "headHash")
	segments, err := c.CheckedSegments(t.Context())
	require.NoError(t, err)
	require.Equal(t, fakeLog{}.Segments(), segments)
	entries, err := c.Read(t.Context(), 2, 9)
	require.NoError(t, err)
	require.Len(t, entries, 3)
	kept, err := c.Snapshots(t.Context())
	require.NoError(t, err)
	require.Equal(t, []SnapshotInfo{{LSN: 2, Digest: new(make(Bytes, 32)), SHA256: make(Bytes, 32)}}, kept)
}

// TestPublicPortOfAnOpenNetwork: such a port grants every right but admin, and still shows neither the node's
// traffic nor the place of its backup.
func TestPublicPortOfAnOpenNetwork(t *testing.T) {
	_, c := newService(t, "kv", Options{
		Traffic: func(time.Duration) Traffic { return Traffic{} },
		Backup:  func() *Backup { return &Backup{Problem: "/mnt/backup is full"} },
	})
	for remote, trusted := range map[string]bool{"127.0.0.1:1": true, "192.0.2.1:1": false} {
		require.Equal(t, trusted, c.Call(from(t, remote), new(Traffic), "log_traffic", 60) == nil, remote)
		var b Backup
		require.NoError(t, c.Call(from(t, remote), &b, "log_backup"))
		require.Equal(t, trusted, b.Problem == "/mnt/backup is full", remote)
	}
}

// TestWhoMayReadPayloads: every client sees the content of the chain's entries and of the log's own.
// Other entries need the operator's grant and a trusted client.
func TestWhoMayReadPayloads(t *testing.T) {
	for _, tc := range []struct {
		app, remote string
		shown       bool
	}{
		{"kv", "192.0.2.1:1", false},
		{"kv", "127.0.0.1:1", true},
		{"zookeeper", "127.0.0.1:1", false},
		{"ledger", "192.0.2.1:1", true},
		{consensus.AppLog, "192.0.2.1:1", true},
	} {
		s, c := newService(t, tc.app, Options{})
		s.SetChain(fakeChain{})
		entries, err := c.Read(from(t, tc.remote), 3, 4)
		require.NoError(t, err)
		require.Equal(t, tc.shown, entries[0].Payload != nil, tc)
		require.Equal(t, !tc.shown, entries[0].Withheld, tc)
		if hash := sha256.Sum256([]byte("secret")); !tc.shown {
			require.EqualValues(t, hash[:], entries[0].PayloadHash)
		}
		summaries, err := c.Entries(from(t, tc.remote), 3, 4)
		require.NoError(t, err)
		require.Equal(t, tc.shown, len(summaries[0].Summary) > 0, tc)
	}
}

// keptSnapshot is a file of zeros.
type keptSnapshot struct {
	fakeSnapshots
	Snapshot
}

func (s keptSnapshot) List() []Snapshot { return []Snapshot{s.Snapshot} }

// TestDownload: a snapshot has the data of its applications, so it needs their payloads' rights.
func TestDownload(t *testing.T) {
	file := make([]byte, 2*snapshotPartBytes+1)
	download := func(remote string, sum consensus.Digest, apps ...string) (int, error) {
		_, c := newService(t, "kv", Options{Snapshots: keptSnapshot{Snapshot: Snapshot{LSN: 2, Size: int64(len(file)), SHA256: sum, Apps: apps}}})
		var got bytes.Buffer
		err := c.Download(from(t, remote), SnapshotInfo{Size: Quantity(len(file)), SHA256: sum[:]}, &got, func(uint64, uint64) {})
		return got.Len(), err
	}
	size, err := download("127.0.0.1:1", sha256.Sum256(file), "kv")
	require.NoError(t, err)
	require.Equal(t, len(file), size)
	size, err = download("127.0.0.1:1", sha256.Sum256(file), "kv", "zookeeper")
	require.ErrorContains(t, err, "zookeeper")
	require.Zero(t, size)
	_, err = download("192.0.2.1:1", sha256.Sum256(file), "kv")
	require.ErrorContains(t, err, "log:admin")
	_, err = download("127.0.0.1:1", consensus.Digest{1}, "kv")
	require.ErrorIs(t, err, consensus.ErrCorrupt)
}

// TestCallersShareASnapshot: concurrent callers share an attempt, which outlives its first caller.
// Unauthenticated callers and callers that have gone start none.
func TestCallersShareASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		snapshots := make(fakeSnapshots)
		s, c := newService(t, "kv", Options{Snapshots: snapshots})
		_, err := c.Snapshot(from(t, "192.0.2.1:1"))
		require.ErrorContains(t, err, "log:admin")
		first, leave := context.WithCancel(t.Context())
		made := make(chan Quantity)
		for _, ctx := range []context.Context{first, t.Context(), t.Context()} {
			go func() { info, _ := c.Snapshot(ctx); made <- info.LSN }()
			synctest.Wait()
		}
		leave()
		require.Zero(t, <-made)
		snapshots <- 4
		require.Equal(t, []Quantity{4, 4}, []Quantity{<-made, <-made})
		_, err = s.api.Snapshot(first)
		require.ErrorIs(t, err, context.Canceled)
		require.Nil(t, s.api.making.attempt)
	})
}

// TestSnapshotEndsWithTheServer: Serve ends a running attempt and waits for it, and no other
// starts.
func TestSnapshotEndsWithTheServer(t *testing.T) {
	s, _ := newService(t, "kv", Options{Snapshots: make(fakeSnapshots)})
	attempt, err := s.api.makeSnapshot(t.Context())
	require.NoError(t, err)
	port, err := listen.New(nil, nil, nil).Open(t.Context(), "rpc", listen.Options{Listen: "127.0.0.1:0"}, listen.HTTPOptions{})
	require.NoError(t, err)
	require.NoError(t, port.Close())
	require.NoError(t, s.api.server.Serve(t.Context(), port))
	require.ErrorIs(t, attempt.err, context.Canceled)
	_, err = s.api.Snapshot(t.Context())
	require.ErrorIs(t, err, jsonrpc.ErrStopping)
	s, _ = newService(t, "kv", Options{})
	_, err = s.api.Snapshot(t.Context())
	require.ErrorIs(t, err, errNoSnapshots)
}

func TestInvalidHex(t *testing.T) {
	for _, text := range []string{`"0x"`, `"0xg"`, `"0x10000000000000000"`, `-1`, `1.5`, `"2a"`} {
		require.Error(t, json.Unmarshal([]byte(text), new(Quantity)), text)
	}
	for _, text := range []string{`"00"`, `"0x0"`, `"0xgg"`, `1`} {
		require.Error(t, json.Unmarshal([]byte(text), new(Bytes)), text)
	}
}

func (fakeLog) Progress() Progress {
	return Progress{Members: []MemberProgress{{Leads: true, Health: consensus.Health{Apps: []consensus.AppHealth{{Name: "kv", Problem: "put secret"}}}}}}
}

func TestNoLeaderWithoutQuorum(t *testing.T) {
	for _, lost := range []error{nil, errors.New("no quorum")} {
		_, c := newService(t, "kv", Options{Quorum: func() error { return lost }})
		s, err := c.Status(t.Context())
		require.NoError(t, err)
		p, err := c.Progress(t.Context())
		require.NoError(t, err)
		named := lost == nil
		require.Equal(t, []bool{named, named, named}, []bool{s.Loglet.Leads, s.Loglet.Leader != "", p.Members[0].Leads})
	}
}

// TestWhoMayReadReasons: the reason why an application has stopped may name a key.
func TestWhoMayReadReasons(t *testing.T) {
	clients := accesstest.New(t)
	clients.Token("watcher", "log:read,kv:admin")
	clients.Token("auditor", "log:read,kv:raw")
	server, err := jsonrpc.New(jsonrpc.Options{Gate: clients.Gate(access.GateOptions{})})
	require.NoError(t, err)
	api := &Register(server, fakeLog{}, Options{}).api
	reason := func(name string) string {
		ctx := access.WithClient(t.Context(), clients.Named(name))
		problem := api.Progress(ctx).Members[0].Apps[0].Problem
		require.Equal(t, problem, api.Status(ctx).Apps[1].Problem)
		return problem
	}
	require.Equal(t, "put secret", reason("auditor"))
	require.Contains(t, reason("watcher"), "kv:raw")
	require.NotContains(t, reason("watcher"), "secret")
}
