package ledgercli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/url"
	"os"
	"reflect"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/spf13/cobra"

	"ledgerd/cmd/ledgerd/cli"
)

func (c commands) compare() *cobra.Command {
	var f cli.RPCFlags
	var samples uint64
	var accounts []string
	var cmd *cobra.Command
	cmd = cli.Printing(c.Console, &cobra.Command{
		Use:   "compare OLD_URL [NEW_URL]",
		Short: "Compare the chain of another client with the ledger that has imported it",
		Long: `Asks two nodes by JSON-RPC, and fails at the first difference. It compares the newest block of the old chain, whose hash
covers all blocks and the state, and a sample of earlier blocks with their receipts and logs. For the senders and recipients in these
blocks, it compares balance, nonce and code after that newest block.

The command also fails if the old chain has grown since the import. NEW_URL is short for --rpc. That flag and the other
flags of the connection, such as --home and --token, concern only the new node. The old node's credentials go into
OLD_URL, and the variable SSL_CERT_FILE names its authority.`,
		Example: `  ledgerd compare http://besu:8545 http://127.0.0.1:8545
  ledgerd compare http://besu:8545 --home ./node`,
		Args: cobra.RangeArgs(1, 2),
	}, func(ctx context.Context, urls []string) (done compared, err error) {
		p := comparison{accounts: make(map[common.Address]struct{})}
		for _, text := range accounts {
			if !common.IsHexAddress(text) {
				return done, cli.Usagef("--account: %q is not an address", text)
			}
			p.accounts[common.HexToAddress(text)] = struct{}{}
		}
		if _, err := os.Stat(urls[0]); err != nil { // it is no socket for IPC
			if err := cli.CheckURL("OLD_URL", urls[0]); err != nil {
				return done, err
			}
		}
		if len(urls) == 2 {
			if err := cmd.Flags().Set("rpc", urls[1]); err != nil {
				return done, err
			}
		}
		client, address, err := f.HTTPClient()
		if err != nil {
			return done, err
		}
		if p.nodes[0], err = gethrpc.DialContext(ctx, urls[0]); err != nil {
			return done, fmt.Errorf("%s: %w", sides[0], err)
		}
		defer p.nodes[0].Close()
		if p.nodes[1], err = gethrpc.DialOptions(ctx, address, gethrpc.WithHTTPClient(client)); err != nil {
			return done, fmt.Errorf("%s: %w", sides[1], err)
		}
		defer p.nodes[1].Close()
		bar := cli.NewProgress(c.Stderr, "comparing")
		defer bar.End()
		err = p.run(ctx, samples, bar.Set)
		return p.compared, err
	}, func(w io.Writer, done compared) {
		fmt.Fprintf(w, "block     %d\nhash      %v\nblocks    %d\nreceipts  %d\naccounts  %d\nequal\n", done.Block, done.Hash, done.Blocks, done.Receipts, done.Accounts)
	})
	f.Add(cmd)
	cmd.Flags().Uint64Var(&samples, "samples", 1000, "`NUMBER` of blocks to compare, at equal distances; 0: all")
	cmd.Flags().StringArrayVar(&accounts, "account", nil, "`ADDRESS` of one more account to compare; may be repeated")
	return cmd
}

// compared is the result of `ledgerd compare`: the old chain's head, and what was found equal.
type compared struct {
	Block    uint64      `json:"block"`
	Hash     common.Hash `json:"hash"`
	Blocks   int         `json:"blocks"`
	Receipts int         `json:"receipts"`
	Accounts int         `json:"accounts"`
}

// sides names the nodes of a comparison.
var sides = [2]string{"the old chain", "the new chain"}

type comparison struct {
	compared
	nodes    [2]*gethrpc.Client
	accounts map[common.Address]struct{}
}

// The fields that all clients give alike.
type (
	comparedHeader struct {
		Hash, ParentHash, StateRoot, ReceiptsRoot common.Hash
		GasUsed                                   hexutil.Uint64
	}
	comparedReceipt struct {
		BlockHash           common.Hash
		From                common.Address
		To, ContractAddress *common.Address
		GasUsed             hexutil.Uint64
		Logs                []struct {
			Address common.Address
			Topics  []common.Hash
			Data    string
		}
	}
)

func (p *comparison) run(ctx context.Context, samples uint64, progress func(done, total uint64)) error {
	if _, err := same[string](ctx, p, "eth_chainId"); err != nil {
		return err
	}
	var kept struct {
		Blocks struct{ OldestBlock hexutil.Uint64 }
	}
	if err := cmp.Or(p.call(ctx, 1, &kept, "eth_capabilities"), p.call(ctx, 0, (*hexutil.Uint64)(&p.Block), "eth_blockNumber")); err != nil {
		return err
	}
	head, err := same[*comparedHeader](ctx, p, "eth_getBlockByNumber", hexutil.Uint64(p.Block), false)
	if err != nil || head == nil {
		return errors.Join(fmt.Errorf("the import has not ended with block %d, the newest one of the old chain", p.Block), err)
	}
	p.Hash, p.Blocks = head.Hash, 1
	count := p.Block - min(p.Block, uint64(kept.Blocks.OldestBlock)) // of the blocks with transactions; none after a dump
	step := uint64(1)
	if samples > 0 {
		step = max(1, count/samples)
	}
	for back := uint64(0); back < count; back += step {
		if err := p.block(ctx, hexutil.Uint64(p.Block-back)); err != nil {
			return err
		}
		p.Blocks = int(back/step) + 1
		progress(back, count)
	}
	for _, account := range slices.SortedFunc(maps.Keys(p.accounts), common.Address.Cmp) {
		for _, method := range []string{"eth_getBalance", "eth_getTransactionCount", "eth_getCode"} {
			if _, err := same[string](ctx, p, method, account, hexutil.Uint64(p.Block)); err != nil {
				return err
			}
		}
		p.Accounts++
	}
	return nil
}

// block compares a block and its receipts, and notes their accounts.
func (p *comparison) block(ctx context.Context, number hexutil.Uint64) error {
	b, err := same[struct {
		comparedHeader
		Transactions []common.Hash
	}](ctx, p, "eth_getBlockByNumber", number, false)
	if err != nil {
		return err
	}
	for _, tx := range b.Transactions {
		r, err := same[comparedReceipt](ctx, p, "eth_getTransactionReceipt", tx)
		if err != nil {
			return err
		}
		for _, account := range []*common.Address{&r.From, r.To, r.ContractAddress} {
			if account != nil {
				p.accounts[*account] = struct{}{}
			}
		}
		p.Receipts++
	}
	return nil
}

// call asks the node of one side. Its error leaves out the URL, in whose path some providers have a key.
func (p *comparison) call(ctx context.Context, side int, result any, method string, args ...any) error {
	err := p.nodes[side].CallContext(ctx, result, method, args...)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		err = failed.Err
	}
	if err != nil {
		return fmt.Errorf("%s: %s%v: %w", sides[side], method, args, err)
	}
	return nil
}

// same asks both nodes, and returns their answer if the fields of T are equal.
func same[T any](ctx context.Context, p *comparison, method string, args ...any) (T, error) {
	var answers [2]T
	for i := range p.nodes {
		if err := p.call(ctx, i, &answers[i], method, args...); err != nil {
			return answers[i], err
		}
	}
	if !reflect.DeepEqual(answers[0], answers[1]) {
		old, _ := json.Marshal(answers[0]) // both have come from JSON
		moved, _ := json.Marshal(answers[1])
		return answers[0], fmt.Errorf("the chains differ in %s%v:\nold: %s\nnew: %s", method, args, old, moved)
	}
	return answers[0], nil
}
