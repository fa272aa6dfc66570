// Package transcript prints what happens on a development chain: each transaction with its call and
// its outcome, the output of Solidity's console.log, and calls that failed.
//
// It is a client of the node like any other, and asks the node's registry for the names of
// contracts and functions.
package transcript

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math/big"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/params"

	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/registry"
)

const (
	maxTransactions = 20  // per second; more are not executed again, since that would slow down the node
	maxText         = 500 // characters of a call, a reason or a line of console.log
)

// A Transcript writes to one terminal.
type Transcript struct {
	// Client asks the node. It must be set before the node serves anybody.
	Client *jsonrpc.Client
	// Head returns the number of the newest block, and a channel that is closed when there is another
	// one. Run needs it.
	Head func() (uint64, <-chan struct{})
	Options

	mu  sync.Mutex // serialises writes
	out io.Writer
}

// Options select what is printed for each transaction.
type Options struct {
	NoConsole bool // leave out the lines of console.log
	Calls     bool // add the calls between contracts
}

// New returns a transcript that writes to out. Nothing happens until Run.
func New(out io.Writer) *Transcript { return &Transcript{out: out} }

// Run prints the new blocks until ctx ends. Of many at once, it names only the numbers.
func (t *Transcript) Run(ctx context.Context) error {
	second := time.NewTicker(time.Second)
	defer second.Stop()
	left, first, last := maxTransactions, uint64(0), uint64(0) // the blocks that were not shown
	shown, changed := t.Head()
	for {
		select {
		case <-changed:
			var head uint64
			head, changed = t.Head()
			if shown+maxTransactions < head {
				first, last = cmp.Or(first, shown+1), head-maxTransactions
				shown = last
			}
			for shown = min(shown, head); shown < head; shown++ {
				number := shown + 1
				if left <= 0 {
					first, last = cmp.Or(first, number), number
					continue
				}
				n, err := t.block(ctx, hexutil.Uint64(number), left)
				if left -= n; err != nil && ctx.Err() == nil {
					t.print("block %d: %v", number, err)
				}
			}
		case <-second.C:
			if last > 0 {
				t.print("blocks %d to %d: too many to show", first, last)
			}
			left, first, last = maxTransactions, 0, 0
		case <-ctx.Done():
			return nil
		}
	}
}

func (t *Transcript) print(format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	fmt.Fprintf(t.out, format+"\n", args...) // a closed terminal must not stop the node
}

type transaction struct {
	Hash  common.Hash
	From  common.Address
	To    *common.Address
	Input hexutil.Bytes
	Value *hexutil.Big
}

type receipt struct {
	ContractAddress *common.Address
	GasUsed         hexutil.Uint64
	Status          hexutil.Uint64
}

// frame is a call in the answer of the callTracer.
type frame struct {
	Type   string
	To     *common.Address
	Input  hexutil.Bytes
	Output hexutil.Bytes
	Error  string
	Calls  []frame
}

// block prints a block. It returns the number of transactions, which were shown if they were at
// most limit.
func (t *Transcript) block(ctx context.Context, number hexutil.Uint64, limit int) (int, error) {
	var block struct{ Transactions []transaction }
	var receipts []receipt
	if err := t.Client.Call(ctx, &block, "eth_getBlockByNumber", number, true); err != nil {
		return 0, err
	}
	if err := t.Client.Call(ctx, &receipts, "eth_getBlockReceipts", number); err != nil {
		return 0, err
	}
	n := len(block.Transactions)
	if n == 0 || n > limit || n != len(receipts) {
		t.print("block %d: %d transactions", number, n)
		return n, nil
	}
	for i, tx := range block.Transactions {
		var root frame
		if err := t.Client.Call(ctx, &root, "debug_traceTransaction", tx.Hash, map[string]any{"tracer": "callTracer"}); err != nil {
			return i, err
		}
		t.print("%s", t.describe(ctx, number, tx, receipts[i], root))
	}
	return n, nil
}

// describe returns the lines for a transaction.
func (t *Transcript) describe(ctx context.Context, number hexutil.Uint64, tx transaction, r receipt, root frame) string {
	var b strings.Builder
	fmt.Fprintf(&b, "block %d  %s  gas %d\n  %s ", number, tx.Hash, r.GasUsed, tx.From)
	switch {
	case tx.To == nil && r.ContractAddress != nil:
		fmt.Fprintf(&b, "created %s%s", t.name(ctx, *r.ContractAddress), r.ContractAddress)
	case tx.To == nil:
		b.WriteString("creates a contract")
	case len(tx.Input) == 0:
		fmt.Fprintf(&b, "sent %s to %s%s", amount(tx.Value.ToInt()), t.name(ctx, *tx.To), tx.To)
	default:
		fmt.Fprintf(&b, "called %s%s.%s", t.name(ctx, *tx.To), tx.To, t.call(ctx, tx.Input))
		if tx.Value.ToInt().Sign() > 0 {
			fmt.Fprintf(&b, " with %s", amount(tx.Value.ToInt()))
		}
	}
	if t.Calls {
		t.writeCalls(ctx, &b, root.Calls, 2)
	}
	if !t.NoConsole {
		for _, line := range consoleLines(root) {
			fmt.Fprintf(&b, "\n  console.log: %s", visible(line))
		}
	}
	if r.Status == 0 {
		fmt.Fprintf(&b, "\n  failed: %s", t.reason(ctx, root.Error, root.Output))
	}
	return b.String()
}

