package registry

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"
)

// The code of a contract with an immutable in bytes 2 to 4, a library in bytes 6 to 25, and
// metadata at the end: the map {"a": 1} in CBOR and its length.
const (
	metadataA = "a1616101" + "0004"
	metadataB = "a1616102" + "0004"
	library   = "1111111111111111111111111111111111111111"
)

func deployed(immutable, library, metadata string) string {
	return "60ff" + immutable + "73" + library + "5b00fe" + metadata
}

var (
	asCompiled = deployed("000000", "__$1234567890123456789012345678901234$__", metadataA)
	onChain    = common.FromHex(deployed("abcdef", library, metadataA))
	otherHash  = common.FromHex(deployed("012345", library, metadataB))
)

const (
	source    = "contract Token {}"
	tokenABI  = `[{"type":"function","name":"transfer","inputs":[{"name":"to","type":"address"},{"name":"n","type":"uint256"}],"outputs":[],"stateMutability":"nonpayable"},{"type":"error","name":"Broke","inputs":[]},{"type":"event","name":"Paid","inputs":[],"anonymous":false}]`
	immutable = `{"7":[{"start":2,"length":3}]}`
	linked    = `{"src/Lib.sol":{"Lib":[{"start":6,"length":20}]}}`
)

func compilerMetadata() string {
	return fmt.Sprintf(`{"compiler":{"version":"0.8.30+commit.73712a01"},"language":"Solidity","settings":{"compilationTarget":{"src/Token.sol":"Token"}},"sources":{"src/Token.sol":{"keccak256":"%s"}}}`,
		crypto.Keccak256Hash([]byte(source)))
}

// buildDirs are the forms in which tools write the same contract.
func buildDirs() map[string]string {
	quoted, _ := json.Marshal(compilerMetadata())
	code := fmt.Sprintf(`{"object":%q,"linkReferences":%s,"immutableReferences":%s}`, asCompiled, linked, immutable)
	output := fmt.Sprintf(`{"contracts":{"src/Token.sol":{"IToken":{"abi":[],"evm":{"deployedBytecode":{"object":""}}},"Token":{"abi":%s,"metadata":%s,"storageLayout":{"storage":[],"types":null},"evm":{"deployedBytecode":%s}}}},"sources":{"src/Token.sol":{"id":0}}}`,
		tokenABI, quoted, code)
	input := fmt.Sprintf(`{"language":"Solidity","sources":{"src/Token.sol":{"content":%q}}}`, source)
	return map[string]string{
		"foundry":            fmt.Sprintf(`{"abi":%s,"bytecode":{"object":"0x00"},"deployedBytecode":%s,"rawMetadata":%s,"metadata":%s,"id":3}`, tokenABI, strings.Replace(code, `"object":"`, `"object":"0x`, 1), quoted, compilerMetadata()),
		"hardhat 3":          fmt.Sprintf(`{"_format":"hh3-artifact-1","contractName":"Token","sourceName":"src/Token.sol","abi":%s,"deployedBytecode":"0x%s","deployedLinkReferences":%s,"immutableReferences":%s}`, tokenABI, asCompiled, linked, immutable),
		"hardhat build-info": fmt.Sprintf(`{"_format":"hh-sol-build-info-1","input":%s,"output":%s}`, input, output),
		"solc":               output,
	}
}

func openMem(t *testing.T, opts Options) *Registry {
	t.Helper()
	r, err := Open(vfs.NewMem(), "r", opts)
	require.NoError(t, err)
	return r
}

// TestBuildDirectories: each tool's output names the contract on the chain, whatever its immutables and
// libraries are.
func TestBuildDirectories(t *testing.T) {
	for name, raw := range buildDirs() {
		t.Run(name, func(t *testing.T) {
			r := openMem(t, Options{})
			added, _, err := r.AddFile([]byte(raw))
			require.NoError(t, err)
			require.Equal(t, []string{"src/Token.sol:Token"}, added)
			_, known, err := r.AddFile([]byte(raw))
			require.NoError(t, err)
			require.Equal(t, []string{"src/Token.sol:Token"}, known)

			found, ok := r.Find(common.Hash{1}, func() []byte { return onChain })
			require.True(t, ok)
			require.True(t, found.Exact)
			require.Equal(t, "Token", found.Name)
			c, err := r.Contract(found)
			require.NoError(t, err)
			require.JSONEq(t, tokenABI, string(c.ABI))

			found, ok = r.Find(common.Hash{2}, func() []byte { return otherHash })
			require.True(t, ok)
			require.False(t, found.Exact)
			changed := append([]byte{}, onChain...)
			changed[0]++
			_, ok = r.Find(common.Hash{3}, func() []byte { return changed })
			require.False(t, ok)
			_, ok = r.Find(common.Hash{4}, func() []byte { return onChain[:len(onChain)-1] })
			require.False(t, ok)

			require.Equal(t, []string{"transfer(address,uint256)"}, r.Signatures(common.FromHex("0xa9059cbb")))
			require.Equal(t, []string{"Broke()"}, r.Signatures(crypto.Keccak256([]byte("Broke()"))[:4]))
			require.Equal(t, []string{"Paid()"}, r.Signatures(crypto.Keccak256([]byte("Paid()"))))
		})
	}
}

