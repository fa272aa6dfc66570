package rpc

import (
	"context"

	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/index"
	"ledgerd/rpc/logapi"
)

// maxSkipped bounds the skipped transactions that log_entries lists for an entry.
const maxSkipped = 100

// Chain returns the ledger's part of the answers of log_, for logapi.Service.SetChain.
func (s *Service) Chain() logapi.Chain { return logChain{s.backend} }

// logChain implements logapi.Chain.
type logChain struct{ Backend }

func (logChain) App() string { return ledger.App }

func (c logChain) Head() logapi.Block { return newLogBlock(c.CurrentHeader()) }

func (c logChain) BlockAt(lsn consensus.LSN) (block logapi.Block, ok bool) {
	h, err := c.HeaderAt(lsn)
	if err != nil || h.Number.Cmp(c.CurrentHeader().Number) > 0 {
		return block, false
	}
	return newLogBlock(h), true
}

func newLogBlock(h *types.Header) logapi.Block {
	return logapi.Block{Number: h.Number.Uint64(), Hash: h.Hash(), StateRoot: h.Root}
}

func (c logChain) Outcome(ctx context.Context, e consensus.Entry) (*logapi.Outcome, error) {
	out, err := c.Backend.Outcome(ctx, e)
	if index.Pruned(err) { // as for an entry without its payload
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	form := &logapi.Outcome{Transactions: logapi.Quantity(out.Transactions), SkippedCount: logapi.Quantity(len(out.Skipped)), Skipped: []logapi.SkippedTransaction{}}
	if out.Block != nil {
		form.Block = new(logapi.Quantity(out.Block.Number.Uint64()))
	}
	for _, s := range out.Skipped[:min(len(out.Skipped), maxSkipped)] {
		form.Skipped = append(form.Skipped, logapi.SkippedTransaction{Hash: s.Hash.Bytes(), Reason: s.Reason})
	}
	return form, nil
}
