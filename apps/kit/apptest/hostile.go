package apptest

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// What an entry may cost before the hostile client calls it uncharged. The slack covers work that
// many entries share, such as the growth of a table. The factors are wide, because the measures
// include the garbage collector, and the allocations of all goroutines.
const (
	slackBytes   = 32 << 20
	bytesFactor  = 16
	slackTime    = 100 * time.Millisecond
	timePerStep  = 5 * time.Microsecond
	measurements = 3 // of a suspect entry, each on a new replica; the least counts

	// A snapshot may have this multiple of the largest Size. A file has free pages, for example.
	snapshotFactor = 4
	snapshotSlack  = 8 << 20
)

// testHostile attacks new replicas, one after the other. It makes one short attack. It goes on
// for 15 seconds with LEDGERD_SCALE=shard, and for ten minutes with LEDGERD_SCALE=full.
// LEDGERD_HOSTILE_SEED sets the first seed.
//
// Only the full attack can fail because of CPU time. That time depends on the machine, on its other
// work and on the race detector, so it needs a run of its own.
func (h *Harness) testHostile(t *testing.T) {
	testenv.NotShort(t) // one goroutine
	duration := testenv.Size(0, 0, testenv.Full(15*time.Second, 10*time.Minute))
	var worst record
	first, begin := testenv.Number[uint64](t, "LEDGERD_HOSTILE_SEED", 0), time.Now()
	for seed := first; seed == first || time.Since(begin) < duration; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { // a subtest removes its files
			a := h.newAttack(t, seed, &worst)
			a.timed = testenv.Full(false, true)
			require.NoError(t, a.run())
		})
		if t.Failed() {
			return
		}
	}
	t.Logf("%s: %d commands; the most CPU time for one command is %v, and for one entry %v", h.App, worst.commands, worst.command, worst.entry)
}

// A record has the worst that attacks have caused.
type record struct {
	commands       int
	command, entry time.Duration
}

// An attack applies hostile entries on one replica, without a dispatcher.
type attack struct {
	*Harness
	t      testing.TB
	dice   Dice
	worst  *record
	honest [][]byte // from Payload
	timed  bool     // CPU time is judged too

	entries, bytes int // that the attack has left
	quota          int64
	history        []apps.Batch
	millis         uint64 // on the application's clock
	largest        int64  // Size
}

// newAttack returns a short attack for seed 0. Higher seeds also make longer ones, with larger states.
func (h *Harness) newAttack(t testing.TB, seed uint64, worst *record) *attack {
	scale := 1 << (seed % 3 * 2)
	a := &attack{Harness: h, t: t, worst: worst, entries: testenv.Size(80, 80, 150) * scale, bytes: 16 << 20 * scale}
	a.dice = Dice{rand.New(rand.NewPCG(seed, 0)), h.New(t).Open(t)}
	a.quota = min(quotaOf(a.dice.App), int64(4<<20*scale))
	for i := range h.Records {
		a.honest = append(a.honest, h.Payload(i))
	}
	return a
}

// run returns an error if the application stops, does more than it has charged, or has a state that
// another replica cannot restore and continue.
func (a *attack) run() error {
	app := a.dice.App
	defer app.Close()
	for ; a.entries > 0 && a.bytes > 0; a.entries-- {
		if _, err := a.strike(a.commands()); err != nil {
			return err
		}
	}
	var snapshot bytes.Buffer
	WriteSnapshot(a.t, app, &snapshot)
	if _, sized := app.(apps.Sized); sized && int64(snapshot.Len()) > snapshotFactor*a.largest+snapshotSlack {
		return fmt.Errorf("uncounted growth: a snapshot of %d bytes, but Size was at most %d", snapshot.Len(), a.largest)
	}
	other := a.New(a.t).Open(a.t)
	defer other.Close()
	if err := other.Restore(a.t.Context(), &snapshot); err != nil {
		return fmt.Errorf("the snapshot does not restore: %w", err)
	}
	// The other replica has no clients, and does not get the commands that were postponed.
	for range 10 {
		if digestOf(a.t, app) != digestOf(a.t, other) || sizeOf(app) != sizeOf(other) {
			return fmt.Errorf("the restored replica differs at lsn %d", app.Applied())
		}
		b, err := a.strike(a.commands())
		if err != nil {
			return err
		}
		b.Commands = slices.DeleteFunc(b.Commands, func(c apps.Command) bool { return errors.Is(c.Meter.Err(), apps.ErrPostponed) })
		if _, err := a.apply(other, &b, false); err != nil {
			return err
		}
	}
	return nil
}

func sizeOf(app apps.App) int64 {
	if sized, ok := app.(apps.Sized); ok {
		return sized.Size()
	}
	return 0
}

// commands returns the commands of the next entry: mostly one, sometimes none or a full record.
func (a *attack) commands() [][]byte {
	all := [][]byte{a.command()}
	switch {
	case a.Unbatched || !a.dice.Rarely(5):
		return all
	case a.dice.Rarely(4):
		return nil
	}
	const maxCommands, maxBytes = 1024, 512 << 10 // of a record
	same := a.dice.Rarely(2)
	for size := len(all[0]); len(all) < maxCommands; {
		next := all[0]
		if !same {
			next = a.command()
		}
		if size += len(next); size > maxBytes {
			break
		}
		all = append(all, next)
	}
	return all
}

