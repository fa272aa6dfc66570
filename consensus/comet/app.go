package comet

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	abcicli "github.com/cometbft/cometbft/abci/client"
	abci "github.com/cometbft/cometbft/abci/types"
	"github.com/cometbft/cometbft/libs/service"
	"github.com/cometbft/cometbft/proxy"
	cmtstore "github.com/cometbft/cometbft/store"
	"github.com/cometbft/cometbft/types"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
	"ledgerd/consensus/usage"
)

// appHash is the same in every block, because CometBFT adds an empty block after each change. The
// heads hold the log's digest instead.
var appHash = []byte("ledgerd")

// An app is the application behind CometBFT. It judges proposals, and hands committed blocks to the
// replica. Its methods are called one at a time.
type app struct {
	abci.BaseApplication
	seg            consensus.Segment
	replica        *store.Replica // nil while the epoch is only prepared
	wal            *walCutter
	area           *store.EngineArea
	pool           *pool
	blocks         *cmtstore.BlockStore
	now            func() time.Time
	maxClockAhead  time.Duration                // of a proposer, relative to now
	committed      func(block, []store.Verdict) // called after each applied block
	refused        func(verdict error)          // called for each refused proposal
	offences       *offences
	signer         *signer
	usage          *usage.Accounts
	extensions     extensions
	overBudget     map[string]int // by a block's hash, how often this node has refused it at this height
	byzantineHooks byzantineHooks // nil: this member is honest

	decided struct { // between FinalizeBlock and Commit
		height      int64
		block       block
		misbehavior []abci.Misbehavior
	}
	failed error // why the replica has to stop
}

const (
	maxProposalBytes = consensus.MaxRecordBytes + 64<<10 // of the transactions in a block
	maxBarrierBytes  = 16 << 10                          // the part for barriers
	proposalOverhead = 4<<10 + maxBarrierBytes           // the part for head, SegmentStart and barriers
)

// Info implements abci.Application.
func (a *app) Info(context.Context, *abci.RequestInfo) (*abci.ResponseInfo, error) {
	r := &abci.ResponseInfo{AppVersion: appVersion, LastBlockAppHash: appHash}
	if a.replica != nil {
		r.LastBlockHeight = int64(a.replica.Applied())
	}
	return r, nil
}

// InitChain implements abci.Application.
func (*app) InitChain(context.Context, *abci.RequestInitChain) (*abci.ResponseInitChain, error) {
	return &abci.ResponseInitChain{AppHash: appHash}, nil
}

// PrepareProposal implements abci.Application. A block holds a head, the SegmentStart if there is
// none yet, and the pool's transactions that become entries. A Seal goes alone, so that it does not
// wait and its proof is small.
func (a *app) PrepareProposal(_ context.Context, req *abci.RequestPrepareProposal) (*abci.ResponsePrepareProposal, error) {
	at := a.replica.Position()
	h := head{unixMilli: max(at.UnixMilli, uint64(max(0, a.now().UnixMilli()))), next: at.Next, digest: at.Digest}
	out := [][]byte{h.encode()}
	if !at.Started {
		out = append(out, encodeRecord(consensus.SegmentStart(a.seg)))
	}
	good, bad, err := a.choose(h, req.Txs, min(req.MaxTxBytes, maxProposalBytes)-proposalOverhead)
	if err != nil {
		return nil, err
	}
	a.pool.remove(bad...)
	out = append(out, good...)
	if a.byzantineHooks != nil {
		out = a.byzantineHooks.propose(req.Height, out)
	}
	return &abci.ResponsePrepareProposal{Txs: out}, nil
}

