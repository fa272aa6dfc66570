package txpool

import (
	"errors"
	"fmt"
	"math"
	"math/big"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/txpool"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	"github.com/holiman/uint256"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"ledgerd/contracts"
	"ledgerd/test/testenv"
	"ledgerd/vm"
)

var _ StateReader = (*state.StateDB)(nil)

// TestLargeInitCode: with a higher limit, the pool takes exactly the creations that can begin.
func TestLargeInitCode(t *testing.T) {
	f := newFixture(t, Options{})
	f.chain.codeSize = 25_600
	check := func(size int, gas uint64) error {
		return f.Check(newUser(1).transfer(0, func(d *types.DynamicFeeTx) {
			d.To, d.Data, d.Gas, d.AccessList = nil, make([]byte, size), gas, make(types.AccessList, 200) // above EIP-7623's floor
		}))
	}
	const intrinsic = 53_000 + 4*51_200 + 2*51_200/32 + 200*2400
	require.NoError(t, check(51_200, intrinsic))
	require.ErrorIs(t, check(51_200, intrinsic-1), core.ErrIntrinsicGas)
	require.ErrorIs(t, check(51_200, testGasLimit+1), txpool.ErrGasLimit)
	require.EqualError(t, check(51_201, 900_000), "max initcode size exceeded: code size 51201 limit 51200")
}

