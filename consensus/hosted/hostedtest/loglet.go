package hostedtest

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/hosted"
	"ledgerd/consensus/logtest"
)

// RunLoglet runs the suite of package logtest with the engine on a driver. It chooses the names of the
// sequences, and leaves them on the backing store.
func RunLoglet(t *testing.T, driver hosted.Driver, target hosted.Target, members int) {
	logtest.Run(t, logtest.Harness{Members: members, Switch: true, New: func(tb logtest.TB, env logtest.Env) logtest.Cluster {
		network, driver := logtest.NewNetwork(1), adapt(driver, env.Now)
		tb.Cleanup(network.Close)
		spec := consensus.Spec{Engine: driver.Name, Params: map[string]string{"address": target.Address}, Quorums: consensus.Quorums{Hosted: true}}
		maps.Copy(spec.Params, target.Params)
		for i := range members {
			spec.Members = append(spec.Members, consensus.Member{ID: uint64(i + 1), Name: fmt.Sprint("node", i), NodeKey: env.NodeKey(i).Public().(ed25519.PublicKey)})
		}
		return logtest.Cluster{Spec: spec, Freeze: network.Freeze, Engine: func(member int) engine.Engine {
			engine, err := hosted.New(driver, engine.Env{
				NodeKey: env.NodeKey(member), Now: env.Now, Transport: network,
				Login: func(string) (engine.Login, error) { return target.Login, nil },
			})
			require.NoError(tb, err)
			return engine
		}}
	}})
}

// adapt returns the driver for one check. All checks have the same genesis, so the names get a suffix.
// The suite runs no `init`, so the first connection creates a sequence.
func adapt(driver hosted.Driver, now func() time.Time) hosted.Driver {
	dial, suffix := driver.Dial, "-"+strings.ToLower(rand.Text()[:12])
	var created sync.Map
	driver.Dial = func(ctx context.Context, t hosted.Target) (hosted.Sequence, error) {
		t.Name += suffix
		s, err := dial(ctx, t)
		if err != nil {
			return nil, err
		}
		if _, known := created.Load(t.Name); !known {
			if err := s.Create(ctx); err != nil {
				s.Close()
				return nil, err
			}
			created.Store(t.Name, true)
		}
		return adapted{s, now}, nil
	}
	return driver
}

type adapted struct {
	hosted.Sequence
	now func() time.Time
}

// Now returns the suite's clock, which stands for all clocks.
func (a adapted) Now(context.Context) (time.Time, error) { return a.now(), nil }

// Trim does nothing, because the suite returns all members to earlier copies of their disks.
func (adapted) Trim(context.Context, hosted.Cursor) error { return nil }
