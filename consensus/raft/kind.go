package raft

import (
	"ledgerd/consensus"
	"ledgerd/consensus/leader"
)

// Name is the engine's name in a consensus.Spec.
const Name = "raft"

// Kind declares the engine.
func Kind() consensus.EngineKind {
	return consensus.EngineKind{
		Name: Name, Faults: consensus.CrashFaults, Unapplied: unapplied, MissingBefore: missingBefore,
		New: func(env consensus.EngineEnv) (consensus.Engine, error) { return leader.NewEngine(env, NewDriver), nil },
	}
}
