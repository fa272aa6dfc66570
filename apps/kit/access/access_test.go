package access_test

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/access/accesstest"
	"ledgerd/consensus"
)

func rights(t testing.TB, text string) *access.Rights {
	r, err := access.ParseRights(text)
	require.NoError(t, err)
	return &r
}

func login(t testing.TB, g *access.Guard, p access.Proof) (*access.Client, error) {
	return g.Gate(access.GateOptions{}).Login(t.Context(), p)
}

func TestParseRights(t *testing.T) {
	require.Equal(t, "*:read,kv:raw,rpc:eth,rpc:log_tail", rights(t, "rpc:eth kv:raw,*:read,rpc:log_tail,kv:raw").String())
	for _, bad := range []string{"kv", "kv:", ":read", "kv:all", "KV:read", "rpc:", "rpc:eth_*", "access:raw"} {
		_, err := access.ParseRights(bad)
		require.Error(t, err, bad)
	}
	require.False(t, rights(t, "*:admin").Allows("kv", access.Raw))
	require.False(t, rights(t, "*:raw").Allows("kv", access.Read))
	require.False(t, rights(t, "*:raw").Allows(access.App, access.Raw))
}

// TestIntersection checks invariant 1 with random rights.
func TestIntersection(t *testing.T) {
	token, credential, err := access.NewToken(consensus.NetworkID{}, "c")
	require.NoError(t, err)
	words := strings.Fields("*:read *:admin *:raw kv:write kv:admin kv:raw ledger:read ledger:write rpc:eth rpc:eth_call rpc:net")
	dice := rand.New(rand.NewPCG(1, 2))
	g := access.NewGuard(access.Options{})
	for range 2000 {
		var sets [3]string
		for i := range sets {
			for range 1 + dice.IntN(5) {
				sets[i] += words[dice.IntN(len(words))] + ","
			}
		}
		g.Set(access.State{
			Enforced: true, Node: "b", Members: []string{"a", "b"}, Params: map[string]string{"allow.a": sets[1], "allow": sets[2]},
			Table: access.Table{"c": {Name: "c", Member: "a", Rights: *rights(t, sets[0]), Credentials: []access.Credential{credential}}},
		})
		c, err := login(t, g, access.Proof{Secret: token})
		require.NoError(t, err)
		all := func(has func(string) bool) bool { return has(sets[0]) && has(sets[1]) && has(sets[2]) }
		for _, app := range []string{"kv", "ledger", "other"} {
			for level := access.Read; level <= access.Raw; level++ {
				require.Equal(t, all(func(s string) bool { return rights(t, s).Allows(app, level) }), c.Check(app, level) == nil, "%s:%v of %q", app, level, sets)
			}
		}
		for _, m := range []string{"eth_call", "eth_sign", "net_version"} {
			want := all(func(s string) bool {
				return !strings.Contains(s, "rpc:") || strings.Contains(s, "rpc:"+m) || strings.Contains(s, "rpc:"+m[:3]+",")
			})
			require.Equal(t, want, c.CheckMethod(m) == nil, "%s of %q", m, sets)
		}
	}
}

func TestChanges(t *testing.T) {
	table, allowed := access.Table{}, *rights(t, "kv:write,ledger:admin,access:admin")
	issuer := []access.Credential{{Issuer: &access.Issuer{URL: "i", Audience: "a", Subject: "s", Keys: "{}"}}}
	for i, step := range []struct {
		member  string
		change  access.Change
		refusal string
	}{
		{"a", access.Change{Op: access.Add, Name: "shop", Rights: rights(t, "kv:write"), Credentials: issuer}, ""},
		{"a", access.Change{Op: access.Add, Name: "shop"}, "exists"},
		{"a", access.Change{Op: access.Add, Name: "other", Credentials: issuer}, "another client has this subject"},
		{"b", access.Change{Op: access.Add, Name: "other", Credentials: issuer}, ""},
		{"b", access.Change{Op: access.Revoke, Name: "shop"}, "belongs to the member a"},
		{"a", access.Change{Op: access.Set, Name: "shop", Rights: rights(t, "kv:admin")}, "to grant kv:admin"},
		{"a", access.Change{Op: access.Set, Name: "shop", Rights: rights(t, "*:read")}, "to grant *:read"},
		{"a", access.Change{Op: access.Set, Name: "shop", Within: rights(t, "kv:read")}, "which it lacks itself"},
		{"a", access.Change{Op: access.Add, Name: "w", Rights: rights(t, "ledger:read"), Within: rights(t, "ledger:read,rpc:access")}, "all methods"},
		{"a", access.Change{Op: access.Set, Name: "shop", Drop: []string{"password"}}, "has no credential"},
		{"a", access.Change{Op: access.Set, Name: "shop", Credentials: make([]access.Credential, 1)}, "either"},
		{"a", access.Change{Op: access.Add, Name: "operator@a"}, "cannot name a client"},
		{"a", access.Change{Op: access.Add, Name: "anonymous@a", Rights: rights(t, "ledger:admin")}, "at most read and write"},
		{"a", access.Change{Op: access.Revoke, Name: "shop"}, ""},
		{"b", access.Change{Op: access.Add, Name: "shop"}, "belongs to the member a"},
		{"a", access.Change{Op: access.Add, Name: "shop"}, ""},
	} {
		before := maps.Clone(table)
		if _, err := table.Apply(step.change, access.Author{Member: step.member, Allowed: allowed}, nil); step.refusal == "" {
			require.NoError(t, err, i)
		} else {
			require.ErrorContains(t, err, step.refusal, i)
			require.Equal(t, before, table)
		}
	}
	require.Empty(t, table["shop"].Credentials)
}

