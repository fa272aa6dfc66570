package node

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/rpc/logapi"
)

func TestLacksFiles(t *testing.T) {
	type files = consensus.FileHealth
	heir, leaver := consensus.Member{ID: 2, Name: "heir", NodeKey: make([]byte, 32)}, consensus.Member{ID: 1, Name: "leaver"}
	last := consensus.Segment{Base: 10, Spec: consensus.Spec{Members: []consensus.Member{heir}, Apps: map[string][]byte{"ledger": nil}}}
	members := []logapi.MemberStatus{{Member: heir, InSegment: true}, {Member: leaver}}
	report := func(applied consensus.LSN, f files) consensus.Status {
		return consensus.Status{Health: consensus.Health{Apps: []consensus.AppHealth{{Name: "ledger", Applied: applied, Files: f}}}}
	}
	whole, window := report(9, files{Local: 2}), report(9, files{Local: 1, Pruned: 1})
	for want, answer := range map[string]consensus.Status{
		"does not report":       report(5, files{Local: 1}),
		"must still copy 1 MiB": report(9, files{Local: 1, Missing: 1}),
		"must still verify":     report(9, files{Evicted: 1, Unverified: 1}),
		"has the whole history": window,
	} {
		require.ErrorContains(t, lacksFiles(last, members, []consensus.Status{answer, whole}), want)
	}
	require.ErrorContains(t, lacksFiles(last, members, []consensus.Status{window, report(9, files{Missing: 2})}), "whole history", "the leaver's backup is away")
	for _, answers := range [][]consensus.Status{{report(9, files{Evicted: 2}), whole}, {window, window}, {report(9, files{}), whole}, {{}, {}}} {
		require.NoError(t, lacksFiles(last, members, answers))
	}
}

// TestSilentKeeperOfHistory: a former member may have what the members have pruned, also after later reconfigurations.
func TestSilentKeeperOfHistory(t *testing.T) {
	heir, leaver := consensus.Member{ID: 2, NodeKey: []byte("heir")}, consensus.Member{ID: 1, NodeKey: []byte("leaver")}
	log := new(scriptedLog)
	for i, m := range []consensus.Member{leaver, heir, heir} {
		log.segments = append(log.segments, consensus.Segment{Epoch: consensus.Epoch(i + 1), Spec: consensus.Spec{Members: []consensus.Member{m}}})
	}
	r := newReconfigurations(log, heir.NodeKey, answers{})
	defer r.Close()
	for pruned := range uint64(2) {
		log.status.Health.Apps = []consensus.AppHealth{{Name: "ledger", Files: consensus.FileHealth{Local: 1, Pruned: pruned}}}
		require.Equal(t, pruned == 0, r.Members(t.Context())[1].MayStop)
	}
}
