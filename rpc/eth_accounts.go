package rpc

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"math/big"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/accounts"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/signer/core/apitypes"

	"ledgerd/ledger"
	"ledgerd/vm"
)

// These methods sign with the accounts of Options.KeyStore. Without a key store there are none.

// Accounts returns the accounts for which the node signs.
func (api *submitAPI) Accounts() []common.Address {
	all := []common.Address{}
	if api.opts.KeyStore != nil {
		all = append(all, api.opts.KeyStore.Accounts()...)
	}
	return all
}

func (api *submitAPI) known(account common.Address) bool {
	return api.opts.KeyStore != nil && slices.Contains(api.opts.KeyStore.Accounts(), account)
}

// signHash returns r, s, v with v in {0, 1}.
func (api *submitAPI) signHash(account common.Address, hash []byte) ([]byte, error) {
	if api.opts.KeyStore == nil {
		return nil, ErrUnknownAccount
	}
	return api.opts.KeyStore.Sign(account, hash)
}

// signMessage returns r, s, v with v in {27, 28}.
func (api *submitAPI) signMessage(account common.Address, hash []byte) (hexutil.Bytes, error) {
	signature, err := api.signHash(account, hash)
	if err != nil {
		return nil, err
	}
	signature[64] += 27
	return signature, nil
}

// Sign signs a message in the form of EIP-191, version 0x45.
func (api *submitAPI) Sign(account common.Address, message hexutil.Bytes) (hexutil.Bytes, error) {
	return api.signMessage(account, accounts.TextHash(message))
}

// personalAPI is the personal_ namespace of a node that signs for its clients.
type personalAPI struct{ submit *submitAPI }

// Sign is eth_sign with its parameters in the other order. Wallets use it to log in.
func (api *personalAPI) Sign(message hexutil.Bytes, account common.Address, password *string) (hexutil.Bytes, error) {
	return api.submit.Sign(account, message)
}

// typedData is EIP-712 data, either an object or a string with the object's JSON, as ethers sends
// it.
type typedData apitypes.TypedData

func (d *typedData) UnmarshalJSON(b []byte) error {
	var inString string
	if json.Unmarshal(b, &inString) == nil {
		b = []byte(inString)
	}
	return json.Unmarshal(b, (*apitypes.TypedData)(d))
}

// SignTypedData_v4 signs typed data (EIP-712). The name makes it eth_signTypedData_v4.
func (api *submitAPI) SignTypedData_v4(account common.Address, data typedData) (hexutil.Bytes, error) {
	hash, _, err := apitypes.TypedDataAndHash(apitypes.TypedData(data))
	if err != nil {
		return nil, invalidParams("%v", err)
	}
	return api.signMessage(account, hash)
}

// SendTransaction fills in the missing fields, signs and submits the transaction.
func (api *submitAPI) SendTransaction(ctx context.Context, args callArgs) (common.Hash, error) {
	if !api.known(args.from()) && !api.impersonated(args.from()) {
		return common.Hash{}, ErrUnknownAccount
	}
	return api.send(ctx, args)
}

// impersonated reports whether the node may send for an account without its key.
func (api *submitAPI) impersonated(account common.Address) bool {
	return api.opts.Cheats != nil && api.opts.Cheats.Impersonated(account)
}

func (api *submitAPI) send(ctx context.Context, args callArgs) (common.Hash, error) {
	if api.opts.Cheats == nil {
		return api.signAndSubmit(ctx, args, func(common.Hash) {})
	}
	included, forget := (<-chan *receipt)(nil), func() {}
	hash, err := api.signAndSubmit(ctx, args, func(hash common.Hash) { included, forget = api.hub.await(hash) })
	defer forget()
	if err == nil {
		api.awaitBlock(ctx, hash, included)
	}
	return hash, err
}

// signAndSubmit calls before with the hash of the signed transaction before it submits it.
func (api *submitAPI) signAndSubmit(ctx context.Context, args callArgs, before func(common.Hash)) (common.Hash, error) {
	if args.Nonce == nil {
		api.signing.Lock()
		defer api.signing.Unlock()
	}
	if api.dev != nil {
		if err := api.dev.complete(ctx, &args, nil); err != nil {
			return common.Hash{}, err
		}
	}
	tx, err := api.fill(ctx, &args)
	if err != nil {
		return common.Hash{}, err
	}
	signed, err := api.signTransaction(args.from(), tx)
	if err != nil {
		return common.Hash{}, err
	}
	before(signed.Hash())
	return api.submit(ctx, signed)
}

// awaitBlock waits until a development chain has a transaction that gets a block at once, but for a
// second at most. Scripts read the result without waiting for the receipt.
func (api *submitAPI) awaitBlock(ctx context.Context, hash common.Hash, included <-chan *receipt) {
	automatic := api.opts.Cheats.Mining().Automatic
	s := api.backend.TransactionStatus(hash)
	if !automatic || s.State != ledger.TransactionInFlight && (s.State != ledger.TransactionPending || s.Reason != "") {
		return
	}
	select {
	case <-included:
	case <-time.After(time.Second):
	case <-api.hub.done:
	case <-ctx.Done():
	}
}

