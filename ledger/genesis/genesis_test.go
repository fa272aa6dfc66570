package genesis_test

import (
	"bytes"
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/params"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/contracts"
	"ledgerd/ledger/genesis"
)

func dev(t *testing.T) (*genesis.Genesis, []byte) {
	g := genesis.Dev(1337, []common.Address{{1}, {2}})
	file := textOf(t, g)
	return g, file
}

func TestDevIsValidAndRoundTrips(t *testing.T) {
	g, file := dev(t)
	require.NoError(t, g.Validate())
	parsed, err := genesis.Parse(file)
	require.NoError(t, err)
	again := textOf(t, parsed)
	require.Equal(t, string(file), string(again))
	require.Equal(t, g.ToBlock().Hash(), parsed.ToBlock().Hash())
}

// TestNetworkID checks invariant 1: the id depends on the content, not on the spelling.
func TestNetworkID(t *testing.T) {
	g, file := dev(t)
	want, err := g.NetworkID()
	require.NoError(t, err)

	var spaced bytes.Buffer
	require.NoError(t, json.Indent(&spaced, file, "  ", "\t"))
	parsed, err := genesis.Parse(spaced.Bytes())
	require.NoError(t, err)
	got, err := parsed.NetworkID()
	require.NoError(t, err)
	require.Equal(t, want, got)

	for name, change := range map[string]func(*genesis.Genesis){
		"chain id":    func(g *genesis.Genesis) { g.Config.ChainID.SetInt64(7) },
		"gas limit":   func(g *genesis.Genesis) { g.GasLimit++ },
		"balance":     func(g *genesis.Genesis) { delete(g.Alloc, common.Address{2}) },
		"window":      func(g *genesis.Genesis) { g.Network.DedupWindow++ },
		"permissions": func(g *genesis.Genesis) { g.Ledger.Permissions = &genesis.Permissions{} },
	} {
		other, _ := dev(t)
		change(other)
		got, err := other.NetworkID()
		require.NoError(t, err)
		require.NotEqual(t, want, got, name)
	}
}

// TestGethFile reads files in the form of `geth init` and Hardhat.
func TestGethFile(t *testing.T) {
	file := []byte(`{
	  "config": {"chainId": 4242, "homesteadBlock": 0, "eip150Block": 0, "eip155Block": 0, "eip158Block": 0,
	    "byzantiumBlock": 0, "constantinopleBlock": 0, "petersburgBlock": 0, "istanbulBlock": 0, "berlinBlock": 0,
	    "londonBlock": 0, "mergeNetsplitBlock": 0, "shanghaiTime": 0, "cancunTime": 0, "pragueTime": 0, "osakaTime": 0,
	    "terminalTotalDifficulty": 0, "blobSchedule": {
	      "cancun": {"target": 3, "max": 6, "baseFeeUpdateFraction": 3338477},
	      "prague": {"target": 6, "max": 9, "baseFeeUpdateFraction": 5007716}}},
	  "difficulty": "0x0", "gasLimit": "0x8f0d180",
	  "alloc": {"f39fd6e51aad88f6f4ce6ab8827279cfffb92266": {"balance": "0xde0b6b3a7640000"}}
	}`)
	_, err := genesis.Parse(file)
	require.ErrorContains(t, err, "contract missing", "a chain without system contracts could not end a block")

	g, _, err := genesis.ParseForInit(file)
	require.NoError(t, err)
	require.Equal(t, uint64(0x8f0d180), g.GasLimit)
	require.Zero(t, g.BaseFee.Sign())
	require.Equal(t, network.DefaultEngine, g.Network.Engine)
	require.NotEmpty(t, g.Alloc[params.BeaconRootsAddress].Code)
	require.NotEmpty(t, g.Alloc[contracts.PermissionsAddress].Code)
	require.Equal(t, "1000000000000000000", g.Alloc[common.HexToAddress("0xf39fd6e51aad88f6f4ce6ab8827279cfffb92266")].Balance.String())

	completed := textOf(t, g)
	_, err = genesis.Parse(completed)
	require.NoError(t, err)
}

func TestCompleteKeepsBalances(t *testing.T) {
	_, file := dev(t)
	text := strings.Replace(string(file), `"alloc": {`, `"alloc":{"`+contracts.PermissionsAddress.Hex()[2:]+`x":{},`, 1)
	_, err := genesis.Parse([]byte(text))
	require.Error(t, err, "an address that is none")
}

// members sets the engine and its members, each written as id:letter of its key:peer address. They
// are called m0, m1, ….
func members(engine string, list ...string) func(file map[string]any) {
	return func(file map[string]any) {
		all := []any{}
		for i, m := range list {
			parts := strings.SplitN(m, ":", 3)
			id, _ := strconv.Atoi(parts[0])
			all = append(all, map[string]any{"id": id, "name": fmt.Sprint("m", i), "nodeKey": strings.Repeat("0"+parts[1], 32*len(parts[1])), "peerAddress": parts[2]})
			if parts[1] == "" {
				delete(all[len(all)-1].(map[string]any), "nodeKey")
			}
		}
		section := file["network"].(map[string]any)
		section["engine"], section["members"] = engine, all
	}
}

