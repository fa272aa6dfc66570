//go:build byzantine

package comet

import (
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	cs "github.com/cometbft/cometbft/consensus"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	"github.com/cometbft/cometbft/types"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/local"
	"ledgerd/consensus/logtest"
	"ledgerd/consensus/observer"
	"ledgerd/consensus/store"
	"ledgerd/consensus/virtual"
)

// A bubbleNode is a simulated node, which may crash and start again.
type bubbleNode struct {
	*bubble
	index int
	ahead atomic.Int64 // lead of its wall clock over the true time, in nanoseconds
	disk  *logtest.Disk
	wals  string // directory of CometBFT's write-ahead logs
	host  *memHost

	engine  *Engine
	loglets []*loglet // all loglets that the engine has made

	mu  sync.Mutex
	log *virtual.Log // nil while the node is off
}

// An honest member has hooks that never lie.
type honest struct{ types.PrivValidator }

func (honest) begin()                                 {}
func (honest) propose(_ int64, txs [][]byte) [][]byte { return txs }

// A moody member lies, except in some periods.
type moody struct {
	*byzantine
	good *atomic.Bool
}

// SignVote implements types.PrivValidator.
func (m moody) SignVote(chainID string, vote *cmtproto.Vote) error {
	if m.good.Load() {
		return m.PrivValidator.SignVote(chainID, vote)
	}
	return m.byzantine.SignVote(chainID, vote)
}

// SignProposal implements types.PrivValidator.
func (m moody) SignProposal(chainID string, p *cmtproto.Proposal) error {
	if m.good.Load() {
		return m.PrivValidator.SignProposal(chainID, p)
	}
	return m.byzantine.SignProposal(chainID, p)
}

func (m moody) propose(height int64, txs [][]byte) [][]byte {
	if m.good.Load() {
		return txs
	}
	return m.byzantine.propose(height, txs)
}

func (n *bubbleNode) options() Options {
	o := Options{
		NodeKey: key("node", n.index), ConsensusKey: key("votes", n.index), Dir: n.wals, network: n.host.network,
		Now: func() time.Time { return time.Now().Add(time.Duration(n.ahead.Load())) },
	}
	require.NoError(n, o.lie(n.lies...))
	lying := o.byzantineHooks
	o.byzantineHooks = func(l *loglet, signer types.PrivValidator) byzantineHooks {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.loglets = append(n.loglets, l)
		if n.index != n.byzantine {
			return honest{signer}
		}
		return moody{lying(l, signer).(*byzantine), &n.good}
	}
	return o
}

