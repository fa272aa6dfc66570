package ledger

import (
	"context"
	"fmt"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/contracts"
	"ledgerd/ledger/index"
)

// WaitApplied waits until the ledger has applied the log up to an LSN. Before Run has compared the
// ledger with the log, some blocks may not be from that log, so WaitApplied waits for that too.
func (l *Ledger) WaitApplied(ctx context.Context, lsn consensus.LSN) error {
	for {
		if applier := l.applier.Load(); applier != nil {
			return applier.WaitApplied(ctx, lsn)
		}
		if err := wait.Sleep(ctx, 10*time.Millisecond); err != nil {
			return err
		}
	}
}

// RegistryBlock implements apps.Env.Registry for an LSN to that the ledger has applied.
// Transactions that failed have no logs, so they change nothing here.
func (l *Ledger) RegistryBlock(ctx context.Context, from, to consensus.LSN) (b apps.RegistryBlock, found bool, err error) {
	if l.lsnOf(l.newest.Load()) < from {
		return b, false, nil
	}
	if err := l.Drain(ctx); err != nil { // applied blocks may not be published yet
		return b, false, err
	}
	before, err := l.numberAt(from - 1)
	if err != nil {
		return b, false, err
	}
	last, err := l.numberAt(to)
	if err != nil {
		return b, false, err
	}
	for number := before; len(b.Changes) == 0 && number < last; {
		var logs []*types.Log
		if number, logs, err = l.registryLogs(ctx, number+1, last); err != nil {
			return b, false, err
		}
		if b.Changes = registryChanges(logs); len(b.Changes) > 0 {
			end, err := l.endOf(l.HeaderByNumber(number))
			if err != nil {
				return b, false, err
			}
			b.LSN, b.Digest, b.UnixMilli = end.LSN, end.Digest, end.UnixMilli
		}
	}
	return b, len(b.Changes) > 0, nil
}

// registryLogs searches some of the first blocks in [from, to]. It returns the last of them, and that block's logs
// of the Registry contract; the others have none. It needs neither a closed file nor a complete index.
func (l *Ledger) registryLogs(ctx context.Context, from, to uint64) (uint64, []*types.Log, error) {
	if old := max(l.store.closed.Last(), l.store.backfill.Unindexed()); from <= old {
		return l.store.closed.RegistryLogs(from, min(to, old))
	}
	// The limit leaves the logs of one block.
	logs, _, err := l.SearchLogs(ctx, index.LogQuery{From: from, To: to, Addresses: []common.Address{contracts.RegistryAddress}, Limit: 1})
	if err != nil && from <= l.store.closed.Last() { // a file was closed meanwhile
		return l.registryLogs(ctx, from, to)
	} else if len(logs) > 0 {
		to = logs[0].BlockNumber
	}
	return to, logs, err
}

// numberAt returns the number of the newest published block that is from lsn or an earlier entry.
func (l *Ledger) numberAt(lsn consensus.LSN) (uint64, error) {
	h := l.CurrentHeader()
	if l.lsnOf(h) > lsn {
		h = l.newestAtOrBelow(lsn, h.Number.Uint64())
	}
	if h == nil {
		return 0, fmt.Errorf("ledger: block at lsn %d: %w: a header is missing from the store", lsn, consensus.ErrCorrupt)
	}
	return h.Number.Uint64(), nil
}

// registryChanges decodes logs at the address of the Registry contract.
func registryChanges(logs []*types.Log) (changes []apps.RegistryChange) {
	for _, log := range logs {
		if owner, key, value, ok := contracts.ParseRegistryLog(log); ok {
			changes = append(changes, apps.RegistryChange{Owner: owner, Key: key, Value: value})
		}
	}
	return changes
}
