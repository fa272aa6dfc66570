package hosted

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
	"ledgerd/consensus/wait"
)

const (
	// Together they are less than a peer waits for Prepare.
	probeTimeout, meetTimeout = 8 * time.Second, 1500 * time.Millisecond
	racers, probeRounds       = 3, 8
)

// Prepare implements engine.Engine. It tests the backing store, and creates the segment's sequence.
// The error for a backing store that fails a test is a consensus.ErrUnfit. consensus.ErrUnreachable
// if this node does not find a majority of the members on the backing store.
func (e *Engine) Prepare(ctx context.Context, store *store.Store, next consensus.Segment) error {
	if err := e.Engine.Prepare(ctx, store, next); err != nil {
		return err
	}
	begun := time.Now()
	err := e.test(ctx, store, next)
	if err == nil { // the others' probes may take all their time, however fast this one was
		if err := e.meet(ctx, next, max(probeTimeout-time.Since(begun), meetTimeout)); err != nil {
			return cmp.Or(ctx.Err(), fmt.Errorf("%w: %w", consensus.ErrUnreachable, e.describe(next, err)))
		}
		err = e.with(ctx, next, func(host Sequence) error { return host.Create(ctx) })
	}
	if err != nil {
		return cmp.Or(ctx.Err(), fmt.Errorf("%w: %w", consensus.ErrUnfit, e.describe(next, err)))
	}
	return nil
}

// create is Prepare for a segment that begins without a majority: the first one, or a recovered one.
func (e *Engine) create(ctx context.Context, seg consensus.Segment) error {
	if err := e.test(ctx, nil, seg); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	return e.with(ctx, seg, func(host Sequence) error { return host.Create(ctx) })
}

