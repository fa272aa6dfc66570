package retention

import (
	"maps"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/node/snapshot"
)

func TestTrimPoint(t *testing.T) {
	for name, tc := range map[string]struct {
		p    trimPolicy
		want consensus.LSN
	}{
		"everything is kept":               {trimPolicy{900, 900, 1001, 0, 10}, 0},
		"nothing stands for the beginning": {trimPolicy{900, 0, 1001, 100, 10}, 0},
		"an empty log":                     {trimPolicy{0, 0, 1, 100, 10}, 0},
		"the operator wants most":          {trimPolicy{1000, 1000, 1001, 300, 10}, 700},
		"the snapshot is older":            {trimPolicy{1000, 500, 1001, 300, 10}, 490},
		"the ledger is not durable":        {trimPolicy{400, 500, 1001, 300, 10}, 390},
		"the window is the most":           {trimPolicy{1000, 1000, 1001, 5, 100}, 900},
		"shorter than the window":          {trimPolicy{50, 50, 51, 5, 100}, 0},
		"shorter than what is retained":    {trimPolicy{50, 50, 51, 100, 5}, 0},
		"just as long":                     {trimPolicy{100, 100, 101, 100, 5}, 0},
		"one more":                         {trimPolicy{101, 101, 102, 100, 5}, 1},
		"no bound overflows":               {trimPolicy{100, 100, 101, math.MaxUint64, math.MaxUint64}, 0},
		"nor does a long log":              {trimPolicy{math.MaxUint64, math.MaxUint64, math.MaxUint64, 1, 1}, math.MaxUint64 - 2},
	} {
		require.Equal(t, tc.want, tc.p.point(), name)
	}
}

// TestPayloadLimits simulates an application that writes 1 MiB a minute, and then rests. The payloads
// stay within the limit and above half of it, and none goes that the oldest snapshot needs.
func TestPayloadLimits(t *testing.T) {
	const writes, rest, mib = 3000, 1000, 1 << 20
	for name, c := range map[string]struct {
		limits      config.Apps
		state       int64
		least, most consensus.LSN // payloads that are kept
		snapshots   int
		left        bool // after the rest
	}{
		"bytes":       {config.Apps{RetainBytes: 200 * mib}, mib, 100, 202, 30, true},
		"large state": {config.Apps{RetainBytes: 200 * mib}, 1000 * mib, 100, 1002, 6, true},
		"time":        {config.Apps{RetainTime: 400 * time.Minute}, mib, 200, 402, 30, false},
		"count":       {config.Apps{RetainBytes: 100 * mib, Retain: 80}, mib, 50, 102, 60, true},
		"no limit":    {config.Apps{}, mib, 0, writes, 0, true},
	} {
		t.Run(name, func(t *testing.T) {
			p := payloads{limits: c.limits, keep: 2, time: func(lsn consensus.LSN) time.Time { return time.Unix(60*int64(lsn), 0) }}
			p.bytes = func(after consensus.LSN) int64 { return int64(p.last-max(after, p.gone)) * mib }
			made := 0
			for minute := consensus.LSN(1); minute <= writes+rest && (p.last == 0 || p.gone < p.last); minute++ {
				p.now, p.last, p.applied = p.time(minute), min(minute, writes), min(minute, writes)
				if p.snapshots = p.snapshots[:len(p.snapshots)-len(p.outdated())]; len(p.snapshots) > 0 {
					oldest := p.snapshots[len(p.snapshots)-1].LSN
					p.gone = max(p.gone, p.point(oldest))
					require.LessOrEqual(t, p.gone, oldest)
				}
				if p.snapshotDue() {
					p.snapshots = append([]snapshot.Info{{LSN: p.applied, Size: c.state}}, p.snapshots[:min(1, len(p.snapshots))]...)
					made++
				}
				if require.LessOrEqual(t, p.last-p.gone, c.most); p.gone > 0 && minute <= writes {
					require.GreaterOrEqual(t, p.last-p.gone, c.least)
				}
			}
			require.InDelta(t, c.snapshots, made, 1)
			require.Equal(t, c.left, p.gone < p.last)
		})
	}
}

func TestIneffectiveSettings(t *testing.T) {
	for name, c := range map[string]struct {
		settings map[string]string
		home     home.Home
		want     []string
	}{
		"defaults":         {nil, "home", nil},
		"no snapshots":     {map[string]string{"log.retain": "5000", "apps.retain": "5"}, "home", []string{"apps.retain", "log.retain"}},
		"with snapshots":   {map[string]string{"log.retain": "5000", "apps.retain": "5", "snapshot.every": "10", "log.hold": "7"}, "home", nil},
		"below the window": {map[string]string{"log.retain": "50", "snapshot.every": "10"}, "home", []string{"log.retain"}},
		"nothing to hold":  {map[string]string{"log.hold": "7"}, "home", []string{"log.hold"}},
		"no home":          {map[string]string{"snapshot.every": "10"}, "", []string{"snapshot.every"}},
	} {
		settings := config.Default()
		for key, value := range c.settings {
			require.NoError(t, settings.Set(key, value))
		}
		require.Equal(t, c.want, slices.Sorted(maps.Keys(Ineffective(settings, c.home, 1000))), name)
	}
}
