package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
	"ledgerd/node"
	"ledgerd/node/home"
	"ledgerd/node/logserver"
	"ledgerd/node/offline"
	"ledgerd/node/recovery"
	"ledgerd/node/request"
	"ledgerd/rpc/logapi"
)

func (c Console) logRecover() *cobra.Command {
	return Group(&cobra.Command{
		Use:   "recover",
		Short: "Recover a log whose members have lost their quorum for good",
		Long: `This is the last resort: so many members of the last segment are lost for good that the log can order nothing, not even
its own end. The administrators sign where the segment ended (at the end of the longest surviving log) and who the next
members are. Acknowledged entries that no survivor has are lost. It also leaves a backing store that is gone or has lost frames.

Stop all nodes, but leave the log servers running. Then:

  export     with paxos, on each surviving member and each stopped log server, writes its slots to a file
  status     on each survivor, reads these files and the log servers, and writes the state of its log to a file
  propose    makes a recovery from these files; administrators sign it with ` + "`ledgerd keys sign`" + `
  apply      on each survivor, applies the recovery; without --yes it only shows what it would do
  entries    prints the entries that ` + "`apply`" + ` has removed from a log

A node with fewer entries than the recovery needs no ` + "`apply`" + `: start it after another node has applied the recovery.
A node with more entries refuses to run (exit code 79) until you apply the recovery there. This moves the extra entries
to a file.

docs/recovery.md has the runbook.`,
		Example: `  ledgerd log recover status --home ./node3 --json > node3.json
  ledgerd log recover propose --status node3.json --out recovery.json
  ledgerd keys sign recovery.json --key admin.key --out admin.sig.json
  ledgerd log recover apply --home ./node3 recovery.json --sig admin.sig.json --alone --yes`,
	}, c.recoverExport(), c.recoverStatus(), c.recoverPropose(), c.recoverApply(), c.recoverEntries())
}

func (c Console) recoverStatus() *cobra.Command {
	var epoch uint64
	var at []uint
	var slots []string
	cmd := Offline(c, &cobra.Command{
		Use:   "status --home DIR",
		Short: "Show the state of a stopped node's log",
		Long: `Shows which part of the log a stopped node has. With --json it prints the input of ` + "`propose`" + `: the segments, and
digests of the log at its last LSNs and at increasing distances before them.

First the command reads the slots of the log servers that run, and of the files in --slots, and stores them in the home.
If they complete a segment that has ended, it adds their entries to the log. The node may have an empty data directory, or
one from a backup. If a backing store keeps the log, the command reads the backing store's further frames, or notes why it cannot.

If a node with further entries turns up after a recovery, repeat the recovery with --epoch on all nodes.`,
		Example: `  ledgerd log recover status --home ./node --json > node.json
  ledgerd log recover status --home ./node --slots bank-b.slots --slots site-c.slots --json > node.json`,
	}, func(ctx context.Context, opts node.Options, _ []string) (recovery.Status, error) {
		want := offline.StatusOptions{Epoch: consensus.Epoch(epoch)}
		for _, n := range at {
			want.At = append(want.At, consensus.LSN(n))
		}
		for _, path := range slots {
			file, err := os.Open(path)
			if err != nil {
				return recovery.Status{}, usageError{err}
			}
			defer file.Close()
			source, err := readSlots(file)
			if err != nil {
				return recovery.Status{}, Usagef("--slots %s: %w", path, err)
			}
			want.Files = append(want.Files, source)
		}
		return offline.RecoveryStatus(ctx, opts, want)
	}, func(w io.Writer, s recovery.Status) {
		last := s.Segments[len(s.Segments)-1]
		fmt.Fprintf(w, "network  %v\nnode     %x\nepoch    %d (%s, members %s)\nbase     %d\ntail     %d\ntrimmed  %d\ndigest   %v\nvouched  %v\npending  %v\n",
			s.Network, []byte(s.NodeKey), last.Epoch, last.Engine, strings.Join(last.Members, ", "), last.Base, s.Tail, s.Trimmed, s.Digest, s.MayVote, s.Pending != "")
		if len(s.Read) > 0 {
			fmt.Fprintf(w, "read     %s\n", recovery.Names(s.Read))
		}
		for _, why := range s.Unread {
			fmt.Fprintf(w, "not read %s\n", why)
		}
		if s.HostRead {
			fmt.Fprintln(w, "host     read to its end")
		} else if s.HostProblem != "" {
			fmt.Fprintf(w, "host     not read to its end: %s\n", s.HostProblem)
		}
		if s.Unapplied != nil {
			fmt.Fprintf(w, "further  entries up to lsn %d, which the node has not applied\n", s.Unapplied.Tail-1)
		}
	})
	cmd.Flags().StringArrayVar(&slots, "slots", nil, "`FILE` that \"ledgerd log recover export\" has written on another member or a log server; may be repeated")
	cmd.Flags().Uint64Var(&epoch, "epoch", 0, "repeat the recovery that has ended this `EPOCH`: leave out that recovery and all later entries")
	cmd.Flags().UintSliceVar(&at, "at", nil, "also print the digest at this LSN; may be repeated")
	return cmd
}

