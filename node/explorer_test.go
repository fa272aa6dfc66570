package node

import (
	"bytes"
	"crypto/ed25519"
	"encoding/json"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/counter"
	"ledgerd/consensus"
	"ledgerd/ledger/genesis"
	"ledgerd/node/devkeys"
)

// ask calls a method of a node and decodes the result into answer.
func ask(t *testing.T, n *Node, answer any, method string, args ...any) {
	t.Helper()
	client := n.rpc.Client()
	defer client.Close()
	var raw json.RawMessage
	require.NoError(t, client.Call(t.Context(), &raw, method, args...), method)
	require.NoError(t, json.Unmarshal(raw, answer), "%s: %s", method, raw)
}

// TestLogPage shows the entries of two applications and a Seal, as the explorer does.
func TestLogPage(t *testing.T) {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	opts := snapshotOptions(t, func(g *genesis.Genesis) {
		g.Network.Applications = map[string]map[string]string{counter.App: {}}
		g.Network.Administrators = []genesis.Administrator{{Name: "anna", Key: genesis.HexKey(key.Public().(ed25519.PublicKey))}}
		g.Network.Threshold = 1
	})
	opts.Config.Apps.Listen, opts.Config.Node.Name = "127.0.0.1:0", "alone"
	node, err := Open(t.Context(), opts)
	require.NoError(t, err)
	stop := run(t, node)
	_, err = node.log.Append(t.Context(), transferRecord(t, 1))
	require.NoError(t, err)
	add(t, node, "orders")
	repeated := transferRecord(t, 1)
	repeated.ID.Seq, repeated.NotAfter = 9, 0
	_, err = node.log.Append(t.Context(), repeated)
	require.NoError(t, err)

	segments := node.log.Segments()
	q := consensus.Request{NetworkID: segments[0].Network, Epoch: 2, Spec: segments[0].Spec}
	_, err = node.log.Reconfigure(t.Context(), q, []consensus.Signature{q.Sign(key)}, nil)
	require.NoError(t, err)
	tail, err := node.log.Tail(t.Context(), consensus.Consistent)
	require.NoError(t, err)
	eventually(t, "everything is applied", func() bool { return node.ledger.Applied() == tail-1 })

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
	ask(t, node, &entries, "log_entries", 1, uint64(tail))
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

	var lsn string
	ask(t, node, &lsn, "log_seek", 0)
	require.Equal(t, "0x1", lsn)
	ask(t, node, &lsn, "log_seek", time.Now().Add(time.Hour).UnixMilli())
	require.Equal(t, "0x5", lsn)

	var progress struct {
		Epoch, Engine, Tail string
		Members             []map[string]any
	}
	ask(t, node, &progress, "log_progress")
	require.Equal(t, "0x2", progress.Epoch)
	require.Equal(t, []map[string]any{{"id": "0x0", "name": "alone", "self": true, "leads": true, "reachable": true, "applied": "0x4", "lag": "0x0"}}, progress.Members)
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
func send(t *testing.T, n *Node, nonce uint64, to *common.Address, data []byte) *types.Receipt {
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
	opts := options(t, "")
	opts.Genesis = genesis.Dev(1337, devkeys.Addresses())
	build := t.TempDir()
	raw, code, token := artifactOf(t, "Token")
	require.NoError(t, os.WriteFile(filepath.Join(build, "Token.json"), raw, 0o600))
	opts.Artifacts = []string{build}
	node, err := Open(t.Context(), opts)
	require.NoError(t, err)
	stop := run(t, node)
	alice, bob := devkeys.Accounts()[0].Address, devkeys.Accounts()[1].Address

	hostile := "<script>\u202e" + strings.Repeat("x", 200)
	arguments, err := token.Pack("", hostile, "HCF", big.NewInt(1000))
	require.NoError(t, err)
	first := send(t, node, 0, nil, append(code, arguments...)).ContractAddress
	arguments, err = token.Pack("", "Other", "hcf", big.NewInt(5))
	require.NoError(t, err)
	second := send(t, node, 1, nil, append(code, arguments...)).ContractAddress
	transfer, err := token.Pack("transfer", bob, big.NewInt(400))
	require.NoError(t, err)
	paid := send(t, node, 2, &first, transfer)
	_, factoryCode, factory := artifactOf(t, "Factory")
	made := send(t, node, 3, nil, factoryCode).ContractAddress
	create, err := factory.Pack("create", big.NewInt(7))
	require.NoError(t, err)
	send(t, node, 4, &made, create)

	var contracts struct {
		Items []struct {
			Address, Creator common.Address
			Name             string
		}
		Next *string
	}
	ask(t, node, &contracts, "ledger_contracts", nil, 3)
	require.Len(t, contracts.Items, 3)
	require.Equal(t, made, contracts.Items[0].Creator, "the factory's child")
	require.Equal(t, made, contracts.Items[1].Address)
	require.Equal(t, "Token", contracts.Items[2].Name)
	ask(t, node, &contracts, "ledger_contracts", contracts.Next, 3)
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
	ask(t, node, &tokens, "ledger_tokens")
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
	ask(t, node, &holders, "ledger_holders", first, nil, 1)
	require.Equal(t, alice, holders.Items[0].Account)
	require.Equal(t, "0x258", holders.Items[0].Balance)
	require.Equal(t, 2, holders.Total)
	require.True(t, holders.Complete)
	transfer, err = token.Pack("transfer", bob, big.NewInt(599))
	require.NoError(t, err)
	send(t, node, 5, &first, transfer) // the next page is still of the earlier block
	ask(t, node, &holders, "ledger_holders", first, holders.Next, 1)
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
		ask(t, node, &transfers, "ledger_transfers", filter)
		require.Len(t, transfers.Items, 2)
		require.Equal(t, paid.TxHash, transfers.Items[1].TransactionHash)
		require.Equal(t, "0x190", transfers.Items[1].Amount)
	}
	ask(t, node, &transfers, "ledger_transfers", map[string]any{}, nil, 2)
	require.Len(t, transfers.Items, 2)
	require.Equal(t, bob, transfers.Items[0].To)
	ask(t, node, &transfers, "ledger_transfers", map[string]any{}, transfers.Next, 9)
	require.Len(t, transfers.Items, 2)
	require.Nil(t, transfers.Next)

	var series []struct {
		Time, Transactions uint64
		Latency            []float64
	}
	now := time.Now().Unix()
	ask(t, node, &series, "ledger_series", "hour", now-7200, now+3600)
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
		ask(t, node, &found, "ledger_search", text)
		require.Contains(t, found, want, text)
	}
	require.NoError(t, stop())
}
