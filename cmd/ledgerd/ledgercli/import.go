package ledgercli

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/ledger"
	"ledgerd/node"
	"ledgerd/node/offline"
)

func (c commands) importChain() *cobra.Command {
	var move ledger.Move
	cmd := cli.Offline(c.Console, &cobra.Command{
		Use:   "import --home DIR [--state DUMP] FILE",
		Short: "Import the chain of geth, Besu or GoQuorum, which the log then continues",
		Long: `Adds the blocks of FILE to the chain in DIR. First make DIR with ` + "`ledgerd init --genesis`" + ` and the genesis file of that chain.
FILE is from "geth export" or "besu blocks export", with or without gzip. The command executes each block under its own rules, and
verifies the seals of Clique, IBFT and QBFT. It does not check proofs of work.

With --state, it executes nothing: the state comes from "geth dump", and must have the root in the last block of FILE. That file then
needs only the last 256 blocks, or the JSON of the last one. The network will not have the old transactions.

The command writes the last block's hash into DIR/genesis.json, which changes the network id. So only nodes with the same chain can
form a network. If genesis.json names a last block that DIR lacks, FILE must have that block.

Until the node first starts, a second import can add newer blocks. After an error in a file, DIR is as before. After an
interruption, the node refuses to start, and the same command goes on. docs/migration.md has the steps of a move.`,
		Example: `  ledgerd init --home ./node --genesis genesis.json
  ledgerd import --home ./node chain.rlp
  ledgerd start --home ./node`,
		Args: cobra.ExactArgs(1),
	}, func(ctx context.Context, opts node.Options, args []string) (done ledger.Imported, err error) {
		bar := cli.NewProgress(c.Stderr, "")
		defer bar.End()
		err = offline.WithApp(opts, ledger.App, func(n offline.State) (err error) {
			move.Blocks, move.Progress = args[0], bar.Stage
			move.SetGenesis = func(text []byte) error { return n.SetGenesis(ctx, text) }
			move.Unused = func() error {
				if err := n.Unused(ctx); err != nil {
					return fmt.Errorf("the node has run, so begin again, as in docs/migration.md: %w", err)
				}
				return nil
			}
			done, err = ledger.Of(n.App).ImportFiles(ctx, move)
			return err
		})
		return done, err
	}, func(w io.Writer, done ledger.Imported) {
		fmt.Fprintf(w, "blocks      %d\nblock       %d\nhead        %v\nnetwork id  %v\n", done.Blocks, done.Block, done.Head, done.Network)
	})
	cmd.Flags().StringVar(&move.State, "state", "", "file with a `DUMP` of the state after the last block")
	return cmd
}
