package ledgercli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/pflag"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus/wait"
	"ledgerd/ledger/dev"
	"ledgerd/ledger/dev/cheat"
	"ledgerd/node/home"
)

// devStateFlags name files with the accounts and blocks of a development chain: one to load at the start, one
// to write at the end. The format is Anvil's.
type devStateFlags struct {
	both, load, dump string
	seconds          uint32 // between two dumps; 0: only the one at the end
	loaded           bool   // the chain has the content of load, so a dump may replace that file
}

func (f *devStateFlags) register(flags *pflag.FlagSet) {
	flags.StringVar(&f.both, "state", "", "`FILE` for --load-state, if it exists, and --dump-state")
	flags.StringVar(&f.load, "load-state", "", "start with the accounts and blocks in `FILE`, a dump of this program or of Anvil")
	flags.StringVar(&f.dump, "dump-state", "", "write all accounts and blocks to `FILE` when the node stops")
	flags.Uint32VarP(&f.seconds, "state-interval", "s", 0, "also write that file every so many `SECONDS`")
}

// check fills in --state, and returns an error for flags that exclude each other.
func (f *devStateFlags) check(datadir string) error {
	if f.both != "" && (f.load != "" || f.dump != "") {
		return cli.Usagef("--state means both --load-state and --dump-state; omit them")
	}
	if datadir != "" && (f.both != "" || f.load != "") {
		return cli.Usagef("--datadir keeps the whole chain; omit --state and --load-state")
	}
	if f.both != "" {
		f.load, f.dump = f.both, f.both
	}
	if f.seconds > 0 && f.dump == "" {
		return cli.Usagef("--state-interval needs --state or --dump-state")
	}
	if _, err := os.Stat(filepath.Dir(f.dump)); err != nil {
		return cli.Usagef("the state cannot be written to %s: %w", f.dump, err)
	}
	return nil
}

// stateFile returns the file that a flag means: Anvil takes a directory too.
func stateFile(name string) string {
	if info, err := os.Stat(name); err == nil && info.IsDir() {
		return filepath.Join(name, "state.json")
	}
	return name
}

// loadInto loads the file.
func (f *devStateFlags) loadInto(ctx context.Context, l *dev.Chain) error {
	if f.load == "" {
		return nil
	}
	raw, err := os.ReadFile(stateFile(f.load))
	if errors.Is(err, fs.ErrNotExist) && f.both != "" {
		return nil // the first run
	}
	if err != nil {
		return err
	}
	s, err := cheat.ParseState(raw)
	if err == nil {
		err = l.LoadState(ctx, s)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", f.load, err)
	}
	return nil
}

// dumpOften writes the file at the interval, until ctx ends.
func (f *devStateFlags) dumpOften(ctx context.Context, l *dev.Chain, logger *slog.Logger) {
	for range wait.Ticks(ctx, time.Duration(f.seconds)*time.Second) {
		if err := f.dumpFrom(ctx, l); err != nil && ctx.Err() == nil {
			logger.Warn("state file was not written", "err", err)
		}
	}
}

// dumpFrom writes the file.
func (f *devStateFlags) dumpFrom(ctx context.Context, l *dev.Chain) error {
	if f.dump == "" || !f.loaded {
		return nil
	}
	s, err := l.DumpState(ctx)
	if err != nil {
		return err
	}
	text, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return home.WriteFile(stateFile(f.dump), text, 0o600)
}
