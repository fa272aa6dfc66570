package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"ledgerd/consensus"
	"ledgerd/node/request"
	"ledgerd/rpc/logapi"
)

// networkStatus is what `log status` prints: the asked node, and the members as they describe themselves.
type networkStatus struct {
	logapi.Status
	Progress logapi.Positions `json:"progress"`

	extended []request.Line // by Extension.Status
}

func askStatus(c logapi.Client, ctx context.Context) (s networkStatus, err error) {
	if s.Status, err = c.Status(ctx); err == nil {
		s.Progress, err = c.Progress(ctx)
	}
	return s, err
}

// printHealth prints what the backups can restore, and what is wrong on any member.
func printHealth(w io.Writer, p logapi.Positions) {
	fmt.Fprintf(w, "restorable\t%s\n", restorable(p))
	if len(p.Versions) > 1 {
		fmt.Fprintf(w, "versions\tmixed: %s\n", Printable(strings.Join(p.Versions, ", ")))
	}
	for _, m := range p.Members {
		if m.Reachable && m.Problem != "" && m.Problem != m.Uncounted {
			fmt.Fprintf(w, "trouble\ton %s: %s\n", m.Name, Printable(m.Problem))
		}
		for _, app := range m.Apps {
			if app.Problem != "" {
				fmt.Fprintf(w, "stopped\t%s on %s: %s\n", Printable(app.Name), m.Name, Printable(app.Problem))
			}
			if f := app.Files; max(f.Evicted, f.Unverified, f.Missing, f.Pruned) > 0 {
				fmt.Fprintf(w, "history\t%s on %s: %s local, %s evicted, %s unverified, %s missing, %s pruned\n", Printable(app.Name), m.Name,
					roughSize(f.Local), roughSize(f.Evicted), roughSize(f.Unverified), roughSize(f.Missing), roughSize(f.Pruned))
			}
		}
	}
	for _, risk := range p.HistoryRisks() {
		fmt.Fprintf(w, "warning\t%s\n", Printable(risk.Text))
	}
}

// printSafety prints what the network survives now, and the reasons.
func printSafety(w io.Writer, s networkStatus) {
	p := s.Progress
	if p.Safety == nil {
		fmt.Fprintf(w, "survives now\tunknown, because the asked node is older than this program\n")
		return
	}
	fmt.Fprintf(w, "survives now\t%v\n", p.Safety.Spare)
	for _, m := range slices.Concat(p.Members, p.Servers) {
		if m.Uncounted != "" {
			fmt.Fprintf(w, "not counted\t%s: %s\n", m.Name, Printable(m.Uncounted))
		}
	}
	for _, app := range p.Safety.Apps {
		if len(app.Unready) > 0 {
			fmt.Fprintf(w, "not ready\t%s on %s\n", app.Name, strings.Join(app.Unready, ", "))
		}
	}
	for _, warning := range p.Safety.Warnings {
		if warning.Text != s.Loglet.Warning { // printLoglet has it
			fmt.Fprintf(w, "warning\ton %s: %s\n", warning.Node, Printable(warning.Text))
		}
	}
}

// printApps prints each application as the asked node reports it, or else the first member that runs it.
func printApps(w io.Writer, p logapi.Positions) {
	apps, running := make(map[string]logapi.AppHealth), make(map[string]int)
	for _, m := range p.Members {
		for _, app := range m.Apps {
			if _, known := apps[app.Name]; !known {
				apps[app.Name] = logapi.AppHealth{Name: app.Name}
			}
			if app.Problem != "" {
				continue
			}
			if running[app.Name]++; running[app.Name] == 1 || m.Self {
				apps[app.Name] = app
			}
		}
	}
	survives := make(map[string]string)
	if p.Safety != nil {
		for _, app := range p.Safety.Apps {
			survives[app.Name] = app.String()
		}
	}
	if len(apps) == 0 {
		return
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "\nAPPLICATION\tCOMMANDS/S\tSIZE\tRUNS ON\tSURVIVES NOW\n")
	for _, name := range slices.Sorted(maps.Keys(apps)) {
		app := apps[name]
		fmt.Fprintf(t, "%s\t%.1f\t%s\t%d of %d\t%s\n", Printable(app.Name), app.Rate, roughSize(app.Bytes), running[app.Name], len(p.Members), cmp.Or(survives[name], "-"))
	}
	t.Flush()
}

// printMembers prints a line for each member and log server.
func printMembers(w io.Writer, s networkStatus) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "\nMEMBER\tSTATE\tAPPLIED\tBEHIND\tVERSION\tFREE\tBACKUP\tDETAIL\n")
	for i, m := range slices.Concat(s.Progress.Members, s.Progress.Servers) {
		var engine logapi.LogletMember // zero on an observer
		if i := slices.IndexFunc(s.Loglet.Members, func(e logapi.LogletMember) bool { return e.Member == m.ID }); i >= 0 {
			engine = s.Loglet.Members[i]
		}
		state, applied, behind, free := "follows", "-", "-", "-"
		switch leads := m.Name == s.Loglet.Leader || s.Loglet.Leader == "" && m.Leads; {
		case engine.State != "" && engine.State != consensus.MemberPresent:
			state = engine.State
		case !m.Reachable:
			state = "no answer"
		case i >= len(s.Progress.Members):
			state = "log server"
		case s.NoQuorum != "":
			state = consensus.MemberPresent
		case leads && s.Hosted:
			state = "writes"
		case leads:
			state = "leads"
		}
		if m.Reachable && m.Applied != nil && m.Lag != nil {
			applied, behind = fmt.Sprint(uint64(*m.Applied)), fmt.Sprint(uint64(*m.Lag))
		}
		if m.DiskSize > 0 {
			free = roughSize(m.DiskFree)
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", withZone(m.Name, engine.Zone), state, applied, behind,
			Printable(cmp.Or(m.Version, "-")), free, backupAge(m.Backup), Printable(cmp.Or(engine.Detail, "-")))
	}
	t.Flush()
}

// restorable describes the newest position that any member has proven restorable.
func restorable(p logapi.Positions) string {
	text, newest := "nothing is proven, because no member reports a backup", logapi.Quantity(0)
	for _, m := range p.Members {
		if b := m.Backup; b != nil && b.Proven != nil && b.Proven.LSN > newest {
			at := time.UnixMilli(int64(b.Proven.MilliTimestamp)).UTC().Format(time.RFC3339)
			text, newest = fmt.Sprintf("to lsn %d, %s, proven by %s", b.Proven.LSN, at, m.Name), b.Proven.LSN
		} else if b != nil && newest == 0 {
			text = "nothing is proven, because no member has verified its backup"
		}
	}
	return text
}

func backupAge(b *logapi.BackupHealth) string {
	if b == nil {
		return "-"
	}
	age := "never"
	if b.MilliTimestamp > 0 {
		age = max(time.Since(time.UnixMilli(int64(b.MilliTimestamp))), 0).Round(time.Second).String() + " ago"
	}
	if b.Proven != nil && b.Proven.Damaged > 0 {
		age += ", damaged"
	}
	if b.Failing {
		age += ", failing"
	}
	return age
}

// roughSize returns a number of bytes for people, such as "1.5GiB".
func roughSize(bytes logapi.Quantity) string {
	size, units := float64(bytes)/1024, []string{"KiB", "MiB", "GiB", "TiB"}
	for ; size >= 1024 && len(units) > 1; units = units[1:] {
		size /= 1024
	}
	return fmt.Sprintf("%.1f%s", size, units[0])
}
