package ledgercli

import (
	"context"
	"fmt"
	"io"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/spf13/pflag"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/ledger"
	"ledgerd/ledger/cheat"
	"ledgerd/ledger/fork"
	"ledgerd/node/home"
)

// devForkFlags name another chain that a development chain continues.
type devForkFlags struct {
	url   string
	block uint64
	given bool // block
	fee   *uint64

	chain *fork.Chain // set by start
}

func (f *devForkFlags) register(flags *pflag.FlagSet) {
	flags.StringVarP(&f.url, "fork-url", "f", "", "continue the chain of the node at `URL`")
	flags.Uint64Var(&f.block, "fork-block-number", 0, "continue that chain after block `N`, not after its newest one")
}

// check fills in what other flags mean for a fork. A new chain takes the other chain's id, as in
// Anvil.
func (f *devForkFlags) check(ctx context.Context, flags *pflag.FlagSet, h home.Home, chain *devChainFlags) (err error) {
	f.given = flags.Changed("fork-block-number")
	if f.url == "" {
		if f.given {
			return cli.Usagef("--fork-block-number needs --fork-url")
		}
		return nil
	}
	if flags.Changed("base-fee") {
		f.fee = &chain.baseFee
	}
	if flags.Changed("chain-id") || h != "" && h.Exists() {
		return nil
	}
	chain.chainID, err = fork.ChainID(ctx, f.url)
	return err
}

// start continues the other chain, unless the stored chain does so already.
func (f *devForkFlags) start(ctx context.Context, l *ledger.Ledger) error {
	f.chain = l.Fork()
	if f.url == "" {
		return nil
	}
	if f.chain != nil {
		if last := f.chain.Header().Number.Uint64(); f.given && last != f.block {
			return fmt.Errorf("%w: it continues another chain after block %d, not %d; use another --datadir", cli.ErrOtherChain, last, f.block)
		}
		return nil
	}
	if head := l.CurrentHeader().Number; head.Sign() > 0 {
		return fmt.Errorf("%w: it has %d blocks and continues no other chain; use another --datadir", cli.ErrOtherChain, head)
	}
	var block *uint64
	if f.given {
		block = &f.block
	}
	if err := l.StartFork(ctx, f.url, block); err != nil {
		return err
	}
	f.chain = l.Fork()
	if f.fee == nil {
		return nil
	}
	fee := hexutil.Big(*hexutil.MustDecodeBig(hexutil.EncodeUint64(*f.fee)))
	_, err := l.Cheat(ctx, &cheat.Command{Change: &cheat.Settings{BaseFee: &fee}})
	return err
}

// print writes what Anvil prints about a fork.
func (f *devForkFlags) print(w io.Writer) {
	if f.chain == nil {
		return
	}
	last := f.chain.Header()
	fmt.Fprintf(w, "Fork\n==================\nEndpoint:       %s\nBlock number:   %d\nBlock hash:     %v\nChain ID:       %d\n\n", f.chain.URL(), last.Number, last.Hash(), f.chain.ChainID())
}