// TestMembers converts a file with members to the spec of the first segment and back.
func TestMembers(t *testing.T) {
	_, data := dev(t)
	var file map[string]any
	require.NoError(t, json.Unmarshal(data, &file))
	members("raft", "1:a:10.0.0.1:9000", "7:b:[::1]:9001")(file)
	list := file["network"].(map[string]any)["members"].([]any)
	list[1].(map[string]any)["consensusKey"] = strings.Repeat("0c", 32)
	list[1].(map[string]any)["engineData"] = map[string]string{"comet": "h:1,h:2"}
	changed, err := json.Marshal(file)
	require.NoError(t, err)
	g, err := genesis.Parse(changed)
	require.NoError(t, err)
	key := func(b byte) ed25519.PublicKey { return bytes.Repeat([]byte{b}, ed25519.PublicKeySize) }
	require.Equal(t, consensus.Spec{Engine: "raft", Members: []consensus.Member{
		{ID: 1, Name: "m0", NodeKey: key(10), PeerAddress: "10.0.0.1:9000"},
		{ID: 7, Name: "m1", NodeKey: key(11), ConsensusKey: key(12), PeerAddress: "[::1]:9001", EngineData: map[string]string{"comet": "h:1,h:2"}},
	}, Apps: map[string][]byte{"ledger": nil}}, g.Network.Spec())

	// A file without ids gets them.
	members("raft", "0:a:10.0.0.1:9000", "7:b:[::1]:9001", "0:c:[::1]:9002")(file)
	changed, err = json.Marshal(file)
	require.NoError(t, err)
	numbered, err := genesis.Parse(changed)
	require.NoError(t, err)
	var ids []uint64
	for _, m := range numbered.Network.Spec().Members {
		ids = append(ids, m.ID)
	}
	require.Equal(t, []uint64{8, 7, 9}, ids)

	canonical := textOf(t, g)
	again, err := genesis.Parse(canonical)
	require.NoError(t, err)
	require.Equal(t, g.Network, again.Network)
	require.Equal(t, g.Ledger, again.Ledger)
	want, err := g.NetworkID()
	require.NoError(t, err)
	again.Network.Members[0].PeerAddress = "10.0.0.2:9000"
	got, err := again.NetworkID()
	require.NoError(t, err)
	require.NotEqual(t, want, got, "who orders is part of what the network is")
}

// TestApplications: the first segment has the applications of the file, with their parameters.
func TestApplications(t *testing.T) {
	g, _ := dev(t)
	g.Network.Applications = map[string]map[string]string{"ledger": {}, "counter": {}, "kv": {"b": "<2>", "a": "1"}}
	text := textOf(t, g)
	again, err := genesis.Parse(text)
	require.NoError(t, err)
	require.Equal(t, g.Network, again.Network)
	require.Equal(t, map[string][]byte{"ledger": nil, "counter": nil, "kv": consensus.EncodeParams(map[string]string{"a": "1", "b": "<2>"})}, again.Network.Spec().Apps)
}

