package transcript

import (
	"fmt"
	"math/big"
	"strings"
	"sync"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
)

// consoleAddress is where Hardhat's and forge-std's console.sol send their calls: "console.log" in
// ASCII.
var consoleAddress = common.HexToAddress("0x000000000000000000636F6e736F6c652e6c6f67")

// consoleFunctions are the functions of console.sol by their selectors: log with up to four values
// of four types, and one function for each other type. Old versions wrote uint for uint256 in the
// selectors.
var consoleFunctions = sync.OnceValue(func() map[[4]byte]abi.Arguments {
	all := make(map[[4]byte]abi.Arguments)
	add := func(name string, types ...string) {
		inputs := make(abi.Arguments, len(types))
		for i, text := range types {
			t, err := abi.NewType(text, "", nil)
			if err != nil {
				panic("transcript: a constant is no type: " + err.Error())
			}
			inputs[i].Type = t
		}
		signature := name + "(" + strings.Join(types, ",") + ")"
		for _, text := range []string{signature, strings.ReplaceAll(signature, "int256", "int")} {
			all[[4]byte(crypto.Keccak256([]byte(text)))] = inputs
		}
	}
	lists := [][]string{nil}
	for len(lists) > 0 {
		types := lists[0]
		lists = lists[1:]
		add("log", types...)
		if len(types) < 4 {
			for _, t := range []string{"uint256", "string", "bool", "address"} {
				lists = append(lists, append(types[:len(types):len(types)], t))
			}
		}
	}
	for _, t := range []string{"int256", "uint256", "string", "bool", "address", "bytes"} {
		add("log", t)
		add("log"+strings.ToUpper(t[:1])+strings.TrimSuffix(t[1:], "256"), t)
	}
	for n := 1; n <= 32; n++ {
		add("log", fmt.Sprint("bytes", n))
		add(fmt.Sprint("logBytes", n), fmt.Sprint("bytes", n))
	}
	return all
})

// consoleLine returns what a call of console.sol prints.
func consoleLine(input []byte) (string, bool) {
	if len(input) < 4 {
		return "", false
	}
	inputs, ok := consoleFunctions()[[4]byte(input)]
	if !ok {
		return "", false
	}
	values, err := inputs.Unpack(input[4:])
	if err != nil {
		return "", false
	}
	return consoleFormat(values), true
}

// consoleFormat formats values as Node's util.format does: a first string may have places for the
// others.
func consoleFormat(values []any) string {
	var b strings.Builder
	if format, ok := first(values).(string); ok {
		values = values[1:]
		for {
			before, after, found := strings.Cut(format, "%")
			b.WriteString(before)
			if !found {
				break
			}
			switch {
			case strings.HasPrefix(after, "%"):
				b.WriteByte('%')
				after = after[1:]
			case len(values) > 0 && after != "" && strings.Contains("sdifoO", after[:1]):
				b.WriteString(consoleValue(values[0]))
				values, after = values[1:], after[1:]
			default:
				b.WriteByte('%')
			}
			format = after
		}
		if len(values) > 0 {
			b.WriteByte(' ')
		}
	}
	for i, v := range values {
		if i > 0 {
			b.WriteByte(' ')
		}
		b.WriteString(consoleValue(v))
	}
	return b.String()
}

func first(values []any) any {
	if len(values) == 0 {
		return nil
	}
	return values[0]
}

func consoleValue(v any) string {
	if text, ok := v.(string); ok {
		return text
	}
	return value(v)
}

// value formats a decoded value of Solidity.
func value(v any) string {
	switch v := v.(type) {
	case string:
		return fmt.Sprintf("%q", v)
	case *big.Int, bool:
		return fmt.Sprint(v)
	case common.Address:
		return v.Hex()
	case []byte:
		return fmt.Sprintf("%#x", v)
	}
	if text := fmt.Sprintf("%x", v); strings.Trim(text, "0123456789abcdef") == "" {
		return "0x" + text // a fixed number of bytes
	}
	return fmt.Sprint(v)
}
