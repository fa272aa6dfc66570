package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/node"
	"ledgerd/node/backup"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/node/request"
	"ledgerd/node/tiering"
)

func (c Console) backup() *cobra.Command {
	return Group(&cobra.Command{
		Use:   "backup",
		Short: "Verify or export a backup, make its key, or set its retention",
		Long: `A node with backup.url in its config.toml copies its log and snapshots continuously to a directory or a bucket of S3.
` + "`ledgerd restore`" + ` brings back any position of it. docs/backup.md is the guide.`,
		Example: `  ledgerd backup key ./node/backup.key
  ledgerd backup verify --home ./node`,
	}, c.backupExport(), c.backupKey(), c.backupRetention(), c.backupVerify())
}

func (c Console) backupKey() *cobra.Command {
	var opts backup.KeyOptions
	var public string
	cmd := &cobra.Command{
		Use:   "key FILE",
		Short: "Make or rotate the key that encrypts a backup",
		Long: `Writes a new post-quantum identity of age to FILE, for backup.key in config.toml. Nodes that share a place need the same
file. No restore works without the newest file, or the key of one of its offline recipients.

With --rotate, FILE keeps its earlier keys for the old objects. A running node uses the new key from its next object on.

An offline recipient is a key that no node has. Make it with --public, and give that file to --recipient. It then opens the
whole backup, including the objects from before, and those after later rotations.`,
		Example: `  ledgerd backup key ./node/backup.key
  ledgerd backup key offline.key --public offline.pub
  ledgerd backup key ./node/backup.key --rotate --recipient offline.pub`,
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			if public != "" && !missing(public) {
				return fmt.Errorf("%w %s: the file exists", home.ErrCannotCreate, public)
			}
			opts.Recipients = slices.DeleteFunc(opts.Recipients, func(file string) bool { return file == "none" })
			line, err := backup.NewKey(args[0], opts)
			if err == nil && opts.Rotate {
				fmt.Fprintf(c.Stderr, "save the new %s, because its earlier copies open no new object\n", args[0])
			}
			if err != nil || public == "" {
				return err
			}
			return writeNew(public, line)
		},
	}
	cmd.Flags().BoolVar(&opts.Rotate, "rotate", false, "add the new key to an existing file")
	cmd.Flags().StringArrayVar(&opts.Recipients, "recipient", nil, "`FILE` with the public key of an offline recipient, or none; replaces the earlier ones; may be repeated")
	cmd.Flags().StringVar(&public, "public", "", "also write the public key to this new `FILE`")
	return cmd
}

func (c Console) backupExport() *cobra.Command {
	var f placeFlags
	var file, out string
	var recipients []string
	cmd := &cobra.Command{
		Use:   "export --home DIR --request FILE --recipient FILE --out DIR",
		Short: "Copy what a restore needs for other organisations, without the backup's key",
		Long: `Writes one snapshot with its closed files, and the entries from there to the position of a recovery, to a new directory. Only the recipients can
read it. Each of them takes a copy of the directory for --from of ` + "`ledgerd restore`" + `, which verifies it like any backup.
The command needs space for one snapshot in TMPDIR.

` + placeHelp,
		Example: "  ledgerd backup export --home ./node --request recovery.json --recipient bank-b.pub --out export",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if file == "" || out == "" || recipients == nil {
				return Usagef("--request, --recipient or --out is missing; see `%s --help`", cmd.CommandPath())
			}
			return c.runBackupExport(cmd.Context(), f, file, out, recipients)
		},
	}
	cmd.Flags().StringVar(&file, "request", "", "`FILE` with the recovery of \"ledgerd restore --out\" (required)")
	cmd.Flags().StringArrayVar(&recipients, "recipient", nil, "`FILE` of \"ledgerd backup key --public\"; may be repeated (required)")
	cmd.Flags().StringVar(&out, "out", "", "new `DIR` to write (required)")
	f.add(cmd)
	homeFlag(cmd, &f.dir)
	return cmd
}

func (c Console) runBackupExport(ctx context.Context, f placeFlags, file, out string, recipients []string) error {
	asked, err := readAs("recovery", file, request.DecodeRecovery)
	if err != nil {
		return err
	}
	opts, err := c.LoadHome(home.Home(f.dir))
	if err != nil {
		return err
	}
	b, err := f.find(ctx, c, opts)
	if err != nil {
		return err
	}
	defer b.Close()
	b.Skipped = c.goingAround
	p, err := b.Before(ctx, asked.Recovery)
	if err != nil {
		return err
	}
	bar := NewProgress(c.Stderr, "exporting")
	defer bar.End()
	return p.Export(ctx, out, recipients, bar.Set)
}

