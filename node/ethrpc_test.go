package node_test

import (
	"bytes"
	"crypto/ed25519"
	"encoding/json"
	"maps"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rpc"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/counter"
	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/ledger/genesis"
	"ledgerd/node"
	"ledgerd/node/devkeys"
	"ledgerd/node/ethrpc"
	"ledgerd/node/notaryrpc"
	"ledgerd/test/testenv"
)

// ethOptions returns the options of a node with the service.
func ethOptions(t *testing.T, change func(*genesis.Genesis)) node.Options {
	opts := snapshotOptions(t, change)
	opts.Program.Services = []node.Service{ethrpc.Service()}
	opts.Config = opts.Program.Config()
	opts.Config.RPC.Listen, opts.Config.Metrics.Listen = "127.0.0.1:0", ""
	return opts
}

// ask calls a method of a node and decodes the result into answer.
func ask(t *testing.T, n *node.Node, answer any, method string, args ...any) {
	t.Helper()
	server, _ := n.RPC()
	client := server.Client()
	defer client.Close()
	var raw json.RawMessage
	require.NoError(t, client.Call(t.Context(), &raw, method, args...), method)
	require.NoError(t, json.Unmarshal(raw, answer), "%s: %s", method, raw)
}

// TestLogPage shows the entries of two applications and a Seal, as the explorer does.
func TestLogPage(t *testing.T) {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	opts := ethOptions(t, func(g *genesis.Genesis) {
		g.Network.Add(counter.App)
		g.Network.Administrators = []network.Administrator{{Name: "anna", Key: network.HexKey(key.Public().(ed25519.PublicKey))}}
		g.Network.Threshold = 1
	})
	opts.Config.Apps.Listen, opts.Config.Node.Name = "127.0.0.1:0", "alone"
	opts.Config.Apps.Expose = []string{counter.App}
	n, err := node.Open(t.Context(), opts)
	require.NoError(t, err)
	stop := run(t, n)
	_, err = n.Log().Append(t.Context(), transferRecord(t, 1))
	require.NoError(t, err)
	add(t, n, "orders")
	repeated := transferRecord(t, 1)
	repeated.ID.Seq, repeated.NotAfter = 9, 0
	_, err = n.Log().Append(t.Context(), repeated)
	require.NoError(t, err)

	segments := n.Log().Segments()
	q := consensus.Request{NetworkID: segments[0].Network, Epoch: 2, Spec: segments[0].Spec}
	_, err = n.Log().Reconfigure(t.Context(), q, []consensus.Signature{q.Sign(key)}, nil)
	require.NoError(t, err)
	tail, err := n.Log().Tail(t.Context(), consensus.Consistent)
	require.NoError(t, err)
	testenv.Eventually(t, "everything is applied", func() bool { return ethrpc.Of(n).Ledger.Applied() == tail-1 })

	var entries []struct {
		LSN, Size, Commands string
		App                 string
		Summary             []string
		Ledger              *struct {
			Block        *string
			Transactions string
			Skipped      []struct{ Reason string }
		}
		Seal *struct {
			Valid   bool
			Epoch   string
			Signers []struct{ Name string }
		}
	}
	ask(t, n, &entries, "log_entries", 1, uint64(tail))
	require.Len(t, entries, int(tail)-1)
	require.Equal(t, []string{"1 transaction"}, entries[0].Summary)
	require.Equal(t, "0x1", *entries[0].Ledger.Block)
	require.Equal(t, "0x1", entries[0].Ledger.Transactions)
	require.Equal(t, []string{"add 1 to orders"}, entries[1].Summary)
	require.Nil(t, entries[1].Ledger)
	require.Nil(t, entries[2].Ledger.Block)
	require.Contains(t, entries[2].Ledger.Skipped[0].Reason, "nonce too low")
	seal := entries[3]
	require.Equal(t, "log", seal.App)
	require.Equal(t, []string{"seal: epoch 2 with engine local follows"}, seal.Summary)
	require.True(t, seal.Seal.Valid)
	require.Equal(t, "0x2", seal.Seal.Epoch)
	require.Equal(t, "anna", seal.Seal.Signers[0].Name)

	var encoded hexutil.Bytes
	ask(t, n, &encoded, "log_segmentEnd", 1)
	end, err := consensus.DecodeSegmentEnd(encoded)
	require.NoError(t, err)
	require.Equal(t, consensus.LSN(4), end.Seal.LSN)

	var lsn string
	ask(t, n, &lsn, "log_seek", 0)
	require.Equal(t, "0x1", lsn)
	ask(t, n, &lsn, "log_seek", time.Now().Add(time.Hour).UnixMilli())
	require.Equal(t, "0x5", lsn)

	var progress struct {
		Epoch, Engine, Tail string
		Members             []map[string]any
	}
	ask(t, n, &progress, "log_progress")
	require.Equal(t, "0x2", progress.Epoch)
	require.Len(t, progress.Members, 1)
	require.Subset(t, progress.Members[0], map[string]any{"id": "0x0", "name": "alone", "self": true, "leads": true, "reachable": true, "applied": "0x4", "lag": "0x0", "version": "dev"})
	require.NoError(t, stop())
}