// Wallets, libraries and scripts match these texts, so the test compares them completely.
func TestAddErrors(t *testing.T) {
	alice, bob := newUser(1), newUser(2)
	for _, tt := range []struct {
		name  string
		setup func(*fixture)
		opts  Options
		tx    *types.Transaction
		is    error
		want  string
	}{
		{name: "blob", tx: alice.sign(&types.BlobTx{ChainID: uint256.NewInt(1337), BlobHashes: []common.Hash{{1}}}),
			is: core.ErrTxTypeNotSupported, want: "transaction type not supported: blob transactions (type 3) cannot be sent to this chain"},
		{name: "128 KiB", tx: alice.transfer(0, data(vm.DefaultTxBytes), gas(900_000)),
			is: txpool.ErrOversizedData, want: "oversized data: transaction size 131181, limit 131072"},
		{name: "EIP-7825", setup: func(f *fixture) { f.chain.header.GasLimit = 30_000_000 }, tx: alice.transfer(0, gas(1<<24+1)),
			is: core.ErrGasLimitTooHigh, want: "transaction gas limit too high (cap: 16777216, tx: 16777217)"},
		{name: "block gas limit", tx: alice.transfer(0, gas(testGasLimit+1)),
			is: txpool.ErrGasLimit, want: "exceeds block gas limit"},
		{name: "intrinsic gas", tx: alice.transfer(0, gas(20_999)),
			is: core.ErrIntrinsicGas, want: "intrinsic gas too low: gas 20999, minimum needed 21000"},
		{name: "floor data gas", tx: alice.transfer(0, data(100), gas(21_500)),
			is: core.ErrFloorDataGas, want: "insufficient gas for floor data gas cost: gas 21500, minimum needed 22000"},
		{name: "init code", tx: alice.transfer(0, func(d *types.DynamicFeeTx) {
			d.To, d.Data, d.Gas = nil, make([]byte, params.MaxInitCodeSize+1), 900_000
		}),
			is: nil, want: "max initcode size exceeded: code size 49153 limit 49152"},
		{name: "tip above fee cap", tx: alice.transfer(0, fee(1, 2)),
			is: core.ErrTipAboveFeeCap, want: "max priority fee per gas higher than max fee per gas"},
		{name: "another chain", tx: types.MustSignNewTx(alice.key, types.LatestSignerForChainID(big.NewInt(5)), &types.LegacyTx{Gas: 21_000, To: &common.Address{}, GasPrice: new(big.Int)}),
			is: txpool.ErrInvalidSender, want: "invalid sender: invalid chain id for signer: have 5 want 1337"},
		{name: "no signature", tx: types.NewTx(&types.DynamicFeeTx{ChainID: testConfig.ChainID, Gas: 21_000, To: &common.Address{}}),
			is: txpool.ErrInvalidSender, want: "invalid sender: invalid transaction v, r, s values"},
		{name: "last nonce", tx: alice.transfer(math.MaxUint64),
			is: core.ErrNonceMax, want: "nonce has max value"},
		{name: "no authorizations", tx: alice.sign(&types.SetCodeTx{ChainID: uint256.NewInt(1337), Gas: 50_000, AuthList: nil}),
			want: "set code tx must have at least one authorization tuple"},
		{name: "tip", opts: Options{MinTip: 2}, tx: alice.transfer(0, fee(9, 1)),
			is: txpool.ErrTxGasPriceTooLow, want: "transaction gas price below minimum: gas tip cap 1, minimum needed 2"},
		{name: "base fee", setup: func(f *fixture) { f.chain.header.BaseFee = big.NewInt(7) }, tx: alice.transfer(0, fee(6, 0)),
			is: core.ErrFeeCapTooLow, want: "max fee per gas less than block base fee: address " + alice.address.Hex() + ", maxFeePerGas: 6, baseFee: 7"},
		{name: "nonce", setup: func(f *fixture) { f.chain.nonces[alice.address] = 3 }, tx: alice.transfer(2),
			is: core.ErrNonceTooLow, want: "nonce too low: next nonce 3, tx nonce 2"},
		{name: "funds", setup: func(f *fixture) { f.chain.fund(alice, 21_004) }, tx: alice.transfer(0, fee(1, 1), value(5)),
			is: core.ErrInsufficientFunds, want: "insufficient funds for gas * price + value: balance 21004, tx cost 21005, overshot 1"},
		{name: "funds with others", setup: func(f *fixture) { f.chain.fund(alice, 10); f.add(alice.transfer(0, value(7))) }, tx: alice.transfer(1, value(4)),
			is: core.ErrInsufficientFunds, want: "insufficient funds for gas * price + value: balance 10, queued cost 7, tx cost 4, overshot 1"},
		{name: "funds with replacement", setup: func(f *fixture) {
			f.chain.fund(alice, 50_000)
			f.add(alice.transfer(0, value(30_000)), alice.transfer(1, value(20_000)))
		}, tx: alice.transfer(1, value(0), fee(1, 1)),
			is: core.ErrInsufficientFunds, want: "insufficient funds for gas * price + value: balance 50000, queued cost 50000, tx bumped 1000, overshot 1000"},
		{name: "cost beyond 256 bits", setup: func(f *fixture) { f.chain.balances[alice.address] = new(uint256.Int).SetAllOne() },
			tx: alice.transfer(0, func(d *types.DynamicFeeTx) { d.Value, d.GasFeeCap = new(uint256.Int).SetAllOne().ToBig(), common.Big1 }),
			is: core.ErrInsufficientFunds,
			want: fmt.Sprintf("insufficient funds for gas * price + value: balance %v, tx cost %v, overshot 21000", new(uint256.Int).SetAllOne(),
				new(big.Int).Add(new(uint256.Int).SetAllOne().ToBig(), big.NewInt(21_000)))},
		{name: "known", setup: func(f *fixture) { f.add(alice.transfer(0)) }, tx: alice.transfer(0),
			is: txpool.ErrAlreadyKnown, want: "already known"},
		{name: "replacement", setup: func(f *fixture) { f.chain.fund(alice, 1e9); f.add(alice.transfer(0, fee(1, 1))) }, tx: alice.transfer(0, data(1), gas(30_000)),
			is: txpool.ErrReplaceUnderpriced, want: "replacement transaction underpriced"},
		{name: "replacement in flight", setup: func(f *fixture) { f.chain.fund(alice, 1e9); f.add(alice.transfer(0)); f.takeAll() }, tx: alice.transfer(0, fee(9, 9)),
			is: errReplaceInFlight, want: "replacement transaction underpriced: the pooled transaction is being ordered"},
		{name: "too many of one", opts: Options{MaxPerSender: 2}, setup: func(f *fixture) { f.add(alice.transfers(0, 2)...) }, tx: alice.transfer(2),
			is: txpool.ErrAccountLimitExceeded, want: "account limit exceeded: pooled 2 txs"},
		{name: "too long of one", opts: Options{MaxBytesPerSender: 1000}, setup: func(f *fixture) { f.add(alice.transfer(0, data(700), gas(900_000))) }, tx: alice.transfer(1, data(500), gas(900_000)),
			is: txpool.ErrAccountLimitExceeded, want: "account limit exceeded: pooled 807 bytes"},
		{name: "full", opts: Options{MaxTransactions: 2, MaxPerSender: 2}, setup: func(f *fixture) { f.add(alice.transfers(0, 2)...) }, tx: bob.transfer(0),
			is: errPoolFull, want: "txpool is full"},
		{name: "send", setup: func(f *fixture) {
			f.chain.restrict(contracts.RestrictSend)
			f.chain.permit(alice, contracts.FlagDeploy)
		}, tx: alice.transfer(0),
			is: vm.ErrSendNotPermitted, want: vm.ErrSendNotPermitted.Error() + ": address " + alice.address.Hex()},
		{name: "deploy", setup: func(f *fixture) {
			f.chain.restrict(contracts.RestrictDeploy)
			f.chain.permit(alice, contracts.FlagSend)
		}, tx: alice.transfer(0, creates()),
			is: vm.ErrDeployNotPermitted, want: vm.ErrDeployNotPermitted.Error() + ": address " + alice.address.Hex()},
		{name: "state", setup: func(f *fixture) { f.chain.err = errNoState }, tx: alice.transfer(0),
			is: errNoState, want: "read sender's state: no state"},
		{name: "closed", setup: func(f *fixture) { f.Close() }, tx: alice.transfer(0),
			is: errClosed, want: "txpool is closed"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newFixture(t, tt.opts)
			if tt.setup != nil {
				tt.setup(f)
				f.head.Store(f.chain.header) // a header that setup has changed
			}
			pending, queued := f.Stats()
			err := f.Add(tt.tx)
			require.EqualError(t, err, tt.want)
			if tt.is != nil && !errors.Is(err, tt.is) {
				t.Fatalf("%v is not %v", err, tt.is)
			}
			f.wantStats(pending, queued)
			checkPool(t, f.Pool)
		})
	}
}

