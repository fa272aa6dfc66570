package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"ledgerd/consensus"
	"ledgerd/rpc/logapi"
)

// This file explains past writes: the atomic entries in `log read`, and the command `audit`.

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
		fmt.Fprintf(w, "  void: %s\n", Printable(e.Atomic.Void))
	}
	for i, tx := range e.Atomic.Transactions {
		if len(tx.RefusedBy) > 0 {
			tx.Outcome += " by " + strings.Join(tx.RefusedBy, ", ")
		}
		fmt.Fprintf(w, "  transaction %d: %s\n", i, tx.Outcome)
		for _, part := range tx.Parts {
			summary := "withheld"
			if part.Summary != nil {
				summary = Printable(*part.Summary)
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
		fmt.Fprintln(w, strings.TrimSuffix(fmt.Sprintf("  skipped %v: %s", skipped.Hash, Printable(skipped.Reason)), ": "))
	}
}

// Printable quotes a client's text if it has characters that could forge a line or rewrite the
// terminal.
func Printable(text string) string {
	if strings.ContainsFunc(text, func(r rune) bool { return !strconv.IsPrint(r) }) {
		return strconv.Quote(text)
	}
	return text
}

type auditFlags struct {
	RPCFlags
	query        logapi.AuditQuery
	since, until string
	limit        uint
}

// An auditReport is the result of `audit`.
type auditReport struct {
	Events []logapi.AuditEvent `json:"events"` // oldest first
	Gaps   []logapi.AuditGap   `json:"gaps"`
	More   bool                `json:"more"` // --limit has left out older events
}

func (c Console) audit() *cobra.Command {
	var f auditFlags
	cmd := Printing(c, &cobra.Command{
		Use:   "audit",
		Short: "Find who has written what, and at which LSN",
		Long: `Searches the audit trail of one node, and prints the newest writes that match all flags. It needs the right log:admin.
NODE has signed the write, and CLIENT is what that node claims. To get the data as they were before a write, give its LSN
minus 1 to "restore --until". docs/audit.md explains the kinds, the outcomes and the gaps.`,
		Example: `  ledgerd audit --home ./node0 --app kv --kind delete --resource /config/db
  ledgerd audit --home ./node0 --kind drop --resource shop.public.orders
  ledgerd audit --home ./node0 --client alice --since 2h --json`,
	}, func(ctx context.Context, _ []string) (auditReport, error) { return f.search(ctx) }, printAudit)
	f.Add(cmd)
	flags := cmd.Flags()
	flags.StringVar(&f.query.App, "app", "", "only the application with this `NAME`; log for the reconfigurations")
	flags.StringVar(&f.query.Client, "client", "", "only the client with this `NAME`")
	flags.StringVar(&f.query.Organisation, "organisation", "", "only the clients and nodes of the organisation with this `NAME`")
	flags.StringVar(&f.query.Kind, "kind", "", "only this `KIND` of write, such as put, delete or drop")
	flags.StringVar(&f.query.Resource, "resource", "", "only the key, znode, topic or DATABASE.SCHEMA.TABLE with this `NAME`, or all with PREFIX*")
	flags.StringVar(&f.since, "since", "", "the earliest `TIME`, such as 2030-01-31T12:00:00Z, or 2h for two hours ago")
	flags.StringVar(&f.until, "until", "", "the latest `TIME`, written as for --since")
	flags.UintVar(&f.limit, "limit", 100, "maximum number of writes; 0: no limit")
	return cmd
}

func parseMoment(flag, text string, to *time.Time) error {
	if ago, err := time.ParseDuration(text); err == nil {
		*to = time.Now().Add(-ago.Abs())
	} else if text != "" && to.UnmarshalText([]byte(text)) != nil {
		return Usagef("--%s %q: want a time such as 2030-01-31T12:00:00Z, or a duration such as 2h", flag, text)
	}
	return nil
}

func (f *auditFlags) search(ctx context.Context) (auditReport, error) {
	r, q := auditReport{Events: []logapi.AuditEvent{}, Gaps: []logapi.AuditGap{}}, f.query
	if err := cmp.Or(parseMoment("since", f.since, &q.Since), parseMoment("until", f.until, &q.Until)); err != nil {
		return r, err
	}
	if !utf8.ValidString(q.Resource) { // JSON would change it
		return r, Usagef("--resource is not UTF-8; write it with quotes and escapes, as in '%q'", q.Resource)
	}
	client, err := f.dial()
	if err != nil {
		return r, err
	}
	defer client.Close()
	names, limit := map[string]logapi.Bytes{cmp.Or(q.App, consensus.AppLog): nil}, cmp.Or(f.limit, math.MaxUint)
	if q.App == "" {
		segments, err := client.Segments(ctx)
		if err != nil {
			return r, err
		}
		for _, s := range segments { // the trail of a removed application stays
			maps.Copy(names, s.Apps)
		}
		delete(names, consensus.AppAtomic)
	}
	for _, q.App = range slices.Sorted(maps.Keys(names)) {
		q.Cursor = ""
		for found, more := uint(0), true; more; more = q.Cursor != "" && found <= limit {
			page, err := client.Audit(ctx, q)
			if err != nil {
				return r, fmt.Errorf("--app %s: %w", q.App, err)
			}
			r.Events, r.Gaps = append(r.Events, page.Events...), append(r.Gaps, page.Gaps...)
			found, q.Cursor = found+uint(len(page.Events)), page.Cursor
		}
	}
	slices.SortStableFunc(r.Events, func(a, b logapi.AuditEvent) int { return cmp.Or(b.Time.Compare(a.Time), cmp.Compare(b.LSN, a.LSN)) })
	if r.More = uint(len(r.Events)) > limit; r.More {
		r.Events = r.Events[:limit]
	}
	slices.Reverse(r.Events)
	return r, nil
}

func printAudit(w io.Writer, r auditReport) {
	when := func(condition bool, text string) string {
		if condition {
			return text
		}
		return ""
	}
	of := func(name, organisation string) string {
		return cmp.Or(name, "-") + when(name != "" && organisation != "", " ("+organisation+")")
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "LSN\tTIME\tNODE\tCLIENT\tAPP\tKIND\tOUTCOME\tRESOURCE")
	for _, e := range r.Events {
		fmt.Fprintf(t, "%d\t%s", e.LSN, e.Time.Format(time.RFC3339))
		for _, cell := range []string{
			of(e.Node, e.NodeOrganisation) + when(e.Observer != "", " for "+e.Observer), of(e.Client, e.Organisation) + when(e.Uncertain, "?"),
			e.App, e.Kind, e.Outcome + when(e.Abandoned, ", abandoned"), cmp.Or(e.Resource, when(e.Withheld, "(withheld)"), "-"),
		} {
			fmt.Fprint(t, "\t", Printable(cell))
		}
		fmt.Fprintln(t)
	}
	t.Flush()
	fmt.Fprint(w, when(len(r.Events) == 0, "No write matches. A table is named DATABASE.SCHEMA.TABLE, and docs/audit.md lists the kinds.\n"))
	fmt.Fprint(w, when(r.More, "There are older writes; raise --limit, or narrow the search.\n"))
	for _, g := range r.Gaps {
		fmt.Fprintf(w, "gap: this node has no complete trail of %s from lsn %d to %d; another node may have it\n", Printable(g.App), g.First, g.Last)
	}
}
