package notary

import (
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/torchwood"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/notary/receipt"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// The real witness is in test/notary. These tests have one that misbehaves.

func outsideKey(i int) receipt.Key {
	signer, _ := torchwood.NewCosignatureSigner(fmt.Sprintf("w%d.example.com", i), keyOf(i))
	key, _ := receipt.ParseWitnessKey(signer.Verifier().String())
	return key
}

// witnesses answers the requests to the hosts "8" and "9", which cosign anything with that key. Only 9 fails.
type witnesses struct {
	fault    atomic.Pointer[http.HandlerFunc]
	requests atomic.Int64
}

func (ws *witnesses) RoundTrip(r *http.Request) (*http.Response, error) {
	ws.requests.Add(1)
	w, key := httptest.NewRecorder(), int(r.URL.Host[0]-'0')
	if fault := ws.fault.Load(); fault != nil && key == 9 {
		(*fault)(w, r)
		return w.Result(), r.Context().Err()
	}
	body, _ := io.ReadAll(r.Body)
	text := strings.Split(string(body), "\n\n")[1] + "\n"
	fmt.Fprint(w, outsideKey(key).Line(cosignature(keyOf(key), []byte(text), 1)))
	return w.Result(), nil
}

func TestWitnesses(t *testing.T) {
	ws, transport := new(witnesses), http.DefaultTransport
	http.DefaultTransport = ws
	defer func() { http.DefaultTransport = transport }()
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, map[string]string{
			"witness.a": outsideKey(8).String() + ",bank-1", "witness.b": outsideKey(9).String() + ",bank-2",
		}, []string{"a=http://8", "b=http://user:secret@9/"})
		m := n.members[2]
		leaf := m.add(hashes(0, 1)...)
		require.Empty(t, m.prove(leaf, 2*time.Second).Signed.Witnesses, "no receipt waits for a witness")
		proven, err := m.tryProve(leaf, 2, time.Minute) // the network is idle, and the last checkpoint is flagged all the same
		require.NoError(t, err)
		require.Equal(t, "4 of 4 members and 2 witnesses", proven.Signed.Signers())
		time.Sleep(time.Second)
		tail := n.tail()
		time.Sleep(10 * time.Minute)
		require.Equal(t, tail, n.tail())
		require.Equal(t, int64(4), ws.requests.Load())

		answer := func(status int, body string) http.HandlerFunc {
			return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status); fmt.Fprint(w, body) }
		}
		for want, fault := range map[string]http.HandlerFunc{
			"deadline exceeded":         func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
			"has no cosignature":        answer(http.StatusOK, outsideKey(9).Line(make([]byte, cosignatureBytes))),
			"register the origin":       answer(http.StatusNotFound, ""),
			"status 409":                answer(http.StatusConflict, "\x1b[2J"),
			"does not extend, so the":   answer(http.StatusConflict, "1000000\n"),
			"the history was rewritten": answer(http.StatusUnprocessableEntity, ""),
		} {
			ws.fault.Store(&fault)
			leaf := m.add(hashes(1, 1)...)
			_, err := m.tryProve(leaf, 2, 2*time.Minute)
			require.ErrorContains(t, err, "has the cosignatures of 1 witnesses, and waits for 2")
			require.Contains(t, m.Notice(), want)
			require.NotContains(t, m.Notice(), "secret")
			inconsistent := testenv.Metrics(t, m.metrics)["ledgerd_notary_witness_inconsistent witness=b"]
			require.Equal(t, strings.Contains(m.Notice(), "rewritten"), inconsistent == 1)

			ws.fault.Store(nil)
			_, err = m.tryProve(leaf, 2, 15*time.Second)
			require.NoError(t, err)
			time.Sleep(time.Second)
			require.Empty(t, m.Notice())
		}

		c := m.now().Flagged
		command := func(key int, name string) []byte {
			return slices.Concat(binary.BigEndian.AppendUint64([]byte{cosignatureCommand}, uint64(c.Size)), cosignature(keyOf(key), c.text(), 2), []byte(name))
		}
		require.ErrorIs(t, m.send(command(2, "b")), errSignatures)
		require.ErrorIs(t, m.send(command(9, "c")), errSignatures)
		require.NoError(t, m.send(command(9, "b")))
	})
}

func TestParameters(t *testing.T) {
	key := outsideKey(9).String()
	spec := consensus.Spec{Members: []consensus.Member{{ID: 1, Name: "bank-a", NodeKey: publicOf(0)}}}
	for want, params := range map[string]map[string]string{
		"":                 {"witness.a": key + ",bank-a", "witness.b": "", "witness_interval": "5s"},
		"is not a member":  {"witness.a": key + ",bank-b"},
		"KEY,MEMBER":       {"witness.a": key},
		"lower-case":       {"witness.A b": key + ",bank-a"},
		"verifier key":     {"witness.a": receipt.LogKey("w.example.com", publicOf(9)).String() + ",bank-a"},
		"another witness":  {"witness.a": key + ",bank-a", "witness.b": key + ",bank-a"},
		"key of a node":    {"witness.a": outsideKey(0).String() + ",bank-a"},
		"at least 1s":      {"witness_interval": "1ms"},
		"has no parameter": {"witnesses": "a"},
	} {
		spec.Apps = map[string][]byte{App: consensus.EncodeParams(params)}
		err := validateParams(spec.Apps[App])
		if err == nil {
			err = validateSpec(spec, params)
		}
		if want == "" {
			require.NoError(t, err)
		} else {
			require.ErrorIs(t, err, consensus.ErrInvalid)
			require.ErrorContains(t, err, want)
		}
	}
	spec.Apps = nil
	require.NoError(t, validateSpec(spec, map[string]string{"witness.a": key + ",bank-b"}), "a witness must not keep its member in the network")
}