// The pool accepts every type that the ledger executes, also legacy transactions without chain id,
// which well-known deployment proxies need.
func TestTypes(t *testing.T) {
	f, u, friend := newFixture(t, Options{}), newUser(1), newUser(2)
	auth, err := types.SignSetCode(friend.key, types.SetCodeAuthorization{ChainID: *uint256.NewInt(1337), Address: common.Address{1}})
	require.NoError(t, err)
	f.add(
		types.MustSignNewTx(u.key, types.HomesteadSigner{}, &types.LegacyTx{Nonce: 0, Gas: 21_000, GasPrice: new(big.Int), To: &common.Address{}}),
		u.sign(&types.LegacyTx{Nonce: 1, Gas: 21_000, GasPrice: new(big.Int), To: &common.Address{}}),
		u.sign(&types.AccessListTx{ChainID: testConfig.ChainID, Nonce: 2, Gas: 21_000, GasPrice: new(big.Int), To: &common.Address{}}),
		u.transfer(3),
		u.sign(&types.SetCodeTx{ChainID: uint256.NewInt(1337), Nonce: 4, Gas: 100_000, AuthList: []types.SetCodeAuthorization{auth}}),
		u.transfer(5, creates()),
	)
	f.wantStats(6, 0)
	checkBatch(t, f.takeAll().txs, testGasLimit)
}

func TestGaps(t *testing.T) {
	f, u := newFixture(t, Options{}), newUser(1)
	f.chain.nonces[u.address] = 7
	ch := make(chan []*types.Transaction, 10)
	defer f.SubscribeTransactions(ch).Unsubscribe()
	f.wantNonce(u, 7)

	f.add(u.transfer(9), u.transfer(11))
	f.wantStats(0, 2)
	f.wantNonce(u, 7)
	require.Empty(t, ch, "queued transactions were announced")
	f.add(u.transfer(7))
	f.wantNonce(u, 8)
	f.add(u.transfer(8))
	f.wantStats(3, 1)
	f.wantNonce(u, 10)
	wantNonces(t, "first announcement", <-ch, 7)
	wantNonces(t, "second announcement", <-ch, 8, 9)
	f.wantStatus(u.transfer(9), StatePending, "")
	f.wantStatus(u.transfer(11), StateQueued, "waits for nonce 10")
	f.wantStatus(u.transfer(10), StateUnknown, "")

	pending, queued := f.ContentFrom(u.address)
	wantNonces(t, "pending", pending, 7, 8, 9)
	wantNonces(t, "queued", queued, 11)
	all, waiting := f.Content()
	wantNonces(t, "all pending", all[u.address], 7, 8, 9)
	wantNonces(t, "all queued", waiting[u.address], 11)
	lines, _ := f.Inspect()
	if got, want := lines[u.address][8], (common.Address{0xee}).Hex()+": 0 wei + 21000 gas × 0 wei"; got != want {
		t.Fatalf("inspect: %q, want %q", got, want)
	}
	if f.Get(u.transfer(9).Hash()) == nil || f.Get(u.transfer(11).Hash()) == nil || f.Get(u.transfer(10).Hash()) != nil {
		t.Fatal("Get and Has disagree with Content")
	}
	if pending, queued := f.ContentFrom(newUser(9).address); pending != nil || queued != nil {
		t.Fatal("content of an unknown account")
	}
}

func TestReplacement(t *testing.T) {
	for _, tt := range []struct {
		baseFee, oldCap, oldTip, cap, tip int64
		ok                                bool
	}{
		{0, 0, 0, 0, 0, true}, // where gas is free, the same price replaces a stuck one
		{0, 0, 0, 1, 0, true},
		{0, 100, 10, 100, 10, true},
		{0, 100, 10, 99, 10, false},
		{0, 100, 10, 200, 9, false},
		{1, 1, 0, 1, 0, false},
		{1, 1, 0, 2, 0, false},  // both must rise
		{1, 1, 0, 2, 1, true},   // at a tip of 0, 1 wei is enough
		{1, 9, 9, 10, 10, true}, // 9.9 rounded down, as in go-ethereum
		{1, 100, 10, 110, 11, true},
		{1, 100, 10, 109, 11, false},
		{1, 100, 10, 200, 10, false},
		{1, 100, 10, 110, 10, false},
	} {
		f, u := newFixture(t, Options{}), newUser(1)
		f.chain.fund(u, 1e9)
		old, tx := u.transfer(0, fee(tt.oldCap, tt.oldTip)), u.transfer(0, fee(tt.cap, tt.tip), data(1), gas(30_000))
		f.chain.header.BaseFee = big.NewInt(tt.baseFee)
		f.add(old, u.transfer(1, fee(1, 0)))
		f.Pause(true, 0)
		f.now = f.now.Add(time.Minute)
		ch := make(chan []*types.Transaction, 1)
		sub := f.SubscribeTransactions(ch)
		err := f.Add(tx)
		checkPool(t, f.Pool)
		f.wantStats(2, 0)
		if !tt.ok {
			if !errors.Is(err, txpool.ErrReplaceUnderpriced) || f.Get(old.Hash()) == nil || len(ch) != 0 {
				t.Fatalf("%+v: %v", tt, err)
			}
			sub.Unsubscribe()
			continue
		}
		require.NoError(t, err, "%v", tt)
		f.wantStatus(old, StateDropped, fmt.Sprintf("replaced by %v", tx.Hash()))
		f.wantStatus(tx, StatePending, "")
		wantNonces(t, "announcement", <-ch, 0)
		sub.Unsubscribe()
		require.Equal(t, tx.Hash(), f.takeAll().txs[0].Hash(), "%+v: the old one is in the batch", tt)
	}
}

