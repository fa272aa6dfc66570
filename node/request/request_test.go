package request

import (
	"bytes"
	"cmp"
	"crypto/ed25519"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/counter"
	"ledgerd/consensus"
	"ledgerd/consensus/comet"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/local"
	"ledgerd/consensus/network"
	"ledgerd/consensus/raft"
	"ledgerd/consensus/store"
	"ledgerd/ledger"
	"ledgerd/node/specs"
)

var catalog = specs.Catalog{
	Engines: []engine.Kind{comet.Kind(), local.Kind(), raft.Kind()},
	Apps:    []apps.Kind{counter.Kind(), ledger.Kind()},
}

var rules = map[string]uint32{ledger.App: ledger.Kind().Rules}

// private is the key of whoever has a number.
func private(n byte) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(bytes.Repeat([]byte{n}, ed25519.SeedSize))
}

func public(n byte) ed25519.PublicKey { return private(n).Public().(ed25519.PublicKey) }

// bank is the name of the member with an id: bank-a, bank-b, …
func bank(id uint64) string { return "bank-" + string(rune('a'+id-1)) }

func node(id uint64, key byte, address string) consensus.Member {
	return consensus.Member{ID: id, Name: bank(id), NodeKey: public(key), PeerAddress: address}
}

// segments has three members on raft, of which the third took the place of another one.
func segments() []consensus.Segment {
	admins := []ed25519.PublicKey{public(101), public(102)}
	return []consensus.Segment{
		{Epoch: 1, Base: 1, Spec: consensus.Spec{
			Engine: "raft", Members: []consensus.Member{node(1, 1, "a:1"), node(2, 2, "b:1"), node(3, 3, "c:1")}, Admins: admins, Threshold: 1,
		}},
		{Epoch: 2, Base: 10, Spec: consensus.Spec{
			Engine:  "raft",
			Members: []consensus.Member{node(1, 1, "a:1"), node(2, 2, "b:2"), node(5, 5, "e:1")}, Admins: admins, Threshold: 2,
			Rules: rules, Apps: map[string][]byte{"ledger": []byte(`{"gasLimit":"0x8f0d180"}`)},
		}},
	}
}

func peerAt(name string, key byte, address string) network.Member {
	return network.Member{Name: name, NodeKey: network.HexKey(public(key)), PeerAddress: address}
}

// voter is a member with all that CometBFT needs.
func voter(name string, key byte) network.Member {
	m := peerAt(name, key, name+":1")
	m.ConsensusKey, m.EngineData = network.HexKey(public(key+50)), map[string]string{"comet": name + ":2," + name + ":3"}
	return m
}

func admins(keys ...byte) (all []network.Administrator) {
	for _, k := range keys {
		all = append(all, network.Administrator{Key: network.HexKey(public(k))})
	}
	return all
}

