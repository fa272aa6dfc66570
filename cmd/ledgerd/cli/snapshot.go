package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/node"
	"ledgerd/node/backup"
	"ledgerd/node/home"
	"ledgerd/node/offline"
	"ledgerd/node/snapshot"
	"ledgerd/node/specs"
)

func (c Console) snapshot() *cobra.Command {
	return Group(&cobra.Command{
		Use:   "snapshot",
		Short: "Make a snapshot of a node, or restore a node from one",
		Long: `A snapshot is a file with all applications at one entry of the log. A new node can start from a snapshot instead of the
whole log. Of a ledger it has all blocks and the newest state. The new node computes the older states in the background.`,
		Example: `  ledgerd snapshot create --home ./node --out node.snapshot
  ledgerd snapshot restore --home ./other node.snapshot`,
	}, c.snapshotCreate(), c.snapshotRestore())
}

func (c Console) snapshotCreate() *cobra.Command {
	var out string
	var without []string
	var f RPCFlags
	cmd := &cobra.Command{
		Use:   "create (--home DIR | --rpc URL)",
		Short: "Make a snapshot of a running or stopped node",
		Long: `Writes a snapshot to a new file. The default is a file in the node's directory snapshots; there, only the newest
snapshot.keep (config.toml) snapshots remain. If a crash has left the applications of a stopped node behind the end of the
log, the command first plays the log to its end.

Only a file of --out has everything. A snapshot in the node's directory names the closed files with old blocks and messages,
and does not contain them (docs/history.md).

A running node makes the snapshot itself. With --rpc, the client needs the right log:admin, and for --out also access:admin,
*:admin and *:raw. For snapshots at intervals, set snapshot.every or backup.url.`,
		Example: `  ledgerd snapshot create --home ./node
  ledgerd snapshot create --rpc https://bank-a.example:8545 --token "$TOKEN" --out node.snapshot`,
	}
	f.Add(cmd)
	Printing(c, cmd, func(ctx context.Context, _ []string) (offline.Made, error) {
		bar := NewProgress(c.Stderr, "writing")
		defer bar.End()
		var own snapshot.Loader
		if !cmd.Flags().Changed("rpc") {
			if f.home == "" {
				return offline.Made{}, Usagef("--home or --rpc is missing; see `%s --help`", cmd.CommandPath())
			}
			opts, err := c.stoppedNode(f.home)
			if err != nil {
				return offline.Made{}, err
			}
			opts.Without = without
			made, err := offline.MakeSnapshot(ctx, opts, out, bar.count)
			if !errors.Is(err, home.ErrInUse) || strings.HasSuffix(opts.Config.RPC.Listen, ":0") || opts.Config.RPC.Listen == "" {
				return made, err
			}
			files := homeFiles{home: opts.Home, catalog: c.Program.Catalog(), find: func() (*backup.Backup, error) { return placeFlags{}.find(ctx, c, opts) }}
			defer files.close()
			own = files.load
		}
		if without != nil {
			return offline.Made{}, Usagef("--without needs a stopped node; a running node leaves out the applications that have failed")
		}
		if !cmd.Flags().Changed("timeout") {
			f.timeout = time.Hour // the node answers when the snapshot is made
		}
		return f.snapshot(ctx, c.Program.Catalog(), out, own, bar)
	}, func(w io.Writer, made offline.Made) {
		fmt.Fprintf(w, "file    %s\nlsn     %d\n", made.File, made.LSN)
		if made.Head != nil {
			fmt.Fprintf(w, "block   %d\nhead    %s\n", made.Block, made.Hash)
		}
		fmt.Fprintf(w, "bytes   %d\nsha256  %v\n", made.Size, made.SHA256)
	})
	cmd.Flags().StringVar(&out, "out", "", "`FILE` to write; default: a new one in the node's directory snapshots")
	cmd.Flags().StringSliceVar(&without, "without", nil, "leave out the application `NAME`, because it has failed")
	return cmd
}

// homeFiles reads closed files from the home of a running node, or from its backup. That needs no rights of a client.
type homeFiles struct {
	home    home.Home
	catalog specs.Catalog
	find    func() (*backup.Backup, error)
	place   *backup.Backup // place and failed are the results of find, after the first file that the disk has lacked
	failed  error
}

func (h *homeFiles) load(ctx context.Context, app string, f filestore.File) ([]byte, error) {
	data, err := os.ReadFile(filepath.Join(h.home.FilesDir(app), f.String()))
	if err == nil && h.catalog.VerifyFile(app, f.Name, data) == nil {
		return data, nil
	}
	if h.place == nil && h.failed == nil {
		h.place, h.failed = h.find()
	}
	if h.failed != nil {
		return nil, h.failed
	}
	return h.place.LoadFile(ctx, app, f.Name)
}