// Transactions in flight cannot be replaced. Those with later nonces can, and are not in a second
// append (invariants 2 and 3).
func TestInFlight(t *testing.T) {
	f, u := newFixture(t, Options{}), newUser(1)
	f.chain.fund(u, 1e9)
	f.add(u.transfers(0, 2)...)
	first := f.takeAll()
	wantNonces(t, "batch", first.txs, 0, 1)
	f.add(u.transfer(2))
	f.add(u.transfer(2, fee(1, 1))) // replaces
	f.wantStats(3, 0)
	f.wantNonce(u, 3)
	f.wantStatus(u.transfer(1), StateInFlight, "")
	f.wantStatus(u.transfer(2, fee(1, 1)), StatePending, "")
	require.Nil(t, f.takeAll())
	require.ErrorIs(t, f.Add(u.transfer(1, fee(1, 1))), errReplaceInFlight)

	// A failed append may have been ordered. Here it was, except for its last transaction.
	f.apply(u.transfer(0))
	f.wantStatus(u.transfer(1), StateInFlight, "")
	f.release(first, errors.New("unknown fate"))
	checkPool(t, f.Pool)
	f.wantStatus(u.transfer(1), StatePending, "")
	wantNonces(t, "next batch", f.takeAll().txs, 1, 2)
}

// The pool remembers a sender with an append in flight, even if the sender has no transactions
// left.
func TestEmptiedInFlight(t *testing.T) {
	f, u := newFixture(t, Options{}), newUser(1)
	f.add(u.transfer(0))
	first := f.takeAll()
	f.apply(u.transfer(0))
	f.add(u.transfer(1))
	require.Nil(t, f.takeAll(), "in a second append before the first returned")
	f.release(first, nil)
	wantNonces(t, "batch", f.takeAll().txs, 1)
}

// A full pool refuses new transactions, and keeps the ones that it has promised.
func TestFullPoolKeepsItsPromises(t *testing.T) {
	f := newFixture(t, Options{MaxTransactions: 2048, MaxPerSender: 2048})
	flooder, modest, runner := newUser(1), newUser(2), newUser(3)
	f.fill(flooder.transfers(1, 512)...)
	require.ErrorIs(t, f.Add(flooder.transfer(513)), errQueueFull, "one sender has a quarter of the pool after a gap")
	f.add(modest.transfers(1, 2)...)
	require.ErrorIs(t, f.Add(modest.transfer(3)), errQueueFull)
	for i := range 510 {
		f.fill(newUser(10 + i).transfer(1))
	}
	require.ErrorIs(t, f.Add(newUser(4).transfer(1)), errQueueFull, "half of the pool waits for a nonce")

	f.add(flooder.transfer(0)) // the missing transaction finds room, and frees the room of the others
	f.add(newUser(4).transfer(1))
	f.fill(runner.transfers(0, 1022)...)
	require.EqualError(t, f.Add(runner.transfer(1022)), "txpool is full")
	f.wantStats(513+1022, 513)
}

// Only a sender with a setback loses queued transactions, and only to executable ones.
func TestEviction(t *testing.T) {
	f := newFixture(t, Options{MaxTransactions: 10, MaxPerSender: 10})
	broke, waiter, runner := newUser(1), newUser(2), newUser(3)
	f.chain.fund(broke, 5)
	f.add(broke.transfers(0, 5, value(1))...)
	f.add(waiter.transfers(5, 2)...)
	f.chain.fund(broke, 0)
	f.apply(broke.transfer(0, value(1)))
	f.add(runner.transfers(0, 3)...)
	f.wantStats(3, 7)

	require.ErrorIs(t, f.Add(newUser(4).transfer(1)), errPoolFull)
	f.add(runner.transfer(3))
	f.wantStatus(broke.transfer(4, value(1)), StateDropped, "evicted from the full pool")
	f.add(runner.transfers(4, 4)...)
	require.ErrorIs(t, f.Add(runner.transfer(8)), errPoolFull)
	f.wantStats(8, 2)
	f.wantStatus(waiter.transfer(6), StateQueued, "waits for nonce 0")
}

// Eviction may remove the only other transaction of the sender for which it makes room.
func TestEvictionOfSelf(t *testing.T) {
	f, u := newFixture(t, Options{MaxBytes: 1000, MaxBytesPerSender: 2000, MaxPerSender: 2}), newUser(1)
	f.add(u.transfers(0, 2)...)
	require.True(t, f.Drop(u.transfer(0).Hash()))
	f.add(u.transfer(0, data(850), gas(100_000)))
	f.wantStats(1, 0)
	f.wantStatus(u.transfer(1), StateDropped, "evicted from the full pool")
}

