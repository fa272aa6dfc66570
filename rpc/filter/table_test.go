package filter

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"math"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/rpc/jsonrpc"
)

var keeperKey, otherKey = bytes.Repeat([]byte{0}, 32), bytes.Repeat([]byte{1}, 32)

// A wire is a Network that leads to one keeper.
type wire struct {
	serve func(net.Conn) // nil: the keeper is down
	far   []net.Conn
}

func (*wire) Reachable() []consensus.Member { return []consensus.Member{{NodeKey: keeperKey}} }

func (w *wire) Dial(context.Context, consensus.Member) (net.Conn, error) {
	serve := w.serve
	if serve == nil {
		return nil, errors.New("connection refused")
	}
	near, far := net.Pipe()
	w.far = append(w.far, far)
	go func() {
		defer far.Close()
		serve(far)
	}()
	return near, nil
}

// lead breaks the connections, and gives new ones to serve.
func (w *wire) lead(serve func(net.Conn)) {
	for _, conn := range w.far {
		conn.Close()
	}
	w.serve = serve
}

func open(t *testing.T, opts Options) *Table {
	opts.Max, opts.MaxPerClient, opts.Timeout = 10, 2, time.Minute
	opts.Count, opts.Logger = prometheus.NewGauge(prometheus.GaugeOpts{Name: "filters"}), slog.New(slog.DiscardHandler)
	table, err := Open(opts)
	require.NoError(t, err)
	go table.Run(t.Context())
	return table
}

func TestOtherNodeAcrossRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, dir, ctx := new(wire), t.TempDir(), t.Context()
		restart := func() *Table {
			keeper := open(t, Options{Self: keeperKey, Network: w, Dir: dir})
			w.lead(func(conn net.Conn) { keeper.ServePeer(otherKey, conn) })
			return keeper
		}
		want := Filter{Kind: Logs, From: 3, To: 1 << 63, Addresses: []common.Address{{1}}, Topics: [][]common.Hash{{}, {{2}}}, Next: 120}
		id, err := restart().Install("client", want)
		require.NoError(t, err)
		other := open(t, Options{Self: otherKey, Network: w})
		for ; want.Next < 140; want.Next++ {
			read, err := other.Read(ctx, id, math.MaxUint64)
			require.NoError(t, err)
			want.Stamp = read.Stamp
			require.Equal(t, want, read)
			for _, first := range []bool{true, false} { // invariant 1
				moved, err := other.Advance(ctx, id, read, read.Next+1)
				require.NoError(t, err)
				require.Equal(t, first, moved)
				restart()
			}
		}
		require.NoError(t, other.Uninstall(ctx, id))
		restart()
		require.ErrorIs(t, other.Uninstall(ctx, id), ErrNotFound)
	})
}

func TestBadKeeper(t *testing.T) {
	for name, serve := range map[string]func(net.Conn){
		"down":        nil,
		"version 1.0": func(net.Conn) {},
		"silent":      func(c net.Conn) { io.Copy(io.Discard, c) },
		"too long": func(c net.Conn) {
			c.Read(make([]byte, maxRequestBytes))
			send(c, &answer{Found: true, Filter: Filter{Addresses: make([]common.Address, maxAnswerBytes/20)}})
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := &wire{serve: serve}
			id, _ := open(t, Options{Self: keeperKey, Network: w}).Install("", Filter{})
			other := open(t, Options{Self: otherKey, Network: w})
			for _, want := range []error{ErrAway, ErrAway, ErrNotFound} {
				begun := time.Now()
				_, err := other.Read(t.Context(), id, math.MaxUint64)
				require.ErrorIs(t, err, want, name)
				require.LessOrEqual(t, time.Since(begun), patience, name)
				time.Sleep(40 * time.Second)
			}
		})
	}
}

// TestBatchWaitsOnce: a keeper that hangs delays a batch of polls as long as a single poll.
func TestBatchWaitsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &wire{serve: func(c net.Conn) { io.Copy(io.Discard, c) }}
		id, _ := open(t, Options{Self: keeperKey, Network: w}).Install("", Filter{})
		other := open(t, Options{Self: otherKey, Network: w})
		server, err := jsonrpc.New(jsonrpc.DefaultOptions())
		require.NoError(t, err)
		server.RegisterFunc("eth_poll", func(ctx context.Context, _ []json.RawMessage) (any, error) { return other.Read(ctx, id, 0) })

		const poll = `{"jsonrpc": "2.0", "id": 1, "method": "eth_poll"}`
		batch := httptest.NewRequest("POST", "http://localhost/", strings.NewReader("["+poll+","+poll+","+poll+"]"))
		batch.RemoteAddr = "127.0.0.1:1"
		batch.Header.Set("Content-Type", "application/json")
		answers, begun := httptest.NewRecorder(), time.Now()
		server.ServeHTTP(answers, batch)
		require.Equal(t, 3, strings.Count(answers.Body.String(), ErrAway.Error()), answers.Body.String())
		require.Equal(t, patience, time.Since(begun))
	})
}

func TestFilesThatAreDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		opts := Options{Dir: t.TempDir(), Network: new(wire)}
		wantFiles := func(n int) {
			files, _ := os.ReadDir(opts.Dir)
			require.Len(t, files, n)
		}
		table := open(t, opts)
		idle, _ := table.Install("a", Filter{})
		polled, _ := table.Install("a", Filter{})
		for range 3 {
			time.Sleep(40 * time.Second)
			_, err := table.Read(t.Context(), polled, math.MaxUint64)
			require.NoError(t, err)
		}
		synctest.Wait()
		require.ErrorIs(t, table.Uninstall(t.Context(), idle), ErrNotFound)
		wantFiles(1)

		damaged, _ := table.Install("a", Filter{Next: 'X'})
		_, err := open(t, opts).Install("a", Filter{})
		require.ErrorContains(t, err, "too many filters of one client", "also after a restart")
		content, _ := os.ReadFile(filepath.Join(opts.Dir, damaged))
		require.NoError(t, os.WriteFile(filepath.Join(opts.Dir, damaged), bytes.Replace(content, []byte("X"), []byte("Y"), 1), 0o600))
		require.ErrorIs(t, open(t, opts).Uninstall(t.Context(), damaged), ErrNotFound)
		wantFiles(1)

		opts.History = common.Hash{1}
		require.ErrorIs(t, open(t, opts).Uninstall(t.Context(), polled), ErrNotFound)
		wantFiles(0)
	})
}

func TestLargeFilterTakesSeveralPlaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := open(t, Options{Self: keeperKey, Network: new(wire)})
		id, err := table.Install("client", Filter{Kind: Logs, Topics: [][]common.Hash{make([]common.Hash, placeBytes/common.HashLength)}})
		require.NoError(t, err)
		_, err = table.Install("client", Filter{})
		require.ErrorContains(t, err, "too many filters of one client")
		require.NoError(t, table.Uninstall(t.Context(), id))
		for range 2 {
			_, err = table.Install("client", Filter{})
			require.NoError(t, err)
		}
	})
}

// rotated is a wire whose keeper has got a new key.
type rotated struct{ *wire }

func (rotated) Reachable() []consensus.Member {
	return []consensus.Member{{Name: "keeper", NodeKey: bytes.Repeat([]byte{2}, 32)}, {Name: "keeper", NodeKey: keeperKey}}
}

func (r rotated) Dial(ctx context.Context, to consensus.Member) (net.Conn, error) {
	if to.NodeKey.Equal(ed25519.PublicKey(keeperKey)) {
		return nil, errors.New("the node has another key")
	}
	return r.wire.Dial(ctx, to)
}

func TestKeeperRotatesItsKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		keeper := open(t, Options{Self: keeperKey, Network: new(wire)})
		id, err := keeper.Install("client", Filter{Next: 7})
		require.NoError(t, err)
		w := &wire{serve: func(conn net.Conn) { keeper.ServePeer(otherKey, conn) }}
		f, err := open(t, Options{Self: otherKey, Network: rotated{w}}).Read(t.Context(), id, math.MaxUint64)
		require.NoError(t, err)
		require.EqualValues(t, 7, f.Next)
	})
}

// A poll without new blocks must not make the keeper send a large query.
func TestIdlePollGetsOnlyTheCursor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, whole := open(t, Options{Self: keeperKey, Network: new(wire)}), Filter{Kind: Logs, Addresses: []common.Address{{1}}, Next: 7}
		id, err := table.Install("client", whole)
		require.NoError(t, err)
		for head, want := range map[uint64]Filter{6: {Kind: Logs, Next: 7}, 7: whole} {
			got, err := table.Read(t.Context(), id, head)
			require.NoError(t, err)
			require.Equal(t, want, got)
		}
	})
}
