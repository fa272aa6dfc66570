package backlog

import (
	"context"
	"maps"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"ledgerd/consensus/wait"
)

const (
	// The bound is the WAL that the log takes in the time delay, within minBytes and maxBytes.
	delay    = 200 * time.Millisecond
	minBytes = 1 << 20
	maxBytes = 6 << 20

	interval     = 50 * time.Millisecond // between two looks at the server's sessions
	queryTimeout = 2 * time.Second
	memory       = 10 * time.Second // for which a session counts as heavy
	minSamples   = 16               // of a heavy transaction
)

// A Limiter watches one term of a writer. Its methods may be called concurrently.
type Limiter struct {
	drained atomic.Pointer[chan struct{}] // nil within the bound; otherwise closed on the return there
	rose    chan struct{}                 // has a token after the backlog was above the bound

	mu struct {
		sync.Mutex
		flushed, shipped, bound uint64
		samples                 map[uint32]int       // by transaction, since the last look
		heavy                   map[uint32]time.Time // by process: when it was last found
	}
}

// New returns a Limiter without a backlog. The caller calls Run.
func New() *Limiter {
	l := &Limiter{rose: make(chan struct{}, 1)}
	l.mu.bound, l.mu.samples, l.mu.heavy = minBytes, make(map[uint32]int), make(map[uint32]time.Time)
	return l
}

// Flushed notes the end of the server's WAL.
func (l *Limiter) Flushed(at uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.flushed = at
	l.compare()
}

// Shipped notes the end of the log's WAL, and the time that the log has taken for a number of bytes.
func (l *Limiter) Shipped(at, bytes uint64, took time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.shipped, l.mu.bound = max(l.mu.shipped, at), min(max(bytes*uint64(delay)/uint64(took+1), minBytes), maxBytes)
	l.compare()
}

// compare begins or ends the wait of the sessions. The caller holds mu.
func (l *Limiter) compare() {
	if l.mu.flushed > l.mu.shipped+l.mu.bound {
		l.drained.CompareAndSwap(nil, new(make(chan struct{})))
		wait.Notify(l.rose)
	} else if drained := l.drained.Swap(nil); drained != nil {
		close(*drained)
	}
}

// Sample notes the transaction of the record at the end of a page of WAL. 0 stands for none, as in VACUUM.
func (l *Limiter) Sample(xid uint32) {
	if xid != 0 && l.drained.Load() != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.mu.samples[xid]++
	}
}

// Run finds the heavy sessions until ctx ends. query returns the rows of a superuser's statement as
// texts, or none.
func (l *Limiter) Run(ctx context.Context, query func(ctx context.Context, sql string) [][]string) {
	for wait.Sleep(ctx, interval) == nil {
		select {
		case <-l.rose:
			limited, cancel := context.WithTimeout(ctx, queryTimeout)
			l.blame(query(limited, "SELECT pid, backend_xid, wait_event FROM pg_stat_get_activity(NULL) WHERE backend_xid IS NOT NULL"))
			cancel()
		case <-ctx.Done():
		}
	}
}

// blame matches the samples with the open transactions. The server does not show subtransactions, nor
// transactions that have ended without a wait for the log. If these make most of the WAL, each session
// counts that is in the middle of a write.
func (l *Limiter) blame(open [][]string) {
	number := func(text string) uint32 {
		n, _ := strconv.ParseUint(text, 10, 32) // 0 matches nothing
		return uint32(n)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	all, known := 0, 0
	for _, n := range l.mu.samples {
		all += n
	}
	for _, row := range open {
		known += l.mu.samples[number(row[1])]
	}
	maps.DeleteFunc(l.mu.heavy, func(_ uint32, found time.Time) bool { return time.Since(found) > memory })
	for _, row := range open {
		if l.mu.samples[number(row[1])] >= minSamples || all-known >= max(known, minSamples) && row[2] != "SyncRep" {
			l.mu.heavy[number(row[0])] = time.Now()
		}
	}
	clear(l.mu.samples)
}

// Hold returns when a server process may get the next bytes of its client, or when ctx ends. copying says
// that they belong to COPY FROM STDIN.
func (l *Limiter) Hold(ctx context.Context, pid int, copying bool) {
	drained := l.drained.Load()
	if drained == nil {
		return
	}
	l.mu.Lock()
	found := l.mu.heavy[uint32(pid)]
	l.mu.Unlock()
	if copying || time.Since(found) <= memory {
		select {
		case <-*drained:
		case <-ctx.Done():
		}
	}
}
