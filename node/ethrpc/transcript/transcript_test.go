package transcript

import (
	"fmt"
	"math/big"
	"testing"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"
)

// TestConsole: the lines match Hardhat's and Foundry's console.
func TestConsole(t *testing.T) {
	a := common.HexToAddress("0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266")
	for _, test := range []struct {
		signature string
		values    []any
		want      string
	}{
		{"log(string)", []any{"hello"}, "hello"},
		{"log()", nil, ""},
		{"log(uint256)", []any{big.NewInt(5)}, "5"},
		{"log(uint)", []any{big.NewInt(5)}, "5"},
		{"log(int256)", []any{big.NewInt(-5)}, "-5"},
		{"logInt(int)", []any{big.NewInt(-5)}, "-5"},
		{"log(string,uint256)", []any{"transfer of %d", big.NewInt(7)}, "transfer of 7"},
		{"log(string,uint256)", []any{"balance", big.NewInt(7)}, "balance 7"},
		{"log(string,address,bool)", []any{"%s at 100%%", a, true}, a.Hex() + " at 100% true"},
		{"log(address,string,bool,uint256)", []any{a, "x", false, big.NewInt(1)}, a.Hex() + " x false 1"},
		{"logBytes(bytes)", []any{[]byte{1, 2}}, "0x0102"},
		{"logBytes4(bytes4)", []any{[4]byte{1, 2, 3, 0xff}}, "0x010203ff"},
	} {
		input := crypto.Keccak256([]byte(test.signature))[:4]
		var inputs abi.Arguments
		for _, v := range test.values {
			kind := map[string]string{"string": "string", "*big.Int": "int256", "common.Address": "address", "bool": "bool", "[]uint8": "bytes", "[4]uint8": "bytes4"}[fmt.Sprintf("%T", v)]
			typ, err := abi.NewType(kind, "", nil)
			require.NoError(t, err)
			inputs = append(inputs, abi.Argument{Type: typ})
		}
		packed, err := inputs.Pack(test.values...)
		require.NoError(t, err)
		line, ok := consoleLine(append(input, packed...))
		require.True(t, ok, test.signature)
		require.Equal(t, test.want, line)
	}
	_, ok := consoleLine([]byte{1, 2, 3, 4})
	require.False(t, ok)
	_, ok = consoleLine(crypto.Keccak256([]byte("log(string)"))[:4])
	require.False(t, ok, "without its argument")
}

func TestAmount(t *testing.T) {
	for wei, want := range map[int64]string{0: "0 wei", 999: "999 wei", 1e18: "1 ether", 15e17: "1.5 ether", 1e12: "0.000001 ether", 2e18 + 1: "2.000000000000000001 ether"} {
		require.Equal(t, want, amount(big.NewInt(wei)))
	}
}

func TestVisible(t *testing.T) {
	require.Equal(t, `a\u001b[2J\u202eb`, visible("a\x1b[2J\u202eb"))
	require.Len(t, []rune(visible(string(make([]byte, 2*maxText)))), 6*maxText+1)
}
