package apply

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
)

const (
	nearlyFull       = 0.8              // of a pool or the quota; a named client's share ends at seven eighths
	refusalLogPeriod = 10 * time.Second // between two lines about one setting
)

// refusals counts the requests that one setting has refused on this node.
type refusals struct {
	count  atomic.Uint64
	logged atomic.Int64 // Unix time of the last line, in nanoseconds
}

// Refused implements apps.Log.
func (p *Applier) Refused(ctx context.Context, setting string) {
	p.noteRefusal(access.ClientOf(ctx).Claim().Client, setting)
}

func (p *Applier) noteRefusal(client, setting string) {
	known, _ := p.refusals.LoadOrStore(setting, new(refusals))
	r, now := known.(*refusals), time.Now().UnixNano()
	count := r.count.Add(1)
	if last := r.logged.Load(); now-last >= int64(refusalLogPeriod) && r.logged.CompareAndSwap(last, now) {
		p.dispatcher.opts.Logger.Warn("a limit has refused a request", "setting", p.name+"."+setting, "client", client, "refusals", count)
	}
}

// noteSize reads the size and the pools of the application, so that metrics never wait for Apply.
func (p *Applier) noteSize() {
	if sized, ok := p.app.(apps.Sized); ok {
		p.size.Store(sized.Size())
	}
	if pooled, ok := p.app.(apps.Pooled); ok {
		l := p.newest.Load()
		p.pools.Store(new(pooled.Pools(l.quota, l.rules, l.params)))
	}
}

// lastPools returns Pooled.Pools after the last batch. It does not block.
func (p *Applier) lastPools() []apps.Pool {
	if pools := p.pools.Load(); pools != nil {
		return *pools
	}
	return nil
}

// Shortages returns a sentence for the quota and for each pool that is nearly full. It does not block.
func (p *Applier) Shortages() (all []string) {
	for _, pool := range append([]apps.Pool{{Param: apps.QuotaParam, Used: p.size.Load(), Limit: p.Quota()}}, p.lastPools()...) {
		if part := float64(pool.Used) / float64(pool.Limit); part > nearlyFull {
			all = append(all, fmt.Sprintf("%.0f%% of the parameter %s.%s is in use", 100*part, p.name, pool.Param))
		}
	}
	return all
}
