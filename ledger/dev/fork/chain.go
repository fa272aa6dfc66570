package fork

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math/big"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/ethereum/go-ethereum/rpc"
	"github.com/holiman/uint256"
)

// A Chain is another chain up to a block. Its methods may be called concurrently.
type Chain struct {
	store *Store
	db    ethdb.KeyValueStore
	hash  common.Hash // of head
	head  *types.Header

	accounts *lru.Cache[common.Address, Account]
	slots    *lru.Cache[slotKey, common.Hash]
	answers  *lru.Cache[string, json.RawMessage]
	missed   atomic.Uint64          // headers that Ancestor could not read
	dialled  atomic.Pointer[string] // the URL of the last Dial; nil: there was none

	mu struct {
		sync.Mutex
		up *upstream // nil: not connected
	}
}

// Account is an account without its storage. An empty one does not exist.
type Account struct {
	Nonce   uint64
	Balance *uint256.Int // must not be changed
	Code    common.Hash  // its hash; types.EmptyCodeHash if there is none
}

// exists reports whether there is an account (EIP-161).
func (a Account) exists() bool {
	return a.Nonce > 0 || !a.Balance.IsZero() || a.Code != types.EmptyCodeHash
}

type slotKey struct {
	address common.Address
	slot    common.Hash
}

func newChain(s *Store, db ethdb.KeyValueStore, hash common.Hash, head *types.Header) *Chain {
	return &Chain{
		store: s, db: db, hash: hash, head: head,
		accounts: lru.NewCache[common.Address, Account](1 << 14),
		slots:    lru.NewCache[slotKey, common.Hash](1 << 17),
		answers:  lru.NewCache[string, json.RawMessage](256),
	}
}

// Header returns the last block's header, which the caller must not change.
func (c *Chain) Header() *types.Header { return c.head }

// URL returns the address of the upstream; "" if there is none.
func (c *Chain) URL() string {
	if url := c.dialled.Load(); url != nil {
		return *url
	}
	return cmp.Or(c.store.opts.URL, string(c.get('u')))
}

func (c *Chain) connect(up *upstream) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.up != nil {
		c.mu.up.close()
	}
	c.mu.up = up
}

func (c *Chain) disconnect() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.up != nil {
		c.mu.up.close()
		c.mu.up = nil
	}
}

// upstream returns the connection, and makes it after a restart.
func (c *Chain) upstream(ctx context.Context) (*upstream, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.up != nil {
		return c.mu.up, nil
	}
	url := c.URL()
	if url == "" {
		return nil, fmt.Errorf("%w: the node does not know its URL any more; start it with --fork-url", ErrUpstream)
	}
	up, err := dial(ctx, url, c.store.opts)
	if err == nil {
		c.mu.up = up
	}
	return up, err
}

// call sends calls, and returns ErrUpstream if one of them is refused.
func (c *Chain) call(ctx context.Context, calls ...rpc.BatchElem) error {
	up, err := c.upstream(ctx)
	if err != nil {
		return err
	}
	if err := up.ask(ctx, calls); err != nil {
		return err
	}
	for _, call := range calls {
		if call.Error != nil {
			return up.refused(call)
		}
	}
	return nil
}

// at is the last block as a parameter of a call (EIP-1898).
func (c *Chain) at() map[string]any { return map[string]any{"blockHash": c.hash} }

// Account implements statestore.Base.
func (c *Chain) Account(address common.Address) (*types.StateAccount, error) {
	a, err := c.Read(address)
	if err != nil || !a.exists() {
		return nil, err
	}
	return &types.StateAccount{Nonce: a.Nonce, Balance: a.Balance, CodeHash: a.Code[:]}, nil
}

// Read returns an account after the last block.
func (c *Chain) Read(address common.Address) (a Account, err error) {
	if a, ok := c.accounts.Get(address); ok {
		return a, nil
	}
	if raw := c.get('a', address[:]); raw != nil && rlp.DecodeBytes(raw, &a) == nil {
		c.accounts.Add(address, a)
		return a, nil
	}
	var nonce hexutil.Uint64
	var balance hexutil.Big
	var code hexutil.Bytes
	err = c.call(c.store.ctx,
		rpc.BatchElem{Method: "eth_getTransactionCount", Args: []any{address, c.at()}, Result: &nonce},
		rpc.BatchElem{Method: "eth_getBalance", Args: []any{address, c.at()}, Result: &balance},
		rpc.BatchElem{Method: "eth_getCode", Args: []any{address, c.at()}, Result: &code},
	)
	if err != nil {
		return a, err
	}
	wei, overflow := uint256.FromBig(balance.ToInt())
	if overflow {
		return a, fmt.Errorf("%w: the balance of %v has more than 256 bits", ErrUpstream, address)
	}
	a = Account{uint64(nonce), wei, crypto.Keccak256Hash(code)}
	if len(code) > 0 {
		if err := c.put('c', code, a.Code[:]); err != nil {
			return a, err
		}
	}
	raw, err := rlp.EncodeToBytes(&a)
	if err != nil {
		return a, err
	}
	if err := c.put('a', raw, address[:]); err != nil {
		return a, err
	}
	c.accounts.Add(address, a)
	return a, nil
}

