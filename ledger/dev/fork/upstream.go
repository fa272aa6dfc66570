package fork

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rpc"

	"ledgerd/consensus/wait"
	"ledgerd/ledger/statestore"
)

var (
	// ErrUpstream means that the other chain's node gave no usable answer.
	ErrUpstream = statestore.ErrBase
	// errNoBlock means that the other chain has no such block.
	errNoBlock = errors.New("the upstream of the fork has no such block")
)

// Options say how an upstream is asked. Zero means the default.
type Options struct {
	// URL takes the place of the upstreams that an earlier process has dialled. "": it does not.
	URL      string
	Header   http.Header   // of each request
	Attempts int           // of each request. Default 4
	Pause    time.Duration // between the first two attempts; doubled after each. Default 200 ms
	Timeout  time.Duration // of each attempt. Default 20 s
}

// upstream asks a node by JSON-RPC.
type upstream struct {
	client  *rpc.Client
	address string
	name    string // the address without the path, which may have a key
	opts    Options
}

func dial(ctx context.Context, address string, opts Options) (*upstream, error) {
	opts.Attempts, opts.Pause, opts.Timeout = cmp.Or(opts.Attempts, 4), cmp.Or(opts.Pause, 200*time.Millisecond), cmp.Or(opts.Timeout, 20*time.Second)
	u, err := url.Parse(address)
	if err != nil || u.Host == "" || !strings.HasPrefix(u.Scheme, "http") && !strings.HasPrefix(u.Scheme, "ws") {
		return nil, fmt.Errorf("%w: the URL has no form such as http://127.0.0.1:8545", ErrUpstream)
	}
	name := u.Scheme + "://" + u.Host
	client, err := rpc.DialOptions(ctx, address, rpc.WithHTTPClient(&http.Client{Timeout: opts.Timeout}), rpc.WithHeaders(opts.Header))
	if err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ErrUpstream, name, hide(err, address))
	}
	return &upstream{client, address, name, opts}, nil
}

func (u *upstream) close() { u.client.Close() }

// Probe returns the id of the chain behind opts.URL, and the number of its newest block. The error is
// ErrUpstream.
func Probe(ctx context.Context, opts Options) (chainID, head uint64, err error) {
	u, err := dial(ctx, opts.URL, opts)
	if err != nil {
		return 0, 0, err
	}
	defer u.close()
	if chainID, err = u.chainID(ctx); err != nil {
		return 0, 0, err
	}
	h, err := u.header(ctx, nil)
	if err != nil {
		return 0, 0, err
	}
	return chainID, h.Number.Uint64(), nil
}

func (u *upstream) chainID(ctx context.Context) (uint64, error) {
	var id hexutil.Uint64
	calls := []rpc.BatchElem{{Method: "eth_chainId", Result: &id}}
	if err := u.ask(ctx, calls); err != nil {
		return 0, err
	}
	if calls[0].Error != nil {
		return 0, u.refused(calls[0])
	}
	return uint64(id), nil
}

// hide removes the URL from the text of an error.
func hide(err error, address string) error {
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return failed.Err
	}
	if refused, ok := errors.AsType[rpc.HTTPError](err); ok { // the body may repeat the URL, in any encoding
		return errors.New(refused.Status)
	}
	text := strings.ReplaceAll(err.Error(), address, "the URL")
	if u, err := url.Parse(address); err == nil && len(u.Path) > 1 { // and so may an error of JSON-RPC
		text = strings.NewReplacer(u.RequestURI(), "/…", u.Path, "/…").Replace(text)
	}
	return errors.New(text)
}

// ask sends calls in one request, and repeats it if it fails. Each call's Error is set if the
// upstream refuses it. The error is ErrUpstream.
func (u *upstream) ask(ctx context.Context, calls []rpc.BatchElem) error {
	pause := u.opts.Pause
	for attempt := 1; ; attempt++ {
		err := u.once(ctx, calls)
		if err == nil {
			return nil
		}
		if attempt >= u.opts.Attempts || ctx.Err() != nil {
			return fmt.Errorf("%w: %s: %s: %w", ErrUpstream, u.name, calls[0].Method, hide(err, u.address))
		}
		wait.Backoff(ctx, nil, &pause, time.Hour)
	}
}

// once returns an error if another attempt may succeed.
func (u *upstream) once(ctx context.Context, calls []rpc.BatchElem) error {
	ctx, cancel := context.WithTimeout(ctx, u.opts.Timeout)
	defer cancel()
	var err error
	if len(calls) > 1 {
		err = u.client.BatchCallContext(ctx, calls)
	}
	if len(calls) == 1 || err != nil { // some nodes refuse batches
		for i := range calls {
			calls[i].Error = u.client.CallContext(ctx, calls[i].Result, calls[i].Method, calls[i].Args...)
		}
	}
	for _, c := range calls {
		if c.Error != nil && passing(c.Error) {
			return c.Error
		}
	}
	return nil
}

// passing reports whether an error may be gone at the next attempt: the node cannot be reached, or
// limits the rate of requests.
func passing(err error) bool {
	var answered rpc.Error
	if !errors.As(err, &answered) {
		return true
	}
	return answered.ErrorCode() == -32005 || answered.ErrorCode() == 429
}

// refused returns the error for a call that the upstream has refused.
func (u *upstream) refused(c rpc.BatchElem) error {
	return fmt.Errorf("%w: %s: %s: %w", ErrUpstream, u.name, c.Method, hide(c.Error, u.address))
}

// header returns the header of a block; nil: of the newest one. The errors are ErrUpstream and
// errNoBlock.
func (u *upstream) header(ctx context.Context, number *uint64) (*types.Header, error) {
	tag := "latest"
	if number != nil {
		tag = hexutil.EncodeUint64(*number)
	}
	h, err := u.headerBy(ctx, "eth_getBlockByNumber", tag)
	if err == nil && number != nil && h.Number.Cmp(new(big.Int).SetUint64(*number)) != 0 {
		err = fmt.Errorf("%w: %s: asked for block %d, it gave block %d", ErrUpstream, u.name, *number, h.Number)
	}
	return h, err
}

func (u *upstream) headerBy(ctx context.Context, method, which string) (*types.Header, error) {
	var raw json.RawMessage
	calls := []rpc.BatchElem{{Method: method, Args: []any{which, false}, Result: &raw}}
	if err := u.ask(ctx, calls); err != nil {
		return nil, err
	}
	if calls[0].Error != nil {
		return nil, u.refused(calls[0])
	}
	if len(raw) == 0 || string(raw) == "null" {
		return nil, fmt.Errorf("%w: %s: block %s", errNoBlock, u.name, which)
	}
	var head types.Header
	var block struct{ Hash common.Hash }
	if err := errors.Join(json.Unmarshal(raw, &head), json.Unmarshal(raw, &block)); err != nil {
		return nil, fmt.Errorf("%w: %s: block %s: %w", ErrUpstream, u.name, which, err)
	}
	if head.Hash() != block.Hash {
		return nil, fmt.Errorf("%w: %s: block %s has the hash %v, its header gives %v; only chains with Ethereum's headers can be continued",
			ErrUpstream, u.name, which, block.Hash, head.Hash())
	}
	return &head, nil
}