// encodedTransaction is a transaction with its encoding.
type encodedTransaction struct {
	Raw hexutil.Bytes `json:"raw"`
	Tx  *transaction  `json:"tx"`
}

func (n *node) encoded(tx *types.Transaction, from common.Address) (*encodedTransaction, error) {
	raw, err := tx.MarshalBinary()
	if err != nil {
		return nil, err
	}
	form := newTransaction(tx, n.signer, nil)
	form.From = from // also known for an unsigned transaction
	return &encodedTransaction{raw, form}, nil
}

// SignTransaction signs a transaction without submitting it. The caller must set gas, fees and
// nonce.
func (api *submitAPI) SignTransaction(ctx context.Context, args callArgs) (*encodedTransaction, error) {
	switch {
	case args.Gas == nil:
		return nil, errors.New("gas not specified")
	case args.GasPrice == nil && (args.MaxPriorityFeePerGas == nil || args.MaxFeePerGas == nil):
		return nil, errors.New("missing gasPrice or maxFeePerGas/maxPriorityFeePerGas")
	case args.Nonce == nil:
		return nil, errors.New("nonce not specified")
	case !api.known(args.from()):
		return nil, ErrUnknownAccount
	}
	tx, err := api.fill(ctx, &args)
	if err != nil {
		return nil, err
	}
	signed, err := api.signTransaction(args.from(), tx)
	if err != nil {
		return nil, err
	}
	return api.encoded(signed, args.from())
}

// FillTransaction fills in the missing fields and returns the unsigned transaction.
func (api *submitAPI) FillTransaction(ctx context.Context, args callArgs) (*encodedTransaction, error) {
	tx, err := api.fill(ctx, &args)
	if err != nil {
		return nil, err
	}
	return api.encoded(tx, args.from())
}

func (api *submitAPI) signTransaction(from common.Address, tx *types.Transaction) (*types.Transaction, error) {
	signer := types.LatestSigner(api.backend.ChainConfig()) // the id of a development chain may change
	if !api.known(from) && api.opts.Cheats != nil {
		return tx.WithSignature(signer, vm.Impersonate(from))
	}
	hash := signer.Hash(tx)
	signature, err := api.signHash(from, hash[:])
	if err != nil {
		return nil, err
	}
	return tx.WithSignature(signer, signature)
}

// fill makes a transaction of args. Defaults are the pool's next nonce, the estimated gas, no tip,
// and twice the base fee as fee cap, so that the transaction survives a change of the base fee.
func (n *node) fill(ctx context.Context, args *callArgs) (*types.Transaction, error) {
	chainID := n.backend.ChainConfig().ChainID
	if err := args.check((*hexutil.Big)(chainID)); err != nil {
		return nil, err
	}
	if err := args.checkTransaction(); err != nil {
		return nil, err
	}
	if args.GasPrice == nil {
		if err := n.fillFees(args); err != nil {
			return nil, err
		}
	}
	args.Value = cmp.Or(args.Value, new(hexutil.Big))
	if args.Nonce == nil {
		args.Nonce = new(hexutil.Uint64(n.pool.Nonce(args.from())))
	}
	if args.Gas == nil {
		gas, err := n.estimate(ctx, args, nil, nil, nil)
		if err != nil {
			return nil, err
		}
		args.Gas = (*hexutil.Uint64)(&gas)
	}
	msg := args.message()
	return msg.Transaction(chainID, uint64(*args.Nonce), uint64(*args.Gas)), nil
}

// fillFees sets the missing fees of args, which have no gas price.
func (n *node) fillFees(args *callArgs) error {
	args.MaxPriorityFeePerGas = cmp.Or(args.MaxPriorityFeePerGas, new(hexutil.Big))
	if args.MaxFeePerGas == nil {
		twice := new(big.Int).Lsh(n.backend.BaseFee(), 1)
		args.MaxFeePerGas = (*hexutil.Big)(twice.Add(twice, args.MaxPriorityFeePerGas.ToInt()))
	}
	if tip, most := args.MaxPriorityFeePerGas.ToInt(), args.MaxFeePerGas.ToInt(); most.Cmp(tip) < 0 {
		return invalidParams("maxFeePerGas (%v) < maxPriorityFeePerGas (%v)", most, tip)
	}
	return nil
}

// checkTransaction checks args for fields that are valid in a call but not in a transaction.
func (a *callArgs) checkTransaction() error {
	switch {
	case a.BlobVersionedHashes != nil || a.MaxFeePerBlobGas != nil:
		return errors.New("blob transactions are not supported")
	case a.Data != nil && a.Input != nil && !bytes.Equal(*a.Data, *a.Input):
		return errors.New(`both "data" and "input" are set and not equal. Please use "input" to pass transaction call data`)
	case a.To == nil && len(a.input()) == 0:
		return errors.New("contract creation without any data provided")
	case a.To == nil && a.AuthorizationList != nil:
		return errors.New(`authorizationList provided for contract creation, but "to" field is missing`)
	case a.GasPrice != nil && a.AuthorizationList != nil:
		return errors.New("both gasPrice and authorizationList specified")
	}
	return nil
}