// artifactOf reads the compiler's output for a contract of this repository.
func artifactOf(t *testing.T, name string) (raw []byte, code hexutil.Bytes, parsed abi.ABI) {
	t.Helper()
	raw, err := os.ReadFile("../contracts/artifacts/" + name + ".json")
	require.NoError(t, err)
	var compiled struct {
		ABI      json.RawMessage
		Bytecode hexutil.Bytes
	}
	require.NoError(t, json.Unmarshal(raw, &compiled))
	parsed, err = abi.JSON(bytes.NewReader(compiled.ABI))
	require.NoError(t, err)
	return raw, compiled.Bytecode, parsed
}

// send sends a transaction of the first development account through the pool, and waits for its
// receipt.
func send(t *testing.T, n *node.Node, nonce uint64, to *common.Address, data []byte) *types.Receipt {
	t.Helper()
	raw, err := types.MustSignNewTx(devkeys.Accounts()[0].Key, types.LatestSignerForChainID(big.NewInt(1337)), &types.DynamicFeeTx{
		ChainID: big.NewInt(1337), Nonce: nonce, Gas: 3_000_000, To: to, Data: data, GasFeeCap: common.Big1, GasTipCap: common.Big0,
	}).MarshalBinary()
	require.NoError(t, err)
	var r *types.Receipt
	ask(t, n, &r, "eth_sendRawTransactionSync", hexutil.Bytes(raw))
	require.EqualValues(t, 1, r.Status)
	return r
}

// TestExplorer deploys contracts on a node, and finds them, their tokens and events as the explorer
// does.
func TestExplorer(t *testing.T) {
	opts := ethOptions(t, func(g *genesis.Genesis) { g.Network.DedupWindow = 0 })
	build := t.TempDir()
	raw, code, token := artifactOf(t, "Token")
	require.NoError(t, os.WriteFile(filepath.Join(build, "Token.json"), raw, 0o600))
	ethrpc.Settings(opts.Config).Artifacts = []string{build}
	n, err := node.Open(t.Context(), opts)
	require.NoError(t, err)
	stop := run(t, n)
	alice, bob := devkeys.Accounts()[0].Address, devkeys.Accounts()[1].Address

	hostile := "<script>\u202e" + strings.Repeat("x", 200)
	arguments, err := token.Pack("", hostile, "HCF", big.NewInt(1000))
	require.NoError(t, err)
	first := send(t, n, 0, nil, append(code, arguments...)).ContractAddress
	arguments, err = token.Pack("", "Other", "hcf", big.NewInt(5))
	require.NoError(t, err)
	second := send(t, n, 1, nil, append(code, arguments...)).ContractAddress
	transfer, err := token.Pack("transfer", bob, big.NewInt(400))
	require.NoError(t, err)
	paid := send(t, n, 2, &first, transfer)
	_, factoryCode, factory := artifactOf(t, "Factory")
	made := send(t, n, 3, nil, factoryCode).ContractAddress
	create, err := factory.Pack("create", big.NewInt(7))
	require.NoError(t, err)
	send(t, n, 4, &made, create)

	var contracts struct {
		Items []struct {
			Address, Creator common.Address
			Name             string
		}
		Next *string
	}
	ask(t, n, &contracts, "ledger_contracts", nil, 3)
	require.Len(t, contracts.Items, 3)
	require.Equal(t, made, contracts.Items[0].Creator, "the factory's child")
	require.Equal(t, made, contracts.Items[1].Address)
	require.Equal(t, "Token", contracts.Items[2].Name)
	ask(t, n, &contracts, "ledger_contracts", contracts.Next, 3)
	require.Equal(t, first, contracts.Items[0].Address)
	require.Nil(t, contracts.Next)

	var tokens struct {
		Items []struct {
			Address              common.Address
			Kind, Symbol, Supply string
			Name                 string
			Decimals, Namesakes  int
		}
	}
	ask(t, n, &tokens, "ledger_tokens")
	require.Len(t, tokens.Items, 2)
	require.Equal(t, second, tokens.Items[0].Address)
	require.Equal(t, 1, tokens.Items[0].Namesakes)
	require.Equal(t, "ERC-20", tokens.Items[1].Kind)
	require.Equal(t, "0x3e8", tokens.Items[1].Supply)
	require.Equal(t, 18, tokens.Items[1].Decimals)
	require.Len(t, []rune(tokens.Items[1].Name), 100)

	var holders struct {
		Items []struct {
			Account common.Address
			Balance string
		}
		Total    int
		Next     *string
		Complete bool
	}
	ask(t, n, &holders, "ledger_holders", first, nil, 1)
	require.Equal(t, alice, holders.Items[0].Account)
	require.Equal(t, "0x258", holders.Items[0].Balance)
	require.Equal(t, 2, holders.Total)
	require.True(t, holders.Complete)
	transfer, err = token.Pack("transfer", bob, big.NewInt(599))
	require.NoError(t, err)
	send(t, n, 5, &first, transfer) // the next page is still of the earlier block
	ask(t, n, &holders, "ledger_holders", first, holders.Next, 1)
	require.Equal(t, bob, holders.Items[0].Account)
	require.Equal(t, "0x190", holders.Items[0].Balance)
	require.Nil(t, holders.Next)

	var transfers struct {
		Items []struct {
			Token, From, To common.Address
			Amount          string
			TransactionHash common.Hash
		}
		Next *string
	}
	for _, filter := range []map[string]any{{"account": bob}, {"token": first, "account": bob}} {
		ask(t, n, &transfers, "ledger_transfers", filter)
		require.Len(t, transfers.Items, 2)
		require.Equal(t, paid.TxHash, transfers.Items[1].TransactionHash)
		require.Equal(t, "0x190", transfers.Items[1].Amount)
	}
	ask(t, n, &transfers, "ledger_transfers", map[string]any{}, nil, 2)
	require.Len(t, transfers.Items, 2)
	require.Equal(t, bob, transfers.Items[0].To)
	ask(t, n, &transfers, "ledger_transfers", map[string]any{}, transfers.Next, 9)
	require.Len(t, transfers.Items, 2)
	require.Nil(t, transfers.Next)

	var series []struct {
		Time, Transactions uint64
		Latency            []float64
	}
	now := time.Now().Unix()
	ask(t, n, &series, "ledger_series", "hour", now-7200, now+3600)
	var sum uint64
	for _, s := range series {
		sum += s.Transactions
		require.Len(t, s.Latency, 3)
		require.True(t, s.Latency[0] > 0 && s.Latency[0] <= s.Latency[1] && s.Latency[1] <= s.Latency[2], "%v", s.Latency)
	}
	require.EqualValues(t, 6, sum)

	type hit struct{ Kind, ID string }
	for text, want := range map[string]hit{
		"hcf":                       {"token", first.Hex()},
		"Token":                     {"contract", first.Hex()},
		"transferF":                 {"function", "transferFrom(address,address,uint256)"},
		paid.TxHash.Hex():           {"transaction", paid.TxHash.Hex()},
		paid.TxHash.Hex()[:12]:      {"transaction", paid.TxHash.Hex()},
		paid.BlockHash.Hex()[2:14]:  {"block", "0x3"},
		strings.ToLower(made.Hex()): {"account", made.Hex()},
		made.Hex()[:10]:             {"contract", made.Hex()},
		"4":                         {"entry", "0x4"},
		" 5 ":                       {"block", "0x5"},
	} {
		var found []hit
		ask(t, n, &found, "ledger_search", text)
		require.Contains(t, found, want, text)
	}
	require.NoError(t, stop())
}