// Code implements statestore.Base: it returns the code of an account that was read.
func (c *Chain) Code(hash common.Hash) []byte { return c.get('c', hash[:]) }

// Slot implements statestore.Base.
func (c *Chain) Slot(address common.Address, slot common.Hash) (common.Hash, error) {
	key := slotKey{address, slot}
	if v, ok := c.slots.Get(key); ok {
		return v, nil
	}
	if raw := c.get('s', address[:], slot[:]); len(raw) == common.HashLength {
		c.slots.Add(key, common.Hash(raw))
		return common.Hash(raw), nil
	}
	var text string
	if err := c.call(c.store.ctx, rpc.BatchElem{Method: "eth_getStorageAt", Args: []any{address, slot, c.at()}, Result: &text}); err != nil {
		return common.Hash{}, err
	}
	n, ok := new(big.Int).SetString(strings.TrimPrefix(text, "0x"), 16) // some nodes omit leading zeros
	if !ok || n.Sign() < 0 || n.BitLen() > 256 {
		return common.Hash{}, fmt.Errorf("%w: eth_getStorageAt: %q is not a storage value", ErrUpstream, text)
	}
	v := common.BigToHash(n)
	if err := c.put('s', v[:], address[:], slot[:]); err != nil {
		return v, err
	}
	c.slots.Add(key, v)
	return v, nil
}

// Ancestor returns the header of a block before the last one, by its hash. It returns nil if the
// upstream does not answer, and counts that in Missed.
func (c *Chain) Ancestor(hash common.Hash) *types.Header {
	if hash == c.hash {
		return c.head
	}
	h := new(types.Header)
	if raw := c.get('h', hash[:]); raw != nil && rlp.DecodeBytes(raw, h) == nil {
		return h
	}
	h, err := c.ancestor(hash)
	if err != nil {
		c.store.logger.Warn("a header of the forked chain is missing", "hash", hash, "err", err)
		c.missed.Add(1)
		return nil
	}
	return h
}

func (c *Chain) ancestor(hash common.Hash) (*types.Header, error) {
	up, err := c.upstream(c.store.ctx)
	if err != nil {
		return nil, err
	}
	h, err := up.headerBy(c.store.ctx, "eth_getBlockByHash", hash.Hex())
	if err != nil {
		return nil, err
	}
	if h.Hash() != hash {
		return nil, fmt.Errorf("%w: asked for block %v, it gave %v", ErrUpstream, hash, h.Hash())
	}
	return h, c.keepHeader(h)
}

// Sync makes everything that was read durable.
func (c *Chain) Sync() error { return c.store.Sync() }

// Missed returns how often Ancestor has failed. The EVM takes the hash of a missing block for zero,
// so an execution during which the number has changed does not count.
func (c *Chain) Missed() uint64 { return c.missed.Load() }

// Ask sends a call to the upstream and returns its answer. A refusal is the upstream's error
// (rpc.Error). It keeps answers about blocks, which never change, if lasting is true.
func (c *Chain) Ask(ctx context.Context, lasting bool, method string, params ...any) (json.RawMessage, error) {
	text, err := json.Marshal(params)
	if err != nil {
		return nil, err
	}
	key := method + string(text)
	if answer, ok := c.answers.Get(key); ok {
		return answer, nil
	}
	up, err := c.upstream(ctx)
	if err != nil {
		return nil, err
	}
	var answer json.RawMessage
	calls := []rpc.BatchElem{{Method: method, Args: params, Result: &answer}}
	if err := up.ask(ctx, calls); err != nil {
		return nil, err
	}
	if calls[0].Error != nil {
		return nil, calls[0].Error
	}
	if lasting && string(answer) != "null" && len(answer) > 0 {
		c.answers.Add(key, answer)
	}
	return answer, nil
}

// ChainID returns the other chain's id; 0 if Dial has never returned this chain.
func (c *Chain) ChainID() uint64 {
	id, _ := binary.Uvarint(c.get('i'))
	return id
}