// choose returns the transactions for a block, and the keys of those that no block can hold. room
// is the limit for records, in bytes; the first record may exceed it. choose counts every
// transaction, because CometBFT panics if a proposal is too large.
func (a *app) choose(h head, txs [][]byte, room int64) (good [][]byte, bad []types.TxKey, err error) {
	var items []store.Item
	var of [][]byte // the transaction of each item
	barrierRoom := int64(maxBarrierBytes)
	for _, tx := range txs {
		t, err := decodeTransaction(tx)
		switch {
		case err != nil, t.barrier == nil && consensus.IsSegmentStart(t.record):
			bad = append(bad, types.Tx(tx).Key())
		case t.barrier != nil:
			if barrierRoom -= sizeOf(tx); barrierRoom >= 0 {
				good = append(good, tx)
			}
		default:
			items, of = append(items, store.Item{UnixMilli: h.unixMilli, Record: t.record}), append(of, tx)
		}
	}
	for i, item := range items {
		if !consensus.IsSeal(item.Record) {
			continue
		}
		if v, err := a.replica.Judge(store.Batch{Items: items[i : i+1], Started: true}); err != nil {
			return nil, nil, err
		} else if v[0].Next != nil {
			return [][]byte{of[i]}, bad, nil
		}
	}
	verdicts, err := a.replica.Judge(store.Batch{Items: items, Started: true})
	if err != nil {
		return nil, nil, err
	}
	barriers := len(good)
	for i, v := range verdicts {
		if v.Kind == store.Duplicate && v.LSN >= h.next {
			continue // of another one in this block, which may fail
		}
		if v.Kind != store.Data {
			bad = append(bad, types.Tx(of[i]).Key())
			continue
		}
		if room -= sizeOf(of[i]); room < 0 && len(good) > barriers {
			break
		}
		good = append(good, of[i])
	}
	return good, bad, nil
}

// sizeOf returns the size of transactions in a block, in bytes, as CometBFT counts it.
func sizeOf(txs ...[]byte) int64 { return types.ComputeProtoSizeForTxs(types.ToTxs(txs)) }

// ProcessProposal implements abci.Application. Its verdict is a function of the block and the log
// before it, except for the clock, which is bounded from above only. Locked validators judge a
// block again later: if it became invalid meanwhile, the chain would halt. judgeBudgets says why the
// budgets of authors do not halt it.
func (a *app) ProcessProposal(_ context.Context, req *abci.RequestProcessProposal) (*abci.ResponseProcessProposal, error) {
	if err := a.judge(req.Hash, req.Txs); err != nil {
		a.refused(err)
		return &abci.ResponseProcessProposal{Status: abci.ResponseProcessProposal_REJECT}, nil
	}
	return &abci.ResponseProcessProposal{Status: abci.ResponseProcessProposal_ACCEPT}, nil
}

// judge returns why a proposed block is invalid or exceeds a budget, or nil.
func (a *app) judge(hash []byte, txs [][]byte) error {
	if size := sizeOf(txs...); size > maxProposalBytes {
		return fmt.Errorf("%w: %d bytes of transactions, more than %d", consensus.ErrTooLarge, size, maxProposalBytes)
	}
	b, err := decodeBlock(txs)
	if err != nil {
		return err
	}
	at := a.replica.Position()
	if err := b.head.continues(at); err != nil {
		return err
	}
	if limit := max(at.UnixMilli, uint64(max(0, a.now().Add(a.maxClockAhead).UnixMilli()))); b.head.unixMilli > limit {
		return fmt.Errorf("%w: the proposer's clock is %d, this node's is %d", consensus.ErrInvalid, b.head.unixMilli, a.now().UnixMilli())
	}
	if at.Sealed && (len(b.items) > 0 || len(b.nonces) > 0) {
		return fmt.Errorf("%w: the segment is sealed, but the block is not empty", consensus.ErrInvalid)
	}
	verdicts, err := a.replica.Judge(store.Batch{Items: b.items})
	if err != nil {
		return err
	}
	for i, v := range verdicts {
		based := v.Kind == store.Started && !at.Started && i == 0 && b.at[0] == 1
		if !based && v.Kind != store.Data {
			return fmt.Errorf("%w: record %v is void (%v): %v", consensus.ErrInvalid, b.items[i].Record.ID, v.Kind, v.Err)
		}
	}
	if !at.Started && (len(verdicts) == 0 || verdicts[0].Kind != store.Started) {
		return fmt.Errorf("%w: the block lacks the SegmentStart", consensus.ErrInvalid)
	}
	return a.judgeBudgets(hash, b)
}

// continues returns an ErrInvalid unless a block with this head continues the log at a position.
func (h head) continues(at store.Position) error {
	if h.next != at.Next || h.digest != at.Digest || h.unixMilli < at.UnixMilli {
		return fmt.Errorf("%w: the block continues a log at lsn %d, digest %v, clock %d; this log is at lsn %d, digest %v, clock %d",
			consensus.ErrInvalid, h.next, h.digest, h.unixMilli, at.Next, at.Digest, at.UnixMilli)
	}
	return nil
}

