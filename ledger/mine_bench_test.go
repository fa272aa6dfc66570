package ledger_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/ledger"
	"ledgerd/ledger/dev/cheat"
)

// BenchmarkMine makes a million blocks.
func BenchmarkMine(b *testing.B) {
	d := runDev(b, b.TempDir(), newDevLog(b), ledger.Options{Catalog: true})
	defer d.stop()
	for b.Loop() {
		_, err := d.Mine(b.Context(), cheat.Mine{Blocks: 1e6, Step: 12})
		require.NoError(b, err)
	}
}
