package ledger

import (
	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/consensus/metric"
	"ledgerd/ledger/index"
)

// metrics are the ledger's figures. Dashboards depend on their names.
type metrics struct {
	transactions, skipped, gas    prometheus.Counter
	hinted, recovered, falseHints prometheus.Counter
	execution                     prometheus.Histogram
}

func newMetrics(reg prometheus.Registerer, l *Ledger) (*metrics, error) {
	set := metric.NewSet(reg, "ledger")
	set.GaugeFunc("head_block", "Number of the published head.", func() float64 {
		if h := l.CurrentHeader(); h != nil {
			return float64(h.Number.Uint64())
		}
		return 0
	})
	set.GaugeFunc("durable_lsn", "LSN up to which the ledger survives a power cut without the log.", func() float64 { return float64(l.Durable()) })
	set.GaugeFunc("history_remaining_blocks", "Old blocks that the node must still execute again for their states, as after a restore.", func() float64 {
		if l.CurrentHeader() == nil || index.Pruned(l.store.past.Err()) { // without a header, the store is being opened
			return 0
		}
		return float64(l.store.past.Remaining())
	})
	set.GaugeFunc("unindexed_blocks", "Old blocks that the node must still index after a snapshot. Searches in them fail until then.", func() float64 {
		if l.CurrentHeader() == nil {
			return 0
		}
		return max(0, float64(l.store.backfill.Unindexed()+1)-float64(max(l.firstBlock(), l.PrunedBefore())))
	})
	set.GaugeFunc("history_failed", "1 if the node cannot execute the old blocks again. Its messages say why.", func() float64 {
		if l.CurrentHeader() == nil || l.store.past.Err() == nil || index.Pruned(l.store.past.Err()) {
			return 0
		}
		return 1
	})
	return &metrics{
		transactions: set.Counter("transactions_total", "Transactions included in blocks since the start of the process."),
		skipped:      set.Counter("skipped_transactions_total", "Ordered transactions that were not valid at their turn."),
		gas:          set.Counter("gas_used_total", "Gas used by blocks since the start of the process."),
		hinted:       set.Counter("senders_hinted_total", "Ordered transactions whose sender a check of hints has proved."),
		recovered:    set.Counter("senders_recovered_total", "Ordered transactions whose sender was left to recovery. Transactions from this node's pool need neither."),
		falseHints:   set.Counter("false_hints_total", "Hints that were found to be false. Only a faulty node appends them."),
		execution:    set.Histogram("execution_seconds", "Time to execute a block, with its state root and commit.", prometheus.ExponentialBuckets(0.00025, 2, 14)),
	}, set.Err()
}