// FinalizeBlock implements abci.Application. It changes nothing, because CometBFT calls it again
// after a crash if the answer was not stored.
func (a *app) FinalizeBlock(_ context.Context, req *abci.RequestFinalizeBlock) (*abci.ResponseFinalizeBlock, error) {
	d := &a.decided
	d.height, d.misbehavior = req.Height, req.Misbehavior
	var err error
	if d.block, err = decodeBlock(req.Txs); err == nil && uint64(req.Height) > a.replica.Applied() {
		err = d.block.head.continues(a.replica.Position())
	}
	if err != nil { // more than two thirds of the members accepted the block
		a.failed = fmt.Errorf("%w: block %d, which the members committed: %w", consensus.ErrDiverged, req.Height, err)
		return nil, a.failed
	}
	a.extensions.committed(req.ProposerAddress, sizeOf(req.Txs...))
	results := make([]*abci.ExecTxResult, len(req.Txs))
	for i := range results {
		results[i] = &abci.ExecTxResult{}
	}
	return &abci.ResponseFinalizeBlock{TxResults: results, AppHash: appHash}, nil
}

// Commit implements abci.Application: it applies the block's records. CometBFT has stored the
// answer of FinalizeBlock before, so the position does not lead CometBFT (invariant 3).
func (a *app) Commit(context.Context, *abci.RequestCommit) (*abci.ResponseCommit, error) {
	d := &a.decided
	if uint64(d.height) <= a.replica.Applied() {
		return &abci.ResponseCommit{}, nil
	}
	clear(a.overBudget)
	before := a.replica.Position()
	batch := store.Batch{Applied: uint64(d.height), Items: d.block.items}
	if bringsSeal(d.block) {
		proof, err := prove(a.blocks, d.height)
		if err != nil {
			return nil, a.fail(err)
		}
		batch.Proof = proof
	}
	if err := a.offences.add(d.height, d.misbehavior); err != nil {
		return nil, a.fail(err)
	}
	verdicts, err := a.replica.Apply(batch)
	if err != nil {
		return nil, a.fail(err)
	}
	if next := a.replica.Position().Next; next > before.Next {
		err := a.area.Write(false, func(b *store.EngineBatch) error {
			return b.Set(heightKey(next), binary.BigEndian.AppendUint64(nil, uint64(d.height)))
		})
		if err != nil {
			return nil, a.fail(err)
		}
	}
	if err := a.signer.applied(d.height); err != nil {
		return nil, a.fail(err)
	}
	a.committed(d.block, verdicts)
	if err := a.wal.committed(d.height); err != nil {
		return nil, a.fail(fmt.Errorf("%w: cut CometBFT's write-ahead log: %w", consensus.ErrEngineFailed, err))
	}
	return &abci.ResponseCommit{}, nil
}

func (a *app) fail(err error) error {
	a.failed = cmp.Or(a.failed, err)
	return err
}

func bringsSeal(b block) bool {
	return slices.ContainsFunc(b.items, func(item store.Item) bool { return consensus.IsSeal(item.Record) })
}

// heightKey is the key of a block's height. next is the log's next LSN after the block.
func heightKey(next consensus.LSN) []byte {
	return binary.BigEndian.AppendUint64([]byte{keyHeight}, uint64(next))
}

// conns are CometBFT's connections to the app. All of them call the app directly. CometBFT's own
// implementation ends the process when a connection fails, and leaks a goroutine.
type conns struct {
	service.BaseService
	client    abcicli.Client
	consensus proxy.AppConnConsensus
	query     proxy.AppConnQuery
}

var _ proxy.AppConns = (*conns)(nil)

func newConns(a *app) *conns {
	c := &conns{client: abcicli.NewLocalClient(nil, a)}
	c.BaseService = *service.NewBaseService(nil, "conns", c)
	c.consensus, c.query = proxy.NewAppConnConsensus(c.client, proxy.NopMetrics()), proxy.NewAppConnQuery(c.client, proxy.NopMetrics())
	return c
}

// Consensus implements proxy.AppConns.
func (c *conns) Consensus() proxy.AppConnConsensus { return c.consensus }

// Query implements proxy.AppConns.
func (c *conns) Query() proxy.AppConnQuery { return c.query }

// Mempool implements proxy.AppConns.
func (*conns) Mempool() proxy.AppConnMempool { panic("comet: the mempool connection is not used") }

// Snapshot implements proxy.AppConns.
func (*conns) Snapshot() proxy.AppConnSnapshot { panic("comet: the snapshot connection is not used") }