// TestEnd checks invariant 2.
func TestEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clients := accesstest.New(t)
		token, credential, err := access.NewToken(consensus.NetworkID{}, "c")
		require.NoError(t, err)
		credential.Expires = time.Now().Add(time.Hour).Unix()
		ends := func(change func()) bool {
			c, err := login(t, clients.Guard, access.Proof{Secret: token})
			require.NoError(t, err)
			var ended atomic.Bool
			defer c.Watch(func() { ended.Store(true) })()
			change()
			synctest.Wait()
			require.Equal(t, ended.Load(), c.Check("kv", access.Read) != nil)
			return ended.Load()
		}
		add := func() { clients.Grant("c", "kv:read", credential) }
		require.True(t, ends(add), "the network was open")
		require.False(t, ends(func() { clients.Token("other", "kv:read"); clients.Token("c", "kv:write") }))
		require.True(t, ends(add), "a right less")
		require.True(t, ends(func() { clients.Revoke("c"); add() }))
		require.True(t, ends(func() {
			clients.Apply(access.Change{Op: access.Set, Name: "c", Drop: []string{credential.ID()}})
			add()
		}))
		require.True(t, ends(func() { time.Sleep(time.Hour) }))
		_, err = login(t, clients.Guard, access.Proof{Secret: token})
		require.ErrorContains(t, err, "expired")
	})
}

