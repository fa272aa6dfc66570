package vm

import (
	"errors"
	"math/big"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/holiman/uint256"
	"github.com/stretchr/testify/require"

	"ledgerd/contracts"
)

var judgeAddress, someContract, otherContract = common.Address{0xa1}, common.Address{0xa2}, common.Address{0xa3}

// permissioned returns a chain with the real contract, which alice administers, and further contracts.
func permissioned(t *testing.T, p contracts.Permissions, codes map[common.Address][]byte) *testChain {
	alloc := contracts.Predeploys()
	p.Admins = []common.Address{alice.addr}
	alloc[contracts.PermissionsAddress] = p.Account()
	for address, code := range codes {
		alloc[address] = types.Account{Nonce: 1, Code: code, Balance: new(big.Int)}
	}
	return newChain(t, alloc)
}

func administer(by account, nonce uint64, signature string, words ...any) *types.Transaction {
	return by.call(nonce, contracts.PermissionsAddress, 200_000, method(signature, words...))
}

// requireVerdict requires the same verdict from a block, an estimate and a simulation.
func (c *testChain) requireVerdict(want error, tx *types.Transaction) {
	c.tb.Helper()
	var skip error
	if res := c.try(tx); len(res.Skipped) > 0 {
		skip = res.Skipped[0].Err
	}
	require.ErrorIs(c.tb, skip, want, "block")
	from, err := types.Sender(c.x.Signer(), tx)
	require.NoError(c.tb, err)
	c.requireForecast(want, CallMsg{From: from, To: tx.To(), Value: uint256.MustFromBig(tx.Value()), Data: tx.Data(), Authorizations: tx.SetCodeAuthorizations()})
}

func (c *testChain) requireForecast(want error, msg CallMsg) {
	c.tb.Helper()
	_, err := c.x.EstimateGas(c.tb.Context(), c.state(), c.head, msg, CallOptions{Limits: c.limits, Timeout: -1})
	require.ErrorIs(c.tb, err, want, "estimate")
	_, err = c.x.Simulate(c.tb.Context(), c.state(), c.head, []SimulateBlock{{Calls: []SimulateCall{{CallMsg: msg}}}}, SimulateOptions{Validate: true, Limits: c.limits, Timeout: -1})
	require.ErrorIs(c.tb, err, want, "simulation")
}

// answer ends a program by returning the top of its stack.
func answer(p *program.Program) []byte { return p.Push0().Op(gethvm.MSTORE).Return(0, 32).Bytes() }

// refusing continues a program as a judge that refuses one sender.
func refusing(p *program.Program, sender account) []byte {
	return answer(p.Push(4).Op(gethvm.CALLDATALOAD).Push(sender.addr).Op(gethvm.EQ, gethvm.ISZERO))
}

// A revoked account cannot act through a permitted one, whether the list or the judge has revoked it.
func TestRevocationStopsDelegation(t *testing.T) {
	for want, revocation := range map[error]*types.Transaction{
		ErrSendNotPermitted: administer(alice, 1, "revoke(address,uint256)", bob.addr, contracts.FlagSend),
		ErrJudgeRefused:     administer(alice, 1, "setJudge(address)", judgeAddress),
	} {
		wallet := common.Address{0xa4}
		codes := map[common.Address][]byte{
			judgeAddress:  refusing(program.New(), bob),
			wallet:        {0},
			someContract:  program.New().Call(nil, bob.addr, 0, 0, 0, 0, 0).Bytes(),
			otherContract: program.New().StaticCall(nil, bob.addr, 0, 0, 0, 0).Bytes(),
		}
		carry := func(nonce uint64) *types.Transaction {
			auth, err := types.SignSetCode(bob.key, types.SetCodeAuthorization{Address: wallet})
			require.NoError(t, err)
			return alice.sign(&types.SetCodeTx{ChainID: uint256.NewInt(testChainID), Nonce: nonce, To: carol.addr, Gas: 100_000, AuthList: []types.SetCodeAuthorization{auth}})
		}
		closed := contracts.Permissions{RestrictSend: true, Senders: []common.Address{bob.addr}}

		c := permissioned(t, closed, codes)
		c.mustBlock(alice.transfer(0, bob.addr), revocation)
		c.requireVerdict(want, carry(2))
		require.ErrorIs(t, c.x.Screen(c.state(), HeaderOf(c.env()), c.limits, carry(2)), want)
		c.requireVerdict(nil, alice.transfer(2, bob.addr))

		for _, to := range []common.Address{bob.addr, someContract, otherContract} {
			c := permissioned(t, closed, codes)
			c.mustBlock(carry(0))
			c.requireVerdict(nil, alice.call(1, to, 100_000, nil))
			c.mustBlock(revocation)
			c.requireVerdict(want, alice.call(2, to, 100_000, nil))
			c.requireForecast(want, CallMsg{From: bob.addr, To: &carol.addr})
			c.limits.Legacy = true
			c.requireVerdict(nil, alice.call(2, to, 100_000, nil))
		}
	}
}

