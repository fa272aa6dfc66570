package main

import (
	"fmt"
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/spf13/cobra"

	"ledgerd/node"
	"ledgerd/node/home"
)

func (c console) snapshot() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "snapshot",
		Short: "Make a snapshot of a stopped node, or restore a node from one",
		Long: `A snapshot is a file with all applications at one entry of the log: all blocks of the ledger, the newest states, and the
position in the log. A new node can start from a snapshot instead of the whole log. A snapshot has no older states, so the
new node cannot answer queries for them.`,
		Example: `  ledgerd snapshot create --home ./node --out node.snapshot
  ledgerd snapshot restore --home ./other node.snapshot`,
	}
	cmd.AddCommand(c.snapshotCreate(), c.snapshotRestore())
	return cmd
}

func (c console) snapshotCreate() *cobra.Command {
	var dir, out string
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "create --home DIR",
		Short: "Make a snapshot of a stopped node",
		Long: `Writes a snapshot to a new file. The default is a file in DIR/snapshots; there, only the newest snapshot.keep
(config.toml) snapshots remain. If a crash has left applications behind the end of the log, the command first plays the
log to its end.

To let a running node make snapshots, set snapshot.every.`,
		Example: `  ledgerd snapshot create --home ./node
  ledgerd snapshot create --home ./node --out /backup/node.snapshot --json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			opts, err := c.stoppedNode(dir)
			if err != nil {
				return err
			}
			bar := newProgress(c.stderr, "writing")
			made, err := node.MakeSnapshot(cmd.Context(), opts, out, bar.count)
			bar.end()
			if err != nil {
				return err
			}
			return c.print(asJSON, made, func(w io.Writer) {
				fmt.Fprintf(w, "file    %s\nlsn     %d\nblock   %d\nhead    %v\nbytes   %d\nsha256  %v\n",
					made.File, made.LSN, made.Block, made.Head, made.Size, made.SHA256)
			})
		},
	}
	cmd.Flags().StringVar(&out, "out", "", "`FILE` to write; default: a new one in DIR/snapshots")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	homeFlag(cmd, &dir)
	return cmd
}

func (c console) snapshotRestore() *cobra.Command {
	var dir string
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "restore --home DIR FILE",
		Short: "Restore a node from a snapshot",
		Long: `Fills a home from a snapshot. The home must have a config.toml, a genesis.json and a node.key but no data, as after
` + "`ledgerd init`" + `. The command verifies the whole file before it uses it:

  - the checksum
  - the chain of the log's segments since the genesis, by the signatures of the administrators
  - the state, by the state root of the head block
  - that the log and the ledger match

It cannot know whether the head block belongs to the network. It prints the head, so compare it with the output of
` + "`ledgerd snapshot create`" + ` or with another node.

In a network with members, the restored node does not vote. It observes until a reconfiguration makes it a member. A node
that orders alone continues from the snapshot and lacks later entries.`,
		Example: "  ledgerd snapshot restore --home ./node /backup/node.snapshot",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			opts, err := c.stoppedNode(dir)
			if err != nil {
				return err
			}
			if _, err := os.Stat(args[0]); err != nil {
				return usageError{err}
			}
			bar, doing := &progress{}, ""
			restored, err := node.Restore(cmd.Context(), opts, args[0], func(what string, done, total uint64) {
				if what != doing {
					bar.end()
					bar, doing = newProgress(c.stderr, what), what
				}
				bar.set(done, total)
			})
			bar.end()
			if err != nil {
				return err
			}
			return c.print(asJSON, restored, func(w io.Writer) {
				fmt.Fprintf(w, "network id  %v\nlsn         %d\nepoch       %d\nblock       %d\nhead        %v\n",
					restored.Network, restored.LSN, restored.Epoch, restored.Block, restored.Head)
				if restored.Observer {
					fmt.Fprintln(w, "observer    the node does not vote until a reconfiguration makes it a member")
				}
			})
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	homeFlag(cmd, &dir)
	return cmd
}

// stoppedNode returns the options to open the home of a stopped node.
func (c console) stoppedNode(dir string) (node.Options, error) {
	settings, g, err := loadHome(home.Home(dir), c.getenv)
	if err != nil {
		return node.Options{}, err
	}
	logger, err := newLogger(c.stderr, settings.Log.Format, slog.LevelWarn.String())
	if err != nil {
		return node.Options{}, err
	}
	tuneCollector(settings, c.getenv)
	adoptLibraryLogs(logger, func(code exitCode) { os.Exit(int(code)) })
	return node.Options{Config: settings, Genesis: g, Home: home.Home(dir), Logger: logger, Fatal: die(logger)}, nil
}

// count draws the number of bytes of a command that does not know the total.
func (p *progress) count(bytes uint64) {
	now := time.Now()
	if p.w == nil || now.Sub(p.begin) < 2*time.Second || now.Sub(p.drawn) < 100*time.Millisecond {
		return
	}
	p.drawn, p.active = now, true
	fmt.Fprintf(p.w, "\r%s %d MiB", p.what, bytes>>20)
}
