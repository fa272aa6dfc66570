package chain

import (
	"math"
	"slices"
	"time"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/sql/functions"
	"ledgerd/consensus"
)

// ledgerApp is the name of the ledger in the log.
const ledgerApp = "ledger"

// entriesPage bounds the payloads in memory, since an entry may have 1 MiB.
const entriesPage = 8

var entriesTable = &table{
	schema: "log", name: "entries", order: []int{0}, rows: 1e6,
	columns: []column{
		{"lsn", whole, byPosition}, {"epoch", whole, none}, {"time", moment, none}, {"application", text, none},
		{"author", whole, none}, {"size", whole, none}, {"payload", hexa, none}, {"digest", hexa, none},
	},
	open: func(f *filter) (rows, error) {
		first, last := max(consensus.LSN(f.from), f.chain.Log.Status().Trimmed+1, 1), min(consensus.LSN(f.to), f.snapshot.lsn)
		return &paged{read: func() (page []row, more bool, err error) {
			if first > last {
				return nil, false, nil
			}
			lo, hi := first, min(first+entriesPage, last+1)
			if f.newestFirst {
				lo, hi = max(first+entriesPage, last+1)-entriesPage, last+1
				last = lo - 1
			} else {
				first = hi
			}
			for lo < hi {
				entries, err := f.chain.Log.Read(f.ctx, lo, hi)
				if err != nil || len(entries) == 0 {
					return nil, false, err
				}
				for _, e := range entries {
					page = append(page, entryRow(e, access.ClientOf(f.ctx)))
				}
				lo += consensus.LSN(len(entries))
			}
			if f.newestFirst {
				slices.Reverse(page)
			}
			return page, true, nil
		}}, nil
	},
}

func milliTime(ms uint64) string {
	return functions.FormatTime(time.UnixMilli(int64(min(ms, math.MaxInt64))))
}

func entryRow(e consensus.Entry, client *access.Client) row {
	r := fixedRow{uint64(e.LSN), uint64(e.Epoch), milliTime(e.UnixMilli), e.Record.App, nil, len(e.Record.Payload), e.Record.Payload, e.Digest[:]}
	if e.Record.Author != 0 {
		r[4] = e.Record.Author
	}
	if e.Record.Dropped != nil {
		r[5], r[6] = nil, nil
	}
	if app := e.Record.App; app != consensus.AppLog && (app != ledgerApp || client.Check(app, access.Raw) != nil) {
		r[6] = nil // the application decides what SQL clients see of it (apps.TableSource)
	}
	return r
}

var segmentsTable = &table{
	schema: "log", name: "segments", key: []int{0}, rows: 10,
	columns: []column{
		{"epoch", whole, none}, {"base", whole, none}, {"time", moment, none}, {"engine", text, none}, {"faults", text, none},
		{"members", whole, none}, {"servers", whole, none}, {"needs", text, none}, {"survives", text, none}, {"identity", hexa, none},
	},
	open: func(f *filter) (rows, error) {
		var all listed
		for _, s := range f.snapshot.segments() {
			guarantees := f.chain.Log.Guarantees(s.Spec)
			r := fixedRow{
				uint64(s.Epoch), uint64(s.Base), nil, s.Spec.Engine, s.Spec.Faults.String(),
				len(s.Spec.Members), len(s.Spec.Servers), guarantees.Needs, guarantees.Survives, s.Identity[:],
			}
			if s.BaseUnixMilli > 0 {
				r[2] = milliTime(s.BaseUnixMilli)
			}
			all = append(all, r)
		}
		return &all, nil
	},
}

var membersTable = &table{
	schema: "log", name: "members", key: []int{0, 1}, rows: 100,
	columns: []column{
		{"epoch", whole, none}, {"id", whole, none}, {"name", text, none}, {"node_key", hexa, none}, {"address", text, none},
		{"role", text, none}, {"zone", text, none},
	},
	open: func(f *filter) (rows, error) {
		var all listed
		for _, s := range f.snapshot.segments() {
			for place, m := range s.Spec.Nodes() {
				r := fixedRow{uint64(s.Epoch), m.ID, m.Name, []byte(m.NodeKey), m.PeerAddress, "member", nil}
				if s.Spec.IsServer(place) {
					r[5] = "server"
				}
				if m.Zone != "" {
					r[6] = m.Zone
				}
				all = append(all, r)
			}
		}
		return &all, nil
	},
}

// segments returns the segments that the log had at the snapshot's position.
func (s *Snapshot) segments() []consensus.Segment {
	return slices.DeleteFunc(slices.Clone(s.chain.Log.Segments()), func(later consensus.Segment) bool { return later.Base > s.lsn+1 })
}
