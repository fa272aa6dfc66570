package view

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"ledgerd/consensus"
)

// A large record delays all records after it, on the network and on each disk. So while other
// applications write, an application's large commands get only a part of the log's time.
const (
	freeBytes  = 1 << 10   // a smaller command never waits
	largeBytes = 32 << 10  // from here on, a command waits in the second lane
	laneBytes  = 256 << 10 // of the commands in a lane that are in flight or rest
	// After its answer, a command rests in its lane for restFactor times its latency, for each node
	// that sends large records. All nodes together then use a quarter of the time.
	restFactor = 3
	maxRest    = 2 * time.Second // an election must not slow the commands after it
	// recently is how long an entry shows that its application or its author writes.
	recently = 2 * time.Second
)

// A pacer slows down the commands of one application, while other applications write.
type pacer struct {
	lanes [2]*semaphore.Weighted

	mu struct {
		sync.Mutex
		others  time.Time            // of the last command of another application
		senders map[uint64]time.Time // of the last large record, by author
	}
}

func newPacer() *pacer {
	p := &pacer{lanes: [2]*semaphore.Weighted{semaphore.NewWeighted(laneBytes), semaphore.NewWeighted(laneBytes)}}
	p.mu.senders = make(map[uint64]time.Time)
	return p
}

// observe notes a group that the log has just ordered. app is the pacer's application.
func (p *pacer) observe(app string, group []consensus.Entry, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range group {
		switch r := &group[i].Record; {
		case r.App == app && len(r.Payload) >= largeBytes:
			p.mu.senders[r.Author] = now
		case r.App != app && r.App != consensus.AppLog && r.App != consensus.AppClock:
			p.mu.others = now
		}
	}
}

// senders returns the number of nodes that share the application's part of the time, or 0 if the
// application has the log to itself.
func (p *pacer) senders() (n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.mu.others) > recently {
		return 0
	}
	for _, last := range p.mu.senders {
		if time.Since(last) <= recently {
			n++
		}
	}
	return max(n, 1)
}

// admit waits for the turn of a command with a size in bytes. The caller calls answered afterwards.
func (p *pacer) admit(ctx context.Context, size int) (answered func(), err error) {
	if size < freeBytes || p.senders() == 0 {
		return func() {}, nil
	}
	lane, weight := p.lanes[0], int64(min(size, laneBytes))
	if size >= largeBytes {
		lane = p.lanes[1]
	}
	if err := lane.Acquire(ctx, weight); err != nil {
		return nil, err
	}
	sent := time.Now()
	return func() {
		rest := time.Since(sent) * time.Duration(restFactor*p.senders())
		time.AfterFunc(min(rest, maxRest), func() { lane.Release(weight) })
	}, nil
}
