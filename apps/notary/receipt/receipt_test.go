package receipt

import (
	"bytes"
	"crypto/ed25519"
	"fmt"
	"slices"
	"strings"
	"testing"

	"filippo.io/torchwood"
	"github.com/stretchr/testify/require"
	"github.com/transparency-dev/formats/proof"
	"golang.org/x/mod/sumdb/tlog"

	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

const origin = "ledgerd/0123456789abcdef/fedcba9876543210"

var salt = bytes.Repeat([]byte{7}, SaltBytes)

func private(i int) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(bytes.Repeat([]byte{byte(i)}, 32))
}
func public(i int) ed25519.PublicKey { return private(i).Public().(ed25519.PublicKey) }

// cosigner returns the key of a member from 0 to 3, or of the outside witness 4.
func cosigner(i int) Key {
	if i == 4 {
		return mustKey("witness.example.com", algorithmCosigner, public(i))
	}
	return MemberKey(origin, fmt.Sprint("bank-", i), public(i))
}

// policyText needs three of four members, and names node 0 for the log.
func policyText(quorum string) string {
	text := fmt.Sprintf("log %v\n", LogKey(origin, public(0)))
	for i := range 5 {
		text += fmt.Sprintf("witness w%d %v\n", i, cosigner(i))
	}
	return text + "group members 3 w0 w1 w2 w3\ngroup both all members w4\nquorum " + quorum + "\n"
}

func policyOf(t testing.TB, quorum string) *Policy {
	p, err := ParsePolicy([]byte(policyText(quorum)))
	require.NoError(t, err)
	return p
}

// sample returns the receipt of a salted document in a tree with a million leaves. The log's signature is by a node.
func sample(t testing.TB, origin string, node int, cosigners ...int) Receipt {
	hash, err := HashDocument(salt, strings.NewReader("contract"))
	require.NoError(t, err)
	r := Receipt{Leaf: Leaf{Statement, 812, 1_900_000_000_000, consensus.Digest{1}, 2, hash}, Salt: salt}
	root := tlog.RecordHash(r.Leaf.Append(nil))
	for i := range 20 {
		r.Path = append(r.Path, tlog.RecordHash([]byte{byte(i)}))
		root = tlog.NodeHash(root, r.Path[i])
	}
	text := torchwood.Checkpoint{Origin: origin, Tree: tlog.Tree{N: 1 << 20, Hash: root}}.String()
	r.Checkpoint = []byte(text + "\n" + LogKey(origin, public(node)).Line(ed25519.Sign(private(node), []byte(text))))
	for _, i := range cosigners {
		signer, err := torchwood.NewCosignatureSigner(cosigner(i).Name(), private(i))
		require.NoError(t, err)
		signature, err := signer.Sign([]byte(text))
		require.NoError(t, err)
		r.Checkpoint = append(r.Checkpoint, cosigner(i).Line(signature)...)
	}
	return r
}

func TestVerify(t *testing.T) {
	r := sample(t, origin, 0, 0, 1, 2, 3, 4)
	text := r.Encode()
	require.LessOrEqual(t, len(text), 2500)
	proven, err := policyOf(t, "both").Verify(text)
	require.NoError(t, err)
	require.Equal(t, r, proven.Receipt)
	require.Equal(t, "4 of 4 members and 1 witness", proven.Signed.Signers())
	require.NoError(t, proven.CheckDocument(strings.NewReader("contract")))
	require.ErrorIs(t, proven.CheckDocument(strings.NewReader("contracts")), ErrDocument)

	theirs, err := torchwood.ParsePolicy([]byte(policyText("both")))
	require.NoError(t, err)
	var parsed proof.TLogProof
	require.NoError(t, parsed.Unmarshal(text))
	require.NoError(t, torchwood.VerifyProof(theirs, tlog.RecordHash(parsed.ExtraData[:LeafBytes]), text))
}

