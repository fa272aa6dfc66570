package rpc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/big"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	gethmath "github.com/ethereum/go-ethereum/common/math"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
)

// This file has what a development chain adds to the namespaces eth_ and debug_.

// accept gives a transaction to the pool. If commands order the transactions and no client has to ask
// for that, it returns after the block.
func (d *development) accept(ctx context.Context, tx *types.Transaction) error {
	if id := d.backend.ChainConfig().ChainID; tx.Protected() && tx.ChainId().Cmp(id) != 0 {
		return fmt.Errorf("invalid sender: %w: have %d want %d", types.ErrInvalidChainId, tx.ChainId(), id)
	}
	if d.isHardhat(ctx) {
		return d.acceptForHardhat(ctx, tx)
	}
	if err := d.add(ctx, tx); err != nil {
		return err
	}
	return d.cheats.MineWaiting(ctx)
}

// complete sets the missing gas and fees of a transaction. Both manners send a transaction that is
// going to fail. ref is the state for an estimate; nil: the newest one.
func (d *development) complete(ctx context.Context, args *callArgs, ref *gethrpc.BlockNumberOrHash) error {
	hardhat, limit := d.isHardhat(ctx), d.backend.NextParameters().GasLimit
	if id := args.ChainID.ToInt(); hardhat && id != nil && id.Cmp(d.backend.ChainConfig().ChainID) != 0 {
		return invalidParams("Invalid chainId %v provided, expected %d instead.", id, d.chainID())
	}
	switch {
	case args.Gas != nil:
	case hardhat:
		args.Gas = new(hexutil.Uint64(min(limit, params.MaxTxGas)))
	default:
		gas, err := d.estimate(ctx, args, ref, nil, nil)
		if haltOf(err) != nil {
			gas = min(limit, d.opts.CallGas)
		} else if err != nil {
			return err
		}
		args.Gas = (*hexutil.Uint64)(&gas)
	}
	if args.GasPrice != nil {
		return nil
	}
	tip, most := d.tip(), args.MaxFeePerGas.ToInt()
	if most != nil && most.Cmp(tip) < 0 {
		tip = most
	}
	args.MaxPriorityFeePerGas = cmp.Or(args.MaxPriorityFeePerGas, (*hexutil.Big)(tip))
	tip = args.MaxPriorityFeePerGas.ToInt()
	switch {
	case hardhat && most != nil && most.Cmp(tip) < 0:
		return fmt.Errorf("maxPriorityFeePerGas (%v) is bigger than maxFeePerGas (%v)", tip, most)
	case !hardhat && most == nil: // fill has Hardhat's default
		args.MaxFeePerGas = (*hexutil.Big)(new(big.Int).Add(d.backend.BaseFee(), tip))
	}
	return nil
}

// signWhole completes a transaction, and returns it signed and encoded.
func (d *development) signWhole(ctx context.Context, args callArgs, ref *gethrpc.BlockNumberOrHash) (hexutil.Bytes, error) {
	if !d.sender.known(args.from()) && !d.cheats.Impersonated(args.from()) {
		return nil, ErrUnknownAccount
	}
	if err := d.complete(ctx, &args, ref); err != nil {
		return nil, err
	}
	tx, err := d.fill(ctx, &args)
	if err == nil {
		tx, err = d.sender.signTransaction(args.from(), tx)
	}
	if err != nil {
		return nil, err
	}
	return tx.MarshalBinary()
}

// signForAnvil is Anvil's eth_signTransaction.
func (d *development) signForAnvil(ctx context.Context, args callArgs) (hexutil.Bytes, error) {
	return d.signWhole(ctx, args, nil)
}

// accountsOfAnvil is Anvil's eth_accounts, which has the impersonated accounts too.
func (d *development) accountsOfAnvil() []common.Address {
	all := d.sender.Accounts()
	all = all[:min(len(all), cmp.Or(d.opts.Dev.AnvilAccounts, len(all)))]
	for _, a := range d.cheats.ImpersonatedAccounts() {
		if !slices.Contains(all, a) {
			all = append(all, a)
		}
	}
	return all
}

// prepareCall gives a message of Hardhat the first account as its default sender, and lends the sender
// the value.
func (d *development) prepareCall(ctx context.Context, args *callArgs, st *state.StateDB) {
	if !d.isHardhat(ctx) {
		return
	}
	if accounts := d.sender.Accounts(); args.From == nil && len(accounts) > 0 {
		args.From = &accounts[0]
	}
	if value := uint256Of(args.Value); value != nil && st.GetBalance(args.from()).Lt(value) {
		st.SetBalance(args.from(), value, tracing.BalanceChangeUnspecified)
	}
}

// devEthAPI is the part of the eth_ namespace that only a development chain has.
type devEthAPI struct{ *development }

// SendUnsignedTransaction sends a transaction of any account without its key.
func (api *devEthAPI) SendUnsignedTransaction(ctx context.Context, args callArgs) (common.Hash, error) {
	return api.sender.send(ctx, args)
}

// SendTransactionSync is eth_sendTransaction that waits for the receipt, as eth_sendRawTransactionSync
// does.
func (api *devEthAPI) SendTransactionSync(ctx context.Context, args callArgs, timeout *gethmath.HexOrDecimal64) (*receipt, error) {
	included, forget := (<-chan *receipt)(nil), func() {}
	if !api.sender.known(args.from()) && !api.cheats.Impersonated(args.from()) {
		return nil, ErrUnknownAccount
	}
	hash, err := api.sender.signAndSubmit(ctx, args, func(hash common.Hash) { included, forget = api.hub.await(hash) })
	defer forget()
	if err != nil {
		return nil, err
	}
	return api.awaitReceipt(ctx, hash, included, timeout)
}

// SignTypedData is eth_signTypedData_v4.
func (api *devEthAPI) SignTypedData(account common.Address, data typedData) (hexutil.Bytes, error) {
	return api.sender.SignTypedData_v4(account, data)
}

// SignTypedData_v3 is eth_signTypedData_v4, which only adds arrays and recursive types.
func (api *devEthAPI) SignTypedData_v3(account common.Address, data typedData) (hexutil.Bytes, error) {
	return api.sender.SignTypedData_v4(account, data)
}

// RequestAccounts is eth_accounts, under the name that wallets have for it (EIP-1102).
func (api *devEthAPI) RequestAccounts() []common.Address { return api.accountsOfAnvil() }

// PendingTransactions returns the transactions of the pool, ascending by their arrival.
func (api *devEthAPI) PendingTransactions() []*transaction {
	all := []*transaction{}
	for _, tx := range api.pooledAll() {
		all = append(all, newTransaction(tx, api.signer, nil))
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
	if waiting, _ := api.pool.Stats(); api.forked() != nil || waiting > 0 && isPending(ref) {
		return a, errors.New("this state has no storage roots; use eth_getAccountInfo")
	}
	err = api.read(ctx, ref, func(st *state.StateDB) {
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
	err = api.read(ctx, ref, func(st *state.StateDB) {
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
		return nil, invalidParams("the key must be 0x63 and the hash of a code")
	}
	return api.backend.Code(common.Hash(hash)), nil
}
