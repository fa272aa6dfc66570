package peering

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

// successors are nodes that have a segment's entries, and none of its engine's proofs.
type successors struct {
	logs   map[string][]consensus.Entry // by node key
	ends   []consensus.SegmentEnd
	reads  int
	blamed []string
}

func (s *successors) Blame(m consensus.Member, _ error) {
	s.blamed = append(s.blamed, string(m.NodeKey))
}

func (*successors) Attest(context.Context, consensus.Member, consensus.LSN) ([]byte, error) {
	return nil, consensus.ErrUnwritten
}

func (*successors) Status(context.Context, consensus.Member) (consensus.Status, error) {
	return consensus.Status{Epoch: 2}, nil
}

func (s *successors) SegmentEnds(context.Context, consensus.Segment) ([]consensus.SegmentEnd, error) {
	return s.ends, nil
}

// Follow is interrupted after 30 entries.
func (s *successors) Follow(_ context.Context, m consensus.Member, from consensus.LSN, take func([]consensus.Entry) error) error {
	for lsn := from; lsn < from+30; lsn++ {
		s.reads++
		if err := take(s.logs[string(m.NodeKey)][lsn-1 : lsn]); err != nil {
			return err
		}
	}
	return context.Canceled
}

const segmentLength = 200

// logWith returns a log whose entry 100 has a payload.
func logWith(payload string) (log []consensus.Entry) {
	var digest consensus.Digest
	for lsn := range consensus.LSN(segmentLength) {
		e := consensus.Entry{LSN: lsn + 1, Epoch: 1, Record: consensus.Record{App: "app"}}
		if e.LSN == 100 {
			e.Record.Payload = []byte(payload)
		}
		e.Digest = consensus.NextDigest(digest, e)
		log, digest = append(log, e), e.Digest
	}
	return log
}

func TestEndProvesItsSegment(t *testing.T) {
	for _, recovered := range []bool{false, true} {
		nodes := &successors{logs: map[string][]consensus.Entry{"honest": logWith("true"), "liar": logWith("false")}}
		var pending consensus.SignedRecovery
		p := &Prover{peers: nodes, stride: 16, pending: func() (consensus.SignedRecovery, bool) { return pending, pending.Base != 0 }}
		prove := func(node string, lsn consensus.LSN) (proof []byte, err error) {
			for range 10 {
				proof, err = p.Prove(t.Context(), consensus.Member{NodeKey: []byte(node)}, consensus.Segment{Epoch: 1}, lsn, nodes.logs[node][lsn-1].Digest)
				if !errors.Is(err, context.Canceled) {
					break
				}
			}
			return proof, err
		}
		last := nodes.logs["honest"][segmentLength-1]
		recovery := consensus.SignedRecovery{Recovery: consensus.Recovery{Epoch: 2, Base: last.LSN + 1, Digest: last.Digest}}
		nodes.ends = []consensus.SegmentEnd{{Recovery: &recovery}}
		_, err := prove("honest", 1)
		require.ErrorIs(t, err, consensus.ErrUnwritten, "the log has not accepted that recovery")
		var sealed []byte
		if recovered {
			pending = recovery
		} else {
			sealed = []byte("commit")
			nodes.ends = []consensus.SegmentEnd{{Seal: last, Proof: sealed}}
		}
		_, err = prove("liar", 1)
		require.ErrorIs(t, err, consensus.ErrInvalid)

		var proof []byte
		for lsn := consensus.LSN(5); lsn <= segmentLength; lsn += 5 {
			if lsn >= 100 {
				_, err = prove("liar", lsn)
				require.ErrorIs(t, err, consensus.ErrInvalid, lsn)
			}
			proof, err = prove("honest", lsn)
			require.NoError(t, err, lsn)
			require.Less(t, len(p.trusted), 32)
		}
		require.Equal(t, sealed, proof)
		require.Contains(t, nodes.blamed, "liar")
		require.NotContains(t, nodes.blamed, "honest")
		require.Less(t, nodes.reads, 4*segmentLength, "each node is read at most twice")
	}
}
