package apply_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
)

// TestQuorum: the dispatcher reports a lost quorum soon, but neither an election nor a busy log.
func TestQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := newLog()
		log.CutOff(true)
		p := add(t, newHost(t, log, apply.Options{}), "echo", &fragile{apply: echo})
		require.Error(t, p.Quorum(), "a node begins without a quorum")
		log.CutOff(false)
		require.NoError(t, p.Quorum())
		stream, cancel := p.WhileQuorum(t.Context())
		defer cancel()

		for range 3 { // elections
			log.CutOff(true)
			time.Sleep(2 * time.Second)
			log.CutOff(false)
			time.Sleep(time.Second)
		}
		log.CutOff(true)
		for range 10 { // entries without heartbeats
			log.Put(consensus.Record{App: "other"})
			time.Sleep(time.Second)
		}
		require.NoError(t, p.Quorum())
		require.NoError(t, stream.Err())

		time.Sleep(2 * time.Second)
		require.Error(t, p.Quorum())
		require.ErrorIs(t, context.Cause(stream), apps.ErrNoQuorum)
		late, cancel := p.WhileQuorum(t.Context())
		defer cancel()
		require.ErrorIs(t, context.Cause(late), apps.ErrNoQuorum)
	})
}
