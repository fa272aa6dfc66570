package logserver

import (
	"bytes"
	"crypto/ed25519"
	"fmt"
	"log/slog"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/network"
	"ledgerd/consensus/paxos"
	"ledgerd/consensus/store"
	"ledgerd/node"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/test/testenv"
)

const admin = 100

func key(n byte) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(bytes.Repeat([]byte{n}, ed25519.SeedSize))
}

func public(n byte) ed25519.PublicKey { return key(n).Public().(ed25519.PublicKey) }

// newHome makes the server of a network whose two members never run.
func newHome(t *testing.T) node.Options {
	opts := node.Options{
		Program: node.Program{Engines: []engine.Kind{paxos.Kind()}}, Config: config.ForServer(), Home: home.Home(t.TempDir()),
		Logger: slog.New(slog.DiscardHandler), Fatal: func(err error) { t.Error(err) },
	}
	opts.Config.Peer.Listen, opts.Config.Metrics.Listen = "127.0.0.1:0", ""
	self, err := Init(t.Context(), opts.Home, network.Member{ID: 3, Name: "server", PeerAddress: "127.0.0.1:1"}, opts.Config, nil)
	require.NoError(t, err)
	c := network.Config{
		Engine: paxos.Name, Servers: []network.Member{self}, Quorums: consensus.Quorums{Copies: 2},
		Administrators: []network.Administrator{{Key: network.HexKey(public(admin))}}, Threshold: 1,
	}
	for id := byte(1); id <= 2; id++ {
		c.Members = append(c.Members, network.Member{ID: uint64(id), Name: fmt.Sprint("node", id), NodeKey: network.HexKey(public(id)), PeerAddress: testenv.FreeAddress(t)})
	}
	c.EnsureDefaults()
	opts.Genesis, err = network.New(c, nil)
	require.NoError(t, err)
	again, err := Init(t.Context(), opts.Home, self, opts.Config, opts.Genesis)
	require.NoError(t, err)
	require.Equal(t, self, again, "the key stays")
	return opts
}

// run calls use with a server that listens, but asks nobody by itself.
func run(t *testing.T, opts node.Options, use func(*Server)) {
	require.NoError(t, with(t.Context(), opts, new(store.Damage), func(s *Server) error {
		require.NoError(t, s.listen(t.Context()))
		use(s)
		return nil
	}))
}

// asking returns a signed request for the segment after seg. Requests differ by their number.
func asking(seg consensus.Segment, number consensus.LSN, signer byte) consensus.Prepare {
	q := consensus.Request{NetworkID: seg.Network, Epoch: seg.Epoch + 1, Spec: seg.Spec, NotAfter: 1000 + number}
	return consensus.Prepare{Request: q, Signatures: []consensus.Signature{q.Sign(key(signer))}}
}

func sealed(seg consensus.Segment, p consensus.Prepare) consensus.SegmentEnd {
	seal := consensus.Seal{Request: p.Request, Signatures: p.Signatures}
	for id := byte(1); id <= 2; id++ {
		seal.Ready = append(seal.Ready, consensus.SignReady(key(id), p.Request.Hash(), 0, consensus.Digest{}, consensus.Digest{}, consensus.Everyone()))
	}
	return consensus.SegmentEnd{Seal: consensus.Entry{LSN: seg.Base + 9, Epoch: seg.Epoch, Record: seal.Record()}}
}

func recovered(seg consensus.Segment, count uint64) consensus.SegmentEnd {
	r := consensus.Recovery{NetworkID: seg.Network, Epoch: seg.Epoch + 1, Count: count, Base: seg.Base + 5, Spec: seg.Spec}
	return consensus.SegmentEnd{Recovery: &consensus.SignedRecovery{Recovery: r, Signatures: []consensus.Signature{r.Sign(key(admin))}}}
}

// connected returns, for each part, whether it is connected.
func connected(s *Server) map[consensus.Digest]bool {
	all := make(map[consensus.Digest]bool)
	for _, p := range s.now().parts {
		all[p.seg.Identity] = p.connected
	}
	return all
}

