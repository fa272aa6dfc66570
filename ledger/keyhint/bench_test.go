package keyhint

import (
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
)

// BenchmarkSenders reports the CPU time with true hints, and with one false hint in each check, as
// multiples of the time without hints. The three take turns and the medians count, so a busy machine
// disturbs little. Run it with -cpu 1.
func BenchmarkSenders(b *testing.B) {
	for _, size := range [][2]int{{minCheck, minCheck}, {32, 32}, {64, 64}, {64, 8}, {256, 200}, {1000, 200}, {1000, 1000}} {
		b.Run(fmt.Sprintf("signatures=%d/senders=%d", size[0], size[1]), func(b *testing.B) {
			txs, hints := signed(b, size[0], size[1])
			lies := slices.Clone(hints)
			for i := 0; i < len(lies); i += splitCheck { // a key that the check does not have yet
				lies[i].key = (*[keyBytes]byte)(crypto.FromECDSAPub(&keyOf(size[1] + i).PublicKey)[1:])
			}
			variants := [][]Hint{make([]Hint, len(txs)), hints, lies}
			times := make([][]time.Duration, len(variants))
			for b.Loop() {
				for i, hints := range variants {
					txs, start := fresh(b, txs), cpu()
					scheme.Senders(txs, hints)
					times[i] = append(times[i], cpu()-start)
				}
			}
			median := func(i int) float64 { return float64(slices.Sorted(slices.Values(times[i]))[len(times[i])/2]) }
			b.ReportMetric(median(0)/float64(len(txs)), "ns/op")
			b.ReportMetric(median(1)/median(0), "true/none")
			b.ReportMetric(median(2)/median(0), "false/none")
		})
	}
}

// BenchmarkRecorder reports what the accepting member pays with a hint, as a multiple of a recovery.
func BenchmarkRecorder(b *testing.B) {
	txs, _ := signed(b, 1, 1)
	var times [2][]time.Duration
	for b.Loop() {
		for i, s := range []types.Signer{signer, scheme.Recorder()} {
			start := cpu()
			_, _ = s.Sender(txs[0])
			times[i] = append(times[i], cpu()-start)
		}
	}
	slices.Sort(times[0])
	slices.Sort(times[1])
	b.ReportMetric(float64(times[1][b.N/2])/float64(times[0][b.N/2]), "hint/none")
}

// cpu returns the CPU time of the process.
func cpu() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
