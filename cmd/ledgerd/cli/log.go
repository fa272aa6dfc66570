package cli

import (
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"ledgerd/consensus"
	"ledgerd/rpc/logapi"
)

// logClock returns the time of the newest entry, or 0 if the node has no entry.
func logClock(ctx context.Context, c logapi.Client, tail consensus.LSN) (uint64, error) {
	status, err := c.Status(ctx)
	if err != nil || tail <= consensus.LSN(status.Trimmed)+1 {
		return 0, err
	}
	entries, err := c.Read(ctx, tail-1, tail)
	if err != nil {
		return 0, err
	}
	return uint64(entries[0].MilliTimestamp), nil
}

// asking is Printing for a command that prints one answer of a node.
func asking[T any](c Console, cmd *cobra.Command, ask func(logapi.Client, context.Context) (T, error), text func(io.Writer, T)) *cobra.Command {
	var f RPCFlags
	f.Add(cmd)
	return Printing(c, cmd, func(ctx context.Context, _ []string) (v T, err error) {
		client, err := f.dial()
		if err != nil {
			return v, err
		}
		defer client.Close()
		return ask(client, ctx)
	}, text)
}

func (c Console) log() *cobra.Command {
	return Group(&cobra.Command{
		Use:   "log",
		Short: "Show and reconfigure the shared log of a running network",
		Example: `  ledgerd log status --rpc http://127.0.0.1:8545
  ledgerd log reconfigure --remove bank-b --key admin.key
  ledgerd log read --from 1 --limit 10 --json`,
	}, c.logStatus(), c.logSegments(), c.logMembers(), c.logTail(), c.logRead(), c.logReconfigure(), c.logRecover())
}

func (c Console) logStatus() *cobra.Command {
	return asking(c, &cobra.Command{
		Use:   "status",
		Short: "Show the state of the log, its applications and its members",
		Long: `Shows the state of the log on the asked node, and what the last segment needs and survives. If the engine has members,
it also shows the leader, and the missing members and log servers. For each member, APPLIED is its last applied LSN, and
BEHIND the number of entries after it. Each stopped application of each member has a line with the reason.

"survives" describes the configuration. "survives now" is the number of nodes that may still fail without an outage, and
each node that is "not counted" for it has a line with the reason.

The table of authors shows what the records of each node have caused since the asked node started.`,
		Example: "  ledgerd log status --rpc http://127.0.0.1:8545 --json",
	}, func(client logapi.Client, ctx context.Context) (networkStatus, error) {
		s, err := askStatus(client, ctx)
		for _, e := range c.Extensions {
			if e.Status != nil && err == nil {
				s.extended = append(s.extended, e.Status(ctx, client, s.Status)...)
			}
		}
		return s, err
	}, func(w io.Writer, s networkStatus) {
		t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
		if s.NoQuorum != "" {
			fmt.Fprintf(t, "NO QUORUM\t%s\n", s.NoQuorum)
		}
		fmt.Fprintf(t, "network\t%x\n", []byte(s.Network))
		fmt.Fprintf(t, "engine\t%s (%s)\n", s.Engine, s.Loglet.State)
		fmt.Fprintf(t, "needs\t%s\nsurvives\t%s\n", s.Needs, s.Survives)
		printSafety(t, s)
		role := s.Role
		if s.NoQuorum != "" && role == consensus.Orders.String() {
			role += " once it has a quorum"
		}
		fmt.Fprintf(t, "epoch\t%d, from lsn %d; this node %s\n", s.Epoch, s.Base, role)
		fmt.Fprintf(t, "checkpoint\t%s\n", s.Checkpoint)
		for _, identity := range s.Prepared {
			fmt.Fprintf(t, "prepared\t%x\n", []byte(identity))
		}
		fmt.Fprintf(t, "tail\t%d\n", s.Tail)
		fmt.Fprintf(t, "trimmed\t%d\n", s.Trimmed)
		fmt.Fprintf(t, "applied\t%d\n", s.Applied)
		for _, app := range s.Apps {
			if w := app.Waits; w != nil {
				fmt.Fprintf(t, "application\t%s waits at lsn %d for %s: %s\n", app.Name, w.LSN, strings.Join(w.For, ", "), w.Advice)
			} else if app.Problem != "" {
				fmt.Fprintf(t, "application\t%s has stopped: %s\n", app.Name, app.Problem)
			} else if app.Notice != "" {
				fmt.Fprintf(t, "application\t%s, applied %d: %s\n", app.Name, app.Applied, app.Notice)
			} else {
				fmt.Fprintf(t, "application\t%s, applied %d\n", app.Name, app.Applied)
			}
			for _, name := range slices.Sorted(maps.Keys(app.Params)) {
				fmt.Fprintf(t, "parameter\t%s.%s=%s\n", app.Name, name, cmp.Or(app.Params[name], "(not set)"))
			}
		}
		for _, line := range s.extended {
			fmt.Fprintf(t, "%s\t%s\n", line.About, Printable(line.Text))
		}
		if s.HeadBlock != nil {
			fmt.Fprintf(t, "head\tblock %d %s\n", *s.HeadBlock, s.HeadHash)
		}
		if s.Notice != "" {
			fmt.Fprintf(t, "notice\t%s\n", s.Notice)
		}
		for _, d := range s.Dissent {
			fmt.Fprintf(t, "dissent\t%s reports another history at lsn %d\n", d.Name, d.LSN)
		}
		if b := s.Budget; b != nil {
			fmt.Fprintf(t, "budget\tin a second, each member may add %v, and cause %d ms of work in each application\n", consensus.ByteSize(b.Bytes), b.WorkMillis)
		}
		printCuts(t, s.Cuts)
		if s.Problem != "" {
			fmt.Fprintf(t, "problem\t%s\n", s.Problem)
		}
		printLoglet(t, s.Loglet, s.Hosted)
		printHealth(t, s.Progress)
		t.Flush()
		printApps(w, s.Progress)
		printAuthors(w, s.Authors)
		printMembers(w, s)
	})
}

