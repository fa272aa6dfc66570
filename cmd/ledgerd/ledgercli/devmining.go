package ledgercli

import (
	"cmp"
	"context"
	"strconv"
	"time"

	"github.com/spf13/pflag"

	"ledgerd/cmd/ledgerd/cli"
	devchain "ledgerd/ledger/dev"
	"ledgerd/ledger/dev/cheat"
	"ledgerd/rpc/dev"
)

// devMiningFlags say how a development chain makes blocks and answers in this run.
type devMiningFlags struct {
	manner, blockTime, order string
	never, mixed, noTip      bool

	want devchain.Mining // complete after check; Manner is "" if each client gets its own
}

func (f *devMiningFlags) register(flags *pflag.FlagSet) {
	flags.StringVar(&f.manner, "manner", "", "answer all clients as `PROGRAM` does, hardhat or anvil; a new chain gets its chain id and gas limit")
	flags.StringVarP(&f.blockTime, "block-time", "b", "", "make a block every `TIME`, such as 2, 0.5 or 500ms; transactions wait for it")
	flags.BoolVar(&f.mixed, "mixed-mining", false, "with --block-time: also make a block for each transaction at once")
	flags.BoolVar(&f.never, "no-mining", false, "make blocks only when a client asks")
	flags.StringVar(&f.order, "order", "fees", "order of waiting transactions: fees or fifo")
	flags.Uint64Var(&f.want.MaxTransactions, "max-transactions", 0, "most transactions in a block that is made at once; 0: no limit")
	flags.BoolVar(&f.want.ImpersonateAll, "auto-impersonate", false, "send transactions of every account without its key")
	flags.BoolVar(&f.noTip, "disable-min-priority-fee", false, "suggest no tip, instead of 1 gwei")
}

func (f *devMiningFlags) check() error {
	f.want.Manner, f.want.ByArrival = cheat.Manner(f.manner), f.order == "fifo"
	if f.blockTime != "" {
		text := f.blockTime
		if _, err := strconv.ParseFloat(text, 64); err == nil {
			text += "s"
		}
		every, err := time.ParseDuration(text)
		if err != nil || every < time.Millisecond {
			return cli.Usagef("--block-time %q: want seconds or a time such as 500ms, at least 1ms", f.blockTime)
		}
		f.want.Every = every.Truncate(time.Millisecond)
	}
	f.want.Automatic = !f.never && (f.want.Every == 0 || f.mixed)
	switch {
	case f.manner != "" && f.want.Manner != cheat.Anvil && f.want.Manner != cheat.Hardhat:
		return cli.Usagef("--manner %q: want hardhat or anvil", f.manner)
	case f.order != "fees" && f.order != "fifo":
		return cli.Usagef("--order %q: want fees or fifo", f.order)
	case f.never && f.want.Every > 0:
		return cli.Usagef("--no-mining and --block-time exclude each other")
	case f.mixed && f.want.Every == 0:
		return cli.Usagef("--mixed-mining needs --block-time")
	}
	return nil
}

func (f *devMiningFlags) settings() cheat.Settings {
	w := f.want
	return cheat.Settings{
		Automine: &w.Automatic, MineEvery: new(uint64(w.Every.Milliseconds())),
		ByArrival: &w.ByArrival, MaxTransactions: &w.MaxTransactions, ImpersonateAll: &w.ImpersonateAll,
	}
}

func (f *devMiningFlags) options() dev.Options {
	return dev.Options{Manner: f.want.Manner, Initial: f.settings(), NoTip: f.noTip}
}

// start gives the chain the settings of this run, unless it has them.
func (f *devMiningFlags) start(ctx context.Context, l *devchain.Chain) error {
	want, s := f.want, f.settings()
	if want.Manner = cmp.Or(want.Manner, l.Mining().Manner); want == l.Mining() {
		return nil
	}
	s.Manner = &want.Manner
	_, err := l.Cheat(ctx, &cheat.Command{Change: &s})
	return err
}
