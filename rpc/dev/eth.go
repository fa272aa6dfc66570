package dev

import (
	"cmp"
	"context"
	"errors"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	gethmath "github.com/ethereum/go-ethereum/common/math"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/rpc"
	"ledgerd/rpc/ethjson"
)

// devEthAPI is the part of the eth_ namespace that only a development chain has.
type devEthAPI struct{ *development }

// SendUnsignedTransaction sends a transaction of any account without its key.
func (api *devEthAPI) SendUnsignedTransaction(ctx context.Context, args ethjson.CallArgs) (common.Hash, error) {
	return api.send(ctx, args)
}

// SendTransactionSync is eth_sendTransaction that waits for the receipt, as eth_sendRawTransactionSync
// does.
func (api *devEthAPI) SendTransactionSync(ctx context.Context, args ethjson.CallArgs, timeout *gethmath.HexOrDecimal64) (*ethjson.Receipt, error) {
	included, forget := (<-chan *ethjson.Receipt)(nil), func() {}
	if !api.maySend(args.Sender()) {
		return nil, rpc.ErrUnknownAccount
	}
	hash, err := api.signAndSubmit(ctx, args, func(hash common.Hash) { included, forget = api.steps.Watch(hash) })
	defer forget()
	if err != nil {
		return nil, err
	}
	return api.steps.AwaitReceipt(ctx, hash, included, timeout)
}

// SignTypedData is eth_signTypedData_v4.
func (api *devEthAPI) SignTypedData(account common.Address, data ethjson.TypedData) (hexutil.Bytes, error) {
	return api.steps.SignTypedData(account, data)
}

// SignTypedData_v3 is eth_signTypedData_v4, which only adds arrays and recursive types.
func (api *devEthAPI) SignTypedData_v3(account common.Address, data ethjson.TypedData) (hexutil.Bytes, error) {
	return api.steps.SignTypedData(account, data)
}

// RequestAccounts is eth_accounts, under the name that wallets have for it (EIP-1102).
func (api *devEthAPI) RequestAccounts() []common.Address { return api.accountsOfAnvil() }

// PendingTransactions returns the transactions of the pool, ascending by their arrival.
func (api *devEthAPI) PendingTransactions() []*ethjson.Transaction {
	all := []*ethjson.Transaction{}
	for _, tx := range api.pooledAll() {
		all = append(all, api.chain.Forms.Pending(tx))
	}
	return all
}

// trieAccount is an account as the state trie has it.
type trieAccount struct {
	Nonce       hexutil.Uint64 `json:"nonce"`
	Balance     *hexutil.Big   `json:"balance"`
	StorageRoot common.Hash    `json:"storageRoot"`
	CodeHash    common.Hash    `json:"codeHash"`
}

// GetAccount returns an account with the hashes of its storage and its code. A fork and the pending
// block have no storage roots.
func (api *devEthAPI) GetAccount(ctx context.Context, account common.Address, ref *gethrpc.BlockNumberOrHash) (a trieAccount, err error) {
	if waiting, _ := api.pool.Stats(); api.cheats.Fork() != nil || waiting > 0 && ethjson.IsPending(ref) {
		return a, errors.New("this state has no storage roots; use eth_getAccountInfo")
	}
	err = api.chain.Read(ctx, ref, func(st *state.StateDB) {
		a = trieAccount{
			hexutil.Uint64(st.GetNonce(account)), (*hexutil.Big)(st.GetBalance(account).ToBig()),
			cmp.Or(st.GetStorageRoot(account), types.EmptyRootHash), cmp.Or(st.GetCodeHash(account), types.EmptyCodeHash),
		}
	})
	return a, err
}

// accountInfo is an account without its storage.
type accountInfo struct {
	Balance *hexutil.Big   `json:"balance"`
	Nonce   hexutil.Uint64 `json:"nonce"`
	Code    hexutil.Bytes  `json:"code"`
}

// GetAccountInfo returns the balance, the nonce and the code of an account.
func (api *devEthAPI) GetAccountInfo(ctx context.Context, account common.Address, ref *gethrpc.BlockNumberOrHash) (a accountInfo, err error) {
	err = api.chain.Read(ctx, ref, func(st *state.StateDB) {
		a = accountInfo{(*hexutil.Big)(st.GetBalance(account).ToBig()), hexutil.Uint64(st.GetNonce(account)), st.GetCode(account)}
	})
	return a, err
}

// NetworkId is net_version.
func (api *devEthAPI) NetworkId() string { return api.backend.ChainConfig().ChainID.String() }

// ProtocolVersion returns 1, as Anvil does.
func (api *devEthAPI) ProtocolVersion() int { return 1 }

// Hashrate returns 0, because the chain has no proof of work.
func (api *devEthAPI) Hashrate() hexutil.Uint64 { return 0 }

// Mining returns false, because the chain has no proof of work.
func (api *devEthAPI) Mining() bool { return false }

// devDebugAPI is the part of the debug_ namespace that only a development chain has.
type devDebugAPI struct{ *development }

// CodeByHash returns the code with a hash; 0x if the chain has none.
func (api *devDebugAPI) CodeByHash(hash common.Hash, ref *gethrpc.BlockNumberOrHash) hexutil.Bytes {
	return api.backend.Code(hash)
}

// DbGet returns the code under a key of go-ethereum's store: the byte "c" and the hash, in
// hexadecimal. Other keys are refused, as in Anvil.
func (api *devDebugAPI) DbGet(key hexutil.Bytes) (hexutil.Bytes, error) {
	isCode, hash := rawdb.IsCodeKey(key)
	if !isCode {
		return nil, ethjson.InvalidParams("the key must be 0x63 and the hash of a code")
	}
	return api.backend.Code(common.Hash(hash)), nil
}
