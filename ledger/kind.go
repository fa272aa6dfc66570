package ledger

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/ledger/blockfile"
	"ledgerd/ledger/budget"
	"ledgerd/ledger/genesis"
	"ledgerd/ledger/statestore"
	"ledgerd/ledger/txpool"
	"ledgerd/vm"
)

// format is the version of the ledger's store and snapshots.
const format = 2

// Kind declares the ledger to a program. Its settings are an *Options. A program with development
// chains takes dev.Kind instead.
func Kind() apps.Kind {
	return apps.Kind{
		Name: App, Rules: rules, OldestRules: oldestRules, Format: format, Unbatched: true, Essential: true, Local: true,
		DefaultPolicy:   App + ":admin", // the chain's permissions bound the accounts
		TightClockRules: 7,              // for the block period
		ValidateParams:  validateParams, ValidateSpec: validateSpec, DescribeParams: describeParams, Describe: describe, Outcome: outcome,
		Parts: &apps.PartKind{Make: makePart, Explain: explainPart, Describe: describePart}, Urgency: txpool.Urgency, Audit: audit, MaxWork: maxWork,
		Doc: "Storage of blocks and state.",
		Settings: func() any {
			o := &Options{Catalog: true, ProofWindow: 5 * time.Minute, Pool: txpool.DefaultOptions(), Batcher: txpool.DefaultBatcherOptions()}
			o.ensureDefaults()
			return o
		},
		Files: blockfile.Format(),
		Open:  openApp,
	}
}

// app is a ledger as a node runs it.
type app struct {
	*Ledger
	log apps.LogReader
}

var _ interface {
	apps.Worker
	apps.Finisher
	apps.PeerServer
	apply.BlockSource
	apply.Blockchain
	apply.Imported
	apply.Recorder
	apply.RegistrySource
} = (*app)(nil)

// Of returns the ledger of an application that Kind has opened.
func Of(a apps.App) *Ledger { return a.(*app).Ledger }

func openApp(env apps.Env) (apps.App, error) {
	g, err := genesis.Parse(env.Genesis)
	if err != nil {
		return nil, err
	}
	if file, err := g.File(); err != nil || !bytes.Equal(file.Text, env.Genesis) {
		return nil, fmt.Errorf("%w: genesis.json is not as `ledgerd init` writes it; make the home with `ledgerd init --genesis`", consensus.ErrWrongNetwork)
	}
	opts := *env.Settings.(*Options)
	opts.Fatal, opts.Logger, opts.Pool.Logger, opts.Registerer = env.Fatal, env.Logger, env.Logger, env.Metrics
	opts.Files = env.Files
	placePool(&opts.Pool, env)
	opts.Turn = func(block uint64) (int, bool) { return heartbeatTurn(env, block) }
	if err := unfinished(env.Dir); err != nil && !env.Offline {
		return nil, err
	}
	l, err := Open(env.Dir, g, opts)
	if err != nil {
		return nil, err
	}
	return &app{Ledger: l}, nil
}

// heartbeatTurn implements Options.Turn. The members of the last segment take turns in the order of
// its spec, one for each block. Observers and stopped nodes append no heartbeats.
func heartbeatTurn(env apps.Env, block uint64) (others int, ok bool) {
	if env.Offline {
		return 0, false
	}
	segments := env.Segments()
	members := segments[len(segments)-1].Spec.Members
	if env.NodeKey == nil || len(members) == 0 {
		return 0, true // this node orders alone
	}
	self := slices.IndexFunc(members, func(m consensus.Member) bool { return m.NodeKey.Equal(env.NodeKey) })
	return (self + len(members) - int(block%uint64(len(members)))) % len(members), self >= 0
}

// MissingImport implements apply.Imported.
func (a *app) MissingImport() error { return a.checkPrefix(a.CurrentHeader()) }

// Attach implements apps.Worker. It checks that the ledger was made from log.
func (a *app) Attach(ctx context.Context, log apps.LogReader) error {
	if err := a.MissingImport(); err != nil {
		return err
	}
	err := a.compare(ctx, log)
	if back := (*rollbackTarget)(nil); errors.As(err, &back) {
		return apply.NewRollback(back, back.LSN, func() error { return a.prepareRollback(back) })
	} else if err != nil {
		return err
	}
	a.log = log
	return a.enterSegments(ctx, log, a.Applied())
}

