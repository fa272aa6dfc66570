package notarycli

import (
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/notary"
	"ledgerd/apps/notary/receipt"
	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus"
	"ledgerd/rpc/logapi"
)

// TestPolicyFromCheckpoint: with a checkpoint, a node cannot get members of its own into the policy.
func TestPolicyFromCheckpoint(t *testing.T) {
	adminKey, admin, _ := ed25519.GenerateKey(nil)
	liarKey, liar, _ := ed25519.GenerateKey(nil)
	outside, _, _ := ed25519.GenerateKey(nil)
	witness := consensus.EncodeParams(map[string]string{"witness.w": receipt.MemberKey("w.example.com/", "w", outside).String() + ",a"})
	keys := make(map[string]ed25519.PrivateKey)
	spec := func(id uint64, name string, admin ed25519.PublicKey) consensus.Spec {
		key, private, _ := ed25519.GenerateKey(nil)
		keys[name] = private
		return consensus.Spec{
			Engine: "raft", Members: []consensus.Member{{ID: id, Name: name, NodeKey: key, PeerAddress: "127.0.0.1:9000"}},
			Admins: []ed25519.PublicKey{admin}, Threshold: 1, Apps: map[string][]byte{notary.App: witness},
		}
	}
	genesis := consensus.GenesisSegment(consensus.NetworkID{1}, spec(1, "founder", adminKey))
	recovery := func(member string, signer ed25519.PrivateKey) *consensus.SignedRecovery {
		r := consensus.Recovery{NetworkID: genesis.Network, Epoch: 2, Count: 1, Base: 9, Spec: spec(2, member, adminKey)}
		return &consensus.SignedRecovery{Recovery: r, Signatures: []consensus.Signature{r.Sign(signer)}}
	}
	honest, forged := recovery("a", admin), recovery("liar", liar)

	policyAfter := func(r *consensus.SignedRecovery, origin *consensus.SignedRecovery) string {
		seg, named := r.Segment(), origin.Segment()
		log := receipt.LogKey(fmt.Sprintf("ledgerd/%x/%x-0123456789ab", seg.Network[:8], seg.Identity[:6]), liarKey)
		text, err := notary.Policy([]consensus.Segment{genesis, seg}, log, 1)
		require.NoError(t, err)
		claimed := receipt.LogKey(fmt.Sprintf("ledgerd/%x/%x-0123456789ab", seg.Network[:8], named.Identity[:6]), liarKey)
		return strings.Replace(text, log.String(), claimed.String(), 1)
	}
	offered := policyAfter(forged, honest)
	first, end := genesis, honest
	policy, err := receipt.ParsePolicy([]byte(policyAfter(honest, honest)))
	require.NoError(t, err)
	member := fake{origin: policy.Origin(), key: keys["a"]}
	member.resize(1, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			_, _ = w.Write(member.checkpoint(1))
			return
		}
		var request struct{ Method string }
		_ = json.NewDecoder(r.Body).Decode(&request)
		_ = json.NewEncoder(w).Encode(map[string]any{"result": map[string]any{
			"notary_getPolicy": offered,
			"log_segments":     []logapi.Segment{logapi.NewSegment(first, consensus.Guarantees{}), logapi.NewSegment(forged.Segment(), consensus.Guarantees{})},
			"log_segmentEnd":   logapi.Bytes(consensus.SegmentEnd{Recovery: end}.Encode()),
		}[request.Method]})
	}))
	defer server.Close()
	f := &fake{T: t, url: server.URL}
	require.Equal(t, offered, f.run(cli.ExitOK, "policy $RPC"))

	command := fmt.Sprint("policy $RPC --witnesses 1 --checkpoint ", consensus.CheckpointOf([]consensus.Segment{genesis}))
	segments := []consensus.Segment{genesis, honest.Segment()}
	want := policyAfter(honest, honest)
	require.Equal(t, fmt.Sprintf("%s\n# To verify a later policy: ledgerd notary policy --witnesses 1 --checkpoint %v\n", want, consensus.CheckpointOf(segments)), f.run(cli.ExitOK, command))

	offered = policyAfter(forged, forged)
	require.Contains(t, f.run(cli.ExitMismatch, command), "no notary with the origin")
	offered, member.origin = policyAfter(forged, honest), member.origin+"0"
	require.Contains(t, f.run(cli.ExitData, command), "have not signed under the origin")
	end = forged
	require.Contains(t, f.run(cli.ExitMismatch, command), "the end of epoch 1")
	first.Spec.Admins = []ed25519.PublicKey{liarKey}
	require.Contains(t, f.run(cli.ExitMismatch, command), "the checkpoint is")
	require.Contains(t, f.run(cli.ExitMismatch, fmt.Sprint("policy $RPC --checkpoint ", consensus.Checkpoint{Epoch: 3})), "only 2 segments")
}
