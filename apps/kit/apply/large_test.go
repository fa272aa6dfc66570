package apply_test

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/test/testenv"
)

// roomy takes half a second for the command "large". Each other command takes one of ten seats.
type roomy struct {
	apps.App
	seats int64
}

func isLarge(command []byte) bool { return string(command) == "large" }

func (r *roomy) Apply(ctx context.Context, b apps.Batch) (results []any, err error) {
	for _, c := range b.Commands {
		switch {
		case isLarge(c.Payload):
			c.Meter.Extend(10 * apps.Budget)
			time.Sleep(time.Second / 2)
			_ = c.Meter.Charge(0, 10*apps.Budget)
		case r.seats < 10:
			r.seats++
		default:
			c.Meter.Refuse("max_seats")
		}
		results = append(results, c.Meter.Err())
	}
	return results, r.Advance(ctx, b.LSN())
}

func (r *roomy) Pools(int64, uint32, map[string]string) []apps.Pool {
	return []apps.Pool{{Param: "max_seats", Used: r.seats, Limit: 10}}
}

func runRoomy(t *testing.T, o apply.Options, test func(p *apply.Applier, propose func(string))) {
	synctest.Test(t, func(t *testing.T) {
		d, err := apply.NewDispatcher(newLog(), o)
		require.NoError(t, err)
		p, err := d.Add("roomy", &roomy{App: &fragile{apply: echo}}, apply.AppOptions{Large: isLarge})
		require.NoError(t, err)
		go func() { _ = d.Run(t.Context()) }()
		test(p, func(command string) {
			if out, err := p.Propose(t.Context(), []byte(command)); err != nil || out.Result != nil {
				t.Error(command, out.Result, err)
			}
		})
	})
}

// TestLargeCommands: large commands get a quarter of the time, and a small one waits for at most one of them.
func TestLargeCommands(t *testing.T) {
	runRoomy(t, apply.Options{}, func(_ *apply.Applier, propose func(string)) {
		began := time.Now()
		var all sync.WaitGroup
		for range 5 {
			all.Go(func() { propose("large") })
		}
		synctest.Wait()
		propose("small")
		require.LessOrEqual(t, time.Since(began), time.Second/2)
		all.Wait()
		require.Equal(t, 8500*time.Millisecond, time.Since(began))
	})
}

// TestPools: a full pool shows in the warnings and the metrics, and its refusals in one line of the log.
func TestPools(t *testing.T) {
	var lines testenv.Buffer
	registry := prometheus.NewRegistry()
	runRoomy(t, apply.Options{Logger: slog.New(slog.NewTextHandler(&lines, nil)), Registerer: registry}, func(p *apply.Applier, propose func(string)) {
		for seats := range 13 {
			require.Len(t, p.Shortages(), seats/9)
			propose("small")
		}
		require.Equal(t, []string{"100% of the parameter roomy.max_seats is in use"}, p.Shortages())
		require.Equal(t, 1, strings.Count(lines.String(), "setting=roomy.max_seats"))
		require.Subset(t, testenv.Metrics(t, registry), map[string]float64{
			"ledgerd_app_pool_used app=roomy param=max_seats": 10, "ledgerd_app_pool_limit app=roomy param=max_seats": 10, "ledgerd_app_limit_refusals_total app=roomy setting=max_seats": 3,
		})
	})
}