// TestEveryNamespaceIsServed: the server knows every namespace that the configuration allows.
func TestEveryNamespaceIsServed(t *testing.T) {
	opts := ethOptions(t, nil)
	opts.Config.RPC.Server.Namespaces = append(opts.Config.RPC.Server.Namespaces, "admin")
	opts.Program.Services = append(slices.Clip(opts.Program.Services), notaryrpc.Service())
	n, err := node.Open(t.Context(), opts)
	require.NoError(t, err)
	defer n.Close()
	var served map[string]string
	ask(t, n, &served, "rpc_modules")
	require.Subset(t, slices.Collect(maps.Keys(served)), opts.Config.RPC.Server.Namespaces)
}

// TestVerifyAndSnapshotOverRPC calls ledger_verify and log_snapshot on a running node.
func TestVerifyAndSnapshotOverRPC(t *testing.T) {
	opts := ethOptions(t, nil)
	extend(t, opts, 10, func(n *node.Node) {
		c, err := rpc.Dial(n.URL("rpc"))
		require.NoError(t, err)
		defer c.Close()
		head := ethrpc.Of(n).Ledger.CurrentHeader()
		var verified map[string]any
		require.NoError(t, c.Call(&verified, "ledger_verify", "0x1", "latest"))
		blocks := hexutil.EncodeUint64(head.Number.Uint64())
		for _, count := range []string{"toBlock", "logEntries", "executed", "stateRoots"} {
			require.Equal(t, blocks, verified[count], count)
		}

		var made, kept any
		require.NoError(t, c.Call(&made, "log_snapshot"))
		require.NoError(t, c.Call(&kept, "log_snapshots"))
		require.Equal(t, []any{made}, kept)
		s := made.(map[string]any)
		require.FileExists(t, filepath.Join(opts.Home.SnapshotsDir(), s["file"].(string)))
		require.Equal(t, hexutil.EncodeUint64(uint64(ethrpc.Of(n).Ledger.Applied())), s["lsn"])
		require.Equal(t, head.Hash().Hex(), s["blockHash"])
		require.Equal(t, head.Root.Hex(), s["stateRoot"])
		digest, err := n.Log().DigestAt(t.Context(), ethrpc.Of(n).Ledger.Applied())
		require.NoError(t, err)
		require.Equal(t, hexutil.Encode(digest[:]), s["digest"])
	})
}