// TestNoArtifacts: other files are refused, and change nothing.
func TestNoArtifacts(t *testing.T) {
	r := openMem(t, Options{})
	for _, raw := range []string{
		``, `null`, `7`, `{}`, `{"abi":[]}`, `{"abi":[],"deployedBytecode":"0x"}`, `{"contractName":"A","deployedBytecode":"0x00"}`,
		`{"abi":[],"deployedBytecode":"0x00"}`, `{"contractName":"A","abi":[],"deployedBytecode":"0x0"}`, `{"contractName":"A","abi":[],"deployedBytecode":7}`,
		`{"contractName":"A","abi":[],"deployedBytecode":"__"}`,
		`{"contractName":"A","abi":[],"deployedBytecode":{"object":"0x00010203","immutableReferences":{"1":[{"start":0,"length":4}]}}}`,
	} {
		_, _, err := r.AddFile([]byte(raw))
		require.ErrorIs(t, err, ErrNoArtifact, raw)
	}
	require.Empty(t, r.mu.contracts)
}

// TestHolesOutsideTheCode: references that a faulty file invents do not matter.
func TestHolesOutsideTheCode(t *testing.T) {
	code := []byte{1, 2, 3}
	for _, h := range []Range{{-1, 2}, {0, -1}, {4, 1}, {2, 2}, {1 << 62, 1 << 62}} {
		body, whole := codeHashes(code, []Range{h})
		require.Equal(t, crypto.Keccak256Hash(code), body)
		require.Equal(t, body, whole)
	}
}

// TestReopen: a registry on disk keeps contracts, sources and names.
func TestReopen(t *testing.T) {
	dir := t.TempDir()
	r, err := Open(vfs.Default, dir, Options{})
	require.NoError(t, err)
	_, _, err = r.AddFile([]byte(buildDirs()["hardhat build-info"]))
	require.NoError(t, err)
	alice := common.Address{0xa}
	require.NoError(t, r.SetLabel(alice, "Alice"))
	require.NoError(t, r.SetLabel(common.Address{0xb}, "Bob"))
	require.NoError(t, r.SetLabel(common.Address{0xb}, ""))

	r, err = Open(vfs.Default, dir, Options{})
	require.NoError(t, err)
	found, ok := r.Find(common.Hash{1}, func() []byte { return onChain })
	require.True(t, ok)
	c, err := r.Contract(found)
	require.NoError(t, err)
	text, err := r.Source(c.Sources["src/Token.sol"])
	require.NoError(t, err)
	require.Equal(t, source, text)
	_, err = r.Source(common.Hash{1})
	require.ErrorIs(t, err, ErrUnknown)
	require.Equal(t, "Alice", r.Label(alice))
	require.Equal(t, []common.Address{alice}, r.Labels("", 9))
	names, texts := r.Search("t", 9)
	require.Equal(t, []string{"Token"}, names)
	require.Equal(t, []string{"transfer(address,uint256)"}, texts)
}

// TestBetterMatches: an ABI that somebody has typed does not replace the compiler's output.
func TestBetterMatches(t *testing.T) {
	r := openMem(t, Options{})
	code := []byte{1, 2, 3}
	for _, step := range []struct {
		name  string
		match Match
		added bool
		want  string
	}{
		{"typed", MatchABI, true, "typed"},
		{"retyped", MatchABI, true, "retyped"},
		{"compiled", MatchOutput, true, "compiled"},
		{"typed", MatchABI, false, "compiled"},
		{"verified", MatchSource, true, "verified"},
		{"compiled", MatchOutput, false, "verified"},
	} {
		added, err := r.Add(&Contract{Name: step.name, Match: step.match, ABI: json.RawMessage(`[]`), Code: code})
		require.NoError(t, err)
		require.Equal(t, step.added, added, step.name)
		found, ok := r.Find(common.Hash{1}, func() []byte { return code })
		require.True(t, ok)
		require.Equal(t, step.want, found.Name)
	}
	require.Len(t, r.mu.lengths[3], 1)
	names, _ := r.Search("", 9)
	require.Equal(t, []string{"verified"}, names)
}

