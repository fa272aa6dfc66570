package peer

import (
	"strings"

	"ledgerd/consensus"
	"ledgerd/consensus/peer/peerpb"
)

func encodeHealth(h consensus.Health) *peerpb.Health {
	out := &peerpb.Health{DiskFree: h.DiskFree, DiskSize: h.DiskSize, Refuses: h.Refuses}
	for _, a := range h.Apps {
		f := a.Files
		out.Apps = append(out.Apps, &peerpb.AppHealth{
			Name: a.Name, Applied: uint64(a.Applied), Commands: a.Commands, Bytes: a.Bytes, Quota: a.Quota, Role: a.Role, Lag: a.Lag,
			Problem: strings.ToValidUTF8(a.Problem, "?"), // protobuf refuses other strings
			Files:   &peerpb.FileHealth{Local: f.Local, Evicted: f.Evicted, Unverified: f.Unverified, Missing: f.Missing, Pruned: f.Pruned, Stored: f.Stored, Place: f.Place},
		})
	}
	if b := h.Backup; b != nil {
		out.Backup = &peerpb.BackupHealth{
			Lsn: uint64(b.LSN), UnixMilli: b.UnixMilli, Failing: b.Failing,
			Proven: uint64(b.Proven), ProvenUnixMilli: b.ProvenUnixMilli, Damaged: b.Damaged, Checks: b.Checks,
		}
	}
	return out
}

// maxHealthApps bounds the applications that a lying node can show.
const maxHealthApps = 256

func decodeHealth(in *peerpb.Health) consensus.Health {
	h := consensus.Health{DiskFree: in.GetDiskFree(), DiskSize: in.GetDiskSize(), Refuses: in.GetRefuses()}
	for _, a := range in.GetApps()[:min(len(in.GetApps()), maxHealthApps)] {
		f := a.GetFiles()
		h.Apps = append(h.Apps, consensus.AppHealth{
			Name: a.GetName(), Applied: consensus.LSN(a.GetApplied()), Commands: a.GetCommands(), Bytes: a.GetBytes(), Quota: a.GetQuota(), Problem: a.GetProblem(),
			Role: a.GetRole(), Lag: a.GetLag(),
			Files: consensus.FileHealth{Local: f.GetLocal(), Evicted: f.GetEvicted(), Unverified: f.GetUnverified(), Missing: f.GetMissing(), Pruned: f.GetPruned(), Stored: f.GetStored(), Place: f.GetPlace()},
		})
	}
	if b := in.GetBackup(); b != nil {
		h.Backup = &consensus.BackupHealth{
			LSN: consensus.LSN(b.GetLsn()), UnixMilli: b.GetUnixMilli(), Failing: b.GetFailing(),
			Proven: consensus.LSN(b.GetProven()), ProvenUnixMilli: b.GetProvenUnixMilli(), Damaged: b.GetDamaged(), Checks: b.GetChecks(),
		}
	}
	return h
}
