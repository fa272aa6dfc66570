package notary

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/notary/receipt"
	"ledgerd/consensus"
)

// A network has four members of different organisations on a log in memory. It runs in fake time.
type network struct {
	*testing.T
	log     *apptest.Log
	segment consensus.Segment
	members []*member
	records atomic.Uint64

	mu     sync.Mutex
	blocks []consensus.LSN // where each block after the genesis block has ended
}

type member struct {
	*Notary
	network  *network
	id       uint64
	applier  *apply.Applier
	stop     func()
	metrics  *prometheus.Registry
	mute     atomic.Bool // it accepts connections, and never answers
	replaced atomic.Bool // as after a skip
	forks    atomic.Bool // its ledger has other blocks
}

func (m *member) Segments() []consensus.Segment { return []consensus.Segment{m.network.segment} }

func keyOf(i int) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(bytes.Repeat([]byte{byte(i)}, 32))
}
func publicOf(i int) ed25519.PublicKey { return keyOf(i).Public().(ed25519.PublicKey) }

// withoutDuty is a notary that applies the log and could sign, but does nothing by itself.
type withoutDuty struct{ apps.App }

// newNetwork starts the members, and waits for the first checkpoint. The test acts for the liars.
func newNetwork(t *testing.T, params map[string]string, witnesses []string, liars ...int) *network {
	n := &network{T: t, log: apptest.NewLog(consensus.NetworkID{1})}
	n.log.Now, n.log.Delay = func() uint64 { return uint64(time.Now().UnixMilli()) }, 20*time.Millisecond
	spec := consensus.Spec{Faults: consensus.ByzantineFaults, Apps: map[string][]byte{App: consensus.EncodeParams(params)}}
	for i := range 4 {
		name := fmt.Sprint("bank-", i)
		spec.Members = append(spec.Members, consensus.Member{ID: uint64(i + 1), Name: name, NodeKey: publicOf(i)})
		spec.Organisations = append(spec.Organisations, consensus.Organisation{Name: name, Nodes: []string{name}})
	}
	n.segment = consensus.GenesisSegment(consensus.NetworkID{1}, spec)
	for i := range 4 {
		m := &member{network: n, id: uint64(i + 1), metrics: prometheus.NewRegistry()}
		app, err := open(apps.Env{
			FS: vfs.NewMem(), Dir: App, Segments: m.Segments, Blocks: m.blockHashes, Dial: m.dial, Replaced: m.replaced.Load, NodeKey: publicOf(i), NoteKey: keyOf(i),
			Params: func(consensus.Epoch) map[string]string { return params }, Settings: &settings{witnesses},
			Fatal: func(err error) { t.Error(err) }, Logger: slog.New(slog.DiscardHandler), Metrics: m.metrics,
		})
		require.NoError(t, err)
		m.Notary, n.members = app.(*Notary), append(n.members, m)
	}
	for i, m := range n.members {
		var app apps.App = m.Notary
		if slices.Contains(liars, i) {
			m.working.Store(true)
			app = withoutDuty{app}
		}
		m.applier, m.stop = apptest.Start(t, sharedLog{n.log, m}, App, app, false)
		t.Cleanup(func() { m.stop(); require.NoError(t, m.Close()) })
	}
	time.Sleep(5 * time.Second)
	return n
}

// A sharedLog is the log as one member sees it.
type sharedLog struct {
	*apptest.Log
	m *member
}

func (l sharedLog) Segments() []consensus.Segment { return l.m.Segments() }

func (l sharedLog) Sign(r consensus.Record) consensus.Record {
	r.Author, r.Signature = l.m.id, make([]byte, ed25519.SignatureSize)
	return r
}

func (m *member) dial(ctx context.Context, to consensus.Member) (net.Conn, error) {
	other := m.network.members[to.ID-1]
	near, far := net.Pipe()
	if !other.mute.Load() {
		go func() {
			defer far.Close()
			other.ServePeer(ctx, far, m.key())
		}()
	}
	return near, nil
}

func blockHash(number uint64) consensus.Digest {
	return sha256.Sum256(binary.BigEndian.AppendUint64(nil, number))
}

func (m *member) blockHashes(_ context.Context, to consensus.LSN, from uint64, limit int) (_ uint64, hashes []consensus.Digest, _ error) {
	m.network.mu.Lock()
	defer m.network.mu.Unlock()
	var last uint64
	for _, ended := range m.network.blocks {
		if ended <= to {
			last++
		}
	}
	if from == 0 || from > last {
		from = last
	}
	for number := from; number <= last && len(hashes) < limit; number++ {
		if hashes = append(hashes, blockHash(number)); m.forks.Load() {
			hashes[len(hashes)-1][0]++
		}
	}
	return from, hashes, nil
}

// put appends an entry of another application.
func (n *network) put(app string) consensus.LSN {
	return n.log.Put(consensus.Record{App: app, ID: consensus.RecordID{Session: 1, Seq: n.records.Add(1)}})
}

// endBlock ends a block, and returns its number.
func (n *network) endBlock() (uint64, consensus.LSN) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.blocks = append(n.blocks, n.put("ledger"))
	return uint64(len(n.blocks)), n.blocks[len(n.blocks)-1]
}

func (n *network) tail() consensus.LSN {
	tail, _ := n.log.Tail(n.Context(), consensus.Fast)
	return tail
}

func hashes(first, count int) (all []string) {
	for i := range count {
		all = append(all, fmt.Sprintf("%064x", first+i))
	}
	return all
}

func (m *member) add(statements ...string) int64 {
	leaf, _, err := Add(m.network.Context(), m.applier, statements)
	require.NoError(m.network, err)
	return leaf
}

// send returns the refusal of a command.
func (m *member) send(command []byte) error {
	outcome, err := m.applier.Propose(m.network.Context(), command)
	require.NoError(m.network, err)
	refusal, _ := outcome.Result.(error)
	return refusal
}

// tryProve returns a receipt that is verified with the policy of another member.
func (m *member) tryProve(leaf int64, witnesses int, within time.Duration) (receipt.Proven, error) {
	ctx, cancel := context.WithTimeout(m.network.Context(), within)
	defer cancel()
	r, err := m.Receipt(ctx, leaf, witnesses)
	text, policyErr := Policy(m.Segments(), receipt.LogKey(m.now().Origin, publicOf(3)), witnesses)
	if err := errors.Join(err, policyErr); err != nil {
		return receipt.Proven{}, err
	}
	policy, err := receipt.ParsePolicy([]byte(text))
	require.NoError(m.network, err)
	return policy.Verify(r.Encode())
}

func (m *member) prove(leaf int64, within time.Duration) receipt.Proven {
	m.network.Helper()
	proven, err := m.tryProve(leaf, 0, within)
	require.NoError(m.network, err)
	return proven
}

func (m *member) proveBlock(number uint64, ended consensus.LSN, within time.Duration) {
	m.network.Helper()
	deadline := time.Now().Add(within)
	ctx, cancel := context.WithDeadline(m.network.Context(), deadline)
	defer cancel()
	marked, err := m.AwaitMark(ctx, number)
	require.NoError(m.network, err)
	leaf, err := m.FindMark(ctx, blockHash(marked), ended)
	require.NoError(m.network, err)
	require.Equal(m.network, blockHash(number), m.prove(leaf, time.Until(deadline)).Leaf.Hash)
}