func TestPrepareChecksTheRequest(t *testing.T) {
	run(t, newHome(t), func(s *Server) {
		first := s.now().last()
		without, expired, elsewhere := first, asking(first, 0, admin), first
		without.Spec.Servers = nil
		expired.Request.Expires = 1
		expired.Signatures[0] = expired.Request.Sign(key(admin))
		elsewhere.Network[0]++
		for want, p := range map[string]consensus.Prepare{
			"0 good signatures": asking(first, 0, 1), "does not name it": asking(without, 0, admin), "expired": expired, "is for network": asking(elsewhere, 0, admin),
		} {
			_, err := service{s}.Prepare(t.Context(), p)
			require.ErrorIs(t, err, consensus.ErrInvalid, want)
			require.ErrorContains(t, err, want)
		}
		without.Spec.Members = slices.Concat(first.Spec.Members, first.Spec.Servers)
		_, err := service{s}.Prepare(t.Context(), asking(without, 0, admin))
		require.ErrorIs(t, err, consensus.ErrUnfit, "a server cannot be a member")
		require.Len(t, s.now().parts, 1)
	})
}

// TestLifeOfParts follows two requests for one epoch through restarts. No member confirms that it
// holds the first segment, so that segment stays (invariants 3 to 5).
func TestLifeOfParts(t *testing.T) {
	opts := newHome(t)
	var first, winner, loser consensus.Segment
	run(t, opts, func(s *Server) {
		first = s.now().last()
		winner, loser = asking(first, 1, admin).Request.Segment(), asking(first, 2, admin).Request.Segment()
		for _, number := range []consensus.LSN{1, 2, 1} {
			require.NoError(t, service{s}.prepare(t.Context(), asking(first, number, admin)))
		}
	})
	run(t, opts, func(s *Server) {
		require.Equal(t, map[consensus.Digest]bool{first.Identity: true, winner.Identity: true, loser.Identity: true}, connected(s))
		require.NoError(t, s.adopt(s.now().ended(1, sealed(first, asking(first, 1, admin)))))
		require.NoError(t, s.release(t.Context()))
		require.Equal(t, map[consensus.Digest]bool{first.Identity: true, winner.Identity: true, loser.Identity: false}, connected(s))
		s.begun = winner.Identity
		require.NoError(t, s.release(t.Context()))
	})
	run(t, opts, func(s *Server) {
		require.NoError(t, s.join(loser))
		require.Equal(t, map[consensus.Digest]bool{first.Identity: true, winner.Identity: true}, connected(s))
		require.NoError(t, s.adopt(s.now().ended(2, recovered(s.now().last(), 1))))
		require.Equal(t, map[consensus.Digest]bool{first.Identity: false, winner.Identity: false, s.now().last().Identity: true}, connected(s), "a recovery fences")
	})
}

// TestRecoveriesYieldToBegunSegments checks invariant 2.
func TestRecoveriesYieldToBegunSegments(t *testing.T) {
	run(t, newHome(t), func(s *Server) {
		open, first := s.now().history, s.now().last()
		seal, one, two := sealed(first, asking(first, 0, admin)), recovered(first, 1), recovered(first, 2)
		for name, c := range map[string]struct {
			history     history
			told        []consensus.SegmentEnd
			begun, want *consensus.SegmentEnd
		}{
			"nothing":                             {open, nil, nil, nil},
			"a Seal":                              {open, []consensus.SegmentEnd{seal}, nil, &seal},
			"a recovery of a dead successor":      {open.ended(1, seal), []consensus.SegmentEnd{one}, nil, &one},
			"a recovery of a finished segment":    {open.ended(1, seal), []consensus.SegmentEnd{one}, &seal, &seal},
			"both at once":                        {open, []consensus.SegmentEnd{seal, one}, &seal, &seal},
			"a higher count":                      {open.ended(1, one), []consensus.SegmentEnd{two}, nil, &two},
			"a lower count":                       {open.ended(1, two), []consensus.SegmentEnd{one}, nil, &two},
			"a higher count, after the beginning": {open.ended(1, one), []consensus.SegmentEnd{two}, &one, &one},
		} {
			begun := func(seg consensus.Segment) bool {
				return c.begun != nil && seg.Identity == c.begun.Next(first).Identity
			}
			require.Equal(t, c.want, c.history.choose(1, c.told, begun), name)
		}

		second := open.ended(1, seal)
		require.Equal(t, consensus.Epoch(1), second.final(consensus.Digest{}))
		require.Equal(t, consensus.Epoch(2), second.final(second.last().Identity))
		require.Equal(t, consensus.Epoch(2), second.ended(2, sealed(second.last(), asking(second.last(), 0, admin))).final(consensus.Digest{}))
		require.Equal(t, consensus.Epoch(1), open.ended(1, one).final(one.Next(first).Identity), "a later recovery may replace it")
		again := open.ended(1, two)
		require.Nil(t, again.choose(2, []consensus.SegmentEnd{recovered(again.last(), 1)}, nil), "counts ascend")
	})
}
