package specs

import (
	"crypto/ed25519"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/counter"
	"ledgerd/consensus"
	"ledgerd/consensus/comet"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/local"
	"ledgerd/consensus/raft"
	"ledgerd/ledger"
)

var catalog = Catalog{
	Engines: []engine.Kind{comet.Kind(), local.Kind(), raft.Kind()},
	Apps:    []apps.Kind{counter.Kind(), ledger.Kind()},
}

var rules = map[string]uint32{ledger.App: ledger.Kind().Rules}

func faults(engine string) consensus.FaultModel {
	k, _ := catalog.Engine(engine)
	return k.Faults
}

// spec has four members with everything that any engine needs.
func spec(engine string) consensus.Spec {
	s := consensus.Spec{Engine: engine, Faults: faults(engine), Apps: map[string][]byte{"ledger": nil, "counter": nil}}
	s.Rules = map[string]uint32{"ledger": ledger.Kind().Rules, "counter": counter.Kind().Rules}
	for i := range 4 {
		key := func(n int) ed25519.PublicKey {
			k := make(ed25519.PublicKey, ed25519.PublicKeySize)
			k[0] = byte(n)
			return k
		}
		address := func(port int) string { return fmt.Sprintf("10.0.0.%d:%d", i, port) }
		s.Members = append(s.Members, consensus.Member{
			ID: uint64(i + 1), Name: "bank-" + string(rune('a'+i)), NodeKey: key(i + 1), ConsensusKey: key(i + 101),
			PeerAddress: address(9000), EngineData: map[string]string{"comet": address(9001) + "," + address(9002)},
		})
	}
	return s
}

func TestValidate(t *testing.T) {
	alone := spec("local")
	alone.Members = alone.Members[:1]
	for _, s := range []consensus.Spec{spec("raft"), spec("comet"), alone, {Engine: "local", Rules: rules, Apps: map[string][]byte{"ledger": nil}}} {
		require.NoError(t, catalog.Validate(s), s.Engine)
	}
	for name, tc := range map[string]struct {
		engine string
		change func(*consensus.Spec)
		want   string
	}{
		"unknown engine":         {"raft", func(s *consensus.Spec) { s.Engine = "pigeon" }, `has no engine "pigeon"; it has comet, local, raft`},
		"another fault model":    {"raft", func(s *consensus.Spec) { s.Faults = consensus.ByzantineFaults }, "engine raft tolerates crash faults"},
		"several on local":       {"local", func(*consensus.Spec) {}, "keep one of them with --members NAME"},
		"no name":                {"raft", func(s *consensus.Spec) { s.Members[1].Name = "" }, "member 2 has no name"},
		"no node key":            {"raft", func(s *consensus.Spec) { s.Members[1].NodeKey = nil }, "bank-b has no node key"},
		"nobody":                 {"raft", func(s *consensus.Spec) { s.Members = nil }, "engine raft needs members, and there are none"},
		"no port":                {"raft", func(s *consensus.Spec) { s.Members[1].PeerAddress = "h" }, `peer address of bank-b: "h" is not an address`},
		"no address":             {"raft", func(s *consensus.Spec) { s.Members[1].PeerAddress = "" }, "peer address of bank-b"},
		"one address twice":      {"raft", func(s *consensus.Spec) { s.Members[1].PeerAddress = s.Members[0].PeerAddress }, "bank-a and bank-b have the same peer address"},
		"a parameter of nothing": {"raft", func(s *consensus.Spec) { s.Params = map[string]string{"tick": "1"} }, `engine raft has no parameter "tick"`},
		"ledger parameters":      {"raft", func(s *consensus.Spec) { s.Apps = map[string][]byte{"ledger": []byte(`{"gasLimit":"0x1"}`)} }, "gasLimit"},
		"counter parameters":     {"raft", func(s *consensus.Spec) { s.Apps["counter"] = []byte(`{"a":"1"}`) }, `application counter has no parameter "a"`},
		"unknown application":    {"raft", func(s *consensus.Spec) { s.Apps["zk"] = nil }, `this program has no application "zk"; it has counter, ledger`},
		"no consensus key":       {"comet", func(s *consensus.Spec) { s.Members[1].ConsensusKey = nil }, "bank-b has no consensus key"},
		"no CometBFT address":    {"comet", func(s *consensus.Spec) { s.Members[1].EngineData = nil }, "bank-b has no CometBFT addresses"},
		"nothing but the node key": {"comet", func(s *consensus.Spec) { s.Members[1].ConsensusKey, s.Members[1].EngineData = nil, nil },
			"comet: bank-b has no consensus key, and no CometBFT addresses\nrun `ledgerd card` on the machines of bank-b,"},
		"one CometBFT address":     {"comet", func(s *consensus.Spec) { s.Members[1].EngineData["comet"] = "h:1" }, "comet: bank-b: there are 1 CometBFT addresses"},
		"no port for later":        {"raft", func(s *consensus.Spec) { s.Members[1].EngineData["comet"] = "h:1,h:0" }, `bank-b: the CometBFT address is "h:0"`},
		"data of nothing":          {"raft", func(s *consensus.Spec) { s.Members[1].EngineData["raft"] = "h:1" }, "bank-b: engine raft needs no addresses of its own"},
		"data of the unknown":      {"raft", func(s *consensus.Spec) { s.Members[1].EngineData["pigeon"] = "h:1" }, `bank-b: this program has no engine "pigeon"`},
		"what is missing is named": {"comet", func(s *consensus.Spec) { s.Members[1].ConsensusKey = nil }, "`ledgerd card`"},
	} {
		s := spec(tc.engine)
		tc.change(&s)
		err := catalog.Validate(s)
		require.ErrorContains(t, err, tc.want, name)
		require.NotContains(t, err.Error(), "invalid:", name)
	}
}

// TestSentinels: errors.Is works for the errors of Validate.
func TestSentinels(t *testing.T) {
	s := spec("comet")
	s.Members[1].ConsensusKey = nil
	require.ErrorIs(t, catalog.Validate(s), consensus.ErrInvalid)
	s.Engine = "pigeon"
	require.ErrorIs(t, catalog.Validate(s), ErrUnknown)
}

// TestEnginePorts: engines have the ports after that for peers, and their data are the addresses.
func TestEnginePorts(t *testing.T) {
	ports := catalog.EnginePorts("[::1]:9000")
	require.Equal(t, map[string][]string{"comet": {"[::1]:9001", "[::1]:9002"}}, ports)
	data, err := catalog.EngineData(ports)
	require.NoError(t, err)
	again, err := catalog.EngineAddresses(data)
	require.NoError(t, err)
	require.Equal(t, ports, again)
	_, err = catalog.EngineData(map[string][]string{"comet": {"h:1"}})
	require.Error(t, err)
}

// TestRules: a spec is valid only with this program's version of each application's rules.
func TestRules(t *testing.T) {
	s := spec("raft")
	s.Rules["counter"] = 77
	for _, err := range []error{catalog.Validate(s), catalog.Supports(s)} {
		require.ErrorIs(t, err, consensus.ErrVersion)
		require.ErrorContains(t, err, fmt.Sprint("counter has version 77, and this program has version ", counter.Kind().Rules))
	}
}