// TestApply applies changes and compares the description of the result, or the error.
func TestApply(t *testing.T) {
	fresh := peerAt("fresh", 7, "g:1")
	voters := []network.Member{voter("w", 11), voter("x", 12), voter("y", 13), voter("z", 14)}
	for name, tc := range map[string]struct {
		change Change
		want   []string // About and the beginning of Text
		err    string
	}{
		"nothing":         {Change{}, []string{"no change"}, ""},
		"the same engine": {Change{Engine: "raft"}, []string{"no change"}, ""},
		"another engine": {Change{Engine: "comet", Params: map[string]string{"timeout_max": "3s"}, Members: voters},
			[]string{"engine: raft (tolerates crash faults) -> comet", "parameter in: timeout_max=3s", "leaves", "leaves", "leaves", "joins: w", "joins: x", "joins: y", "joins: z", "needs", "survives"}, ""},
		"names of any segment":  {Change{Names: []string{"bank-b", "bank-c"}}, []string{"leaves: bank-a ", "leaves: bank-e ", "joins: bank-c at c:1", "needs: 2 of 3 members -> 2 of 2 members", "survives: 1 member down; 1 lost disk -> no member down; 1 lost disk"}, ""},
		"remove":                {Change{Remove: []string{"bank-a"}}, []string{"leaves: bank-a ", "needs", "survives"}, ""},
		"add":                   {Change{Add: []network.Member{fresh, peerAt("h", 8, "h:1")}}, []string{"joins: fresh at g:1", "joins: h at h:1", "needs: 2 of 3 members -> 3 of 5 members", "survives"}, ""},
		"add one of the past":   {Change{Add: []network.Member{peerAt("bank-c", 3, "c:1")}}, []string{"joins: bank-c at c:1", "needs", "survives"}, ""},
		"a new disk":            {Change{Replace: []network.Member{{Name: "bank-b"}}}, []string{"replaced: bank-b: its disk is new"}, ""},
		"a new machine":         {Change{Replace: []network.Member{peerAt("bank-b", 7, "g:1")}}, []string{"replaced: bank-b: its disk is new; address b:2 -> g:1; node key " + hex.EncodeToString(public(2)) + " -> " + hex.EncodeToString(public(7))}, ""},
		"one alone":             {Change{Engine: "local", Names: []string{"bank-e"}}, []string{"engine: raft (tolerates crash faults) -> local", "leaves: bank-a ", "leaves: bank-b ", "needs: 2 of 3 members -> its one node", "survives"}, ""},
		"a list":                {Change{Members: []network.Member{fresh, peerAt("bank-b", 2, "b:3")}}, []string{"leaves: bank-a ", "leaves: bank-e ", "joins: fresh at g:1", "changes: bank-b: address b:2 -> b:3", "needs", "survives"}, ""},
		"a list with known key": {Change{Members: []network.Member{{NodeKey: network.HexKey(public(5)), PeerAddress: "e:1"}}}, []string{"leaves: bank-a ", "leaves: bank-b ", "needs", "survives"}, ""},
		"administrators": {Change{Admins: append(admins(102, 104), network.Administrator{Name: "bank-c", Key: network.HexKey(public(103))}), Threshold: 3},
			[]string{"administrator out: key " + hex.EncodeToString(public(101)), "administrator in: key", "administrator in: bank-c (key ", "threshold: 2 of 2 -> 3 of 3"}, ""},
		"ledger": {Change{AppParams: map[string]map[string]string{"ledger": {"baseFee": "0x7"}}}, []string{"base fee: 7 wei"}, ""},

		"unknown engine":          {Change{Engine: "pigeon"}, nil, "has no engine"},
		"unknown name":            {Change{Names: []string{"bank-x"}}, nil, `"bank-x" was never a member; the members are bank-a, bank-b, bank-e`},
		"member twice":            {Change{Names: []string{"bank-a", "bank-a"}}, nil, "two members have the name bank-a"},
		"id of another":           {Change{Members: []network.Member{{ID: 3, Name: "x", NodeKey: network.HexKey(public(7)), PeerAddress: "g:1"}}}, nil, "omit the id"},
		"remove an unknown node":  {Change{Remove: []string{"bank-c"}}, nil, `"bank-c" is not a member; the members are bank-a, bank-b, bank-e`},
		"remove an id":            {Change{Remove: []string{"2"}}, nil, `"2" is not a member; the members are bank-a`},
		"replace an unknown node": {Change{Replace: []network.Member{fresh}}, nil, "use --add for a new member"},
		"replace by another":      {Change{Replace: []network.Member{peerAt("bank-b", 1, "g:1")}}, nil, "bank-a has it"},
		"add a member":            {Change{Add: []network.Member{peerAt("new", 5, "e:1")}}, nil, "member bank-e has the same node key"},
		"add a name":              {Change{Add: []network.Member{peerAt("bank-a", 7, "g:1")}}, nil, "use --replace"},
		"add without a name":      {Change{Add: []network.Member{peerAt("", 7, "g:1")}}, nil, "has no name"},
		"nobody":                  {Change{Remove: []string{"bank-a", "bank-b", "bank-e"}}, nil, "no members are left"},
		"several on local":        {Change{Engine: "local"}, nil, "supports one member"},
		"no address":              {Change{Members: []network.Member{{Name: "x", NodeKey: network.HexKey(public(8))}, fresh}}, nil, `peer address of x: "" is not an address`},
		"address twice":           {Change{Add: []network.Member{peerAt("x", 7, "a:1")}}, nil, "bank-a and x have the same peer address a:1"},
		"comet without keys":      {Change{Engine: "comet"}, nil, "bank-a has no consensus key"},
		"a param of nothing":      {Change{Params: map[string]string{"tick": "2"}}, nil, `engine raft has no parameter "tick"`},
		"too few to sign":         {Change{Admins: admins(103)}, nil, "the threshold is 2, but there are only 1 administrators"},
		"threshold too high":      {Change{Threshold: 3}, nil, "the threshold is 3, but there are only 2 administrators"},
		"bad ledger":              {Change{AppParams: map[string]map[string]string{"ledger": {"gasLimit": "0x1"}}}, nil, "bad ledger parameters"},
		"params of counters":      {Change{Apps: []string{"+counter"}, AppParams: map[string]map[string]string{"counter": {"a": "1"}}}, nil, `application counter has no parameter "a"`},
		"params of nothing":       {Change{AppParams: map[string]map[string]string{"counter": {"a": "1"}}}, nil, "the network has no application counter to set parameters of"},
		"unknown ledger":          {Change{AppParams: map[string]map[string]string{"ledger": {"gas": "1"}}}, nil, "gas: unknown parameter; the ledger has baseFee, blockPeriod, "},
		"ban":                     {Change{Ban: []string{hex.EncodeToString(public(8)), hex.EncodeToString(public(7))}}, []string{"ban: ", "ban: "}, ""},
		"ban and remove":          {Change{Remove: []string{"bank-a"}, Ban: []string{hex.EncodeToString(public(1))}}, []string{"leaves: ", "needs", "survives", "ban: "}, ""},
		"ban by name":             {Change{Ban: []string{"bank-c"}}, []string{"ban: " + hex.EncodeToString(public(3))}, ""},
		"ban nobody":              {Change{Ban: []string{"bank-z"}}, nil, "bank-z is neither the name of a current or former member nor a key"},
		"ban a member":            {Change{Ban: []string{hex.EncodeToString(public(1))}}, nil, "cannot be banned while it is a member"},
		"unban an unknown node":   {Change{Unban: []string{hex.EncodeToString(public(8))}}, nil, "is not banned"},
		"administrator twice":     {Change{Admins: admins(103, 103)}, nil, "is there twice"},
	} {
		t.Run(name, func(t *testing.T) {
			before := segments()
			spec, err := tc.change.Apply(catalog, before)
			require.Equal(t, segments(), before, "the segments are not changed")
			if tc.err != "" {
				require.ErrorContains(t, err, tc.err)
				return
			}
			require.NoError(t, err)
			q := consensus.Request{Epoch: 3, Spec: spec}
			again, err := consensus.DecodeRequest(q.Encode())
			require.NoError(t, err)
			require.Equal(t, q, again, "the spec is as it comes out of the bytes")
			lines := Compare(catalog, before[1].Spec, q.Spec)
			require.Len(t, lines, len(tc.want), "%v", lines)
			for i, want := range tc.want {
				require.True(t, strings.HasPrefix(lines[i].String(), want), "%q, want %q", lines[i], want)
			}
		})
	}

	// A ban stays until it is lifted, and a node can be added only afterwards.
	banned := segments()
	banned[1].Spec.Banned = []ed25519.PublicKey{public(8)}
	spec, err := Change{Engine: "raft"}.Apply(catalog, banned)
	require.NoError(t, err)
	require.Equal(t, banned[1].Spec.Banned, spec.Banned)
	spec, err = Change{Unban: []string{hex.EncodeToString(public(8))}}.Apply(catalog, banned)
	require.NoError(t, err)
	require.Nil(t, spec.Banned)
	require.Contains(t, fmt.Sprint(Compare(catalog, banned[1].Spec, spec)), "ban lifted")
	_, err = Change{Unban: []string{hex.EncodeToString(public(8))}, Add: []network.Member{peerAt("h", 8, "h:1")}}.Apply(catalog, banned)
	require.ErrorContains(t, err, "unban it in a separate request first")

	sealed := segments()
	sealed[1].Spec.Admins, sealed[1].Spec.Threshold = nil, 0
	_, err = Change{}.Apply(catalog, sealed)
	require.ErrorContains(t, err, "no administrators")
}

