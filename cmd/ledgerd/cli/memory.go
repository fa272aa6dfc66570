package cli

import (
	"log/slog"
	"math"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"

	"ledgerd/consensus"
	"ledgerd/node/config"
)

// tuneCollector sets how far the heap grows between two garbage collections. Execution allocates
// much memory that is garbage after the block. At 300 %, the collector needs a third of the CPU
// time that it needs at Go's default of 100 %. The environment variable GOGC has priority.
func tuneCollector(c *config.Config, getenv func(string) string) {
	if getenv("GOGC") == "" {
		debug.SetGCPercent(c.Node.GCPercent)
	}
}

// heapLimit returns the limit for the collector's memory in bytes, given the live part of it. The
// collector always gets room for garbage, because without any it would take half of the CPU time.
// over reports that this room exceeds node.memory.
func heapLimit(c *config.Config, live int64) (limit int64, over bool) {
	budget, needed := c.HeapBudget(), live+max(live/2, 64<<20)
	return max(budget, needed), needed > budget
}

// keepBudget keeps the process within node.memory, until stop is called.
func keepBudget(c *config.Config, logger *slog.Logger) (stop func()) {
	warn := sync.OnceFunc(func() {
		logger.Warn("the node needs more memory than its budget; raise node.memory", "budget", consensus.ByteSize(c.Node.Memory))
	})
	stopped := make(chan struct{})
	var keeping sync.WaitGroup
	keeping.Go(func() {
		defer debug.SetMemoryLimit(math.MaxInt64)
		live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
		for tick := time.Tick(250 * time.Millisecond); ; {
			metrics.Read(live)
			limit, over := heapLimit(c, int64(live[0].Value.Uint64()+live[1].Value.Uint64()))
			if over {
				warn()
			}
			if limit != debug.SetMemoryLimit(-1) {
				debug.SetMemoryLimit(limit)
			}
			select {
			case <-tick:
			case <-stopped:
				return
			}
		}
	})
	return func() { close(stopped); keeping.Wait() }
}
