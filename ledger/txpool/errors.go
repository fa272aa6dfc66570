package txpool

import (
	"errors"
	"fmt"

	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/txpool"

	"ledgerd/vm"
)

// Errors of Add besides the errors of go-ethereum's core and core/txpool, whose texts are kept
// because wallets and libraries match them. Some of these are also reasons in a Status.
var (
	// errPoolFull: the pool is full, and no queued transaction can be evicted.
	errPoolFull = errors.New("txpool is full")
	// errQueueFull: the part of the pool for transactions after a gap is full.
	errQueueFull = fmt.Errorf("%w: no room for more transactions that wait for an earlier nonce", errPoolFull)
	// errReplaceInFlight: the transaction to be replaced is already being ordered, which cannot be
	// undone. The error wraps txpool.ErrReplaceUnderpriced, whose text libraries know. A higher
	// price does not help, but waiting does.
	errReplaceInFlight = fmt.Errorf("%w: the pooled transaction is being ordered", txpool.ErrReplaceUnderpriced)
	// ErrNoMember: this node is an observer, and could not keep a promise.
	ErrNoMember = errors.New("this node is no member, and reaches no member that takes its transactions")
	// errClosed: the pool has been closed.
	errClosed = errors.New("txpool is closed")

	// errReplaced: replaced by a transaction with the same nonce. Only a reason.
	errReplaced = errors.New("replaced")
	// errEvicted: was queued after a setback of its sender, and had to make room. Only a reason.
	errEvicted = errors.New("evicted from the full pool")
	// errExpired: was queued for longer than the TTL. Only a reason.
	errExpired = errors.New("queued for too long")
	// errRemoved: an operator or a client of a development chain has removed it. Only a reason.
	errRemoved = errors.New("removed on request")
)

// label returns the name of an error in metrics. The names are a fixed set, so no text of a caller
// becomes a label. More specific errors come first.
func label(err error) string {
	for _, l := range [...]struct {
		err  error
		name string
	}{
		{txpool.ErrAlreadyKnown, "already_known"},
		{core.ErrNonceTooLow, "nonce_too_low"},
		{core.ErrNonceMax, "nonce_max"},
		{errReplaceInFlight, "replace_in_flight"},
		{txpool.ErrReplaceUnderpriced, "replace_underpriced"},
		{core.ErrInsufficientFunds, "insufficient_funds"},
		{vm.ErrSendNotPermitted, "send_not_permitted"},
		{vm.ErrDeployNotPermitted, "deploy_not_permitted"},
		{vm.ErrJudgeRefused, "judge_refused"},
		{errPoolFull, "pool_full"},
		{txpool.ErrAccountLimitExceeded, "account_limit"},
		{core.ErrFeeCapTooLow, "fee_cap_too_low"},
		{txpool.ErrTxGasPriceTooLow, "tip_too_low"},
		{txpool.ErrInvalidSender, "invalid_sender"},
		{txpool.ErrGasLimit, "block_gas_limit"},
		{core.ErrGasLimitTooHigh, "transaction_gas_limit"},
		{core.ErrIntrinsicGas, "intrinsic_gas"},
		{core.ErrFloorDataGas, "floor_data_gas"},
		{txpool.ErrOversizedData, "oversized"},
		{core.ErrTxTypeNotSupported, "type"},
		{errReplaced, "replaced"},
		{errEvicted, "evicted"},
		{errRemoved, "removed"},
		{errExpired, "expired"},
		{errClosed, "closed"},
		{ErrNoMember, "no_member"},
		{errNoRoom, "no_room"},
		{errOutranked, "outranked"},
		{errAhead, "stamp_ahead"},
	} {
		if errors.Is(err, l.err) {
			return l.name
		}
	}
	return "other"
}
