package etcd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"ledgerd/test/testenv"
)

// A caller calls the services Lock and Election over one protocol, as one user.
type caller struct {
	call    func(ctx context.Context, method string, r, resp proto.Message) error
	observe func(name string) (next func() string)
}

func overGRPC(t *testing.T, c *clientv3.Client) caller {
	return caller{
		call: func(ctx context.Context, method string, r, resp proto.Message) error {
			return c.ActiveConnection().Invoke(ctx, method, r, resp)
		},
		observe: func(name string) func() string {
			stream, err := v3electionpb.NewElectionClient(c.ActiveConnection()).Observe(testenv.Context(t), &v3electionpb.LeaderRequest{Name: []byte(name)})
			require.NoError(t, err)
			return func() string {
				resp, err := stream.Recv()
				require.NoError(t, err)
				return string(resp.Kv.Value)
			}
		},
	}
}

func overJSON(n *testNode, token string) caller {
	paths := map[string]string{
		v3lockpb.Lock_Lock_FullMethodName: "lock/lock", v3lockpb.Lock_Unlock_FullMethodName: "lock/unlock",
		v3electionpb.Election_Campaign_FullMethodName: "election/campaign", v3electionpb.Election_Proclaim_FullMethodName: "election/proclaim",
		v3electionpb.Election_Leader_FullMethodName: "election/leader", v3electionpb.Election_Resign_FullMethodName: "election/resign",
	}
	return caller{
		call: func(ctx context.Context, method string, r, resp proto.Message) error {
			url := "http://" + n.port.Addr().String() + "/v3/" + paths[method]
			request, _ := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewBufferString(protojson.Format(r)))
			request.Header.Set("Authorization", token)
			answer, err := http.DefaultClient.Do(request)
			if err != nil {
				return err
			}
			defer answer.Body.Close()
			body, err := io.ReadAll(answer.Body)
			if err != nil || answer.StatusCode != http.StatusOK {
				return errors.Join(err, errors.New(string(body)))
			}
			return protojson.Unmarshal(body, resp)
		},
		observe: func(name string) func() string {
			body, _ := json.Marshal(map[string][]byte{"name": []byte(name)})
			next := n.stream("/v3/election/observe", string(body), "Authorization", token)
			return func() string {
				var resp v3electionpb.LeaderResponse
				next(&resp)
				return string(resp.Kv.Value)
			}
		},
	}
}

// TestLockServices: the services Lock and Election act with the rights of their caller.
func TestLockServices(t *testing.T) {
	testenv.NotShort(t)
	t.Run("no users", func(t *testing.T) {
		n := startNode(t, newLog(), settings{}, nowhere(t))
		c := n.connect(clientv3.Config{})
		t.Run("gRPC", func(t *testing.T) { lockAndElect(t, c, overGRPC(t, c)) })
		t.Run("JSON", func(t *testing.T) { lockAndElect(t, c, overJSON(n, "")) })
	})
	t.Run("tokens", func(t *testing.T) {
		n := startNode(t, newLog(), settings{}, nowhere(t))
		nobody := n.connect(clientv3.Config{})
		enableAuth(t, nobody)
		token := func(user string) string {
			login, err := nobody.Authenticate(t.Context(), user, user)
			require.NoError(t, err)
			return login.Token
		}
		root, eve := n.connect(clientv3.Config{Username: "root", Password: "root"}), n.connect(clientv3.Config{Username: "eve", Password: "eve"})
		t.Run("gRPC", func(t *testing.T) { lockAndElect(t, root, overGRPC(t, root)) })
		t.Run("JSON", func(t *testing.T) { lockAndElect(t, root, overJSON(n, token("root"))) })
		refused(t, overGRPC(t, eve), "permission denied")
		refused(t, overJSON(n, token("eve")), "permission denied")
		refused(t, overGRPC(t, nobody), "user name is empty")
	})
	t.Run("certificates", func(t *testing.T) {
		ca := testenv.NewAuthority(t)
		n := startSecureNode(t, ca)
		root := n.connect(clientv3.Config{TLS: ca.Client("root")})
		enableAuth(t, root)
		lockAndElect(t, root, overGRPC(t, root))
		refused(t, overGRPC(t, n.connect(clientv3.Config{TLS: ca.Client("eve")})), "permission denied")
	})
}

func refused(t *testing.T, by caller, why string) {
	t.Helper()
	err := by.call(t.Context(), v3lockpb.Lock_Unlock_FullMethodName, &v3lockpb.UnlockRequest{Key: []byte("k")}, new(v3lockpb.UnlockResponse))
	require.ErrorContains(t, err, why)
	err = by.call(t.Context(), v3electionpb.Election_Leader_FullMethodName, &v3electionpb.LeaderRequest{Name: []byte("k")}, new(v3electionpb.LeaderResponse))
	require.ErrorContains(t, err, why)
}

