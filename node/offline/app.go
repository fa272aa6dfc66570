package offline

import (
	"context"
	"errors"
	"fmt"
	"os"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/node"
	"ledgerd/node/home"
)

// A State is the state of an essential application, in a home that a command has locked.
type State struct {
	App  apps.App
	home *lockedHome
}

// WithApp calls use with the state of an essential application of a stopped node. It does not open
// the log. Errors: as of node.Open and of use.
func WithApp(opts node.Options, name string, use func(State) error) error {
	if !opts.Genesis.Spec().Runs(name) {
		return fmt.Errorf("%w: the genesis does not have application %s", consensus.ErrInvalid, name)
	}
	if _, err := opts.Program.Catalog().Runs(opts.Genesis.Spec(), name); err != nil {
		return err
	}
	return withHome(opts, func(h *lockedHome) error {
		app, err := h.OpenApp(name)
		if err != nil {
			return err
		}
		return use(State{app, h})
	})
}

// Unused returns a home.ErrExists if the log has entries.
func (s State) Unused(ctx context.Context) error { return s.home.Installer().UnusedLog(ctx) }

// SetGenesis makes the home belong to another network with the same members, as if node.Prepare had
// made it. It deletes the log, which must be Unused. After an error or a crash it can be repeated.
func (s State) SetGenesis(ctx context.Context, text []byte) error {
	g, err := network.Parse(text)
	if err != nil {
		return err
	}
	h := s.home.Options.Home
	if err := os.RemoveAll(h.LogDir()); err != nil {
		return err
	}
	if err := node.Prepare(ctx, s.home.Options.Program, h, g); err != nil && !errors.Is(err, consensus.ErrNotMember) { // an observer
		return err
	}
	return home.WriteFile(h.Genesis(), g.Text, 0o644)
}
