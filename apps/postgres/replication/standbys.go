package replication

import (
	"maps"
	"math"
	"sync"
	"time"

	"ledgerd/consensus/wait"
)

// Silence is the time after which a standby's last report no longer counts.
const Silence = 5 * time.Second

// Unawaited is Report.Replayed of a standby for which no commit waits.
const Unawaited = math.MaxUint64

// A Report is what a standby's node tells the writer's node, in encoding/binary.
type Report struct {
	Replayed uint64 // the position in the WAL up to which queries see the commits
	Xmin     uint64 // the oldest transaction that a query needs, with its epoch; 0 without hot_standby_feedback
}

// Standbys combines the standbys' reports, because the server knows only its node as a standby.
type Standbys struct {
	Advanced chan struct{} // has a token when a standby has replayed more

	mu struct {
		sync.Mutex
		last map[string]heard // by node
	}
}

type heard struct {
	Report
	at time.Time
}

// NewStandbys returns Standbys without reports.
func NewStandbys() *Standbys {
	s := &Standbys{Advanced: make(chan struct{}, 1)}
	s.mu.last = make(map[string]heard)
	return s
}

// Note replaces the report of a node.
func (s *Standbys) Note(node string, r Report) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.Replayed > s.mu.last[node].Replayed {
		wait.Notify(s.Advanced)
	}
	s.mu.last[node] = heard{r, time.Now()}
}

// Slowest returns the oldest values in the reports that still count.
func (s *Standbys) Slowest() Report {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.mu.last, func(_ string, h heard) bool { return time.Since(h.at) > Silence })
	all := Report{Replayed: Unawaited}
	for _, h := range s.mu.last {
		all = Report{min(all.Replayed, h.Replayed), oldest(all.Xmin, h.Xmin)}
	}
	return all
}
