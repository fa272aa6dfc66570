package hosts

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus/hosted"
	"ledgerd/consensus/hosted/hostedtest"
	"ledgerd/test/testenv"
)

// onEach runs a test on each kind of host. The shard replicates ZooKeeper.
func onEach(t *testing.T, test func(*testing.T, *Host)) {
	t.Run("postgres", func(t *testing.T) { test(t, Postgres(t, Synchronous)) })
	t.Run("zookeeper", func(t *testing.T) { test(t, ZooKeeper(t, testenv.Size(1, 1, 3))) })
	t.Run("bucket", func(t *testing.T) { test(t, Bucket(t)) })
}

func TestDrivers(t *testing.T) {
	onEach(t, func(t *testing.T, h *Host) {
		hostedtest.Run(t, h.Driver, h.Target(""), func(name string, position uint64) error { return remove(t, h, name, position) })
		require.InDelta(t, 6<<20, h.Bytes(), 8<<20, "the trims have deleted the large frames")
		refusesWrongPassword(t, h)
		survivesPause(t, h)
	})
}

func TestLoglet(t *testing.T) {
	testenv.Shard(t, "hosts")
	onEach(t, func(t *testing.T, h *Host) {
		if h.Driver.Name == "bucket" {
			h.Params["interval"] = "0s"
		}
		t.Run("one", func(t *testing.T) { hostedtest.RunLoglet(t, h.Driver, h.Target(""), 1) })
		t.Run("three", func(t *testing.T) { hostedtest.RunLoglet(t, h.Driver, h.Target(""), 3) })
	})
}

// open creates a sequence on a backing store that passes its check.
func open(t *testing.T, h *Host, target hosted.Target) (hosted.Sequence, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	s, err := h.Driver.Dial(ctx, target)
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { _ = s.Close() })
	if err := s.Check(ctx); err != nil {
		return nil, err
	}
	return s, s.Create(ctx)
}

// await is open for a backing store that may still be starting.
func await(t *testing.T, h *Host, name string) (s hosted.Sequence) {
	testenv.Retry(t, "the backing store serves", func() (err error) {
		s, err = open(t, h, h.Target(name))
		return err
	})
	return s
}

func soon(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	t.Cleanup(cancel)
	return ctx
}

func refusesWrongPassword(t *testing.T, h *Host) {
	t.Setenv("PGPASSWORD", h.Password)
	t.Setenv("AWS_SECRET_ACCESS_KEY", h.Password)
	target := h.Target("refused")
	for _, target.Password = range []string{"not-the-secret", ""} {
		_, err := open(t, h, target)
		require.Error(t, err)
		require.Regexp(t, "password|secret key", err.Error())
		require.NotContains(t, err.Error(), "not-the-secret")
	}
}

// survivesPause checks that a call to a silent host ends with its context.
func survivesPause(t *testing.T, h *Host) {
	s := await(t, h, "paused")
	h.Pause()
	defer h.Resume()
	require.ErrorIs(t, s.Put(soon(t), 0, []byte("late")), context.DeadlineExceeded)
	require.NoError(t, s.Close())
}

func TestFailover(t *testing.T) {
	testenv.Shard(t, "hosts")
	onEach(t, func(t *testing.T, h *Host) {
		s := await(t, h, "kept")
		require.NoError(t, s.Put(t.Context(), 0, []byte("acknowledged")))
		h.KillLeader()
		if h.Driver.Name == "bucket" {
			h.Restart()
		} else {
			await(t, h, "kept")
			_, err := s.Bounds(t.Context(), 0)
			require.Error(t, err, "a sequence does not reconnect")
		}
		testenv.Retry(t, "the frame is there", func() error {
			frames, err := await(t, h, "kept").Read(t.Context(), 0)
			if err == nil {
				require.Equal(t, [][]byte{[]byte("acknowledged")}, frames)
			}
			return err
		})
	})
}

// A put whose wait for the standby is cancelled is committed on the primary alone.
func TestPostgresHidesUnreplicatedFrames(t *testing.T) {
	testenv.Shard(t, "hosts")
	h := Postgres(t, Synchronous)
	servers := h.Servers.(*PostgresServers)
	writer, reader, other, admin := await(t, h, "log"), await(t, h, "log"), await(t, h, "log"), servers.Admin()
	servers.Standby.Kill(t)
	put := make(chan error, 1)
	go func() { put <- writer.Put(t.Context(), 0, []byte("on one disk")) }()
	testenv.Retry(t, "cancel the wait", func() error {
		return admin.QueryRow(t.Context(), "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND usename = $1", user).Scan(nil)
	})
	require.ErrorContains(t, testenv.Receive(t, put), "may not be durable")
	_, err := reader.Read(soon(t), 0)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	_, err = other.Bounds(soon(t), 0)
	require.ErrorIs(t, err, context.DeadlineExceeded)
}

// The first server of the address still runs after the failover, and its commits wait for ever.
func TestPostgresPassesOverDeposedPrimary(t *testing.T) {
	testenv.Shard(t, "hosts")
	h := Postgres(t, Synchronous)
	require.NoError(t, await(t, h, "log").Put(t.Context(), 0, []byte("before")))
	h.Isolate()
	require.NoError(t, await(t, h, "log").Put(t.Context(), 1, []byte("after")))
}
