// Package scrub reads all stored data of a process again in the background, so that damage is found while
// other nodes still have good copies. Each store knows how to check and to repair itself. This package
// decides when, and how fast.
//
// Invariants:
//
//  1. A scrub reads no faster than its rate, apart from one read of some megabytes.
//  2. After a restart, a pass continues with the step that was interrupted. So a node that restarts
//     every day still reaches the end of its data.
//  3. A pass counts as complete only if each step has run to its end, with or without finding damage.
package scrub

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/metric"
	"ledgerd/consensus/store"
	"ledgerd/consensus/wait"
)

// A Store returns the steps that read some data again. It is called when their turn has come.
type Store func() ([]disk.Check, error)

// Options of New. All are required.
type Options struct {
	Stores func(context.Context) map[string]Store // by name; called for each pass
	Rate   func() int64                           // bytes a second; 0: the scrub waits
	File   string                                 // keeps the progress
	Log    *store.Damage                          // for the metrics

	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// A Scrubber makes one pass over the stores after the other.
type Scrubber struct {
	opts        Options
	at          progress
	since       atomic.Int64 // progress.Since
	read, found prometheus.Counter
}

// progress is the content of Options.File.
type progress struct {
	Store, Check string // the last step that has ended; empty between passes
	Incomplete   bool   // a step of this pass has failed
	Since        int64  // Unix time of the end of the last complete pass, or of the first start
}

const (
	firstPause = 5 * time.Second // leaves the disk to the start of the node
	passPause  = time.Minute
)

// New returns a scrubber that continues where the last one has stopped.
func New(opts Options) (*Scrubber, error) {
	s := &Scrubber{opts: opts}
	if text, err := os.ReadFile(opts.File); err != nil || json.Unmarshal(text, &s.at) != nil {
		s.at = progress{Since: time.Now().Unix()}
	}
	s.since.Store(s.at.Since)
	set := metric.NewSet(opts.Registerer, "scrub")
	s.read = set.Counter("read_bytes_total", "Bytes that the scrub has read from the disk.")
	s.found = set.Counter("findings_total", "Times that the scrub has found damage which needs another copy.")
	set.GaugeFunc("last_pass_timestamp_seconds", "When the scrub last reached the end of this node's data; at first, when it began.", func() float64 { return float64(s.since.Load()) })
	log := metric.NewSet(opts.Registerer, "log")
	log.GaugeFunc("damaged", "1 while this node's copy of the log has damage that is not repaired.", func() float64 { return metric.Bool(opts.Log.Err() != nil) })
	set.GaugeFunc("repairs", "Repairs of the log and the applications since the process started, also of damage that a start or a read has found.", func() float64 { return float64(opts.Log.Repairs()) })
	return s, errors.Join(set.Err(), log.Err())
}

// Run scrubs until ctx ends.
func (s *Scrubber) Run(ctx context.Context) {
	for pause := firstPause; wait.Sleep(ctx, pause) == nil; pause = passPause {
		stores, pace := s.opts.Stores(ctx), s.pace(ctx)
		for _, name := range slices.Sorted(maps.Keys(stores)) {
			if name >= s.at.Store && pace(0) == nil {
				s.scrub(ctx, name, stores[name], pace)
			}
		}
		if ctx.Err() != nil {
			return
		}
		if !s.at.Incomplete {
			s.since.Store(time.Now().Unix())
		}
		s.at = progress{Since: s.since.Load()}
		s.save()
	}
}

func (s *Scrubber) scrub(ctx context.Context, name string, store Store, pace disk.Pace) {
	checks, err := store()
	s.report(name, err)
	slices.SortFunc(checks, func(a, b disk.Check) int { return cmp.Compare(a.Name, b.Name) })
	for _, c := range checks {
		if name == s.at.Store && c.Name <= s.at.Check {
			continue
		}
		err := c.Run(pace)
		if ctx.Err() != nil {
			return
		}
		s.report(name, err)
		s.at.Store, s.at.Check = name, c.Name
		s.save()
	}
}

func (s *Scrubber) report(store string, err error) {
	if errors.Is(err, consensus.ErrCorrupt) {
		s.found.Inc()
		s.opts.Logger.Error("the scrub has found damage; check the disk", "store", store, "err", err)
	} else if err != nil {
		s.at.Incomplete = true
		s.opts.Logger.Warn("the scrub cannot read some data", "store", store, "err", err)
	}
}

// save needs no fsync, because a lost or torn file only makes a pass begin again.
func (s *Scrubber) save() {
	text, _ := json.Marshal(s.at) // strings and numbers
	if err := os.WriteFile(s.opts.File, text, 0o600); err != nil {
		s.opts.Logger.Debug("cannot save the progress of the scrub", "err", err)
	}
}

// pace returns the Pace of a pass. It sleeps in steps, so that a new rate takes effect soon, and so that
// small reads do not each cost a timer.
func (s *Scrubber) pace(ctx context.Context) disk.Pace {
	const steps = 4 // a second
	debt := int64(0)
	return func(bytes int) error {
		s.read.Add(float64(bytes))
		debt += int64(bytes)
		for {
			share := (s.opts.Rate() + steps - 1) / steps
			if debt < share || wait.Sleep(ctx, time.Second/steps) != nil {
				return ctx.Err()
			}
			debt -= share
		}
	}
}
