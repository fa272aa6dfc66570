package pending

import (
	"context"
	"slices"
	"sync"
	"time"

	"ledgerd/consensus/wait"
	"ledgerd/node/specs"
	"ledgerd/rpc/logapi"
)

const (
	// tick is the time between two exchanges while a request waits. The members also begin their first
	// attempts this far apart. The command of the last signer does not wait for them.
	tick           = 5 * time.Second
	attemptTimeout = 5 * time.Minute
	// The pause between two attempts of a member doubles from firstPause to longestPause.
	firstPause, longestPause = 15 * time.Second, 5 * time.Minute
)

// An attempt is this node's work on an approved request.
type attempt struct {
	cancel  context.CancelFunc
	problem string // of the last try
}

// Run passes the requests on to the members until ctx ends. On a member, it also carries out the approved
// ones.
func (l *List) Run(ctx context.Context) {
	var attempts sync.WaitGroup
	defer attempts.Wait()
	for wait.Sleep(ctx, tick) == nil {
		if len(l.live()) == 0 {
			continue
		}
		l.spread(ctx)
		spec := specs.Last(l.log)
		place := spec.Place(l.opts.NodeKey)
		if place < 0 && spec.HasNodeKeys() {
			continue
		}
		for _, e := range l.live() {
			l.mu.Lock()
			if _, begun := l.mu.attempts[e.hash]; !begun && e.verdict() == logapi.Approved {
				ctx, cancel := context.WithCancel(ctx)
				l.mu.attempts[e.hash] = attempt{cancel: cancel}
				attempts.Go(func() { l.carryOut(ctx, e, time.Duration(max(place, 0))*tick) })
			}
			l.mu.Unlock()
		}
	}
}

func (l *List) live() []entry { return slices.DeleteFunc(l.entries(), l.ended) }

// carryOut tries a request, first after a delay, until it has ended or ctx ends.
func (l *List) carryOut(ctx context.Context, e entry, delay time.Duration) {
	for pause := firstPause; wait.Sleep(ctx, delay) == nil; delay, pause = pause, min(2*pause, longestPause) {
		e, known := l.find(e.hash)
		if !known || l.ended(e) {
			return
		} else if e.verdict() != logapi.Approved {
			continue
		}
		trying, cancel := context.WithTimeout(ctx, attemptTimeout)
		_, err := l.log.Reconfigure(trying, e.Request, e.Standing(), nil)
		cancel()
		if err == nil || ctx.Err() != nil || l.ended(e) {
			return
		}
		l.opts.Logger.Warn("an approved request has not taken effect; trying again later", "hash", e.hash, "err", err)
		l.mu.Lock()
		if a, wanted := l.mu.attempts[e.hash]; wanted {
			l.mu.attempts[e.hash] = attempt{a.cancel, err.Error()}
		}
		l.mu.Unlock()
	}
}
