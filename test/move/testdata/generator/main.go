// Command generator makes a Clique chain with go-ethereum 1.13, the last version that seals such
// blocks. That version's own engine verifies each block. The output is the same in every run.
//
//	generator [-blocks N] [-transfers N] VOTES.hex DIR
//
// It writes genesis.json, blocks.rlp.gz and dump.jsonl. The chain has Berlin and London at later
// blocks, checkpoints, a signer that is voted in and one that is voted out, the token Votes, and a
// contract that destroys itself and is created again.
package main

import (
	"bytes"
	"compress/gzip"
	"crypto/ecdsa"
	"encoding/json"
	"flag"
	"log"
	"math/big"
	"os"
	"path/filepath"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/consensus/clique"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"
)

const epoch = 30

var (
	user    = key("ac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80") // the first account of Hardhat
	signers = []*ecdsa.PrivateKey{key("01"), key("02"), key("03"), key("04")}
	token   = crypto.CreateAddress(address(user), 0)

	// factory creates a contract from its call data with CREATE2. mortal is such data: it sets a slot,
	// and its code destroys the contract.
	factory = common.Address{0xfa}
	mortal  = common.FromHex("43600155" + "6133ff600052" + "6002601ef3")
)

func key(hex string) *ecdsa.PrivateKey { return must(crypto.ToECDSA(common.HexToHash(hex).Bytes())) }

func address(k *ecdsa.PrivateKey) common.Address { return crypto.PubkeyToAddress(k.PublicKey) }

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// extra returns the extraData of a checkpoint, without its seal.
func extra(keys []*ecdsa.PrivateKey) []byte {
	var list [][]byte
	for _, k := range keys {
		list = append(list, address(k).Bytes())
	}
	slices.SortFunc(list, bytes.Compare)
	return slices.Concat(make([]byte, 32), slices.Concat(list...), make([]byte, crypto.SignatureLength))
}

// plan returns the signers at a block, and the block's vote.
func plan(number uint64) (active []*ecdsa.PrivateKey, candidate common.Address, add bool) {
	switch {
	case number == 11 || number == 12:
		return signers[:3], address(signers[3]), true
	case number < 11:
		return signers[:3], candidate, false
	case number >= 41 && number <= 43:
		return signers, address(signers[0]), false
	case number < 41:
		return signers, candidate, false
	}
	return signers[1:], candidate, false
}

type generator struct {
	chain     *core.BlockChain
	votes     []byte
	transfers int
	signed    map[*ecdsa.PrivateKey]uint64
}

// fill adds the transactions of a block.
func (g *generator) fill(b *core.BlockGen) {
	send := func(to *common.Address, data ...[]byte) {
		tx := &types.LegacyTx{Nonce: b.TxNonce(address(user)), To: to, Gas: 1_000_000, GasPrice: big.NewInt(100 * params.GWei), Data: slices.Concat(data...)}
		b.AddTxWithChain(g.chain, types.MustSignNewTx(user, b.Signer(), tx))
	}
	switch number := b.Number().Uint64(); {
	case number == 1:
		send(nil, g.votes)
	case number == 3:
		send(&factory, mortal)
	case number == 6:
		send(new(crypto.CreateAddress2(factory, common.Hash{}, crypto.Keccak256(mortal))))
		send(&factory, mortal)
	case number%3 != 0:
		for i := range g.transfers {
			to := common.BigToHash(new(big.Int).SetUint64(0x1000 + (number*uint64(g.transfers)+uint64(i))%50_000))
			send(&token, crypto.Keccak256([]byte("transfer(address,uint256)"))[:4], to[:], common.BigToHash(common.Big1).Bytes())
		}
	}
}

// next returns the signer that has waited longest, and the difficulty of its block.
func (g *generator) next(number uint64, active []*ecdsa.PrivateKey) (*ecdsa.PrivateKey, *big.Int) {
	signer := slices.MinFunc(active, func(a, b *ecdsa.PrivateKey) int { return int(g.signed[a]) - int(g.signed[b]) })
	g.signed[signer] = number
	if turn := extra(active)[32+number%uint64(len(active))*common.AddressLength:]; bytes.HasPrefix(turn, address(signer).Bytes()) {
		return signer, common.Big2
	}
	return signer, common.Big1
}

func main() {
	blocks, transfers := flag.Uint64("blocks", 64, "length of the chain"), flag.Int("transfers", 1, "in two of three blocks")
	if flag.Parse(); flag.NArg() != 2 {
		log.Fatal("usage: generator [-blocks N] [-transfers N] VOTES.hex DIR")
	}
	zero := new(big.Int)
	genesis := &core.Genesis{
		Config: &params.ChainConfig{
			ChainID: big.NewInt(1337), HomesteadBlock: zero, EIP150Block: zero, EIP155Block: zero, EIP158Block: zero, ByzantiumBlock: zero,
			ConstantinopleBlock: zero, PetersburgBlock: zero, IstanbulBlock: zero, BerlinBlock: big.NewInt(8), LondonBlock: big.NewInt(20),
			Clique: &params.CliqueConfig{Epoch: epoch},
		},
		Timestamp: 1_600_000_000, GasLimit: 30_000_000, Difficulty: common.Big1, ExtraData: extra(signers[:3]),
		Alloc: types.GenesisAlloc{
			address(user): {Balance: new(big.Int).Lsh(common.Big1, 100)},
			factory:       {Balance: zero, Code: common.FromHex("366000600037" + "60003660006000f5")},
		},
	}
	db := rawdb.NewMemoryDatabase()
	engine := clique.New(genesis.Config.Clique, db)
	cache := &core.CacheConfig{TrieCleanLimit: 16, TrieDirtyDisabled: true, Preimages: true}
	g := generator{
		chain: must(core.NewBlockChain(db, cache, genesis, nil, engine, vm.Config{}, nil, nil)), transfers: *transfers,
		votes: common.FromHex(string(bytes.TrimSpace(must(os.ReadFile(flag.Arg(0)))))), signed: make(map[*ecdsa.PrivateKey]uint64),
	}
	for parent, number := g.chain.Genesis(), uint64(1); number <= *blocks; number++ {
		active, candidate, add := plan(number)
		signer, difficulty := g.next(number, active)
		made, _ := core.GenerateChain(genesis.Config, parent, engine, db, 1, func(_ int, b *core.BlockGen) {
			b.SetCoinbase(address(signer))
			b.SetDifficulty(difficulty)
			g.fill(b)
		})
		h := made[0].Header()
		if h.Coinbase, h.Extra = candidate, extra(nil); number%epoch == 0 {
			h.Extra = extra(active)
		}
		if add {
			h.Nonce = types.EncodeNonce(1<<64 - 1)
		}
		copy(h.Extra[len(h.Extra)-crypto.SignatureLength:], must(crypto.Sign(clique.SealHash(h).Bytes(), signer)))
		parent = made[0].WithSeal(h)
		must(g.chain.InsertChain(types.Blocks{parent}))
	}

	var export, dump bytes.Buffer
	compressed := gzip.NewWriter(&export)
	check(g.chain.Export(compressed))
	check(compressed.Close())
	must(g.chain.State()).IterativeDump(&state.DumpConfig{}, json.NewEncoder(&dump))
	check(os.MkdirAll(flag.Arg(1), 0o755))
	for name, content := range map[string][]byte{"genesis.json": append(must(json.MarshalIndent(genesis, "", "  ")), '\n'), "blocks.rlp.gz": export.Bytes(), "dump.jsonl": dump.Bytes()} {
		check(os.WriteFile(filepath.Join(flag.Arg(1), name), content, 0o644))
	}
}
