package comet

import (
	"bytes"
	"crypto/ed25519"
	"fmt"
	"log/slog"
	"net"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	cs "github.com/cometbft/cometbft/consensus"
	"github.com/cometbft/cometbft/evidence"
	"github.com/cometbft/cometbft/p2p"
	cmtcons "github.com/cometbft/cometbft/proto/tendermint/consensus"
	protomem "github.com/cometbft/cometbft/proto/tendermint/mempool"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	sm "github.com/cometbft/cometbft/state"
	"github.com/cometbft/cometbft/types"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/peer/budget"
	"ledgerd/consensus/peer/floodguard"
	"ledgerd/test/testenv"
)

// TestGuardBlames: each kind of bad input counts for its sender, in a metric and in one line for each reason.
func TestGuardBlames(t *testing.T) {
	var lines testenv.Buffer
	registry := prometheus.NewRegistry()
	accounts, err := budget.New(0, slog.New(slog.NewTextHandler(&lines, nil)), registry)
	require.NoError(t, err)
	c := startCluster(t, 4, func(id uint64, o *Options) {
		if id == 1 {
			o.budget = accounts
		}
	})
	c.connect()
	c.Append(4, 20)
	require.Empty(t, lines.String(), "an honest member is blamed")

	victim, liar := c.Loglet(1), c.Loglet(4)
	blamed := func(reason budget.Reason) float64 {
		return testenv.Metrics(t, registry)[fmt.Sprintf("ledgerd_peer_blamed_total peer=%x reason=%s", liar.self.NodeKey, reason)]
	}
	c.Eventually("too many connections", func() bool {
		conn, err := net.Dial("tcp", address(victim.self, 1))
		require.NoError(t, err)
		defer conn.Close()
		_, _ = conn.Write(floodguard.Greet(liar.opts.NodeKey, liar.seg.Identity, victim.self.NodeKey))
		_, err = conn.Read(make([]byte, 1))
		return err != nil && blamed(budget.Rate) > 0
	})
	vote := &cmtproto.Vote{Type: cmtproto.PrevoteType, Height: 1, ValidatorAddress: validatorSet(liar.seg).Validators[0].Address, Signature: make([]byte, ed25519.SignatureSize)}
	for name, e := range map[string]p2p.Envelope{
		"false signature":    {ChannelID: cs.VoteChannel, Message: &cmtcons.Vote{Vote: vote}},
		"large vote":         {ChannelID: cs.VoteChannel, Message: &cmtcons.Vote{Vote: &cmtproto.Vote{Extension: make([]byte, 4<<10)}}},
		"negative height":    {ChannelID: cs.StateChannel, Message: &cmtcons.NewRoundStep{Height: -1}},
		"empty transactions": {ChannelID: gossipChannel, Message: &protomem.Txs{Txs: make([][]byte, 1000)}},
		"junk":               {ChannelID: gossipChannel, Message: &protomem.Txs{Txs: [][]byte{bytes.Repeat([]byte{9}, 99)}}},
		"no evidence":        {ChannelID: evidence.EvidenceChannel, Message: &cmtproto.EvidenceList{Evidence: make([]cmtproto.Evidence, 2)}},
	} {
		// If both members dial at once, either connection may end without a message. Get comes before the
		// look at the metric, so that the connection after the blame does not get this message again.
		before := blamed(budget.Invalid)
		c.Eventually(name, func() bool {
			to := liar.peers.Peers().Get(peerID(victim.self))
			done := blamed(budget.Invalid) > before
			if to != nil && !done {
				to.TrySend(e)
			}
			return done
		})
	}
	c.Append(4, 1)
	c.Agree(c.IDs()...)
	require.Equal(t, 2, strings.Count(lines.String(), "\n"), lines.String())
	require.Equal(t, 2, strings.Count(lines.String(), liar.self.String()))
}

// TestGuardSeesEachHeight: CometBFT publishes no NewRound for a height whose proposal arrives before its round
// begins. If the guard missed such heights, their votes would share one quota, and honest members would be blamed.
func TestGuardSeesEachHeight(t *testing.T) {
	l := startCluster(t, 4, nil).Loglet(1)
	testenv.Eventually(t, "the guard knows the height", func() bool {
		require.NoError(t, l.bus.PublishEventNewRoundStep(types.EventDataRoundState{Height: 1000, Step: "RoundStepPrevote"}))
		return l.guard.round.Load().height == 1000
	})
}

// A deafPeer takes block parts at once, and other messages never.
type deafPeer struct {
	p2p.Peer
	guarded *guardedPeer
	quit    chan struct{}
}

