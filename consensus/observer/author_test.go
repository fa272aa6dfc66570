package observer_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// signedAt returns a new record, signed at a node for its applications.
func (w *town) signedAt(id, n uint64) consensus.Record {
	r := record(n)
	r.NotAfter = 0
	return w.nodes[id].log.Sign(r)
}

// author appends r at a node, and returns the LSN and the author of the entry.
func (w *town) author(id uint64, r consensus.Record) (consensus.LSN, uint64) {
	w.Helper()
	lsn, err := w.nodes[id].log.Append(w.ctx, r)
	require.NoError(w, err)
	entries, err := w.nodes[id].log.Read(w.ctx, lsn, lsn+1)
	require.NoError(w, err)
	require.Equal(w, r.Key(), entries[0].Record.Key())
	return lsn, entries[0].Record.Author
}

// TestAuthors: a member signs its own records and the records of observers. The same record through
// another member is a duplicate. A member refuses to sign the record of another member.
func TestAuthors(t *testing.T) {
	w := newTown(t, 5, 3, testenv.Timeout)
	own := w.signedAt(1, 1)
	first, author := w.author(1, own)
	require.Equal(t, uint64(1), author)
	again, author := w.author(2, own)
	require.Equal(t, first, again)
	require.Equal(t, uint64(1), author)

	forwarded := w.signedAt(4, 2)
	require.True(t, forwarded.Forwarded())
	require.Zero(t, forwarded.Author)
	first, author = w.author(4, forwarded)
	require.Contains(t, []uint64{1, 2, 3}, author)
	_, err := w.nodes[5].log.Append(w.ctx, w.signedAt(4, 9))
	require.ErrorContains(t, err, "another node as its origin")
	for id := uint64(1); id <= 4; id++ {
		again, _ = w.author(id, forwarded)
		require.Equal(t, first, again, "node %d", id)
	}

	other := w.nodes[1].node.Peers(func() []consensus.Member { return w.places })
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		ctx, cancel := context.WithTimeout(w.ctx, 200*time.Millisecond)
		defer cancel()
		_, err := other.Append(ctx, w.places[1:2], w.signedAt(4, 3))
		require.ErrorContains(t, err, "signs its records itself")
		require.NotErrorIs(t, err, consensus.ErrUnknownFate) // as after a call that did not end in time
	}, testenv.Timeout, time.Millisecond)
}

// TestRefusedApplication: the members keep an observer's record out of the log, whether it asks for a
// signature or not.
func TestRefusedApplication(t *testing.T) {
	w := newTown(t, 4, 3, testenv.Timeout)
	r, observer := record(1), w.nodes[4].log
	r.App, r.NotAfter = "closed", 0
	for _, sent := range []consensus.Record{observer.Sign(r), observer.Stamp(r)} {
		_, err := observer.Append(w.ctx, sent)
		require.ErrorIs(t, err, consensus.ErrRefused)
		require.ErrorContains(t, err, "only members write")
	}
	_, author := w.author(1, w.nodes[1].log.Sign(r))
	require.EqualValues(t, 1, author)
}

// TestAuthorLeaves: members change between the signature of a record and its append.
func TestAuthorLeaves(t *testing.T) {
	w := newTown(t, 4, 3, testenv.Timeout)
	old, late, forwarded := w.signedAt(1, 1), w.signedAt(1, 2), w.signedAt(4, 3)
	lsn, _ := w.author(1, old)
	w.reconfigure(2, 2, 2, 4)
	w.role(1, consensus.Observes)
	w.role(4, consensus.Orders)

	again, _ := w.author(1, old)
	require.Equal(t, lsn, again)
	_, err := w.nodes[1].log.Append(w.ctx, late)
	require.ErrorIs(t, err, consensus.ErrExpired)
	require.NotErrorIs(t, err, consensus.ErrUnknownFate)
	_, author := w.author(1, w.signedAt(1, 2))
	require.Contains(t, []uint64{2, 3, 4}, author)
	_, author = w.author(4, forwarded)
	require.Equal(t, uint64(4), author, "its writer is a member now")
}
