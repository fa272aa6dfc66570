package comet

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/logtest"
	"ledgerd/consensus/store"
	"ledgerd/test/testenv"
)

// key derives a private key from words.
func key(words ...any) ed25519.PrivateKey {
	seed := sha256.Sum256(fmt.Append(nil, words...))
	return ed25519.NewKeyFromSeed(seed[:])
}

func publicKey(k ed25519.PrivateKey) ed25519.PublicKey { return k.Public().(ed25519.PublicKey) }

// A town is the common data of some members: keys, addresses, and the lines between them. Lines can
// be frozen and cut.
type town struct {
	members []consensus.Member
	dir     string
	lines   map[way]*line
	frozen  sync.RWMutex // held by freeze
	engines []*Engine
}

// A way is a directed link between two members, for either the even or the odd epochs.
type way struct{ from, to, parity int }

// newTown makes members, and a line from each of them to each other.
func newTown(tb logtest.TB, members int) *town {
	tb.Helper()
	dir, err := os.MkdirTemp("", "comet-")
	require.NoError(tb, err)
	t := &town{dir: dir, lines: map[way]*line{}}
	tb.Cleanup(func() {
		for _, e := range t.engines {
			_ = e.Close()
		}
		for _, l := range t.lines {
			l.close()
		}
		_ = os.RemoveAll(dir)
	})
	addresses := make([]string, 2*members)
	for i := range addresses {
		addresses[i] = testenv.FreeAddress(tb)
	}
	for i := range members {
		t.members = append(t.members, consensus.Member{
			ID: uint64(i) + 1, NodeKey: publicKey(key("node", i)), ConsensusKey: publicKey(key("votes", i)),
			EngineData: map[string]string{Name: encodeAddresses(addresses[2*i : 2*i+2])},
		})
		for from := range members {
			for parity, to := range addresses[2*i : 2*i+2] {
				t.lines[way{from, i, parity}] = newLine(tb, t, to)
			}
		}
	}
	return t
}

func (t *town) spec() consensus.Spec {
	return consensus.Spec{
		Engine: Name, Faults: consensus.ByzantineFaults, Members: t.members,
		Admins: []ed25519.PublicKey{publicKey(key("administrator"))}, Threshold: 1,
	}
}

// seal is a Seal of the first epoch, for another with the same members.
func (t *town) seal() consensus.Record {
	q := consensus.Request{NetworkID: consensus.NetworkID{1}, Epoch: 2, Spec: t.spec(), NotAfter: 1 << 40}
	s := consensus.Seal{Request: q, Signatures: []consensus.Signature{q.Sign(key("administrator"))}}
	for i := range t.members {
		s.Ready = append(s.Ready, consensus.SignReady(key("node", i), q.Hash(), 0, consensus.Digest{}, consensus.Digest{}, consensus.Everyone()))
	}
	return s.Record()
}

func (t *town) options(member int) Options {
	return Options{
		NodeKey: key("node", member), ConsensusKey: key("votes", member), Dir: filepath.Join(t.dir, fmt.Sprint(member)),
		Address: func(m consensus.Member, parity int) string {
			return t.lines[way{member, int(m.ID) - 1, parity}].address()
		},
	}
}

// freeze stops all traffic between members.
func (t *town) freeze() (thaw func()) {
	t.frozen.Lock()
	return t.frozen.Unlock
}

// isolate breaks all connections of a member and prevents new ones, or permits them again.
func (t *town) isolate(id uint64, cut bool) {
	member := int(id) - 1
	for w, l := range t.lines {
		if w.from == member || w.to == member {
			l.sever(cut)
		}
	}
}

// closePorts breaks all connections of even (0) or odd (1) epochs and prevents new ones, as a
// firewall with a missing rule does. Or it permits them again.
func (t *town) closePorts(parity int, closed bool) {
	for w, l := range t.lines {
		if w.parity == parity {
			l.sever(closed)
		}
	}
}

// harness is the suite's. The suite seals with a spec whose members have no keys, so the engine
// gets the town's members. The timeout is for a whole check, and the 25 crashes take a minute.
func harness(members int) logtest.Harness {
	return logtest.Harness{Members: members, Timeout: 5 * time.Minute, New: func(tb logtest.TB, env logtest.Env) logtest.Cluster {
		t := newTown(tb, members)
		cut := &powerCut{tb: tb, town: t}
		spec := consensus.Spec{Engine: Name, Faults: consensus.ByzantineFaults}
		for i := range members {
			spec.Members = append(spec.Members, consensus.Member{ID: uint64(i) + 1})
		}
		return logtest.Cluster{
			Spec: spec, Freeze: cut.freeze,
			Engine: func(member int) engine.Engine {
				opts := t.options(member)
				opts.Now = env.Now
				e, err := New(opts)
				require.NoError(tb, err)
				t.engines = append(t.engines, e)
				return engine.Func(func(ctx context.Context, store *store.Store, seg consensus.Segment) (engine.Loglet, error) {
					if err := store.AllowVoting(1); err != nil {
						return nil, err
					}
					if err := cut.restore(e.walDir(seg), store.EngineArea(seg.Epoch)); err != nil {
						return nil, err
					}
					seg.Spec.Members, seg.Spec.Faults = t.members, consensus.ByzantineFaults
					return e.Open(ctx, store, seg)
				})
			},
		}
	}}
}

func TestLoglet(t *testing.T) {
	for _, members := range []int{1, 4} {
		t.Run(fmt.Sprintf("members=%d", members), func(t *testing.T) {
			if members > 1 {
				testenv.ShardOnly(t) // the tests of faults have four members
			}
			logtest.Run(t, harness(members))
		})
	}
}
