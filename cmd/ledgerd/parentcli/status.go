package parentcli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"ledgerd/apps"
	"ledgerd/apps/children"
	"ledgerd/apps/kit/outcome"
	"ledgerd/apps/parent"
	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus"
	"ledgerd/node"
	"ledgerd/node/doctor"
	"ledgerd/node/home"
	"ledgerd/node/request"
	"ledgerd/rpc/logapi"
)

func (c commands) parent() *cobra.Command {
	return cli.Group(&cobra.Command{
		Use:   "parent",
		Short: "Show, compare and connect the parent of a private network",
		Long: `A private network, the child, commits together with a shared network, its parent. These commands ask a node of the
child. docs/private-data.md is the guide.`,
		Example: `  ledgerd init --home ./books --chain=false --apps postgres --parent ./node
  ledgerd parent status --home ./books`,
	}, c.status(), c.compare(), c.connectCommand())
}

func (c commands) status() *cobra.Command {
	var f cli.RPCFlags
	cmd := cli.Printing(c.Console, &cobra.Command{
		Use:     "status",
		Short:   "Show the connection to the parent, and the commits that wait for it",
		Example: "  ledgerd parent status --home ./books",
	}, func(ctx context.Context, _ []string) (s parent.Status, err error) {
		err = f.Call(ctx, &s, "parent_status")
		return s, err
	}, func(w io.Writer, s parent.Status) {
		fmt.Fprintf(w, "%-9s%v\n", "child", s.Child)
		for _, line := range describe(s, len(s.Open)) {
			fmt.Fprintf(w, "%-9s%s\n", line.About, cli.Printable(line.Text))
		}
	})
	f.Add(cmd)
	return cmd
}

// describe lists the connection, and at most limit open commits.
func describe(s parent.Status, limit int) []request.Line {
	lines := []request.Line{{About: "parent", Text: s.Network.String()}}
	if s.Problem != "" {
		lines = append(lines, request.Line{About: "problem", Text: s.Problem})
	} else if s.Sender == "" {
		lines = append(lines, request.Line{About: "through", Text: s.URL + ", an observer, which sends no commits"})
	} else {
		lines = append(lines, request.Line{About: "through", Text: s.URL + ", as " + senderName(s.Sender)})
	}
	for _, c := range s.Open[:min(limit, len(s.Open))] {
		lines = append(lines, request.Line{About: "open", Text: describeOpen(c)})
	}
	if more := len(s.Open) - limit; more > 0 {
		lines = append(lines, request.Line{About: "open", Text: fmt.Sprintf("%d more; see `parent status`", more)})
	} else if len(s.Open) == 0 {
		lines = append(lines, request.Line{About: "open", Text: "no commit waits for the parent"})
	}
	return lines
}

func describeOpen(c parent.OpenCommit) string {
	text := fmt.Sprintf("lsn %d, since %s: %s, sent by %s", c.LSN, c.Since.Format(time.RFC3339), c.Apps, senderName(c.Sender))
	if c.Reason != "" {
		text += ": " + c.Reason
	}
	return text
}

// senderName omits the names that a network without members or clients leaves empty.
func senderName(sender string) string {
	if name := strings.Trim(sender, "/"); name != "" {
		return cli.Printable(name)
	}
	return "anonymous"
}

func timeOf(unixMilli uint64) string {
	return time.UnixMilli(int64(unixMilli)).UTC().Format("2006-01-02T15:04:05.000Z")
}

