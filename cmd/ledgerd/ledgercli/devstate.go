package ledgercli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/spf13/pflag"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/ledger"
	"ledgerd/ledger/cheat"
	"ledgerd/node/home"
)

// devStateFlags name files with the accounts of a development chain: one to load at the start, one
// to write at the end. The format is Anvil's.
type devStateFlags struct {
	both, load, dump string
}

func (f *devStateFlags) register(flags *pflag.FlagSet) {
	flags.StringVar(&f.both, "state", "", "`FILE` for --load-state, if it exists, and --dump-state")
	flags.StringVar(&f.load, "load-state", "", "start with the accounts in `FILE`, a dump of this program or of Anvil")
	flags.StringVar(&f.dump, "dump-state", "", "write all accounts to `FILE` when the node stops")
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
	return nil
}

// stateFile returns the file that a flag means: Anvil takes a folder too.
func stateFile(name string) string {
	if info, err := os.Stat(name); err == nil && info.IsDir() {
		return filepath.Join(name, "state.json")
	}
	return name
}

// loadInto sets the accounts of the file.
func (f *devStateFlags) loadInto(ctx context.Context, l *ledger.Ledger) error {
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
	if err != nil {
		return fmt.Errorf("%s: %w", f.load, err)
	}
	for _, c := range s.Commands() {
		if _, err := l.Cheat(ctx, &c); err != nil {
			return fmt.Errorf("%s: %w", f.load, err)
		}
	}
	return nil
}

// dumpFrom writes the accounts to the file.
func (f *devStateFlags) dumpFrom(ctx context.Context, l *ledger.Ledger) error {
	if f.dump == "" {
		return nil
	}
	head := l.CurrentHeader()
	accounts, err := l.Accounts(ctx)
	if err != nil {
		return err
	}
	text, err := json.Marshal(cheat.NewState(head, accounts))
	if err != nil {
		return err
	}
	return home.WriteFile(stateFile(f.dump), text, 0o600)
}
