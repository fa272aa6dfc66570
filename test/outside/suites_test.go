package main

import (
	"strings"
	"testing"

	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/logtest"
)

func TestApplication(t *testing.T) {
	option := func(i int) []byte { return []byte(strings.Repeat("tea", 1+i%12)) } // some are too long
	apptest.Run(t, apptest.Harness{App: "votes", New: apptest.InMemory(kind()), Payload: option, Parts: parts})
}

func TestEngine(t *testing.T) {
	logtest.Run(t, logtest.Harness{Ungrouped: true, New: func(_ logtest.TB, env logtest.Env) logtest.Cluster {
		return logtest.Cluster{Spec: consensus.Spec{Engine: "solo"}, Engine: func(int) engine.Engine { return soloEngine(env.Now) }}
	}})
}