func (c commands) compare() *cobra.Command {
	var f cli.RPCFlags
	cmd := &cobra.Command{
		Use:   "compare",
		Short: "List the commits that have lost their half in one of the two networks",
		Long: `Compares the commits of the child with its commits in the parent. Run it after a restore or a recovery of either network.
Both must have a quorum. The command repairs nothing: repeat or undo the remaining half of each listed commit.

The exit code is 84 if a commit has lost a half. Commits of strangers do not count, because any member of the parent can
write a commit in the child's name. A stranger is a member that has sent none of the commits that the child still has.`,
		Example: `  ledgerd parent compare --home ./books
  ledgerd parent compare --home ./books --after 2030-01-31T12:00:00.250Z --json`,
	}
	asJSON := cmd.Flags().Bool("json", false, "print JSON")
	after := cmd.Flags().Time("after", time.Time{}, []string{time.RFC3339}, "hide the commits up to this `TIME`, such as the last one that you have repaired")
	f.Add(cmd)
	cli.SetTimeout(cmd, 150*time.Second) // the node gives up earlier
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		var found parent.Comparison
		if err := f.Call(cmd.Context(), &found, "parent_compare"); err != nil {
			return err
		}
		for _, list := range []*[]outcome.Commit{&found.OnlyInChild, &found.OnlyInParent, &found.Strangers} {
			*list = slices.DeleteFunc(*list, func(c outcome.Commit) bool { return int64(c.Time()) <= after.UnixMilli() })
		}
		err := c.Print(*asJSON, found, func(w io.Writer) { printComparison(w, found) })
		if lost := len(found.OnlyInChild) + len(found.OnlyInParent); err == nil && lost > 0 {
			return cli.ExitLostHalf.Wrap(fmt.Errorf("commits that have lost a half: %d", lost))
		}
		return err
	}
	return cmd
}

func printComparison(w io.Writer, c parent.Comparison) {
	fmt.Fprintf(w, "%-16s%d\n%-16s%d\n%-16s%d\n", "in both", c.Matched, "only in child", len(c.OnlyInChild), "only in parent", len(c.OnlyInParent))
	if c.TooOld > 0 {
		fmt.Fprintf(w, "%-16s%d, which the other network no longer remembers\n", "not compared", c.TooOld)
	}
	if c.Omitted > 0 {
		fmt.Fprintf(w, "%-16s%d earlier commits that only one network has\n", "not listed", c.Omitted)
	}
	printCommits(w, "The parent has lost its half of these commits. The LSNs are the child's.", c.OnlyInChild)
	printCommits(w, "The child has lost its half of these commits. The LSNs are the parent's.", c.OnlyInParent)
	printCommits(w, "Strangers have written these commits in the child's name; check whether a sender was a party. The LSNs are the parent's.", c.Strangers)
}

func printCommits(w io.Writer, heading string, commits []outcome.Commit) {
	if len(commits) == 0 {
		return
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "\n%s\nTIME\tLSN\tIN THE PARENT\tSENDER\tTRANSACTION\n", heading)
	for _, c := range commits {
		transaction := "-"
		if c.Transaction != (consensus.Digest{}) {
			transaction = "0x" + c.Transaction.String()
		}
		fmt.Fprintf(t, "%s\t%d\t%s\t%s\t%s\n", timeOf(c.Time()), c.LSN, cli.Printable(c.Apps), senderName(c.Sender), transaction)
	}
	t.Flush()
}

func (c commands) children() *cobra.Command {
	const example = "  ledgerd children list --home ./node"
	var f cli.RPCFlags
	list := cli.Printing(c.Console, &cobra.Command{
		Use:   "list",
		Short: "List each child with its senders and their commits",
		Long: `A sender is a member of this network with one of its clients. A child appears with its first commit. This network does not
know a child's members, and cannot check that a sender is one of them.`,
		Example: example,
	}, func(ctx context.Context, _ []string) ([]outcome.Account, error) {
		all := []outcome.Account{}
		for last := (outcome.Account{}); ; last = all[len(all)-1] {
			var page []outcome.Account
			err := f.Call(ctx, &page, "children_getAccounts", last.Child, last.Sender)
			if all = append(all, page...); err != nil || len(page) < outcome.PageSize {
				return all, err
			}
		}
	}, func(w io.Writer, accounts []outcome.Account) {
		t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
		fmt.Fprintln(t, "CHILD\tSENDER\tCOMMITS\tBYTES\tLAST COMMIT")
		for _, a := range accounts {
			fmt.Fprintf(t, "%v\t%s\t%d\t%d\t%s\n", a.Child, senderName(a.Sender), a.Commits, a.Bytes, timeOf(a.Last))
		}
		t.Flush()
	})
	f.Add(list)
	return cli.Group(&cobra.Command{Use: "children", Short: "Show the private networks that commit together with this one", Example: example}, list)
}

// maxLines bounds the open commits and the children in `log status` and `doctor`.
const maxLines = 8

