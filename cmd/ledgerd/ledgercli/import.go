package ledgercli

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus/view"
	"ledgerd/ledger"
	"ledgerd/node"
)

func (c commands) importChain() *cobra.Command {
	return cli.Offline(c.Console, &cobra.Command{
		Use:   "import --home DIR FILE",
		Short: "Import the blocks of another chain, to serve them",
		Long: `Adds the blocks of FILE, which is in the format of geth's export, to the chain in DIR. First make DIR with
` + "`ledgerd init --genesis`" + ` and the genesis file of that chain. The command executes and verifies each block under its own
rules, from proof of work to Osaka, but does not check proofs of work and signatures of blocks. It skips blocks that it
already has. After a bad block, it keeps the blocks before it.

Then ` + "`ledgerd start`" + ` serves the chain. Its last block is latest, safe and finalized. The node cannot include new
transactions.`,
		Example: `  ledgerd init --home ./copy --genesis genesis.json
  ledgerd import --home ./copy chain.rlp
  ledgerd start --home ./copy`,
		Args: cobra.ExactArgs(1),
	}, func(ctx context.Context, opts node.Options, args []string) (done ledger.Imported, err error) {
		bar := cli.NewProgress(c.Stderr, "importing")
		defer bar.End()
		err = node.WithApp(ctx, opts, ledger.App, func(app view.App) (err error) {
			done, err = ledger.Of(app).ImportFile(ctx, args[0], bar.Set)
			return err
		})
		if errors.Is(err, ledger.ErrNotImported) {
			err = fmt.Errorf("%s: %w; `ledgerd init --genesis` makes a home for the chain of another network", opts.Home, ledger.ErrNotImported)
		}
		return done, err
	}, func(w io.Writer, done ledger.Imported) {
		fmt.Fprintf(w, "blocks  %d\nblock   %d\nhead    %v\n", done.Blocks, done.Block, done.Head)
	})
}
