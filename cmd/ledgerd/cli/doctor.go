package cli

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"ledgerd/consensus"
	"ledgerd/node/doctor"
	"ledgerd/node/home"
	"ledgerd/rpc/logapi"
)

func (c Console) doctor() *cobra.Command {
	var f RPCFlags
	cmd := &cobra.Command{
		Use:   "doctor --home DIR",
		Short: "Check a node's ports, clock, disk, certificates, keys and settings, and say what to do",
		Long: `Checks the node in DIR, which may run or be stopped. Run the command on the node's machine, as its user and with its
environment. The command dials each member, compares the clocks, and lets the member dial back. For that time it listens on
the node's addresses for peers that are not in use.

The exit code is 1 if there is a problem. Warnings do not count.`,
		Example: "  ledgerd doctor --home ./node",
	}
	asJSON := cmd.Flags().Bool("json", false, "print JSON")
	f.Add(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if f.home == "" {
			return Usagef("--home is missing; see `%s --help`", cmd.CommandPath())
		}
		opts, invalid := c.LoadHome(home.Home(f.home))
		if opts.Program = c.Program; opts.Genesis == nil {
			return invalid
		}
		report := doctor.Examine(cmd.Context(), opts, invalid, func(ctx context.Context) ([]consensus.Segment, logapi.Status, error) {
			client, err := f.dial()
			if err != nil {
				return nil, logapi.Status{}, err
			}
			defer client.Close()
			status, err := client.Status(ctx)
			if err != nil {
				return nil, logapi.Status{}, err
			}
			segments, err := client.CheckedSegments(ctx)
			return segments, status, err
		})
		if err := c.Print(*asJSON, report, func(w io.Writer) { c.printReport(w, report) }); err != nil {
			return err
		}
		return report.Err()
	}
	return cmd
}

func (c Console) printReport(w io.Writer, report doctor.Report) {
	form := strings.NewReplacer("\n", "\n"+strings.Repeat(" ", 23), "`ledgerd ", "`"+c.Program.Name+" ")
	for _, f := range report {
		if f.Advice != "" {
			f.Text += "\n-> " + f.Advice
		}
		fmt.Fprintf(w, "%-9s%-14s%s\n", f.Level, f.Check, form.Replace(f.Text))
	}
}