// Work implements apps.Worker.
func (a *app) Work(ctx context.Context, p apps.Log) error {
	return a.work(ctx, p.(*apply.Applier), a.log)
}

// Head implements apply.Blockchain.
func (a *app) Head() apply.Head { return headOf(a.CurrentHeader()) }

func headOf(h *types.Header) apply.Head {
	p, _ := PositionOf(h)
	return apply.Head{Block: h.Number.Uint64(), Hash: consensus.Digest(h.Hash()), LSN: p.LSN, UnixMilli: p.UnixMilli}
}

// Replica implements apply.Blockchain. It compares the stored accounts and slots with the head, whose
// hash covers them.
func (a *app) Replica(ctx context.Context, dir string) (apps.App, error) {
	if err := a.checkPrefix(a.CurrentHeader()); err != nil {
		return nil, err
	}
	if err := a.verifyState(ctx); err != nil {
		return nil, err
	}
	l, err := a.openAfterPrefix(ctx, dir)
	if err != nil {
		return nil, err
	}
	return &app{Ledger: l}, nil
}

// SkipsBlocks implements statesync.Chain.
func (a *app) SkipsBlocks() error {
	switch {
	case a.base() > 0:
		return errors.New("the chain began with a dump, whose state is in no snapshot")
	case a.opts.BlockHistory > 0:
		return errors.New("this node does not copy the old blocks, because ledger.block_history is not 0")
	}
	return nil
}

// owedFile lies in the ledger's directory from OweBlocks until all blocks are executed.
const owedFile = "UNVERIFIED"

// OweBlocks implements statesync.Chain.
func (a *app) OweBlocks() error {
	return errors.Join(os.WriteFile(filepath.Join(a.dir, owedFile), nil, 0o600), disk.SyncDir(vfs.Default, a.dir))
}

// Recorded implements apply.Recorder. No block has the commands of a development chain. After a dump, a new node
// can verify the chain only by the log (SkipsBlocks).
func (a *app) Recorded() consensus.LSN {
	if a.dev != nil || a.base() > 0 {
		return 0
	}
	return a.closedUpTo()
}

// VerifyBlocks implements statesync.Chain.
func (a *app) VerifyBlocks(ctx context.Context, dir string, read func(context.Context, consensus.LSN, consensus.LSN) ([]consensus.Entry, error), progress func(done, total uint64)) (err error) {
	if a.dev != nil {
		return fmt.Errorf("%w: a development chain needs the commands in its log", consensus.ErrTrimmed)
	}
	if err := errors.Join(a.MissingImport(), a.verifyState(ctx)); err != nil {
		return err
	}
	if _, err := a.Verify(ctx, VerifyQuery{From: a.PrunedBefore(), To: a.Head().Block, Log: readFunc(read)}); err != nil {
		return err
	}
	scratch, err := openKeyValues(dir, &a.opts)
	if err != nil {
		return err
	}
	defer func() { scratch.past.Close(); err = errors.Join(err, scratch.db.Close()) }()
	if err := a.openHistory(scratch, a.Head().Block, statestore.Options{History: statestore.Recent}); err != nil {
		return err
	}
	return scratch.past.Build(ctx, progress)
}

// readFunc implements LogReader.
type readFunc func(ctx context.Context, lo, hi consensus.LSN) ([]consensus.Entry, error)

func (f readFunc) Read(ctx context.Context, lo, hi consensus.LSN) ([]consensus.Entry, error) {
	return f(ctx, lo, hi)
}

// FirstDifference implements apply.Blockchain. Each block contains the hash of its parent, so all
// later blocks differ too, and a binary search finds the first.
func (a *app) FirstDifference(replica apps.App) apply.Head {
	first := uint64(sort.Search(int(a.Head().Block), func(i int) bool {
		stored, replayed := a.HeaderByNumber(uint64(i)), Of(replica).HeaderByNumber(uint64(i))
		return (stored == nil) != (replayed == nil) || stored != nil && stored.Hash() != replayed.Hash()
	}))
	if h := a.HeaderByNumber(first); h != nil {
		return headOf(h)
	}
	return apply.Head{Block: first}
}

