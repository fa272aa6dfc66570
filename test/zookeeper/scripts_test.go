package zookeeper

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/testenv"
)

// TestScripts plays random scripts on a ZooKeeper and on each target, and compares the answers. On a
// difference, the test shrinks the script and prints the result. LEDGERD_SEED repeats a run.
func TestScripts(t *testing.T) {
	testenv.Shard(t, "zookeeper")
	reference := zookeeper.StartFrom(t, zookeeper.Newest(t), 1)
	for _, target := range targets {
		t.Run(target, func(t *testing.T) {
			seed := testenv.Number(t, "LEDGERD_SEED", uint64(time.Now().UnixNano()))
			count := testenv.Full(60, 500)
			if target == "comet" {
				count = (count + 9) / 10 // a write takes a block of CometBFT
			}
			c := comparison{t: t, run: fmt.Sprintf("/%s-%d", target, seed), reference: []string{reference[0].Address}}
			for _, s := range start(t, target) {
				if target == "zookeeper" {
					keepAwake(t, s.address)
					// The leader answers a sync at once, even before it has applied a write that a follower has answered.
					if strings.Contains(zookeeper.Monitor(s.address), "state\tleader") {
						continue
					}
				}
				c.target = append(c.target, s.address)
			}
			for i := range count {
				script := writer{Rand: rand.New(rand.NewPCG(seed, uint64(i)))}.script(60)
				if difference := c.differs(script); difference != "" {
					t.Fatalf("LEDGERD_SEED=%d, script %d: %s", seed, i, c.shorten(script, difference))
				}
			}
			t.Logf("%d equal scripts, seed %d", count, seed)
		})
	}
}

// keepAwake sends a read to a server every second, until the test ends. Without other traffic, an
// ensemble of ZooKeeper sometimes leaves a request unanswered until the session expires. Real
// clients send pings, but the sessions of a script do not.
func keepAwake(t *testing.T, address string) {
	c, err := zookeeper.Connect(address, zookeeper.Session{Timeout: 40 * time.Second})
	require.NoError(t, err)
	var reading sync.WaitGroup
	t.Cleanup(reading.Wait)
	reading.Go(func() {
		defer c.Drop()
		for tick := time.Tick(time.Second); ; {
			select {
			case <-tick:
			case <-t.Context().Done():
				return
			}
			if _, err := c.Do(zookeeper.OpExists, zookeeper.Request(nil).Text("/").Bool(false)); err != nil {
				t.Errorf("read at %s: %v", address, err)
				return
			}
		}
	})
}

// A comparison plays scripts on two clusters.
type comparison struct {
	t                 testing.TB
	run               string // path; each script has one of its own
	plays             int
	reference, target []string // addresses
}

// differs plays a script up to the first different answer, and returns the steps up to there. It
// returns "" if all answers are equal.
func (c *comparison) differs(script []step) string {
	c.t.Helper()
	c.plays++
	root := fmt.Sprintf("%s-%d", c.run, c.plays)
	var want, got []string
	var refused, err error
	var playing sync.WaitGroup
	playing.Go(func() { want, refused = (&player{servers: c.reference, root: root}).play(script) })
	got, err = (&player{servers: c.target, root: root}).play(script)
	playing.Wait()
	require.NoError(c.t, refused, "ZooKeeper")
	if err != nil {
		return describe(script, "", err.Error())
	}
	for i := range script {
		if want[i] != got[i] {
			return describe(script[:i+1], want[i], got[i])
		}
	}
	return ""
}

func describe(script []step, want, got string) string {
	var steps strings.Builder
	for _, s := range script {
		fmt.Fprintf(&steps, "\n%v", s)
	}
	return fmt.Sprintf("%s\nZooKeeper: %s\nledgerd:   %s", &steps, want, got)
}

// shorten leaves out steps as long as there is a difference, and returns the last one.
func (c *comparison) shorten(script []step, difference string) string {
	for size := len(script) / 2; size > 0; size /= 2 {
		for from := 0; from+size <= len(script); {
			shorter := slices.Concat(script[:from], script[from+size:])
			if d := c.differs(shorter); d != "" {
				script, difference = shorter, d
			} else {
				from += size
			}
		}
	}
	return difference
}
