package consensus_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/fixture"
	"ledgerd/consensus/internal/wire"
)

func TestPrepareEncoding(t *testing.T) {
	c := fixture.New()
	q := c.Request(2)
	p := consensus.Prepare{Request: q, Signatures: []consensus.Signature{q.Sign(c.Keys[0]), q.Sign(c.Keys[2])}, At: 77}
	encoded := p.Encode()
	back, err := consensus.DecodePrepare(encoded)
	require.NoError(t, err)
	require.Equal(t, encoded, back.Encode())
	require.Equal(t, p.At, back.At)
	require.Equal(t, q.Hash(), back.Request.Hash())
	require.ElementsMatch(t, p.Signatures, back.Signatures)
	require.NoError(t, back.Request.Authorised(c.Segment(), back.Signatures))

	turned := p
	turned.Signatures = []consensus.Signature{p.Signatures[1], p.Signatures[0]}
	require.Equal(t, encoded, turned.Encode(), "the order of the signatures says nothing")

	for name, bad := range map[string][]byte{
		"nothing":       nil,
		"version":       append([]byte{consensus.PrepareVersion + 1}, encoded[1:]...),
		"bytes after":   append(slices.Clone(encoded), 0),
		"a key twice":   consensus.Prepare{Request: q, Signatures: []consensus.Signature{p.Signatures[0], p.Signatures[0]}}.Encode(),
		"no request":    (&wire.Writer{Buf: []byte{consensus.PrepareVersion, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0}}).Buf,
		"a Seal's bits": c.Seal(2).Encode(),
	} {
		_, err := consensus.DecodePrepare(bad)
		require.ErrorIs(t, err, consensus.ErrInvalid, name)
	}
	for n := range encoded {
		_, err := consensus.DecodePrepare(encoded[:n])
		require.ErrorIs(t, err, consensus.ErrInvalid, "cut off after %d bytes", n)
	}
}

func FuzzDecodePrepare(f *testing.F) {
	c := fixture.New()
	q := c.Request(2)
	f.Add(consensus.Prepare{Request: q, Signatures: []consensus.Signature{q.Sign(c.Keys[1])}, At: 1}.Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		p, err := consensus.DecodePrepare(b)
		if err != nil {
			require.ErrorIs(t, err, consensus.ErrInvalid)
			return
		}
		require.Equal(t, b, p.Encode())
	})
}