// writeCalls adds a line for each call, indented by its depth.
func (t *Transcript) writeCalls(ctx context.Context, b *strings.Builder, calls []frame, depth int) {
	for _, f := range calls {
		fmt.Fprintf(b, "\n%s%s", strings.Repeat("  ", depth), f.Type)
		if f.To != nil {
			fmt.Fprintf(b, " %s%s.%s", t.name(ctx, *f.To), f.To, t.call(ctx, f.Input))
		}
		if f.Error != "" {
			fmt.Fprintf(b, " failed: %s", t.reason(ctx, f.Error, f.Output))
		}
		t.writeCalls(ctx, b, f.Calls, depth+1)
	}
}

// amount returns an amount in ether, or in wei if it is small.
func amount(wei *big.Int) string {
	if wei.Cmp(big.NewInt(params.Ether/1e6)) < 0 {
		return wei.String() + " wei"
	}
	whole, rest := new(big.Int).QuoRem(wei, big.NewInt(params.Ether), new(big.Int))
	return strings.TrimRight(strings.TrimRight(fmt.Sprintf("%v.%018v", whole, rest), "0"), ".") + " ether"
}

// consoleLines returns what the calls print, in their order.
func consoleLines(f frame) (lines []string) {
	if f.To != nil && *f.To == consoleAddress {
		if line, ok := consoleLine(f.Input); ok {
			lines = append(lines, line)
		}
	}
	for _, call := range f.Calls {
		lines = append(lines, consoleLines(call)...)
	}
	return lines
}

// Reverted prints a call or an estimate that reverted, as rpc.Options.Reverted.
func (t *Transcript) Reverted(method string, to *common.Address, input, output []byte) {
	go func() { // it asks the node, which waits for this answer
		ctx := context.Background()
		target := "the creation of a contract"
		if to != nil {
			target = fmt.Sprintf("%s%s.%s", t.name(ctx, *to), to, t.call(ctx, input))
		}
		t.print("%s failed: %s\n  %s", method, t.reason(ctx, "reverted", output), target)
	}()
}

// name returns the name of a contract with a space, or nothing.
func (t *Transcript) name(ctx context.Context, account common.Address) string {
	var names map[string]struct{ Label, Contract string }
	if err := t.Client.Call(ctx, &names, "ledger_names", []common.Address{account}); err != nil {
		return ""
	}
	for _, n := range names {
		for _, text := range []string{n.Label, n.Contract} {
			if text != "" {
				return visible(text) + " "
			}
		}
	}
	return ""
}

// call returns a call with its decoded arguments. An unknown function keeps its selector.
func (t *Transcript) call(ctx context.Context, input []byte) string {
	if text, ok := t.decode(ctx, input); ok {
		return text
	}
	return fmt.Sprintf("%#x… (%d bytes)", input[:min(4, len(input))], len(input))
}

// reason returns why an execution failed.
func (t *Transcript) reason(ctx context.Context, text string, output []byte) string {
	if reason, err := abi.UnpackRevert(output); err == nil {
		return visible(reason)
	}
	if custom, ok := t.decode(ctx, output); ok {
		return custom
	}
	if len(output) > 0 {
		return fmt.Sprintf("%s: %#x", text, output[:min(len(output), maxText/2)])
	}
	return text
}

// decode decodes the arguments behind a selector that the registry knows.
func (t *Transcript) decode(ctx context.Context, data []byte) (string, bool) {
	if len(data) < 4 {
		return "", false
	}
	var signatures map[string][]string
	if err := t.Client.Call(ctx, &signatures, "ledger_signatures", []hexutil.Bytes{data[:4]}); err != nil {
		return "", false
	}
	for _, text := range signatures[hexutil.Encode(data[:4])] {
		method, err := registry.ParseSignature(text)
		if err != nil {
			continue
		}
		values, err := method.Inputs.Unpack(data[4:])
		if err != nil {
			continue
		}
		texts := make([]string, len(values))
		for i, v := range values {
			texts[i] = value(v)
		}
		return visible(method.Name + "(" + strings.Join(texts, ", ") + ")"), true
	}
	return "", false
}

// visible cuts a text from the chain, and shows its control characters, which could rewrite the
// terminal.
func visible(text string) string {
	var b strings.Builder
	for i, r := range text {
		switch {
		case i >= maxText:
			return b.String() + "…"
		case r == '\n' || r == '\t' || unicode.IsPrint(r):
			b.WriteRune(r)
		default:
			fmt.Fprintf(&b, "\\u%04x", r)
		}
	}
	return b.String()
}