func TestFull(t *testing.T) {
	r := openMem(t, Options{MaxBytes: 1000})
	_, err := r.AddSource(make([]byte, 900))
	require.NoError(t, err)
	_, err = r.AddSource(make([]byte, 900))
	require.NoError(t, err, "the same text")
	_, err = r.AddSource(make([]byte, 101))
	require.ErrorIs(t, err, ErrFull)
	_, _, err = r.AddFile([]byte(buildDirs()["solc"]))
	require.ErrorIs(t, err, ErrFull)
}

// TestAddDir adds a Foundry project. Its sources are beside the build directory; one has changed
// since.
func TestAddDir(t *testing.T) {
	project := t.TempDir()
	write := func(path, text string) {
		require.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(project, path)), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(project, path), []byte(text), 0o600))
	}
	write("src/Token.sol", source)
	write("out/Token.sol/Token.json", buildDirs()["foundry"])
	write("out/cache.json", `{"files":{}}`)
	write("out/Token.sol/notes.txt", "{")
	r := openMem(t, Options{})
	n, err := r.AddDir(filepath.Join(project, "out"))
	require.NoError(t, err)
	require.Equal(t, 1, n)
	require.True(t, r.HasSource(crypto.Keccak256Hash([]byte(source))))

	write("src/Token.sol", source+" // changed")
	r = openMem(t, Options{})
	_, err = r.AddDir(filepath.Join(project, "out"))
	require.NoError(t, err)
	require.False(t, r.HasSource(crypto.Keccak256Hash([]byte(source))))
	large := filepath.Join(project, "out", "build-info.json")
	require.NoError(t, os.WriteFile(large, nil, 0o600))
	require.NoError(t, os.Truncate(large, 65<<20))
	_, err = r.AddDir(filepath.Join(project, "out"))
	require.NoError(t, err, "only uploads are bounded")
	_, err = r.AddDir(filepath.Join(project, "nowhere"))
	require.ErrorIs(t, err, os.ErrNotExist)
}

// FuzzParse: whatever a client uploads can be stored and found.
func FuzzParse(f *testing.F) {
	for _, raw := range buildDirs() {
		f.Add([]byte(raw))
	}
	f.Add([]byte(`{"contractName":"A","abi":[],"deployedBytecode":"0x` + hex.EncodeToString(onChain) + `"}`))
	f.Fuzz(func(t *testing.T, raw []byte) {
		contracts, _, err := Parse(raw)
		if err != nil {
			require.ErrorIs(t, err, ErrNoArtifact)
			return
		}
		r, err := Open(vfs.NewMem(), "r", Options{})
		require.NoError(t, err)
		for _, c := range contracts {
			_, err := r.Add(c)
			require.NoError(t, err)
			_, ok := r.Find(crypto.Keccak256Hash(c.Code), func() []byte { return c.Code })
			require.True(t, ok)
		}
	})
}

// TestAddSignature: signatures without an ABI name functions, errors and events, also after a
// restart.
func TestAddSignature(t *testing.T) {
	files := vfs.NewMem()
	r, err := Open(files, "registry", Options{})
	require.NoError(t, err)
	for _, bad := range []string{
		"", "f", "f(", "f)", "f()x", "(uint256)", "f(uint)", "f(uint256 amount)", "f(uint256, address)", "f(uint256;address)", "f(money)",
		"f(uint256,)", "1f()", "f<b>()", "f(" + strings.Repeat("(", 2000) + ")", "f(uint256" + strings.Repeat(",uint256", 200) + ")",
	} {
		require.ErrorIs(t, r.AddSignature(bad), ErrSignature, "%q", bad)
	}
	good := []string{"settle(uint256,address)", "pay()", "many((uint8,bytes)[],string)"}
	for range 2 {
		for _, text := range good {
			require.NoError(t, r.AddSignature(text))
			hash := crypto.Keccak256([]byte(text))
			require.Equal(t, []string{text}, r.Signatures(hash[:4]))
			require.Equal(t, []string{text}, r.Signatures(hash))
		}
		r, err = Open(files, "registry", Options{})
		require.NoError(t, err)
	}
}
