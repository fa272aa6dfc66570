package rpc

import (
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ethereum/go-ethereum/common"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/ledger/txpool"
	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
)

// A client behind a load balancer takes a block, a hash or a nonce from one node to the next. This
// file lets the next node catch up before it answers:
//
//	the call                                 asks the other nodes for
//	names a block that this node lacks       their heads; the next two blocks also get a moment to come
//	finds nothing under a hash               their heads and that transaction, and runs again
//	reads a nonce or the pool                their heads and the waiting transactions
//	any other, with rpc.latest = "network"   their heads
//
// The types of a method's parameters say where it names blocks, so a new method needs no entry here.
//
// A starting node, also one without peers, may lack blocks that it has shown before, because a crash or a
// repair has set its ledger back. So the same calls first wait for Options.CaughtUp.

const (
	// A call waits for a block that no node has yet, if it is one of the next nearBlocks. The wait
	// ends blockWait after the arrival of the request.
	nearBlocks = 2
	blockWait  = 500 * time.Millisecond
	// startWait bounds the wait for Options.CaughtUp, from the arrival of the request.
	startWait = 5 * time.Second
)

// catchUp has the jsonrpc.Precondition of every node, and the jsonrpc.Hook of a node in a network.
type catchUp struct {
	*node
	methods func() map[string]needs   // made at the first call, when all packages have added their methods
	synced  atomic.Pointer[time.Time] // the start of a Sync that has returned
}

// needs says how a method refers to the chain.
type needs struct {
	blocks []blockReader // by position; nil for other parameters
	byHash bool          // the first parameter is the hash of a block or transaction
	head   bool          // it chooses or checks a nonce, or begins a filter at the head
}

// A blockReader returns the newest block that a parameter names. For an invalid parameter it returns
// no block, because the method reports the error.
type blockReader func(json.RawMessage) gethrpc.BlockNumberOrHash

func newCatchUp(n *node) *catchUp {
	c := &catchUp{node: n, methods: sync.OnceValue(func() map[string]needs { return needsOf(n.rpc.Methods()) })}
	c.synced.Store(new(time.Time))
	return c
}

func needsOf(registered []jsonrpc.Method) map[string]needs {
	methods, fromHead := make(map[string]needs), regexp.MustCompile(`^(send\w*Transaction|signTransaction|new\w*Filter)`)
	for _, m := range registered {
		need := needs{byHash: len(m.Params) > 0 && m.Params[0] == reflect.TypeFor[common.Hash](), head: fromHead.MatchString(m.Name)}
		for _, t := range m.Params {
			if t.Kind() == reflect.Pointer {
				t = t.Elem()
			}
			need.blocks = append(need.blocks, readerOf(t))
		}
		methods[m.Namespace+"_"+m.Name] = need
	}
	methods["eth_newFilter"] = needs{head: true} // its range may lie in the future
	delete(methods, "admin_dropTransaction")
	return methods
}

func readerOf(t reflect.Type) blockReader {
	switch t {
	case reflect.TypeFor[gethrpc.BlockNumber](), reflect.TypeFor[gethrpc.BlockNumberOrHash](), reflect.TypeFor[ethjson.PlainNumber](), reflect.TypeFor[ethjson.PlainRef]():
		return readBlock
	}
	if t.Kind() == reflect.Struct {
		if _, isRange := t.FieldByName("ToBlock"); isRange { // a filter of logs or traces
			return readRange
		}
	}
	return nil
}

func readBlock(param json.RawMessage) (ref gethrpc.BlockNumberOrHash) {
	if string(param) == `"latest"` || (*ethjson.PlainRef)(&ref).UnmarshalJSON(param) != nil {
		return gethrpc.BlockNumberOrHash{}
	}
	return ref
}

func readRange(param json.RawMessage) gethrpc.BlockNumberOrHash {
	var r struct {
		FromBlock, ToBlock ethjson.PlainNumber
		BlockHash          *common.Hash
	}
	if json.Unmarshal(param, &r) != nil {
		return gethrpc.BlockNumberOrHash{}
	}
	return gethrpc.BlockNumberOrHash{BlockNumber: new(max(r.FromBlock, r.ToBlock).Number()), BlockHash: r.BlockHash}
}

// awaitStart delays a call that a starting node could answer wrongly, and refuses it after startWait.
func (c *catchUp) awaitStart(ctx context.Context, method string, params []json.RawMessage) error {
	select {
	case <-c.opts.CaughtUp:
		return nil
	default:
	}
	_, needed := queryOf(method, params, c.opts.Latest == latestOfNetwork && strings.HasPrefix(method, "eth_") && method != "eth_syncing")
	if need := c.methods()[method]; !needed && !need.head && !c.lacks(need, params) {
		return nil
	}
	ctx, cancel := context.WithDeadline(ctx, jsonrpc.Arrival(ctx).Add(startWait))
	defer cancel()
	select {
	case <-c.opts.CaughtUp:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("this node is catching up after its start, and has only the blocks up to %d; ask again later, or ask another node", c.backend.CurrentHeader().Number)
	}
}