func (c Console) goingAround(err error) {
	fmt.Fprintf(c.Stderr, "going around a bad object: %s\n", Printable(err.Error()))
}

func (c Console) backupRetention() *cobra.Command {
	var f placeFlags
	var set bool
	cmd := &cobra.Command{
		Use:   "retention --home DIR",
		Short: "Show or shorten what a backup keeps",
		Long: `Prints the retention that is stored in the backup. Each node that writes the backup raises it to its own settings
backup.retain, backup.keep and backup.add_only, and no node lowers it. To lower it, change the settings of all these nodes,
restart them, and run the command with --set. The nodes then delete the objects that the new retention does not need.`,
		Example: "  ledgerd backup retention --home ./node --set",
		RunE:    func(cmd *cobra.Command, _ []string) error { return c.runBackupRetention(cmd.Context(), f, set) },
	}
	cmd.Flags().BoolVar(&set, "set", false, "replace the backup's retention by the settings of the home")
	homeFlag(cmd, &f.dir)
	return cmd
}

func (c Console) runBackupRetention(ctx context.Context, f placeFlags, set bool) error {
	opts, err := c.LoadHome(home.Home(f.dir))
	if err != nil {
		return err
	} else if opts.Config.Backup.URL == "" {
		return Usagef("the home has no backup.url")
	}
	b, err := f.find(ctx, c, opts)
	if err != nil {
		return err
	}
	defer b.Close()
	if set {
		if key, err := home.ReadKey(opts.Home.NodeKey()); err != nil {
			return err
		} else if err := b.SetRetention(ctx, key, backup.RetentionOf(opts.Config.Backup)); err != nil {
			return err
		}
	}
	r, names, err := b.Retention(ctx)
	if names != nil {
		fmt.Fprintln(c.Stdout, r)
	} else if err == nil {
		fmt.Fprintln(c.Stdout, "none is stored, so each node follows its own settings")
	}
	return err
}

// placeFlags say where a backup is. They override the settings of a home.
type placeFlags struct{ dir, url, key, network, credentials string }

func (f *placeFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&f.url, "from", "", "`URL` of the backup: a directory, or http(s)://HOST[:PORT]/BUCKET[/PREFIX]; default: backup.url of the home")
	flags.StringVar(&f.key, "backup-key", "", "`FILE` with the key of an encrypted backup, or of its offline recipient; default: backup.key of the home")
	flags.StringVar(&f.credentials, "credentials", "", "`SOURCE` of a bucket's keys, in place of the home's: environment, profile or role")
	flags.StringVar(&f.network, "network", "", "beginning of the network's `ID`, if there is no home and the place has several networks")
}

// placeHelp describes the credentials of placeFlags.
const placeHelp = `The credentials of a bucket come from --credentials, from the home's [[host]], or else from the variables AWS_ACCESS_KEY_ID,
AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN. Without a home, AWS_REGION is the bucket's region.`

// find opens the backup of a home. If opts has no home, it opens the backup that the flags name.
func (f placeFlags) find(ctx context.Context, c Console, opts node.Options) (_ *backup.Backup, err error) {
	place := backup.Place{Region: c.Getenv("AWS_REGION"), Login: func(string) (engine.Login, error) { return engine.Login{}, nil }}
	if opts.Genesis != nil {
		place, f.network = backup.PlaceOf(opts.Config), opts.Genesis.ID.String()
	}
	if f.url != "" && !strings.Contains(f.url, "://") {
		if f.url, err = filepath.Abs(f.url); err != nil {
			return nil, err
		}
	}
	place.URL, place.KeyFile = cmp.Or(f.url, place.URL), cmp.Or(f.key, place.KeyFile)
	if place.URL == "" {
		return nil, Usagef("name the backup with --from, or with --home and its backup.url")
	} else if err := config.CheckBackupURL(place.URL); err != nil {
		return nil, Usagef("--from: %w", err)
	}
	ofHome := place.Login
	place.Login = func(address string) (engine.Login, error) {
		login, err := ofHome(address)
		source := f.credentials
		if source+login.User+login.Credentials == "" && c.Getenv("AWS_ACCESS_KEY_ID") != "" {
			source = "environment"
		}
		if source != "" && (err == nil || errors.Is(err, consensus.ErrNoLogin)) {
			login.Credentials, err = source, nil
		}
		return login, err
	}
	b, err := backup.Find(ctx, place, strings.TrimPrefix(f.network, "0x"))
	if err == nil {
		b.Catalog = c.Program.Catalog()
	}
	return b, err
}