func (h *homeFiles) close() {
	if h.place != nil {
		_ = h.place.Close() // nothing was written
	}
}

// snapshot lets a running node make a snapshot, and copies it with its closed files to out, unless that is "". own is nil
// for a remote node, whose files are downloaded.
func (f *RPCFlags) snapshot(ctx context.Context, catalog specs.Catalog, out string, own snapshot.Loader, bar *Progress) (made offline.Made, err error) {
	client, err := f.dial()
	if err != nil {
		return made, err
	}
	if out != "" && !missing(out) {
		return made, fmt.Errorf("%s %w", out, snapshot.ErrExists)
	}
	s, err := client.Snapshot(ctx)
	if err != nil {
		return made, err
	}
	file := filepath.Join(home.Home(f.home).SnapshotsDir(), filepath.Base(s.File))
	made = offline.Made{File: cmp.Or(out, file), LSN: consensus.LSN(s.LSN), Size: int64(s.Size)}
	if copy(made.SHA256[:], s.SHA256); s.BlockNumber != nil && s.BlockHash != nil {
		made.Head = &offline.Head{Block: uint64(*s.BlockNumber), Hash: fmt.Sprintf("%#x", []byte(*s.BlockHash))}
	}
	if out == "" {
		return made, nil
	}
	remote := own == nil
	if remote {
		file = out + ".part"
		defer snapshot.Remove(file) //nolint:errcheck // its name says that it is of no use
		if err := home.WriteFileWith(file, 0o600, func(w io.Writer) error { return client.Download(ctx, s, w, bar.Set) }); err != nil {
			return made, err
		}
	}
	info, err := snapshot.BundleFile(ctx, file, out, remote, func(ctx context.Context, app string, closed filestore.File) ([]byte, error) {
		if !remote {
			if data, err := own(ctx, app, closed); err == nil {
				return data, nil
			}
		}
		data, err := client.ClosedFile(ctx, app, closed.Name) // the node fetches or repairs it
		return data, cmp.Or(err, catalog.VerifyFile(app, closed.Name, data))
	}, bar.count)
	made.Size, made.SHA256 = info.Size, info.SHA256
	return made, err
}

func (c Console) snapshotRestore() *cobra.Command {
	var trust bool
	cmd := Offline(c, &cobra.Command{
		Use:   "restore --home DIR FILE",
		Short: "Restore a node from a snapshot",
		Long: `Fills a home from a snapshot. The home must have a config.toml, a genesis.json and a node.key but no data, as after
` + "`ledgerd init`" + `. The command verifies the whole file before it uses it:

  - the checksum
  - the chain of the log's segments since the genesis, by the signatures of the administrators
  - the state of a ledger, by the state root of its head block
  - that the log and the applications match
  - that this node has made the file, or that one more member than may lie has signed the state of each application

A snapshot of a stopped node has only that node's signature, so the command asks the running members for theirs.

In a network with members, the restored node does not vote. It observes until a reconfiguration makes it a member. A node
that orders alone continues from the snapshot and lacks later entries.`,
		Example: "  ledgerd snapshot restore --home ./node /backup/node.snapshot",
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, opts node.Options, args []string) (offline.Restored, error) {
		if _, err := os.Stat(args[0]); err != nil {
			return offline.Restored{}, usageError{err}
		}
		bar := NewProgress(c.Stderr, "")
		defer bar.End()
		restored, err := offline.Restore(ctx, opts, args[0], trust, bar.Stage)
		if errors.Is(err, snapshot.ErrUnproven) {
			err = fmt.Errorf("%w; if you trust the file's maker, add --trust", err)
		}
		return restored, err
	}, func(w io.Writer, restored offline.Restored) {
		fmt.Fprintf(w, "network id  %v\nlsn         %d\nepoch       %d\n", restored.Network, restored.LSN, restored.Epoch)
		if restored.Head != nil {
			fmt.Fprintf(w, "block       %d\nhead        %s\n", restored.Block, restored.Hash)
		}
		if restored.MissingFiles > 0 {
			fmt.Fprintf(w, "incomplete  the node must still fetch %d closed files from its backup or from other nodes\n", restored.MissingFiles)
		}
		if restored.Observer {
			fmt.Fprintln(w, "observer    the node does not vote until a reconfiguration makes it a member")
		}
	})
	cmd.Flags().BoolVar(&trust, "trust", false, "use the file although too few members have signed its content")
	return cmd
}
