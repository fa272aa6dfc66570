package logserver

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/network"
	"ledgerd/consensus/store"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/node/request"
	"ledgerd/node/specs"
)

// unusedKey is the file of a key that has no store yet, and so has never voted.
func unusedKey(h home.Home) string { return h.ServerKey() + ".unused" }

// Init makes the home of a log server, and returns self with the server's key. It may be repeated:
// it keeps an existing key and config.toml, and makes a new key if the data directory is gone. With a
// nil genesis it makes no store, because a genesis that names the server needs the key first.
//
// Errors: home.ErrExists for the home of a node; consensus.ErrNotMember for an incomplete data
// directory; consensus.ErrWrongNetwork if the home has another genesis; home.ErrInUse.
func Init(ctx context.Context, h home.Home, self network.Member, settings *config.Config, g *network.Genesis) (network.Member, error) {
	if exists(h.NodeKey()) {
		return self, fmt.Errorf("%s %w", h, home.ErrExists)
	}
	lock, err := h.Make()
	if err != nil {
		return self, err
	}
	defer lock.Close()
	if text, err := os.ReadFile(h.Genesis()); err == nil && g != nil && string(text) != string(g.Text) {
		return self, fmt.Errorf("%w: %s has another genesis", consensus.ErrWrongNetwork, h)
	}
	key, err := readOrMakeKey(h, self.Name)
	if err != nil {
		return self, err
	}
	self.NodeKey = network.HexKey(key.Public().(ed25519.PublicKey))
	if !exists(h.Config()) {
		if err := home.WriteFile(h.Config(), settings.TOML(), 0o644); err != nil {
			return self, err
		}
	}
	if err := home.WriteFile(h.Card(), []byte(request.FormatMember(specs.Catalog{}, self)+"\n"), 0o644); err != nil || g == nil {
		return self, err
	}
	if !exists(h.ServerKey()) {
		if err := bind(ctx, h, g, key); err != nil {
			return self, err
		}
	}
	return self, home.WriteFile(h.Genesis(), g.Text, 0o644)
}

func readOrMakeKey(h home.Home, name string) (ed25519.PrivateKey, error) {
	switch {
	case exists(h.ServerKey()) && exists(h.LogDir()):
		return home.ReadKey(h.ServerKey())
	case exists(h.ServerKey()), exists(h.LogDir()) && !exists(unusedKey(h)):
		return nil, lost(h, name, incomplete{fmt.Errorf("%s is incomplete", h.DataDir())})
	case exists(unusedKey(h)):
		return home.ReadKey(unusedKey(h))
	}
	if err := h.MakeDataDir(); err != nil {
		return nil, err
	}
	return home.NewKey(unusedKey(h))
}

// bind makes the store of an unused key, and then puts the key to use (invariant 1).
func bind(ctx context.Context, h home.Home, g *network.Genesis, key ed25519.PrivateKey) error {
	if err := os.RemoveAll(h.LogDir()); err != nil { // left by an interrupted call
		return err
	}
	opts := storeOptions(h, g)
	opts.OnFatal = func(error) {} // the write returns the error
	if err := createDisk(ctx, opts, key.Public().(ed25519.PublicKey)); err != nil {
		return err
	}
	if err := os.Rename(unusedKey(h), h.ServerKey()); err != nil {
		return err
	}
	return disk.SyncDir(vfs.Default, h.DataDir())
}

func storeOptions(h home.Home, g *network.Genesis) store.Options {
	return store.Options{Dir: h.LogDir(), NetworkID: g.ID, Genesis: g.Spec(), Window: 1, Small: true} // it has no entries
}

// incomplete is the consensus.ErrNotMember of a data directory.
type incomplete struct{ error }

func (incomplete) Is(target error) bool { return target == consensus.ErrNotMember }

// lost adds the remedy to the reason why a server's data cannot be used.
func lost(h home.Home, name string, reason error) error {
	return fmt.Errorf("log server %s must not vote, because it may have forgotten its votes: %w; to make it another server, move %s away, "+
		"run `ledgerd logserver init --home %s`, start it, and give the new card to `ledgerd log reconfigure --replace`; "+
		"keep the old directory while the log does not order, because it may have the only copies of writes", name, reason, h.DataDir(), h)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, fs.ErrNotExist)
}