func TestDecodeMembers(t *testing.T) {
	key := hex.EncodeToString(public(7))
	members, err := DecodeMembers([]byte(`[{"nodeKey":"` + key + `","peerAddress":"g:1","engineData":{"comet":"g:2,g:3"}}]`))
	require.NoError(t, err)
	require.Equal(t, []network.Member{{NodeKey: network.HexKey(public(7)), PeerAddress: "g:1", EngineData: map[string]string{"comet": "g:2,g:3"}}}, members)
	for text, want := range map[string]string{
		``:                                     "EOF",
		`[]`:                                   "the list is empty",
		`[{"peerAddress":"g:1"}]`:              "has no nodeKey",
		`[{"nodeKey":"` + key + `","port":1}]`: "port",
		`[{"nodeKey":"` + key + `"}] []`:       "unexpected text",
	} {
		_, err := DecodeMembers([]byte(text))
		require.ErrorContains(t, err, want, text)
	}
}

// ask is a request with everything in it.
func ask(t *testing.T) Asked {
	last := segments()[1].Spec
	spec, err := Change{
		Engine: "comet", Members: []network.Member{voter("a", 1), voter("b", 2), voter("e", 5), voter("g", 7)}, AppParams: map[string]map[string]string{"ledger": {"gasLimit": "0x8f0d180"}},
	}.Apply(catalog, segments())
	require.NoError(t, err)
	spec.Params = map[string]string{"a": "1", "b": "<2>"}
	return Asked{consensus.Request{NetworkID: consensus.NetworkID{1, 2}, Epoch: 3, NotAfter: 100_123, Expires: 1_700_000_000_123, Before: last.Hash(), Spec: spec}, last}
}

