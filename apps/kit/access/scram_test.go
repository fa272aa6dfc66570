package access_test

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/sha512"
	"crypto/subtle"
	"encoding/base64"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/xdg-go/scram"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/access/accesstest"
)

// TestSCRAM logs in with the client of a library, which also checks the server's signature.
func TestSCRAM(t *testing.T) {
	clients := accesstest.New(t)
	try := func(mechanism, name, user, authzid, secret string) error {
		client, err := map[string]scram.HashGeneratorFcn{access.SCRAMSHA256: scram.SHA256, access.SCRAMSHA512: scram.SHA512}[mechanism].NewClient(user, secret, authzid)
		require.NoError(t, err)
		talk := client.NewConversation()
		first, _ := talk.Step("")
		exchange, challenge, err := clients.Gate(access.GateOptions{}).BeginSCRAM(mechanism, access.Proof{Name: name}, []byte(first))
		if err != nil {
			return err
		}
		last, err := talk.Step(string(challenge))
		require.NoError(t, err)
		c, answer, err := exchange.Finish(t.Context(), []byte(last))
		if err == nil {
			_, _ = talk.Step(string(answer))
			require.True(t, talk.Valid())
			require.Equal(t, "c", c.Name())
		}
		return err
	}
	require.ErrorContains(t, try(access.SCRAMSHA256, "", "c", "", "the password"), "no passwords")
	clients.Password("c", "kv:read", "the password")
	token := clients.Token("c", "kv:read")
	for _, mechanism := range []string{access.SCRAMSHA256, access.SCRAMSHA512} {
		require.NoError(t, try(mechanism, "", "c", "", token))
		require.NoError(t, try(mechanism, "", "c", "c", "the password"))
		require.NoError(t, try(mechanism, "c", "", "", "the password"))
		require.NoError(t, try(mechanism, "c", "d", "", "the password"))
		require.ErrorIs(t, try(mechanism, "", "c", "d", token), access.ErrLogin)
		require.ErrorIs(t, try(mechanism, "", "d", "", token), access.ErrLogin)
		require.ErrorIs(t, try(mechanism, "", "c", "", "another password"), access.ErrLogin)
	}
}

// TestSCRAMDialects signs each message as it is sent, so only its form can fail.
func TestSCRAMDialects(t *testing.T) {
	clients := accesstest.New(t)
	token, gate := clients.Token("c", "kv:read"), clients.Gate(access.GateOptions{})
	sign := func(key []byte, text string) []byte {
		mac := hmac.New(sha512.New, key)
		mac.Write([]byte(text))
		return mac.Sum(nil)
	}
	salted, err := pbkdf2.Key(sha512.New, token, []byte(gate.KeyFactors("c").Salt), gate.KeyFactors("c").Iters, sha512.Size)
	require.NoError(t, err)
	clientKey := sign(salted, "Client Key")
	storedKey := sha512.Sum512(clientKey)
	for _, test := range []struct {
		header, bare, last string
		works              bool
	}{
		{"n,,", "n=c,r=own", "c=biws,r=ownNONCE", true}, // librdkafka 2.0.2
		{"n,,", "n=c,r=own,tokenauth=false", "c=biws,r=NONCE,x=y", true},
		{"n,a=c,", "n=c,r=own", "c=biws,r=NONCE", true},
		{"y,,", "n=c,r=own", "c=eSws,r=NONCE", true},
		{"y,,", "n=c,r=own", "c=biws,r=NONCE", false},
		{"n,,", "n=c,r=own", "c=biws,r=own", false},
		{"n,,", "n=c,r=own", "c=biws,r=NONCEx", false},
		{"n,,", "m=x,n=c,r=own", "c=biws,r=NONCE", false},
		{"n,,", "n=,r=own", "c=biws,r=NONCE", false},
		{"n,,", "n=c,r=" + strings.Repeat("x", 5000), "c=biws,r=NONCE", false},
		{"p=tls-unique,,", "n=c,r=own", "c=biws,r=NONCE", false},
	} {
		exchange, challenge, err := gate.BeginSCRAM(access.SCRAMSHA512, access.Proof{}, []byte(test.header+test.bare))
		if err == nil {
			nonce, _, _ := strings.Cut(string(challenge[2:]), ",")
			last := strings.Replace(test.last, "NONCE", nonce, 1)
			proof := sign(storedKey[:], test.bare+","+string(challenge)+","+last)
			subtle.XORBytes(proof, proof, clientKey)
			_, _, err = exchange.Finish(t.Context(), base64.StdEncoding.AppendEncode([]byte(last+",p="), proof))
		}
		require.Equal(t, test.works, err == nil, "%.60v: %v", test, err)
	}
}
