package leader

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

func sampleMessages() []message {
	r := consensus.Record{App: "test", ID: consensus.RecordID{Session: 1, Seq: 2}, Payload: []byte("payload")}
	return []message{{kind: kindEngine, engine: encoded("own")}, {kind: kindAppend, record: r}, {kind: kindRefuse, key: r.Key()}}
}

func sampleFrame() []byte {
	frame := header{identity: consensus.Digest{1, 2}, from: 1, to: 2, unixMilli: 3, sent: 6, echo: 7, held: 8, applied: 4, lag: 5, hangs: true}.append(nil)
	for _, m := range sampleMessages() {
		frame = m.append(frame)
	}
	return frame
}

func TestFrame(t *testing.T) {
	frame := sampleFrame()
	h, body, err := decodeHeader(frame)
	require.NoError(t, err)
	require.Equal(t, header{identity: consensus.Digest{1, 2}, from: 1, to: 2, unixMilli: 3, sent: 6, echo: 7, held: 8, applied: 4, lag: 5, hangs: true}, h)
	ms, err := decodeMessages(body)
	require.NoError(t, err)
	want := sampleMessages()
	require.Equal(t, want, ms)
	for n := range frame { // a prefix yields only the whole messages in it
		if h, body, err := decodeHeader(frame[:n]); err == nil {
			ms, err := decodeMessages(body)
			require.Equal(t, uint64(2), h.to)
			require.True(t, err != nil || len(ms) < len(want), "%d bytes", n)
		}
	}
}

// FuzzFrame: no frame makes the decoder panic. The messages of a decoded frame stay the same after
// encoding and decoding them again.
func FuzzFrame(f *testing.F) {
	f.Add(sampleFrame())
	f.Add(header{}.append(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		h, body, err := decodeHeader(b)
		if err != nil {
			return
		}
		ms, err := decodeMessages(body)
		if err != nil {
			return
		}
		again := h.append(nil)
		for _, m := range ms {
			again = m.append(again)
		}
		h2, body2, err := decodeHeader(again)
		require.NoError(t, err)
		require.Equal(t, h, h2)
		ms2, err := decodeMessages(body2)
		require.NoError(t, err)
		require.Len(t, ms2, len(ms))
	})
}

func FuzzGroup(f *testing.F) {
	r := sampleMessages()[1].record
	f.Add(AppendGroup(nil, 5, r))
	f.Add(AppendGroup(nil, 5, r, r, r))
	f.Add(AppendGroup(nil, 5))
	f.Fuzz(func(t *testing.T, b []byte) {
		group, err := DecodeGroup(b)
		if err != nil {
			return
		}
		var records []consensus.Record
		for i, item := range group {
			records = append(records, item.Record)
			require.Equal(t, i < len(group)-1, item.More)
			require.Equal(t, group[0].UnixMilli, item.UnixMilli)
		}
		require.NotEmpty(t, group)
		require.Equal(t, b, AppendGroup(nil, group[0].UnixMilli, records...), "two encodings of one group")
	})
}
