package ledger_test

import (
	"math/big"
	"testing"

	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/contracts"
	"ledgerd/contracts/bindings/registry"
	"ledgerd/ledger"
	"ledgerd/ledger/batch"
)

// TestRegistryBlock: for each range of LSNs, the first block that has set an entry is found.
// Transactions that failed count as none.
func TestRegistryBlock(t *testing.T) {
	const records = 40
	h, want := new(history), make(map[consensus.LSN][]apps.RegistryChange)
	for i := range records {
		gas := uint64(200_000)
		if i%3 == 0 {
			gas = 25_000 // not enough
		}
		var raws [][]byte
		for from := range 2 {
			value := []byte{byte(i)}[:i%2]
			to, data := &contracts.RegistryAddress, registry.NewRegistry().PackSet([]byte("key"), value)
			if i%5 == 0 {
				to, data = &emitterAddress, logCall(1)
			}
			raws = append(raws, sign(from, &types.LegacyTx{Nonce: uint64(i), To: to, Data: data, Gas: gas, GasPrice: big.NewInt(1)}))
			if i%5 != 0 && i%3 != 0 {
				lsn := consensus.LSN(i + 1)
				want[lsn] = append(want[lsn], apps.RegistryChange{Owner: address(from), Key: []byte("key"), Value: value})
			}
		}
		h.payloads = append(h.payloads, batch.Encode(raws))
	}
	l := open(t, t.TempDir(), ledger.Options{})
	replay(t, l, h, records)
	require.EqualValues(t, records, l.CurrentHeader().Number.Uint64())
	for from := consensus.LSN(1); from <= records; from++ {
		for to := from; to <= records; to++ {
			first := from
			for first <= to && want[first] == nil {
				first++
			}
			have, found, err := l.RegistryBlock(t.Context(), from, to)
			require.NoError(t, err)
			require.Equal(t, first <= to, found, "from %d to %d", from, to)
			if found {
				require.Equal(t, first, have.LSN)
				require.Equal(t, want[first], have.Changes)
				require.Equal(t, consensus.Digest(*l.HeaderByNumber(uint64(first)).ParentBeaconRoot), have.Digest)
			}
		}
	}
	require.NoError(t, l.Close())
}
