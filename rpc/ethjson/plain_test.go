package ethjson

import (
	"encoding/json"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/stretchr/testify/require"
)

func TestPlainNumbers(t *testing.T) {
	for text, want := range map[string]uint64{`7`: 7, `"7"`: 7, `"0x7"`: 7, `0`: 0} {
		var u PlainUint
		require.NoError(t, json.Unmarshal([]byte(text), &u), text)
		require.EqualValues(t, want, u)
	}
	for _, text := range []string{`-1`, `1.5`, `"x"`, `"0x"`, `"0x07"`, `[1]`, `18446744073709551616`} {
		require.Error(t, json.Unmarshal([]byte(text), new(PlainUint)), text)
	}
	for text, want := range map[string]gethrpc.BlockNumber{`7`: 7, `"0x7"`: 7, `"latest"`: gethrpc.LatestBlockNumber, `"earliest"`: gethrpc.EarliestBlockNumber} {
		var n PlainNumber
		require.NoError(t, json.Unmarshal([]byte(text), &n), text)
		require.EqualValues(t, want, n)
	}
	for _, text := range []string{`-1`, `18446744073709551615`, `"7"`, `{}`} {
		require.Error(t, json.Unmarshal([]byte(text), new(PlainNumber)), text)
	}
	hash := common.Hash{1}
	for text, want := range map[string]gethrpc.BlockNumberOrHash{
		`7`: gethrpc.BlockNumberOrHashWithNumber(7), `"` + hash.Hex() + `"`: gethrpc.BlockNumberOrHashWithHash(hash, false),
		`"latest"`: gethrpc.BlockNumberOrHashWithNumber(gethrpc.LatestBlockNumber),
	} {
		var r PlainRef
		require.NoError(t, json.Unmarshal([]byte(text), &r), text)
		require.Equal(t, want, gethrpc.BlockNumberOrHash(r))
	}
}