// longDebt is the wait for the chain's budget, in seconds, from which administrators get a warning.
const longDebt = 10

// describeParams implements apps.Kind.DescribeParams.
func describeParams(raw []byte) (lines [][2]string) {
	c, err := decodeParameterChange(raw)
	if err != nil {
		return [][2]string{{App, fmt.Sprintf("invalid parameters %x: %v", raw, err)}}
	}
	if c.GasLimit != nil {
		lines = append(lines, [2]string{"gas limit", fmt.Sprint(*c.GasLimit)})
	}
	if c.BaseFee != nil {
		lines = append(lines, [2]string{"base fee", c.BaseFee.String() + " wei"})
	}
	if c.Coinbase != nil {
		lines = append(lines, [2]string{"coinbase", c.Coinbase.Hex()})
	}
	if c.MaxTxGas != nil {
		lines = append(lines, [2]string{"transaction gas", fmt.Sprint("at most ", *c.MaxTxGas)})
	}
	if c.MaxTxBytes != nil {
		lines = append(lines, [2]string{"transaction size", fmt.Sprintf("at most %d bytes", *c.MaxTxBytes)})
	}
	bound := func(subject, format string, value *uint64) {
		if value != nil && *value == 0 {
			lines = append(lines, [2]string{subject, "none"})
		} else if value != nil {
			lines = append(lines, [2]string{subject, fmt.Sprintf(format, *value)})
		}
	}
	bound("block period", "at least %d s between two blocks", c.BlockPeriod)
	bound("chain's budget", "%d gas a second", c.GasPerSecond)
	bound("sender's budget", "%d gas a second", c.SenderGasPerSecond)
	if rate := cmp.Or(c.GasPerSecond, new(uint64)); *rate > 0 {
		largest := *cmp.Or(c.MaxTxGas, new(vm.DefaultTxGas))
		if seconds := largest / *rate; seconds >= longDebt {
			lines = append(lines, [2]string{apps.Warning, fmt.Sprintf("one transaction of %d gas makes all senders wait for %d s; --max-tx-gas bounds that", largest, min(seconds, budget.Horizon))})
		}
	}
	if c.MaxCodeSize != nil {
		lines = append(lines, [2]string{"contract size", fmt.Sprintf("at most %d bytes", *c.MaxCodeSize)})
	}
	if c.Heartbeat != nil && *c.Heartbeat == 0 {
		lines = append(lines, [2]string{"heartbeat", "off: no block without a transaction"})
	} else if c.Heartbeat != nil {
		lines = append(lines, [2]string{"heartbeat", fmt.Sprintf("an empty block after %d s without a block", *c.Heartbeat)})
	}
	return append(lines, describePermissions(c.Permissions)...)
}

// outcome implements apps.Kind.Outcome. The root of the receipts covers the status, the gas and the
// logs of each transaction in the block.
func outcome(result any) string {
	r, ok := result.(*batchResult)
	switch {
	case !ok:
		return "done"
	case r.Err != nil:
		return r.Err.Error()
	case r.Open:
		return fmt.Sprintf("%d skipped, the others in the open block", len(r.Skipped))
	case r.Header == nil:
		return fmt.Sprintf("%d skipped, no block", len(r.Skipped))
	}
	return fmt.Sprintf("%d skipped, a block with %d gas and the receipts %.4x", len(r.Skipped), r.Header.GasUsed, r.Header.ReceiptHash[:])
}

// audit implements apps.Kind.Audit. It names only the block, which has the transactions and their signers for ever.
func audit(_ []byte, result any, note func(apps.Action)) {
	a := apps.Action{Kind: "transactions"}
	switch r := result.(type) {
	case partResult:
		a.Resource = fmt.Sprint("block/", uint64(r.BlockNumber))
	case *batchResult:
		if a = a.RefusedIf(r.Err != nil); r.Header != nil {
			a.Resource = fmt.Sprint("block/", r.Header.Number.Uint64())
		}
	}
	note(a)
}