func readSlots(file *os.File) (recovery.Source, error) {
	info, err := file.Stat()
	if err != nil {
		return recovery.Source{}, err
	}
	return recovery.ReadFile(file, info.Size())
}

func (c Console) recoverExport() *cobra.Command {
	var dir, out string
	cmd := &cobra.Command{
		Use:   "export --home DIR --out FILE",
		Short: "Write the slots of a stopped member or log server to a file",
		Long: `Writes what a stopped member or log server has accepted, for --slots of ` + "`status`" + ` on the surviving members. With
paxos, no single survivor need have every acknowledged write. A log server that runs needs no file.

The file contains the payloads of writes, so only its owner may read it.`,
		Example: "  ledgerd log recover export --home ./server --out site-c.slots",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if out == "" {
				return Usagef("--out is missing; see `%s --help`", cmd.CommandPath())
			}
			return c.runExport(cmd.Context(), home.Home(dir), out)
		},
	}
	cmd.Flags().StringVar(&out, "out", "", "`FILE` to write, which must not exist (required)")
	homeFlag(cmd, &dir)
	return cmd
}

func (c Console) runExport(ctx context.Context, h home.Home, out string) error {
	load, export := func(h home.Home) (node.Options, error) { return c.stoppedNode(string(h)) }, offline.ExportSlots
	if h.IsServer() {
		load, export = c.loadServer, logserver.Export
	}
	opts, err := load(h)
	if err != nil {
		return err
	}
	file, err := os.OpenFile(out, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return fmt.Errorf("%w %s: %w", home.ErrCannotCreate, out, err)
	}
	if err := errors.Join(export(ctx, opts, file), file.Sync(), file.Close()); err != nil {
		return errors.Join(err, os.Remove(out))
	}
	return nil
}

// recoverFlags are the flags of `ledgerd log recover propose`.
type recoverFlags struct {
	reconfigureFlags
	statuses []string
}

func (c Console) recoverPropose() *cobra.Command {
	f := recoverFlags{reconfigureFlags: reconfigureFlags{catalog: c.Program.Catalog()}}
	cmd := &cobra.Command{
		Use:   "propose --status FILE",
		Short: "Make a recovery from the survivors' logs",
		Long: `Makes a recovery file from the status files of all survivors. It takes the longest log; every other log must be a prefix
of it. By default, the new segment has the surviving members of the dead segment, the log servers that were read, and the
same engine. The flags change that as in ` + "`ledgerd log reconfigure`" + `; with --update, all members can move to new addresses at
once. The command changes nothing. It prints what may be lost and which old members you must fence first.`,
		Example: `  ledgerd log recover propose --status node3.json --out recovery.json
  ledgerd log recover propose --status a.json --status b.json --members bank-b,bank-c --out recovery.json`,
		RunE: func(*cobra.Command, []string) error { return c.runPropose(f) },
	}
	flags := cmd.Flags()
	flags.StringArrayVar(&f.statuses, "status", nil, "`FILE` with the output of \"ledgerd log recover status --json\"; repeat the flag for each survivor (required)")
	flags.StringVar(&f.out, "out", "", "write the recovery to this `FILE`; administrators sign it")
	flags.BoolVar(&f.json, "json", false, "print JSON")
	f.addSegment(cmd)
	return cmd
}

