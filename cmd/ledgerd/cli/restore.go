package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"ledgerd/consensus"
	"ledgerd/node"
	"ledgerd/node/backup"
	"ledgerd/node/home"
	"ledgerd/node/offline"
	"ledgerd/node/request"
	"ledgerd/node/specs"
)

// restoreFlags are the flags of `ledgerd restore`.
type restoreFlags struct {
	placeFlags
	reconfigure     reconfigureFlags // the next segment, and the signatures
	until, recovery string
	timeline        *uint64 // nil: the newest
	copy, follow    bool
	json            bool
}

func (c Console) restore() *cobra.Command {
	f := restoreFlags{reconfigure: reconfigureFlags{catalog: c.Program.Catalog()}}
	var timeline uint64
	cmd := &cobra.Command{
		Use:   "restore --home DIR",
		Short: "Restore a network, a node or a copy from a backup",
		Long: `Fills a home without data from a backup, and prints the state hash of each application. All applications stand at one
position: the last end of a group at or before --until. The command verifies all that it reads, and overwrites nothing.
It goes around a damaged object if other objects have the same data, and refuses a position that it cannot reach.

To restore the whole network, stop all nodes. Run the command with --key at one member. It signs a recovery that abandons
the later entries, and stores it in the backup, or in a file of the home if the backup is read-only. Run it with the
printed --recovery at each other member. Then start them all.
If the administrators sign elsewhere, write the recovery with --out, sign it with ` + "`ledgerd keys sign`" + `, and pass --request
and --sig in place of --key. Do that at every member that has a backup of its own, before you start one. The signers are
the administrators at the restored position. The next segment has the newest members, engine, administrators and
organisations of the backup, unless the flags change them as in ` + "`ledgerd log reconfigure`" + `.

--follow fills one node of a network that goes on. --copy makes a node that serves reads, and never contacts the network
or the backup; its home need not exist.

` + placeHelp,
		Example: `  ledgerd restore --home ./node0 --until 2030-01-31T12:00:00Z --key admin.key
  ledgerd restore --home ./node1 --recovery 5be1c0de12345678
  ledgerd restore --home ./look --copy --from /mnt/backup --until 1041`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed("timeline") {
				f.timeline = &timeline
			}
			if err := f.check(cmd); err != nil {
				return err
			}
			return c.runRestore(cmd.Context(), f)
		},
	}
	flags, next := cmd.Flags(), &f.reconfigure
	flags.StringVar(&f.until, "until", "", "the last `POSITION` to restore: an LSN, or a time of the log such as 2030-01-31T12:00:00Z; default: the end of the backup")
	flags.Uint64Var(&timeline, "timeline", 0, "restore a history that an earlier restore has abandoned, by its `NUMBER` in \"ledgerd backup verify\"; default: the newest")
	flags.StringArrayVar(&next.keys, "key", nil, "`FILE` with an administrator's key, which signs the recovery; may be repeated")
	flags.StringVar(&next.out, "out", "", "restore nothing, and write the recovery to this `FILE`; administrators sign it")
	flags.StringVar(&next.file, "request", "", "`FILE` with the recovery of --out")
	flags.StringArrayVar(&next.signatures, "sig", nil, "`FILE` with a signature over --request; may be repeated")
	flags.StringVar(&f.recovery, "recovery", "", "`ID` or file of the recovery, as the restore of the first member has printed it")
	flags.BoolVar(&f.follow, "follow", false, "begin no segment: the node follows its network, or waits for \"ledgerd log recover\"")
	flags.BoolVar(&f.copy, "copy", false, "make a copy to look at")
	next.addSegment(cmd)
	flags.BoolVar(&f.json, "json", false, "print JSON")
	f.add(cmd)
	homeFlag(cmd, &f.dir)
	return cmd
}

// check returns an error unless the flags ask for one thing.
func (f restoreFlags) check(cmd *cobra.Command) error {
	given := func(names ...string) []string {
		return slices.DeleteFunc(names, func(name string) bool { return !cmd.Flags().Changed(name) })
	}
	modes := given("request", "recovery", "out", "follow", "copy")
	if len(modes) == 0 || modes[0] != "request" { // --key may add a signature to --request
		modes = append(modes, given("key")...)
	}
	if len(modes) != 1 {
		return Usagef("want one of --key, --out, --request, --recovery, --follow and --copy; see `%s --help`", cmd.CommandPath())
	}
	unfit := given(slices.Concat(segmentFlags, []string{"sig", "until", "timeline"})...)
	fit := map[string][]string{"key": unfit, "out": unfit, "copy": {"until", "timeline"}, "request": {"sig"}}[modes[0]]
	for _, name := range unfit {
		if !slices.Contains(fit, name) || name == "sig" && modes[0] != "request" {
			return Usagef("--%s does not go with --%s; see `%s --help`", name, modes[0], cmd.CommandPath())
		}
	}
	return nil
}