func TestByteLimit(t *testing.T) {
	f := newFixture(t, Options{MaxBytes: 3000, MaxBytesPerSender: 3000})
	a, b := newUser(1), newUser(2)
	f.chain.fund(b, 1e12)
	f.add(a.transfer(1, data(1000), gas(100_000)))
	require.ErrorIs(t, f.Add(a.transfer(2, data(1000), gas(100_000))), errQueueFull)
	require.ErrorIs(t, f.Add(a.transfer(1, data(1500), gas(100_000))), errQueueFull, "a replacement that grows")
	f.add(b.transfer(0, data(1700), gas(100_000)))
	f.wantStats(1, 1)
	require.ErrorIs(t, f.Add(b.transfer(0, data(2000), gas(200_000), fee(1, 1))), errPoolFull, "a replacement that does not fit")
	require.ErrorIs(t, f.Add(b.transfer(1, data(2900), gas(200_000))), txpool.ErrAccountLimitExceeded)
}

func TestExpiry(t *testing.T) {
	f := newFixture(t, Options{QueueTTL: time.Hour})
	a, b := newUser(1), newUser(2)
	f.add(a.transfer(0), a.transfer(2))
	f.now = f.now.Add(40 * time.Minute)
	f.add(a.transfer(3), b.transfer(5))
	f.now = f.now.Add(20*time.Minute - 1)
	f.tidy()
	f.wantStats(1, 3)
	f.now = f.now.Add(1)
	f.tidy()
	checkPool(t, f.Pool)
	f.wantStatus(a.transfer(2), StateDropped, "queued for too long")
	f.wantStats(1, 2)
	f.now = f.now.Add(40 * time.Minute)
	f.add(newUser(3).transfer(0)) // Add also expires transactions
	f.wantStats(2, 0)
	f.wantStatus(a.transfer(0), StatePending, "") // executable transactions do not expire
}

// For a transaction that becomes queued late, the TTL counts from then, also if its sender has
// other queued ones.
func TestExpiryCountsFromSetback(t *testing.T) {
	f, u := newFixture(t, Options{QueueTTL: time.Hour}), newUser(1)
	f.chain.restrict(contracts.RestrictDeploy)
	f.chain.permit(u, contracts.FlagDeploy)
	f.add(u.transfer(0, creates()), u.transfer(1))
	f.now = f.now.Add(2 * time.Hour)
	f.add(u.transfer(5))
	f.now = f.now.Add(30 * time.Minute)
	f.chain.permit(u, 0)
	f.apply(u.transfer(0, creates())) // skipped, dropped: nonce 1 is gapped now
	f.wantStats(0, 2)
	f.now = f.now.Add(time.Hour - 1)
	f.tidy()
	f.wantStats(0, 2)
	f.now = f.now.Add(1)
	f.tidy()
	f.wantStats(0, 0)
	f.wantStatus(u.transfer(1), StateDropped, "queued for too long")
}

func TestAppliedOutcomes(t *testing.T) {
	f := newFixture(t, Options{})
	a, b, deployer, silenced := newUser(1), newUser(2), newUser(3), newUser(4)
	f.chain.fund(a, 1e9)
	other := a.transfer(1, fee(1, 1))
	f.add(a.transfers(0, 4)...)
	f.add(b.transfers(0, 2)...)
	f.add(deployer.transfer(0, creates()), deployer.transfer(1))
	f.add(silenced.transfer(0))
	f.chain.restrict(contracts.RestrictSend | contracts.RestrictDeploy)
	for _, u := range []user{a, b, deployer} {
		f.chain.permit(u, contracts.FlagSend)
	}
	// An entry of another node with a different transaction for nonce 1 of a, and more.
	f.apply(a.transfer(0), other, deployer.transfer(0, creates()), silenced.transfer(0), newUser(5).transfer(0))
	f.wantStatus(a.transfer(0), StateUnknown, "")
	f.wantStatus(a.transfer(1), StateDropped, "nonce too low: next nonce 2, tx nonce 1")
	f.wantStatus(a.transfer(2), StatePending, "")
	f.wantStatus(deployer.transfer(0, creates()), StateDropped, fmt.Sprintf("%v: %v", vm.ErrDeployNotPermitted, deployer.address))
	f.wantStatus(deployer.transfer(1), StateQueued, "waits for nonce 0")
	f.wantStatus(silenced.transfer(0), StateDropped, fmt.Sprintf("%v: %v", vm.ErrSendNotPermitted, silenced.address))
	f.wantStats(4, 1)
	f.wantNonce(a, 4)
	f.wantNonce(deployer, 0)

	// Skipped because of the block or of an earlier nonce: kept.
	f.Applied(Applied{Header: f.chain.header, Included: newUser(6).transfers(0, 1), Skipped: []Skipped{{Hash: b.transfer(0).Hash(), Err: core.ErrGasLimitReached},
		{Hash: b.transfer(1).Hash(), Err: core.ErrNonceTooHigh}, {Hash: common.Hash{1}, Err: core.ErrNonceTooHigh}}})
	f.wantStatus(b.transfer(0), StatePending, "")
	f.wantStatus(b.transfer(1), StatePending, "")
	// Skipped for a reason that the pool does not know: dropped, since it could otherwise be
	// appended for ever.
	f.Applied(Applied{Header: f.chain.header, Skipped: []Skipped{{Hash: b.transfer(0).Hash(), Err: core.ErrSenderNoEOA}}})
	checkPool(t, f.Pool)
	f.wantStatus(b.transfer(0), StateDropped, core.ErrSenderNoEOA.Error())
	f.wantStatus(b.transfer(1), StateQueued, "waits for nonce 0")

	// No gas left in an empty block: no block can include it.
	f.Applied(Applied{Header: f.chain.header, Skipped: []Skipped{{Hash: a.transfer(2).Hash(), Err: core.ErrGasLimitReached}}})
	checkPool(t, f.Pool)
	f.wantStatus(a.transfer(2), StateDropped, "exceeds block gas limit")

	// Dropped here but included by another node: no longer dropped.
	f.chain.restrict(0)
	f.apply(silenced.transfer(0))
	f.wantStatus(silenced.transfer(0), StateUnknown, "")
}

