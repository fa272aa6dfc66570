package ledgercli

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/spf13/pflag"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/ledger/dev"
	"ledgerd/ledger/dev/cheat"
	"ledgerd/ledger/dev/fork"
	"ledgerd/node/home"
)

// devForkFlags name another chain that a development chain continues.
type devForkFlags struct {
	urls, headers    []string
	number           int64 // negative: before the newest block
	chainID          uint64
	retries          uint8
	backoff, timeout uint32 // milliseconds

	// Set by check.
	upstream fork.Options
	block    *uint64 // nil: the newest one
	fee      *uint64

	chain *fork.Chain // set by start
}

func (f *devForkFlags) register(flags *pflag.FlagSet) {
	flags.StringArrayVarP(&f.urls, "fork-url", "f", nil, "continue the chain of the node at `URL`; URL@N also gives the block")
	flags.Int64Var(&f.number, "fork-block-number", 0, "continue that chain after block `N`, not after its newest one; if negative, so many blocks before that")
	flags.Uint64Var(&f.chainID, "fork-chain-id", 0, "id of that chain, so that its node is not asked for it")
	flags.StringArrayVar(&f.headers, "fork-header", nil, "`HEADER` of the requests to that node, such as \"Authorization: Bearer TOKEN\"")
	flags.Uint8Var(&f.retries, "retries", 3, "how often a failed request to that node is repeated")
	flags.Uint32Var(&f.backoff, "fork-retry-backoff", 200, "milliseconds before the first repetition")
	flags.Uint32Var(&f.timeout, "timeout", 20_000, "milliseconds for a request to that node")
}

// check fills in what other flags mean for a fork. A new chain takes the other chain's id, as in
// Anvil.
func (f *devForkFlags) check(ctx context.Context, flags *pflag.FlagSet, h home.Home, chain *devChainFlags) error {
	given, err := f.parse(flags)
	if err != nil || f.upstream.URL == "" {
		return err
	}
	if chain.number > 0 || chain.initFile != "" || chain.consortium {
		return cli.Usagef("a fork has the other chain's genesis; omit --init, --number and --consortium")
	}
	if flags.Changed("base-fee") {
		f.fee = &chain.baseFee
	}
	needsID, head := !flags.Changed("chain-id") && (h == "" || !h.Exists()), uint64(0)
	if needsID && f.chainID == 0 || f.number < 0 {
		if f.chainID, head, err = fork.Probe(ctx, f.upstream); err != nil {
			return err
		}
	}
	if needsID {
		chain.chainID = f.chainID
	}
	switch {
	case f.number < 0:
		f.block = new(head - min(head, uint64(-f.number)))
	case given:
		f.block = new(uint64(f.number))
	}
	return nil
}

// parse sets upstream, and reports whether the flags give a block.
func (f *devForkFlags) parse(flags *pflag.FlagSet) (given bool, err error) {
	given = flags.Changed("fork-block-number")
	f.upstream = fork.Options{
		Header: http.Header{}, Attempts: int(f.retries) + 1,
		Pause: time.Duration(f.backoff) * time.Millisecond, Timeout: time.Duration(f.timeout) * time.Millisecond,
	}
	for _, header := range f.headers {
		name, value, ok := strings.Cut(header, ":")
		if !ok {
			return false, cli.Usagef("--fork-header: want a name, a colon and a value")
		}
		f.upstream.Header.Add(strings.TrimSpace(name), strings.TrimSpace(value))
	}
	switch {
	case len(f.urls) > 1:
		return false, cli.Usagef("several --fork-url are not supported: a fork reads from one node; name a load balancer")
	case len(f.urls) == 0 && given:
		return false, cli.Usagef("--fork-block-number needs --fork-url")
	case len(f.urls) == 0:
		return false, nil
	}
	url := f.urls[0]
	if before, block, found := strings.CutLast(url, "@"); found {
		if number, err := strconv.ParseUint(block, 10, 63); err == nil {
			if url = before; !given {
				f.number, given = int64(number), true
			}
		}
	}
	f.upstream.URL = url
	return given, nil
}

// start continues the other chain, unless the stored chain does so already.
func (f *devForkFlags) start(ctx context.Context, l *dev.Chain) error {
	f.chain = l.Fork()
	if f.upstream.URL == "" {
		return nil
	}
	if f.chain != nil {
		if last := f.chain.Header().Number.Uint64(); f.number >= 0 && f.block != nil && last != *f.block {
			return fmt.Errorf("%w: it continues another chain after block %d, not %d; use another --datadir", cli.ErrOtherChain, last, *f.block)
		}
		return nil
	}
	if head := l.CurrentHeader().Number; head.Sign() > 0 {
		return fmt.Errorf("%w: it has %d blocks and continues no other chain; use another --datadir", cli.ErrOtherChain, head)
	}
	if err := l.StartFork(ctx, f.upstream.URL, f.block); err != nil {
		return err
	}
	f.chain = l.Fork()
	if f.fee == nil {
		return nil
	}
	fee := hexutil.Big(*hexutil.MustDecodeBig(hexutil.EncodeUint64(*f.fee)))
	_, err := l.Cheat(ctx, &cheat.Command{Change: &cheat.Settings{BaseFee: &fee}})
	return err
}

// print writes what Anvil prints about a fork.
func (f *devForkFlags) print(w io.Writer) {
	if f.chain == nil {
		return
	}
	last := f.chain.Header()
	var endpoint string
	if u, err := url.Parse(f.chain.URL()); err == nil { // providers have a key in the path or the query
		endpoint = (&url.URL{Scheme: u.Scheme, Host: u.Host}).String()
	}
	fmt.Fprintf(w, "Fork\n==================\nEndpoint:       %s\nBlock number:   %d\nBlock hash:     %v\nChain ID:       %d\n\n", endpoint, last.Number, last.Hash(), f.chain.ChainID())
}