// lacks reports whether the parameters name a block or a transaction that is not in this node's chain.
func (c *catchUp) lacks(need needs, params []json.RawMessage) bool {
	head := c.backend.CurrentHeader().Number
	for i, read := range need.blocks[:min(len(need.blocks), len(params))] {
		if read == nil {
			continue
		}
		ref := read(params[i])
		if ref.BlockHash != nil && !c.hasUpTo(*ref.BlockHash, head.Uint64()) || ref.BlockNumber != nil && ref.BlockNumber.Int64() > head.Int64() {
			return true
		}
	}
	var hash common.Hash
	return need.byHash && len(params) > 0 && hash.UnmarshalJSON(params[0]) == nil && !c.hasUpTo(hash, head.Uint64())
}

func (c *catchUp) hook(ctx context.Context, method string, params []json.RawMessage, next jsonrpc.Func) (any, error) {
	need := c.methods()[method]
	if q, ok := queryOf(method, params, c.opts.Latest == latestOfNetwork); ok && q.Senders != nil { // a client would sign with a used nonce
		if err := c.pool.Current(ctx, q); err != nil {
			return nil, err
		}
	} else if ok {
		c.sync(ctx, q)
	}
	for i, read := range need.blocks[:min(len(need.blocks), len(params))] {
		if read != nil {
			c.awaitBlock(ctx, read(params[i]))
		}
	}
	if !need.byHash {
		return next(ctx, params)
	}
	head := c.backend.CurrentHeader().Number.Uint64()
	result, err := next(ctx, params)
	var hash common.Hash
	if err == nil && !isNothing(result) || len(params) == 0 || hash.UnmarshalJSON(params[0]) != nil {
		return result, err
	}
	if err != nil && c.hasUpTo(hash, head) {
		return result, err // the error has another cause
	}
	var q txpool.Query
	// Clients poll for receipts, also in large batches. They need a waiting transaction only to wait for it.
	if method != "eth_getTransactionReceipt" || c.waiting(hash) == nil && time.Now().Before(c.receiptDeadline(ctx)) {
		q.Hashes = []common.Hash{hash}
	}
	c.sync(ctx, q)
	return next(ctx, params)
}

// sync is Pool.Sync. The calls of a batch share one for the heads.
func (c *catchUp) sync(ctx context.Context, q txpool.Query) {
	if !q.All && len(q.Senders)+len(q.Hashes) == 0 && c.synced.Load().After(jsonrpc.Arrival(ctx)) {
		return
	}
	begun := time.Now()
	if c.pool.Sync(ctx, q); ctx.Err() == nil {
		c.synced.Store(&begun)
	}
}

// queryOf returns what a call needs of the other nodes in any case. With strict, every read needs their heads.
func queryOf(method string, params []json.RawMessage, strict bool) (q txpool.Query, needed bool) {
	switch method {
	case "eth_sendRawTransaction", "eth_sendRawTransactionSync": // the pool asks if it has to
		return q, false
	case "txpool_status", "txpool_content", "txpool_inspect", "txpool_besuPendingTransactions":
		return txpool.Query{All: true}, true
	case "ots_getTransactionBySenderAndNonce", "eth_getFilterLogs": // another node may have set the cursor
		return q, true
	case "eth_getTransactionCount":
		var ref gethrpc.BlockNumberOrHash
		if len(params) > 1 {
			ref = readBlock(params[1])
		}
		if !ethjson.IsPending(&ref) {
			number, ok := ref.Number()
			return q, ref.BlockHash == nil && (!ok || number < 0)
		}
		fallthrough
	case "txpool_contentFrom", "eth_getTransactionBySenderAndNonce":
		q.Senders = make([]common.Address, 1)
		return q, len(params) > 0 && q.Senders[0].UnmarshalJSON(params[0]) == nil
	case "eth_fillTransaction":
		var args struct{ From common.Address }
		needed = len(params) > 0 && json.Unmarshal(params[0], &args) == nil
		return txpool.Query{Senders: []common.Address{args.From}}, needed
	}
	return q, strict
}

// awaitBlock waits a bounded time for a block that this node lacks.
func (c *catchUp) awaitBlock(ctx context.Context, ref gethrpc.BlockNumberOrHash) {
	if hash, ok := ref.Hash(); ok {
		if c.backend.HeaderByHash(hash) == nil {
			c.sync(ctx, txpool.Query{})
		}
		return
	}
	number, ok := ref.Number()
	head := func() int64 { return c.backend.CurrentHeader().Number.Int64() }
	if !ok || number.Int64() <= head() {
		return
	}
	if c.sync(ctx, txpool.Query{}); number.Int64() <= head()+nearBlocks {
		ctx, cancel := context.WithDeadline(ctx, jsonrpc.Arrival(ctx).Add(blockWait))
		defer cancel()
		_ = c.pool.Reach(ctx, uint64(number)) // the method says what a missing block means
	}
}

// hasUpTo reports whether a block up to a number has a hash, or has a transaction with that hash.
func (c *catchUp) hasUpTo(hash common.Hash, last uint64) bool {
	if h := c.backend.HeaderByHash(hash); h != nil {
		return h.Number.Uint64() <= last
	}
	h := c.backend.IncludedIn(hash)
	return h != nil && h.Number.Uint64() <= last
}

// isNothing reports whether a result means that a method has found nothing.
func isNothing(result any) bool {
	if s, ok := result.(transactionStatus); ok {
		return s.BlockHash == nil // a waiting transaction may be in a block of another node
	}
	v := reflect.ValueOf(result)
	return !v.IsValid() || v.IsZero()
}