func (c Console) runPropose(f recoverFlags) error {
	if len(f.statuses) == 0 {
		return Usagef("--status is missing; see `ledgerd log recover propose --help`")
	}
	change, err := f.change()
	if err != nil {
		return usageError{err}
	}
	var survivors []recovery.Status
	for _, path := range f.statuses {
		s, err := readAs("status", path, recovery.DecodeStatus)
		if err != nil {
			return err
		}
		survivors = append(survivors, s)
	}
	p, err := recovery.Propose(c.Program.Catalog(), survivors, change)
	if err != nil {
		return err
	}
	asked := request.AskedRecovery{Recovery: p.Recovery, Last: p.Dead.Spec, Loss: p.Loss}
	if f.out != "" {
		if err := writeNew(f.out, request.EncodeRecovery(asked)); err != nil {
			return err
		}
	}
	lines := request.DescribeRecovery(c.Program.Catalog(), asked, time.Now())
	form := struct {
		Recovery string   `json:"recovery"`
		File     string   `json:"file,omitempty"`
		Asks     []string `json:"asks"`
		Warnings []string `json:"warnings"`
	}{p.Hash().String(), f.out, nil, p.Warnings}
	for _, l := range lines {
		form.Asks = append(form.Asks, l.String())
	}
	for _, text := range p.Warnings {
		lines = append(lines, request.Line{About: "warning", Text: text})
	}
	return c.Print(f.json, form, func(w io.Writer) { printLines(w, lines) })
}

func (c Console) recoverApply() *cobra.Command {
	var dir string
	var signatures []string
	var yes, asJSON bool
	var say offline.RecoverOptions
	cmd := &cobra.Command{
		Use:   "apply --home DIR RECOVERY --sig FILE",
		Short: "Apply a signed recovery to a stopped node",
		Long: `Shows what a recovery changes on a stopped node. With --yes, it applies the recovery. It moves entries that are no longer
part of the log to a file beside the log. An application that has applied these entries returns to an earlier state when the
node starts. It fences the backing store of the dead segment, and creates the next segment on its backing store. You may repeat the command.

A segment that already has a successor must not be recovered, so the command asks the other nodes. If all of them are
stopped, confirm with --alone that there is no successor.`,
		Example: `  ledgerd log recover apply --home ./node recovery.json --sig a.sig.json --sig b.sig.json
  ledgerd log recover apply --home ./node recovery.json --sig a.sig.json --sig b.sig.json --alone --yes`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			asked, err := readAs("recovery", args[0], request.DecodeRecovery)
			if err != nil {
				return err
			}
			r := consensus.SignedRecovery{Recovery: asked.Recovery}
			if r.Signatures, err = readSignatures(r.Recovery, signatures); err != nil {
				return err
			}
			opts, err := c.stoppedNode(dir)
			if err != nil {
				return err
			}
			say.Dry = !yes
			done, err := offline.Recover(cmd.Context(), opts, r, say)
			if err != nil {
				return err
			}
			return c.printRecovered(asJSON, done, r.Recovery, yes)
		},
	}
	cmd.Flags().StringArrayVar(&signatures, "sig", nil, "`FILE` with a signature over the recovery; may be repeated")
	cmd.Flags().BoolVar(&yes, "yes", false, "apply the recovery")
	cmd.Flags().BoolVar(&say.Alone, "alone", false, "confirm that no other node can answer, and that no node has ordered anything in a later segment")
	cmd.Flags().BoolVar(&say.LoseEntries, "lose-entries", false, "give up the acknowledged entries that the dead segment's backing store has after the recovery's end")
	cmd.Flags().BoolVar(&say.Vouch, "vouch", false, "let this disk vote, for a node that was not a member or has a new disk; confirms that the node has not applied this recovery with another disk")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	homeFlag(cmd, &dir)
	return cmd
}

func (c Console) recoverEntries() *cobra.Command {
	var f readFlags
	cmd := &cobra.Command{
		Use:   "entries FILE",
		Short: "Print the entries that a recovery has removed from a log",
		Long: `Prints the entries in a file that ` + "`apply`" + ` has made, like ` + "`ledgerd log read`" + `. They are no longer part of the log. Use them to
find out which acknowledged writes were lost.`,
		Example: "  ledgerd log recover entries node/data/cut-epoch-2-recovery-1-lsn-100-104 --json",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			file, err := os.Open(args[0])
			if err != nil {
				return usageError{err}
			}
			defer file.Close()
			return store.ReadCut(bufio.NewReader(file), func(e consensus.Entry) error { return c.printEntry(f, explainedEntry{Entry: logapi.NewEntry(e)}) })
		},
	}
	cmd.Flags().BoolVar(&f.json, "json", false, "print JSON, one entry per line")
	cmd.Flags().BoolVar(&f.payload, "payload", false, "also print payloads in text output")
	return cmd
}

