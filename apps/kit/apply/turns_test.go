package apply_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/access/accesstest"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
)

func asClient(t *testing.T, name string, limits map[string]string) context.Context {
	clients := accesstest.New(t)
	clients.Token(name, "costly:write")
	clients.Apply(access.Change{Op: access.Set, Name: name, Limits: limits})
	return access.WithClient(t.Context(), clients.Named(name))
}

// TestClientsShareTheRate: a client alone has the whole rate, or its own. Its flood does not delay another.
func TestClientsShareTheRate(t *testing.T) {
	for _, size := range []int{512, 2 << 10, 64 << 10} {
		synctest.Test(t, func(t *testing.T) {
			log := newLog()
			log.Apps = map[string][]byte{"costly": consensus.EncodeParams(map[string]string{"rate": fmt.Sprint(10*size, "B")})}
			p, stop := apptest.Start(t, log, "costly", newCostly(), false)
			defer stop()
			took := func(ctx context.Context, commands int) time.Duration {
				begin := time.Now()
				for range commands {
					_, err := p.Propose(ctx, make([]byte, size))
					require.NoError(t, err)
				}
				return time.Since(begin)
			}
			noisy := asClient(t, "noisy", nil)
			require.Equal(t, 9*time.Second, took(noisy, 101))
			require.Equal(t, 9*time.Second, took(asClient(t, "slow", map[string]string{"costly.rate": fmt.Sprint(2*size, "B")}), 21))

			var flood sync.WaitGroup
			defer flood.Wait()
			for _, ctx := range []context.Context{noisy, asClient(t, "second", nil), asClient(t, "third", nil)} {
				for range 100 {
					flood.Go(func() { _, _ = p.Propose(ctx, make([]byte, size)) })
					synctest.Wait()
				}
			}
			require.LessOrEqual(t, took(asClient(t, "shop", nil), 10), 4*time.Second, "every fourth turn")
		})
	}
}

// TestClientsShareTheWork: one client's commands need 2,000 entries, and another's waits for a few.
func TestClientsShareTheWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, app, noisy := newLog(), newCostly(), asClient(t, "noisy", nil)
		log.Delay = time.Second
		p, stop := apptest.Start(t, log, "costly", app, false)
		var flood sync.WaitGroup
		for i := range 6000 {
			flood.Go(func() {
				out, err := p.Propose(noisy, fmt.Append(nil, i))
				assert.NoError(t, err)
				assert.Equal(t, fmt.Sprint(i), out.Result)
			})
		}
		synctest.Wait()
		begin := time.Now()
		_, err := p.Propose(asClient(t, "shop", nil), []byte("order"))
		assert.NoError(t, err)
		assert.Less(t, time.Since(begin), 4*log.Delay)
		flood.Wait()
		stop()
		for command, times := range app.applied {
			require.Equal(t, 1, times, command)
		}
	})
}
