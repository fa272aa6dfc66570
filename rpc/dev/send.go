package dev

import (
	"cmp"
	"context"
	"fmt"
	"math/big"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/ledger"
	"ledgerd/ledger/dev/devvm"
	"ledgerd/rpc"
	"ledgerd/rpc/ethjson"
)

// sendTransaction replaces eth_sendTransaction. It also sends for impersonated accounts.
func (d *development) sendTransaction(ctx context.Context, args ethjson.CallArgs) (common.Hash, error) {
	if !d.maySend(args.Sender()) {
		return common.Hash{}, rpc.ErrUnknownAccount
	}
	return d.send(ctx, args)
}

// maySend reports whether the node has the key of an account, or impersonates the account.
func (d *development) maySend(from common.Address) bool {
	return slices.Contains(d.accounts(), from) || d.cheats.Impersonated(from)
}

// send sends a transaction of any account. If the transaction gets a block at once, send waits for
// the block, but for a second at most. Scripts read the result without waiting for the receipt.
func (d *development) send(ctx context.Context, args ethjson.CallArgs) (common.Hash, error) {
	included, forget := (<-chan *ethjson.Receipt)(nil), func() {}
	hash, err := d.signAndSubmit(ctx, args, func(hash common.Hash) { included, forget = d.steps.Watch(hash) })
	defer forget()
	if err != nil {
		return hash, err
	}
	automatic := d.cheats.Mining().Automatic
	s := d.backend.TransactionStatus(hash)
	if !automatic || s.State != ledger.TransactionInFlight && (s.State != ledger.TransactionPending || s.Reason != "") {
		return hash, nil
	}
	select {
	case <-included:
	case <-time.After(time.Second):
	case <-d.steps.Stopped():
	case <-ctx.Done():
	}
	return hash, nil
}

// signAndSubmit calls before with the hash of the signed transaction before it submits it.
func (d *development) signAndSubmit(ctx context.Context, args ethjson.CallArgs, before func(common.Hash)) (common.Hash, error) {
	if args.Nonce == nil {
		d.signing.Lock()
		defer d.signing.Unlock()
	}
	tx, err := d.sign(ctx, args, nil)
	if err != nil {
		return common.Hash{}, err
	}
	before(tx.Hash())
	return d.steps.Submit(ctx, tx)
}

// sign completes a transaction and signs it. Without the sender's key, the signature impersonates
// the sender.
func (d *development) sign(ctx context.Context, args ethjson.CallArgs, ref *gethrpc.BlockNumberOrHash) (*types.Transaction, error) {
	if err := d.complete(ctx, &args, ref); err != nil {
		return nil, err
	}
	tx, err := d.steps.Fill(ctx, &args)
	if err != nil {
		return nil, err
	}
	if from := args.Sender(); !slices.Contains(d.accounts(), from) {
		return tx.WithSignature(types.LatestSigner(d.backend.ChainConfig()), devvm.Impersonate(from))
	}
	return d.steps.Sign(args.Sender(), tx)
}

// signWhole completes a transaction, and returns it signed and encoded.
func (d *development) signWhole(ctx context.Context, args ethjson.CallArgs, ref *gethrpc.BlockNumberOrHash) (hexutil.Bytes, error) {
	if !d.maySend(args.Sender()) {
		return nil, rpc.ErrUnknownAccount
	}
	tx, err := d.sign(ctx, args, ref)
	if err != nil {
		return nil, err
	}
	return tx.MarshalBinary()
}

// signForAnvil is Anvil's eth_signTransaction.
func (d *development) signForAnvil(ctx context.Context, args ethjson.CallArgs) (hexutil.Bytes, error) {
	return d.signWhole(ctx, args, nil)
}

// complete sets the missing gas and fees of a transaction. Both manners send a transaction that is
// going to fail. ref is the state for an estimate; nil: the newest one.
func (d *development) complete(ctx context.Context, args *ethjson.CallArgs, ref *gethrpc.BlockNumberOrHash) error {
	hardhat, limit := d.isHardhat(ctx), d.backend.NextParameters().GasLimit
	if id := args.ChainID.ToInt(); hardhat && id != nil && id.Cmp(d.backend.ChainConfig().ChainID) != 0 {
		return ethjson.InvalidParams("Invalid chainId %v provided, expected %d instead.", id, d.chainID())
	}
	switch {
	case args.Gas != nil:
	case hardhat:
		args.Gas = new(hexutil.Uint64(min(limit, params.MaxTxGas)))
	default:
		gas, err := d.steps.Estimate(ctx, args, ref)
		if haltOf(err) != nil {
			gas = min(limit, d.chain.Limits.CallGas)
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
	case !hardhat && most == nil: // Fill has Hardhat's default
		args.MaxFeePerGas = (*hexutil.Big)(new(big.Int).Add(d.backend.BaseFee(), tip))
	}
	return nil
}

// tip returns the tip that the node suggests, in wei, as the programs that it imitates do.
func (d *development) tip() *big.Int {
	if d.opts.NoTip || d.backend.BaseFee().Sign() == 0 {
		return new(big.Int)
	}
	return big.NewInt(params.GWei)
}

// gasPrice replaces eth_gasPrice. It includes the tip.
func (d *development) gasPrice() *hexutil.Big {
	tip := d.tip()
	return (*hexutil.Big)(tip.Add(tip, d.backend.BaseFee()))
}

// accounts returns the accounts of the key store. The caller may change the list.
func (d *development) accounts() []common.Address {
	return append([]common.Address{}, d.keys.Accounts()...)
}

// accountsOfAnvil is Anvil's eth_accounts, which has the impersonated accounts too.
func (d *development) accountsOfAnvil() []common.Address {
	all := d.accounts()
	all = all[:min(len(all), cmp.Or(d.opts.AnvilAccounts, len(all)))]
	for _, a := range d.cheats.ImpersonatedAccounts() {
		if !slices.Contains(all, a) {
			all = append(all, a)
		}
	}
	return all
}
