package virtual_test

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/local"
	"ledgerd/consensus/paxos"
	"ledgerd/consensus/peer"
	"ledgerd/consensus/raft"
	"ledgerd/consensus/store"
	"ledgerd/consensus/virtual"
)

// BenchmarkCost measures what one record of random bytes costs all nodes together: on disk, with
// TLS, signed by its author, and with one reader on each node. The appenders are spread over the
// nodes. The measurement lasts until compactions have ended, and the CPU of idle nodes is subtracted.
//
//	cpu-µs/op   CPU of the process, user and system
//	written/B   bytes that one node writes to its disk for one byte of payload
//
// Compactions begin only after some hundred megabytes, so give a count:
//
//	go test -run '^$' -bench 'Cost/.*/512KiB' -benchtime 1000x ./consensus/virtual
func BenchmarkCost(b *testing.B) {
	for _, kind := range []engine.Kind{local.Kind(), raft.Kind(), paxos.Kind()} {
		for _, load := range []struct{ kib, appenders int }{{1, 1}, {1, 64}, {64, 4}, {512, 4}} {
			b.Run(fmt.Sprintf("%s/%dKiB/appenders=%d", kind.Name, load.kib, load.appenders), func(b *testing.B) {
				measureCost(b, openCostLogs(b, kind), load.kib<<10, load.appenders)
			})
		}
	}
}

func measureCost(b *testing.B, logs []*virtual.Log, size, appenders int) {
	noise := make([]byte, size+b.N)
	_, _ = rand.Read(noise) // never fails
	add := func(log *virtual.Log, n int) (consensus.LSN, error) {
		r := consensus.Record{App: "bench", ID: consensus.RecordID{Session: 1, Seq: uint64(n)}, Payload: noise[n : n+size]}
		return log.Append(b.Context(), log.Sign(r))
	}
	first, err := add(logs[0], 0) // there is a leader
	require.NoError(b, err)
	settle()
	idle := readUsage()
	time.Sleep(time.Second)
	begun := readUsage()

	b.SetBytes(int64(size))
	b.ReportAllocs()
	b.ResetTimer()
	var taken atomic.Int64
	var wait sync.WaitGroup
	for a := range appenders {
		wait.Go(func() {
			for n := int(taken.Add(1)); n <= b.N; n = int(taken.Add(1)) {
				if _, err := add(logs[a%len(logs)], n); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	for _, log := range logs {
		wait.Go(func() {
			if err := readRecords(b.Context(), log, first+1, b.N); err != nil {
				b.Error(err)
			}
		})
	}
	wait.Wait()
	b.StopTimer()
	settle()

	end := readUsage()
	idleShare := float64(begun.cpu-idle.cpu) / float64(begun.at.Sub(idle.at))
	cpu := float64(end.cpu-begun.cpu) - idleShare*float64(end.at.Sub(begun.at))
	b.ReportMetric(cpu/float64(time.Microsecond)/float64(b.N), "cpu-µs/op")
	b.ReportMetric(float64(end.written-begun.written)/float64(len(logs)*b.N*size), "written/B")
}

// readRecords follows a log until it has seen n records of applications.
func readRecords(ctx context.Context, log *virtual.Log, from consensus.LSN, n int) error {
	for n > 0 {
		entries, err := log.Follow(ctx, from, 0)
		if err != nil {
			return err
		}
		for _, e := range entries {
			if from++; e.Record.App != consensus.AppLog {
				n--
			}
		}
	}
	return nil
}

// usage is what the process has used up to a time.
type usage struct {
	at      time.Time
	cpu     time.Duration
	written int64 // bytes
}

func readUsage() usage {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // fails only for wrong arguments
	return usage{time.Now(), time.Duration(u.Utime.Nano() + u.Stime.Nano()), u.Oublock * 512}
}

// settle returns once the process has stopped writing to the disk.
func settle() {
	for before := int64(-1 << 20); readUsage().written-before > 256<<10; time.Sleep(400 * time.Millisecond) {
		before = readUsage().written
	}
	runtime.GC()
}

// openCostLogs opens a network with its default settings: three members, or one node without a key.
func openCostLogs(b *testing.B, kind engine.Kind) (logs []*virtual.Log) {
	network, spec := consensus.NetworkID{1}, consensus.Spec{Engine: kind.Name, Faults: kind.Faults}
	var opts []virtual.Options
	var envs []engine.Env
	members := func() []consensus.Member { return spec.Members }
	for id := uint64(1); id <= 3 && !kind.SingleNode; id++ {
		key, directory := ed25519.NewKeyFromSeed(bytes.Repeat([]byte{byte(id)}, ed25519.SeedSize)), peer.NewDirectory()
		node, err := peer.Listen(peer.Options{Key: key, Network: network, Roster: directory, Address: "127.0.0.1:0"})
		require.NoError(b, err)
		b.Cleanup(func() { require.NoError(b, node.Close()) })
		spec.Members = append(spec.Members, consensus.Member{ID: id, NodeKey: key.Public().(ed25519.PublicKey), PeerAddress: node.Addr().String()})
		envs = append(envs, engine.Env{NodeKey: key, Transport: node, Fetcher: node.LogClient(members)})
		opts = append(opts, virtual.Options{Self: key, Peers: node.Peers(members), OnSegments: func(segments, prepared []consensus.Segment) {
			directory.Set(peer.View{Segments: segments, Prepared: prepared})
		}})
	}
	if kind.SingleNode {
		opts, envs = make([]virtual.Options, 1), make([]engine.Env, 1)
	}
	for i, o := range opts {
		o.Dir, o.NetworkID, o.Genesis = b.TempDir(), network, spec
		store, err := store.Open(b.Context(), store.Options{Dir: o.Dir, NetworkID: network, Genesis: spec})
		require.NoError(b, err)
		require.NoError(b, store.AllowVoting(1))
		require.NoError(b, store.Close())
		eng, err := kind.New(envs[i])
		require.NoError(b, err)
		o.Engines = map[string]engine.Engine{kind.Name: eng}
		log, err := virtual.Open(b.Context(), o)
		require.NoError(b, err)
		b.Cleanup(func() { require.NoError(b, log.Close()) })
		logs = append(logs, log)
	}
	return logs
}
