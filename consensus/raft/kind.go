package raft

import (
	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/leader"
)

// Name is the engine's name in a consensus.Spec.
const Name = "raft"

// Kind declares the engine.
func Kind() engine.Kind {
	return engine.Kind{
		Name: Name, Faults: consensus.CrashFaults, Unapplied: unapplied, MissingBefore: missingBefore,
		New: func(env engine.Env) (engine.Engine, error) { return leader.NewEngine(env, NewDriver), nil },
	}
}
