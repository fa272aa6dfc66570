package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"ledgerd/consensus/wait"
	"ledgerd/node"
	"ledgerd/node/doctor"
	"ledgerd/node/home"
	"ledgerd/node/safety"
	"ledgerd/node/support"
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
		report := doctor.Examine(cmd.Context(), opts, invalid, f.askNode)
		if invalid == nil {
			report = append(report, c.examineMore(cmd.Context(), opts, &f)...)
		}
		if err := c.Print(*asJSON, report, func(w io.Writer) { c.printReport(w, report) }); err != nil {
			return err
		}
		return report.Err()
	}
	return cmd
}

// examineMore returns the findings of the extensions.
func (c Console) examineMore(ctx context.Context, opts node.Options, f *RPCFlags) (report doctor.Report) {
	for _, e := range c.Extensions {
		if e.Examine != nil {
			report = append(report, e.Examine(ctx, c, opts, f)...)
		}
	}
	return report
}

// askNode implements doctor.Ask.
func (f *RPCFlags) askNode(ctx context.Context) (doctor.Answer, error) {
	client, err := f.dial()
	if err != nil {
		return doctor.Answer{}, err
	}
	defer client.Close()
	s, err := askStatus(client, ctx)
	if err != nil {
		return doctor.Answer{}, err
	}
	segments, err := client.CheckedSegments(ctx)
	return doctor.Answer{Segments: segments, Status: s.Status, Progress: s.Progress}, err
}

func (c Console) mayStop() *cobra.Command {
	var f RPCFlags
	cmd := &cobra.Command{
		Use:   "may-stop --home DIR",
		Short: "Say whether a node or log server can stop without an outage",
		Long: `Asks the other members and log servers whether the log, and each application that runs on the node in DIR, would go on
without this node. Run the command on the node's machine, as its user and with its environment. The exit code is the answer:

   0  the node may stop
  82  not now: other nodes must first return or catch up
  83  never: the network needs this node even while all others are well
  69  no answer, because the node itself does not answer

The command stops nothing and reserves nothing. Two nodes that ask at the same time may both get a yes.`,
		Example: "  ledgerd may-stop --home ./node --wait 10m",
	}
	patience := cmd.Flags().Duration("wait", 0, "ask again for this long while the answer is \"not now\"")
	f.Add(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		opts, err := c.loadAny(cmd, home.Home(f.home))
		if err != nil {
			return err
		}
		for end, first := time.Now().Add(*patience), true; ; first = false {
			switch err = doctor.MayStop(cmd.Context(), opts, f.askNode); {
			case err == nil:
				fmt.Fprintln(c.Stdout, "this node may stop")
				return nil
			case !errors.Is(err, safety.ErrNotNow) || !time.Now().Before(end) || wait.Sleep(cmd.Context(), time.Second) != nil:
				return err
			case first:
				fmt.Fprintln(c.Stderr, "waiting, because", err)
			}
		}
	}
	return cmd
}

// loadAny is LoadHome for the flag --home of a command that also accepts a log server.
func (c Console) loadAny(cmd *cobra.Command, h home.Home) (node.Options, error) {
	if h == "" {
		return node.Options{}, Usagef("--home is missing; see `%s --help`", cmd.CommandPath())
	} else if h.IsServer() {
		return c.loadServer(h)
	}
	return c.LoadHome(h)
}

func (c Console) supportBundle() *cobra.Command {
	var f RPCFlags
	cmd := &cobra.Command{
		Use:   "support-bundle --home DIR",
		Short: "Gather a node's status, settings, messages, metrics and profiles into one file, without secrets or data",
		Long: `Writes a ZIP file that you can send with a request for help. Run the command on the machine of the node or log server in DIR,
as its user and with its environment. It takes about ten seconds, or a minute if the node hangs. If the node is stopped,
the file has its settings, its last messages and the findings of doctor. The command warns of each part that it could not
gather, and still succeeds.

The file has no key, token or password, and none of the applications' data or names. It does have the names and addresses
of the nodes, and the paths of their files. All parts but the profiles are text, so you can read them before you send them.`,
		Example: "  ledgerd support-bundle --home ./node",
	}
	out := cmd.Flags().String("out", "", "`FILE` to write, which must not exist; default: support-TIME.zip")
	f.Add(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		opts, invalid := c.loadAny(cmd, home.Home(f.home))
		if opts.Program, opts.Home = c.Program, home.Home(f.home); f.home == "" || !opts.Home.Exists() {
			return invalid
		}
		sources := support.Sources{Options: opts, Invalid: invalid, Build: ReadVersion(), Get: func(ctx context.Context, path string) ([]byte, error) {
			return operatorPage(ctx, opts, path, support.ProfileTime+f.timeout)
		}}
		if !opts.Home.IsServer() {
			sources.Ask = f.askNode
			sources.Examine = func(ctx context.Context) doctor.Report { return c.examineMore(ctx, opts, &f) }
		}
		name := cmp.Or(*out, time.Now().UTC().Format("support-20060102T150405Z.zip"))
		file, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return ExitCannotMake.Wrap(err)
		}
		lacks, err := support.Write(cmd.Context(), file, sources)
		if err = errors.Join(err, file.Close()); err != nil {
			return errors.Join(err, os.Remove(name))
		}
		for _, why := range lacks {
			fmt.Fprintln(c.Stderr, "warning: the bundle lacks", why)
		}
		fmt.Fprintln(c.Stdout, name)
		return nil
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