// start opens the node's log from its disk.
func (n *bubbleNode) start() {
	n.host = n.net.host(n.index)
	self := process{n, n.host}
	var err error
	n.engine, err = New(n.options())
	require.NoError(n, err)
	log, err := virtual.Open(n.ctx, virtual.Options{
		FS: n.disk.FS, Dir: "log", NetworkID: consensus.NetworkID{1}, Genesis: n.genesis, Window: n.window, Self: key("node", n.index),
		Peers: self, Observe: engine.Func(self.observe),
		Engines: map[string]engine.Engine{Name: n.engine, local.Name: local.Engine(local.Options{})},
		Attempt: virtual.AttemptOptions{Timeout: 10 * time.Second, Grace: 2 * time.Second, Connect: time.Second},
		OnHalt:  func(err error) { n.Errorf("node %d must not go on: %v", n.index, err) },
		OnFatal: func(err error) { n.Errorf("node %d: %v", n.index, err) },
		Logger:  n.logger(n.index),
	})
	if err != nil {
		n.end(nil)
		require.NoError(n, err, "node %d", n.index)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.log = log
}

// crash stops the node right before its n-th write from now, or at once if n is 0. The process
// leaves the network first, so it cannot report anything that was not written. The returned
// function waits until the process has ended.
func (n *bubbleNode) crash(writes int) (caught bool, bury func()) {
	left, caught := n.disk.Stop(writes, vfs.CrashCloneCfg{
		UnsyncedDataPercent: []int{0, 50, 100}[n.rng.IntN(3)], RNG: rand.New(rand.NewPCG(n.rng.Uint64(), 0)),
	})
	n.host.leave()
	wals := n.newDirectory()
	copyWALs(n, n.wals, wals)
	log := n.off()
	// No time may pass in the bubble before this: the process holds locks while it waits for its
	// disk.
	n.disk.Release()
	return caught, func() {
		n.end(log)
		n.disk, n.wals = logtest.NewDisk(left), wals
	}
}

// off returns the log of the node, and marks the node as off.
func (n *bubbleNode) off() *virtual.Log {
	n.mu.Lock()
	defer n.mu.Unlock()
	log := n.log
	n.log = nil
	return log
}

// stop stops the node for good, if it is on.
func (n *bubbleNode) stop() {
	if log := n.off(); log != nil {
		n.end(log)
	}
}

// end closes the log, if start could open it, the engine, and the files that CometBFT leaves open
// (doc.go). A bubble ends only when all its goroutines have ended.
func (n *bubbleNode) end(log *virtual.Log) {
	if log != nil {
		require.NoError(n, log.Close())
	}
	require.NoError(n, n.engine.Close())
	for _, l := range n.loglets {
		if v, lies := l.app.byzantineHooks.(moody); lies {
			for _, told := range v.told {
				n.stats.lies += int(told.Load())
			}
		}
		if wal, is := unexported(l.consensus, "wal").Interface().(*cs.BaseWAL); is {
			require.NoError(n, wal.Group().Head.Close())
		}
	}
	n.loglets = nil
}

// newDirectory makes a directory for write-ahead logs.
func (n *bubbleNode) newDirectory() string {
	dir, err := os.MkdirTemp(n.dir, "")
	require.NoError(n, err)
	return dir
}

// copyWALs copies write-ahead logs as a crash leaves them. CometBFT syncs some writes at once, and
// keeps the others in memory. A half-written message is left out.
func copyWALs(t require.TestingT, from, to string) {
	files, err := filepath.Glob(filepath.Join(from, "*", walFile))
	require.NoError(t, err)
	for _, path := range files {
		all, err := os.ReadFile(path)
		require.NoError(t, err)
		whole := 0
		for len(all)-whole >= 8 { // a message is its checksum, its length and its content
			next := whole + 8 + int(binary.BigEndian.Uint32(all[whole+4:]))
			if next > len(all) {
				break
			}
			whole = next
		}
		dir := filepath.Join(to, filepath.Base(filepath.Dir(path)))
		require.NoError(t, os.Mkdir(dir, 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(dir, walFile), all[:whole], 0o600))
	}
}

// on returns the node's log, if the node is on.
func (n *bubbleNode) on() (*virtual.Log, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.log == nil {
		return nil, errors.New("the node is off")
	}
	return n.log, nil
}

// still reports whether log is the node's current log. Nobody hears a node that has crashed.
func (n *bubbleNode) still(log *virtual.Log) error {
	if now, err := n.on(); err != nil || now != log {
		return errors.New("the node went off meanwhile")
	}
	return nil
}

// A process is a node's connection to the others. After a crash it hears nothing more.
type process struct {
	*bubbleNode
	host *memHost
}

// observe opens the loglet of a segment that this node does not order. Entries that CometBFT has
// ordered must be proven.
func (n process) observe(ctx context.Context, s *store.Store, seg consensus.Segment) (engine.Loglet, error) {
	o := observer.Options{Peers: n, CheckInterval: 200 * time.Millisecond}
	if seg.Spec.Engine == Name {
		o.Prove = n.prove
	}
	return observer.Engine(o).Open(ctx, s, seg)
}

func (n process) prove(ctx context.Context, from consensus.Member, seg consensus.Segment, lsn consensus.LSN, digest consensus.Digest) (proof []byte, err error) {
	err = n.ask(from, func(log *virtual.Log) (err error) {
		proof, err = log.Attest(ctx, lsn)
		return err
	})
	if err != nil {
		return nil, err
	}
	return proof, Verify(seg, lsn, digest, proof)
}

// deceives reports whether a member is the Byzantine member.
func (n process) deceives(m consensus.Member) bool { return m.ID == n.members[n.byzantine].ID }

// forge changes the last of some entries, as a Byzantine member would. Everything then fits except the proof.
// Segments whose members may only crash have no proofs, and their observers trust the sender.
func forge(of *virtual.Log, entries []consensus.Entry) []consensus.Entry {
	last := len(entries) - 1
	if last < 1 || of.Segments()[entries[last].Epoch-1].Spec.Engine != Name {
		return entries
	}
	entries = slices.Clone(entries)
	e := &entries[last]
	e.Record.Payload = append([]byte("forged"), e.Record.Payload...)
	e.Digest = consensus.NextDigest(entries[last-1].Digest, *e)
	return entries
}

// ask has a member answer this node, if they are connected and both stay on.
func (n process) ask(m consensus.Member, question func(*virtual.Log) error) error {
	i := slices.IndexFunc(n.nodes, func(o *bubbleNode) bool { return publicKey(key("node", o.index)).Equal(m.NodeKey) })
	if i < 0 {
		return errors.New("no such node")
	}
	log, err := n.nodes[i].on()
	if err = errors.Join(err, n.host.reaches(i)); err != nil {
		return err
	}
	err = question(log)
	return errors.Join(err, n.host.reaches(i), n.nodes[i].still(log))
}

// Known is observer.Peers'.
func (n process) Known([]consensus.Member) (all []consensus.Member) {
	for _, other := range n.nodes {
		if other != n.bubbleNode {
			all = append(all, n.members[other.index])
		}
	}
	return all
}

// SegmentEnds is virtual.Peers'.
func (n process) SegmentEnds(ctx context.Context, seg consensus.Segment) (ends []consensus.SegmentEnd, err error) {
	err = errors.New("nobody answers")
	for _, m := range n.Known(nil) {
		var end consensus.SegmentEnd
		var ended bool
		failed := n.ask(m, func(log *virtual.Log) (err error) {
			end, ended, err = log.SegmentEnd(ctx, seg.Epoch)
			return err
		})
		if failed == nil {
			if err = nil; ended && len(ends) == 0 && end.Verify(seg) == nil {
				ends = append(ends, end)
			}
		}
	}
	return ends, err
}

// StartAttestation is virtual.Peers'.
func (n process) StartAttestation(ctx context.Context, m consensus.Member, seg consensus.Segment) (attestation consensus.StartAttestation, err error) {
	err = n.ask(m, func(log *virtual.Log) (err error) {
		attestation, err = log.StartAttestation(ctx, seg.Epoch)
		return err
	})
	return attestation, err
}

// Prepare is virtual.Peers'.
func (n process) Prepare(ctx context.Context, m consensus.Member, p consensus.Prepare) (ready consensus.Ready, err error) {
	err = n.ask(m, func(log *virtual.Log) (err error) {
		ready, err = log.Prepare(ctx, p)
		return err
	})
	return ready, err
}

// Admit is virtual.Peers'.
func (n process) Admit(ctx context.Context, m consensus.Member, a store.Admission) error {
	return n.ask(m, func(log *virtual.Log) error { return log.Admit(ctx, n.members[n.index].NodeKey, a) })
}

// Status is virtual.Peers', and observer.Peers'.
func (n process) Status(_ context.Context, m consensus.Member) (status consensus.Status, err error) {
	err = n.ask(m, func(log *virtual.Log) error {
		if status = log.Status(); n.deceives(m) {
			status.Tail += 1000
		}
		return nil
	})
	return status, err
}

// Follow is observer.Peers'.
func (n process) Follow(ctx context.Context, m consensus.Member, from consensus.LSN, take func([]consensus.Entry) error) (err error) {
	for err == nil {
		var entries []consensus.Entry
		err = n.ask(m, func(log *virtual.Log) (err error) {
			if entries, err = log.Follow(ctx, from, 0); n.deceives(m) {
				entries = forge(log, entries)
			}
			return err
		})
		if err == nil {
			from += consensus.LSN(len(entries))
			err = take(entries)
		}
	}
	return err
}

// Append is observer.Peers'.
func (n process) Append(ctx context.Context, among []consensus.Member, r consensus.Record) (lsn consensus.LSN, err error) {
	err = errors.New("nobody is there")
	for _, m := range among {
		asked := false
		err = n.ask(m, func(log *virtual.Log) (err error) {
			if log.Status().Role == consensus.Observes.String() {
				return errors.New("it takes nothing from others")
			}
			asked = true
			lsn, err = log.Append(ctx, r)
			return err
		})
		if err == nil {
			return lsn, nil
		}
		if asked {
			err = errors.Join(consensus.ErrUnknownFate, err)
		}
	}
	return 0, err
}

// Tail is observer.Peers'.
func (n process) Tail(ctx context.Context, among []consensus.Member, c consensus.Consistency) (lsn consensus.LSN, digest consensus.Digest, err error) {
	err = errors.New("nobody is there")
	for _, m := range among {
		err = n.ask(m, func(log *virtual.Log) (err error) {
			if log.Status().Role == consensus.Observes.String() {
				return errors.New("it does not order")
			}
			lsn, err = log.Tail(ctx, c)
			return err
		})
		if err == nil {
			return lsn, digest, nil
		}
	}
	return 0, digest, err
}
