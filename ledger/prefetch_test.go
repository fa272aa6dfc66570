package ledger_test

import (
	"math/big"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/batch"
	"ledgerd/ledger/keyhint"
	"ledgerd/vm"
)

// hinted returns the first records of a history, with what encode makes of their true hints.
func hinted(t *testing.T, records int, encode func([]keyhint.Hint) []byte) *history {
	h, scheme := new(history), keyhint.NewScheme(types.LatestSignerForChainID(big.NewInt(1337)))
	h.payload(records - 1)
	for i, payload := range h.payloads {
		raws, err := batch.Decode(payload, batch.Limits{})
		if err != nil {
			continue
		}
		var hints []keyhint.Hint
		for _, raw := range raws {
			tx, err := vm.DecodeTransaction(raw)
			require.NoError(t, err)
			r := scheme.Recorder()
			_, err = r.Sender(tx)
			require.NoError(t, err)
			hints = append(hints, r.Hint)
		}
		h.payloads[i] = batch.WithHints(batch.Encode(raws), encode(hints))
	}
	return h
}

func counter(t *testing.T, reg *prometheus.Registry, name string) int {
	families, err := reg.Gather()
	require.NoError(t, err)
	for _, f := range families {
		if strings.HasSuffix(f.GetName(), name) {
			return int(f.Metric[0].Counter.GetValue())
		}
	}
	panic(name)
}

// TestHintsChangeNoBlock: one log gives the same headers with and without the check of hints. Logs
// that differ only in their hints give the same transactions and receipts. Their headers
// and state roots differ, because both hold the log's digest (EIP-4788).
func TestHintsChangeNoBlock(t *testing.T) {
	const records = 24
	var want []any
	for _, c := range []struct {
		name            string
		encode          func([]keyhint.Hint) []byte
		passes, refuted bool
	}{
		{"none", func([]keyhint.Hint) []byte { return nil }, false, false},
		{"true", keyhint.Encode, true, false},
		{"surplus", func(h []keyhint.Hint) []byte { return keyhint.Encode(append(h, h...)) }, true, false},
		{"cut short", func(h []keyhint.Hint) []byte { b := keyhint.Encode(h); return b[:len(b)-1] }, true, false},
		{"junk", func([]keyhint.Hint) []byte { return []byte("no hints at all") }, false, false},
		{"other keys", func(h []keyhint.Hint) []byte {
			b := keyhint.Encode(h)
			copy(b[2:], b[2+64*(int(b[1])-1):][:64])
			return b
		}, false, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			h, reg := hinted(t, records, c.encode), prometheus.NewRegistry()
			on, off := open(t, t.TempDir(), ledger.Options{Registerer: reg}), open(t, t.TempDir(), ledger.Options{})
			off.IgnoreHints()
			replay(t, on, h, records) // no record is large enough for a check of its own
			replay(t, off, h, records)
			require.Equal(t, headers(off), headers(on))
			require.Equal(t, c.passes, counter(t, reg, "senders_hinted_total") > 0)
			require.Equal(t, c.refuted, counter(t, reg, "false_hints_total") > 0)

			// With the digests of another log, even the hashes are equal.
			same := open(t, t.TempDir(), ledger.Options{})
			var group []consensus.Entry
			for i, payload := range h.payloads {
				group = append(group, consensus.Entry{LSN: consensus.LSN(i + 1), Epoch: 1, Digest: consensus.Digest{1}, Record: consensus.Record{App: ledger.App, Payload: payload}})
			}
			same.Prefetch(group)
			for e := range slices.Chunk(group, 1) {
				_, err := same.Apply(t.Context(), apptest.Unbatched(e...))
				require.NoError(t, err)
			}
			require.NoError(t, same.Drain(t.Context()))
			got := []any{headers(same)}
			for _, hash := range headers(on) {
				header := on.HeaderByHash(hash)
				got = append(got, []common.Hash{header.TxHash, header.ReceiptHash})
			}
			if want == nil {
				want = got
			}
			require.Equal(t, want, got)
			for _, l := range []*ledger.Ledger{on, off, same} {
				require.NoError(t, l.Close())
			}
		})
	}
}
