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
	q := index.LogQuery{From: before + 1, To: last, Addresses: []common.Address{contracts.RegistryAddress}, Limit: 1}
	for len(b.Changes) == 0 && q.From <= q.To {
		logs, next, err := l.SearchLogs(ctx, q) // the logs of one block, because of the limit
		if err != nil {
			return b, false, err
		}
		b.Changes, q.From = registryChanges(logs), next
		if len(b.Changes) > 0 {
			end, err := l.endOf(l.HeaderByNumber(logs[0].BlockNumber))
			if err != nil {
				return b, false, err
			}
			b.LSN, b.Digest, b.UnixMilli = end.LSN, end.Digest, end.UnixMilli
		}
	}
	return b, len(b.Changes) > 0, nil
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