func printAuthors(w io.Writer, authors []logapi.AuthorUse) {
	if len(authors) == 0 {
		return
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "\nAUTHOR\tRECORDS\tSIZE\tWORK")
	for _, a := range authors {
		name, limited := a.Member, ""
		if a.Observer != "" {
			name = a.Observer + " through " + name
		}
		if a.Limited {
			limited = ", at the limit of its budget"
		}
		fmt.Fprintf(t, "%s\t%d\t%s\t%.1f s%s\n", name, a.Records, roughSize(a.Bytes), float64(a.WorkMillis)/1000, limited)
	}
	t.Flush()
}

// printCuts prints the cut links. Links to the same node with the same relay share a line, so a dead
// node takes one line.
func printCuts(w io.Writer, cuts []logapi.CutLink) {
	from := make(map[[2]string][]string)
	for _, c := range cuts {
		line := [2]string{c.To, c.Relay}
		from[line] = append(from[line], c.From)
	}
	for _, line := range slices.SortedFunc(maps.Keys(from), func(a, b [2]string) int { return slices.Compare(a[:], b[:]) }) {
		relay := "no relay"
		if line[1] != "" {
			relay = "relayed by " + line[1]
		}
		fmt.Fprintf(w, "cut\tto %s from %s: %s\n", line[0], strings.Join(from[line], ", "), relay)
	}
}

// printLoglet prints the leader, the nodes' states and the engine's details.
func printLoglet(w io.Writer, a logapi.Loglet, hosted bool) {
	if a.Problem != "" {
		fmt.Fprintf(w, "problem\t%s\n", a.Problem)
	}
	if a.Warning != "" {
		fmt.Fprintf(w, "warning\t%s\n", a.Warning)
	}
	if len(a.Members) > 0 {
		leader := cmp.Or(a.Leader, "unknown")
		if a.Leads {
			leader += " (this node)"
		}
		role := "leader"
		if hosted { // nobody is elected
			role = "writer"
		}
		fmt.Fprintf(w, "%s\t%s\n", role, leader)
		states := make(map[string][]string)
		for _, m := range a.Members {
			states[m.State] = append(states[m.State], m.Name)
		}
		var groups []string
		for _, state := range slices.Sorted(maps.Keys(states)) { // disk hangs, missing, present, unknown
			groups = append(groups, state+": "+strings.Join(states[state], ", "))
		}
		fmt.Fprintf(w, "nodes\t%s\n", strings.Join(groups, "; "))
	}
	var details []string
	for _, about := range slices.Sorted(maps.Keys(a.Detail)) {
		details = append(details, about+" "+a.Detail[about])
	}
	if len(details) > 0 {
		fmt.Fprintf(w, "detail\t%s\n", strings.Join(details, ", "))
	}
}

