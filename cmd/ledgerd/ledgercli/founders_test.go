package ledgercli

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/ledger/genesis"
)

func TestConsortiumFromFile(t *testing.T) {
	file, err := genesis.Dev(7, nil).File()
	require.NoError(t, err)
	for section, want := range map[string][3]uint64{
		`{}`: {1, 60_000_000, 40_000_000},
		`{"blockPeriod": 0, "gasPerSecond": 50000}`: {0, 50_000, 40_000_000},
		`{"imported": true}`:                        {},
	} {
		adopted, err := chain{}.Adopt(bytes.Replace(file.Text, []byte("\n  \"ledger\": {}"), []byte(`"ledger": `+section), 1), 0, true)
		require.NoError(t, err)
		g, err := genesis.Parse(adopted.Genesis)
		require.NoError(t, err)
		require.Equal(t, want, [3]uint64{g.Ledger.BlockPeriod, g.Ledger.GasPerSecond, g.Ledger.SenderGasPerSecond}, section)
	}
}