// TestParametersInWords: who signs a request sees the parameters of every application.
func TestParametersInWords(t *testing.T) {
	last := consensus.Spec{Apps: map[string][]byte{"kv": nil, "sql": nil}}
	next := consensus.Spec{Apps: map[string][]byte{"kv": []byte(`{"b":"2","a":"1"}`), "sql": []byte("x")}}
	require.Equal(t, []Line{
		{"parameter of kv", "a=1"}, {"parameter of kv", "b=2"}, {"parameter of sql", "invalid parameters 78: not a JSON object"},
	}, Compare(catalog, last, next))
}

// TestRequestFile: what is written is read back, however it is indented.
func TestRequestFile(t *testing.T) {
	local := consensus.Spec{Engine: "local", Apps: map[string][]byte{"ledger": []byte("no JSON")}}
	for _, q := range []Asked{ask(t), {consensus.Request{Epoch: 2, Spec: local, Before: local.Hash()}, local}} {
		text := Encode(catalog, q)
		got, err := Decode(catalog, text)
		require.NoError(t, err)
		require.Equal(t, q, got)
		var compact bytes.Buffer
		require.NoError(t, json.Compact(&compact, text))
		got, err = Decode(catalog, compact.Bytes())
		require.NoError(t, err)
		require.Equal(t, q, got)
	}
}

