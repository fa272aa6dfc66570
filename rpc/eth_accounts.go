package rpc

import (
	"cmp"
	"context"
	"errors"
	"math/big"
	"slices"

	"github.com/ethereum/go-ethereum/accounts"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/signer/core/apitypes"

	"ledgerd/rpc/ethjson"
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

// SignTypedData_v4 signs typed data (EIP-712). The name makes it eth_signTypedData_v4.
func (api *submitAPI) SignTypedData_v4(account common.Address, data ethjson.TypedData) (hexutil.Bytes, error) {
	hash, _, err := apitypes.TypedDataAndHash(apitypes.TypedData(data))
	if err != nil {
		return nil, ethjson.InvalidParams("%v", err)
	}
	return api.signMessage(account, hash)
}

// SendTransaction fills in the missing fields, signs and submits the transaction.
func (api *submitAPI) SendTransaction(ctx context.Context, args ethjson.CallArgs) (common.Hash, error) {
	if !api.known(args.Sender()) {
		return common.Hash{}, ErrUnknownAccount
	}
	if args.Nonce == nil {
		api.signing.Lock()
		defer api.signing.Unlock()
	}
	tx, err := api.fill(ctx, &args)
	if err != nil {
		return common.Hash{}, err
	}
	signed, err := api.signTransaction(args.Sender(), tx)
	if err != nil {
		return common.Hash{}, err
	}
	return api.submit(ctx, signed)
}

// encodedTransaction is a transaction with its encoding.
type encodedTransaction struct {
	Raw hexutil.Bytes        `json:"raw"`
	Tx  *ethjson.Transaction `json:"tx"`
}

func (n *node) encoded(tx *types.Transaction, from common.Address) (*encodedTransaction, error) {
	raw, err := tx.MarshalBinary()
	if err != nil {
		return nil, err
	}
	form := n.chain.Forms.Pending(tx)
	form.From = from // also known for an unsigned transaction
	return &encodedTransaction{raw, form}, nil
}

// SignTransaction signs a transaction without submitting it. The caller must set gas, fees and
// nonce.
func (api *submitAPI) SignTransaction(ctx context.Context, args ethjson.CallArgs) (*encodedTransaction, error) {
	switch {
	case args.Gas == nil:
		return nil, errors.New("gas not specified")
	case args.GasPrice == nil && (args.MaxPriorityFeePerGas == nil || args.MaxFeePerGas == nil):
		return nil, errors.New("missing gasPrice or maxFeePerGas/maxPriorityFeePerGas")
	case args.Nonce == nil:
		return nil, errors.New("nonce not specified")
	case !api.known(args.Sender()):
		return nil, ErrUnknownAccount
	}
	tx, err := api.fill(ctx, &args)
	if err != nil {
		return nil, err
	}
	signed, err := api.signTransaction(args.Sender(), tx)
	if err != nil {
		return nil, err
	}
	return api.encoded(signed, args.Sender())
}

// FillTransaction fills in the missing fields and returns the unsigned transaction.
func (api *submitAPI) FillTransaction(ctx context.Context, args ethjson.CallArgs) (*encodedTransaction, error) {
	tx, err := api.fill(ctx, &args)
	if err != nil {
		return nil, err
	}
	return api.encoded(tx, args.Sender())
}

func (api *submitAPI) signTransaction(from common.Address, tx *types.Transaction) (*types.Transaction, error) {
	signer := types.LatestSigner(api.backend.ChainConfig()) // the id of a development chain may change
	hash := signer.Hash(tx)
	signature, err := api.signHash(from, hash[:])
	if err != nil {
		return nil, err
	}
	return tx.WithSignature(signer, signature)
}

// fill makes a transaction of args. Defaults are the pool's next nonce, the estimated gas, no tip,
// and twice the base fee as fee cap, so that the transaction survives a change of the base fee.
func (n *node) fill(ctx context.Context, args *ethjson.CallArgs) (*types.Transaction, error) {
	chainID := n.backend.ChainConfig().ChainID
	if err := args.Check((*hexutil.Big)(chainID)); err != nil {
		return nil, err
	}
	if err := args.CheckTransaction(); err != nil {
		return nil, err
	}
	if args.GasPrice == nil {
		if err := n.fillFees(args); err != nil {
			return nil, err
		}
	}
	args.Value = cmp.Or(args.Value, new(hexutil.Big))
	if args.Nonce == nil {
		args.Nonce = new(hexutil.Uint64(n.pool.Nonce(args.Sender())))
	}
	if args.Gas == nil {
		gas, err := n.estimate(ctx, args, nil, nil, nil)
		if err != nil {
			return nil, err
		}
		args.Gas = (*hexutil.Uint64)(&gas)
	}
	msg := args.Message()
	return msg.Transaction(chainID, uint64(*args.Nonce), uint64(*args.Gas)), nil
}

// fillFees sets the missing fees of args, which have no gas price.
func (n *node) fillFees(args *ethjson.CallArgs) error {
	args.MaxPriorityFeePerGas = cmp.Or(args.MaxPriorityFeePerGas, new(hexutil.Big))
	if args.MaxFeePerGas == nil {
		twice := new(big.Int).Lsh(n.backend.BaseFee(), 1)
		args.MaxFeePerGas = (*hexutil.Big)(twice.Add(twice, args.MaxPriorityFeePerGas.ToInt()))
	}
	if tip, most := args.MaxPriorityFeePerGas.ToInt(), args.MaxFeePerGas.ToInt(); most.Cmp(tip) < 0 {
		return ethjson.InvalidParams("maxFeePerGas (%v) < maxPriorityFeePerGas (%v)", most, tip)
	}
	return nil
}