// restored is the result of `ledgerd restore`.
type restored struct {
	backup.Position
	Recovery string             `json:"recovery,omitempty"` // the ID or the file for --recovery
	File     string             `json:"file,omitempty"`     // of --out
	Apps     []offline.AppState `json:"apps,omitempty"`

	lines []request.Line
}

func (r *restored) add(about, format string, args ...any) {
	r.lines = append(r.lines, request.Line{About: about, Text: fmt.Sprintf(format, args...)})
}

func (c Console) runRestore(ctx context.Context, f restoreFlags) (err error) {
	var opts node.Options
	if !f.copy || home.Home(f.dir).Exists() {
		if opts, err = c.stoppedNode(f.dir); errors.Is(err, home.ErrNotHome) {
			return Usagef("%s %w; a restore needs the node's keys, config.toml and genesis.json there (docs/backup.md), and only --copy makes a new home", f.dir, home.ErrNotHome)
		} else if err != nil {
			return err
		}
	}
	b, err := f.find(ctx, c, opts)
	if err != nil {
		return err
	}
	defer b.Close()
	b.Skipped = c.goingAround
	p, signed, loss, err := f.plan(ctx, b)
	if err != nil {
		return err
	}
	r := restored{Position: p.Position}
	r.add("position", "lsn %d, %s", p.LSN, p.Time())
	var asked request.AskedRecovery
	if signed != nil {
		asked = request.AskedRecovery{Recovery: signed.Recovery, Last: p.Segments[len(p.Segments)-1].Spec, Loss: loss}
		r.lines = append(r.lines, request.DescribeRecovery(c.Program.Catalog(), asked, time.Now())...)
		// Without a readable newest timeline, there is nothing to compare.
		if t, err := b.Timeline(ctx, f.timeline); err == nil {
			undone := asked.Undone(specs.Last(t))
			defer printLines(c.Stderr, undone) // last, and also with --json
		}
	}
	if r.File = f.reconfigure.out; r.File != "" {
		err = writeNew(r.File, request.EncodeRecovery(asked))
		r.add("sign it", "ledgerd keys sign %s --key KEY", r.File)
		r.add("then", "ledgerd restore --home %s --request %s --sig SIGNATURE", f.dir, r.File)
	} else {
		if opts.Genesis == nil {
			if opts, err = c.homeForCopy(f.dir, b, p); err != nil {
				return err
			}
		}
		if signed != nil { // the other lines come only after the restore
			printLines(c.Stderr, request.AfterRecovery(c.Program.Catalog(), signed.Spec))
		}
		err = c.fill(ctx, opts, p, offline.RestoreOptions{Recovery: signed, Copy: f.copy}, &r)
	}
	if err != nil {
		return err
	}
	return c.Print(f.json, r, func(w io.Writer) { printLines(w, r.lines) })
}

// recoveryIDDigits is the length of an ID for --recovery.
const recoveryIDDigits = 16

// recoverySuffix ends the name of a file for --recovery, which has an encoded consensus.SegmentEnd.
const recoverySuffix = ".recovery"

func (c Console) fill(ctx context.Context, opts node.Options, p backup.Point, how offline.RestoreOptions, r *restored) (err error) {
	if how.Recovery != nil {
		r.Recovery = how.Recovery.Hash().String()[:recoveryIDDigits]
		fmt.Fprintf(c.Stderr, "the ID of the recovery is %s\n", r.Recovery) // the replay may fail after it is stored
		how.Unpublished = func(why error) error {
			r.Recovery = opts.Home.File(r.Recovery + recoverySuffix)
			fmt.Fprintf(c.Stderr, "the backup does not accept the recovery: %v\ncopy %s to any other member, and restore all members before you start one\n", why, r.Recovery)
			return home.WriteFile(r.Recovery, consensus.SegmentEnd{Recovery: how.Recovery}.Encode(), 0o644)
		}
	}
	if key := opts.Config.Backup.Key; key != "" && missing(key) { // the restore has another one, such as an offline key
		r.add("backup", "the node needs a new key and an empty place: ledgerd backup key %s --recipient FILE", key)
		opts.Config.Backup.URL = "" // the replay reads only the restored log
	}
	bar := NewProgress(c.Stderr, "")
	defer bar.End()
	how.Progress = bar.Stage
	if r.Apps, err = offline.RestoreBackup(ctx, opts, p, how); err != nil {
		return err
	}
	for _, app := range r.Apps {
		if app.Problem != "" {
			r.add(app.Name, "has not reached the position: %s", app.Problem)
		} else {
			r.add(app.Name, "%v", app.Digest)
		}
		if app.MissingFiles > 0 {
			r.add("incomplete", "the backup lacks %d closed files of %s; reads of them fail until another node delivers them", app.MissingFiles, app.Name)
		}
	}
	if how.Recovery != nil {
		if len(how.Recovery.Spec.Servers) > 0 {
			r.add("log servers", "must still have their disks; see docs/backup.md")
		}
		if len(how.Recovery.Spec.Members) > 1 {
			r.add("other members", "if they share this backup: ledgerd restore --home DIR --recovery %s", r.Recovery)
			r.add("own backups", "a member that does not share this backup needs --request and --sig; restore it before you start any member")
		}
	}
	r.add("next", "ledgerd start --home %s", opts.Home)
	return nil
}