// TestTampering is invariant 1: Decode finds each change of the readable part, and names the line.
func TestTampering(t *testing.T) {
	text := string(Encode(catalog, ask(t)))
	for _, c := range []struct{ old, new, want string }{
		{`"epoch": 3`, `"epoch": 4`, `it says "epoch": 4, but the signed bytes say "epoch": 3`},
		{`"notAfter": 100123`, `"notAfter": 200123`, "notAfter"},
		{`"expires": "2023`, `"expires": "2024`, "expires"},
		{`"engine": "comet"`, `"engine": "raft"`, "engine"},
		{`"faults": "byzantine"`, `"faults": "crash"`, "faults"},
		{`"g:1"`, `"zz:1"`, "zz:1"},
		{`"threshold": 2`, `"threshold": 1`, "threshold"},
		{hex.EncodeToString(public(101)), hex.EncodeToString(public(66)), hex.EncodeToString(public(66))},
		{"0x8f0d180", "0x8f0d181", "gasLimit"},
		{`"a": "1"`, `"a": "2"`, `"a": "2"`},
		{`"epoch": 3`, `"epoch": 4, "epoch": 3`, `"epoch": 4`},
		{`"epoch": 3`, `"Epoch": 3`, `"Epoch": 3`},
		{`"epoch": 3,`, `"epoch": 3, "note": "harmless",`, "note"},
		{`"hash": "`, `"hash": "00`, "hash"},
		{`joins: `, `stays: `, "stays"},
		{`"before": "` + hex.EncodeToString(ask(t).Last.Encode()), `"before": "` + hex.EncodeToString(ask(t).Spec.Encode()), "does not change the configuration in"},
		{fileFormat, "ledgerd request 9", "not a \"ledgerd request 5\""},
		{`"request": "`, `"request": "zz`, "not hexadecimal"},
		{`"request": "08`, `"request": "99`, "version 153"},
		{"\n}\n", "\n}\n{}", "not a"},
	} {
		changed := strings.Replace(text, c.old, c.new, 1)
		require.NotEqual(t, text, changed, c.old)
		_, err := Decode(catalog, []byte(changed))
		require.ErrorContains(t, err, c.want, "%s for %s", c.new, c.old)
	}
	_, err := Decode(catalog, []byte(strings.TrimSuffix(text, "}\n")))
	require.Error(t, err)
}

func TestSignatureFile(t *testing.T) {
	q := ask(t)
	s := q.Sign(private(101))
	text := string(EncodeSignature(q, s))
	got, err := DecodeSignature(q, []byte(text))
	require.NoError(t, err)
	require.Equal(t, s, got)

	other := q
	other.NotAfter++
	_, err = DecodeSignature(other, []byte(text))
	require.ErrorContains(t, err, "it signs request "+q.Hash().String())
	for _, c := range []struct{ old, new, want string }{
		{hex.EncodeToString(public(101)), hex.EncodeToString(public(102)), "does not belong to key " + hex.EncodeToString(public(102))},
		{`"signature": "`, `"signature": "00`, "does not belong to key"},
		{`"signature": "`, `"signature": "x`, "does not belong to key"},
		{signatureFormat, fileFormat, "not a"},
		{`"key"`, `"keys"`, "keys"},
	} {
		changed := strings.Replace(text, c.old, c.new, 1)
		require.NotEqual(t, text, changed)
		_, err := DecodeSignature(q, []byte(changed))
		require.ErrorContains(t, err, c.want)
	}
}

// TestDescribe: the description has everything that is signed, and no text in it can imitate
// another line.
func TestDescribe(t *testing.T) {
	q := ask(t)
	q.Spec.Params["b"] = "1\x1b[2K\radministrator: none"
	q.Spec.Members[1].PeerAddress = "b:2\nmember: 9"
	var all strings.Builder
	for _, l := range Describe(catalog, q) {
		require.NotContains(t, l.String(), "\n")
		require.NotContains(t, l.String(), "\x1b")
		all.WriteString(l.String() + "\n")
	}
	want := []string{
		q.Hash().String(), q.NetworkID.String(), "epoch 3", "lsn 100123", "2023-11-14T22:13:20.123Z", "comet (tolerates byzantine faults)", "needs: 3 of 4 members", "survives: 1 member down or lying", "a=1",
		`b="1\x1b[2K\radministrator: none"`, `"b:2\nmember: 9"`, "a at a:1", "e at e:1", "joins: g at g:1", "consensus key " + hex.EncodeToString(public(57)), "a:2 and a:3",
		"2 of these must sign", hex.EncodeToString(public(101)), hex.EncodeToString(public(102)), "gas limit: 150000000",
	}
	for _, m := range q.Spec.Members {
		want = append(want, hex.EncodeToString(m.NodeKey))
	}
	for _, w := range want {
		require.Contains(t, all.String(), w)
	}
	q.Spec.Admins, q.Spec.Threshold, q.Spec.Apps = nil, 0, map[string][]byte{"ledger": []byte("?")}
	lines := Describe(catalog, q)
	require.Contains(t, lines[len(lines)-2].Text, "can never be changed")
	require.Contains(t, lines[len(lines)-1].Text, "invalid parameters")
}