// withZone returns "bank-a (east)", or only the name.
func withZone(name, zone string) string {
	if zone == "" {
		return name
	}
	return name + " (" + zone + ")"
}

func (c Console) logSegments() *cobra.Command {
	return asking(c, &cobra.Command{
		Use:     "segments",
		Short:   "Show the segments of the log, oldest first",
		Example: "  ledgerd log segments --rpc http://127.0.0.1:8545",
	}, logapi.Client.Segments, func(w io.Writer, segments []logapi.Segment) {
		t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
		fmt.Fprintf(t, "EPOCH\tENGINE\tFIRST LSN\tLAST LSN\tMEMBERS\n")
		for _, s := range segments {
			last := "-"
			if s.End != nil {
				last = fmt.Sprint(uint64(*s.End) - 1)
			}
			fmt.Fprintf(t, "%d\t%s\t%d\t%s\t%s\n", s.Epoch, s.Engine, s.Base, last, memberNames(s))
		}
		t.Flush()
	})
}

func (c Console) logMembers() *cobra.Command {
	return asking(c, &cobra.Command{
		Use:   "members",
		Short: "Show the members of the log, and which former members may be turned off",
		Long: `Shows the members of the last segment and of earlier segments. The asked node contacts all of them. A node that orders
alone with the local engine may have no members.

  orders             the node is a member of the last segment, and its vote counts
  log server         the node is a log server of the last segment, and its vote counts
  not counted        it belongs to the last segment, but is down, does not vote or is unfit; "log status" has the reason
  may be turned off  a former member or log server; enough current members have all earlier entries
  still needed       a former member or log server; the current members lack entries or do not answer.
                     A former log server stays so if the members are fewer than a write has copies: back up a member
                     before you turn it off
  banned             the node may not connect to the others; includes nodes that never were members

EPOCH is the last epoch that the node knows. "-" means that it does not answer.`,
		Example: "  ledgerd log members --rpc http://127.0.0.1:8545 --json",
	}, logapi.Client.Members, func(w io.Writer, members []logapi.MemberInfo) {
		t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
		fmt.Fprintf(t, "MEMBER\tEPOCH\tSTATE\tADDRESS\tNODE KEY\tVERSION\n")
		for _, m := range members {
			epoch, version := "-", Printable(cmp.Or(m.Version, "-"))
			if m.Epoch != nil {
				epoch = fmt.Sprint(uint64(*m.Epoch))
			}
			fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%x\t%.40s\n", withZone(m.Name, m.Zone), epoch, memberState(m), m.PeerAddress, []byte(m.NodeKey), version)
		}
		t.Flush()
	})
}

// memberNames lists the names of the members and the log servers.
func memberNames(a logapi.Segment) string {
	if len(a.Members) == 0 {
		return "-" // the local engine's node orders alone
	}
	list := func(nodes []logapi.Member) string {
		names := make([]string, len(nodes))
		for i, m := range nodes {
			names[i] = withZone(m.Name, m.Zone)
		}
		return strings.Join(names, ", ")
	}
	text := list(a.Members)
	if len(a.Servers) > 0 {
		text += "; log servers: " + list(a.Servers)
	}
	if len(a.Observers) > 0 {
		text += "; observers: " + list(a.Observers)
	}
	return text
}

func memberState(m logapi.MemberInfo) string {
	switch {
	case m.Banned:
		return "banned"
	case m.Uncounted != "":
		return "not counted"
	case m.InSegment && m.Server:
		return "log server"
	case m.InSegment:
		return "orders"
	case m.MayStop:
		return "may be turned off"
	}
	return "still needed"
}

