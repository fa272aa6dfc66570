// Package emitter has a contract that emits numbered logs. The topics of a log are 0x77, its number
// modulo 100, and its number, which is also its data.
package emitter

import (
	"math/big"

	"github.com/ethereum/go-ethereum/common"
)

// Code creates the contract.
var Code = common.FromHex("602980600b6000396000f3" +
	"60005b6000358110156027578060203501806000528060649006607760206000a3600101600256" + "5b00")

// Input makes the contract emit count logs, with the numbers from first on.
func Input(first, count int) []byte { return append(Word(count).Bytes(), Word(first).Bytes()...) }

// Word returns a number as a topic.
func Word(n int) common.Hash { return common.BigToHash(big.NewInt(int64(n))) }