func FuzzDecode(f *testing.F) {
	spec := consensus.Spec{Engine: "local", Apps: map[string][]byte{"ledger": []byte(`{"gasLimit":"0x8f0d180"}`)}}
	f.Add(Encode(catalog, Asked{consensus.Request{Epoch: 2, Spec: spec, Before: spec.Hash()}, spec}))
	f.Add([]byte(`{"format":"ledgerd request 5","request":"02"}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		q, err := Decode(catalog, text)
		if err != nil {
			return
		}
		again, err := Decode(catalog, Encode(catalog, q))
		if err != nil || again.Hash() != q.Hash() {
			t.Fatalf("what was read is not read when it is written again: %v", err)
		}
	})
}

// TestRecoveryFile: Decode refuses a file whose readable part differs from its bytes. A signature
// is valid only for its recovery.
func TestRecoveryFile(t *testing.T) {
	seed := bytes.Repeat([]byte{7}, ed25519.SeedSize)
	key := ed25519.NewKeyFromSeed(seed)
	public := key.Public().(ed25519.PublicKey)
	spec := consensus.Spec{
		Engine: "raft", Members: []consensus.Member{{ID: 2, Name: "bank-b", NodeKey: public, PeerAddress: "a:1"}}, Admins: []ed25519.PublicKey{public}, Threshold: 1,
		Apps: map[string][]byte{"ledger": nil}, Rules: rules,
	}
	r := AskedRecovery{Last: spec, Recovery: consensus.Recovery{
		NetworkID: consensus.NetworkID{1}, Epoch: 3, Count: 1, Base: 77, Digest: consensus.Digest{2}, UnixMilli: 5, Before: spec.Hash(), Spec: spec,
	}}
	text := EncodeRecovery(r)
	require.True(t, IsRecovery(text))
	got, err := DecodeRecovery(text)
	require.NoError(t, err)
	require.Equal(t, r, got)
	for _, change := range []string{`"base": 77`, `"count": 1`, `"a:1"`, `"unixMilli": 5`} {
		changed := strings.Replace(string(text), change, strings.NewReplacer("77", "78", "1", "2", "5", "6").Replace(change), 1)
		require.NotEqual(t, string(text), changed)
		_, err := DecodeRecovery([]byte(changed))
		require.ErrorContains(t, err, "do not sign", change)
	}
	_, err = DecodeRecovery([]byte(`{}`))
	require.Error(t, err)

	require.NoError(t, r.Check(catalog))
	require.NoError(t, r.Signer(public))
	unknown := ed25519.NewKeyFromSeed(bytes.Repeat([]byte{8}, ed25519.SeedSize)).Public().(ed25519.PublicKey)
	require.ErrorContains(t, r.Signer(unknown), "does not count: the administrators of epoch 2 are")
	forged := r
	forged.Last.Admins = []ed25519.PublicKey{unknown}
	_, err = DecodeRecovery(EncodeRecovery(forged))
	require.ErrorContains(t, err, "do not sign")
	without := r
	without.Spec.Members = nil
	require.ErrorIs(t, without.Check(catalog), consensus.ErrInvalid)

	sig := EncodeSignature(r, r.Sign(key))
	_, err = DecodeSignature(r, sig)
	require.NoError(t, err)
	other := r
	other.Count++
	_, err = DecodeSignature(other, sig)
	require.Error(t, err)
	_, err = DecodeSignature(consensus.Request{NetworkID: r.NetworkID, Epoch: 3, Spec: r.Spec}, sig)
	require.Error(t, err)
}

// withServers is the catalog with an engine that has log servers and the parameter copies.
func withServers() specs.Catalog {
	kind := engine.Kind{
		Name: "striped", Params: []string{"copies"},
		Serve: func(engine.Env, *store.Store, consensus.Epoch, consensus.Segment) (engine.LogServer, error) {
			return nil, errors.ErrUnsupported
		},
		Quorums: func(s consensus.Spec) (consensus.Quorums, error) {
			copies, err := strconv.Atoi(cmp.Or(s.Params["copies"], strconv.Itoa(len(s.Nodes())/2+1)))
			return consensus.Quorums{Copies: copies}, err
		},
	}
	return specs.Catalog{Engines: append(slices.Clone(catalog.Engines), kind), Apps: catalog.Apps}
}

// TestLogServers applies one change after the other. Each step has the description or the error.
func TestLogServers(t *testing.T) {
	catalog, segments := withServers(), segments()
	s1, err := ParseMember(catalog, fmt.Sprintf("s1=%x@s:1,zone=north", []byte(public(20))))
	require.NoError(t, err)
	require.True(t, strings.HasSuffix(FormatMember(catalog, s1), "@s:1,zone=north"))
	servers := func(m ...network.Member) []network.Member { return m }
	for _, step := range []struct {
		change Change
		want   string // a regular expression
	}{
		{Change{AddServers: servers(s1)}, "engine raft has no log servers; leave out s1, or use --engine striped"},
		{Change{Engine: "striped", AddServers: servers(peerAt("bank-a", 20, "s:1"))}, "a member or log server has this name"},
		{Change{Engine: "striped", AddServers: servers(peerAt("s1", 1, "s:1"))}, "bank-a and s1 have the same node key"},
		{Change{Engine: "striped", AddServers: servers(peerAt("s1", 20, "a:1"))}, "bank-a and s1 have the same peer address"},
		{Change{Engine: "striped", AddServers: servers(network.Member{Name: "s1"})}, `"s1" was never a log server`},
		{Change{Engine: "striped", Params: map[string]string{"copies": "4"}}, "4 copies; want 1 to 3"},
		{
			Change{Engine: "striped", Remove: []string{"bank-e"}, AddServers: servers(s1), Params: map[string]string{"copies": "2"}},
			"parameter in: copies=2 leaves: bank-e .* log server joins: s1 at s:1, .*, zone north needs: 2 of 3 members -> 2 of 3 nodes; and a member to lead",
		},
		{Change{Zones: map[string]string{"nobody": "east"}}, `zone of nobody: "nobody" is not a member`},
		{
			Change{Zones: map[string]string{"bank-a": "east", "bank-b": "west", "s1": "south"}},
			"changes: bank-a: zone none -> east .* log server changes: s1: zone north -> south survives: .* -> 1 node down, or 1 whole zone",
		},
		{Change{Replace: servers(network.Member{Name: "s1"})}, "log server s1 has a new key with its new disk"},
		{Change{Replace: servers(peerAt("s1", 21, "s:1"))}, `^\[log server replaced: s1: its disk is new; node key \w+ -> \w+\]$`},
		{Change{Ban: []string{"s1"}}, "remove s1 too"},
		{Change{Remove: []string{"bank-a", "bank-b"}}, "no members are left"},
		{Change{Engine: "raft"}, "engine: striped .* -> raft .* parameter out: copies=2 log server leaves: s1 .* -> 2 of 2 members"},
		{Change{Engine: "striped", AddServers: servers(network.Member{Name: "s1"})}, fmt.Sprintf("log server joins: s1 at s:1, node key %x, zone south", []byte(public(21)))},
		{Change{Remove: []string{"s1"}, Ban: []string{"s1"}}, fmt.Sprintf("log server leaves: s1 .* ban: %x", []byte(public(21)))},
	} {
		last := segments[len(segments)-1]
		spec, err := step.change.Apply(catalog, segments)
		if err != nil {
			require.Regexp(t, step.want, err.Error())
			continue
		}
		require.Regexp(t, step.want, fmt.Sprint(Compare(catalog, last.Spec, spec)))
		q := Asked{consensus.Request{Epoch: last.Epoch + 1, Before: last.Spec.Hash(), Spec: spec}, last.Spec}
		again, err := Decode(catalog, Encode(catalog, q))
		require.NoError(t, err)
		require.Equal(t, q, again)
		segments = append(segments, q.Segment())
	}
	require.Len(t, segments, 8)

	forged := segments[2].Spec
	forged.Quorums.Copies = 1
	require.ErrorContains(t, catalog.Validate(forged), "the parameters of engine striped call for {Copies:2")
}