func TestRefusals(t *testing.T) {
	changed := func(change func(*Receipt)) []byte {
		r := sample(t, origin, 0, 0, 1, 2)
		change(&r)
		return r.Encode()
	}
	good := changed(func(*Receipt) {})
	for name, c := range map[string]struct {
		text   []byte
		quorum string
		want   error
	}{
		"a majority":                       {good, "members", nil},
		"another member signs for the log": {sample(t, origin, 3, 0, 1, 2).Encode(), "members", nil},
		"that member under no quorum":      {sample(t, origin, 3, 0, 1, 2).Encode(), "none", ErrQuorum},
		"a witness signs for the log":      {sample(t, origin, 4, 0, 1, 2).Encode(), "members", ErrQuorum},
		"a missing member":                 {sample(t, origin, 0, 0, 1).Encode(), "members", ErrQuorum},
		"a member thrice":                  {sample(t, origin, 0, 0, 0, 0).Encode(), "members", ErrQuorum},
		"a witness for a member":           {sample(t, origin, 0, 0, 1, 4).Encode(), "members", ErrQuorum},
		"a missing witness":                {good, "both", ErrQuorum},
		"another history":                  {sample(t, origin+"0", 0, 0, 1, 2).Encode(), "members", ErrOrigin},
		"another time":                     {changed(func(r *Receipt) { r.Leaf.UnixMilli-- }), "members", ErrInclusion},
		"another index":                    {changed(func(r *Receipt) { r.Index = 1 }), "members", ErrInclusion},
		"an index beyond the tree":         {changed(func(r *Receipt) { r.Index = 1 << 61 }), "members", ErrInclusion},
		"a short path":                     {changed(func(r *Receipt) { r.Path = r.Path[1:] }), "members", ErrInclusion},
		"an endless path":                  {changed(func(r *Receipt) { r.Path = make([]tlog.Hash, 64) }), "members", ErrMalformed},
		"a long salt":                      {changed(func(r *Receipt) { r.Salt = append(r.Salt, 'c') }), "members", ErrMalformed},
		"a statement with evidence":        {changed(func(r *Receipt) { r.Salt, r.Evidence = nil, salt }), "members", ErrMalformed},
		"too much evidence":                {changed(func(r *Receipt) { r.Leaf.Kind, r.Salt, r.Evidence = Mark, nil, make([]byte, MaxBytes) }), "members", ErrMalformed},
		"the line ends of mail":            {bytes.ReplaceAll(good, []byte("\n"), []byte("\r\n")), "members", ErrMalformed},
		"a leading zero":                   {bytes.Replace(good, []byte("index 0"), []byte("index 00"), 1), "members", ErrMalformed},
		"nothing":                          {nil, "members", ErrMalformed},
	} {
		proven, err := policyOf(t, c.quorum).Verify(c.text)
		require.ErrorIs(t, err, c.want, name)
		if err != nil {
			require.Zero(t, proven, name)
		}
	}
}

// TestEachByte alters, removes and doubles each byte of a receipt with more signatures than the policy needs.
func TestEachByte(t *testing.T) {
	text, policy := sample(t, origin, 1, 0, 1, 2, 3, 4).Encode(), policyOf(t, "members")
	for i, b := range text {
		ways := [][]byte{{b ^ 1}, {b ^ 0x20}, {}, {b, b}}
		for _, altered := range testenv.Size(ways[i%len(ways):][:1], ways, ways) {
			proven, err := policy.Verify(slices.Concat(text[:i], altered, text[i+1:]))
			if err == nil {
				err = proven.CheckDocument(strings.NewReader("contract"))
			}
			require.Error(t, err, "%q in place of the last byte of %q", altered, text[max(i-40, 0):i+1])
		}
	}
}

func TestParsePolicy(t *testing.T) {
	good := policyText("members")
	for text, want := range map[string]string{
		"":                 "no quorum",
		"quorum none":      "names no log",
		"log x\n" + good:   "line 1",
		"logs x\n" + good:  "unknown keyword",
		good + "log\n":     "invalid log",
		good + "witness x": "invalid witness",
		good + fmt.Sprintf("log %v", LogKey("other", public(1))):               "the same name",
		good + fmt.Sprintf("witness w5 %v", MemberKey(origin, "x", public(1))): "each key once",
		strings.Repeat("#", MaxPolicyBytes+1):                                  "at most",
	} {
		_, err := ParsePolicy([]byte(text))
		require.ErrorContains(t, err, want)
	}
	_, err := ParsePolicy([]byte(strings.ReplaceAll(good+"\n", "\n", "\r\n")))
	require.NoError(t, err)
}

// FuzzVerify: whatever verifies has the leaf that was signed.
func FuzzVerify(f *testing.F) {
	r, policy := sample(f, origin, 0, 0, 1, 2, 4), policyOf(f, "members")
	f.Add(r.Encode(), []byte(policyText("both")))
	f.Fuzz(func(t *testing.T, text, other []byte) {
		if proven, err := policy.Verify(text); err == nil {
			require.Equal(t, r.Leaf, proven.Leaf)
			require.Equal(t, r.Index, proven.Index)
		}
		if policy, err := ParsePolicy(other); err == nil {
			_, _ = policy.Verify(text)
		}
	})
}

// BenchmarkVerify verifies six signatures and a path of 20 hashes.
func BenchmarkVerify(b *testing.B) {
	text, policy := sample(b, origin, 0, 0, 1, 2, 3, 4).Encode(), policyOf(b, "both")
	for b.Loop() {
		if _, err := policy.Verify(text); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(len(text)), "bytes")
}
