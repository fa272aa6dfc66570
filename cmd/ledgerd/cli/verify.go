package cli

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"ledgerd/apps/kit/apply"
	"ledgerd/node/offline"
)

func (c Console) verify() *cobra.Command {
	var dir string
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "verify --home DIR",
		Short: "Replay a node's log from the beginning and compare the result",
		Long: `Replays the stored log of a stopped node from the genesis into new applications in a temporary directory (TMPDIR), and
compares the state hash of each application with the stored one. The state hash of the ledger is the hash of its
head, which covers the transactions, receipts and state of all blocks. If an application differs, the command names it, and
the first different block of the ledger, and exits with code 76.

It also checks every entry of the log against the digest of the previous entry, and executes imported blocks again.
Each comparison ends at the printed LSN, up to which the application has stored its state. After a crash, that can be far
before the end of the log, so start the node and stop it cleanly first.

After a restore or a trim, the log may lack its beginning. The command then executes all blocks of the ledger, checks each
state root, and compares the blocks with the remaining entries. It names the applications that it cannot replay.`,
		Example: "  ledgerd verify --home ./node",
		RunE: func(cmd *cobra.Command, _ []string) error {
			opts, err := c.stoppedNode(dir)
			if err != nil {
				return err
			}
			bar := NewProgress(c.Stderr, "")
			all, err := offline.Verify(cmd.Context(), opts, func(app string, done, total uint64) { bar.Stage("replaying "+app, done, total) })
			bar.End()
			if err != nil {
				return err
			}
			if err := c.Print(asJSON, all, func(w io.Writer) { printVerifications(w, all) }); err != nil {
				return err
			}
			var different []error
			for _, v := range all {
				switch {
				case v.Equal, v.Dropped:
				case v.Block != nil:
					different = append(different, fmt.Errorf("verify: application %s: %w at block %d", v.App, apply.ErrDivergence, v.FirstDifferent))
				default:
					different = append(different, fmt.Errorf("verify: application %s: %w at lsn %d or before", v.App, apply.ErrDivergence, v.LSN))
				}
			}
			return errors.Join(different...)
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	homeFlag(cmd, &dir)
	return cmd
}

func printVerifications(w io.Writer, all []offline.Verification) {
	for i, v := range all {
		if i > 0 {
			fmt.Fprintln(w)
		}
		fmt.Fprintf(w, "application  %s\nlsn          %d\n", v.App, v.LSN)
		if v.Block != nil {
			fmt.Fprintf(w, "block        %d\n", *v.Block)
		}
		if v.Dropped && v.FromBlocks {
			fmt.Fprintln(w, "not replayed: its old blocks are pruned (ledger.block_history); the state and the other blocks match their hashes")
			continue
		} else if v.Dropped {
			fmt.Fprintln(w, "not replayed: its payloads were dropped from the log (apps.retain, log.retain, or a restore)")
			continue
		}
		if v.FromBlocks {
			fmt.Fprintln(w, "source       all blocks, because the log lacks its beginning or old payloads")
		}
		fmt.Fprintf(w, "stored       %v\nreplayed     %v\n", v.Stored, v.Replayed)
		switch {
		case v.Equal:
			fmt.Fprintln(w, "equal")
		case v.Block != nil:
			fmt.Fprintf(w, "first different block: %d (lsn %d)\n", v.FirstDifferent, v.FirstDifferentLSN)
		default:
			fmt.Fprintln(w, "different")
		}
	}
}