// A sender without funds is held until it is funded, so that its transactions do not go through the
// log again and again.
func TestHeldForFunds(t *testing.T) {
	f, poor, rich := newFixture(t, Options{}), newUser(1), newUser(2)
	f.chain.fund(poor, 10)
	f.chain.fund(rich, 100)
	f.add(poor.transfer(0, value(4)), poor.transfer(1, value(5)))
	f.chain.fund(poor, 3)
	batch := f.takeAll()
	f.apply(batch.txs...)
	f.release(batch, nil)
	checkPool(t, f.Pool)
	f.wantStats(0, 2)
	f.wantNonce(poor, 2)
	for range 3 {
		f.apply(rich.transfer(f.chain.nonces[rich.address], value(0)))
		f.recheck()
		checkPool(t, f.Pool)
		require.Nil(t, f.takeAll(), "without funds in a batch")
	}
	reads := f.chain.reads
	if f.recheck() || f.chain.reads != reads {
		t.Fatal("read twice without an entry between")
	}
	f.apply(rich.transfer(f.chain.nonces[rich.address], to(poor), value(1)))
	f.recheck()
	checkPool(t, f.Pool)
	f.wantStats(2, 0) // enough for the first; execution decides about the second
	batch = f.takeAll()
	f.apply(batch.txs...)
	f.release(batch, nil)
	checkPool(t, f.Pool)
	f.wantStats(0, 1)

	// If the executor keeps finding a lack of funds that the pool does not see, the sender is not
	// released with the same balance.
	f.chain.fund(poor, 5)
	f.recheck()
	f.wantStats(1, 0)
	for range 2 {
		f.Applied(Applied{Header: f.chain.header, Skipped: []Skipped{{Hash: poor.transfer(1, value(5)).Hash(), Err: core.ErrInsufficientFunds}}})
		f.recheck()
		checkPool(t, f.Pool)
		f.wantStats(0, 1)
	}
	// A cheaper replacement counts as a change.
	f.chain.fund(poor, 21_001)
	f.add(poor.transfer(1, fee(1, 1)))
	f.wantStats(1, 0)
}

// A nonce can advance without a transaction of the account (EIP-7702). The pool reads it again
// after the first skip.
func TestStrayNonce(t *testing.T) {
	f, u := newFixture(t, Options{}), newUser(1)
	f.add(u.transfers(0, 5)...)
	f.chain.nonces[u.address] = 3
	f.apply(f.takeAll().txs[0])
	f.wantStatus(u.transfer(0), StateDropped, fmt.Sprintf("nonce too low: address %v, tx: 0 state: 3", u.address))
	f.wantStatus(u.transfer(1), StateInFlight, "")
	f.recheck()
	checkPool(t, f.Pool)
	f.wantNonce(u, 5)
	f.wantStatus(u.transfer(2), StateDropped, "nonce too low: next nonce 3, tx nonce 2")
	f.wantStats(2, 0)

	// A nonce should never decrease. If it does, the pool trusts the state.
	v := newUser(2)
	f.chain.nonces[v.address] = 6
	f.add(v.transfer(6))
	f.chain.nonces[v.address] = 5
	f.apply(v.transfer(6))
	f.wantStats(2, 1)
	f.recheck()
	checkPool(t, f.Pool)
	f.wantNonce(v, 5)
	f.wantStats(2, 1)
	f.add(v.transfer(5))
	f.wantNonce(v, 7)
}

// The pool never refuses a transaction because of cached values.
func TestRefusalsReadTheState(t *testing.T) {
	f, u := newFixture(t, Options{}), newUser(1)
	f.chain.fund(u, 5)
	f.add(u.transfer(0, value(5)))
	require.ErrorIs(t, f.Add(u.transfer(1, value(1))), core.ErrInsufficientFunds)
	f.chain.fund(u, 6) // by a transfer that the pool does not know about
	f.add(u.transfer(1, value(1)))
	reads := f.chain.reads
	f.add(u.transfers(2, 5)...)
	require.Equal(t, reads, f.chain.reads, "reads for a sender whose state is known")
}

