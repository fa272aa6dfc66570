package doctor

import (
	"time"

	"ledgerd/rpc/logapi"
)

// checkBackup reports what the backup of each member is proven to restore. A fault of another member's
// backup is only a warning.
func (r *Report) checkBackup(p logapi.Positions) {
	const check, advice = "backup", "the member's messages have the reason; see docs/backup.md on faults"
	for _, m := range p.Members {
		b, level := m.Backup, warning
		if b == nil {
			continue
		} else if m.Self {
			level = problem
		}
		if b.Failing {
			r.add(level, check, advice, "the backup of %s fails", m.Name)
		}
		switch {
		case b.Proven == nil:
			r.add(warning, check, "upgrade it, or run `ledgerd backup verify`", "%s does not read its backup again", m.Name)
		case b.Proven.Damaged > 0:
			r.add(level, check, advice, "the backup of %s is damaged, and is proven restorable to lsn %d of %d", m.Name, b.Proven.LSN, b.LSN)
		case b.Proven.LSN == 0:
			r.add(warning, check, "wait until the member has verified a snapshot", "nothing in the backup of %s is proven restorable", m.Name)
		default:
			at := time.UnixMilli(int64(b.Proven.MilliTimestamp)).UTC().Format(time.RFC3339)
			r.add(fine, check, "", "the backup of %s is proven restorable to lsn %d, %s", m.Name, b.Proven.LSN, at)
		}
	}
}

// checkHistory reports closed files that have too few copies.
func (r *Report) checkHistory(p logapi.Positions) {
	const check = "history"
	for _, risk := range p.HistoryRisks() {
		if risk.Lost {
			r.add(problem, check, "start a member that has it, or bring back its backup; if files are pruned, keep one member without ledger.block_history; see docs/history.md", "%s", risk.Text)
		} else {
			r.add(warning, check, "give each member its own bucket, or turn on the bucket's versioning; keep a copy of the key", "%s", risk.Text)
		}
	}
	for _, m := range p.Members {
		for _, app := range m.Apps {
			if app.Files.Missing > 0 {
				r.add(warning, check, "wait while the number falls; else read that member's messages", "%s must still copy or repair %d bytes of %s, or cannot reach them in its backup", m.Name, app.Files.Missing, app.Name)
			}
		}
	}
}
