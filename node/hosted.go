package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/store"
	"ledgerd/consensus/wait"
	"ledgerd/node/home"
)

// This file has the node's work on hosts beside ordering: in a recovery, and after a segment's end.

// A hostError is the error of a host that is away or has lost frames. A recovery goes on without it.
type hostError struct{ error }

// hostProblem returns the text of a hostError, or else the error.
func hostProblem(err error) (string, error) {
	if e, ok := errors.AsType[hostError](err); ok {
		return e.Error(), nil
	}
	return "", err
}

func (n *Node) hostedEngine(seg consensus.Segment) (engine.Hosted, error) {
	return hostedEngine(n.opts, n.clock.Now, seg)
}

// hostedEngine returns an engine of a hosted segment that has no transport, and so orders nothing.
func hostedEngine(opts Options, now func() time.Time, seg consensus.Segment) (engine.Hosted, error) {
	kind, err := opts.Program.Catalog().Engine(seg.Spec.Engine)
	if err != nil {
		return nil, err
	}
	key, err := home.ReadKey(opts.Home.NodeKey())
	if err != nil {
		return nil, err
	}
	eng, err := kind.New(engine.Env{NodeKey: key, Now: now, Logger: opts.Logger, Login: opts.Config.Login})
	if err != nil {
		return nil, err
	}
	hosted, ok := eng.(engine.Hosted)
	if !ok {
		return nil, fmt.Errorf("%w: engine %s has no host", consensus.ErrInvalid, kind.Name)
	}
	return hosted, nil
}

// CheckHost is engine.Hosted.Check for the last segment of a node. It reads the store only if
// the node is stopped.
func CheckHost(ctx context.Context, opts Options, seg consensus.Segment) (sound, frames uint64, err error) {
	engine, err := hostedEngine(opts, time.Now, seg)
	if err != nil {
		return 0, 0, err
	}
	check := func(store *store.Store) (err error) {
		sound, frames, err = engine.Check(ctx, store, seg)
		return err
	}
	if err = withStoredLog(ctx, opts, check); errors.Is(err, home.ErrInUse) {
		err = check(nil)
	}
	return sound, frames, err
}

// createNext creates the segment that a recovery begins, if a host is to keep it.
func (n *Node) createNext(ctx context.Context, next consensus.Segment) error {
	if !next.Spec.Quorums.Hosted {
		return nil
	}
	engine, err := n.hostedEngine(next)
	if err != nil {
		return err
	}
	return engine.Create(ctx, next)
}

// fenceDead fences the host of the segment that a recovery ends, if there is one. It returns an
// ErrInvalid if the host has entries after the recovery's base that this node lacks, unless the
// operator gives them up. Each member checks that, because one member can begin the next segment.
func (n *Node) fenceDead(ctx context.Context, st *store.Store, r consensus.Recovery, say RecoverOptions, done *Recovered) error {
	if !done.Dead.Spec.Quorums.Hosted {
		return nil
	}
	engine, err := n.hostedEngine(done.Dead)
	if err != nil {
		return err
	}
	fenced := ""
	if !say.Dry {
		if _, err := engine.Fence(ctx, done.Dead); err != nil {
			done.Unfenced = err.Error() // a host that refuses writes may still have entries
		} else {
			done.Fenced, fenced = true, " The host is fenced now."
		}
	}
	if done.Done || say.LoseEntries {
		return ctx.Err()
	}
	v, found, err := n.findUnapplied(ctx, st, done.Dead, func(v store.Verdict) bool {
		return v.Next != nil || v.Kind == store.Data && v.LSN >= r.Base
	})
	if _, err := hostProblem(err); err != nil || !found || v.Next != nil {
		return err
	}
	return fmt.Errorf("%w: the host has acknowledged entries after lsn %d, which this recovery would lose.%s "+
		"To keep them, make the status and the proposal again; otherwise add --lose-entries", consensus.ErrInvalid, r.Base-1, fenced)
}