// plan returns the point to restore, and the recovery after it, or nil. loss is as in request.AskedRecovery.
func (f restoreFlags) plan(ctx context.Context, b *backup.Backup) (p backup.Point, r *consensus.SignedRecovery, loss string, err error) {
	r = new(consensus.SignedRecovery)
	var asked request.AskedRecovery
	switch next := f.reconfigure; {
	case strings.HasSuffix(f.recovery, recoverySuffix):
		end, err := readAs("recovery", f.recovery, consensus.DecodeSegmentEnd)
		if err != nil {
			return p, nil, "", err
		} else if end.Recovery == nil {
			return p, nil, "", Usagef("--recovery: %s has no recovery", f.recovery)
		}
		p, err = b.Before(ctx, end.Recovery.Recovery)
		return p, end.Recovery, "", err
	case f.recovery != "":
		if len(f.recovery) < recoveryIDDigits {
			return p, nil, "", Usagef("--recovery %q: want the %d digits that the first restore has printed", f.recovery, recoveryIDDigits)
		}
		if *r, err = b.Recovery(ctx, f.recovery); err == nil {
			p, err = b.Before(ctx, r.Recovery)
		}
		return p, r, "", err
	case next.file != "":
		if asked, err = readAs("recovery", next.file, request.DecodeRecovery); err == nil {
			p, err = b.Before(ctx, asked.Recovery)
		}
	default:
		var t *backup.Timeline
		if t, err = b.Timeline(ctx, f.timeline); err == nil {
			p, err = f.point(ctx, t)
		}
		if f.follow && err == nil && !b.Genesis().Spec().HasAuthors() {
			err = Usagef("--follow: the node has no network to follow, and would use revisions again; restore it with --key")
		}
		if err != nil || f.copy || f.follow {
			return p, nil, "", err
		}
		if spec := p.Segments[len(p.Segments)-1].Spec; f.until == "" && (spec.Quorums.Hosted || len(spec.Servers) > 0) {
			return p, nil, "", Usagef("the log's backing store or its log servers may have acknowledged writes after lsn %d, where the backup ends. "+
				"--follow keeps them (docs/backup.md). To give them up, add --until %[1]d", p.LSN)
		}
		asked, err = f.propose(t, p)
	}
	if r.Recovery = asked.Recovery; err == nil {
		r.Signatures, err = f.reconfigure.sign(asked)
	}
	slices.SortFunc(r.Signatures, func(a, b consensus.Signature) int { return bytes.Compare(a.Key, b.Key) })
	r.Signatures = slices.CompactFunc(r.Signatures, func(a, b consensus.Signature) bool { return a.Key.Equal(b.Key) })
	return p, r, asked.Loss, err
}

// point returns the point of --until.
func (f restoreFlags) point(ctx context.Context, t *backup.Timeline) (backup.Point, error) {
	if f.until == "" {
		return t.Last(ctx)
	}
	if lsn, err := strconv.ParseUint(f.until, 10, 64); err == nil {
		return t.AtLSN(ctx, consensus.LSN(lsn))
	}
	at, err := time.Parse(time.RFC3339, f.until)
	if err != nil {
		return backup.Point{}, Usagef("--until %q: want an LSN, or a time such as 2030-01-31T12:00:00Z", f.until)
	}
	return t.AtTime(ctx, at)
}

// propose returns the recovery that ends a timeline at a point.
func (f restoreFlags) propose(t *backup.Timeline, p backup.Point) (request.AskedRecovery, error) {
	change, err := f.reconfigure.change()
	if err != nil {
		return request.AskedRecovery{}, usageError{err}
	}
	dead := p.Segments[len(p.Segments)-1]
	r := request.AskedRecovery{Last: dead.Spec, Loss: p.Loss(), Recovery: consensus.Recovery{
		NetworkID: dead.Network, Epoch: dead.Epoch + 1, Count: t.NextCount(), Base: p.LSN + 1, Digest: p.Digest, UnixMilli: p.UnixMilli, Before: dead.Spec.Hash(),
	}}
	if r.Spec, err = change.ApplyAfter(f.reconfigure.catalog, t.Segments(), dead.Epoch); err != nil {
		return r, err
	}
	return r, r.Check(f.reconfigure.catalog)
}

// homeForCopy makes a home with new keys that serves the applications of a point on loopback.
func (c Console) homeForCopy(dir string, b *backup.Backup, p backup.Point) (node.Options, error) {
	apps := slices.Collect(maps.Keys(p.Segments[len(p.Segments)-1].Spec.Apps))
	settings, err := c.servingAll(initFlags{apps: apps})
	if err == nil {
		err = home.Home(dir).Create(settings.TOML(), b.Genesis().Text, nil)
	}
	if err != nil {
		return node.Options{}, err
	}
	return c.stoppedNode(dir)
}