func (c Console) printRecovered(asJSON bool, done offline.Recovered, r consensus.Recovery, yes bool) error {
	form := struct {
		Done      bool            `json:"done"`
		Epoch     consensus.Epoch `json:"epoch"` // that begins
		Base      consensus.LSN   `json:"base"`
		Held      consensus.LSN   `json:"held"` // the first LSN that was not held
		Cut       uint64          `json:"cut"`  // entries
		File      string          `json:"file,omitempty"`
		Segments  int             `json:"segments"` // that leave the segment list
		Pending   bool            `json:"pending"`  // the node has to fetch entries first
		Salvaged  bool            `json:"salvaged,omitempty"`
		Snapshots []string        `json:"snapshots,omitempty"`
		Vouched   bool            `json:"vouched"`
		Asked     bool            `json:"asked"` // whether another node knows that the segment is finished
		Fenced    bool            `json:"fenced,omitempty"`
		Unfenced  string          `json:"unfenced,omitempty"`  // why the backing store is not fenced
		Unread    string          `json:"unread,omitempty"`    // why the backing store has not supplied the missing entries
		Unchecked string          `json:"unchecked,omitempty"` // why later entries may have been acknowledged
	}{yes || done.Done, r.Epoch, r.Base, done.Held, uint64(done.Held - done.Cut), done.File, len(done.Segments), done.Pending, done.Salvaged, done.Snapshots, done.MayVote, done.Asked,
		done.Fenced, done.Unfenced, done.Unread, done.Unchecked}
	return c.Print(asJSON, form, func(w io.Writer) {
		lines := []request.Line{{About: "log", Text: fmt.Sprintf("this node has entries up to lsn %d; epoch %d ends after lsn %d, then epoch %d begins", done.Held-1, r.Epoch-1, r.Base-1, r.Epoch)}}
		add := func(about, format string, args ...any) {
			lines = append(lines, request.Line{About: about, Text: fmt.Sprintf(format, args...)})
		}
		switch {
		case done.Done && !done.Salvaged:
			add("nothing to do", "the recovery has been applied")
		case form.Cut > 0:
			add("cut off", "lsn %d to %d; these entries are kept in %s", done.Cut, done.Held-1, done.File)
		}
		for _, seg := range done.Segments {
			add("leaves", "epoch %d (%s), which began at lsn %d", seg.Epoch, seg.Spec.Engine, seg.Base)
		}
		if done.Salvaged {
			add("salvaged", "the entries up to lsn %d come from the unapplied entries of this node's engine", r.Base-1)
		}
		if done.Fenced {
			add("fenced", "the backing store accepts no further entries of epoch %d", r.Epoch-1)
		}
		if done.Unfenced != "" {
			add("not fenced", "%s. Keep the old members stopped; a running member of epoch %d fences the backing store when it can", done.Unfenced, r.Epoch-1)
		}
		if done.Unread != "" {
			add("not read", "%s. If no other node has the entries up to lsn %d, repeat this command when the backing store answers, or make the status again", done.Unread, r.Base-1)
		}
		if done.Unchecked != "" {
			add("not checked", "%s. If entries after lsn %d were acknowledged, this recovery loses them", done.Unchecked, r.Base-1)
		}
		if done.Pending {
			add("fetch", "`ledgerd start` fetches the entries up to lsn %d from the other nodes", r.Base-1)
		}
		if form.Cut > 0 {
			add("applications", "return to lsn %d or before at the next `ledgerd start`", done.Cut-1)
		}
		for _, name := range done.Snapshots {
			add("snapshot", "%s contains removed entries and gets the ending .cut", name)
		}
		if !yes && !done.Done && !done.Asked {
			add("not asked", "no other node answers whether epoch %d already has a successor; confirm with --alone that it has none", r.Epoch-1)
		}
		if !done.MayVote && !r.Spec.Quorums.Hosted {
			add("observer", "this disk does not vote in epoch %d; see --vouch", r.Epoch)
		}
		lines = append(lines, request.AfterRecovery(c.Program.Catalog(), r.Spec)...)
		if !yes && (!done.Done || done.Salvaged) {
			add("nothing done", "add --yes to apply the recovery")
		} else if !done.Done {
			add("applied", "the node begins epoch %d at its next `ledgerd start`", r.Epoch)
		}
		printLines(w, lines)
	})
}
