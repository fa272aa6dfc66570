package main

import (
	"strings"
	"testing"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/logtest"
	"ledgerd/consensus/view/viewtest"
)

func TestApplication(t *testing.T) {
	option := func(i int) []byte { return []byte(strings.Repeat("tea", 1+i%12)) } // some are too long
	viewtest.Run(t, viewtest.Harness{App: "votes", New: viewtest.InMemory(kind()), Payload: option, Parts: parts})
}

func TestEngine(t *testing.T) {
	logtest.Run(t, logtest.Harness{Ungrouped: true, New: func(_ logtest.TB, env logtest.Env) logtest.Cluster {
		return logtest.Cluster{Spec: consensus.Spec{Engine: "solo"}, Engine: func(int) engine.Engine { return soloEngine(env.Now) }}
	}})
}
