package hosts

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus/hosted"
	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/testenv"
)

// After a restart, a server of ZooKeeper can lack transactions and not know it (ZOOKEEPER-4785, ZOOKEEPER-4925).
func TestZooKeeperFollowerLosesData(t *testing.T) {
	testenv.Shard(t, "hosts")
	h := ZooKeeper(t, 3)
	servers := h.Servers.(*ZooKeeperServers)
	const deletes = "\x00\x00\x00\x02\x00\x00\x00\x1f\x00\x00\x00\x1b" // the type and the lengths before a path of 27 bytes
	// Each case has a sequence of its name. The first server loses the transactions that contain one of the texts.
	cases := map[string]struct {
		lose     []string
		reported bool // the versions differ
	}{
		"last":     {[]string{"frame 3 of last"}, true},
		"middle":   {[]string{"frame 2 of middle"}, false},
		"sequence": {[]string{"/ledgerd/sequence"}, true},
		"marker":   {[]string{"/marker/first\x00\x00\x00\x032 0"}, true},
		"deletes":  {[]string{deletes + "/ledgerd/deletes/0000000000"}, false},
		"many":     {[]string{"/many/00000000", "/many/first\x00\x00\x00\x032 0"}, true},
	}
	var lose []string
	for name, c := range cases {
		fillSequence(t, h, name)
		lose = append(lose, c.lose...)
	}
	loseTransactions(t, servers, servers.Members[0], lose...)
	rejoin(t, servers, servers.Members[0])

	// use does what a member does, with the servers of an address.
	use := func(t *testing.T, name, address string) (check, err error) {
		target, ctx := h.Target(name), t.Context()
		target.Address = address
		s, err := h.Driver.Dial(ctx, target)
		if err != nil {
			return nil, err
		}
		defer s.Close()
		if b, err := s.Bounds(ctx, 0); err != nil || b != (hosted.Bounds{First: hosted.Cursor{Position: 2}, Next: 4}) {
			return s.Check(ctx), fmt.Errorf("the bounds are %v: %w", b, err)
		}
		if frames, err := s.Read(ctx, 2); len(frames) == 0 || string(frames[0]) != "frame 2 of "+name {
			return s.Check(ctx), fmt.Errorf("the frames are %q: %w", frames, err)
		}
		return s.Check(ctx), s.Trim(ctx, hosted.Cursor{Position: 2})
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			_, err := use(t, name, servers.Members[0].Address)
			require.Error(t, err, "the server alone is of no use")
			require.Equal(t, c.reported, strings.Contains(err.Error(), "no server of the address that agrees with the leader"), "%v", err)
			testenv.Retry(t, "the other servers make up for it", func() error { // a busy server may miss the time for its dial
				check, err := use(t, name, h.Address)
				if err == nil && c.reported != (check != nil) {
					return fmt.Errorf("the check says: %w", check)
				}
				return err
			})
		})
	}

	faulty, sound := servers.Members[0].Address, servers.Members[1].Address
	t.Run("only the last trim differs", func(t *testing.T) {
		_, err := use(t, "marker", faulty)
		require.ErrorContains(t, err, "about the last trim")
	})
	t.Run("a balancer leads to the sound server once", func(t *testing.T) {
		var dials atomic.Int64
		balancer := relay(t, func() string {
			if dials.Add(1) == 1 {
				return sound
			}
			return faulty
		}, func([]byte) {})
		_, err := use(t, "last", faulty+","+balancer)
		require.NoError(t, err)
	})
	t.Run("the sound server is far", func(t *testing.T) {
		far := relay(t, func() string { time.Sleep(1500 * time.Millisecond); return sound }, func([]byte) {})
		_, err := use(t, "last", faulty+","+far)
		require.NoError(t, err)
	})
	t.Run("a trim comes during the comparison", func(t *testing.T) {
		var once sync.Once
		_, err := use(t, "last", relay(t, func() string { return faulty }, func(request []byte) {
			if bytes.Count(request, []byte("/ledgerd/last")) == 2 && bytes.HasPrefix(request[8:], []byte{0, 0, 0, 14}) { // a multi
				once.Do(func() {
					_, err := servers.Admin().Set("/ledgerd/last/first", []byte("2 0"), -1)
					assert.NoError(t, err)
				})
			}
		}))
		require.ErrorContains(t, err, "about the end of the log")
	})
}