func (c Console) logTail() *cobra.Command {
	return asking(c, &cobra.Command{
		Use:     "tail",
		Short:   "Print the first unwritten LSN",
		Long:    "Prints the first unwritten LSN. All entries that were acknowledged before, on any node, are below it.",
		Example: "  ledgerd log tail --rpc http://127.0.0.1:8545",
	}, func(client logapi.Client, ctx context.Context) (logapi.Quantity, error) {
		lsn, err := client.Tail(ctx, consensus.Consistent)
		return logapi.Quantity(lsn), err
	}, func(w io.Writer, tail logapi.Quantity) { fmt.Fprintf(w, "%d\n", tail) })
}

// readFlags are the flags of `ledgerd log read`.
type readFlags struct {
	RPCFlags
	from, to      uint64
	limit         uint64
	json, payload bool
}

func (c Console) logRead() *cobra.Command {
	var f readFlags
	cmd := &cobra.Command{
		Use:   "read",
		Short: "Print entries of the log",
		Long: `Prints the entries from --from to --to, without --to itself (default: the tail), at most --limit of them. With --json
it prints one entry per line, with its payload. An atomic entry has its transactions, each with its outcome and its parts.`,
		Example: `  ledgerd log read --from 1 --limit 10
  ledgerd log read --from 100 --to 200 --json | jq .digest`,
		RunE: func(cmd *cobra.Command, _ []string) error { return c.runLogRead(cmd.Context(), f) },
	}
	f.Add(cmd)
	cmd.Flags().BoolVar(&f.json, "json", false, "print JSON")
	cmd.Flags().Uint64Var(&f.from, "from", 1, "first LSN")
	cmd.Flags().Uint64Var(&f.to, "to", 0, "LSN after the last; 0 is the tail")
	cmd.Flags().Uint64Var(&f.limit, "limit", 100, "maximum number of entries; 0: no limit")
	cmd.Flags().BoolVar(&f.payload, "payload", false, "also print payloads in text output")
	return cmd
}

// runLogRead reads the entries. The limits of the node may require several requests.
func (c Console) runLogRead(ctx context.Context, f readFlags) error {
	if f.from == 0 || f.to != 0 && f.to < f.from {
		return Usagef("--from %d --to %d: LSNs start at 1, and --to must not be below --from", f.from, f.to)
	}
	client, err := f.dial()
	if err != nil {
		return err
	}
	defer client.Close()
	end := consensus.LSN(f.to)
	if end == 0 {
		if end, err = client.Tail(ctx, consensus.Consistent); err != nil {
			return err
		}
	}
	if f.limit > 0 && f.limit < math.MaxUint64-f.from {
		end = min(end, consensus.LSN(f.from+f.limit))
	}
	for next := consensus.LSN(f.from); next < end; {
		entries, err := client.Read(ctx, next, end)
		if err != nil {
			return err
		}
		explained, err := explainEntries(ctx, client, entries)
		if err != nil {
			return err
		}
		for _, e := range explained {
			if err := c.printEntry(f, e); err != nil {
				return err
			}
		}
		next += consensus.LSN(len(entries))
	}
	return nil
}

// printEntry writes one entry as a line. The content of an atomic entry follows in indented lines.
func (c Console) printEntry(f readFlags, e explainedEntry) error {
	if f.json {
		return json.NewEncoder(c.Stdout).Encode(e)
	}
	at := time.UnixMilli(int64(e.MilliTimestamp)).UTC().Format("2006-01-02T15:04:05.000Z")
	size := "dropped"
	if e.Payload != nil {
		size = strconv.Itoa(len(*e.Payload))
	} else if e.Withheld {
		size = "withheld"
	}
	_, err := fmt.Fprintf(c.Stdout, "lsn=%d epoch=%d time=%s app=%s bytes=%s digest=%x", e.LSN, e.Epoch, at, e.App, size, []byte(e.Digest))
	if f.payload && e.Payload != nil {
		_, err = fmt.Fprintf(c.Stdout, " payload=%s", hex.EncodeToString(*e.Payload))
	}
	fmt.Fprintln(c.Stdout)
	e.printAtomic(c.Stdout)
	return err
}