// test runs a probe, unless one has just passed. store is nil while this network orders nothing.
func (e *Engine) test(ctx context.Context, store *store.Store, seg consensus.Segment) error {
	e.probing.Lock()
	defer e.probing.Unlock()
	if e.probing.passed == seg.Identity && e.Options.Now().Sub(e.probing.at).Abs() <= probeTimeout {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	err := e.probe(ctx, store, seg)
	if err == nil {
		e.probing.passed, e.probing.at = seg.Identity, e.Options.Now()
	}
	return err
}

// meet waits until the backing store shows the probes of a majority of a segment's members. One
// address may lead the members to different data, but only one place can have the probes of a
// majority (invariant 5).
func (e *Engine) meet(ctx context.Context, seg consensus.Segment, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	missing := slices.DeleteFunc(slices.Clone(seg.Spec.Members), func(m consensus.Member) bool { return m.NodeKey.Equal(e.Key) })
	for {
		var probed sync.Map // by id
		var looking sync.WaitGroup
		for _, m := range missing { // at once, because each look needs a new connection
			looking.Go(func() { probed.Store(m.ID, e.hasProbed(ctx, seg, m.NodeKey)) })
		}
		looking.Wait()
		missing = slices.DeleteFunc(missing, func(m consensus.Member) bool { found, _ := probed.Load(m.ID); return found.(bool) })
		if len(seg.Spec.Members)-len(missing) >= seg.Spec.Majority() {
			return nil
		} else if wait.Sleep(ctx, 100*time.Millisecond) != nil {
			break
		}
	}
	var names []string
	for _, m := range missing {
		names = append(names, m.String())
	}
	return fmt.Errorf("this node does not see what %s have written there; they are down, or %s", strings.Join(names, ", "), otherData)
}

const otherData = "the address leads the members to different data, such as a server on each machine or a schema for each role"

// hasProbed reports whether the last frame of a member's probe names a segment.
func (e *Engine) hasProbed(ctx context.Context, seg consensus.Segment, member ed25519.PublicKey) bool {
	host, err := e.dial(ctx, seg, probeName(seg, member))
	if err != nil {
		return false
	}
	defer host.Close()
	b, err := host.Bounds(ctx, 0)
	if err != nil || b.Next == 0 {
		return false
	}
	last, _ := host.Read(ctx, b.Next-1)
	return len(last) > 0 && bytes.HasPrefix(last[0], seg.Identity[:])
}

func probeName(seg consensus.Segment, member ed25519.PublicKey) string {
	return fmt.Sprintf("%x-probe-%x", seg.Network[:4], member[:8])
}

// probe tests a backing store with a sequence of this node's own, of which one small frame stays.
func (e *Engine) probe(ctx context.Context, store *store.Store, seg consensus.Segment) error {
	if e.env.Login != nil {
		if _, err := e.env.Login(seg.Spec.Params[paramAddress]); err != nil {
			return err
		}
	}
	hosts, errs := make([]Sequence, racers), make([]error, racers)
	var dialing sync.WaitGroup
	for i := range hosts { // at once, because a dial takes many round trips
		dialing.Go(func() { hosts[i], errs[i] = e.dial(ctx, seg, probeName(seg, e.Key)) })
	}
	dialing.Wait()
	for i, host := range hosts {
		if errs[i] == nil {
			defer host.Close()
		}
	}
	if err := cmp.Or(errs...); err != nil {
		return err
	}
	if err := hosts[0].Check(ctx); err != nil {
		return err
	}
	if err := hosts[0].Create(ctx); err != nil {
		return fmt.Errorf("cannot write: %w", err)
	}
	var since consensus.LSN
	if store != nil {
		since = store.Next()
	}
	nonce, next := []byte(rand.Text()), uint64(0)
	// SeaweedFS answers the losers of a race only after seconds, so a slow host gets fewer rounds.
	for round, begin := 0, time.Now(); round < probeRounds && time.Since(begin) < probeTimeout/4; round++ {
		var err error
		if next, err = race(ctx, hosts, slices.Concat(seg.Identity[:], nonce)); err != nil {
			return err
		}
	}
	if _, err := hosts[0].Now(ctx); err != nil {
		return fmt.Errorf("cannot read the clock: %w", err)
	}
	if err := hosts[0].Trim(ctx, Cursor{Position: next}); err != nil {
		return fmt.Errorf("cannot delete: %w", err)
	}
	if store == nil {
		return nil
	}
	return e.refuseOwnLog(ctx, store, since, nonce)
}

// race lets all connections put a frame with a prefix at the next position, which it returns.
func race(ctx context.Context, hosts []Sequence, prefix []byte) (uint64, error) {
	b, err := hosts[0].Bounds(ctx, 0)
	if err != nil {
		return 0, fmt.Errorf("cannot read: %w", err)
	}
	won := make([][]byte, len(hosts))
	var racing errgroup.Group
	for i, host := range hosts {
		racing.Go(func() error {
			frame := append(slices.Clone(prefix), byte(i))
			err := host.Put(ctx, b.Next, frame)
			if err == nil {
				won[i] = frame
			} else if !errors.Is(err, ErrTaken) {
				return fmt.Errorf("cannot write: %w", err)
			}
			return nil
		})
	}
	if err := racing.Wait(); err != nil {
		return 0, err
	}
	won = slices.DeleteFunc(won, func(frame []byte) bool { return frame == nil })
	if len(won) != 1 {
		return 0, fmt.Errorf("%d of %d writers have won one conditional put; the backing store cannot order a log", len(won), len(hosts))
	}
	stored, err := hosts[0].Read(ctx, b.Next)
	if err != nil {
		return 0, fmt.Errorf("cannot read: %w", err)
	}
	if len(stored) == 0 || !bytes.Equal(stored[0], won[0]) {
		return 0, errors.New("a read does not show the last acknowledged write; the backing store cannot order a log")
	}
	return b.Next, nil
}

// refuseOwnLog returns an error if a write to the backing store has appeared in this network's log.
// Such a backing store would stop with the Seal, so the next segment could never begin.
func (e *Engine) refuseOwnLog(ctx context.Context, store *store.Store, from consensus.LSN, nonce []byte) error {
	if e.env.CatchUp != nil {
		if err := e.env.CatchUp(ctx); err != nil {
			return err
		}
	}
	for end := store.Next(); from < end; {
		entries, err := store.Follow(ctx, from, 0)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(entries, func(e consensus.Entry) bool { return bytes.Contains(e.Record.Payload, nonce) }) {
			return errors.New("the address is a port of this network, which cannot be its own backing store")
		}
		from += consensus.LSN(len(entries))
	}
	return nil
}