// relay returns an address that leads each connection to a server. It calls before with the bytes that it is about
// to send there.
func relay(t *testing.T, server func() string, before func([]byte)) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for near, err := l.Accept(); err == nil; near, err = l.Accept() {
			go func() {
				defer near.Close()
				far, err := net.Dial("tcp", server())
				if err != nil {
					return
				}
				defer far.Close()
				go func() { _, _ = io.Copy(near, far) }()
				buffer := make([]byte, 64<<10)
				for n, err := near.Read(buffer); err == nil; n, err = near.Read(buffer) {
					before(buffer[:n])
					_, _ = far.Write(buffer[:n])
				}
			}()
		}
	}()
	return l.Addr().String()
}

// If the leader has lost a frame, the driver must keep to a server that has it. Otherwise the next put would replace the frame.
func TestZooKeeperLeaderLosesData(t *testing.T) {
	testenv.Shard(t, "hosts")
	h := ZooKeeper(t, 3)
	servers := h.Servers.(*ZooKeeperServers)
	fillSequence(t, h, "log")
	for _, m := range servers.Members[1:] {
		loseTransactions(t, servers, m, "frame 3 of log")
		rejoin(t, servers, m)
	}
	servers.Members[0].Kill()
	rejoin(t, servers, servers.Members[0])

	testenv.Retry(t, "the first server answers first", func() error {
		s, err := h.Driver.Dial(t.Context(), h.Target("log"))
		if err != nil {
			return err
		}
		defer s.Close()
		if b, err := s.Bounds(t.Context(), 0); b.Next != 4 {
			return fmt.Errorf("the bounds are %v: %w", b, err)
		}
		require.ErrorContains(t, s.Check(t.Context()), servers.Members[0].Address+" has the most")
		require.ErrorIs(t, s.Put(t.Context(), 4, []byte("frame 4")), hosted.ErrTaken)
		return nil
	})
}

// rejoin starts a killed server as a follower.
func rejoin(t *testing.T, s *ZooKeeperServers, m *zookeeper.Member) {
	s.leader()
	m.Start()
	zookeeper.Await(t, m.Address)
}

// fillSequence makes a sequence with the frames 2 and 3.
func fillSequence(t *testing.T, h *Host, name string) {
	s := await(t, h, name)
	for i := range uint64(4) {
		require.NoError(t, s.Put(t.Context(), i, fmt.Appendf(nil, "frame %d of %s", i, name)))
	}
	require.NoError(t, s.Trim(t.Context(), hosted.Cursor{Position: 2}))
}

// loseTransactions kills a server, and removes the transactions with one of the texts from its log.
func loseTransactions(t *testing.T, s *ZooKeeperServers, m *zookeeper.Member, texts ...string) {
	last := []byte("the leader sends " + m.Address + " only what follows this")
	testenv.Retry(t, "write a last transaction", func() error {
		_, err := s.Admin().Set("/ledgerd", last, -1)
		return err
	})
	logs := map[string][]byte{}
	testenv.Eventually(t, "the server has logged everything", func() (has bool) {
		files, err := filepath.Glob(filepath.Join(m.Dir, "data/version-2/log.*"))
		require.NoError(t, err)
		for _, file := range files {
			logs[file], err = os.ReadFile(file)
			require.NoError(t, err)
			has = has || bytes.Contains(logs[file], last)
		}
		return has
	})
	m.Kill()

	// After a header of 16 bytes, each transaction has a checksum of 8 bytes, a length of 4, its data, and a final byte.
	unseen := slices.Clone(texts)
	for file := range logs {
		log, err := os.ReadFile(file)
		require.NoError(t, err)
		kept := bytes.Clone(log[:16])
		for log = log[16:]; binary.BigEndian.Uint32(log[8:]) != 0; {
			transaction := log[:13+binary.BigEndian.Uint32(log[8:])]
			in := func(text string) bool { return bytes.Contains(transaction, []byte(text)) }
			if !slices.ContainsFunc(texts, in) {
				kept = append(kept, transaction...)
			}
			log, unseen = log[len(transaction):], slices.DeleteFunc(unseen, in)
		}
		require.NoError(t, os.WriteFile(file, kept, 0o600))
	}
	require.Empty(t, unseen)
}