// backupVerifyFlags are the flags of `ledgerd backup verify`.
type backupVerifyFlags struct {
	placeFlags
	json            bool
	receipt, policy string
	verifyReceipt   func(cmd *cobra.Command, receipt, policy string) (consensus.LSN, consensus.Digest, error)
}

func (c Console) backupVerify() *cobra.Command {
	var f backupVerifyFlags
	cmd := &cobra.Command{
		Use:   "verify (--home DIR | --from URL)",
		Short: "Check the digests and signatures of a backup",
		Long: `Reads the whole backup, and prints the positions that a restore can reach. It needs no node and changes nothing. It checks:

  - that a member or an observer has signed each object under its name
  - that the administrators have signed each segment since the genesis
  - that the digests of the entries form a chain without gaps, and that authors have signed their records
  - the checksum of each snapshot, and that enough members have signed its states
  - each closed file of old blocks or messages, and that none is missing which a snapshot names, or the node of --home has stored

It names each missing, damaged or foreign object, and then exits with code 65. It needs space for one snapshot in TMPDIR.

` + placeHelp,
		Example: `  ledgerd backup verify --home ./node
  ledgerd backup verify --from /mnt/backup --backup-key backup.key`,
		RunE: func(cmd *cobra.Command, _ []string) error { return c.runBackupVerify(cmd, f) },
	}
	cmd.Flags().StringVar(&f.dir, "home", "", "home `DIR` of a node with the backup's settings; the node may run")
	cmd.Flags().BoolVar(&f.json, "json", false, "print JSON")
	f.add(cmd)
	if i := slices.IndexFunc(c.Extensions, func(e Extension) bool { return e.Receipt != nil }); i >= 0 {
		f.verifyReceipt = c.Extensions[i].Receipt
		cmd.Flags().StringVar(&f.receipt, "receipt", "", "also check that the backup's entries lead to the receipt in this `FILE`; reads them a second time")
		cmd.Flags().StringVar(&f.policy, "policy", "", "`FILE` with the policy for --receipt")
		cmd.Example += "\n  ledgerd backup verify --from /mnt/backup --receipt contract.tlog-proof --policy consortium.policy"
	}
	return cmd
}

func (c Console) runBackupVerify(cmd *cobra.Command, f backupVerifyFlags) (err error) {
	ctx := cmd.Context()
	var lsn consensus.LSN
	var digest consensus.Digest
	withReceipt := cmd.Flags().Changed("receipt")
	if withReceipt {
		if lsn, digest, err = f.verifyReceipt(cmd, f.receipt, f.policy); err != nil {
			return err
		}
	} else if f.policy != "" {
		return Usagef("--policy needs --receipt")
	}
	var opts node.Options
	if f.dir != "" {
		if opts, err = c.LoadHome(home.Home(f.dir)); err != nil {
			return err
		}
	}
	b, err := f.find(ctx, c, opts)
	if err != nil {
		return err
	}
	defer b.Close()
	if f.dir != "" {
		if b.Expected, err = tiering.Stored(opts.Home, b.Catalog, b.URL()); err != nil {
			return err
		}
	}
	bar := NewProgress(c.Stderr, "verifying")
	var r struct {
		backup.Report
		Proven *backup.Proven `json:"proven,omitempty"`
	}
	r.Report, err = b.Verify(ctx, bar.Set)
	if bar.End(); err != nil {
		return err
	}
	if len(r.Problems) > 0 {
		return errors.Join(r.Problems...)
	}
	if withReceipt {
		if r.Proven, err = b.Prove(ctx, lsn, digest); err != nil {
			return fmt.Errorf("the receipt is valid, but does not prove this backup: %w", err)
		}
	}
	return c.Print(f.json, r, func(w io.Writer) {
		fmt.Fprintf(w, "network     %v\nverified    %d snapshots, %d chunks of entries\n", r.Network, r.Snapshots, r.Chunks)
		if r.Files > 0 {
			fmt.Fprintf(w, "history     %d closed files\n", r.Files)
		}
		if r.Pruned > 0 {
			fmt.Fprintf(w, "incomplete  the backup lacks %d closed files from before its node's window\n", r.Pruned)
		}
		for _, s := range r.Timelines {
			fmt.Fprintf(w, "timeline %-2d from lsn %d (%s) to lsn %d (%s)\n", s.Timeline, s.From.LSN, s.From.Time(), s.To.LSN, s.To.Time())
		}
		if p := r.Proven; p != nil {
			fmt.Fprintf(w, "receipt     proves the entries from lsn %d to lsn %d of timeline %d; it does not cover later entries or snapshots\n", p.From, p.To, p.Timeline)
		}
	})
}