func TestPermittedFactory(t *testing.T) {
	creating, proxy := factories()["CREATE"], contracts.DeterministicProxyAddress
	c := permissioned(t, contracts.Permissions{RestrictSend: true, RestrictDeploy: true, Senders: []common.Address{bob.addr}}, map[common.Address][]byte{
		someContract:  program.New().Create2ThenCall(deployer(creating), 1).Bytes(),
		otherContract: program.New().DelegateCall(nil, proxy, 0, 33, 0, 0).Bytes(),
	})
	deploy := bob.call(0, proxy, 1_000_000, append(make([]byte, 32), creating...)) // its constructor creates too
	c.requireVerdict(ErrDeployNotPermitted, deploy)
	c.mustBlock(administer(alice, 0, "grant(address,uint256)", proxy, contracts.FlagFactory), administer(alice, 1, "grant(address,uint256)", someContract, contracts.FlagFactory))
	c.requireVerdict(nil, deploy)
	require.Len(t, c.try(deploy).Created, 1)
	c.requireVerdict(ErrDeployNotPermitted, bob.create(0, 100_000, nil))
	for _, heir := range []common.Address{someContract, otherContract} { // a finished child, and a borrower of the code
		require.ErrorIs(t, c.try(bob.call(0, heir, 1_000_000, nil)).Skipped[0].Err, ErrDeployNotPermitted)
	}
	c.limits.Legacy = true
	c.requireVerdict(ErrDeployNotPermitted, deploy)
}

// Tools estimate an inner call with a contract as its sender.
func TestEstimateFromAContract(t *testing.T) {
	c := permissioned(t, contracts.Permissions{RestrictSend: true, RestrictDeploy: true, Judge: judgeAddress}, map[common.Address][]byte{someContract: {0}})
	c.requireForecast(nil, CallMsg{From: someContract, To: &contracts.DeterministicProxyAddress, Data: make([]byte, 33)})
	c.requireForecast(ErrSendNotPermitted, CallMsg{From: bob.addr, To: &carol.addr})
}

func TestJudgeSeesTheTransaction(t *testing.T) {
	for target, to := range map[common.Address]*common.Address{carol.addr: &carol.addr, {}: nil} {
		question := append(method("transactionAllowed(address,address,uint256,uint256,uint256,bytes)",
			bob.addr, target, uint64(5), uint64(7), uint64(90_000), uint64(192), uint64(2)), common.Hash{0, 9}.Bytes()...)
		c := permissioned(t, contracts.Permissions{Judge: judgeAddress}, map[common.Address][]byte{judgeAddress: answer(program.New().
			Op(gethvm.CALLDATASIZE, gethvm.PUSH0, gethvm.PUSH0, gethvm.CALLDATACOPY, gethvm.CALLDATASIZE, gethvm.PUSH0, gethvm.KECCAK256).
			Push(crypto.Keccak256(question)).Op(gethvm.EQ))})
		tx := types.LegacyTx{To: to, Value: big.NewInt(5), GasPrice: big.NewInt(7), Gas: 90_000, Data: []byte{0, 9}}
		require.ErrorIs(t, c.try(carol.sign(&tx)).Skipped[0].Err, ErrJudgeRefused)
		c.mustBlock(bob.sign(&tx))
	}
}

// A judge that bounds the gas limit gets the estimate, and not the estimator's upper bound.
func TestJudgeSeesTheEstimate(t *testing.T) {
	c := permissioned(t, contracts.Permissions{Judge: judgeAddress}, map[common.Address][]byte{
		judgeAddress: answer(program.New().Push(30_000).Push(4+4*32).Op(gethvm.CALLDATALOAD, gethvm.LT))})
	for size, want := range map[int]error{1: nil, 2000: ErrJudgeRefused} {
		_, err := c.x.EstimateGas(t.Context(), c.state(), c.head, CallMsg{From: bob.addr, To: &carol.addr, Data: make([]byte, size)}, CallOptions{Timeout: -1})
		require.ErrorIs(t, err, want)
	}
}

// A request without a price stands for a transaction that pays the base fee.
func TestJudgeSeesTheBaseFee(t *testing.T) {
	c := permissioned(t, contracts.Permissions{Judge: judgeAddress}, map[common.Address][]byte{
		judgeAddress: answer(program.New().Push(7).Push(4+3*32).Op(gethvm.CALLDATALOAD, gethvm.EQ))})
	header := types.CopyHeader(c.head)
	for fee, want := range map[int64]error{7: nil, 6: ErrJudgeRefused} {
		header.BaseFee = big.NewInt(fee)
		_, err := c.x.EstimateGas(t.Context(), c.state(), header, CallMsg{From: bob.addr, To: &carol.addr}, CallOptions{Timeout: -1})
		require.ErrorIs(t, err, want)
	}
}