// Keys in the EngineArea of a hosted segment. The value is the segment's identity.
const keyFenced, keyReleased = "fenced", "released"

// maxHostPause bounds the time between two attempts to reach the host of an ended segment.
const maxHostPause = time.Hour

// tidyHosts fences the hosted segments that a recovery has ended, and deletes ended segments from
// their hosts when the members hold them. It returns when ctx ends or the storage fails.
func (n *Node) tidyHosts(ctx context.Context) (err error) {
	if n.peers == nil {
		return nil
	}
	defer disk.Guard(&err)
	type retry struct {
		at    time.Time
		pause time.Duration
	}
	retries := make(map[consensus.Digest]retry)
	for range wait.Ticks(ctx, chorePause) {
		segments := n.log.Segments()
		for _, seg := range segments[:len(segments)-1] {
			last := retries[seg.Identity]
			if !seg.Spec.Quorums.Hosted || time.Now().Before(last.at) {
				continue
			}
			err := n.tidyHost(ctx, segments, seg)
			if ctx.Err() != nil {
				return nil
			} else if errors.Is(err, consensus.ErrFailed) {
				n.fail(err)
				return err
			} else if err == nil {
				continue
			}
			if last.pause == 0 {
				n.opts.Logger.Warn("cannot fence or delete an ended segment on its host; trying again", "segment", seg.Epoch, "err", err)
			}
			pause := min(max(2*last.pause, chorePause), maxHostPause)
			retries[seg.Identity] = retry{time.Now().Add(pause), pause}
		}
	}
	return nil
}

// tidyHost does what is due for an ended segment.
func (n *Node) tidyHost(ctx context.Context, segments []consensus.Segment, seg consensus.Segment) error {
	_, was := seg.Spec.Member(n.peers.PublicKey())
	_, is := segments[len(segments)-1].Spec.Member(n.peers.PublicKey())
	once := func(key string, due func() bool, do func(engine.Hosted) error) error {
		area := n.log.EngineArea(seg.Epoch)
		if mark, err := area.Get([]byte(key)); err != nil || bytes.Equal(mark, seg.Identity[:]) || !due() {
			return err
		}
		engine, err := n.hostedEngine(seg)
		if err == nil {
			err = do(engine)
		}
		if err != nil {
			return err
		}
		n.opts.Logger.Info("ended segment "+key+" on its host", "segment", seg.Epoch)
		return area.Write(false, func(b *store.EngineBatch) error { return b.Set([]byte(key), seg.Identity[:]) })
	}
	err := once(keyFenced, func() bool { return was && segments[seg.Epoch].Recovery != 0 }, func(e engine.Hosted) error {
		_, err := e.Fence(ctx, seg)
		return err
	})
	if err != nil {
		return err
	}
	return once(keyReleased, func() bool { return (was || is) && n.outlived(ctx, segments, seg) }, func(e engine.Hosted) error {
		return e.Release(ctx, seg)
	})
}

// outlived reports whether nobody needs the host's copy of a segment: no recovery can read it, the
// last segment orders, and a majority of several members has passed the segment's end.
func (n *Node) outlived(ctx context.Context, segments []consensus.Segment, seg consensus.Segment) bool {
	spec := segments[len(segments)-1].Spec
	if len(spec.Members) < 2 || seg.Epoch >= consensus.Recoverable(segments)[0].Epoch {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout+time.Duration(len(spec.Members))*memberTimeout)
	defer cancel()
	if _, err := n.log.Tail(ctx, consensus.Consistent); err != nil {
		return false
	}
	past := 0
	for _, m := range spec.Members {
		if m.NodeKey.Equal(n.peers.PublicKey()) {
			past++
			continue
		}
		asking, cancel := context.WithTimeout(ctx, memberTimeout)
		if s, err := n.peers.All.Status(asking, m); err == nil && s.Epoch > seg.Epoch {
			past++
		}
		cancel()
	}
	return past >= spec.Majority()
}
