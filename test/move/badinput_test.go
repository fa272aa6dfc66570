package move

import (
	"bytes"
	"io/fs"
	"math/big"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

type badImport struct {
	blocks, dump []byte
	want         string
}

// refuses tries bad imports into one home. Afterwards the home must be as `init` has made it.
func refuses(t *testing.T, genesis string, imports map[string]badImport) (home string) {
	home = newHome(t, genesis)
	before := read(t, home, "genesis.json")
	for name, bad := range imports {
		args := []string{"import", "--home", home, file(t, bad.blocks)}
		if bad.dump != nil {
			args = append(args, "--state", file(t, bad.dump))
		}
		require.Contains(t, fails(t, args...), bad.want, name)
		require.Equal(t, before, read(t, home, "genesis.json"), name)
		require.NoDirExists(t, staging(home), name)
	}
	return home
}

func staging(home string) string {
	return filepath.Join(home, "data", "apps", "ledger-1", "state.importing")
}

// withChanged returns the export of the blocks up to one whose header is changed.
func withChanged(t *testing.T, blocks []*types.Block, number int, change func(*types.Header)) []byte {
	h := blocks[number].Header()
	change(h)
	return append(encode(t, blocks[:number]...), encode(t, blocks[number].WithSeal(h))...)
}

func TestBadBlocks(t *testing.T) {
	t.Parallel()
	blocks := exported(t, "clique")
	whole, compressed := encode(t, blocks...), read(t, "testdata/clique/blocks.rlp.gz")
	home := refuses(t, genesisOf("clique"), map[string]badImport{
		"empty":         {want: "the file has no blocks"},
		"no blocks":     {blocks: read(t, genesisOf("clique")), want: "is not a block"},
		"cut":           {blocks: whole[:len(whole)-9], want: "the file is cut off after 64 blocks"},
		"cut gzip":      {blocks: compressed[:len(compressed)/2], want: "the file is cut off"},
		"cut length":    {blocks: slices.Concat(whole, whole[:2]), want: "the file is cut off after 65 blocks"},
		"cut trailer":   {blocks: compressed[:len(compressed)-8], want: "the file is cut off after 65 blocks"},
		"gap":           {blocks: encode(t, slices.Concat(blocks[:9], blocks[10:])...), want: "block 10: bad block: it follows block 8 in the file, so there is a gap"},
		"late start":    {blocks: encode(t, blocks[9:]...), want: "the block before it is missing, the chain ends with block 0"},
		"wrong parent":  {blocks: withChanged(t, blocks, 9, func(h *types.Header) { h.ParentHash[0]++ }), want: "block 9: bad block: its parent is"},
		"bad seal":      {blocks: withChanged(t, blocks, 50, func(h *types.Header) { h.Extra[0]++ }), want: "which is not a signer"},
		"no difficulty": {blocks: withChanged(t, blocks, 50, func(h *types.Header) { h.Difficulty = new(big.Int) }), want: "names no change to proof of stake"},
		"other body":    {blocks: encode(t, append(slices.Clone(blocks[:4]), blocks[4].WithBody(types.Body{}))...), want: "the file is damaged"},
		"another chain": {blocks: encode(t, exported(t, "raft")...), want: "the home was made with the genesis of another chain"},
	})
	n := start(t, home)
	require.Zero(t, n.hashOf(1), "the home is empty")
}

func TestBadBFTBlocks(t *testing.T) {
	t.Parallel()
	blocks := beforeLargeContract(t)
	forged, _ := sealQBFT(t, blocks[14], blocks[14].Header(), []common.Address{user}, userKey)
	private := types.MustSignNewTx(userKey, types.NewEIP155Signer(common.Big1), &types.LegacyTx{Data: make([]byte, 64)}) // v is 37 or 38
	lowered := bytes.Replace(read(t, genesisOf("bft")), []byte(`"size": 64`), []byte(`"size": 29`), 1)
	refuses(t, file(t, lowered), map[string]badImport{
		"bad seal of Istanbul": {blocks: withChanged(t, blocks, 2, func(h *types.Header) { h.Extra[len(h.Extra)-9]++ }), want: "which is not a validator"},
		"bad seal of QBFT":     {blocks: withChanged(t, blocks, 14, func(h *types.Header) { h.Root[0]++ }), want: "which is not a validator"},
		"other validators":     {blocks: encode(t, append(slices.Clone(blocks[:14]), forged)...), want: "neither its parent nor the genesis has authorized"},
		"private":              {blocks: encode(t, blocks[1].WithBody(types.Body{Transactions: types.Transactions{private}})), want: private.Hash().Hex() + " is private"},
		"large contract":       {blocks: read(t, "testdata/bft/blocks.rlp.gz"), want: "deploys a contract of more than 29696 bytes, the limit that the genesis file gives this block\n`ledgerd import --state`"},
	})
}

func TestBadDumps(t *testing.T) {
	t.Parallel()
	blocks, dump := exported(t, "clique"), read(t, "testdata/clique/dump.jsonl")
	head, lines := encode(t, blocks[len(blocks)-1]), bytes.SplitAfter(dump, []byte("\n"))
	home := refuses(t, genesisOf("clique"), map[string]badImport{
		"of another block":   {encode(t, blocks[40]), dump, "and block 40 has " + blocks[40].Root().Hex()},
		"an account less":    {head, slices.Concat(lines[0], slices.Concat(lines[2:]...)), "is not the whole state after block 64"},
		"another balance":    {head, bytes.Replace(dump, []byte(`"balance":"`), []byte(`"balance":"1`), 1), "is not the whole state after block 64"},
		"without preimages":  {head, bytes.ReplaceAll(dump, []byte(`"storage"`), []byte(`"unknown"`)), "--cache.preimages"},
		"cut":                {head, dump[:len(dump)-20], "the file is cut off"},
		"one page":           {head, []byte(`{"accounts": {}, "next": "AA=="}`), "only a part of the accounts"},
		"no dump":            {head, []byte("[]"), "it is not a dump"},
		"head of other JSON": {[]byte(`{"result": null}`), dump, "it is not a block of eth_getBlockByNumber"},
	})
	short := importInto(t, home, "--state", file(t, dump), file(t, head))
	require.NotEqual(t, short.Network, importInto(t, home, "--state", file(t, dump), file(t, encode(t, blocks[60:]...))).Network, "more headers")

	withBlocks := newHome(t, genesisOf("clique"))
	importInto(t, withBlocks, file(t, encode(t, blocks[:3]...)))
	require.Contains(t, fails(t, "import", "--home", withBlocks, "--state", file(t, dump), file(t, head)), "which a dump would discard")

	refuses(t, genesisOf("raft"), map[string]badImport{
		"another block 0": {encode(t, blocks...), dump, "the genesis of another chain"},
		"another parent":  {encode(t, blocks[1:]...), dump, "the genesis of another chain"},
		"other forks":     {head, dump, "contradicts londonBlock"},
	})

	refuses(t, filepath.Join(home, "genesis.json"), map[string]badImport{
		"blocks for a network with a dump": {blocks: encode(t, blocks...), want: "the import needs --state"},
		"too few headers":                  {head, dump, "the network needs the headers from block 60 on"},
		"another head":                     {encode(t, blocks[:63]...), dump, "the network continues block 64"},
	})
}

// TestKilledImport: the node does not serve half of an import, and the next import goes on where the
// killed one has stopped.
func TestKilledImport(t *testing.T) {
	t.Parallel()
	genesis, blocks := besuChain(t, testenv.Size(1000, 1000, 50_000), func(int, *core.BlockGen) {})
	home, export, pipe := newHome(t, genesis), encode(t, blocks...), filepath.Join(t.TempDir(), "pipe")
	require.NoError(t, syscall.Mkfifo(pipe, 0o600))
	// halfway starts an import from the pipe, and gives it half of the blocks at its second reading.
	halfway := func() (*process.Process, *os.File) {
		p := process.Launch(t, nil, exec.Command(process.Binary(t), "import", "--home", home, pipe))
		require.NoError(t, os.WriteFile(pipe, export, 0))
		testenv.Eventually(t, "the import has read the headers", func() bool { return size(staging(home)) > 0 })
		w, err := os.OpenFile(pipe, os.O_WRONLY, 0)
		require.NoError(t, err)
		_, err = w.Write(encode(t, blocks[:len(blocks)/2]...))
		require.NoError(t, err)
		return p, w
	}
	short, w := halfway()
	require.NoError(t, w.Close())
	require.NotZero(t, short.Wait(t, testenv.Timeout))
	require.Contains(t, short.Stderr(), "the file is read twice")
	require.NoDirExists(t, staging(home))

	killed, w := halfway()
	defer w.Close()
	testenv.Eventually(t, "blocks are on the disk", func() bool { return size(staging(home)) > 200<<10 })
	killed.Kill()
	require.Contains(t, refusesToStart(t, home), "an import was interrupted")

	done := importInto(t, home, file(t, export))
	require.EqualValues(t, len(blocks), done.Block)
	require.Less(t, done.Blocks, len(blocks))
	start(t, home).send(&user, nil)
}

// size returns the bytes of the files in a directory that changes meanwhile.
func size(dir string) (bytes int64) {
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			bytes += info.Size()
		}
		return nil
	})
	return bytes
}
