// Package artifacts gives tests the sample contracts. The node does not link it.
package artifacts

import (
	"embed"
	"encoding/json"
	"slices"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common/hexutil"
)

//go:embed Box.json Factory.json Token.json
var files embed.FS

// The samples in ../src.
var (
	Box     = load("Box.json")
	Factory = load("Factory.json")
	Token   = load("Token.json")
)

// A Contract is the compiler's output for a contract. Its methods panic if their arguments do not
// fit the ABI.
type Contract struct {
	ABI      abi.ABI       `json:"abi"`
	Bytecode hexutil.Bytes `json:"bytecode"`
}

// Create returns the data of a transaction that creates the contract.
func (c *Contract) Create(args ...any) []byte { return slices.Concat(c.Bytecode, c.Call("", args...)) }

// Call returns the data of a call.
func (c *Contract) Call(method string, args ...any) []byte { return must(c.ABI.Pack(method, args...)) }

// Result decodes the only result of a call.
func (c *Contract) Result(method string, output []byte) any {
	return must(c.ABI.Unpack(method, output))[0]
}

func load(name string) *Contract {
	c := new(Contract)
	return must(c, json.Unmarshal(must(files.ReadFile(name)), c))
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
