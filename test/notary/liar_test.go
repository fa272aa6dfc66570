package notary

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// liar is a program whose notary keeps the duty for as long as it can, with checkpoints that grow by one leaf. It
// also sends checkpoints with false roots, gives the others false signatures, and sends no marks.
var liar = map[string][]string{"apps/notary/duty.go": {
	"	g.Go(func() error { return (&duty{Notary: n, shared: log}).run(running) })", `
	g.Go(func() error {
		for range wait.Ticks(running, 20*time.Millisecond) {
			if s := n.now(); s.Latest.Size < s.size() {
				if command, err := n.collect(running, n.signers(), s.Latest.Size+1); err == nil {
					forged := slices.Clone(command)
					forged[9]++
					if _, err := propose(running, log, forged); errors.Is(err, errSignatures) {
						n.env.Logger.Warn("a false root was refused")
					}
					if _, err := propose(running, log, command); err == nil {
						n.env.Logger.Warn("a small step was accepted")
					}
				}
			}
		}
		return nil
	})`,
	"_, _ = conn.Write(signature)", "signature[20]++; _, _ = conn.Write(signature)",
}}

// TestLiar: under CometBFT, one member of four gets no false checkpoint, and delays no receipt for long. The bound of
// five seconds holds on an idle machine.
func TestLiar(t *testing.T) {
	testenv.Shard(t, "notary")
	n := newNetwork(t, 4, "--engine", "comet")
	lying, honest := n.Nodes[0], n.Nodes[1:]
	lying.Binary = process.Edited(t, liar)
	n.Start()
	n.notarise(honest[0])
	policy := n.file(n.policy(honest[0]))

	var waits []time.Duration
	for i := range testenv.Full(12, 60) {
		at := honest[i%len(honest)]
		_, added := n.add(at, 100)
		q := query{"leaf": added.Leaf + 99}
		if i%2 == 1 {
			q = query{"transaction": n.pay(at).TxHash}
		}
		began := time.Now()
		testenv.Retry(t, "the receipt", func() error {
			_, err := call[string](t.Context(), at, "notary_getReceipt", q)
			return err
		})
		waits = append(waits, time.Since(began).Round(time.Millisecond))
		n.receipt(at, q)
		n.Must(n.audit(at, policy)...)
	}
	t.Log("the receipts have waited", waits)
	require.LessOrEqual(t, slices.Max(waits), testenv.Full(15*time.Second, 5*time.Second))
	require.Contains(t, lying.Running().Stderr(), "a false root was refused")
	require.Contains(t, lying.Running().Stderr(), "a small step was accepted")
	n.Agree(honest...)
}
