package cli

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"

	"ledgerd/consensus"
	"ledgerd/rpc/logapi"
)

// An explainedEntry is an entry as `log read` prints it. Only an atomic entry has the other fields.
type explainedEntry struct {
	logapi.Entry
	Atomic *logapi.AtomicSummary `json:"atomic,omitempty"`
	Ledger *logapi.Outcome       `json:"ledger,omitempty"`
}

// explainEntries asks the node for the content of the atomic entries among consecutive entries.
func explainEntries(ctx context.Context, client logapi.Client, entries []logapi.Entry) ([]explainedEntry, error) {
	all, summaries := make([]explainedEntry, len(entries)), make(map[logapi.Quantity]logapi.EntrySummary)
	for i, e := range entries {
		if all[i].Entry = e; !consensus.IsAtomic(e.App) {
			continue
		}
		if _, known := summaries[e.LSN]; !known {
			page, err := client.Entries(ctx, consensus.LSN(e.LSN), consensus.LSN(entries[len(entries)-1].LSN)+1)
			if err != nil {
				return nil, err
			}
			for _, s := range page {
				summaries[s.LSN] = s
			}
		}
		all[i].Atomic, all[i].Ledger = summaries[e.LSN].Atomic, summaries[e.LSN].Ledger
	}
	return all, nil
}

func (e explainedEntry) printAtomic(w io.Writer) {
	if e.Atomic == nil {
		return
	}
	if e.Atomic.Void != "" {
		fmt.Fprintf(w, "  void: %s\n", printable(e.Atomic.Void))
	}
	for i, tx := range e.Atomic.Transactions {
		if len(tx.RefusedBy) > 0 {
			tx.Outcome += " by " + strings.Join(tx.RefusedBy, ", ")
		}
		fmt.Fprintf(w, "  transaction %d: %s\n", i, tx.Outcome)
		for _, part := range tx.Parts {
			summary := "withheld"
			if part.Summary != nil {
				summary = printable(*part.Summary)
			}
			fmt.Fprintf(w, "    %s: %s\n", part.App, summary)
		}
	}
	if e.Ledger == nil {
		return
	}
	if e.Ledger.Block != nil {
		fmt.Fprintf(w, "  block %d\n", *e.Ledger.Block)
	}
	for _, skipped := range e.Ledger.Skipped {
		fmt.Fprintln(w, strings.TrimSuffix(fmt.Sprintf("  skipped %v: %s", skipped.Hash, printable(skipped.Reason)), ": "))
	}
}

// printable quotes a client's text if it has characters that could forge a line or rewrite the
// terminal.
func printable(text string) string {
	if strings.ContainsFunc(text, func(r rune) bool { return !strconv.IsPrint(r) }) {
		return strconv.Quote(text)
	}
	return text
}
