package raft

import (
	crand "crypto/rand"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/leader"
)

// TestTransferStalls: a leader that fails to hand over orders nearly as much as a normal leader,
// although it orders nothing during a transfer.
func TestTransferStalls(t *testing.T) {
	reader := crand.Reader
	defer func() { crand.Reader = reader }()
	crand.Reader = late{}
	s := &stage{t: t}
	defer s.close()
	s.start(3, 1000)
	s.run(0)
	first := s.actors[0]
	const ticks = 200
	answered, asked := 0, 0
	for seq := range uint64(ticks) {
		a := s.append(first, seq)
		a.Done = func(_ consensus.Offset, err error) {
			if !errors.Is(err, errCrashed) {
				require.NoError(t, err)
				answered++
			}
		}
		s.step(first, leader.Inputs{Ticks: 1, Lag: first.driver.opts.MaxLag + 1, Appends: []*leader.Append{a}})
		for way, frames := range s.frames {
			for i, f := range frames {
				if transfers(t, f) { // the message that starts the transfer is always lost
					asked++
					s.frames[way][i] = f[:frameHeaderBytes]
				}
			}
		}
		s.run(0)
	}
	require.Greater(t, asked, 2, "it does not try to hand over")
	require.Greater(t, answered, ticks/2)
}
