package ethjson

import (
	"bytes"
	"encoding/json"
	"errors"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/ethereum/go-ethereum/signer/core/apitypes"
	"github.com/holiman/uint256"

	"ledgerd/vm"
)

// CallArgs is a transaction object as clients send it to eth_call, eth_estimateGas and the methods
// that create a transaction.
type CallArgs struct {
	From                 *common.Address              `json:"from"`
	To                   *common.Address              `json:"to"`
	Gas                  *hexutil.Uint64              `json:"gas"`
	GasPrice             *hexutil.Big                 `json:"gasPrice"`
	MaxFeePerGas         *hexutil.Big                 `json:"maxFeePerGas"`
	MaxPriorityFeePerGas *hexutil.Big                 `json:"maxPriorityFeePerGas"`
	MaxFeePerBlobGas     *hexutil.Big                 `json:"maxFeePerBlobGas"`
	Value                *hexutil.Big                 `json:"value"`
	Nonce                *hexutil.Uint64              `json:"nonce"`
	Data                 *hexutil.Bytes               `json:"data"` // the old name of input
	Input                *hexutil.Bytes               `json:"input"`
	AccessList           *types.AccessList            `json:"accessList"`
	ChainID              *hexutil.Big                 `json:"chainId"`
	BlobVersionedHashes  []common.Hash                `json:"blobVersionedHashes"`
	AuthorizationList    []types.SetCodeAuthorization `json:"authorizationList"`
}

// Sender returns From, or the zero address if it is missing.
func (a *CallArgs) Sender() common.Address {
	if a.From == nil {
		return common.Address{}
	}
	return *a.From
}

// CallData returns Input, or Data if Input is missing.
func (a *CallArgs) CallData() []byte {
	switch {
	case a.Input != nil:
		return *a.Input
	case a.Data != nil:
		return *a.Data
	}
	return nil
}

// Check finds arguments that are invalid in every call on the chain with the given id.
func (a *CallArgs) Check(chainID *hexutil.Big) error {
	if a.GasPrice != nil && (a.MaxFeePerGas != nil || a.MaxPriorityFeePerGas != nil) {
		return InvalidParams("both gasPrice and (maxFeePerGas or maxPriorityFeePerGas) specified")
	}
	if a.ChainID != nil && a.ChainID.ToInt().Cmp(chainID.ToInt()) != 0 {
		return InvalidParams("chainId does not match node's (have=%v, want=%v)", a.ChainID.ToInt(), chainID.ToInt())
	}
	if a.MaxFeePerBlobGas != nil && len(a.BlobVersionedHashes) == 0 {
		return InvalidParams("maxFeePerBlobGas specified without blobVersionedHashes")
	}
	return nil
}

// CheckTransaction checks args for fields that are valid in a call but not in a transaction.
func (a *CallArgs) CheckTransaction() error {
	switch {
	case a.BlobVersionedHashes != nil || a.MaxFeePerBlobGas != nil:
		return errors.New("blob transactions are not supported")
	case a.Data != nil && a.Input != nil && !bytes.Equal(*a.Data, *a.Input):
		return errors.New(`both "data" and "input" are set and not equal. Please use "input" to pass transaction call data`)
	case a.To == nil && len(a.CallData()) == 0:
		return errors.New("contract creation without any data provided")
	case a.To == nil && a.AuthorizationList != nil:
		return errors.New(`authorizationList provided for contract creation, but "to" field is missing`)
	case a.GasPrice != nil && a.AuthorizationList != nil:
		return errors.New("both gasPrice and authorizationList specified")
	}
	return nil
}

// Message returns the message of checked arguments.
func (a *CallArgs) Message() vm.CallMsg {
	m := vm.CallMsg{
		From:           a.Sender(),
		To:             a.To,
		GasPrice:       Uint256(a.GasPrice),
		GasFeeCap:      Uint256(a.MaxFeePerGas),
		GasTipCap:      Uint256(a.MaxPriorityFeePerGas),
		Value:          Uint256(a.Value),
		Data:           a.CallData(),
		Authorizations: a.AuthorizationList,
		BlobHashes:     a.BlobVersionedHashes,
		BlobFeeCap:     Uint256(a.MaxFeePerBlobGas),
	}
	if a.Gas != nil {
		m.Gas = uint64(*a.Gas)
	}
	if a.AccessList != nil {
		m.AccessList = *a.AccessList
	}
	return m
}

// Uint256 converts a number decoded from JSON. hexutil.Big accepts neither negative numbers nor
// more than 256 bits.
func Uint256(v *hexutil.Big) *uint256.Int {
	if v == nil {
		return nil
	}
	return uint256.MustFromBig(v.ToInt())
}

// TypedData is EIP-712 data, either an object or a string with the object's JSON, as ethers sends
// it.
type TypedData apitypes.TypedData

// UnmarshalJSON accepts both forms.
func (d *TypedData) UnmarshalJSON(b []byte) error {
	var inString string
	if json.Unmarshal(b, &inString) == nil {
		b = []byte(inString)
	}
	return json.Unmarshal(b, (*apitypes.TypedData)(d))
}

// IsPending reports whether ref is the tag "pending". ref may be nil.
func IsPending(ref *gethrpc.BlockNumberOrHash) bool {
	if ref == nil {
		return false
	}
	number, ok := ref.Number()
	return ok && number == gethrpc.PendingBlockNumber
}
