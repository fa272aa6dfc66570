package raft

import (
	"context"
	"crypto/ed25519"
	"fmt"

	"ledgerd/consensus"
)

// Kind declares the engine.
func Kind() consensus.EngineKind {
	return consensus.EngineKind{Name: Name, Faults: consensus.CrashFaults, New: newEngine, Unapplied: Unapplied, MissingBefore: MissingBefore}
}

// sited is the engine on a node, whose id is another one in each segment.
type sited struct {
	consensus.Engine // Prepare and Reach, which need no id
	site             consensus.EngineEnv
}

func newEngine(s consensus.EngineEnv) (consensus.Engine, error) {
	return sited{Engine(Options{Transport: s.Transport}), s}, nil
}

// Open implements consensus.Engine.
func (e sited) Open(ctx context.Context, store *consensus.Store, seg consensus.Segment) (consensus.Loglet, error) {
	key := e.site.NodeKey.Public().(ed25519.PublicKey)
	self, ok := seg.Spec.Member(key)
	if !ok {
		return nil, fmt.Errorf("%w: none of the %d members has its node key, %x", consensus.ErrNotMember, len(seg.Spec.Members), []byte(key))
	}
	return Engine(Options{
		Self: self.ID, Now: e.site.Now, Applied: e.site.Applied, Transport: e.site.Transport, Fetcher: e.site.Fetcher, Registerer: e.site.Registerer,
	}).Open(ctx, store, seg)
}