func TestIssuer(t *testing.T) {
	public, key, _ := ed25519.GenerateKey(nil)
	_, foreign, _ := ed25519.GenerateKey(nil)
	keys, err := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: public}}})
	require.NoError(t, err)
	clients := accesstest.New(t)
	clients.Grant("c", "kv:read", access.Credential{Issuer: &access.Issuer{URL: "i", Audience: "a", Subject: "s", Keys: string(keys)}})
	sign := func(algorithm jose.SignatureAlgorithm, key any, claim string, value any) string {
		signer, err := jose.NewSigner(jose.SigningKey{Algorithm: algorithm, Key: key}, nil)
		require.NoError(t, err)
		claims := map[string]any{"iss": "i", "aud": []string{"x", "a"}, "sub": "s", "exp": time.Now().Unix() + 3600}
		claims[claim] = value
		token, err := jwt.Signed(signer).Claims(claims).Serialize()
		require.NoError(t, err)
		return token
	}
	good := sign(jose.EdDSA, key, "", "")
	c, err := login(t, clients.Guard, access.Proof{Secret: good})
	require.NoError(t, err)
	require.Equal(t, "c", c.Name())
	operator, err := access.OperatorToken(key)
	require.NoError(t, err)
	for what, token := range map[string]string{
		"expired": sign(jose.EdDSA, key, "exp", 1), "endless": sign(jose.EdDSA, key, "exp", nil), "early": sign(jose.EdDSA, key, "nbf", time.Now().Unix()+1800),
		"audience": sign(jose.EdDSA, key, "aud", "x"), "subject": sign(jose.EdDSA, key, "sub", "x"), "issuer": sign(jose.EdDSA, key, "iss", "x"),
		"foreign": sign(jose.EdDSA, foreign, "", ""), "HMAC of the public key": sign(jose.HS256, []byte(public), "", ""), "operator": operator,
		"unsigned": base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"none"}`)) + "." + strings.Split(good, ".")[1] + ".",
	} {
		_, err := login(t, clients.Guard, access.Proof{Secret: token})
		require.ErrorIs(t, err, access.ErrLogin, what)
	}
	same := []access.Credential{{Issuer: &access.Issuer{URL: "i", Audience: "a", Subject: "s", Keys: string(keys)}}}
	for node, want := range map[string]string{"a": "of-a", "b": "of-b", "c": access.Anonymous} {
		g := access.NewGuard(access.Options{})
		g.Set(access.State{Enforced: true, Node: node, Members: []string{"a", "b", "c"}, Table: access.Table{"of-a": {Member: "a", Credentials: same}, "of-b": {Member: "b", Credentials: same}}})
		c, err := login(t, g, access.Proof{Secret: good})
		require.Equal(t, []any{want, node == "c"}, []any{c.Name(), err != nil})
	}
	clients.Revoke("c")
	_, err = login(t, clients.Guard, access.Proof{Secret: good})
	require.ErrorIs(t, err, access.ErrLogin)
}

// TestOperator checks invariant 5.
func TestOperator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		public, key, _ := ed25519.GenerateKey(nil)
		g := access.NewGuard(access.Options{NodeKey: public})
		g.Set(access.State{Enforced: true, Node: "a", Params: map[string]string{"allow": "none"}})
		_, err := login(t, g, access.Proof{})
		require.ErrorIs(t, err, access.ErrUnavailable)
		token, err := access.OperatorToken(key)
		require.NoError(t, err)
		c, err := login(t, g, access.Proof{Secret: token})
		require.NoError(t, err)
		require.NoError(t, c.Check(access.Log, access.Admin))
		require.ErrorIs(t, c.Check("kv", access.Read), access.ErrDenied)
		time.Sleep(time.Minute)
		_, err = login(t, g, access.Proof{Secret: token})
		require.ErrorContains(t, err, "expired")
	})
}

func shown(c tls.Certificate) access.Proof {
	return access.Proof{TLS: &tls.ConnectionState{PeerCertificates: []*x509.Certificate{c.Leaf}}}
}

func TestCertificate(t *testing.T) {
	clients := accesstest.New(t)
	for name, certificate := range map[string]tls.Certificate{"c": clients.Certificate("c", "kv:read"), access.Anonymous: accesstest.New(t).Certificate("c", "kv:read")} {
		c, err := login(t, clients.Guard, shown(certificate))
		require.NoError(t, err)
		require.Equal(t, name, c.Name())
	}
	certificate, key, err := access.NewCertificate("c")
	require.NoError(t, err)
	require.ErrorContains(t, access.Credential{Certificate: string(certificate)}.Usable("d"), "common name")
	require.ErrorContains(t, access.Credential{Certificate: string(certificate) + string(key)}.Usable("c"), "PRIVATE KEY")
}

func TestGuessing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clients := accesstest.New(t)
		clients.Password("c", "kv:read", "the password")
		token := clients.Token("c", "kv:read")
		try := func(remote, secret string) error {
			_, err := login(t, clients.Guard, access.Proof{Remote: remote, Name: "c", Secret: secret})
			return err
		}
		var tried atomic.Int32
		var guesses sync.WaitGroup
		for i := range 100 {
			guesses.Go(func() {
				if !errors.Is(try("192.0.2.1:1", fmt.Sprint(i)), access.ErrThrottled) {
					tried.Add(1)
				}
			})
		}
		synctest.Wait()
		require.NoError(t, try("192.0.2.2:1", "the password"))
		require.NoError(t, try("192.0.2.1:1", token))
		require.ErrorIs(t, try("192.0.2.1:1", "the password"), access.ErrThrottled)
		guesses.Wait()
		require.EqualValues(t, 5, tried.Load())
		require.NoError(t, try("192.0.2.1:1", "the password"))
	})
}

// TestFreshGrant: a node that lags asks the log before it refuses a token.
func TestFreshGrant(t *testing.T) {
	token, credential, err := access.NewToken(consensus.NetworkID{}, "c")
	require.NoError(t, err)
	var g *access.Guard
	g = access.NewGuard(access.Options{Sync: func(context.Context) {
		g.Set(access.State{Enforced: true, Table: access.Table{"c": {Name: "c", Credentials: []access.Credential{credential}}}})
	}})
	g.Set(access.State{Enforced: true, Table: access.Table{}})
	_, err = login(t, g, access.Proof{Secret: token})
	require.NoError(t, err)
}

// BenchmarkRequest measures the checks of an HTTP request, which logs in each time.
func BenchmarkRequest(b *testing.B) {
	clients := accesstest.New(b)
	gate := clients.Gate(access.GateOptions{})
	for name, p := range map[string]access.Proof{"token": {Secret: clients.Token("c", "ledger:write,log:read")}, "certificate": shown(clients.Certificate("d", "ledger:write"))} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				c, err := gate.Login(b.Context(), p)
				if err != nil || c.Check("ledger", access.Read) != nil || c.CheckMethod("eth_call") != nil {
					b.Fatal("refused")
				}
			}
		})
	}
}

// TestStrangersLockNobodyOut: wrong passwords for other names spare a name that has used the address.
func TestStrangersLockNobodyOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clients := accesstest.New(t)
		clients.Password("shop", "kv:read", "the password")
		try := func(name, secret string) error {
			_, err := login(t, clients.Guard, access.Proof{Remote: "192.0.2.1:1", Name: name, Secret: secret})
			return err
		}
		require.NoError(t, try("shop", "the password"))
		for i := range 50 {
			require.NotErrorIs(t, try(fmt.Sprint("nobody", i), "wrong"), access.ErrThrottled)
		}
		require.NoError(t, try("shop", "the password"))
		require.ErrorIs(t, try("another", "wrong"), access.ErrThrottled)
		for range 5 {
			require.NotErrorIs(t, try("shop", "wrong"), access.ErrThrottled)
		}
		require.ErrorIs(t, try("shop", "wrong"), access.ErrThrottled, "the limit for one name stays")
	})
}