// statusLines implements cli.Extension.Status.
func statusLines(ctx context.Context, client logapi.Client, s logapi.Status) (lines []request.Line) {
	runs := func(name string) bool {
		return slices.ContainsFunc(s.Apps, func(app logapi.App) bool { return app.Name == name && app.Problem == "" })
	}
	if runs(parent.App) {
		var link parent.Status
		if err := client.Call(ctx, &link, "parent_status"); err != nil {
			lines = append(lines, request.Line{About: "parent", Text: "not shown: " + err.Error()})
		} else {
			lines = describe(link, maxLines)
		}
	}
	if !runs(children.App) || s.NoQuorum != "" {
		return lines
	}
	var accounts []outcome.Account
	if err := client.Call(ctx, &accounts, "children_getAccounts"); err != nil {
		return append(lines, request.Line{About: "children", Text: "not shown: " + err.Error()})
	}
	for i, a := range accounts {
		if i == maxLines {
			return append(lines, request.Line{About: "child", Text: "and more; see `children list`"})
		}
		lines = append(lines, request.Line{About: "child", Text: fmt.Sprintf("%.8x through %s: %d commits, the last at %s", a.Child[:], senderName(a.Sender), a.Commits, timeOf(a.Last))})
	}
	return lines
}

// slowCommit is the time after which an open commit is worth a warning. It is the default of parent.deadline.
const slowCommit = 10 * time.Second

// examine implements cli.Extension.Examine.
func examine(ctx context.Context, console cli.Console, child node.Options, f *cli.RPCFlags) (report doctor.Report) {
	spec, pinned, running, err := commands{console}.inspect(ctx, child)
	if _, isChild := spec.Apps[parent.App]; err != nil || !isChild { // the check "node" reports the error
		return nil
	}
	add := func(level, advice, format string, args ...any) {
		report = append(report, doctor.Finding{Level: level, Check: parent.App, Text: cli.Printable(fmt.Sprintf(format, args...)), Advice: advice})
	}
	s, connect := settingsOf(child.Config), fmt.Sprintf("run `ledgerd parent connect --home %s --parent DIR`", child.Home)
	if pinned == "" {
		add("problem", connect, "the parameter %s.%s does not name the parent", parent.App, parent.NetworkParam)
	} else if len(s.URLs) == 0 {
		add("problem", connect, "config.toml has no %s.urls, so this node learns no outcomes", parent.App)
	}
	if _, err := home.ReadSecret(s.TokenFile); s.TokenFile != "" && err != nil {
		add("problem", connect+", which replaces the token", "%v", err)
	}
	for _, address := range s.URLs {
		switch offer, err := askOffer(ctx, address, s); {
		case err != nil:
			add("problem", "check that the parent's node runs and has a quorum; if it refuses this node, "+connect, "%s: %v", address, err)
		case pinned != "" && !strings.EqualFold(pinned, offer.Network.String()):
			add("problem", connect, "%s is a node of %v, but the parent is %s", address, offer.Network, pinned)
		case offer.Sender == "":
			add("warning", "commit at another node, or name a member in parent.urls", "%s is an observer, which sends no commits", address)
		default:
			add("ok", "", "%s accepts this node as %s", address, senderName(offer.Sender))
		}
	}
	if !running {
		return report
	}
	var link parent.Status
	if err := f.Call(ctx, &link, "parent_status"); err != nil {
		add("warning", "see `ledgerd log status`", "the open commits are unknown: %v", err)
	} else if link.Problem != "" && report.Err() == nil {
		add("problem", "restart the node if [parent] has changed", "the running node has no connection: %s", link.Problem)
	}
	for _, c := range link.Open[:min(maxLines, len(link.Open))] {
		if c.Forgotten {
			add("problem", fmt.Sprintf("start all members; if the commit stays open, run `ledgerd log reconfigure --app-param %s.%s=%d`", parent.App, apps.SkipParam, c.LSN), "forgotten: %s", describeOpen(c))
		} else if time.Since(c.Since) > slowCommit {
			add("warning", "later writes wait for it; it ends by itself once this node reaches the parent", "open: %s", describeOpen(c))
		}
	}
	return report
}