func (p *deafPeer) ID() p2p.ID            { return "deaf" }
func (p *deafPeer) Get(string) any        { return p.guarded }
func (p *deafPeer) Quit() <-chan struct{} { return p.quit }

func (p *deafPeer) Send(e p2p.Envelope) bool {
	if e.ChannelID != cs.DataChannel {
		<-p.quit
	}
	return true
}

func segmentOf(members int) (seg consensus.Segment) {
	for id := range uint64(members) {
		seg.Spec.Members = append(seg.Spec.Members, consensus.Member{ID: id + 1, ConsensusKey: publicOf(votesKey(id + 1))})
	}
	return seg
}

// TestGuardDelays: the messages of an honest round pass at once, and floods do not (invariant 11).
func TestGuardDelays(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2)) // the budget grows with it
	synctest.Test(t, func(t *testing.T) {
		accounts, err := budget.New(0, slog.New(slog.DiscardHandler), nil)
		require.NoError(t, err)
		woken, raw := 0, &deafPeer{quit: make(chan struct{})}
		g := &guard{validators: validatorSet(segmentOf(4)), round: new(atomic.Pointer[currentRound]), wake: func() { woken++ }, hangUp: func(p2p.Peer, any) { close(raw.quit) }}
		p := &guardedPeer{Peer: raw, guard: g, account: &account{Account: accounts.Account([32]byte{}, true)}}
		raw.guarded = p
		rounds := 0
		takes := func(times int, f func()) time.Duration {
			rounds++ // by turns, only the height changes and only the round
			now, begun := currentRound{height: int64(rounds+1) / 2, round: int32(rounds / 2)}, time.Now()
			for range times {
				g.round.Store(new(now)) // a further step of the same round
				f()
			}
			return time.Since(begun)
		}
		part := &cmtcons.BlockPart{Part: cmtproto.Part{Bytes: make([]byte, types.BlockPartSizeBytes)}}
		for name, f := range map[string]func(){
			"votes":      func() { _ = g.admit(p, &cmtcons.Vote{}) },
			"proposals":  func() { _ = g.admit(p, &cmtcons.Proposal{}) },
			"parts":      func() { _ = g.admit(p, part) },
			"bytes":      func() { _ = guardedReactor{}.FilterMsgBytes(cs.DataChannel, raw, part.Part.Bytes) },
			"old blocks": func() { p.Send(p2p.Envelope{ChannelID: cs.DataChannel, Message: part}) },
		} {
			require.Zero(t, takes(32, f)+takes(32, f), name)
			require.Greater(t, takes(10_000, f), 5*time.Second, name)
		}
		require.Equal(t, 3, woken)

		checked := 0
		gossip := newGossip(nil, func(consensus.Record) error { checked++; return consensus.ErrInvalid })
		records := &protomem.Txs{Txs: [][]byte{encodeRecord(consensus.Record{App: "a", ID: consensus.RecordID{Session: 1, Seq: 1}})}}
		require.Zero(t, takes(60_000, func() { gossip.Receive(p2p.Envelope{Src: p, Message: records}) }), "votes wait for records")
		require.InDelta(t, 40_000, checked, 1000)

		for range maxSending + 1 { // the last one hangs up, or the test ends in a deadlock
			go p.Send(p2p.Envelope{ChannelID: cs.StateChannel})
		}
		<-raw.quit
	})
}

// TestBackdatedVotes: the lying members cannot choose a block's time, and the quorum is what it was.
func TestBackdatedVotes(t *testing.T) {
	for members := 1; members <= 13; members++ {
		seg, quorum, now := segmentOf(members), members*2/3+1, time.Now()
		seg.Spec.Organisations = []consensus.Organisation{{Name: "a"}}
		set := validatorSet(seg)
		require.EqualValues(t, quorum, set.TotalVotingPower()*2/3/power(seg.Spec)+1)
		for _, lie := range []time.Time{now, genesisTime, now.Add(time.Hour)} {
			var commit types.Commit
			for i, v := range set.Validators {
				signature := types.CommitSig{BlockIDFlag: types.BlockIDFlagCommit, ValidatorAddress: v.Address, Timestamp: now}
				if i < (members-1)/3 {
					signature.Timestamp = lie
				}
				if commit.Signatures = append(commit.Signatures, signature); i+1 >= quorum {
					median, err := sm.MedianTime(&commit, set)
					require.NoError(t, err)
					require.Equal(t, now, median, "%d votes of %d members", i+1, members)
				}
			}
		}
	}
}