// lockAndElect calls every method of both services. c grants the leases and looks at the keys.
func lockAndElect(t *testing.T, c *clientv3.Client, by caller) {
	ctx, name := testenv.Context(t), t.Name()
	lease := func() int64 {
		granted, err := c.Grant(ctx, 60)
		require.NoError(t, err)
		return int64(granted.ID)
	}
	queued := func(want int64) {
		t.Helper()
		testenv.Eventually(t, "the length of the queue", func() bool {
			got, err := c.Get(ctx, name+"/", clientv3.WithPrefix())
			return err == nil && got.Count == want
		})
	}
	lock := func(ctx context.Context, held *v3lockpb.LockResponse) <-chan error {
		r, done := &v3lockpb.LockRequest{Name: []byte(name), Lease: lease()}, make(chan error, 1)
		go func() { done <- by.call(ctx, v3lockpb.Lock_Lock_FullMethodName, r, held) }()
		return done
	}
	unlock := func(held *v3lockpb.LockResponse) {
		require.NoError(t, by.call(ctx, v3lockpb.Lock_Unlock_FullMethodName, &v3lockpb.UnlockRequest{Key: held.Key}, new(v3lockpb.UnlockResponse)))
	}
	var holder, waiter v3lockpb.LockResponse
	require.NoError(t, <-lock(ctx, &holder))
	waiting := lock(ctx, &waiter)
	queued(2)
	impatient, giveUp := context.WithCancel(ctx)
	defer giveUp()
	gone := lock(impatient, new(v3lockpb.LockResponse))
	queued(3)
	// As in etcd, the key stays if the caller gives up before its put is answered. Answers come in
	// the order of the log.
	lease()
	giveUp()
	require.Error(t, <-gone)
	queued(2) // a caller that gives up leaves the queue
	require.Empty(t, waiting)
	unlock(&holder)
	require.NoError(t, <-waiting)
	unlock(&waiter)

	var won v3electionpb.CampaignResponse
	campaign := &v3electionpb.CampaignRequest{Name: []byte(name), Lease: lease(), Value: []byte("1")}
	require.NoError(t, by.call(ctx, v3electionpb.Election_Campaign_FullMethodName, campaign, &won))
	next := by.observe(name)
	require.Equal(t, "1", next())
	proclaim := &v3electionpb.ProclaimRequest{Leader: won.Leader, Value: []byte("2")}
	require.NoError(t, by.call(ctx, v3electionpb.Election_Proclaim_FullMethodName, proclaim, new(v3electionpb.ProclaimResponse)))
	require.Equal(t, "2", next())
	var leader v3electionpb.LeaderResponse
	require.NoError(t, by.call(ctx, v3electionpb.Election_Leader_FullMethodName, &v3electionpb.LeaderRequest{Name: []byte(name)}, &leader))
	require.Equal(t, won.Leader.Key, leader.Kv.Key)
	require.NoError(t, by.call(ctx, v3electionpb.Election_Resign_FullMethodName, &v3electionpb.ResignRequest{Leader: won.Leader}, new(v3electionpb.ResignResponse)))
	queued(0)
}

// TestStopWithoutQuorum: a caller that waits for a lock cannot leave the queue without a quorum. The
// node stops without waiting for that proposal's timeout.
func TestStopWithoutQuorum(t *testing.T) {
	log := newLog()
	log.Hang = make(chan struct{})
	quorum, lose := context.WithCancel(t.Context())
	defer lose()
	go func() {
		for quorum.Err() == nil {
			select {
			case log.Hang <- struct{}{}: // lets one append pass
			case <-quorum.Done():
			}
		}
	}()
	n, ctx := startNode(t, log, settings{}, nowhere(t)), testenv.Context(t)
	c := n.connect(clientv3.Config{})
	locks, r := v3lockpb.NewLockClient(c.ActiveConnection()), &v3lockpb.LockRequest{Name: []byte("l")}
	require.NoError(t, second(locks.Lock(ctx, r)))
	go locks.Lock(ctx, r)
	testenv.Eventually(t, "the second caller waits", func() bool {
		got, err := c.Get(ctx, "l/", clientv3.WithPrefix())
		return err == nil && got.Count == 2
	})
	require.NoError(t, second(c.Put(ctx, "k", "the caller's put is answered before this one")))
	lose()
	begun := time.Now()
	require.NoError(t, n.stop())
	require.Less(t, time.Since(begun), requestTimeout)
}
