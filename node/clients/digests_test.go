package clients

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
)

// TestDigests: a digest reaches the nodes of its organisation and their disks, and no other node.
func TestDigests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		token, credential, err := access.NewToken(consensus.NetworkID{}, "vault")
		require.NoError(t, err)
		change, digests := access.Change{Name: "vault", Credentials: []access.Credential{credential}}.WithoutDigests()
		secret, verifier := credential.Verifier.DigestMD5, *change.Credentials[0].Verifier
		table := access.Table{"vault": {Name: "vault", Member: "a1", Organisation: "a", Credentials: change.Credentials}}
		spec := consensus.Spec{Apps: map[string][]byte{access.App: nil}, Organisations: []consensus.Organisation{
			{Name: "a", Nodes: []string{"a1", "a2"}}, {Name: "b", Nodes: []string{"b1"}},
		}}
		for _, name := range []string{"a1", "a2", "b1"} {
			spec.Members = append(spec.Members, consensus.Member{Name: name, NodeKey: bytes.Repeat([]byte(name), 16), PeerAddress: name})
		}
		var maker *Digests
		open := func(place int, dir string) (*Digests, *access.Gate) {
			m := spec.Members[place]
			d := OpenDigests(DigestOptions{dir, m.NodeKey, func(context.Context, consensus.Member) (net.Conn, error) {
				near, far := net.Pipe()
				go maker.Serve(m.NodeKey, far)
				return near, nil
			}, slog.New(slog.DiscardHandler)})
			d.Follow(table, spec)
			guard := access.NewGuard(access.Options{Digests: d})
			guard.Set(access.State{
				Enforced: true, Table: table, Members: []string{"a1"}, Node: m.Name, Organisation: m.Name[:1],
				Policies: access.PoliciesOf([]consensus.Segment{{Epoch: 1, Spec: spec}}),
			})
			return d, guard.Gate(access.GateOptions{})
		}

		maker, _ = open(0, "")
		dir := t.TempDir()
		sibling, gate := open(1, dir)
		go sibling.Run(t.Context())
		synctest.Wait() // its first attempt finds nothing
		maker.Add(access.Digest{Name: "vault", Secret: []byte("false")}, digests[0])
		require.Equal(t, secret, gate.DigestOf(t.Context(), "vault", verifier))
		require.Nil(t, gate.DigestOf(t.Context(), "thief", verifier))
		require.Nil(t, gate.DigestOf(t.Context(), "vault", *credential.Verifier), "the other organisation has read it in the log")
		synctest.Wait()
		_, gate = open(1, dir)
		require.Equal(t, secret, gate.DigestOf(t.Context(), "vault", verifier))

		stranger, _ := open(2, "")
		conn, _ := stranger.opts.Dial(t.Context(), spec.Members[0])
		defer conn.Close()
		var stolen []access.Digest
		require.NoError(t, json.NewDecoder(conn).Decode(&stolen))
		require.Empty(t, stolen)

		_, restored := open(0, "")
		require.Nil(t, restored.DigestOf(t.Context(), "vault", verifier))
		_, err = restored.Login(t.Context(), access.Proof{Secret: token})
		require.NoError(t, err)
		require.Equal(t, secret, restored.DigestOf(t.Context(), "vault", verifier))
	})
}
