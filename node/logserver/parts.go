package logserver

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/store"
)

// A part is the server's role in one segment.
type part struct {
	engine.LogServer
	seg       consensus.Segment // may lack its base
	connected bool
}

// serves reports whether a segment has this server.
func (s *Server) serves(seg consensus.Segment) bool {
	return slices.ContainsFunc(seg.Spec.Servers, func(m consensus.Member) bool { return m.NodeKey.Equal(s.key.Public()) })
}

// engine returns the engine of a segment with log servers.
func (s *Server) engine(seg consensus.Segment) (engine.Kind, error) {
	kind, err := s.opts.Program.Catalog().Engine(seg.Spec.Engine)
	if err == nil && kind.Serve == nil {
		err = fmt.Errorf("%w: engine %s has no log servers", consensus.ErrInvalid, kind.Name)
	}
	return kind, err
}

// start opens a stored part. The caller holds change.
func (s *Server) start(seg consensus.Segment) error {
	kind, err := s.engine(seg)
	if err != nil {
		return err
	}
	p := part{seg: seg, connected: s.node != nil && s.now().live(seg)}
	env := engine.Env{NodeKey: s.key, Now: time.Now, Transport: offline{}, Logger: s.logger}
	if p.connected {
		env.Transport, env.Registerer = s.node, s.registry
	}
	if p.LogServer, err = kind.Serve(env, s.disk.store, areaOf(seg), seg); err != nil {
		return fmt.Errorf("open epoch %d: %w", seg.Epoch, err)
	}
	s.publish(func(st *state) { st.parts = append(st.without(seg), p) })
	return nil
}

// join adds a part, unless the server has it or has removed it. The caller holds change.
func (s *Server) join(seg consensus.Segment) error {
	if _, has := s.now().part(seg.Identity); has {
		return nil
	}
	if removed, err := s.disk.removed(seg); err != nil || removed {
		return err
	}
	if err := s.disk.add(seg); err != nil {
		return err
	}
	return s.start(seg)
}

// matchSegments connects the parts of the live segments, and no others. The caller holds change.
func (s *Server) matchSegments() error {
	st := s.now()
	for _, p := range st.parts {
		if p.connected == st.live(p.seg) {
			continue
		}
		if err := p.Close(); err != nil {
			return err
		}
		if err := s.start(p.seg); err != nil {
			return err
		}
	}
	if last := st.last(); s.serves(last) {
		return s.join(last)
	}
	return nil
}

// release removes the parts that nobody needs any more (invariant 4).
func (s *Server) release(ctx context.Context) error {
	st := s.now()
	stored := sync.OnceValue(func() bool { return s.membersHold(ctx, st.last()) })
	for _, p := range st.parts {
		abandoned := !st.has(p.seg) && p.seg.Epoch <= st.final(s.begun) && p.Status().Slots == 0
		if !st.over(p.seg) || s.keepsForRecovery(st, p) || !abandoned && !stored() {
			continue
		}
		s.change.Lock()
		s.publish(func(st *state) { st.parts = st.without(p.seg) })
		err := s.disk.remove(p.seg, p.Remove)
		s.change.Unlock()
		if err != nil {
			return fmt.Errorf("remove epoch %d: %w", p.seg.Epoch, err)
		}
		s.logger.Info("removed the slots of a segment", "segment", p.seg.Epoch, "abandoned", abandoned)
	}
	return nil
}

// keepsForRecovery reports whether a part may have writes that a recovery has left out (invariant 6).
func (s *Server) keepsForRecovery(st *state, p part) bool {
	return s.unread(st, p) || p.Status().Slots > 0 && p.seg.Epoch >= consensus.Recoverable(st.segments)[0].Epoch
}

// unread reports whether a part has slots, and a recovery has cut its segment off the history, or has
// ended the segment and gone on without this server.
func (s *Server) unread(st *state, p part) bool {
	if !st.over(p.seg) || p.Status().Slots == 0 {
		return false
	}
	return !st.has(p.seg) || st.segments[p.seg.Epoch].Recovery != 0 && !s.serves(st.segments[p.seg.Epoch])
}

// membersHold reports whether enough members of the last segment have synced the log before it.
func (s *Server) membersHold(ctx context.Context, last consensus.Segment) bool {
	if !last.Spec.MembersSuffice() {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	holds := make([]bool, len(last.Spec.Nodes()))
	var asking sync.WaitGroup
	for place, m := range last.Spec.Members {
		asking.Go(func() {
			status, err := s.peers.Status(ctx, m)
			holds[place] = err == nil && status.Epoch == last.Epoch && status.Base == last.Base
		})
	}
	asking.Wait()
	return last.Spec.Redundant(func(place int) bool { return holds[place] })
}

// reclaimBytes is the least amount of dropped slots for which the store is compacted.
const reclaimBytes = 8 << 20

// reclaim frees the disk space of a damaged store, and of dropped slots. Pebble would keep these until new writes come, and a
// server gets none while the members are up.
func (s *Server) reclaim(ctx context.Context) error {
	if !s.disk.store.Fenced(s.now().last()) {
		if err := os.RemoveAll(s.opts.Home.LogDir() + store.DamagedSuffix); err != nil {
			return err
		}
	}
	held := s.now().held().Bytes
	if s.peak = max(s.peak, held); s.peak-held < max(reclaimBytes, held) {
		return nil
	}
	s.peak = held
	return s.disk.store.Purge(ctx, true)
}

// offline is the transport of a part that only keeps its slots.
type offline struct{}

func (offline) Join(consensus.Segment, uint64, func([]byte)) (engine.Channel, error) {
	return offline{}, nil
}
func (offline) Mesh(consensus.Segment) error          { return nil }
func (offline) Reach(consensus.Segment) []engine.Link { return nil }
func (offline) Send(uint64, []byte)                   {}
func (offline) Close() error                          { return nil }