// TestRefusals checks that the error names every mistake.
func TestRefusals(t *testing.T) {
	for _, c := range []struct {
		name string
		edit func(file map[string]any)
		want string
	}{
		{"old section", func(f map[string]any) { f["ledgerd"] = map[string]any{} }, "has become the sections network and ledger"},
		{"unknown key", func(f map[string]any) { f["network"].(map[string]any)["enginee"] = "raft" }, `section network: json: unknown field "enginee"`},
		{"key of the other section", func(f map[string]any) { f["ledger"].(map[string]any)["engine"] = "raft" }, `section ledger: json: unknown field "engine"`},
		{"unknown faults", func(f map[string]any) { f["network"].(map[string]any)["faults"] = "some" }, `unknown faults "some"`},
		{"no config", func(f map[string]any) { delete(f, "config") }, "config is missing"},
		{"low gas limit", func(f map[string]any) { f["gasLimit"] = "0x1000" }, "gasLimit"},
		{"proof of work", func(f map[string]any) { f["difficulty"] = "0x400" }, "difficulty"},
		{"end of time", func(f map[string]any) { f["timestamp"] = "0xffffffffffffffff" }, "timestamp"},
		{"fee of blobs", func(f map[string]any) { f["excessBlobGas"] = "0xffffffffffffffff" }, "excessBlobGas"},
		{"extra data", func(f map[string]any) { f["extraData"] = "0x" + strings.Repeat("00", 33) }, "extraData"},
		{"deposit contract", func(f map[string]any) {
			f["config"].(map[string]any)["depositContractAddress"] = "0x00000000219ab540356cbb839cbe05303d7705fa"
		}, "deposit"},
		{"code at zero", func(f map[string]any) {
			f["alloc"].(map[string]any)["0000000000000000000000000000000000000000"] = map[string]any{"balance": "0x0", "code": "0x00"}
		}, "zero address"},
		{"missing system contract", func(f map[string]any) {
			delete(f["alloc"].(map[string]any), strings.ToLower(params.HistoryStorageAddress.Hex()[2:]))
		}, "contract missing"},
		{"changed system contract", func(f map[string]any) {
			f["alloc"].(map[string]any)[strings.ToLower(params.WithdrawalQueueAddress.Hex()[2:])] = map[string]any{"balance": "0x0", "code": "0xfe"}
		}, "unknown code"},
		{"empty account at 3", func(f map[string]any) {
			f["alloc"].(map[string]any)["0000000000000000000000000000000000000003"] = map[string]any{"balance": "0x0"}
		}, "1 wei"},
		{"ledger twice", func(f map[string]any) {
			f["network"].(map[string]any)["applications"] = map[string]any{"ledger": map[string]string{"gasLimit": "0x1000000"}}
		}, "network.applications: the ledger's parameters have other keys"},
		{"small window", func(f map[string]any) { f["network"].(map[string]any)["dedupWindow"] = 3 }, "dedupWindow"},
		{"no name", func(f map[string]any) {
			members("raft", "1:a:h:1")(f)
			delete(f["network"].(map[string]any)["members"].([]any)[0].(map[string]any), "name")
		}, "member 1 has no name"},
		{"name twice", func(f map[string]any) {
			members("raft", "1:a:h:1", "2:b:h:2")(f)
			f["network"].(map[string]any)["members"].([]any)[1].(map[string]any)["name"] = "m0"
		}, "two members have the name m0"},
		{"name with a blank", func(f map[string]any) {
			members("raft", "1:a:h:1")(f)
			f["network"].(map[string]any)["members"].([]any)[0].(map[string]any)["name"] = "Bank A"
		}, `"Bank A" has a byte outside [a-z0-9-]`},
		{"id twice", members("raft", "1:a:h:1", "1:b:h:2"), "member 2 of the list has the id 1"},
		{"node key twice", members("raft", "1:a:h:1", "2:a:h:2"), "m0 and m1 have the same node key"},
		{"administrator without a name", func(f map[string]any) {
			f["network"].(map[string]any)["administrators"] = []string{"=" + strings.Repeat("0a", 32)}
		}, "no name before the ="},
		{"administrator's name twice", func(f map[string]any) {
			f["network"].(map[string]any)["administrators"] = []string{"a=" + strings.Repeat("0a", 32), "a=" + strings.Repeat("0b", 32)}
			f["network"].(map[string]any)["threshold"] = 1
		}, "two administrators have the name a"},
		{"administrator twice", func(f map[string]any) {
			f["network"].(map[string]any)["administrators"] = []string{strings.Repeat("0a", 32), strings.Repeat("0a", 32)}
			f["network"].(map[string]any)["threshold"] = 1
		}, "twice"},
		{"strict on raft", func(f map[string]any) {
			f["network"].(map[string]any)["engine"] = "raft"
			f["ledger"].(map[string]any)["strictTimestamps"] = true
		}, "strictTimestamps"},
		{"threshold", func(f map[string]any) { f["network"].(map[string]any)["threshold"] = 2 }, "threshold"},
		{"no permission administrator", func(f map[string]any) {
			f["ledger"].(map[string]any)["permissions"] = map[string]any{"restrictSend": true}
		}, "permissions.administrators"},
		{"later fork", func(f map[string]any) { f["config"].(map[string]any)["amsterdamTime"] = 0 }, "config"},
		{"bad key", func(f map[string]any) { f["network"].(map[string]any)["administrators"] = []string{"zz"} }, "ed25519"},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, data := dev(t)
			var file map[string]any
			require.NoError(t, json.Unmarshal(data, &file))
			c.edit(file)
			changed, err := json.Marshal(file)
			require.NoError(t, err)
			g, err := genesis.Parse(changed)
			if err == nil {
				err = g.Validate()
			}
			require.ErrorContains(t, err, c.want)
		})
	}
	for _, junk := range []string{"", "{", "[]", "null", `{"config":3}`} {
		_, err := genesis.Parse([]byte(junk))
		require.Error(t, err, "%q", junk)
	}
}

func FuzzParse(f *testing.F) {
	f.Add(textOf(f, genesis.Dev(1, nil)))
	f.Add([]byte(`{"config":{"chainId":1},"alloc":{}}`))
	f.Add(clientFile(goQuorumForks+`"qbft": {"blockReward": "1"}, "transitions": [{"block": 3, "validators": []}]`, ""))
	f.Fuzz(func(t *testing.T, data []byte) {
		g, _, err := genesis.ParseForInit(data)
		if err != nil {
			return
		}
		if _, err := g.NetworkID(); err != nil {
			t.Fatal(err)
		}
	})
}

func textOf(t testing.TB, g *genesis.Genesis) []byte {
	t.Helper()
	file, err := g.File()
	require.NoError(t, err)
	return file.Text
}