// A block ignores an invalid authorization, so the pool must not refuse its carrier.
func TestInvalidAuthorizationNeedsNoRight(t *testing.T) {
	c := permissioned(t, contracts.Permissions{RestrictSend: true}, nil)
	for _, invalid := range []types.SetCodeAuthorization{{Nonce: 1}, {ChainID: *uint256.NewInt(testChainID + 1)}} {
		auth, err := types.SignSetCode(bob.key, invalid)
		require.NoError(t, err)
		tx := alice.sign(&types.SetCodeTx{ChainID: uint256.NewInt(testChainID), To: carol.addr, Gas: 100_000, AuthList: []types.SetCodeAuthorization{auth}})
		c.requireVerdict(nil, tx)
		require.NoError(t, c.x.Screen(c.state(), HeaderOf(c.env()), c.limits, tx))
	}
}

// Invariant 3: the harness replays the block without the judge, which writes, logs, creates and warms
// here, both before a transaction and in the middle of one.
func TestJudgeLeavesNoTrace(t *testing.T) {
	c := permissioned(t, contracts.Permissions{Judge: judgeAddress}, map[common.Address][]byte{
		judgeAddress: refusing(program.New().Sstore(1, 2).Sstore(2, 2).Sstore(2, 0).Push0().Push0().Op(gethvm.LOG0).Create2([]byte{0}, 1).Call(nil, ripemd, 0, 0, 0, 0, 0), bob),
		pauper.addr:  types.AddressToDelegation(otherContract),
		someContract: program.New().Call(nil, pauper.addr, 0, 0, 0, 0, 0).Call(nil, judgeAddress, 0, 0, 0, 0, 0).Bytes(),
	})
	res := c.block(bob.transfer(0, carol.addr), alice.transfer(0, bob.addr), alice.call(1, someContract, 500_000, nil), bob.transfer(0, carol.addr))
	require.Len(t, res.Receipts, 2)
	require.Len(t, res.Logs, 1)
	require.Equal(t, []common.Address{bob.addr}, res.Touched[0])
}

var endless = []byte{byte(gethvm.JUMPDEST), byte(gethvm.PUSH0), byte(gethvm.JUMP)}

// A broken judge refuses everybody, until the network removes it.
func TestBrokenJudge(t *testing.T) {
	for _, code := range [][]byte{nil, endless, {0x5f, 0x5f, 0xfd}, answer(program.New().Push(2))} {
		c := permissioned(t, contracts.Permissions{Judge: judgeAddress}, map[common.Address][]byte{judgeAddress: code})
		c.requireVerdict(ErrJudgeRefused, alice.transfer(0, bob.addr))
		require.Empty(t, c.change(Change{PermissionsChange: PermissionsChange{Judge: new(common.Address)}}, alice.transfer(0, bob.addr)).Skipped)
		res := c.block(administer(alice, 1, "setJudge(address)", carol.addr), administer(bob, 0, "setJudge(address)", contracts.RegistryAddress))
		require.Zero(t, res.Receipts[0].Status, "a judge needs code")
		require.Zero(t, res.Receipts[1].Status, "only administrators name one")
	}
}

// The block's gas limit bounds the judge's work, whether it refuses or allows.
func TestJudgeGasCounts(t *testing.T) {
	var transfers []*types.Transaction
	for nonce := range uint64(200) {
		transfers = append(transfers, bob.transfer(nonce, carol.addr))
	}
	asked := func(code []byte, txs []*types.Transaction) int {
		c := permissioned(t, contracts.Permissions{Judge: judgeAddress}, map[common.Address][]byte{judgeAddress: code, someContract: {0xfe}})
		c.gasLimit = 200 * 21_000
		res := c.try(txs...)
		return len(res.Receipts) + len(slices.DeleteFunc(res.Skipped, func(s Skipped) bool { return !errors.Is(s.Err, ErrJudgeRefused) }))
	}
	burning := func(gas uint64) []byte {
		return refusing(program.New().Call(uint256.NewInt(gas), someContract, 0, 0, 0, 0, 0), carol)
	}
	require.Equal(t, 3, asked(endless, slices.Repeat([]*types.Transaction{transfers[0], bob.call(0, carol.addr, 0, nil)}, 10)))
	require.Equal(t, 5, asked(burning(1_000_000), transfers))
	require.Equal(t, 200, asked(burning(90_000), transfers))
}