func (a *attack) command() (command []byte) {
	mutations := Pick(a.dice, 0, 1, 1, 2)
	if a.Hostile == nil {
		command = a.honest[len(a.history)%len(a.honest)]
	} else if command = a.Hostile(a.dice); !a.dice.Rarely(8) {
		mutations = 0
	}
	for ; mutations > 0 && len(command) < apps.MaxCommandBytes; mutations-- {
		command = a.dice.mutate(command)
	}
	return command[:min(len(command), apps.MaxCommandBytes)]
}

// strike applies an entry with commands, and checks its cost.
func (a *attack) strike(commands [][]byte) (apps.Batch, error) {
	if a.millis += 100; a.dice.Rarely(20) {
		a.millis += a.dice.Uint64N(60_000)
	}
	app := a.dice.App
	b := apps.Batch{Entries: []consensus.Entry{{LSN: app.Applied() + 1, Epoch: 1, UnixMilli: 1_700_000_000_000 + a.millis}}, Rules: apply.NewestRules}
	clock := make([]byte, apps.ClockBytes)
	binary.BigEndian.PutUint64(clock, a.millis)
	require.NoError(a.t, b.Clock.UnmarshalBinary(clock))
	for _, c := range commands {
		b.Commands = append(b.Commands, apps.Command{Entry: &b.Entries[0], Payload: c, Rules: b.Rules, Author: "bank-a", Client: []string{"", "x", "y"}[len(c)%3]})
		a.bytes -= len(c)
	}
	if a.Unbatched {
		b.Entries[0].Record.Payload = commands[0]
	}
	a.history = append(a.history, b)
	used, err := a.apply(app, &b, true)
	if err == nil && !a.Unbatched {
		err = a.judge(b, &used)
	}
	if err != nil {
		return b, fmt.Errorf("entry %d with %d commands %.80q: %w", b.LSN(), len(commands), commands[:min(len(commands), 1)], err)
	}
	a.worst.commands += len(commands)
	if a.worst.entry = max(a.worst.entry, used.time); len(commands) == 1 && used.time > a.worst.command {
		a.worst.command = used.time
		if used.time > slackTime/2 {
			a.t.Logf("entry %d takes %v for charges of %d and %d bytes: %.60q", b.LSN(), used.time, b.Commands[0].Meter.Used(), b.Meter.Used(), commands[0])
		}
	}
	return b, nil
}

// A cost is what a call of Apply has used.
type cost struct {
	time  time.Duration // of the CPU, on the calling thread
	bytes uint64        // allocated
}

// judge compares the cost of the last batch with its charges, and the state with the quota. It
// lowers used if the cost does not repeat.
func (a *attack) judge(b apps.Batch, used *cost) (err error) {
	// A store with a history may write as much again when all is deleted.
	if a.largest = max(a.largest, sizeOf(a.dice.App)); a.largest > 3*a.quota {
		return fmt.Errorf("a state of %d bytes exceeds its quota of %d", a.largest, a.quota)
	}
	charged := b.Meter.Used()
	for _, c := range b.Commands {
		charged += c.Meter.Used()
	}
	allowed := cost{slackTime + time.Duration(charged/apps.StepBytes)*timePerStep, slackBytes + bytesFactor*uint64(charged)}
	within := func() bool { return (!a.timed || used.time <= allowed.time) && used.bytes <= allowed.bytes }
	for range measurements - 1 {
		if within() && (!a.timed || len(b.Commands) != 1 || used.time <= max(slackTime, a.worst.command)) {
			return nil
		}
		var again cost
		replica := a.New(a.t).Open(a.t)
		for _, earlier := range a.history {
			if again, err = a.apply(replica, &earlier, true); err != nil {
				break
			}
		}
		if err := errors.Join(err, replica.Close()); err != nil {
			return err
		}
		*used = cost{min(used.time, again.time), min(used.bytes, again.bytes)}
	}
	if !within() {
		return fmt.Errorf("uncharged cost: %v of CPU time and %d allocated bytes, for charges of %d bytes", used.time, used.bytes, charged)
	}
	return nil
}

// apply calls Apply with new meters, which it leaves in b.
func (a *attack) apply(app apps.App, b *apps.Batch, awaited bool) (used cost, err error) {
	b.Commands = slices.Clone(b.Commands)
	for i := range b.Commands {
		b.Commands[i].Awaited = awaited
	}
	if !a.Unbatched {
		b.SetMeters(a.quota)
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("the application stops: panic: %v\n%s", cause, debug.Stack())
		}
	}()
	before := cost{threadTime(), allocated()}
	results, err := app.Apply(a.t.Context(), *b)
	if err == nil {
		_, err = app.StateHash()
	}
	used = cost{threadTime() - before.time, allocated() - before.bytes}
	if err == nil && len(results) != len(b.Commands) {
		err = fmt.Errorf("%d results", len(results))
	}
	if err != nil {
		return used, fmt.Errorf("the application stops: %w", err)
	}
	return used, nil
}

func allocated() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}