// An entry that is applied while Add reads the state must not be lost.
func TestReadOvertaken(t *testing.T) {
	f, u := newFixture(t, Options{}), newUser(1)
	poor := newUser(2) // held and read again after each entry; must not hide the other sender
	f.chain.fund(poor, 1)
	f.add(poor.transfer(0, value(1)))
	f.chain.fund(poor, 0)
	f.apply(poor.transfer(0, value(1)))
	next, overtakes := uint64(0), 0
	f.chain.onRead = func() {
		if overtakes > 0 {
			overtakes--
			f.Applied(f.chain.execute([]*types.Transaction{u.transfer(next)}))
			next++
			if overtakes == 0 {
				f.recheck()
			}
		}
	}
	overtakes = 1
	require.ErrorIs(t, f.Add(u.transfer(0)), core.ErrNonceTooLow, "added on a state that had passed")
	overtakes = maxReads // more than Add tries: accepted, but held until a read succeeds
	f.add(u.transfer(5))
	f.wantStats(0, 2)
	f.chain.onRead = nil
	require.True(t, f.tidy(), "the doubt is forgotten")
	require.True(t, f.recheck(), "the doubt is forgotten")
	checkPool(t, f.Pool)
	f.wantNonce(u, 4)
	f.add(u.transfer(4))
	f.wantStats(2, 1)
}

// The line is fair: one transaction of each sender, then the next of each.
func TestOrder(t *testing.T) {
	f := newFixture(t, Options{})
	flood, a, b := newUser(1), newUser(2), newUser(3)
	f.add(flood.transfers(0, 60)...) // 47 fit a block
	f.add(a.transfer(0), b.transfer(0), b.transfer(1))
	first := f.takeAll()
	senders := func(txs []*types.Transaction) (s string) {
		names := map[common.Address]string{flood.address: "f", a.address: "a", b.address: "b"}
		for _, tx := range txs {
			from, _ := types.Sender(testSigner, tx)
			s += names[from]
		}
		return s
	}
	if got, want := senders(first.txs), "fabfb"+strings.Repeat("f", 42); got != want {
		t.Fatalf("order %s, want %s", got, want)
	}
	checkBatch(t, first.txs, testGasLimit)
	f.add(a.transfer(1))
	require.Nil(t, f.takeAll(), "all senders are in flight")
	f.release(first, errors.New("failed")) // back to their place
	require.Equal(t, "fabfab"+strings.Repeat("f", 41), senders(f.takeAll().txs))
}

// The first transaction that does not fit ends a batch, which never exceeds a limit (invariant 4).
func TestBatchLimits(t *testing.T) {
	t.Run("gas", func(t *testing.T) {
		f := newFixture(t, Options{})
		for i := range 3 {
			f.add(newUser(i).transfer(0, gas(600_000)))
		}
		f.add(newUser(3).transfer(0))
		got := f.takeAll()
		require.Len(t, got.txs, 1)
		require.EqualValues(t, 600_000, got.gas)
	})
	t.Run("bytes", func(t *testing.T) {
		f := newFixture(t, Options{})
		f.chain.header.GasLimit = 100_000_000
		f.head.Store(f.chain.header)
		for i := range 6 {
			f.add(newUser(i).transfer(0, data(120<<10), gas(6_000_000)))
		}
		got := f.takeAll()
		require.Len(t, got.txs, 4, "transactions of 120 KiB in a batch")
		require.Len(t, decode(t, got.payload()), 4, "lost on the way")
	})
	t.Run("lowered by a reconfiguration", func(t *testing.T) {
		f, u := newFixture(t, Options{}), newUser(1)
		f.add(u.transfer(0, gas(500_000)), u.transfer(1))
		h := types.CopyHeader(f.chain.header)
		h.GasLimit = 400_000
		f.chain.header = h
		f.apply(newUser(2).transfer(0))
		require.Nil(t, f.takeAll(), "does not fit any block")
		f.wantStatus(u.transfer(0, gas(500_000)), StateDropped, "exceeds block gas limit")
		f.wantStats(0, 1)
	})
	t.Run("changed before there is a block", func(t *testing.T) {
		f, u := newFixture(t, Options{}), newUser(1)
		f.chain.fund(u, 1e9)
		f.add(u.transfer(0, fee(6, 0)))
		h := types.CopyHeader(f.chain.header)
		h.GasLimit, h.BaseFee = 400_000, big.NewInt(7)
		f.Applied(Applied{Header: h})
		checkPool(t, f.Pool)
		require.ErrorIs(t, f.Add(newUser(2).transfer(0, gas(400_001), fee(7, 0))), txpool.ErrGasLimit, "above the new gas limit")
		require.ErrorIs(t, f.Add(newUser(2).transfer(0, fee(6, 0))), core.ErrFeeCapTooLow, "below the new base fee")
		require.Nil(t, f.takeAll(), "pays less than the next block asks")
		f.add(u.transfer(0, gas(400_000), fee(7, 0)))
		wantNonces(t, "batch", f.takeAll().txs, 0)
	})
	t.Run("base fee raised by a reconfiguration", func(t *testing.T) {
		f, u := newFixture(t, Options{}), newUser(1)
		f.chain.fund(u, 1e9)
		f.add(u.transfer(0, fee(8, 0)), u.transfer(1, fee(6, 0)))
		h := types.CopyHeader(f.chain.header)
		h.BaseFee = big.NewInt(7)
		f.chain.header = h
		f.apply(newUser(2).transfer(0))
		wantNonces(t, "batch", f.takeAll().txs, 0)
	})
}

