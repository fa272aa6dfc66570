package vm

import (
	"bytes"
	"cmp"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
	"github.com/holiman/uint256"

	"ledgerd/contracts"
)

const (
	// JudgeSelector selects Besu's transactionAllowed(address,address,uint256,uint256,uint256,bytes).
	JudgeSelector = "\x93\x64\x21\xd5"

	// maxJudgeGas is the gas for all questions to the judge about one transaction.
	maxJudgeGas = 2_000_000
	// freeJudgeGas is the judge's gas for an included transaction that does not count as wasted. So the
	// usual judges take no room in a block, and multiply the work of a transfer by at most six.
	freeJudgeGas = 100_000
)

// JudgeOf returns the contract that judges each transaction, or the zero address.
func JudgeOf(st contracts.StorageReader) common.Address {
	return common.BytesToAddress(st.GetState(contracts.PermissionsAddress, contracts.JudgeSlot).Bytes())
}

// Screen returns the verdict of the permissions on a transaction in header's block, as far as it needs
// no execution: on the sender, the recipient and the authorities of EIP-7702, with the judge. It leaves
// st as it was.
func (x *Executor) Screen(st *state.StateDB, header *types.Header, limits Limits, tx *types.Transaction) error {
	x = x.at(header.Number.Uint64())
	header = x.enter(st, header)
	msg, err := x.messageOf(tx, x.signer, header.BaseFee)
	if err != nil {
		return err
	}
	g, err := x.newGuard(st, msg, limits, false)
	if g == nil {
		return err
	}
	evm := gethvm.NewEVM(core.NewEVMBlockContext(header, x.chain, &header.Coinbase), st, x.config, gethvm.Config{})
	defer evm.Release()
	if err := g.begin(evm); err != nil {
		return err
	}
	for _, authorization := range msg.SetCodeAuthorizations {
		// A block ignores an invalid authorization (EIP-7702).
		authority, err := authorization.Authority()
		ours := authorization.ChainID.IsZero() || authorization.ChainID.CmpBig(x.config.ChainID) == 0
		if err == nil && ours && authorization.Nonce == st.GetNonce(authority) {
			g.checkDelegated(authority)
		}
	}
	if msg.To != nil {
		g.GetCode(*msg.To)
	}
	return g.end()
}

// judgeMessage asks the judge about the message, before it runs.
func (g *guard) judgeMessage() error {
	if g.inner || g.judge == (common.Address{}) {
		return nil
	}
	// The judge must not see the warm slots and the transient storage of the previous transaction.
	rules := g.evm.GetRules()
	g.st.Prepare(rules, common.Address{}, g.evm.Context.Coinbase, &g.judge, gethvm.ActivePrecompiles(rules), nil)
	return g.ask(g.msg.From, *cmp.Or(g.msg.To, new(common.Address)), g.msg.Value, g.msg.Data)
}

// ask returns nil if there is no judge, or if it answers true. As in Besu, the call comes from the zero
// address and may write, but its changes are undone.
func (g *guard) ask(sender, target common.Address, value *uint256.Int, data []byte) error {
	if g.judge == (common.Address{}) {
		return nil
	}
	number := func(n uint64) []byte { return uint256.NewInt(n).Bytes() }
	input := []byte(JudgeSelector)
	for _, word := range [][]byte{sender[:], target[:], value.Bytes(), g.msg.GasPrice.Bytes(), number(g.msg.GasLimit), number(6 * 32), number(uint64(len(data)))} {
		input = append(input, common.LeftPadBytes(word, 32)...)
	}
	input = append(input, common.RightPadBytes(data, (len(data)+31)/32*32)...)

	evm := gethvm.NewEVM(g.evm.Context, g.st, g.x.config, gethvm.Config{})
	defer evm.Release()
	evm.SetJumpDestCache(g.x.jumpDests)
	evm.SetTxContext(gethvm.TxContext{GasPrice: new(uint256.Int)})
	snapshot, gas := g.st.Snapshot(), gethvm.NewGasBudget(maxJudgeGas-g.judgeGas, 0)
	answer, left, err := evm.Call(common.Address{}, g.judge, input, gas, new(uint256.Int))
	g.st.RevertToSnapshot(snapshot)
	g.judgeGas += left.Used(gas)
	switch {
	case err != nil: // pools and the store keep this text, so the judge's reason is cut
		return fmt.Errorf("%w %s: sender %s: %.200v", ErrJudgeRefused, g.judge, sender, ResultError(&core.ExecutionResult{Err: err, ReturnData: answer}))
	case len(answer) != 32:
		return fmt.Errorf("%w %s: sender %s: the answer has %d bytes, not 32", ErrJudgeRefused, g.judge, sender, len(answer))
	case !bytes.Equal(answer, common.Hash{31: 1}.Bytes()):
		return fmt.Errorf("%w %s: sender %s", ErrJudgeRefused, g.judge, sender)
	}
	return nil
}
