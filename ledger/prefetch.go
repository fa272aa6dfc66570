package ledger

import (
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/consensus"
	"ledgerd/ledger/keyhint"
)

// Entries are prepared in stretches, because a check of hints costs less for each signature the more
// signatures it has. A stretch starts as soon as it is large, or Apply has reached the stretch before
// it. So entries gather only while Apply has other work, and never wait for more entries.

// largeStretch is the size of the payloads from which a stretch starts at once: about 500 transfers.
const largeStretch = 128 << 10

// A stretch is a number of entries that are prepared together.
type stretch struct {
	records  []consensus.Record
	prepared []*preparation // for records
	bytes    int            // of the payloads
	reached  bool           // Apply has asked for one of the entries
	ready    chan struct{}
}

// readAhead has the entries between Prefetch and Apply. The dispatcher's inbox bounds them.
type readAhead struct {
	sync.Mutex
	byLSN   map[consensus.LSN]*preparation
	started *stretch // the newest one; nil: none yet
	open    *stretch // not started; nil: none
}

// Prefetch implements apply.Prefetcher. While earlier blocks are executed, it decodes batches and finds
// the senders of their transactions on all cores.
func (l *Ledger) Prefetch(entries []consensus.Entry) {
	a := &l.ahead
	a.Lock()
	defer a.Unlock()
	for _, e := range entries {
		if a.add(e); a.open.bytes >= largeStretch {
			l.startStretch()
		}
	}
	if a.started == nil || a.started.reached {
		l.startStretch()
	}
}

func (a *readAhead) add(e consensus.Entry) {
	if a.byLSN == nil {
		a.byLSN = make(map[consensus.LSN]*preparation)
	}
	if a.open == nil {
		a.open = &stretch{ready: make(chan struct{})}
	}
	s, p := a.open, &preparation{begun: time.Now(), stretch: a.open}
	s.records, s.prepared, s.bytes = append(s.records, e.Record), append(s.prepared, p), s.bytes+len(e.Record.Payload)
	a.byLSN[e.LSN] = p
}

// takePreparations returns the preparations of entries, also of those that Prefetch has not seen.
func (l *Ledger) takePreparations(entries []consensus.Entry) []*preparation {
	a, prepared := &l.ahead, make([]*preparation, len(entries))
	a.Lock()
	for i, e := range entries {
		if a.byLSN[e.LSN] == nil {
			a.add(e)
		}
		prepared[i] = a.byLSN[e.LSN]
		prepared[i].stretch.reached = true
		delete(a.byLSN, e.LSN)
	}
	if a.open != nil && (a.open.reached || a.started == nil || a.started.reached) {
		l.startStretch()
	}
	a.Unlock()
	for _, p := range prepared {
		<-p.stretch.ready
	}
	return prepared
}

// startStretch starts the open stretch, if there is one. Stretches are prepared in the order of their
// starts. The caller holds ahead.
func (l *Ledger) startStretch() {
	s, before := l.ahead.open, l.ahead.started
	if s == nil {
		return
	}
	l.ahead.started, l.ahead.open = s, nil
	go func() {
		defer close(s.ready)
		if before != nil {
			<-before.ready
		}
		var w unknownSenders
		for i, p := range s.prepared {
			l.prepare(p, s.records[i], &w)
		}
		s.records, s.prepared = nil, nil // an idle ledger keeps its newest stretch
		l.findSenders(w)
	}()
}

// findSenders caches the senders in the transactions. It checks their hints or recovers them.
func (l *Ledger) findSenders(unknown unknownSenders) {
	counts := l.hints.Senders(unknown.txs, unknown.hints)
	l.metrics.hinted.Add(float64(counts.Hinted))
	l.metrics.recovered.Add(float64(counts.Recovered))
	l.metrics.falseHints.Add(float64(counts.False))
}

// unknownSenders are the transactions of a stretch that are not from this node's pool.
type unknownSenders struct {
	txs   []*types.Transaction
	hints []keyhint.Hint // for txs
}
