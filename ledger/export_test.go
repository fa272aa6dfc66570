package ledger

import (
	"context"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/ledger/chaindb"
	"ledgerd/ledger/history"
	"ledgerd/ledger/keyhint"
)

// Internals for the tests outside of the package.

type BatchResult = batchResult

var (
	ErrBadParameters = errBadParameters
	ValidateParams   = validateParams
)

// Deferred is the pool's Options.Deferred.
func (l *Ledger) Deferred(tx *types.Transaction, earlier uint64) bool { return l.deferred(tx, earlier) }

// CanonicalHash returns the hash of block number, zero if there is none yet.
func (l *Ledger) CanonicalHash(number uint64) common.Hash { return l.canonicalHash(number) }

// Sync returns once everything acknowledged before the call, on any node, can be read here.
func (l *Ledger) Sync(ctx context.Context) error {
	applier := l.applier.Load()
	if applier == nil {
		return apps.ErrStopped
	}
	if _, err := applier.Sync(ctx); err != nil {
		return err
	}
	return l.Drain(ctx)
}

// BuildCatalog builds the catalog, as Run does in the background.
func (l *Ledger) BuildCatalog(ctx context.Context) error { return l.buildCatalog(ctx) }

// CatalogKeys returns the content of the catalog.
func (l *Ledger) CatalogKeys() map[string]string {
	all := make(map[string]string)
	it := l.store.db.NewIterator([]byte{0xf3}, nil)
	defer it.Release()
	for it.Next() {
		all[string(it.Key())] = string(it.Value())
	}
	return all
}

// OnFS returns the options with another file system for the store.
func (o Options) OnFS(fs vfs.FS) Options {
	o.fs = fs
	return o
}

// MakeDurable syncs the store, as Run does periodically.
func (l *Ledger) MakeDurable(ctx context.Context) error { return l.sync(ctx) }

// LoseTable deletes all keys with a prefix.
func (l *Ledger) LoseTable(prefix byte) error {
	return l.store.db.DeleteRange([]byte{prefix}, []byte{prefix + 1})
}

// HasTable reports whether a key has a prefix.
func (l *Ledger) HasTable(prefix byte) bool {
	it := l.store.db.NewIterator([]byte{prefix}, nil)
	defer it.Release()
	return it.Next()
}

// ReplaceBlock makes b the chain's block of its number.
func (l *Ledger) ReplaceBlock(b *types.Block) {
	rawdb.WriteBlock(l.store.db, b)
	rawdb.WriteCanonicalHash(l.store.db, b.Hash(), b.NumberU64())
}

func (l *Ledger) History() *history.History { return l.store.past }

func (l *Ledger) ClosedUpTo() consensus.LSN { return l.closedUpTo() }

func (l *Ledger) OweBlocks() error { return (&app{Ledger: l}).OweBlocks() }

func (l *Ledger) SyncStore() error { return l.store.db.SyncKeyValue() }

// Attached reports whether Run has compared the ledger with its log.
func (l *Ledger) Attached() bool { return l.applier.Load() != nil }

type RollBack = rollbackTarget

var DecodeParameterChange = decodeParameterChange

func (l *Ledger) RollBack(r *RollBack) error { return l.prepareRollback(r) }

func (l *Ledger) VerifyState(ctx context.Context) error { return l.verifyState(ctx) }

// CommitNext lets change work on the state of the genesis, and commits the result as block 1's state.
func (l *Ledger) CommitNext(change func(*state.StateDB)) (common.Hash, error) {
	st, err := state.New(l.first.Root, l.store.state)
	if err != nil {
		return common.Hash{}, err
	}
	change(st)
	return st.Commit(l.Config().Rules(common.Big1, true, 0), 1)
}

// IdleBlocks returns the number of idle blocks of a development chain.
func (l *Ledger) IdleBlocks() (n uint64) {
	for number := uint64(1); number <= l.CurrentHeader().Number.Uint64(); number++ {
		if first, last := l.idleRun(number); first != nil {
			n, number = n+last+1-number, last
		}
	}
	return n
}

// IgnoreHints makes the ledger recover every sender.
func (l *Ledger) IgnoreHints() {
	l.hints = keyhint.NewScheme(struct{ types.Signer }{l.executor.Signer()})
}

// ForgetRecent empties the caches of blocks.
func (l *Ledger) ForgetRecent() { l.recent.purge() }

// WithFileBytes returns the options with smaller closed files.
func (o Options) WithFileBytes(n int) Options {
	o.fileBytes = n
	return o
}

// CloseFiles closes and prunes all that is due, as Run does in the background.
func (l *Ledger) CloseFiles() (err error) {
	for more := true; more && err == nil; {
		more, err = l.store.closed.Advance(l.CurrentHeader())
	}
	l.store.closed.Prune(l.CurrentHeader().Number.Uint64())
	return err
}

// Backfill indexes the blocks of a snapshot, as Run does in the background.
func (l *Ledger) Backfill(ctx context.Context) error { return l.backfill(ctx) }

func (l *Ledger) Database() *chaindb.DB { return l.store.kv }