func TestFeed(t *testing.T) {
	f, u := newFixture(t, Options{}), newUser(1)
	slow, fast := make(chan []*types.Transaction, 1), make(chan []*types.Transaction, 10)
	s1, s2 := f.SubscribeTransactions(slow), f.SubscribeTransactions(fast)
	f.add(u.transfers(0, 3)...) // must not wait for the slow subscriber
	require.Len(t, slow, 1)
	require.Len(t, fast, 3)
	s1.Unsubscribe()
	s1.Unsubscribe()
	if _, open := <-s1.Err(); open {
		t.Fatal("an error after Unsubscribe")
	}
	<-slow
	f.add(u.transfer(3))
	require.Empty(t, slow, "sent after Unsubscribe")
	require.Len(t, fast, 4, "sent after Unsubscribe")
	f.Close()
	f.Close()
	<-s2.Err()
	s2.Unsubscribe()
	<-f.SubscribeTransactions(fast).Err()
}

// The drop history is bounded (invariant 5).
func TestDropHistory(t *testing.T) {
	f, u := newFixture(t, Options{DropHistory: 2}), newUser(1)
	f.chain.fund(u, 1e12)
	for price := range int64(4) {
		f.add(u.transfer(0, fee(2*price, 2*price)))
	}
	f.wantStatus(u.transfer(0, fee(0, 0)), StateUnknown, "")
	f.wantStatus(u.transfer(0, fee(4, 4)), StateDropped, fmt.Sprintf("replaced by %v", u.transfer(0, fee(6, 6)).Hash()))
	require.EqualValues(t, 2, f.mu.dropped.Len())
}

func TestMetrics(t *testing.T) {
	reg := prometheus.NewPedanticRegistry()
	f, u := newFixture(t, Options{Registerer: reg}), newUser(1)
	f.add(u.transfer(0), u.transfer(2))
	f.Add(u.transfer(0))
	f.takeAll()
	f.Add(u.transfer(0, gas(30_000)))
	got := testenv.Metrics(t, reg)
	for name, want := range map[string]float64{"pending": 1, "queued": 1, "inflight": 1, "senders": 1, "added_total": 2,
		"rejected_total reason=already_known": 1, "rejected_total reason=replace_in_flight": 1} {
		if v, ok := got["ledgerd_txpool_"+name]; !ok || v != want {
			t.Errorf("%s is %v, want %v; all: %v", name, v, want, got)
		}
	}
}

func TestOptions(t *testing.T) {
	bad := Options{MaxTransactions: -1, QueueTTL: -1}
	err := bad.Validate()
	require.Error(t, err)
	for _, name := range []string{"MaxTransactions", "QueueTTL"} {
		assert.ErrorContains(t, err, name)
	}
}

// A real state, with accounts and the slots of the Permissions contract as in genesis.
func TestRealState(t *testing.T) {
	st, err := state.New(types.EmptyRootHash, state.NewDatabaseForTesting())
	require.NoError(t, err)
	sender, deployer, outsider := newUser(1), newUser(2), newUser(3)
	account := contracts.Permissions{RestrictSend: true, RestrictDeploy: true,
		Senders: []common.Address{sender.address, deployer.address}, Deployers: []common.Address{deployer.address},
		Admins: []common.Address{sender.address}}.Account()
	for slot, value := range account.Storage {
		st.SetState(contracts.PermissionsAddress, slot, value)
	}
	st.SetNonce(sender.address, 4, tracing.NonceChangeUnspecified)
	st.AddBalance(sender.address, uint256.NewInt(9), tracing.BalanceChangeUnspecified)
	p := newPool(realChain{newChain(), st}, Options{})
	for i, tt := range []struct {
		tx   *types.Transaction
		want error
	}{
		{sender.transfer(3), core.ErrNonceTooLow},
		{sender.transfer(4, value(10)), core.ErrInsufficientFunds},
		{sender.transfer(4, value(9)), nil},
		{sender.transfer(5, creates()), vm.ErrDeployNotPermitted},
		{deployer.transfer(0, creates()), nil},
		{outsider.transfer(0), vm.ErrSendNotPermitted},
	} {
		assert.ErrorIs(t, p.Add(tt.tx), tt.want, "%v", i)
	}
	assert.EqualValues(t, 5, p.Nonce(sender.address))
}

type realChain struct {
	*fakeChain
	st *state.StateDB
}

func (c realChain) ReadState(f func(StateReader) error) error { return f(c.st) }

func TestLabels(t *testing.T) {
	wrapped := fmt.Errorf("%w: more", errReplaceInFlight)
	require.Equal(t, []string{"replace_in_flight", "replace_underpriced", "other"}, []string{label(wrapped), label(txpool.ErrReplaceUnderpriced), label(errors.New("x"))})
}
